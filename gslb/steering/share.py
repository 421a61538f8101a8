"""Computes the share of its clients that a region gets: weight × health × slow start × outcome.

This is step 3 of the model in docs/reference/health.md. Control calls `with_shares` for each Status.
DNS, the front door, forwarding and the previews read the result through `share_of`, which leaves out
the factors that a service's `spillover` doesn't allow.

Each factor applies to the clients that the others leave, as in Envoy. So each has a hash of its own.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Mapping
from dataclasses import replace
from enum import Enum, auto
from typing import NamedTuple

from gslb.model import (
    FULL_SHARE,
    Factor,
    Plan,
    RegionStatus,
    Service,
    Share,
    Spillover,
    State,
    Status,
    service_key,
)
from gslb.steering.hashing import unit_share

OVERPROVISIONING = 1.4  # Envoy's default
HEALTH_STEPS = 20  # there are few, because each new share clears the cache of DNS answers
# With `spillover: outage`, health counts only below this healthy fraction, so that a rolling
# deployment moves nobody.
OUTAGE_BELOW = 0.5

_NO_SPILLOVER = "spillover: off"
_NO_OUTAGE = "at most half are down"
_NEVER_SPLIT = "a service with a manual failback is never split"


class OutcomeFactor(NamedTuple):
    """The outcome factor with its details. The fields are those of Share."""

    factor: Factor
    dns_outcome: float
    is_outage: bool


class ShareEvidence(NamedTuple):
    """What an observer knows about a region, apart from its state and the overrides.

    Attributes:
        healthy: The healthy fraction of its servers or targets.
        slow_start: The share of its clients that have returned since it was down.
        outcome: That of all its services, by slow probes.
        outcomes: By service, what it reports about the worst pool.
    """

    healthy: float = 1.0
    slow_start: float = 1.0
    outcome: OutcomeFactor | None = None
    outcomes: Mapping[str, OutcomeFactor] = {}


_NOTHING_WRONG = ShareEvidence()


def health_share(healthy: float) -> float:
    """Return min(1, 1.4 × the healthy fraction), rounded down to a step. It is at least one step."""
    steps = math.floor(OVERPROVISIONING * HEALTH_STEPS * healthy)
    return min(HEALTH_STEPS, max(1, steps)) / HEALTH_STEPS


def with_shares(
    status: Status, plan: Plan, evidence: Mapping[str, ShareEvidence], weights: Mapping[str, Factor]
) -> Status:
    """Return the Status with the share of each region, and of each service that has its own.

    Args:
        status: Has the states by health and overrides.
        plan: The current Plan.
        evidence: For each region of `status`.
        weights: Those that overrides set, by region or `service@region`.
    """
    regions = {
        name: _with_share(health, evidence[name], weights.get(name, Factor()))
        for name, health in status.regions.items()
    }

    keys = {*status.services, *(weights.keys() - plan.regions.keys())}
    keys.update(
        service_key(name, region) for region in regions for name in evidence[region].outcomes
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
        known = known._replace(outcome=known.outcomes.get(name, known.outcome))
        weight = _product(regions[region].share.weight, weights.get(key, Factor()))
        health = _with_share(services.get(key) or status.regions[region], known, weight)
        if key in services or health != regions[region]:
            services[key] = replace(health, share=_allowed(health.share, service.spillover))

    # A region shows the factors that count for any of its services.
    for name, health in regions.items():
        if health.share != FULL_SHARE:
            spillover = _most_permissive(plan.services.values(), name)
            regions[name] = replace(health, share=_allowed(health.share, spillover))
    return replace(status, regions=regions, services=services)


def _with_share(health: RegionStatus, evidence: ShareEvidence, weight: Factor) -> RegionStatus:
    share = Share(weight)
    # An override of the state takes precedence over all evidence.
    if not health.forced and health.state is not State.DOWN:
        value = health_share(evidence.healthy)
        if value < 1.0:
            share = replace(share, health=Factor(value, f"{100 * evidence.healthy:.0f} % healthy"))
    if not health.forced and health.state is State.UP:
        if evidence.slow_start < 1.0:
            share = replace(share, slow_start=Factor(evidence.slow_start, "after an outage"))
        if evidence.outcome is not None:
            factor, in_dns, is_outage = evidence.outcome
            share = replace(share, outcome=factor, dns_outcome=in_dns, is_outage=is_outage)
    return health if share == health.share else replace(health, share=share)


def _product(first: Factor, second: Factor) -> Factor:
    reasons = filter(None, (first.reason, second.reason))
    return Factor(first.value * second.value, " and ".join(reasons))


def _most_permissive(services: Iterable[Service], region: str) -> Spillover:
    settings = {
        service.spillover
        for service in services
        if not service.home and any(one.name == region for one in service.regions)
    }
    permissive_first = Spillover.ALWAYS, Spillover.OUTAGE
    return next((one for one in permissive_first if one in settings), Spillover.OFF)


def _allowed(share: Share, spillover: Spillover) -> Share:
    """Return a share without the factors that don't count with this setting.

    The outcome of `outage` needs nothing here, because the region itself follows the setting.
    """
    if spillover is Spillover.OFF:
        lowered = share.health, share.slow_start, share.outcome
        health, slow_start, outcome = (_ignored(factor, _NO_SPILLOVER) for factor in lowered)
        return Share(share.weight, health, slow_start, outcome)
    if spillover is Spillover.OUTAGE and share.health.value >= health_share(OUTAGE_BELOW):
        return replace(share, health=_ignored(share.health, _NO_OUTAGE))
    return share


def _ignored(factor: Factor, reason: str) -> Factor:
    return Factor(1.0, reason) if factor.value < 1.0 else factor


def share_of(service: Service, region: str, status: Status) -> Share:
    """Return the share of the clients of a service, or of its claimed name, that a region serves."""
    health = status.of(service.name, region)
    share = FULL_SHARE if health is None else health.share
    for claim in service.claims:
        if claim.region == region:
            share = replace(share, weight=_product(share.weight, Factor(claim.weight)))
            if claim.share < share.health.value:
                share = replace(share, health=Factor(claim.share, claim.reason))
    if share is FULL_SHARE:
        return share

    # A weight of 0 still counts: it moves all clients together.
    if service.is_active_passive and share.weight.value > 0.0:
        share = replace(share, weight=_ignored(share.weight, _NEVER_SPLIT))
    return _allowed(share, service.spillover)


class Excess(Enum):
    """Why a region has no room for a client. steering/spillover.py says where it may go then."""

    WEIGHT = auto()
    OUTAGE = auto()
    LOAD = auto()  # also slowness, and errors that aren't an outage


def excess(share: Share, region: str, unit: int, key: int) -> Excess | None:
    """Return why DNS doesn't send a client to a region, or None if it is within its share.

    Args:
        share: The result of `share_of`.
        region: The name of the region.
        unit: The client's `client_unit`.
        key: `Status.spillover_key`. The weight has none, so that a new secret moves nobody.
    """
    if share.in_dns >= 1.0:
        return None
    if unit_share(unit, region) >= share.weight.value:
        return Excess.WEIGHT
    if unit_share(unit, f"{region} health", key) >= share.health.value:
        return Excess.OUTAGE
    if unit_share(unit, f"{region} slow start", key) >= share.slow_start.value:
        return Excess.OUTAGE
    if is_beyond_outcome(share.dns_outcome, region, unit, key):
        return Excess.OUTAGE if share.is_outage else Excess.LOAD
    return None


def is_beyond_outcome(outcome: float, region: str, unit: int, key: int) -> bool:
    """Whether a client has to leave a region that has this outcome factor.

    DNS and forwarding both ask this, so DNS takes away the networks that are forwarded anyway.
    """
    return outcome < 1.0 and unit_share(unit, region, key) >= outcome
