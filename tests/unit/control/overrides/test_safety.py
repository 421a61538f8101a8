"""The safety rules. test_component.py has more cases, with the whole way of an override."""

import pytest

from gslb.control.overrides.resolution import Facts
from gslb.control.overrides.safety import SafetyCheck
from gslb.health.overrides import SafetyRule
from gslb.model import Location, Plan, Region, RegionStatus, Service, State
from tests.support.control.overrides import active_overrides

REGIONS = {name: Region(name, Location(0, 0), (), (), "") for name in ("eu", "us", "ap")}
WWW = Service("www", tuple(REGIONS.values()), ())
PLAN = Plan("test", 1, REGIONS, {"www": WWW}, {})


KEEP_ALL = [SafetyRule(keep_up=3, of=tuple(REGIONS))]


def violation(actions, down=(), rules=()):
    """Check the last of these overrides."""
    states = {name: RegionStatus(State.DOWN if name in down else State.UP) for name in REGIONS}
    *current, new = proposed = active_overrides(actions)
    return SafetyCheck(Facts(PLAN, states, overrides=current), proposed, rules, {}).violation(new)


def test_regions_that_are_down_count_against_a_rule():
    rules = [SafetyRule(keep_up=2, of=tuple(REGIONS))]
    assert violation({"eu": "drain"}, rules=rules) is None
    assert violation({"eu": "drain"}, ["us"], rules).endswith("eu (drain), us (unhealthy)")


@pytest.mark.parametrize("action", ["drain", "weight:0"])
def test_an_override_for_all_services_does_not_take_out_the_region_itself(action):
    assert violation({"*@us": action, "eu": "drain"}, rules=KEEP_ALL).endswith("out eu (drain)")
    assert violation({"www@eu": action}, rules=KEEP_ALL) is None


@pytest.mark.parametrize(
    ("actions", "down", "reason"),
    [
        ({}, (), None),
        ({}, ["eu"], "unhealthy"),
        ({"eu": "up"}, ["eu"], None),
        ({"eu": "drain"}, (), "drain"),
        ({"eu": "drain"}, ["eu"], "drain"),
        ({"eu": "hold"}, ["eu"], "drain"),
        ({"www@eu": "down"}, (), "down"),
        ({"www@eu": "up", "eu": "drain"}, (), None),
        ({"api@eu": "down"}, (), None),
        ({"eu": "weight:0"}, (), "weight 0"),
        ({"www@eu": "weight:0"}, (), "weight 0"),
        ({"eu": "weight:1"}, (), None),
    ],
)
def test_why_a_region_takes_no_new_clients_of_a_service(actions, down, reason):
    text = violation(actions | {"us": "drain"}, ["ap", *down])
    assert f"eu ({reason})" in text if reason else text is None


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
    text = violation({target: action}, ["us", "ap"]) or ""
    assert ("www would have no region left" in text) is is_refused
