"""What stays drained after it has recovered."""

import math
from dataclasses import replace

from gslb.control.overrides.delayed_failback import failback_drains
from gslb.health.overrides.override_map import Overrides
from gslb.model import Location, Plan, Region, Service
from tests.support.control.overrides import set_override

REGIONS = {name: Region(name, Location(0, 0), (), (), "") for name in ("eu", "us", "ap")}
WWW = Service("www", tuple(REGIONS.values()), ())
PLAN = Plan("test", 1, REGIONS, {"www": WWW}, {})


def drains(recovered, action=None):
    regions = REGIONS | {"eu": replace(REGIONS["eu"], failback_s=60.0)}
    regions["ap"] = replace(REGIONS["ap"], failback_s=math.inf)
    plan = replace(PLAN, regions=regions, services={"www": replace(WWW, failback_s=5.0)})
    overrides = Overrides("edge-1")
    if action is not None:
        set_override(overrides, "eu", action)
    return dict(failback_drains(recovered, plan, overrides.active(1000), now_ms=1000))


def test_a_region_and_its_services_each_wait_by_their_own_setting():
    assert drains("eu") == {"eu": 61_000, "www@eu": 6000}
    assert drains("us") == {"www@us": 6000}
    assert drains("www@eu") == {"www@eu": 6000}


def test_a_manual_failback_does_not_begin_with_the_recovery():
    assert drains("ap") == {"www@ap": 6000}


def test_a_delayed_failback_replaces_an_earlier_delay_and_never_a_wait_or_the_override_of_an_operator():
    assert "eu" in drains("eu", "delayed_failback")
    assert drains("eu", "hold") == drains("eu", "drain") == drains("www@eu", "drain") == {}


def test_the_delay_of_a_region_spares_its_services_with_a_manual_failback():
    regions = REGIONS | {"eu": replace(REGIONS["eu"], failback_s=60.0)}
    services = {"www": WWW, "shop": replace(WWW, name="shop", failback_s=math.inf)}
    plan = replace(PLAN, regions=regions, services=services)
    assert dict(failback_drains("eu", plan, [], now_ms=0)) == {"www@eu": 60_000}
