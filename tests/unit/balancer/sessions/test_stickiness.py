from dataclasses import replace

import pytest

from gslb.balancer.algorithms.round_robin import RoundRobin
from gslb.balancer.pool import PoolState
from gslb.balancer.sessions import stickiness as module
from gslb.balancer.sessions.session import ID_BYTES, tag, unseal
from gslb.balancer.sessions.stickiness import (
    MOVES,
    NONE,
    SPILL,
    STAYS,
    CookieStickiness,
    LearnedCookie,
    SessionLookup,
    StickTable,
    hashed,
)
from gslb.http.request import Request
from gslb.model import Pool, Server, State, Sticky

SECRET, NOW = b"k" * 32, 1_000_000
SERVERS = tuple(Server(name, "127.0.0.1", 9001 + i) for i, name in enumerate("abcd"))
A, B = SERVERS[:2]


def state_of(servers=SERVERS, **states) -> PoolState:
    return PoolState(
        Pool("web", servers, RoundRobin()), {f"web/{name}": state for name, state in states.items()}
    )


def request(head: bytes = b"", address: bytes = b"192.0.2.1") -> Request:
    return Request(b"GET", "a", b"/", b"GET / HTTP/1.1\r\nHost: a\r\n" + head + b"\r\n", address)


OLD = b"o" * 32


def rotated(by, *old: bytes):
    """The same region with SECRET as the key that signs; `old`: those that are accepted, too."""
    made = type(by)(by.sticky, SECRET, by.region)
    made.update("web", SERVERS, old)
    return made


# Our own cookie


def sticking(region="eu-west", servers=SERVERS, **options) -> CookieStickiness:
    made = CookieStickiness(Sticky(**options), SECRET, region)
    made.update("web", servers)
    return made


def with_cookie(by: CookieStickiness, session) -> Request:
    return request(b"Cookie: a=b; gslb=" + by.sealed(session) + b"\r\n")


def begun(by: CookieStickiness, server=A):
    return by.begin(server, NOW, b"i" * ID_BYTES)


def test_a_request_without_a_session_begins_one():
    by = sticking()
    assert by.find(request(), state_of(), NOW) is NONE
    assert NONE.sets_cookie
    assert unseal(by.sealed(begun(by)), SECRET, "web") == begun(by)


@pytest.mark.parametrize("value", [b"", b"x", b"A" * 80, b"A" * 5000])
def test_a_broken_cookie_is_none(value):
    assert sticking().find(request(b"Cookie: gslb=" + value + b"\r\n"), state_of(), NOW) is NONE


@pytest.mark.parametrize("state", [State.UP, State.UNKNOWN, State.DRAINING])
def test_it_stays_unless_its_server_is_down(state):
    by = sticking()
    found = by.find(with_cookie(by, begun(by)), state_of(a=state), NOW + 10)
    assert (found.server, found.session, found.sets_cookie) == (A, None, False)


def test_it_stays_on_a_server_that_drains_by_weight_zero():
    by = sticking()
    servers = (replace(A, weight=0), B)
    assert by.find(with_cookie(by, begun(by)), state_of(servers), NOW).server == servers[0]


def test_its_lost_server_moves_it_once_and_every_node_agrees():
    nodes = [sticking() for _ in range(3)]
    moved = [by.find(with_cookie(by, begun(by)), state_of(a=State.DOWN), NOW + 5) for by in nodes]
    assert len({found.server.id for found in moved}) == 1
    [session] = {found.session for found in moved}
    assert (session.moves, session.home, session.home_tag) == (
        1,
        "eu-west",
        tag(SECRET, "web", "a"),
    )
    again = nodes[0].find(with_cookie(nodes[0], session), state_of(a=State.DOWN), NOW + 6)
    assert (again.server, again.session) == (moved[0].server, None)


def test_a_removed_server_is_lost_too():
    by = sticking()
    by.update("web", SERVERS[1:])
    found = by.find(with_cookie(by, begun(by)), state_of(SERVERS[1:]), NOW)
    assert found.server in SERVERS[1:]
    assert found.session.moves == 1


@pytest.mark.parametrize("key", ["cookie", "learned"])
def test_a_session_on_a_server_that_only_other_nodes_know_stays_there(key):
    """A reload has reached them first. Meanwhile its requests go to one other server, which gets it if it is lost."""
    by = sticking(servers=SERVERS[1:]) if key == "cookie" else learning(servers=SERVERS[1:])
    own = by if key == "cookie" else by.cookie
    session = begun(by) if key == "cookie" else own.begin_for(b"one", A, NOW)
    asked = request(b"Cookie: SID=one; gslb=" + own.sealed(session) + b"\r\n")
    assert by.find(asked, state_of(SERVERS[1:]), NOW) is SPILL
    assert by.find(asked, state_of(SERVERS[1:]), NOW + 599) is SPILL
    successor = by.successor(asked, state_of(SERVERS[1:]), NOW)
    moved = by.find(asked, state_of(SERVERS[1:]), NOW + 600)
    assert moved.session.moves == 1
    assert key == "learned" or moved.server == successor
    own.update("web", SERVERS)
    assert by.find(asked, state_of(), NOW + 601).server == (A if key == "cookie" else moved.server)


def test_unknown_servers_are_bounded(monkeypatch):
    monkeypatch.setattr(module, "UNKNOWN_MAX", 3)
    by = sticking()
    for number in range(20):
        session = replace(begun(by), tag=number.to_bytes(8, "big"))
        assert by.find(with_cookie(by, session), state_of(), NOW) is SPILL
        assert len(by._unknown_tags) <= 3


def test_failback():
    for failback_s, back in ((0.0, True), (600.0, False)):
        by = sticking(failback_s=failback_s)
        session = by.find(with_cookie(by, begun(by)), state_of(a=State.DOWN), NOW).session
        found = by.find(with_cookie(by, session), state_of(), NOW + 599)
        assert (found.server == A) is back
        found = by.find(with_cookie(by, session), state_of(), NOW + 600)
        assert found.server == A
        assert (found.session.home, found.session.moves) == ("", 2)


def test_another_regions_session_moves_here_and_may_return():
    here, there = sticking("eu-west"), sticking("us-east")
    session = begun(here)
    moved = there.find(with_cookie(here, session), state_of(), NOW + 1)
    assert (moved.session.region, moved.session.home, moved.session.moves) == (
        "us-east",
        "eu-west",
        1,
    )
    # the client was sent home again
    back = here.find(with_cookie(here, moved.session), state_of(), NOW + 2)
    assert (back.server, back.session.region, back.session.home) == (A, "eu-west", "")


@pytest.mark.parametrize("by", ["cookie", "learned:SID"])
def test_another_regions_session_is_away_and_as_a_guest_it_moves_or_stays(by):
    rule = Sticky(by=by)
    own = [
        (CookieStickiness if by == "cookie" else LearnedCookie)(rule, SECRET, name)
        for name in ("eu", "us")
    ]
    for one in own:
        one.update("web", SERVERS)
        one.forwards = True
    here, there = own if by == "cookie" else [StickTable(rule, one) for one in own]
    session = begun(own[0]) if by == "cookie" else own[0].begin_for(b"7", A, NOW)
    asked = request(b"Cookie: SID=7; gslb=" + own[0].sealed(session) + b"\r\n")
    assert here.find(asked, state_of(), NOW).server == A
    assert there.find(asked, state_of(), NOW) == SessionLookup(away=session)
    stays = there.find(asked, state_of(), NOW, STAYS)
    assert (stays.session, stays.sets_cookie) == (None, False)
    moves = there.find(asked, state_of(), NOW, MOVES)
    assert (moves.server, moves.session.region, moves.session.home) == (stays.server, "us", "eu")


@pytest.mark.parametrize(("failback_s", "away"), [(0.0, True), (600.0, False)])
def test_a_session_that_may_return_to_another_region_is_away(failback_s, away):
    here, there = sticking("eu-west"), sticking("us-east", failback_s=failback_s)
    moved = there.find(with_cookie(here, begun(here)), state_of(), NOW).session
    there.forwards = True
    assert (there.find(with_cookie(here, moved), state_of(), NOW + 1).away == moved) is away


def test_a_session_is_here_if_its_cookie_names_this_region_and_its_server_lives():
    here, there = sticking("eu-west"), sticking("us-east")
    ours, state = with_cookie(here, begun(here)), state_of()
    assert here.session_here(ours, state, NOW) == b"i" * ID_BYTES
    assert here.session_here(ours, state_of(a=State.DRAINING), NOW) == b"i" * ID_BYTES
    assert here.session_here(ours, state_of(a=State.DOWN), NOW) == b""
    assert here.session_here(ours, state, NOW + 3601) == b"", "expired"
    assert here.session_here(request(b"Cookie: gslb=forged\r\n"), state, NOW) == b""
    assert there.session_here(ours, state, NOW) == b""
    there.forwards = True
    assert there.session_here(ours, state, NOW) is None


def test_a_session_by_key_is_here_if_the_table_or_our_cookie_has_it():
    by, state = StickTable(Sticky(by="client_ip", ttl_s=10.0)), state_of()
    assert by.session_here(request(), state, NOW) == b""
    by.find(request(), state, NOW)
    server = by.find(request(), state, NOW).server.id
    assert by.session_here(request(), state, NOW + 10) == hashed(b"192.0.2.1")
    assert by.session_here(request(), state_of(**{server: State.DOWN}), NOW) == b""
    assert by.session_here(request(), state, NOW + 16) == b"", "expired"
    learned = Sticky(by="learned:SID")
    tables = [
        StickTable(learned, LearnedCookie(learned, SECRET, region))
        for region in ("eu-west", "us-east")
    ]
    for one in tables:
        one.cookie.update("web", SERVERS)
        one.learn(b"7", "a", NOW)
    ours = tables[0].cookie.begin_for(b"7", A, NOW)
    both = request(b"Cookie: SID=7; gslb=" + tables[0].cookie.sealed(ours) + b"\r\n")
    assert [one.session_here(both, state, NOW) for one in tables] == [ours.id, b""]
    assert [one.session_here(request(b"Cookie: SID=7\r\n"), state, NOW) for one in tables] == [
        ours.id
    ] * 2
    tables[1].cookie.forwards = True
    assert tables[1].session_here(both, state, NOW) is None


def test_it_ends_after_its_ttl_and_is_renewed_before():
    by = sticking(ttl_s=100.0)
    assert by.find(with_cookie(by, begun(by)), state_of(), NOW + 101) is NONE
    found = by.find(with_cookie(by, begun(by)), state_of(), NOW + 80)
    assert (found.server, found.session.issued, found.sets_cookie) == (A, NOW + 80, True)


def test_a_replayed_cookie_chooses_a_server_until_its_own_time_is_over():
    """Each cookie is a session of its own: an old one ends though its owner has renewed it, and moves nobody."""
    by = sticking(ttl_s=100.0)
    old = with_cookie(by, begun(by))
    moved = with_cookie(by, by.find(old, state_of(a=State.DOWN), NOW + 80).session)
    elsewhere = by.find(moved, state_of(), NOW + 81).server
    assert elsewhere != A
    assert by.find(old, state_of(), NOW + 100).server == A
    assert by.find(moved, state_of(), NOW + 101).server == elsewhere
    assert by.find(old, state_of(), NOW + 101) is NONE


def test_a_session_outlives_the_secret_that_has_signed_its_cookie():
    before = CookieStickiness(Sticky(ttl_s=100.0), OLD, "eu-west")
    before.update("web", SERVERS)
    during, after = rotated(before, OLD), rotated(before)
    asked = with_cookie(before, begun(before, B))
    assert during.find(asked, state_of(), NOW + 1) == SessionLookup(B)
    renewed = during.find(asked, state_of(), NOW + 99).session
    assert after.find(with_cookie(during, renewed), state_of(), NOW + 101).server == B
    assert after.find(asked, state_of(), NOW + 1) is NONE


def test_a_session_that_was_away_returns_after_the_secret_was_replaced():
    before = CookieStickiness(Sticky(failback_s=0.0), OLD, "eu-west")
    before.update("web", SERVERS)
    away = before.find(with_cookie(before, begun(before, B)), state_of(b=State.DOWN), NOW).session
    during = rotated(before, OLD)
    back = during.find(with_cookie(before, away), state_of(), NOW + 1)
    assert (back.server, back.session.home) == (B, "")
    assert rotated(before).find(with_cookie(during, back.session), state_of(), NOW + 2).server == B


def test_a_full_server_spills_this_request_and_keeps_the_session():
    by, servers = sticking(), (replace(A, max_connections=1), B)
    state = state_of(servers)
    state.started(servers[0])
    found = by.find(with_cookie(by, begun(by)), state, NOW)
    assert found is SPILL
    assert not found.sets_cookie


@pytest.mark.parametrize("by", [sticking(), StickTable(Sticky(by="header:X-User"))])
def test_the_successor_of_a_lost_server_has_the_session_before_and_after_it_is_known_to_be_down(by):
    own = sticking()
    asked = request(b"X-User: ann\r\nCookie: gslb=" + own.sealed(begun(own)) + b"\r\n")
    home = by.find(asked, state_of(), NOW).server
    successor = by.successor(asked, state_of(), NOW, [home.id])
    assert successor not in (home, None)
    after = state_of(**{home.id: State.DOWN})
    assert by.find(asked, after, NOW).server == successor
    full = state_of(tuple(replace(one, max_connections=1) for one in SERVERS))
    full.started(full.session_server(successor.id))
    assert by.successor(asked, full, NOW, [home.id]).id not in (home.id, successor.id)
    assert by.successor(request(), state_of(), NOW) is None


def test_with_no_server_left_there_is_none():
    by = sticking()
    down = state_of(**dict.fromkeys("abcd", State.DOWN))
    assert by.find(with_cookie(by, begun(by)), down, NOW) is NONE


# Keys


def test_a_key_keeps_to_its_server_while_it_is_asked_for():
    by, other = StickTable(Sticky(by="client_ip", ttl_s=10.0)), StickTable(Sticky(by="client_ip"))
    first = by.find(request(), state_of(), NOW).server
    assert other.find(request(), state_of(), NOW).server == first  # another worker agrees unasked
    more = (*SERVERS, *(Server(f"x{i}", "127.0.0.1", 9100 + i, weight=50) for i in range(20)))
    assert by.find(request(), state_of(more), NOW + 9).server == first
    assert by.find(request(), state_of(more), NOW + 18).server == first
    assert by.find(request(), state_of(more), NOW + 40).server != first


def test_a_key_whose_server_is_lost_moves_and_stays_there():
    by = StickTable(Sticky(by="header:X-User"))
    asked = request(b"X-User: ann\r\n")
    first = by.find(asked, state_of(), NOW).server
    second = by.find(asked, state_of(**{first.id: State.DOWN}), NOW).server
    assert second != first
    assert by.find(asked, state_of(), NOW).server == second


def test_a_request_without_the_key_has_no_session():
    by = StickTable(Sticky(by="query:id"))
    assert by.find(request(), state_of(), NOW) is NONE
    assert by.size == 0
    long = Request(b"GET", "a", b"/?id=" + b"x" * 300, b"", b"")
    assert by.find(long, state_of(), NOW) is NONE
    assert by.size == 0


def test_a_servers_own_cookie_is_learned():
    by = StickTable(Sticky(by="learned:SID"))
    asked = request(b"Cookie: SID=one\r\n")
    assert by.find(asked, state_of(), NOW) is NONE  # we never saw it being set
    by.learn(b"one", "b", NOW)
    assert by.find(asked, state_of(), NOW).server == B
    assert by.find(asked, state_of(b=State.DOWN), NOW).server != B
    by.learn(b"", "b", NOW)
    by.learn(b"x" * 300, "b", NOW)
    assert by.size == 1


def learning(region="eu-west", servers=SERVERS, **options) -> StickTable:
    sticky = Sticky(by="learned:SID", **options)
    cookie = LearnedCookie(sticky, SECRET, region)
    cookie.update("web", servers)
    return StickTable(sticky, cookie)


def with_both(by: StickTable, session, value=b"one") -> Request:
    return request(b"Cookie: SID=" + value + b"; gslb=" + by.cookie.sealed(session) + b"\r\n")


def test_our_cookie_names_the_server_of_a_learned_session_to_a_worker_that_does_not_know_it():
    session = learning().cookie.begin_for(b"one", B, NOW)
    by = learning()
    found = by.find(with_both(by, session), state_of(), NOW + 1)
    assert (found.server, found.session) == (B, None)
    # known from now on
    assert by.find(request(b"Cookie: SID=one\r\n"), state_of(), NOW + 2).server == B
    assert learning().find(with_both(by, session, b"another"), state_of(), NOW + 1) is NONE
    assert learning().find(with_both(by, session), state_of(), NOW + 3601) is NONE


def test_a_learned_session_outlives_the_secret_that_has_signed_its_cookie():
    before = LearnedCookie(Sticky(by="learned:SID", ttl_s=100.0), OLD, "eu-west")
    before.update("web", SERVERS)
    during, after = (StickTable(before.sticky, rotated(before, *old)) for old in [(OLD,), ()])
    session = before.begin_for(b"one", B, NOW)
    asked = request(b"Cookie: SID=one; gslb=" + before.sealed(session) + b"\r\n")
    found = during.find(asked, state_of(), NOW + 99)
    assert found.server == B
    assert after.find(asked, state_of(), NOW + 1) is NONE
    assert after.find(with_both(during, found.session), state_of(), NOW + 101).server == B


def test_the_table_counts_more_than_our_cookie():
    by = learning()
    by.learn(b"one", "b", NOW)
    found = by.find(with_both(by, by.cookie.begin_for(b"one", A, NOW)), state_of(), NOW)
    assert found.server == B
    assert found.session.tag == tag(SECRET, "web", "b")


def test_all_workers_move_a_learned_session_to_the_same_server():
    knows, other = learning(), learning()
    knows.learn(b"one", "b", NOW)
    asked = with_both(knows, knows.cookie.begin_for(b"one", B, NOW))
    moved = [by.find(asked, state_of(b=State.DOWN), NOW) for by in (knows, other)]
    assert moved[0] == moved[1]
    assert moved[0].session.moves == 1


def test_a_learned_session_of_another_region_moves_here_and_returns():
    here, there = learning(), learning("us-east")
    session = here.cookie.begin_for(b"one", B, NOW)
    moved = there.find(with_both(here, session), state_of(), NOW).session
    assert (moved.region, moved.home) == ("us-east", "eu-west")
    assert here.find(with_both(here, moved), state_of(), NOW).server == B
    assert (
        learning("ap-south").find(with_both(here, moved), state_of(), NOW).session.region
        == "ap-south"
    )


def test_what_another_worker_has_learned():
    by, other = (StickTable(Sticky(by="learned:SID")) for _ in range(2))
    by.learn(b"one", "b", NOW)
    for key, server_id in by.take_unsent():
        other.remember(key, server_id, NOW)
    assert by.take_unsent() == ()
    assert other.find(request(b"Cookie: SID=one\r\n"), state_of(), NOW).server == B


def looking_up(sticky: Sticky) -> StickTable:
    by = StickTable(sticky)
    by.looks_up = by.forwards = True
    return by


@pytest.mark.parametrize(
    "sticky", [Sticky(by="header:X-User", ttl_s=100.0), Sticky(by="learned:SID", ttl_s=100.0)]
)
def test_only_a_key_that_is_not_known_is_looked_up(sticky):
    by, key = looking_up(sticky), hashed(b"ann")
    asked = request(b"X-User: ann\r\nCookie: SID=ann\r\n")
    assert by.find(request(), state_of(), NOW) is NONE  # it has no key
    assert by.find(asked, state_of(), NOW).unknown == key
    by.take_answer(key, "", "b", NOW)
    assert by.find(asked, state_of(), NOW).server == B
    assert by.take_unsent() == ((key, "b"),)  # the other workers and the records get it
    by.take_answer(key, "", "a", NOW + 1)  # too late
    assert by.find(asked, state_of(), NOW + 149).server == B
    # it may have been used elsewhere since
    assert by.find(asked, state_of(), NOW + 400).unknown == key


def test_a_key_that_nobody_knows_is_looked_up_once_a_minute(monkeypatch):
    monkeypatch.setattr(module, "ANSWERS_MAX", 2)
    by = looking_up(Sticky(by="learned:SID"))

    def looks_up(value: bytes, now: int) -> bool:
        return bool(by.find(request(b"Cookie: SID=" + value + b"\r\n"), state_of(), now).unknown)

    by.take_answer(hashed(b"1"), "", "", NOW)
    assert (looks_up(b"1", NOW + 60), looks_up(b"1", NOW + 61)) == (False, True)
    for value in (b"2", b"3"):
        by.take_answer(hashed(value), "", "", NOW)
    assert [looks_up(value, NOW) for value in (b"1", b"2", b"3")] == [True, False, False]
    by.learn(b"2", "b", NOW)
    assert by.find(request(b"Cookie: SID=2\r\n"), state_of(), NOW).server == B


def test_our_cookie_makes_a_look_up_needless():
    by = learning()
    by.looks_up = True
    assert by.find(with_both(by, by.cookie.begin_for(b"one", B, NOW)), state_of(), NOW).server == B


def test_a_session_by_a_key_lives_in_the_region_of_its_record():
    by, asked = looking_up(Sticky(by="header:X-User")), request(b"X-User: ann\r\n")
    by.take_answer(hashed(b"ann"), "us-east", "", NOW)
    found = by.find(asked, state_of(), NOW)
    assert found.away is not None
    assert (found.away.region, found.server, by.session_here(asked, state_of(), NOW)) == (
        "us-east",
        None,
        None,
    )
    assert by.find(asked, state_of(), NOW, STAYS).server in SERVERS
    assert by.find(asked, state_of(), NOW).away is not None
    moved = by.find(asked, state_of(), NOW, MOVES).server
    assert by.find(asked, state_of(), NOW).server == moved
    assert by.session_here(asked, state_of(), NOW) == hashed(b"ann")
    by.take_answer(hashed(b"bob"), "us-east", "", NOW)
    by.forwards = False
    assert by.find(request(b"X-User: bob\r\n"), state_of(), NOW).server in SERVERS


def test_sessions_are_looked_up_again_after_their_region_has_lost_its_clients():
    by, asked, key = (
        looking_up(Sticky(by="header:X-User", ttl_s=100.0)),
        request(b"X-User: ann\r\n"),
        hashed(b"ann"),
    )
    by.take_answer(key, "", "b", NOW)
    by.take_unsent()
    by.mark_stale(NOW + 9)
    assert by.find(asked, state_of(), NOW + 10).unknown == key
    assert by.find(asked, state_of(), NOW + 10, MOVES).server == B  # no answer came in time
    assert by.find(asked, state_of(), NOW + 11).server == B
    assert by.take_unsent() == ((key, "b"),)
    by.mark_stale(NOW + 20)
    by.take_answer(key, "us-east", "", NOW + 21)
    assert by.find(asked, state_of(), NOW + 21).away.region == "us-east"
    alone = StickTable(Sticky(by="header:X-User"))  # without a Redis
    alone.remember(key, "b", NOW)
    alone.mark_stale(NOW + 9)
    assert alone.session_here(asked, state_of(), NOW + 10) == key


def test_news_and_the_table_are_bounded(monkeypatch):
    monkeypatch.setattr(module, "ENTRIES_MAX", 3)
    monkeypatch.setattr(module, "UNSENT_MAX", 2)
    by = StickTable(Sticky(by="learned:SID"))
    for value in (b"1", b"2", b"3", b"4"):
        by.learn(value, "b", NOW)
    assert by.size == 3
    assert by.find(request(b"Cookie: SID=1\r\n"), state_of(), NOW) is NONE
    assert by.take_unsent() == ((hashed(b"3"), "b"), (hashed(b"4"), "b"))


def test_a_session_in_use_is_renewed_everywhere_each_half_of_its_ttl():
    by, other = (
        StickTable(Sticky(by="client_ip", ttl_s=10.0)),
        StickTable(Sticky(by="client_ip", ttl_s=10.0)),
    )
    sent = 0
    for now in range(NOW, NOW + 101):
        by.find(request(), state_of(), now)
        for entry in by.take_unsent():
            other.remember(*entry, now)
            sent += 1
        # it would have expired long ago
        assert other.newest(now + 9, 99) == by.newest(now + 9, 99) != []
    assert sent == 17
    assert other.newest(NOW + 200, 99) == []


def test_sessions_follow_a_region_to_its_new_name():
    """Its cookies keep the former name, which nodes that were not reloaded yet know, too."""
    before, after, other = sticking("eu-west"), sticking("dublin"), sticking("us-east", SERVERS[2:])
    asked = with_cookie(before, begun(before))
    for by, servers in ((after, SERVERS), (other, SERVERS[2:])):
        names = {"dublin": "dublin", "eu-west": "dublin", "us-east": "us-east"}
        by.update("web", servers, regions=names)
        by.forwards = True
    assert after.find(asked, state_of(), NOW + 1) == SessionLookup(A)
    assert other.find(asked, state_of(SERVERS[2:]), NOW + 1).away.region == "dublin"
    assert before.read(with_cookie(after, begun(after)), NOW + 1).region == "eu-west"


def test_a_session_of_a_region_that_nobody_knows_stays_on_its_server():
    before, after = sticking("eu-west"), sticking("dublin")
    after.update("web", SERVERS, regions={"dublin": "dublin"})
    found = after.find(with_cookie(before, begun(before)), state_of(), NOW + 1)
    assert found.server == A and found.session.region == "dublin", "with a new cookie"
