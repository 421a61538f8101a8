"""Step 3 of the model: share = weight × health × slow start × outcome."""

from dataclasses import replace

import pytest

from gslb.model import (
    FULL_WEIGHT,
    Factor,
    Location,
    Plan,
    Region,
    RegionStatus,
    Service,
    Spillover,
    State,
    Status,
    TrafficWeight,
)
from gslb.model.steering import RegionClaim
from gslb.steering.engine import steering_key
from gslb.steering.traffic_weight import (
    LostTargets,
    WeightEvidence,
    health_factor,
    traffic_weight_of,
    with_traffic_weights,
)

EU = Region("eu", Location(0, 0), (), (), "")
ALWAYS, OUTAGE, OFF = (
    Service(name, (EU,), (), spillover=Spillover(name)) for name in ("always", "outage", "off")
)
UP = RegionStatus(State.UP)
FAILING = TrafficWeight(
    passive_health=Factor(0.5, "pool web fails requests"), dns_passive_health=0.75, is_outage=True
)
HALF = Factor(0.5, "canary")


def status_with(evidence, weights=None, *, health=UP, services=(ALWAYS, OUTAGE, OFF), **states):
    plan = Plan("test", 1, {"eu": EU}, {service.name: service for service in services}, {})
    by_pair = {f"{name}@eu": state for name, state in states.items()}
    status = Status(regions={"eu": health}, services=by_pair)
    return with_traffic_weights(status, plan, {"eu": evidence}, weights or {})


def totals(status):
    return [traffic_weight_of(service, "eu", status).total for service in (ALWAYS, OUTAGE, OFF)]


@pytest.mark.parametrize(
    ("healthy", "share"),
    [(1, 1), (5 / 7, 1), (2 / 3, 0.9), (0.5, 0.7), (0.49, 0.65), (0.25, 0.35), (0, 0.05)],
)
def test_health_is_1_4_times_the_healthy_fraction(healthy, share):
    assert health_factor(healthy) == share


def test_the_factors_multiply_as_far_as_spillover_allows():
    by_service = dict.fromkeys(("always", "outage", "off"), FAILING)
    status = status_with(WeightEvidence(0.5, slow_start=0.4, by_service=by_service), {"eu": HALF})
    assert totals(status) == pytest.approx([0.07, 0.1, 0.5])
    assert str(traffic_weight_of(ALWAYS, "eu", status)) == (
        "7 % (weight 50 % (canary), health 70 % (50 % healthy), "
        "slow start 40 % (after an outage), passive health 50 % (pool web fails requests))"
    )
    assert str(traffic_weight_of(OFF, "eu", status).slow_start) == "100 % (spillover: off)"


@pytest.mark.parametrize(("healthy", "shares"), [(0.5, [0.7, 1, 1]), (0.25, [0.35, 0.35, 1])])
def test_by_default_health_counts_only_while_more_than_half_are_down(healthy, shares):
    assert totals(status_with(WeightEvidence(healthy))) == shares


@pytest.mark.parametrize(("services", "total"), [((OUTAGE, OFF), 1.0), ((ALWAYS, OFF), 0.7)])
def test_a_region_shows_the_factors_that_count_for_any_of_its_services(services, total):
    assert (
        status_with(WeightEvidence(0.5), services=services).regions["eu"].traffic_weight.total
        == total
    )


def test_only_the_reported_service_gets_an_outcome():
    status = status_with(WeightEvidence(by_service={"outage": FAILING, "removed": FAILING}))
    assert totals(status) == [1, 0.5, 1]
    assert traffic_weight_of(OUTAGE, "eu", status).in_dns == 0.75
    assert list(status.services) == ["outage@eu"]


def test_the_weights_of_a_region_and_of_a_service_in_it_multiply():
    assert totals(status_with(WeightEvidence(), {"eu": HALF, "off@eu": HALF})) == [0.5, 0.5, 0.25]


def test_a_service_whose_check_is_in_doubt_keeps_the_share_of_its_region():
    in_doubt = replace(UP, changes_in_s=0.0)
    assert totals(status_with(WeightEvidence(0.25), {"eu": HALF}, outage=in_doubt))[1] == 0.175


@pytest.mark.parametrize("health", [replace(UP, forced=State.UP), RegionStatus(State.DOWN)])
def test_evidence_changes_nothing_for_an_override_or_a_region_that_is_down(health):
    evidence = WeightEvidence(0.25, 0.1, FAILING, {"always": FAILING})
    status = status_with(evidence, health=health)
    assert (status.regions["eu"], status.services) == (health, {})
    assert status_with(evidence, always=health).of("always", "eu") == health


def test_a_claimed_name_has_its_own_weight_and_the_lower_health():
    status = status_with(WeightEvidence(0.25), {"eu": HALF})
    for claimed, health in ((0.1, 0.1), (0.6, 0.35)):
        service = replace(OUTAGE, claims=(RegionClaim("eu", share=claimed, weight=0.5),))
        assert traffic_weight_of(service, "eu", status).total == 0.25 * health


def test_cached_answers_stay_valid_while_only_forwarding_changes():
    def key(passive_health):
        return steering_key(status_with(WeightEvidence(by_service={"always": passive_health})))

    assert key(FAILING) == key(replace(FAILING, passive_health=Factor(0.2, "another reason")))
    assert key(FAILING) != key(replace(FAILING, dns_passive_health=0.5))
    assert status_with(WeightEvidence()).regions["eu"].traffic_weight is FULL_WEIGHT


def test_the_lowest_health_factor_says_that_it_is_a_minimum():
    health = status_with(WeightEvidence(0.0)).regions["eu"].traffic_weight.health
    assert str(health) == "5 % (the minimum while it is up; 0 % healthy)"


def test_half_of_the_targets_are_an_outage_after_a_minute_without_a_break():
    lost = LostTargets()
    for now, healthy in ((0, 0.5), (50, 0.75), (55, 0.5), (114, 0.5)):
        lost.update({"eu": healthy}, now)
        assert not lost.lasting
    lost.update({"eu": 0.5}, 115)
    assert totals(status_with(WeightEvidence(lost.lasting["eu"]))) == [0.65, 0.65, 1]
    lost.update({"eu": 0.75}, 116)
    assert not lost.lasting
