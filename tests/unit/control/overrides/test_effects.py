"""Which weights and claimed names an override applies to."""

from gslb.control.overrides.effects import apply_to_claims, weight_factors
from gslb.model import Location, Plan, Region, Service, State
from gslb.model.steering import ClaimReadiness, RegionClaim
from tests.support.control.overrides import active_overrides

REGIONS = {name: Region(name, Location(0, 0), (), (), "") for name in ("eu", "us")}
APPS = Service("*.apps", tuple(REGIONS.values()), (), takes_claims=True)
PLAN = Plan("test", 1, REGIONS, {APPS.name: APPS}, {}, aliases={APPS.name: APPS.name})


def test_only_the_weights_of_regions_and_services_are_factors_of_a_share():
    weights = active_overrides({"eu": "weight:50", "*@eu": "weight:25", "us/web": "weight:10"})
    factors = weight_factors(weights, PLAN)
    assert {key: factor.value for key, factor in factors.items()} == {"eu": 0.5, "*.apps@eu": 0.25}


def test_a_drain_applies_to_its_name_in_the_regions_that_have_endpoints():
    claims = RegionClaim("eu"), RegionClaim("us", ClaimReadiness.NONE)
    names = dict.fromkeys(("shop.apps", "wiki.apps"), claims)
    result = apply_to_claims(active_overrides({"shop.apps@*": "drain"}), PLAN, names)
    assert [claim.forced for claim in result["shop.apps"]] == [State.DRAINING, None]
    assert result["wiki.apps"] == claims
