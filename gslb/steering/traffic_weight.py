"""Computes a region's traffic weight: weight × health × slow start × passive health.

This is step 3 of the model in docs/reference/health.md. Control calls `with_traffic_weights` for each Status.
DNS, the front door, forwarding and the previews read the result through `traffic_weight_of`, which leaves out
the factors that a service's `spillover` doesn't allow.

Each factor selects clients by a hash of its own, so that the factors multiply. With a common hash,
two factors of 50 % would select the same half of the clients, instead of a quarter.
"""

import math
from collections.abc import Collection, Mapping
from dataclasses import replace
from enum import Enum, auto
from typing import NamedTuple

from gslb.model import (
    FULL_WEIGHT,
    Factor,
    Plan,
    RegionStatus,
    Service,
    Spillover,
    State,
    Status,
    TrafficWeight,
    service_key,
)
from gslb.steering.hashing import unit_share

OVERPROVISIONING = 1.4  # Envoy's default
HEALTH_STEPS = 20  # there are few, because each new weight clears the cache of DNS answers
# With `spillover: outage`, health counts only below this healthy fraction, so that a rolling
# deployment moves nobody.
OUTAGE_BELOW = 0.5
DEPLOYMENT_S = 60.0  # see `LostTargets`

_NO_SPILLOVER = "spillover: off"
_NO_OUTAGE = "at least half of the servers are healthy"
_NEVER_SPLIT = "a service with a manual failback is never split"


class WeightEvidence(NamedTuple):
    """What an observer knows about a region, apart from its state and the overrides.

    Attributes:
        healthy: The healthy fraction of its servers or targets.
        slow_start: The fraction of its clients that have returned since it was down.
        passive_health: A weight with only this factor, for all its services, if its probes show
            an overload.
        by_service: The same, as it reports it for each service's worst pool.
    """

    healthy: float = 1.0
    slow_start: float = 1.0
    passive_health: TrafficWeight | None = None
    by_service: Mapping[str, TrafficWeight] = {}


_NOTHING_WRONG = WeightEvidence()


class LostTargets:
    """Finds the regions with another balancer that have lacked half of their targets for DEPLOYMENT_S.

    Exactly half is a tie. It is first taken for a rolling deployment, and then for an outage, because
    nothing shows whether the other half copes. A region with our own proxy sees that in its requests.

    Attributes:
        lasting: Their healthy fractions. A tie is rounded down, so all are below OUTAGE_BELOW.
    """

    def __init__(self) -> None:
        self.lasting: dict[str, float] = {}
        self._since: dict[str, float] = {}

    def update(self, healthy: Mapping[str, float], now: float) -> None:
        self._since = {
            name: self._since.get(name, now) for name in healthy if healthy[name] <= OUTAGE_BELOW
        }
        self.lasting = {
            name: min(healthy[name], math.nextafter(OUTAGE_BELOW, 0.0))
            for name, since in self._since.items()
            if now - since >= DEPLOYMENT_S
        }


def health_factor(healthy: float) -> float:
    """Return min(1, 1.4 × the healthy fraction), rounded down to a step. It is at least one step."""
    steps = math.floor(OVERPROVISIONING * HEALTH_STEPS * healthy)
    return min(HEALTH_STEPS, max(1, steps)) / HEALTH_STEPS


def with_traffic_weights(
    status: Status,
    plan: Plan,
    evidence: Mapping[str, WeightEvidence],
    weights: Mapping[str, Factor],
) -> Status:
    """Return the Status with the traffic weight of each region, and of each service that has its own.

    Args:
        status: Has the states by health and overrides.
        plan: The current Plan.
        evidence: For each region of `status`.
        weights: Those that overrides set, by region or `service@region`.
    """
    regions = {
        name: _with_traffic_weight(health, evidence[name], weights.get(name, Factor()))
        for name, health in status.regions.items()
    }

    keys = {*status.services, *(weights.keys() - plan.regions.keys())}
    keys.update(
        service_key(name, region) for region in regions for name in evidence[region].by_service
    )
    lowered = [name for name, health in regions.items() if health.traffic_weight != FULL_WEIGHT]
    keys.update(
        service_key(service.name, region)
        for service in (plan.services.values() if lowered else ())
        if service.tcp_pool
        for region in service.region_names.intersection(lowered)
    )
    services = dict(status.services)
    for key in sorted(keys):
        name, _, region = key.rpartition("@")
        service = plan.services.get(name)
        if service is None or region not in regions:
            continue
        # There may be thousands of pairs, and this runs four times a second.
        known = evidence[region]
        if known == _NOTHING_WRONG and region not in weights and key not in weights:
            continue
        known = known._replace(passive_health=known.by_service.get(name, known.passive_health))
        if service.tcp_pool:  # these two factors may be due to any other pool of the region
            known = known._replace(healthy=1.0, slow_start=1.0)
        weight = _product(regions[region].traffic_weight.weight, weights.get(key, Factor()))
        health = _with_traffic_weight(services.get(key) or status.regions[region], known, weight)
        if key in services or health != regions[region]:
            services[key] = replace(
                health, traffic_weight=_allowed(health.traffic_weight, service.spillover)
            )

    # A region shows the factors that count for any of its services.
    settings = _most_permissive(plan.services.values()) if lowered else {}
    for name in lowered:
        allowed = _allowed(regions[name].traffic_weight, settings.get(name, Spillover.OFF))
        regions[name] = replace(regions[name], traffic_weight=allowed)
    return replace(status, regions=regions, services=services)


def _with_traffic_weight(
    health: RegionStatus, evidence: WeightEvidence, weight: Factor
) -> RegionStatus:
    # An override of the state takes precedence over all evidence.
    is_up = not health.forced and health.state is State.UP
    traffic_weight = TrafficWeight(weight)
    if is_up and evidence.passive_health is not None:
        traffic_weight = replace(evidence.passive_health, weight=weight)
    if not health.forced and health.state is not State.DOWN:
        value = health_factor(evidence.healthy)
        if value < 1.0:
            reason = f"{100 * evidence.healthy:.0f} % healthy"
            if OVERPROVISIONING * evidence.healthy < health_factor(0.0):
                reason = f"the minimum while it is up; {reason}"
            traffic_weight = replace(traffic_weight, health=Factor(value, reason))
    if is_up and evidence.slow_start < 1.0:
        traffic_weight = replace(
            traffic_weight, slow_start=Factor(evidence.slow_start, "after an outage")
        )
    return (
        health
        if traffic_weight == health.traffic_weight
        else replace(health, traffic_weight=traffic_weight)
    )


def _product(first: Factor, second: Factor) -> Factor:
    reasons = filter(None, (first.reason, second.reason))
    return Factor(first.value * second.value, " and ".join(reasons))


def _most_permissive(services: Collection[Service]) -> dict[str, Spillover]:
    """Return the most permissive setting among the services of each region."""
    return {
        region.name: spillover
        for spillover in Spillover  # later ones permit more
        for service in services
        if service.spillover is spillover and not service.home
        for region in service.regions
    }


def _allowed(traffic_weight: TrafficWeight, spillover: Spillover) -> TrafficWeight:
    """Return a traffic weight without the factors that this setting disables.

    With `outage`, passive health is kept as it is: the region has already applied the setting.
    """
    if spillover is Spillover.OFF:
        lowered = traffic_weight.health, traffic_weight.slow_start, traffic_weight.passive_health
        health, slow_start, passive_health = (_ignored(factor, _NO_SPILLOVER) for factor in lowered)
        return TrafficWeight(traffic_weight.weight, health, slow_start, passive_health)
    if spillover is Spillover.OUTAGE and traffic_weight.health.value >= health_factor(OUTAGE_BELOW):
        return replace(traffic_weight, health=_ignored(traffic_weight.health, _NO_OUTAGE))
    return traffic_weight


def _ignored(factor: Factor, reason: str) -> Factor:
    return Factor(1.0, reason) if factor.value < 1.0 else factor


def traffic_weight_of(service: Service, region: str, status: Status) -> TrafficWeight:
    """Return a region's traffic weight for a service, or for one of its claimed names."""
    health = status.of(service.name, region)
    traffic_weight = FULL_WEIGHT if health is None else health.traffic_weight
    for claim in service.claims:
        if claim.region == region:
            traffic_weight = replace(
                traffic_weight, weight=_product(traffic_weight.weight, Factor(claim.weight))
            )
            if claim.share < traffic_weight.health.value:
                traffic_weight = replace(traffic_weight, health=Factor(claim.share, claim.reason))
    if traffic_weight is FULL_WEIGHT:
        return traffic_weight

    # A weight of 0 still counts: it moves all clients together.
    if service.is_active_passive and traffic_weight.weight.value > 0.0:
        traffic_weight = replace(
            traffic_weight, weight=_ignored(traffic_weight.weight, _NEVER_SPLIT)
        )
    return _allowed(traffic_weight, service.spillover)


class Excess(Enum):
    """Why a region has no room for a client. steering/spillover.py says where it may go then."""

    WEIGHT = auto()
    OUTAGE = auto()
    LOAD = auto()  # also slowness, and errors that aren't an outage


def excess(traffic_weight: TrafficWeight, region: str, unit: int, key: int) -> Excess | None:
    """Return why DNS doesn't send a client to a region, or None if it does.

    Args:
        traffic_weight: The result of `traffic_weight_of`.
        region: The name of the region.
        unit: The client's `client_unit`.
        key: `Status.spillover_key`. The weight has none, so that a new secret moves nobody.
    """
    if traffic_weight.in_dns >= 1.0:
        return None
    if unit_share(unit, region) >= traffic_weight.weight.value:
        return Excess.WEIGHT
    if unit_share(unit, f"{region} health", key) >= traffic_weight.health.value:
        return Excess.OUTAGE
    if unit_share(unit, f"{region} slow start", key) >= traffic_weight.slow_start.value:
        return Excess.OUTAGE
    if spills_over(traffic_weight.dns_passive_health, region, unit, key):
        return Excess.OUTAGE if traffic_weight.is_outage else Excess.LOAD
    return None


def spills_over(passive_health: float, region: str, unit: int, key: int) -> bool:
    """Whether a client has to leave a region that has this passive health factor.

    DNS and forwarding both ask this, so DNS takes away the networks that are forwarded anyway.
    """
    return passive_health < 1.0 and unit_share(unit, region, key) >= passive_health
