"""Derives the steering part of a Status from health, overrides and patience.

`resolve` is the only way from these facts to a Status. The evaluator calls it with the real ones,
and previews call it with others. health/precedence.py has the rule for a single region or service.

There may be thousands of pairs of a service and a region, and this runs four times a second. So it
looks only at those that have a health, an override or a delay of their own.
"""

from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace

from gslb.control.overrides.effects import apply_to_claims, weight_factors
from gslb.control.overrides.holds import held_regions, pairs_without_sessions
from gslb.health.overrides.index import OverrideIndex
from gslb.health.overrides.kinds import Hold, Override, TakeOut, session_share, states_in
from gslb.health.precedence import combine
from gslb.health.regions.quorum import best_state_first
from gslb.model import Plan, RegionStatus, State, Status, service_key
from gslb.model.steering import Claims
from gslb.steering.traffic_weight import WeightEvidence, with_traffic_weights

_UNKNOWN = RegionStatus(State.UNKNOWN)


@dataclass(frozen=True, slots=True)
class Facts:
    """All that decides the states of regions and services.

    Attributes:
        regions: The health of each region. A region node doesn't observe its own.
        services: The health of each `service@region` that differs from its region's.
        overrides: The active ones, the oldest first.
        now_ms: The time on the node's clock.
        evidence: What lowers the traffic weights of regions.
        kept: Each `service@region` with a manual failback that keeps its clients although it isn't up.
        doubts: For those of `kept` that no `failover_delay` will move, why the loss isn't proven.
        claims: By name, without overrides. The evaluator leaves them out, because applying the
            overrides to thousands of names is too slow without the cache of `OverrideControl.claims`.
    """

    plan: Plan
    regions: Mapping[str, RegionStatus] = field(default_factory=dict)
    services: Mapping[str, RegionStatus] = field(default_factory=dict)
    overrides: Sequence[Override] = ()
    now_ms: int = 0
    evidence: Mapping[str, WeightEvidence] = field(default_factory=dict)
    kept: Collection[str] = frozenset()
    doubts: Mapping[str, str] = field(default_factory=dict)
    claims: Mapping[str, Claims] = field(default_factory=dict)


def resolve(facts: Facts, status: Status) -> Status:
    """Return `status` with the regions, services, holds, session share and claims of these facts."""
    plan = facts.plan
    held = held_regions(plan.services, facts.overrides)
    moved = pairs_without_sessions(held, facts.overrides)
    vacated = _regions_without_sessions(plan, moved)
    regions = {
        name: replace(one, session_share=0.0) if name in vacated else one
        for name, one in resolve_regions(facts).items()
    }
    services = dict(_resolve_services(facts, regions, moved))
    services |= dict(_follow_users(facts, services))

    share = 1.0
    if plan.balancer is not None:
        here = plan.balancer.region
        override = OverrideIndex(states_in(facts.overrides)).latest(here)
        share = 0.0 if here in vacated else session_share(override, facts.now_ms)
    held |= common_to_users(plan, held)
    status = replace(status, regions=regions, services=services, held=held, session_share=share)
    if facts.claims:
        status = replace(status, claims=apply_to_claims(facts.overrides, plan, facts.claims))
    evidence = dict.fromkeys(regions, WeightEvidence()) | dict(facts.evidence)
    weights = weight_factors(facts.overrides, plan)
    return with_traffic_weights(status, plan, evidence, weights)


def resolve_regions(facts: Facts) -> dict[str, RegionStatus]:
    """Return only the states of whole regions, without their traffic weights."""
    index = OverrideIndex(states_in(facts.overrides))
    return {
        name: combine(health, index.latest(name), facts.now_ms)
        for name, health in facts.regions.items()
    }


def _resolve_services(
    facts: Facts, regions: Mapping[str, RegionStatus], moved: Collection[str]
) -> Iterator[tuple[str, RegionStatus]]:
    """Yield each `service@region` whose status differs from that of its region."""
    index = OverrideIndex(states_in(facts.overrides))
    by_region = {name: index.latest(name) for name in facts.plan.regions}
    own = index.of_pairs(service for service in facts.plan.services.values() if not service.users)

    for key in sorted({*facts.services, *own, *facts.kept, *moved}):
        service, _, region = key.rpartition("@")
        is_known = region in regions or key in own or key in moved
        if not is_known or service not in facts.plan.services:  # other edges may have another Plan
            continue
        health = facts.services.get(key) or facts.regions.get(region, _UNKNOWN)
        override = own.get(key) or by_region[region]
        if isinstance(override, Hold) and isinstance(by_region[region], TakeOut):
            override = by_region[region]  # an operator has taken over, so its failure is expected
        status = combine(
            health,
            override,
            facts.now_ms,
            is_patient=key in facts.kept,
            is_proven=key not in facts.doubts,
        )
        if key in moved:
            status = replace(status, session_share=0.0)
        if status != regions.get(region):
            yield key, status


def _regions_without_sessions(plan: Plan, moved: Collection[str]) -> set[str]:
    """Return the regions in which no service keeps sessions. That also ends their TCP clients."""
    services = [service for service in plan.services.values() if not service.home] if moved else []
    return {
        region
        for region in {key.rpartition("@")[2] for key in moved}
        if all(
            service_key(one.name, region) in moved for one in services if region in one.region_names
        )
    }


# The host name of a region follows the services whose clients are redirected to it (`Service.users`).


def _follow_users(
    facts: Facts, services: Mapping[str, RegionStatus]
) -> Iterator[tuple[str, RegionStatus]]:
    """Yield the best status among the users of each region name, if all have one of their own.

    Otherwise the name is like its region. But one user in its failover delay is enough, because the
    name would take its redirected clients to the standby.
    """
    by_region: dict[str, dict[str, RegionStatus]] = {}
    for key, status in services.items():
        service, _, region = key.rpartition("@")
        by_region.setdefault(region, {})[service] = status

    for name in (one for one in facts.plan.services.values() if one.users and by_region):
        for region in sorted(name.region_names & by_region.keys()):
            own = {
                user: by_region[region][user] for user in name.users if user in by_region[region]
            }
            is_kept = any(service_key(user, region) in facts.kept for user in own)
            if not is_kept and len(own) < len(name.users):
                continue
            best = min(own.values(), key=_best_first)
            # A name that has a status of its own lacks its certificate.
            if name.name not in by_region[region] or best.state is State.DOWN:
                yield service_key(name.name, region), best


def _best_first(status: RegionStatus) -> tuple[int, bool, float, bool]:
    is_forced_down, is_in_doubt = status.forced is State.DOWN, status.changes_in_s is not None
    return best_state_first(status.state), is_forced_down, -status.session_share, is_in_doubt


def common_to_users(
    plan: Plan, regions: Mapping[str, tuple[str, ...]]
) -> dict[str, tuple[str, ...]]:
    """Given regions by service, return for each region name those that all of its users have."""
    common = {}
    for name in (one for one in plan.services.values() if one.users and regions):
        first, *others = (regions.get(user, ()) for user in name.users)
        if shared := tuple(region for region in first if all(region in one for one in others)):
            common[name.name] = shared
    return common
