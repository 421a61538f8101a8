"""Which regions are the standbys of a service, by its configuration."""

import math
from dataclasses import replace

import pytest

from gslb.model import Location, Region, Service
from gslb.steering.policies.failover import Failover
from gslb.steering.policies.nearest import Nearest
from gslb.steering.standbys import is_configured_standby

REGIONS = tuple(Region(name, Location(0, 0), (), (), "") for name in ("eu", "us", "ap"))
WWW = Service("www", REGIONS, (Failover(),), failback_s=math.inf, is_active_passive=True)


@pytest.mark.parametrize(
    ("service", "standbys"),
    [
        (WWW, ["us", "ap"]),
        (replace(WWW, chain=(Failover(order=("us", "eu")),)), ["eu", "ap"]),
        (replace(WWW, chain=(Nearest(),)), []),
        (replace(WWW, failback_s=0.0, is_active_passive=False), []),
        (replace(WWW, takes_claims=True), []),
    ],
)
def test_only_a_fixed_order_with_a_manual_failback_has_standbys(service, standbys):
    regions = ("eu", "us", "ap", "unknown")
    assert [name for name in regions if is_configured_standby(service, name)] == standbys
