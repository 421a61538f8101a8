"""How the claims for a name narrow the regions of its service. `engine.decide` applies this."""

from collections.abc import Sequence
from dataclasses import replace

from gslb.model import Candidate, Note, RegionStatus, Service, State, Status
from gslb.model.identifiers import service_key
from gslb.model.steering import ClaimReadiness, RegionClaim

_UNCLAIMED = "it doesn't claim this name"


def claimants(
    service: Service, candidates: Sequence[Candidate], notes: list[Note]
) -> list[Candidate]:
    """Return the candidates that claim the name, each with its state for this name."""
    claims = {claim.region: claim for claim in service.claims}
    kept = []
    for candidate in candidates:
        if claim := claims.get(candidate.region.name):
            health = with_claim(claim, RegionStatus(candidate.state))
            kept.append(Candidate(candidate.region, health.state))
        else:
            notes.append(Note("claim", candidate.region.name, kept=False, reason=_UNCLAIMED))
    return kept


def is_claimed_by_any(service: Service, candidates: Sequence[Candidate]) -> bool:
    """Whether one of these candidates claims the name."""
    names = {candidate.region.name for candidate in candidates}
    return any(claim.region in names for claim in service.claims)


def status_for_claims(service: Service, status: Status) -> Status:
    """Return a Status in which the service has the health of its claimed name, if it has one."""
    if not service.claims:
        return status
    unclaimed = RegionStatus(State.DOWN, _UNCLAIMED)
    services = {service_key(service.name, region.name): unclaimed for region in service.regions}
    for claim in service.claims:
        health = status.of(service.name, claim.region) or RegionStatus(State.UNKNOWN)
        services[service_key(service.name, claim.region)] = with_claim(claim, health)
    return replace(status, services=services)


def with_claim(claim: RegionClaim, health: RegionStatus) -> RegionStatus:
    """Combine a claim with the service's state in its region. `traffic_weight_of` applies its weight."""
    if claim.forced is State.DRAINING and health.state is State.DOWN:
        return replace(health, forced=State.DRAINING)  # as in health/precedence.py
    if claim.forced is not None:
        return RegionStatus(claim.forced, claim.reason, claim.forced)
    if claim.readiness is ClaimReadiness.NONE and health.state is not State.DOWN:
        return RegionStatus(State.DOWN, claim.reason)
    reason = "; ".join(filter(None, (health.reason, claim.reason)))
    return replace(health, reason=reason)


def most_ready(
    service: Service, pool: Sequence[Candidate], notes: list[Note]
) -> tuple[Candidate, ...]:
    """Keep the regions in which all backends are ready, or else those in which some are."""
    if not service.claims:
        return tuple(pool)
    readiness = {claim.region: claim.readiness for claim in service.claims}
    for level in (ClaimReadiness.ALL, ClaimReadiness.SOME):
        kept = tuple(
            candidate for candidate in pool if readiness.get(candidate.region.name) is level
        )
        if kept:
            reason = f"regions in which {level} backends are ready are preferred"
            notes.extend(
                Note("readiness", candidate.region.name, kept=False, reason=reason)
                for candidate in pool
                if readiness.get(candidate.region.name) is not level
            )
            return kept
    return tuple(pool)
