"""What overrides change in the Status."""

from gslb.control.overrides.effects import forced_services, weight_factors
from gslb.health.overrides import Overrides, matches
from gslb.model import Location, Plan, Region, Service, State
from tests.support.control.overrides import set_override

REGIONS = {name: Region(name, Location(0, 0), (), (), "") for name in ("eu", "us", "ap")}
WWW = Service("www", tuple(REGIONS.values()), ())
PLAN = Plan("test", 1, REGIONS, {"www": WWW}, {})


def overrides_of(actions):
    overrides = Overrides("edge-1")
    for target, action in actions.items():
        set_override(overrides, target, action, author="ada", now_ms=1)
    return overrides


def test_only_the_weights_of_regions_and_services_are_factors_of_a_share():
    overrides = overrides_of({"eu": "weight:50", "www@eu": "weight:25", "us/web": "weight:10"})
    factors = weight_factors(overrides.weights(1), PLAN)
    assert {key: factor.value for key, factor in factors.items()} == {"eu": 0.5, "www@eu": 0.25}


def test_only_an_override_of_a_service_forces_its_state():
    statuses = forced_services(overrides_of({"www@eu": "down", "us": "drain"}), PLAN, 1)
    assert list(statuses) == ["www@eu"]
    assert (statuses["www@eu"].state, statuses["www@eu"].forced) == (State.DOWN, True)


def test_the_newest_override_wins_whether_it_is_a_pattern_or_not():
    actions = {"www@eu": "down", "w*@*": "drain", "www@us": "up"}
    statuses = forced_services(overrides_of(actions), PLAN, 1)
    assert {key: status.state for key, status in statuses.items()} == {
        "www@eu": State.DRAINING,
        "www@us": State.UP,
        "www@ap": State.DRAINING,
    }


def test_a_service_is_not_compared_with_the_overrides_of_all_others(monkeypatch):
    """Control does this four times a second, for thousands of services and regions."""
    compared = []

    def counting_matches(pattern, name):
        compared.append(name)
        return matches(pattern, name)

    monkeypatch.setattr("gslb.health.overrides.matches", counting_matches)
    services = {f"s{number}": Service(f"s{number}", WWW.regions, ()) for number in range(100)}
    plan = Plan("test", 1, REGIONS, services, {})
    drains = {f"s{number}@eu": "drain" for number in range(50)}
    weights = {f"s{number}@us": "weight:50" for number in range(50)}
    overrides = overrides_of(drains | weights)

    assert forced_services(overrides, plan, 1).keys() == drains.keys()
    assert weight_factors(overrides.weights(1), plan).keys() == weights.keys()
    assert len(compared) <= len(services) * len(REGIONS)
