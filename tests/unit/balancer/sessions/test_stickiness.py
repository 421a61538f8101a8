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
    LocalSession,
    NoSession,
    RemoteSession,
    SessionLookup,
    StickTable,
    hashed,
)
from gslb.http.request import Request
from gslb.model import Pool, Server, State, Sticky

SECRET = b"k" * 32
NOW = 1_000_000
SERVERS = tuple(Server(name, "127.0.0.1", 9001 + i) for i, name in enumerate("abcd"))
A, B = SERVERS[:2]


def state_of(servers=SERVERS, **states) -> PoolState:
    return PoolState(
        Pool("web", servers, RoundRobin()), {f"web/{name}": state for name, state in states.items()}
    )


def request(head: bytes = b"", address: bytes = b"192.0.2.1") -> Request:
    return Request(b"GET", "a", b"/", b"GET / HTTP/1.1\r\nHost: a\r\n" + head + b"\r\n", address)


OLD = b"o" * 32


def rotated(stickiness, *old: bytes):
    """The same region with SECRET as the key that signs; `old`: those that are accepted, too."""
    successor = type(stickiness)(stickiness.sticky, SECRET, stickiness.region)
    successor.update("web", SERVERS, old)
    return successor


# Our own cookie


def sticking(region="eu-west", servers=SERVERS, **options) -> CookieStickiness:
    stickiness = CookieStickiness(Sticky(**options), SECRET, region)
    stickiness.update("web", servers)
    return stickiness


def with_cookie(stickiness: CookieStickiness, session) -> Request:
    return request(b"Cookie: a=b; gslb=" + stickiness.sealed(session) + b"\r\n")


def begun(stickiness: CookieStickiness, server=A):
    return stickiness.begin(server, NOW, b"i" * ID_BYTES)


def test_a_request_without_a_session_begins_one():
    stickiness = sticking()
    assert stickiness.find(request(), state_of(), NOW) is NONE
    assert NONE.sets_cookie
    assert unseal(stickiness.sealed(begun(stickiness)), SECRET, "web") == begun(stickiness)


@pytest.mark.parametrize("value", [b"", b"x", b"A" * 80, b"A" * 5000])
def test_a_broken_cookie_is_none(value):
    assert sticking().find(request(b"Cookie: gslb=" + value + b"\r\n"), state_of(), NOW) is NONE


@pytest.mark.parametrize("state", [State.UP, State.UNKNOWN, State.DRAINING])
def test_a_session_stays_unless_its_server_is_down(state):
    stickiness = sticking()
    match = stickiness.find(with_cookie(stickiness, begun(stickiness)), state_of(a=state), NOW + 10)
    assert (match.server, match.session, match.sets_cookie) == (A, None, False)


def test_a_session_stays_on_a_server_that_drains_by_weight_zero():
    stickiness = sticking()
    servers = (replace(A, weight=0), B)
    assert (
        stickiness.find(with_cookie(stickiness, begun(stickiness)), state_of(servers), NOW).server
        == servers[0]
    )


def test_a_session_whose_server_is_lost_moves_once_and_every_node_agrees():
    nodes = [sticking() for _ in range(3)]
    moved = [
        stickiness.find(with_cookie(stickiness, begun(stickiness)), state_of(a=State.DOWN), NOW + 5)
        for stickiness in nodes
    ]
    assert len({match.server.id for match in moved}) == 1
    [session] = {match.session for match in moved}
    assert (session.moves, session.home, session.home_tag) == (
        1,
        "eu-west",
        tag(SECRET, "web", "a"),
    )
    again = nodes[0].find(with_cookie(nodes[0], session), state_of(a=State.DOWN), NOW + 6)
    assert (again.server, again.session) == (moved[0].server, None)


def test_a_removed_server_is_lost_too():
    stickiness = sticking()
    stickiness.update("web", SERVERS[1:])
    match = stickiness.find(with_cookie(stickiness, begun(stickiness)), state_of(SERVERS[1:]), NOW)
    assert match.server in SERVERS[1:]
    assert match.session.moves == 1


@pytest.mark.parametrize("key", ["cookie", "learned"])
def test_a_session_on_a_server_that_only_other_nodes_know_stays_there(key):
    """A reload has reached them first. Meanwhile its requests go to one other server, which gets it if it is lost."""
    stickiness = sticking(servers=SERVERS[1:]) if key == "cookie" else learning(servers=SERVERS[1:])
    cookie = stickiness if key == "cookie" else stickiness.cookie
    session = begun(stickiness) if key == "cookie" else cookie.begin_for(b"one", A, NOW)
    incoming = request(b"Cookie: SID=one; gslb=" + cookie.sealed(session) + b"\r\n")
    assert stickiness.find(incoming, state_of(SERVERS[1:]), NOW) is SPILL
    assert stickiness.find(incoming, state_of(SERVERS[1:]), NOW + 599) is SPILL
    successor = stickiness.successor(incoming, state_of(SERVERS[1:]), NOW)
    moved = stickiness.find(incoming, state_of(SERVERS[1:]), NOW + 600)
    assert moved.session.moves == 1
    assert key == "learned" or moved.server == successor
    cookie.update("web", SERVERS)
    assert stickiness.find(incoming, state_of(), NOW + 601).server == (
        A if key == "cookie" else moved.server
    )


def test_unknown_servers_are_bounded(monkeypatch):
    monkeypatch.setattr(module, "UNKNOWN_MAX", 3)
    stickiness = sticking()
    for number in range(20):
        session = replace(begun(stickiness), tag=number.to_bytes(8, "big"))
        assert stickiness.find(with_cookie(stickiness, session), state_of(), NOW) is SPILL
        assert len(stickiness._unknown_tags) <= 3


def test_removed_servers_are_bounded_even_if_no_session_names_them(monkeypatch):
    monkeypatch.setattr(module, "UNKNOWN_MAX", 3)
    stickiness = sticking()
    for number in range(20):
        stickiness.update("web", (replace(A, id=f"web-{number}"),))
    assert len(stickiness._unknown_tags) == 3


def test_failback():
    for failback_s, back in ((0.0, True), (600.0, False)):
        stickiness = sticking(failback_s=failback_s)
        session = stickiness.find(
            with_cookie(stickiness, begun(stickiness)), state_of(a=State.DOWN), NOW
        ).session
        match = stickiness.find(with_cookie(stickiness, session), state_of(), NOW + 599)
        assert (match.server == A) is back
        match = stickiness.find(with_cookie(stickiness, session), state_of(), NOW + 600)
        assert match.server == A
        assert (match.session.home, match.session.moves) == ("", 2)


def test_another_regions_session_moves_here_and_may_return():
    local = sticking("eu-west")
    remote = sticking("us-east")
    session = begun(local)
    moved = remote.find(with_cookie(local, session), state_of(), NOW + 1)
    assert (moved.session.region, moved.session.home, moved.session.moves) == (
        "us-east",
        "eu-west",
        1,
    )
    # the client was sent home again
    back = local.find(with_cookie(local, moved.session), state_of(), NOW + 2)
    assert (back.server, back.session.region, back.session.home) == (A, "eu-west", "")


@pytest.mark.parametrize("by", ["cookie", "learned:SID"])
def test_foreign_session_is_forwarded_unless_request_says_stay_or_move(by):
    rule = Sticky(by=by)
    cookies = [
        (CookieStickiness if by == "cookie" else LearnedCookie)(rule, SECRET, name)
        for name in ("eu", "us")
    ]
    for cookie in cookies:
        cookie.update("web", SERVERS)
        cookie.forwards = True
    local, remote = cookies if by == "cookie" else [StickTable(rule, cookie) for cookie in cookies]
    session = begun(cookies[0]) if by == "cookie" else cookies[0].begin_for(b"7", A, NOW)
    incoming = request(b"Cookie: SID=7; gslb=" + cookies[0].sealed(session) + b"\r\n")
    assert local.find(incoming, state_of(), NOW).server == A
    assert remote.find(incoming, state_of(), NOW) == SessionLookup(away=session)
    stays = remote.find(incoming, state_of(), NOW, STAYS)
    assert (stays.session, stays.sets_cookie) == (None, False)
    moves = remote.find(incoming, state_of(), NOW, MOVES)
    assert (moves.server, moves.session.region, moves.session.home) == (stays.server, "us", "eu")


@pytest.mark.parametrize(("failback_s", "away"), [(0.0, True), (600.0, False)])
def test_moved_session_is_forwarded_once_failback_is_due(failback_s, away):
    local = sticking("eu-west")
    remote = sticking("us-east", failback_s=failback_s)
    moved = remote.find(with_cookie(local, begun(local)), state_of(), NOW).session
    remote.forwards = True
    assert (remote.find(with_cookie(local, moved), state_of(), NOW + 1).away == moved) is away


def test_a_session_is_here_if_its_cookie_names_this_region_and_its_server_lives():
    local = sticking("eu-west")
    remote = sticking("us-east")
    local_request = with_cookie(local, begun(local))
    state = state_of()
    assert local.locate_session(local_request, state, NOW) == LocalSession(b"i" * ID_BYTES)
    assert local.locate_session(local_request, state_of(a=State.DRAINING), NOW) == LocalSession(
        b"i" * ID_BYTES
    )
    assert local.locate_session(local_request, state_of(a=State.DOWN), NOW) == NoSession()
    assert local.locate_session(local_request, state, NOW + 3601) == NoSession(), "expired"
    assert local.locate_session(request(b"Cookie: gslb=forged\r\n"), state, NOW) == NoSession()
    assert remote.locate_session(local_request, state, NOW) == NoSession()
    remote.forwards = True
    assert remote.locate_session(local_request, state, NOW) == RemoteSession()


def test_a_session_by_key_is_here_if_the_table_or_our_cookie_has_it():
    stickiness = StickTable(Sticky(by="client_ip", ttl_s=10.0))
    state = state_of()
    assert stickiness.locate_session(request(), state, NOW) == NoSession()
    stickiness.find(request(), state, NOW)
    server = stickiness.find(request(), state, NOW).server.id
    assert stickiness.locate_session(request(), state, NOW + 10) == LocalSession(
        hashed(b"192.0.2.1")
    )
    assert (
        stickiness.locate_session(request(), state_of(**{server: State.DOWN}), NOW) == NoSession()
    )
    assert stickiness.locate_session(request(), state, NOW + 16) == NoSession(), "expired"
    learned = Sticky(by="learned:SID")
    tables = [
        StickTable(learned, LearnedCookie(learned, SECRET, region))
        for region in ("eu-west", "us-east")
    ]
    for table in tables:
        table.cookie.update("web", SERVERS)
        table.learn(b"7", "a", NOW)
    session = tables[0].cookie.begin_for(b"7", A, NOW)
    both = request(b"Cookie: SID=7; gslb=" + tables[0].cookie.sealed(session) + b"\r\n")
    assert [table.locate_session(both, state, NOW) for table in tables] == [
        LocalSession(session.id),
        NoSession(),
    ]
    assert [
        table.locate_session(request(b"Cookie: SID=7\r\n"), state, NOW) for table in tables
    ] == [LocalSession(session.id)] * 2
    tables[1].cookie.forwards = True
    assert tables[1].locate_session(both, state, NOW) == RemoteSession()


def test_a_session_ends_after_its_ttl_and_is_renewed_before():
    stickiness = sticking(ttl_s=100.0)
    assert (
        stickiness.find(with_cookie(stickiness, begun(stickiness)), state_of(), NOW + 101) is NONE
    )
    match = stickiness.find(with_cookie(stickiness, begun(stickiness)), state_of(), NOW + 80)
    assert (match.server, match.session.issued, match.sets_cookie) == (A, NOW + 80, True)


def test_a_replayed_cookie_chooses_a_server_until_its_own_time_is_over():
    """Each cookie is a session of its own: an old one ends though its owner has renewed it, and moves nobody."""
    stickiness = sticking(ttl_s=100.0)
    old = with_cookie(stickiness, begun(stickiness))
    moved = with_cookie(stickiness, stickiness.find(old, state_of(a=State.DOWN), NOW + 80).session)
    elsewhere = stickiness.find(moved, state_of(), NOW + 81).server
    assert elsewhere != A
    assert stickiness.find(old, state_of(), NOW + 100).server == A
    assert stickiness.find(moved, state_of(), NOW + 101).server == elsewhere
    assert stickiness.find(old, state_of(), NOW + 101) is NONE


def test_a_session_outlives_the_secret_that_has_signed_its_cookie():
    before = CookieStickiness(Sticky(ttl_s=100.0), OLD, "eu-west")
    before.update("web", SERVERS)
    during = rotated(before, OLD)
    after = rotated(before)
    incoming = with_cookie(before, begun(before, B))
    assert during.find(incoming, state_of(), NOW + 1) == SessionLookup(B)
    renewed = during.find(incoming, state_of(), NOW + 99).session
    assert after.find(with_cookie(during, renewed), state_of(), NOW + 101).server == B
    assert after.find(incoming, state_of(), NOW + 1) is NONE


def test_a_session_that_was_away_returns_after_the_secret_was_replaced():
    before = CookieStickiness(Sticky(failback_s=0.0), OLD, "eu-west")
    before.update("web", SERVERS)
    away = before.find(with_cookie(before, begun(before, B)), state_of(b=State.DOWN), NOW).session
    during = rotated(before, OLD)
    back = during.find(with_cookie(before, away), state_of(), NOW + 1)
    assert (back.server, back.session.home) == (B, "")
    assert rotated(before).find(with_cookie(during, back.session), state_of(), NOW + 2).server == B


def test_a_full_server_spills_this_request_and_keeps_the_session():
    stickiness = sticking()
    servers = (replace(A, max_connections=1), B)
    state = state_of(servers)
    state.started(servers[0])
    match = stickiness.find(with_cookie(stickiness, begun(stickiness)), state, NOW)
    assert match is SPILL
    assert not match.sets_cookie


@pytest.mark.parametrize("stickiness", [sticking(), StickTable(Sticky(by="header:X-User"))])
def test_the_successor_of_a_lost_server_has_the_session_before_and_after_it_is_known_to_be_down(
    stickiness,
):
    cookie = sticking()
    incoming = request(b"X-User: ann\r\nCookie: gslb=" + cookie.sealed(begun(cookie)) + b"\r\n")
    home = stickiness.find(incoming, state_of(), NOW).server
    successor = stickiness.successor(incoming, state_of(), NOW, [home.id])
    assert successor not in (home, None)
    after = state_of(**{home.id: State.DOWN})
    assert stickiness.find(incoming, after, NOW).server == successor
    full = state_of(tuple(replace(server, max_connections=1) for server in SERVERS))
    full.started(full.session_server(successor.id))
    assert stickiness.successor(incoming, full, NOW, [home.id]).id not in (home.id, successor.id)
    assert stickiness.successor(request(), state_of(), NOW) is None


def test_with_no_server_left_there_is_none():
    stickiness = sticking()
    down = state_of(**dict.fromkeys("abcd", State.DOWN))
    assert stickiness.find(with_cookie(stickiness, begun(stickiness)), down, NOW) is NONE


# Keys


def test_a_key_keeps_to_its_server_while_it_is_asked_for():
    stickiness = StickTable(Sticky(by="client_ip", ttl_s=10.0))
    other = StickTable(Sticky(by="client_ip"))
    first = stickiness.find(request(), state_of(), NOW).server
    assert other.find(request(), state_of(), NOW).server == first  # another worker agrees unasked
    more = (*SERVERS, *(Server(f"x{i}", "127.0.0.1", 9100 + i, weight=50) for i in range(20)))
    assert stickiness.find(request(), state_of(more), NOW + 9).server == first
    assert stickiness.find(request(), state_of(more), NOW + 18).server == first
    assert stickiness.find(request(), state_of(more), NOW + 40).server != first


def test_a_key_whose_server_is_lost_moves_and_stays_there():
    stickiness = StickTable(Sticky(by="header:X-User"))
    incoming = request(b"X-User: ann\r\n")
    first = stickiness.find(incoming, state_of(), NOW).server
    second = stickiness.find(incoming, state_of(**{first.id: State.DOWN}), NOW).server
    assert second != first
    assert stickiness.find(incoming, state_of(), NOW).server == second


def test_a_request_without_the_key_has_no_session():
    stickiness = StickTable(Sticky(by="query:id"))
    assert stickiness.find(request(), state_of(), NOW) is NONE
    assert stickiness.size == 0
    long = Request(b"GET", "a", b"/?id=" + b"x" * 300, b"", b"")
    assert stickiness.find(long, state_of(), NOW) is NONE
    assert stickiness.size == 0


def test_a_servers_own_cookie_is_learned():
    stickiness = StickTable(Sticky(by="learned:SID"))
    incoming = request(b"Cookie: SID=one\r\n")
    assert stickiness.find(incoming, state_of(), NOW) is NONE  # we never saw it being set
    stickiness.learn(b"one", "b", NOW)
    assert stickiness.find(incoming, state_of(), NOW).server == B
    assert stickiness.find(incoming, state_of(b=State.DOWN), NOW).server != B
    stickiness.learn(b"", "b", NOW)
    stickiness.learn(b"x" * 300, "b", NOW)
    assert stickiness.size == 1


def learning(region="eu-west", servers=SERVERS, **options) -> StickTable:
    sticky = Sticky(by="learned:SID", **options)
    cookie = LearnedCookie(sticky, SECRET, region)
    cookie.update("web", servers)
    return StickTable(sticky, cookie)


def with_both(stickiness: StickTable, session, value=b"one") -> Request:
    return request(
        b"Cookie: SID=" + value + b"; gslb=" + stickiness.cookie.sealed(session) + b"\r\n"
    )


def test_our_cookie_names_the_server_of_a_learned_session_to_a_worker_that_does_not_know_it():
    session = learning().cookie.begin_for(b"one", B, NOW)
    stickiness = learning()
    match = stickiness.find(with_both(stickiness, session), state_of(), NOW + 1)
    assert (match.server, match.session) == (B, None)
    # known from now on
    assert stickiness.find(request(b"Cookie: SID=one\r\n"), state_of(), NOW + 2).server == B
    assert learning().find(with_both(stickiness, session, b"another"), state_of(), NOW + 1) is NONE
    assert learning().find(with_both(stickiness, session), state_of(), NOW + 3601) is NONE


def test_a_learned_session_outlives_the_secret_that_has_signed_its_cookie():
    before = LearnedCookie(Sticky(by="learned:SID", ttl_s=100.0), OLD, "eu-west")
    before.update("web", SERVERS)
    during, after = (StickTable(before.sticky, rotated(before, *old)) for old in [(OLD,), ()])
    session = before.begin_for(b"one", B, NOW)
    incoming = request(b"Cookie: SID=one; gslb=" + before.sealed(session) + b"\r\n")
    match = during.find(incoming, state_of(), NOW + 99)
    assert match.server == B
    assert after.find(incoming, state_of(), NOW + 1) is NONE
    assert after.find(with_both(during, match.session), state_of(), NOW + 101).server == B


def test_the_table_counts_more_than_our_cookie():
    stickiness = learning()
    stickiness.learn(b"one", "b", NOW)
    match = stickiness.find(
        with_both(stickiness, stickiness.cookie.begin_for(b"one", A, NOW)), state_of(), NOW
    )
    assert match.server == B
    assert match.session.tag == tag(SECRET, "web", "b")


def test_all_workers_move_a_learned_session_to_the_same_server():
    informed = learning()
    other = learning()
    informed.learn(b"one", "b", NOW)
    incoming = with_both(informed, informed.cookie.begin_for(b"one", B, NOW))
    moved = [
        stickiness.find(incoming, state_of(b=State.DOWN), NOW) for stickiness in (informed, other)
    ]
    assert moved[0] == moved[1]
    assert moved[0].session.moves == 1


def test_a_learned_session_of_another_region_moves_here_and_returns():
    local = learning()
    remote = learning("us-east")
    session = local.cookie.begin_for(b"one", B, NOW)
    moved = remote.find(with_both(local, session), state_of(), NOW).session
    assert (moved.region, moved.home) == ("us-east", "eu-west")
    assert local.find(with_both(local, moved), state_of(), NOW).server == B
    assert (
        learning("ap-south").find(with_both(local, moved), state_of(), NOW).session.region
        == "ap-south"
    )


def test_what_another_worker_has_learned():
    stickiness, other = (StickTable(Sticky(by="learned:SID")) for _ in range(2))
    stickiness.learn(b"one", "b", NOW)
    for key, server_id in stickiness.take_unsent():
        other.remember(key, server_id, NOW)
    assert stickiness.take_unsent() == ()
    assert other.find(request(b"Cookie: SID=one\r\n"), state_of(), NOW).server == B


def looking_up(sticky: Sticky) -> StickTable:
    stickiness = StickTable(sticky)
    stickiness.looks_up = stickiness.forwards = True
    return stickiness


@pytest.mark.parametrize(
    "sticky", [Sticky(by="header:X-User", ttl_s=100.0), Sticky(by="learned:SID", ttl_s=100.0)]
)
def test_only_a_key_that_is_not_known_is_looked_up(sticky):
    stickiness = looking_up(sticky)
    key = hashed(b"ann")
    incoming = request(b"X-User: ann\r\nCookie: SID=ann\r\n")
    assert stickiness.find(request(), state_of(), NOW) is NONE  # it has no key
    assert stickiness.find(incoming, state_of(), NOW).unknown == key
    stickiness.take_answer(key, "", "b", NOW)
    assert stickiness.find(incoming, state_of(), NOW).server == B
    assert stickiness.take_unsent() == ((key, "b"),)  # the other workers and the records get it
    stickiness.take_answer(key, "", "a", NOW + 1)  # too late
    assert stickiness.find(incoming, state_of(), NOW + 149).server == B
    # it may have been used elsewhere since
    assert stickiness.find(incoming, state_of(), NOW + 400).unknown == key


def test_a_key_that_nobody_knows_is_looked_up_once_a_minute(monkeypatch):
    monkeypatch.setattr(module, "ANSWERS_MAX", 2)
    stickiness = looking_up(Sticky(by="learned:SID"))

    def looks_up(value: bytes, now: int) -> bool:
        return bool(
            stickiness.find(request(b"Cookie: SID=" + value + b"\r\n"), state_of(), now).unknown
        )

    stickiness.take_answer(hashed(b"1"), "", "", NOW)
    assert (looks_up(b"1", NOW + 60), looks_up(b"1", NOW + 61)) == (False, True)
    for value in (b"2", b"3"):
        stickiness.take_answer(hashed(value), "", "", NOW)
    assert [looks_up(value, NOW) for value in (b"1", b"2", b"3")] == [True, False, False]
    stickiness.learn(b"2", "b", NOW)
    assert stickiness.find(request(b"Cookie: SID=2\r\n"), state_of(), NOW).server == B


def test_our_cookie_makes_a_look_up_needless():
    stickiness = learning()
    stickiness.looks_up = True
    assert (
        stickiness.find(
            with_both(stickiness, stickiness.cookie.begin_for(b"one", B, NOW)), state_of(), NOW
        ).server
        == B
    )


def test_a_session_by_a_key_lives_in_the_region_of_its_record():
    stickiness = looking_up(Sticky(by="header:X-User"))
    incoming = request(b"X-User: ann\r\n")
    stickiness.take_answer(hashed(b"ann"), "us-east", "", NOW)
    match = stickiness.find(incoming, state_of(), NOW)
    assert match.away is not None
    assert (
        match.away.region,
        match.server,
        stickiness.locate_session(incoming, state_of(), NOW),
    ) == (
        "us-east",
        None,
        RemoteSession(),
    )
    assert stickiness.find(incoming, state_of(), NOW, STAYS).server in SERVERS
    assert stickiness.find(incoming, state_of(), NOW).away is not None
    moved = stickiness.find(incoming, state_of(), NOW, MOVES).server
    assert stickiness.find(incoming, state_of(), NOW).server == moved
    assert stickiness.locate_session(incoming, state_of(), NOW) == LocalSession(hashed(b"ann"))
    stickiness.take_answer(hashed(b"bob"), "us-east", "", NOW)
    stickiness.forwards = False
    assert stickiness.find(request(b"X-User: bob\r\n"), state_of(), NOW).server in SERVERS


def test_sessions_are_looked_up_again_after_their_region_has_lost_its_clients():
    stickiness = looking_up(Sticky(by="header:X-User", ttl_s=100.0))
    incoming = request(b"X-User: ann\r\n")
    key = hashed(b"ann")
    stickiness.take_answer(key, "", "b", NOW)
    stickiness.take_unsent()
    stickiness.mark_stale(NOW + 9)
    assert stickiness.find(incoming, state_of(), NOW + 10).unknown == key
    # no answer came in time
    assert stickiness.find(incoming, state_of(), NOW + 10, MOVES).server == B
    assert stickiness.find(incoming, state_of(), NOW + 11).server == B
    assert stickiness.take_unsent() == ((key, "b"),)
    stickiness.mark_stale(NOW + 20)
    stickiness.take_answer(key, "us-east", "", NOW + 21)
    assert stickiness.find(incoming, state_of(), NOW + 21).away.region == "us-east"
    table_only = StickTable(Sticky(by="header:X-User"))  # without a Redis
    table_only.remember(key, "b", NOW)
    table_only.mark_stale(NOW + 9)
    assert table_only.locate_session(incoming, state_of(), NOW + 10) == LocalSession(key)


def test_stick_table_and_unsent_entries_are_bounded(monkeypatch):
    monkeypatch.setattr(module, "ENTRIES_MAX", 3)
    monkeypatch.setattr(module, "UNSENT_MAX", 2)
    stickiness = StickTable(Sticky(by="learned:SID"))
    for value in (b"1", b"2", b"3", b"4"):
        stickiness.learn(value, "b", NOW)
    assert stickiness.size == 3
    assert stickiness.find(request(b"Cookie: SID=1\r\n"), state_of(), NOW) is NONE
    assert stickiness.take_unsent() == ((hashed(b"3"), "b"), (hashed(b"4"), "b"))


def test_a_session_in_use_is_renewed_everywhere_each_half_of_its_ttl():
    stickiness = StickTable(Sticky(by="client_ip", ttl_s=10.0))
    other = StickTable(Sticky(by="client_ip", ttl_s=10.0))
    sent = 0
    for now in range(NOW, NOW + 101):
        stickiness.find(request(), state_of(), now)
        for entry in stickiness.take_unsent():
            other.remember(*entry, now)
            sent += 1
        # it would have expired long ago
        assert other.newest(now + 9, 99) == stickiness.newest(now + 9, 99) != []
    assert sent == 17
    assert other.newest(NOW + 200, 99) == []


def test_a_table_does_not_keep_the_sessions_that_have_expired():
    sticky = Sticky("header:X-User", ttl_s=60)
    table = StickTable(sticky)
    for second in range(1000):
        table.remember(b"%d" % second, "a", second)
    # With the time 0, `newest` also returns those that have expired.
    assert len(table.newest(0, 1000)) == len(table.newest(999, 1000)) == sticky.kept_s + 1
