"""The safety rules. test_component.py has more cases, with the whole way of an override."""

import math
from dataclasses import replace

import pytest

from gslb.control.overrides.resolution import Facts
from gslb.control.overrides.safety import SafetyCheck, drained_spares
from gslb.health.overrides.safety_rules import SafetyRule
from gslb.model import Location, Plan, Region, RegionStatus, Service, State
from gslb.steering.policies.fence import Fence
from gslb.steering.policies.weighted import Weighted
from tests.support.control.overrides import active_overrides

REGIONS = {name: Region(name, Location(0, 0), (), (), "") for name in ("eu", "us", "ap")}
WWW = Service("www", tuple(REGIONS.values()), ())
PLAN = Plan("test", 1, REGIONS, {"www": WWW}, {})


KEEP_ALL = [SafetyRule(keep_up=3, of=tuple(REGIONS))]


def check(actions, down=(), rules=(), failing=(), **facts):
    """Return the check of the last of these overrides, and that override."""
    states = {name: RegionStatus(State.DOWN if name in down else State.UP) for name in REGIONS}
    *current, new = proposed = active_overrides(actions)
    known = replace(Facts(PLAN, states, overrides=current), **facts)
    reports = {name: {"www"} if name in failing else {"api"} for name in REGIONS}
    return SafetyCheck(known, proposed, rules, {}, reports), new


def violation(*arguments, **options):
    safety, new = check(*arguments, **options)
    return safety.violation(new)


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


@pytest.mark.parametrize(
    ("actions", "down", "failing", "is_refused"),
    [
        ({"eu": "drain"}, (), ["us"], False),
        ({"eu": "drain"}, (), ["us", "ap"], True),
        ({"eu": "drain"}, ["ap"], ["us"], True),
        ({"ap": "hold", "eu": "drain"}, (), ["us"], True),
        ({"ap": "weight:0", "eu": "down"}, (), ["us"], True),
        ({"eu": "weight:50"}, (), ["us", "ap"], True),
        ({"eu": "weight:50"}, (), ["us"], False),
        ({"us": "weight:50"}, (), ["us", "ap"], False),
        ({"eu": "weight:150"}, (), ["us", "ap"], False),
        ({"api@eu": "drain"}, (), ["us", "ap"], False),
        ({"eu": "drain"}, (), ["eu", "us", "ap"], False),
        ({"eu": "drain"}, ["eu"], ["us", "ap"], False),
        ({"www@eu": "hold", "eu": "drain"}, (), ["us", "ap"], False),
    ],
)
def test_a_service_keeps_a_region_that_serves_its_requests(actions, down, failing, is_refused):
    text = violation(actions, down, failing=failing)
    assert "where their requests fail" in text if is_refused else text is None


def test_a_region_that_is_down_may_be_drained_during_its_failover_delay():
    assert violation({"eu": "drain"}, ["eu"], failing=["us", "ap"], kept={"www@eu"}) is None


@pytest.mark.parametrize(
    "policy",
    [Fence(countries={"DE": ("eu", "us")}), Weighted({"eu": 1, "us": 1, "ap": 0})],
)
def test_a_region_that_the_clients_would_not_get_is_no_alternative(policy):
    plan = replace(PLAN, services={"www": replace(WWW, chain=(policy,))})
    assert "left with us," in violation({"eu": "drain"}, failing=["us"], plan=plan)


@pytest.mark.parametrize(
    ("reporting", "unchecked"), [((), ["ap", "us"]), (["eu"], ["ap", "us"]), (["us"], [])]
)
def test_missing_reports_are_named_unless_a_remaining_region_is_known_to_work(reporting, unchecked):
    safety, new = check({"eu": "drain"})
    safety = replace(safety, failing=dict.fromkeys(reporting, ()))
    assert (safety.violation(new), safety.risks().unchecked) == (None, unchecked)


def test_only_an_operators_override_of_a_working_region_is_suggested_for_removal():
    def spares(actions, down=(), plan=PLAN):
        safety, _ = check(actions, down, plan=plan)
        facts = replace(safety.facts, overrides=safety.proposed)
        return [(one.region, one.ends_holds) for one in drained_spares(facts, {}, "www", "ap")]

    assert spares({"eu": "drain", "us": "hold", "ap": "drain"}) == [("eu", False)]
    assert spares({"eu": "drain"}) == [], "us can take the clients"
    assert spares({"eu": "drain"}, down=["eu", "us"]) == []
    manual = replace(WWW, failback_s=math.inf)
    assert spares({"eu": "drain"}, ["us"], plan=replace(PLAN, services={"www": manual})) == []
    mixed = replace(PLAN, services={"www": WWW, "shop": replace(manual, name="shop")})
    assert spares({"eu": "drain", "www@us": "down"}, plan=mixed) == [("eu", True), ("us", False)]


def test_the_drain_of_a_drill_is_not_suggested_for_removal():
    safety, drain = check({"eu": "drain"}, ["us"])
    facts = replace(safety.facts, overrides=[replace(drain, lease_id="0" * 16)])
    assert drained_spares(facts, {}, "www", "ap") == []


def test_more_weight_for_a_failing_region_is_a_risk():
    safety, _ = check({"us": "weight:50", "www@us": "weight:200"}, failing=["us"])
    assert safety.risks().failing == {"us": ["www"]}


def test_a_refusal_names_the_target_that_moves_only_a_failing_service():
    safety, new = check({"eu": "drain"}, failing=["us", "ap"])  # and `api` fails in eu
    assert safety.violation(new).endswith("use the target api@eu")
