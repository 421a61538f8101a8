import math
from dataclasses import replace
from hashlib import blake2b

import pytest
from hypothesis import given
from hypothesis import strategies as st

from gslb.balancer.sessions.session import (
    ID_BYTES,
    MOVES_MAX,
    Session,
    home,
    lives_in,
    moved,
    rendezvous,
    renewed,
    returns,
    seal,
    session_of,
    tag,
    unseal,
)
from gslb.http.request import Request
from gslb.model import Server, State, Sticky

SECRET = b"s" * 32
A = tag(SECRET, "web", "a")
B = tag(SECRET, "web", "b")
NEW = Session(b"i" * ID_BYTES, "eu-west", A, 1_000_000)
REGIONS = st.from_regex(r"[a-z][a-z0-9-]{0,62}", fullmatch=True)
SESSIONS = st.builds(
    Session,
    st.binary(min_size=ID_BYTES, max_size=ID_BYTES),
    REGIONS,
    st.just(B),
    st.integers(0, 2**32 - 1),
    st.integers(0, 2**32 - 1),
    st.integers(0, MOVES_MAX),
    REGIONS,
    st.just(A),
)


@given(SESSIONS)
def test_what_is_sealed_is_read_back_and_fits_a_cookie(session):
    value = seal(session, SECRET, "web")
    assert unseal(value, SECRET, "web") == session
    assert len(value) < 256
    assert (
        value.translate(None, b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_")
        == b""
    )


@given(SESSIONS, st.data())
def test_one_changed_byte_is_no_session(session, data):
    value = bytearray(seal(session, SECRET, "web"))
    at = data.draw(st.integers(0, len(value) - 1))
    value[at] = data.draw(st.integers(0, 255).filter(lambda byte: byte != value[at]))
    read = unseal(bytes(value), SECRET, "web")
    assert read is None or read == session  # the last character has bits that say nothing


@given(st.binary(max_size=600))
def test_anything_else_is_no_session(value):
    assert unseal(value, SECRET, "web") is None


def test_another_secret_or_pool_reads_nothing():
    value = seal(NEW, SECRET, "web")
    assert unseal(value, b"t" * 32, "web") is None
    assert unseal(value, SECRET, "api") is None


def test_a_long_secret_is_as_good():
    assert unseal(seal(NEW, b"x" * 200, "web"), b"x" * 200, "web") == NEW


def test_tags_reveal_nothing_about_the_server():
    assert b"backend" not in seal(replace(NEW, tag=tag(SECRET, "web", "backend")), SECRET, "web")
    assert len({tag(SECRET, pool, server) for pool in ("web", "api") for server in ("a", "b")}) == 4


SERVERS = tuple(Server(f"s{i}", "127.0.0.1", 9000 + i, weight=1 + i % 3) for i in range(12))


@given(st.binary(min_size=ID_BYTES, max_size=ID_BYTES), st.integers(0, 11))
def test_rendezvous_moves_only_the_sessions_of_what_is_lost(ident, lost_index):
    before = rendezvous(ident, SERVERS)
    left = [server for server in reversed(SERVERS) if server is not SERVERS[lost_index]]
    after = rendezvous(ident, left)
    assert before is not None
    assert after is before or before is SERVERS[lost_index]


@given(
    st.binary(max_size=200),
    st.lists(st.tuples(st.integers(0, 5), st.sampled_from([1.0, 1.0, 0.1, 0.5])), min_size=1),
)
def test_rendezvous_finds_the_highest_score(ident, weights):
    """Nodes of all versions must agree on this formula."""
    servers = [Server(f"s{n}", "a", 1, weight=weight) for n, (weight, _) in enumerate(weights)]
    factors = {f"s{n}": factor for n, (_, factor) in enumerate(weights) if factor < 1}

    def score(server):
        digest = blake2b(ident + server.id.encode(), digest_size=8).digest()
        share = (int.from_bytes(digest) + 0.5) / 2**64
        return -server.weight / math.log(share) * factors.get(server.id, 1.0)

    assert rendezvous(ident, servers, factors) is max(servers, key=score)


def test_rendezvous_goes_by_weight():
    servers = [rendezvous(b"%d" % i, SERVERS) for i in range(6000)]
    per_weight = [
        sum(1 for server in servers if server is not None and server.weight == weight)
        for weight in (1, 2, 3)
    ]
    for weight, count in zip((1, 2, 3), per_weight, strict=True):
        assert count == pytest.approx(6000 * weight / 6, rel=0.1)
    assert rendezvous(b"x", ()) is None


def test_original_region_is_kept_across_moves_and_cleared_on_return():
    once = moved(NEW, "us-east", B, 1_000_100)
    assert (once.home, once.home_tag, once.moves, once.moved) == ("eu-west", A, 1, 1_000_100)
    twice = moved(once, "ap-south", B, 1_000_200)
    assert (twice.home, twice.home_tag, twice.moves) == ("eu-west", A, 2)
    back = moved(twice, "eu-west", A, 1_000_300)
    assert (back.home, back.home_tag, back.region, back.tag, back.moves) == (
        "",
        b"",
        "eu-west",
        A,
        3,
    )


def test_the_valid_one_of_several_cookies_counts():
    """As of example.test and staging.example.test: the browser sends both, the foreign one may come first."""
    foreign = seal(NEW, b"x" * 32, "web") + b"; gslb=" + seal(replace(NEW, issued=1), SECRET, "web")
    cookies = b"Cookie: gslb=" + foreign + b"; gslb=; gslb=" + seal(NEW, SECRET, "web")
    head = b"GET / HTTP/1.1\r\nHost: a\r\n" + cookies + b"\r\n\r\n"

    def session_in(head):
        return session_of(
            Request(b"GET", "a", b"/", head, b""),
            b"gslb",
            "web",
            100.0,
            (b"o" * 32, SECRET),
            1_000_100,
        )

    assert session_in(head) == NEW
    assert session_in(head.replace(b"Cookie: ", b"Cookie: " + b"gslb=1; " * 8)) is None, (
        "only a few are read"
    )


def test_a_session_lasts_its_ttl_and_is_renewed_in_its_second_half():
    sticky = Sticky(ttl_s=100.0)
    head = b"GET / HTTP/1.1\r\nCookie: gslb=" + seal(NEW, SECRET, "web") + b"\r\n\r\n"
    incoming = Request(b"GET", "a", b"/", head, b"")
    assert session_of(incoming, b"gslb", "web", sticky.ttl_s, (SECRET,), 1_000_100) == NEW
    assert session_of(incoming, b"gslb", "web", sticky.ttl_s, (SECRET,), 1_000_101) is None
    assert renewed(NEW, sticky, 1_000_050) is None
    assert renewed(NEW, sticky, 1_000_051) == replace(NEW, issued=1_000_051)


@pytest.mark.parametrize(("failback_s", "after"), [(0.0, 0), (600.0, 600), (math.inf, None)])
def test_failback(failback_s, after):
    sticky = Sticky(failback_s=failback_s)
    moved_session = moved(NEW, "us-east", B, 1_000_100)
    assert not returns(NEW, sticky, 1_009_999)
    if after is None:
        assert not returns(moved_session, sticky, 2**32 - 1)
    else:
        assert returns(moved_session, sticky, 1_000_100 + after)
        assert after == 0 or not returns(moved_session, sticky, 1_000_099 + after)


# Regions

REGIONS_OF = "eu-west", "us-east", "ap"


def placed(session, failback_s=math.inf, now=1_000_200, **states):
    region_states = {name.replace("_", "-"): state for name, state in states.items()}
    return home(session, dict.fromkeys(REGIONS_OF, State.UNKNOWN) | region_states, failback_s, now)


@pytest.mark.parametrize("state", [State.UP, State.UNKNOWN, State.DRAINING])
def test_a_session_stays_in_its_region_unless_that_is_down(state):
    assert placed(NEW, eu_west=state) == "eu-west"


def test_a_session_lives_nowhere_if_its_region_is_down_or_unknown():
    moved_session = moved(NEW, "us-east", B, 1_000_100)
    both = {"eu-west": State.UP, "us-east": State.UP}
    assert lives_in(moved_session, both, 600.0, 1_000_699) == "us-east"
    assert lives_in(moved_session, both, 600.0, 1_000_700) == "eu-west", "it may return"
    assert (
        lives_in(moved_session, both | {"eu-west": State.DRAINING}, 0.0, 1_000_700) == "us-east"
    ), "not into a drain"
    assert (
        lives_in(moved_session, {"eu-west": State.DOWN, "us-east": State.DOWN}, 0.0, 1_000_700)
        == ""
    )
    assert lives_in(NEW, {"us-east": State.UP}, 0.0, 1_000_100) == ""


def test_all_front_doors_agree_on_the_new_region_of_a_session():
    servers = {
        placed(Session(b"%09d" % i, "eu-west", A, 1_000_000), eu_west=State.DOWN) for i in range(64)
    }
    assert servers == {"us-east", "ap"}
    placement = placed(NEW, eu_west=State.DOWN)
    assert placed(NEW, eu_west=State.DOWN) == placement
    other = {"us-east": "ap", "ap": "us-east"}[placement]
    assert placed(NEW, eu_west=State.DOWN, **{placement.replace("-", "_"): State.DRAINING}) == other


def test_session_of_a_removed_region_moves_to_an_existing_one():
    assert placed(replace(NEW, region="gone")) in {"eu-west", "us-east", "ap"}


def test_session_gets_no_region_when_all_are_down():
    assert placed(NEW, eu_west=State.DOWN, us_east=State.DOWN, ap=State.DOWN) is None


def test_a_moved_session_returns_after_failback():
    moved_session = moved(NEW, "us-east", B, 1_000_100)
    assert placed(moved_session) == "us-east"
    assert placed(moved_session, 100.0) == "eu-west"
    assert placed(moved_session, 101.0) == "us-east"
    assert placed(moved_session, 0.0, eu_west=State.DRAINING) == "us-east"
