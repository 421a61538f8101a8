from itertools import combinations, pairwise, product
from typing import NamedTuple

import pytest
from hypothesis import given
from hypothesis import strategies as st

from gslb.balancer.algorithms.round_robin import RoundRobin
from gslb.balancer.pool import PoolState
from gslb.balancer.retry_policy import (
    ATTEMPTS_MAX,
    BUDGET_MIN,
    REFUSALS_MAX,
    FailedTry,
    NextStep,
    RetryBudget,
    RetryState,
    TryError,
)
from gslb.model import Pool, Retries, Server, State

ALL = frozenset({"connect", "reset", "timeout", "status"})


def pool(count: int, **states: State) -> PoolState:
    servers = tuple(Server(f"s{i}", "127.0.0.1", 9000 + i) for i in range(count))
    return PoolState(
        Pool("web", servers, RoundRobin()), {f"web/{name}": state for name, state in states.items()}
    )


def exchange(**options) -> RetryState:
    return RetryState(Retries(**options), 10.0, Server("s0", "127.0.0.1", 9000))


@given(st.integers(1, 6), st.integers(1, 12))
def test_never_the_same_server_twice_while_another_is_left(servers, attempts):
    retry = exchange(attempts=attempts)
    state = pool(servers)
    while retry.may_retry("connect", False, 0.0):
        assert retry.next_server(state, None, 0.0) is not None
    assert len(retry.tried) == min(attempts, ATTEMPTS_MAX)
    assert len(set(retry.tried)) == min(servers, len(retry.tried))
    assert servers == 1 or all(first != second for first, second in pairwise(retry.tried))


def test_a_pool_of_one_gets_its_second_try():
    assert exchange().next_server(pool(1), None, 0.0).id == "s0"


def test_nothing_usable_is_none():
    assert exchange().next_server(pool(1, s0=State.DOWN), None, 0.0) is None


def test_after_a_failed_connect_every_other_server_is_tried_once():
    retry = exchange()
    state = pool(4)
    others = iter(lambda: retry.other_server(state, None, 0.0), None)
    assert sorted(server.id for server in others) == ["s1", "s2", "s3"]
    assert retry.attempts == 1  # so a request that is lost afterwards may still be sent again


@pytest.mark.parametrize("options", [{"attempts": 1}, {"on": frozenset({"reset"})}])
def test_other_servers_are_only_tried_if_retries_are_on(options):
    assert exchange(**options).other_server(pool(4), None, 0.0) is None


def test_other_servers_are_not_tried_after_the_deadline():
    assert exchange().other_server(pool(4), None, 10.0) is None


@pytest.mark.parametrize(("active", "retries"), [(900, 900), (0, BUDGET_MIN)])
def test_the_requests_of_a_dead_server_fit_into_the_budget(active, retries):
    budget = RetryBudget(0.2)
    assert sum(budget.withdraw(0, active, 0.0) for _ in range(2000)) == retries


def test_an_empty_budget_is_refilled_by_requests_successes_and_time():
    budget = RetryBudget(0.2)

    def use_up(requests, now):
        return sum(budget.withdraw(requests, 0, now) for _ in range(1000))

    use_up(0, 0.0)
    assert use_up(50, 0.0) == 10
    budget.refund()
    assert use_up(50, 0.0) == 1
    assert use_up(50, 3.0) == 3
    assert use_up(1_000_000, 3.0) == BUDGET_MIN


@pytest.mark.parametrize(
    ("kind", "on", "repeatable", "again"),
    [
        ("connect", {"connect"}, False, True),  # nothing was sent: anything may be tried again
        ("connect", set(), True, False),
        ("reset", {"connect"}, True, False),
        ("reset", {"reset"}, True, True),
        ("reset", {"reset"}, False, False),
        ("timeout", {"timeout"}, True, True),
        ("status", {"status"}, False, False),
    ],
)
def test_may_retry_depends_on_failure_kind_and_repeatability(kind, on, repeatable, again):
    assert exchange(on=frozenset(on)).may_retry(kind, repeatable, 0.0) is again


def test_no_try_starts_after_the_deadline():
    retry = exchange(attempts=5)
    assert retry.may_retry("connect", False, 9.9)
    assert retry.next_server(pool(2), None, 9.9) is not None
    assert not retry.may_retry("connect", False, 10.0)
    assert retry.next_server(pool(2), None, 10.0) is None


def test_the_backoff_doubles_up_to_its_maximum_and_has_full_jitter():
    retry = exchange(attempts=9)
    pauses = []
    for _ in range(5):
        pauses.append(tuple(retry.delay_s("status", chance) for chance in (1.0, 0.5, 0.0)))
        retry.next_server(pool(9), None, 0.0)
    assert [longest for longest, _, _ in pauses] == pytest.approx([0.025, 0.05, 0.1, 0.2, 0.25])
    assert all(
        (half, shortest) == pytest.approx((longest / 2, 0)) for longest, half, shortest in pauses
    )


def test_a_retry_does_not_wait_after_the_first_lost_connection():
    retry = exchange(attempts=9)
    assert retry.delay_s("reset", 1.0) == 0.0
    retry.next_server(pool(9), None, 0.0)
    assert retry.delay_s("reset", 1.0) == 0.05


# What follows a failed try

RETRIES = {NextStep.OTHER_SERVER, NextStep.QUEUE, NextStep.BACKOFF}
UNPROCESSED = {TryError.UNREACHABLE, TryError.REFUSED}
SERVER = Server("s0", "127.0.0.1", 9000)


def failure(error, *, repeatable=False, is_grpc_call=False, was_idle=False) -> FailedTry:
    return FailedTry(error, repeatable, is_grpc_call, was_idle, is_declined=False)


class Decision(NamedTuple):
    failed: FailedTry
    retry: RetryState
    now: float
    steps: list[NextStep]


@pytest.fixture(scope="module")
def decisions() -> list[Decision]:
    """The decision for every failure and every `on`, on both sides of each limit."""
    failures = [FailedTry(*facts) for facts in product(TryError, *[(False, True)] * 4)]
    ons = [frozenset(on) for count in range(5) for on in combinations(ALL, count)]
    servers = pool(3)
    found = []
    for failed, on, attempts, tries, now in product(
        failures, ons, (1, 2, ATTEMPTS_MAX), (1, 2, REFUSALS_MAX + 1), (9.9, 10.0)
    ):
        retry = exchange(on=on, attempts=attempts)
        retry.record(failed, SERVER)
        for _ in range(tries - 1):
            retry.record(failed, retry.next_server(servers, None, 0.0))
        before = dict(vars(retry))
        found.append(Decision(failed, retry, now, retry.next_steps(failed, now)))
        assert vars(retry) == before
    assert {step for one in found for step in one.steps} == set(NextStep)
    return found


def test_a_post_that_a_server_may_have_read_is_never_sent_again(decisions):
    for failed, retry, _, steps in decisions:
        if not failed.repeatable and failed.error not in UNPROCESSED:
            assert (retry.was_received, retry.unread) == (True, False)  # for other regions
            if not (failed.is_grpc_call and failed.error is TryError.STATUS):
                assert not {NextStep.RECONNECT, *RETRIES} & {*steps}, failed


def test_retries_keep_to_the_settings_and_the_deadline(decisions):
    for failed, retry, now, steps in decisions:
        if RETRIES & {*steps}:
            assert failed.kind in retry.retries.on
            assert now < retry.deadline
            assert retry.retries.attempts > 1
            assert len(retry.tried) < ATTEMPTS_MAX
        if NextStep.BACKOFF in steps:
            assert retry.attempts < retry.retries.attempts


def test_a_received_request_gets_no_other_server_without_the_budget(decisions):
    for failed, retry, _, steps in decisions:
        if retry.was_received:
            assert RETRIES & {*steps} <= {NextStep.BACKOFF}, failed


def test_the_last_step_and_no_other_is_always_available(decisions):
    for failed, _, _, (*others, last) in decisions:
        assert {*others} <= RETRIES, failed
        assert last not in RETRIES, failed


@pytest.mark.parametrize(
    ("failed", "steps", "is_lost"),
    [
        (failure(TryError.UNREACHABLE), "OTHER_SERVER QUEUE BACKOFF FAIL", False),
        (failure(TryError.UNREAD, repeatable=True), "OTHER_SERVER QUEUE BACKOFF FAIL", False),
        (failure(TryError.UNREAD), "FAIL", True),
        (failure(TryError.CLOSED, repeatable=True), "BACKOFF FAIL", True),
        (failure(TryError.CLOSED, repeatable=True, was_idle=True), "RECONNECT", True),
        (failure(TryError.TIMEOUT, repeatable=True), "BACKOFF FAIL", True),
        (failure(TryError.STATUS, repeatable=True), "BACKOFF PASS_ON", False),
        (failure(TryError.STATUS, is_grpc_call=True), "BACKOFF PASS_ON", False),
        (failure(TryError.STATUS), "PASS_ON", False),
        (failure(TryError.LATE_BODY), "TIME_OUT_CLIENT", False),
    ],
)
def test_the_steps_after_a_first_failure(failed, steps, is_lost):
    retry = exchange(on=ALL)
    retry.record(failed, SERVER)
    assert [step.name for step in retry.next_steps(failed, 0.0)] == steps.split()
    assert (SERVER.id in retry.lost_at) is is_lost


def test_a_refused_stream_is_resent_even_without_retries_but_not_forever():
    retry = exchange(attempts=1)
    steps = []
    for _ in range(REFUSALS_MAX + 1):
        retry.record(failure(TryError.REFUSED), SERVER)
        steps += retry.next_steps(failure(TryError.REFUSED), 0.0)
    assert steps == [NextStep.RECONNECT] * REFUSALS_MAX + [NextStep.FAIL]
