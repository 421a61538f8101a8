"""The share for a region's healthy servers: it falls at once, and rises step by step."""

import pytest

from gslb.health.capacity_share import RECOVERY_S, CapacityShare


@pytest.mark.parametrize(
    ("healthy", "share"),
    [(1.0, 1.0), (0.72, 1.0), (0.667, 1.0), (0.5, 0.75), (0.333, 0.5), (0.1, 0.25), (0.0, 0.25)],
)
def test_share_drops_immediately_with_healthy_capacity(healthy, share):
    capacity = CapacityShare()
    assert capacity.update(healthy, 1.0) == share
    assert ("healthy" in capacity.reason) == (share < 1.0)


def test_capacity_that_comes_back_is_used_step_by_step():
    capacity = CapacityShare()
    capacity.update(0.1, 0.0)
    shares = [capacity.update(1.0, 1.0 + second) for second in range(int(4 * RECOVERY_S))]
    assert sorted(set(shares)) == [0.25, 0.5, 0.75, 1.0]
    assert shares == sorted(shares)
    assert shares.index(1.0) >= 3 * RECOVERY_S - 2
