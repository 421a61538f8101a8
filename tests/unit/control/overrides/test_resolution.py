"""Which override and which health apply to a service, a region and a region name."""

import math
from dataclasses import replace

import pytest

from gslb.control.overrides.resolution import Facts, resolve
from gslb.health.overrides.targets import matches
from gslb.model import Balancer, Location, Plan, Region, RegionStatus, Service, State, Status
from gslb.steering.policies.failover import Failover
from tests.support.control.overrides import active_overrides

UP, DOWN, DRAINING = State.UP, State.DOWN, State.DRAINING
REGIONS = {name: Region(name, Location(0, 0), (), (), "") for name in ("eu", "us", "ap")}
WWW = Service("www", tuple(REGIONS.values()), (Failover(),))


def plan_of(**settings):
    """Return a Plan with the services www and api, and the region name "name" for both."""
    www = replace(WWW, **settings)
    name = replace(www, name="name", home="eu", users=("www", "api"))
    services = (www, replace(www, name="api"), name)
    return Plan("test", 1, REGIONS, {one.name: one for one in services}, {})


PLAN = plan_of()
MANUAL = plan_of(failback_s=math.inf, is_active_passive=True)


def resolved(actions, down=(), kept=(), plan=PLAN, **fields):
    """`down` has regions and `service@region`."""
    here = plan.balancer and plan.balancer.region
    regions = {name: RegionStatus(DOWN if name in down else UP) for name in REGIONS if name != here}
    services = {key: RegionStatus(DOWN, "its check fails") for key in down if "@" in key}
    overrides = active_overrides(actions, **fields)
    return resolve(Facts(plan, regions, services, overrides, now_ms=1, kept=kept), Status())


def states_in_eu(status):
    return tuple(status.of(name, "eu").state for name in ("www", "api", "name"))


@pytest.mark.parametrize(
    ("actions", "down", "states"),
    [
        ({}, (), (UP, UP, UP)),
        ({}, ["eu"], (DOWN, DOWN, DOWN)),
        ({}, ["www@eu"], (DOWN, UP, UP)),
        ({}, ["www@eu", "api@eu"], (DOWN, DOWN, DOWN)),
        ({"eu": "up"}, ["www@eu"], (UP, UP, UP)),
        ({"www@eu": "up"}, ["eu"], (UP, DOWN, DOWN)),
        ({"www@eu": "up", "eu": "drain"}, (), (UP, DRAINING, DRAINING)),
        ({"www@eu": "down"}, (), (DOWN, UP, UP)),
        ({"www@eu": "drain"}, ["api@eu"], (DRAINING, DOWN, DRAINING)),
        ({"www@eu": "down", "*@*": "drain"}, (), (DRAINING, DRAINING, DRAINING)),
        ({"*@*": "drain", "www@eu": "up"}, (), (UP, DRAINING, UP)),
        ({"www@eu": "hold", "eu": "up"}, (), (DRAINING, UP, UP)),
        ({"www@eu": "hold", "w*@eu": "up"}, (), (UP, UP, UP)),
    ],
)
def test_the_states_of_two_services_and_of_their_region_name(actions, down, states):
    assert states_in_eu(resolved(actions, down)) == states


def test_only_a_service_that_differs_from_its_region_has_an_entry():
    assert resolved({"eu": "up", "us": "drain"}, ["www@eu"]).services == {}
    assert resolved({"www@eu": "down"}).services.keys() == {"www@eu"}


def test_the_delay_of_one_service_keeps_the_region_name_but_not_the_region():
    status = resolved({}, ["eu"], {"www@eu"}, MANUAL)
    assert (states_in_eu(status), status.regions["eu"].state) == ((UP, DOWN, UP), DOWN)


def test_a_region_name_without_its_certificate_drains_unless_its_users_are_down():
    health = {"name@eu": RegionStatus(DRAINING)}
    for state in (UP, DOWN):
        health |= dict.fromkeys(("www@eu", "api@eu"), RegionStatus(state, changes_in_s=0.0))
        status = resolve(Facts(PLAN, {"eu": RegionStatus(UP)}, health), Status())
        assert status.of("name", "eu").state is (DRAINING if state is UP else DOWN)


def test_weights_of_a_region_and_of_a_service_multiply():
    status = resolved({"eu": "weight:50", "www@eu": "weight:25", "us/web": "weight:10"})
    weights = [status.of(*pair).traffic_weight.total for pair in (("www", "eu"), ("api", "eu"))]
    assert (weights, status.regions["us"].traffic_weight.total) == ([0.125, 0.5], 1.0)


# Manual failback


def test_a_region_name_is_held_only_if_all_its_users_are():
    assert resolved({"www@eu": "hold"}, plan=MANUAL).held == {"www": ("eu",)}
    assert resolved({"www@eu": "hold", "api@eu": "drain"}, plan=MANUAL).held["name"] == ("eu",)


@pytest.mark.parametrize(
    ("actions", "is_expected"),
    [({"www@eu": "hold"}, False), ({"www@eu": "hold", "eu": "drain"}, True)],
)
def test_the_failure_of_a_held_service_is_expected_once_an_operator_takes_over(
    actions, is_expected
):
    assert bool(resolved(actions, ["www@eu"], plan=MANUAL).of("www", "eu").forced) is is_expected


@pytest.mark.parametrize(
    ("plan", "actions", "fields", "shares"),
    [
        (PLAN, {"eu": "drain"}, {}, (1, 1, 1)),
        (PLAN, {"eu": "drain"}, {"sessions_until_ms": 1}, (0, 0, 0)),
        (PLAN, {"eu": "down"}, {}, (0, 0, 0)),
        (MANUAL, {"eu": "drain"}, {}, (0, 0, 0)),
        (MANUAL, {"eu": "drain"}, {"sessions_until_ms": 9000}, (1, 1, 1)),
        (MANUAL, {"eu": "weight:0"}, {}, (0, 0, 0)),
        (MANUAL, {"www@eu": "hold"}, {}, (0, 1, 1)),
        (MANUAL, {"*@eu": "drain"}, {}, (0, 0, 0)),
    ],
)
def test_an_edge_and_the_region_agree_on_which_sessions_stay(plan, actions, fields, shares):
    """The shares are those of www, of api and of the whole region."""
    status = resolved(actions, plan=plan, **fields)
    assert tuple(status.of(name, "eu").session_share for name in ("www", "api", "")) == shares

    status = resolved(actions, plan=replace(plan, balancer=Balancer("eu", (), {})), **fields)
    own = (status.of(name, "eu") or status for name in ("www", "api", ""))
    assert tuple(one.session_share for one in own) == shares


def test_a_service_is_not_compared_with_the_overrides_of_all_others(monkeypatch):
    """Control does this four times a second, for thousands of services and regions."""
    compared = []

    def counting_matches(pattern, name):
        compared.append(name)
        return matches(pattern, name)

    monkeypatch.setattr("gslb.health.overrides.index.matches", counting_matches)
    services = {f"s{number}": Service(f"s{number}", WWW.regions, ()) for number in range(100)}
    drains = {f"s{number}@eu": "drain" for number in range(50)}
    weights = {f"s{number}@us": "weight:50" for number in range(50)}
    status = resolved(drains | weights, plan=replace(PLAN, services=services))
    assert status.services.keys() == drains.keys() | weights.keys()
    assert len(compared) <= len(services) * len(REGIONS)
