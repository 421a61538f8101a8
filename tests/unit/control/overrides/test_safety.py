"""The safety rules. test_component.py has more cases, with the whole way of an override."""

import pytest

from gslb.control.overrides.safety import SafetyCheck
from gslb.health.overrides import Overrides, SafetyRule
from gslb.model import Location, Plan, Region, RegionStatus, Service, State, Status
from tests.support.control.overrides import override_request

REGIONS = {name: Region(name, Location(0, 0), (), (), "") for name in ("eu", "us", "ap")}
WWW = Service("www", tuple(REGIONS.values()), ())
PLAN = Plan("test", 1, REGIONS, {"www": WWW}, {})


def check(*down, rules=()):
    states = {name: RegionStatus(State.DOWN if name in down else State.UP) for name in REGIONS}
    return SafetyCheck(PLAN, Status(regions=states), rules, {}, Overrides("edge-1"), 1000)


def test_regions_that_are_down_count_against_a_rule():
    rules = [SafetyRule(keep_up=2, of=tuple(REGIONS))]
    assert check(rules=rules).violation(override_request("eu", "drain")) is None
    assert (
        check("us", rules=rules)
        .violation(override_request("eu", "drain"))
        .endswith("eu (drain), us (unhealthy)")
    )
    assert check("us", rules=rules).violation(override_request("www@eu", "drain")) is None, (
        "it is about whole regions"
    )


@pytest.mark.parametrize(
    ("target", "action", "is_refused"),
    [
        ("eu", "weight:0", True),
        ("eu", "weight:1", False),
        ("eu", "up", False),
        ("eu/web", "down", False),
    ],
)
def test_only_what_stops_new_clients_can_take_the_last_region(target, action, is_refused):
    safety = check("us", "ap")
    assert (
        "www would have no region left"
        in (safety.violation(override_request(target, action)) or "")
    ) is is_refused
    assert safety.current.rows() == []
