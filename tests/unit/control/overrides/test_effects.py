"""What overrides change in the Status."""

from gslb.control.overrides.effects import apply_weights, forced_services
from gslb.health.overrides import Overrides
from gslb.model import Location, Plan, Region, RegionStatus, Service, State

REGIONS = {name: Region(name, Location(0, 0), (), (), "") for name in ("eu", "us", "ap")}
WWW = Service("www", tuple(REGIONS.values()), ())
PLAN = Plan("test", 1, REGIONS, {"www": WWW}, {})


def overrides_of(actions):
    overrides = Overrides("edge-1")
    for target, action in actions.items():
        overrides.set(target, action, reason="", author="ada", now_ms=1)
    return overrides


def test_the_weights_of_a_region_and_of_a_service_in_it_multiply():
    overrides = overrides_of({"eu": "weight:50", "www@eu": "weight:50", "us/web": "weight:10"})
    up = dict.fromkeys(REGIONS, RegionStatus(State.UP))
    regions, services = apply_weights(overrides.weights(1), PLAN, up, {})
    assert {name: status.share for name, status in regions.items()} == {"eu": 0.5, "us": 1, "ap": 1}
    assert {key: status.share for key, status in services.items()} == {"www@eu": 0.25}


def test_only_an_override_of_a_service_forces_its_state():
    statuses = forced_services(overrides_of({"www@eu": "down", "us": "drain"}), PLAN, 1)
    assert list(statuses) == ["www@eu"]
    assert (statuses["www@eu"].state, statuses["www@eu"].forced) == (State.DOWN, True)
