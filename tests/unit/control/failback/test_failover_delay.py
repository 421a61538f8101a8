"""How the failures of a service with a manual failback add up."""

import pytest

from gslb.control.failback.failover_delay import DETECTION_MAX_S, FailureTimer


def expires_at(is_failing, detection_s=0):
    timer = FailureTimer()
    since = None
    for now in range(3000):
        since = (now - 1 if since is None else since) if is_failing(now - 1) else None
        is_detected = since is not None and now - since >= detection_s
        timer = timer.advanced(since if is_detected else None, 25, now)
        if timer.failed_s(now) >= 25:
            return now
    return None


@pytest.mark.parametrize("detection_s", [0, 5])
@pytest.mark.parametrize(
    ("down_s", "up_s", "expected"), [(30, 1, 25), (20, 4, 30), (20, 80, None), (20, 76, 500)]
)
def test_four_healthy_seconds_take_one_off(down_s, up_s, expected, detection_s):
    assert expires_at(lambda now: now % (down_s + up_s) < down_s, detection_s) == expected


def test_a_node_that_was_paused_must_see_the_failure_continue():
    timer = FailureTimer()
    timer = timer.advanced(0, 25, now=1)
    timer = timer.advanced(0, 25, now=100)
    assert timer.failed_s(100) == DETECTION_MAX_S
