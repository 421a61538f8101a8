"""test_rate.py tests whole series of requests."""

import pytest

from gslb.balancer.limits.sliding_window import SlidingWindow


@pytest.mark.parametrize(
    ("previous", "current", "elapsed", "wait_s"),
    [
        (0, 9, 0.0, 0.0),
        (0, 10, 0.5, 6.0),  # until the window ends, and a tenth of it has slid out
        (10, 1, 0.2, 0.0),  # 80 % of the previous window still count
        (10, 2, 0.2, 1.0),
    ],
)
def test_the_time_until_there_is_room(previous, current, elapsed, wait_s):
    assert SlidingWindow(10, 10.0).wait_s(previous, current, elapsed) == pytest.approx(wait_s)
