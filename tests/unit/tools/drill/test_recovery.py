"""The recovery time of a live drill."""

from collections import Counter

import pytest

from gslb.health.drill_counts import DrillCounts, DrillGroup, Place
from gslb.tools.drill.recovery import RecoveryTimer


@pytest.mark.parametrize(
    ("usual", "remaining", "expected_s"), [(100, 5, 12), (100, 30, None), (0, 0, None)]
)
def test_a_drill_has_recovered_once_nine_in_ten_requests_go_elsewhere(usual, remaining, expected_s):
    timer = RecoveryTimer(now=0)
    for now in range(1, 60):
        here = usual if now <= 32 else remaining
        places = {Place.MOVED: here, Place.DIRECT: 500}
        timer.observe(
            {
                DrillGroup("www", place, is_write=False): DrillCounts(requests=Counter({1: count}))
                for place, count in places.items()
            },
            now,
        )
        if now == 20:
            timer.dns_changed(now)
    assert timer.recovery_s == expected_s
