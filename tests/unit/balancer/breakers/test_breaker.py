import pytest
from hypothesis import given
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, invariant, rule

from gslb.balancer.breakers.breaker import OPEN_GROWTH_MAX, PERMIT_S, Breaker
from gslb.model import BreakerPhase, BreakerRule

RULE = BreakerRule(failures=2, open_for_s=30.0, half_open_probes=2, half_open_successes=3)


def opened(rule=RULE, now=0.0) -> Breaker:
    breaker = Breaker(rule)
    breaker.count(0, rule.failures, rule.failures, now)
    assert breaker.phase is BreakerPhase.OPEN
    return breaker


def half_open(rule=RULE) -> tuple[Breaker, float]:
    breaker = opened(rule)
    breaker.tick(rule.open_for_s)
    assert breaker.phase is BreakerPhase.HALF_OPEN
    return breaker, rule.open_for_s


def test_a_breaker_opens_by_its_rule_with_a_reason():
    breaker = opened()
    assert breaker.reason == "2 failures in a row; retry after 30s"


def test_a_workers_own_count_opens_it_too():
    breaker = Breaker(RULE)
    breaker.count(5, 1, 1, 0.0, "7 failures in a row")
    assert (breaker.phase, breaker.reason.partition(";")[0]) == (
        BreakerPhase.OPEN,
        "7 failures in a row",
    )


def test_open_breaker_turns_half_open_after_timeout_and_limits_probe_permits():
    breaker = opened()
    breaker.tick(29.9)
    assert (breaker.phase, breaker.free, breaker.grant_permit(1, 29.9)) == (
        BreakerPhase.OPEN,
        0,
        None,
    )
    breaker.tick(30.0)
    assert (breaker.phase, breaker.free) == (BreakerPhase.HALF_OPEN, 2)
    assert [
        breaker.grant_permit(1, 30.0),
        breaker.grant_permit(2, 30.0),
        breaker.grant_permit(1, 30.0),
    ] == [1, 2, None]
    assert breaker.free == 0


def test_enough_good_probes_close_it():
    breaker, now = half_open()
    for _ in range(3):
        number = breaker.grant_permit(1, now)
        assert breaker.phase is BreakerPhase.HALF_OPEN
        breaker.result(number, ok=True, now=now)
    assert (breaker.phase, breaker.reason) == (BreakerPhase.CLOSED, "3 probes succeeded")


def test_a_bad_probe_opens_it_for_twice_as_long_up_to_a_limit():
    breaker, now = half_open()
    rests = []
    for _ in range(6):
        breaker.result(breaker.grant_permit(1, now), ok=False, now=now)
        assert breaker.phase is BreakerPhase.OPEN
        before = now
        while breaker.phase is BreakerPhase.OPEN:
            now += 1.0
            breaker.tick(now)
        rests.append(now - before)
    assert rests == [60.0, 120.0, 240.0, 240.0, 240.0, 240.0]
    assert max(rests) == RULE.open_for_s * OPEN_GROWTH_MAX


def test_each_phase_counts_from_zero():
    breaker, now = half_open()
    for ok in (True, True, False):
        breaker.result(breaker.grant_permit(1, now), ok=ok, now=now)
    now += 60.0
    breaker.tick(now)
    for _ in range(3):
        assert breaker.phase is BreakerPhase.HALF_OPEN
        breaker.result(breaker.grant_permit(1, now), ok=True, now=now)
    breaker.count(0, 1, 1, now)
    breaker.tick(now + 600.0)
    assert breaker.phase is BreakerPhase.CLOSED


def test_a_probe_that_fails_after_a_long_wait_still_doubles_the_time():
    breaker, now = half_open()
    breaker.result(breaker.grant_permit(1, now + 600.0), ok=False, now=now + 600.0)
    assert breaker.reason == "a probe failed; retry after 1m"


def test_open_time_backoff_resets_after_staying_closed_as_long():
    breaker, now = half_open(BreakerRule(failures=1, open_for_s=10.0))
    breaker.result(breaker.grant_permit(1, now), ok=True, now=now)
    breaker.count(0, 1, 1, now + 5.0)
    assert breaker.reason.endswith("after 20s")  # it came back too soon
    breaker.tick(now + 25.0)
    breaker.result(breaker.grant_permit(1, now + 25.0), ok=True, now=now + 25.0)
    breaker.count(0, 1, 1, now + 45.0)
    assert breaker.reason.endswith("after 10s")


def test_probe_permit_without_a_result_frees_its_slot():
    breaker, now = half_open()
    breaker.result(breaker.grant_permit(1, now), ok=None, now=now)
    assert (breaker.phase, breaker.free) == (BreakerPhase.HALF_OPEN, 2)


def test_a_lost_worker_or_a_lost_result_keeps_nothing_half_open():
    breaker, now = half_open()
    for owner in (1, 2):
        breaker.grant_permit(owner, now)
    breaker.lost(1)
    breaker.tick(now + PERMIT_S - 0.1)
    assert breaker.free == 1
    breaker.tick(now + PERMIT_S)
    assert breaker.free == 2


def test_the_result_of_an_expired_permit_still_counts():
    breaker, now = half_open()
    number = breaker.grant_permit(1, now)
    breaker.tick(now + PERMIT_S)
    breaker.result(number, ok=False, now=now + PERMIT_S + 1)
    assert breaker.phase is BreakerPhase.OPEN


def test_results_of_stale_or_unknown_permits_are_ignored():
    breaker, now = half_open()
    first = breaker.grant_permit(1, now)
    second = breaker.grant_permit(2, now)
    breaker.result(first, ok=False, now=now)
    breaker.tick(now + 60.0)
    assert breaker.phase is BreakerPhase.HALF_OPEN
    breaker.result(second, ok=True, now=now + 60.0)
    breaker.result(999, ok=False, now=now + 60.0)
    assert (breaker.phase, breaker.free) == (BreakerPhase.HALF_OPEN, 2)


@pytest.mark.parametrize("late_s", [0.0, PERMIT_S], ids=["held", "expired"])
def test_a_probe_that_fails_after_the_breaker_has_closed_does_not_open_it_again(late_s):
    breaker, now = half_open(BreakerRule(half_open_probes=2))
    slow = breaker.grant_permit(1, now)
    now += late_s
    breaker.tick(now)
    breaker.result(breaker.grant_permit(2, now), ok=True, now=now)
    breaker.result(slow, ok=False, now=now)
    assert breaker.phase is BreakerPhase.CLOSED


def test_results_of_requests_do_not_count_unless_closed():
    breaker, now = half_open()
    breaker.count(0, 99, 99, now)
    assert breaker.phase is BreakerPhase.HALF_OPEN


class Machine(RuleBasedStateMachine):
    """Whatever happens in whatever order."""

    def __init__(self):
        super().__init__()
        self.one = Breaker(RULE)
        self.now = 0.0
        self.out = []

    @rule(successes=st.integers(0, 3), failures=st.integers(0, 3))
    def count(self, successes, failures):
        self.one.count(successes, failures, failures, self.now)

    @rule(seconds=st.sampled_from([0.1, 5.0, 40.0, 300.0]))
    def wait(self, seconds):
        self.now += seconds
        self.one.tick(self.now)

    @rule(owner=st.integers(1, 3))
    def grant_permit(self, owner):
        number = self.one.grant_permit(owner, self.now)
        if number is not None:
            assert number not in self.out
            self.out.append(number)

    @rule(ok=st.sampled_from([True, False, None]), index=st.integers(0, 50))
    def result(self, ok, index):
        if self.out:
            self.one.result(self.out[index % len(self.out)], ok, self.now)

    @rule(owner=st.integers(1, 3))
    def lost(self, owner):
        self.one.lost(owner)

    @invariant()
    def probes_are_bounded(self):
        assert 0 <= self.one.free <= RULE.half_open_probes
        assert self.one.free == 0 or self.one.phase is BreakerPhase.HALF_OPEN


TestAnyOrder = Machine.TestCase


@given(st.integers(1, 5))
@pytest.mark.parametrize("probes", [1, 3])
def test_never_more_probes_than_the_rule_allows(probes, tries):
    breaker, now = half_open(BreakerRule(failures=1, half_open_probes=probes))
    given_out = [breaker.grant_permit(owner, now) for owner in range(tries)]
    assert sum(number is not None for number in given_out) == min(probes, tries)
