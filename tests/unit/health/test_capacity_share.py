"""The share for a region's healthy servers: it falls at once, and rises step by step."""

import pytest

from gslb.health.capacity_share import RECOVERY_S, CapacityShare, TargetStates

IPV4 = tuple(f"192.0.2.{number}" for number in range(1, 5))
IPV6 = tuple(f"2001:db8::{number}" for number in range(1, 5))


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


@pytest.mark.parametrize(
    ("ipv4", "ipv6", "down", "healthy"),
    [
        pytest.param(IPV4, (), IPV4[1:], 0.25, id="one of four is left"),
        pytest.param(IPV4, IPV6, IPV4[2:] + IPV6[2:], 0.5, id="dual-stack targets"),
        pytest.param(IPV4, IPV6, IPV4[1:], 0.25, id="the weaker family counts"),
        pytest.param(IPV4, IPV6, IPV6, 1.0, id="IPv6 is broken"),
        pytest.param(IPV4, IPV6, IPV6 + IPV4[2:], 0.5, id="IPv6 is broken, and two targets"),
        pytest.param(IPV4[:1], (), IPV4[:1], 1.0, id="the region is down"),
        pytest.param((), (), (), 1.0, id="its name has no address"),
    ],
)
def test_the_healthy_share_of_an_external_region(ipv4, ipv6, down, healthy):
    assert TargetStates(ipv4, ipv6, down).healthy == healthy
