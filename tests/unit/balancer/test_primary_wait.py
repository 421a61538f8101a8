"""How long requests wait for a primary."""

import pytest

from gslb.balancer.primary_wait import PrimaryTimer, RequestWait, lacks_leader
from gslb.health.services.leadership import find_leader
from gslb.model import RegionStatus, State


def test_the_timer_restarts_only_after_a_primary_was_seen():
    timer = PrimaryTimer()
    timer.observe(0, is_missing=True)
    timer.observe(30, is_missing=True)
    assert [timer.is_running(now, 40) for now in (39, 40)] == [True, False]
    timer.observe(50, is_missing=False)
    assert not timer.is_running(50, 40)
    timer.observe(60, is_missing=True)
    assert timer.is_running(99, 40)


def test_slow_connects_are_not_retried_after_the_timeout():
    wait = RequestWait(began=0)
    assert [wait.schedule_retry(now, 40) for now in (0, 39, 40)] == [True, True, False]


@pytest.mark.parametrize(
    ("last", "other", "waits"),
    [
        ("up", "unknown", False),
        ("up", "up", False),
        ("down", "up", False),
        ("down", "down", True),
        ("unknown", "up", True),
    ],
)
def test_requests_wait_only_between_two_leaders(last, other, waits):
    checks = {"last": RegionStatus(State(last)), "other": RegionStatus(State(other))}
    assert lacks_leader(find_leader("last", checks)) is waits
