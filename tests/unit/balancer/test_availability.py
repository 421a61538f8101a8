from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from gslb.balancer.algorithms.round_robin import RoundRobin
from gslb.balancer.availability import by_pool, eligible, of_pool, out_of_use, without
from gslb.model import BreakerPhase, BreakerRule, BreakerState, Pool, Server, State

SERVERS = tuple(Server(name, "127.0.0.1", 9001 + i) for i, name in enumerate("abcd"))
POOL = Pool("web", SERVERS, RoundRobin())


def is_in_use(server, states, breakers):
    pool = replace(POOL, servers=(server,))
    return bool(without(pool.weighted, out_of_use(pool, states, breakers)))


def ids(eligibility) -> str:
    return "".join(server.id for server in eligibility.servers)


@pytest.mark.parametrize("phase", list(BreakerPhase))
def test_only_a_closed_breaker_lets_requests_through(phase):
    assert is_in_use(SERVERS[0], {}, {"a": BreakerState(phase, 1)}) is (
        phase is BreakerPhase.CLOSED
    )


@pytest.mark.parametrize(
    ("state", "used"),
    [(State.UP, True), (State.UNKNOWN, True), (State.DRAINING, False), (State.DOWN, False)],
)
def test_down_draining_and_zero_weight_servers_are_not_in_use(state, used):
    assert is_in_use(SERVERS[0], {"a": state}, {}) is used
    assert is_in_use(replace(SERVERS[0], weight=0), {"a": state}, {}) is False


def test_a_new_server_waits_while_another_can_be_used():
    """It doesn't count for the panic threshold either: scaling up from one server to four is no emergency."""
    pool = replace(POOL, panic_threshold=0.5)
    new = dict.fromkeys("bcd", State.UNKNOWN)
    eligibility = eligible(pool, new, {})
    assert (ids(eligibility), eligibility.available, eligibility.total, eligibility.panic) == (
        "a",
        1,
        1,
        False,
    )
    assert ids(eligible(pool, new | {"a": State.DOWN}, {})) == "bcd"
    assert ids(eligible(pool, new, {"a": BreakerState(BreakerPhase.OPEN, 1)})) == "bcd"
    assert ids(eligible(pool, new, {}, {"a"})) == "bcd"
    assert ids(eligible(pool, dict.fromkeys("abcd", State.UNKNOWN), {})) == "abcd"


def test_server_tripped_by_this_worker_is_not_eligible():
    eligibility = eligible(
        POOL, {"b": State.DOWN}, {"c": BreakerState(BreakerPhase.OPEN, 1)}, {"d"}
    )
    assert (ids(eligibility), eligibility.available, eligibility.total, eligibility.panic) == (
        "a",
        1,
        4,
        False,
    )


def test_a_server_with_an_open_breaker_is_used_when_the_others_are_down():
    pool = replace(POOL, breaker=BreakerRule())
    breakers = {"a": BreakerState(BreakerPhase.OPEN, 1)}
    assert ids(eligible(pool, dict.fromkeys("bcd", State.DOWN), breakers)) == "a"


def test_panic_takes_all_in_but_who_drains():
    pool = replace(POOL, panic_threshold=0.5)
    eligibility = eligible(
        pool, {"a": State.DOWN, "b": State.DRAINING}, {"c": BreakerState(BreakerPhase.OPEN, 1)}
    )
    assert (ids(eligibility), eligibility.panic) == ("acd", True)


def test_panic_mode_fail_leaves_no_server_eligible():
    pool = replace(POOL, panic_threshold=0.5, panic="fail")
    assert ids(eligible(pool, dict.fromkeys("abc", State.DOWN), {})) == ""


def test_at_the_threshold_there_is_no_panic():
    pool = replace(POOL, panic_threshold=0.5)
    eligibility = eligible(pool, dict.fromkeys("ab", State.DOWN), {})
    assert (ids(eligibility), eligibility.panic) == ("cd", False)


@given(
    st.dictionaries(st.sampled_from("abcd"), st.sampled_from(list(State))),
    st.dictionaries(st.sampled_from("abcd"), st.sampled_from(list(BreakerPhase))),
    st.floats(0, 1),
)
def test_without_panic_exactly_those_in_use_are_eligible(states, phases, threshold):
    breakers = {server: BreakerState(phase, 1) for server, phase in phases.items()}
    eligibility = eligible(replace(POOL, panic_threshold=threshold), states, breakers)
    in_use = [server for server in SERVERS if is_in_use(server, states, breakers)]
    passed = [server for server in in_use if states.get(server.id) is not State.UNKNOWN]
    new = [server for server in SERVERS if states.get(server.id) is State.UNKNOWN] if passed else []
    in_use = passed or in_use
    assert eligibility.available == len(in_use)
    assert eligibility.panic == (len(in_use) < threshold * (4 - len(new)))
    if in_use and not eligibility.panic:  # without any, open breakers don't count
        assert list(eligibility.servers) == in_use


def test_a_pool_without_servers_never_panics():
    assert not eligible(replace(POOL, servers=(), panic_threshold=1.0), {}, {}).panic


def test_of_pool_selects_entries_by_pool_prefix():
    assert of_pool("web", {"web/a": 1, "web/a/b": 2, "web2/a": 3, "api/web/a": 4}) == {
        "a": 1,
        "a/b": 2,
    }


def test_the_least_priority_with_an_available_server_is_used_alone():
    first, second, backup, last = (
        replace(s, priority=p) for s, p in zip(SERVERS, (0, 0, 1, 2), strict=True)
    )
    pool = replace(POOL, servers=(first, second, backup, last))
    assert ids(eligible(pool, {}, {})) == "ab"
    assert ids(eligible(pool, {"a": State.DOWN}, {})) == "b"
    assert ids(eligible(pool, dict.fromkeys("ab", State.DOWN), {})) == "c"
    assert ids(eligible(pool, dict.fromkeys("abc", State.DOWN), {})) == "d"
    assert eligible(pool, dict.fromkeys("ab", State.DOWN), {}).available == 2


def test_by_pool_has_the_entries_of_each_pool():
    keyed = {"web/a": 1, "web-2/a": 2, "web/unix:/run/b.sock": 3}
    pools = by_pool(keyed)
    assert pools["web"] == {"a": 1, "unix:/run/b.sock": 3}
    for name in ("web", "web-2", "we"):
        assert pools[name] == of_pool(name, keyed)
