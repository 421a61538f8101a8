"""When certificates are renewed, and how long failed orders wait."""

import pytest

from gslb.control.certificates.acme import schedule
from gslb.control.certificates.acme.models import (
    CertificateChain,
    HeldCertificate,
    OrderAttempt,
    RenewalWindow,
)
from gslb.control.certificates.acme.schedule import DAY_S, HOUR_S
from gslb.http.tls.material import CertificateInfo


def valid(first_day, last_day):
    return CertificateInfo(("a.test",), first_day * DAY_S, last_day * DAY_S)


def held(days):
    return HeldCertificate(CertificateChain("a.test", 1 << 15, "", ""), "", valid(0, days))


@pytest.mark.parametrize(("days", "renewal_day"), [(90, 60), (45, 30), (6, 3)])
def test_without_advice_the_lifetime_decides(days, renewal_day):
    assert schedule.renewal_time(held(days)) == pytest.approx(renewal_day * DAY_S)


def test_the_window_counts_but_leaves_time_for_repairs():
    assert schedule.renewal_time(held(90), RenewalWindow(DAY_S, 3 * DAY_S, 0)) == 2 * DAY_S
    late = RenewalWindow(89 * DAY_S, 99 * DAY_S, 0)
    assert schedule.renewal_time(held(90), late) == 67.5 * DAY_S


def test_failures_stay_below_five_in_an_hour():
    attempt = OrderAttempt()
    now = 0.0
    while now < HOUR_S:
        attempt = schedule.failed(schedule.started(attempt, 0, now), 0, now)
        now += 1
        now += schedule.remaining_pause_s(attempt, now)
    assert attempt.failures == 4


def test_retry_after_holds_but_a_record_from_the_future_does_not():
    attempt = schedule.failed(schedule.started(OrderAttempt(), 0, 80 * DAY_S), DAY_S, 80 * DAY_S)
    assert schedule.remaining_pause_s(attempt, 80.5 * DAY_S) > 0
    assert schedule.remaining_pause_s(attempt, 0) == 0


def test_a_clock_80_days_ahead_causes_no_endless_orders():
    now = 80 * DAY_S
    attempt = schedule.succeeded(schedule.started(OrderAttempt(), 0, now), held(90), now)
    assert attempt.failures == 1
    assert schedule.remaining_pause_s(attempt, now) == HOUR_S


def test_a_successor_has_a_greater_version_even_if_it_is_backdated():
    first = schedule.new_version("one", valid(10, 100), 0)
    assert schedule.new_version("two", valid(9, 99), first) > first
    assert schedule.new_version("two", valid(10, 100), 0) != first


@pytest.mark.parametrize("field", ["version", "at_s"])
def test_no_edge_adopts_a_record_of_an_unknown_certificate_or_from_the_far_future(field):
    longest = schedule.failed(schedule.started(OrderAttempt(), 5, DAY_S), 365 * DAY_S, DAY_S)
    assert schedule.is_plausible_attempt(longest, 5, DAY_S)
    assert not schedule.is_plausible_attempt(longest._replace(**{field: 2**50}), 5, DAY_S)


def test_a_node_waits_for_its_turn_unless_its_certificate_expires():
    assert [schedule.switch_delay_s(position, 3, 60) for position in range(3)] == [0, 60, 80]
    assert not schedule.may_switch(valid(0, 90), valid(59, 149), 60, 60 * DAY_S)
    assert schedule.may_switch(valid(0, 90), valid(59, 149), 60, 90 * DAY_S - 30)
    assert not schedule.may_switch(valid(0, 90), valid(61, 151), 0, 60 * DAY_S)
