"""Tells the regions that have the clients of a service from its standbys, without a query."""

from collections.abc import Collection, Iterable

from gslb.model import Candidate, Client, Policy, Region, RegionStatus, Service, State, Status
from gslb.steering.engine import Ranking
from gslb.steering.families import up_first
from gslb.steering.policies.failover import Failover
from gslb.steering.policies.fence import Fence
from gslb.steering.policies.tiers import Tiers
from gslb.steering.restrictions import fenced_groups
from gslb.steering.traffic_weight import traffic_weight_of

_UP = RegionStatus(State.UP)


def is_lost(status: RegionStatus | None) -> bool:
    """Whether a region can't take clients for a reason of its own, and not by an override."""
    return status is not None and not status.forced and status.state in {State.DOWN, State.DRAINING}


def usual_regions(service: Service, held: Collection[str]) -> tuple[str, ...]:
    """Return the regions that have the clients of a service while none fails."""
    all_up = Status(regions=dict.fromkeys(service.region_names, _UP))
    regions = (region for region in service.regions if region.name not in held)
    return tuple(regions_with_clients(service, regions, all_up))


def standbys_of(service: Service, status: Status) -> frozenset[str]:
    """Return an entry of `Status.standbys`. It is empty while a usual region can't have clients."""
    held = status.held.get(service.name, ())
    weightless = [
        name
        for name in filter(service.has_manual_failback_in, service.region_names)
        if (health := status.of(service.name, name)) and not health.traffic_weight.weight.value
    ]
    usual = usual_regions(service, (*held, *weightless)) or usual_regions(service, held)
    for health in filter(None, (status.of(service.name, name) for name in usual)):
        if health.state in {State.DOWN, State.DRAINING} or not health.traffic_weight.weight.value:
            return frozenset()
    return service.region_names.difference(usual, held)


def is_idle_standby(region: str, status: Status, service: Service) -> bool:
    """Whether a region is a standby, and the regions that have the clients keep all of them."""
    standbys = standbys_of(service, status)
    active = service.region_names.difference(standbys, status.held.get(service.name, ()))
    weights = (traffic_weight_of(service, name, status).in_dns for name in active)
    return region in standbys and all(weight >= 1.0 for weight in weights)


def regions_with_clients(service: Service, regions: Iterable[Region], status: Status) -> list[str]:
    """Return the names of those of `regions` that aren't lost, and get clients of the service."""
    usable = [
        (Candidate(region, health.state), health.traffic_weight.weight.value)
        for region in regions
        if (health := status.of(service.name, region.name)) is not None
        if health.state is not State.DOWN and not is_lost(health)
    ]
    serving = [(one, weight) for one, weight in usable if one.state is not State.DRAINING]
    pool = [one for one, weight in serving if weight] or [one for one, _ in serving or usable]
    names = [one.region.name for one in pool]
    if len(pool) < 2 or service.takes_claims:
        return names
    takers: set[str] = set()
    for group in (names, *fenced_groups(service)):
        ranking = tuple(one for one in pool if one.region.name in group)
        for chain in (service.chain, *service.chains_by_location.values()) if ranking else ():
            takers.update(one.region.name for one in _without_standbys(chain, ranking))
    return [name for name in names if name in takers]


def _without_standbys(chain: Iterable[Policy], ranking: Ranking) -> Ranking:
    """Only `tiers` and `failover` treat all clients alike, and so make a region a standby.

    Unlike `families.primaries`, this keeps the regions that any client may get, to be sure of a hold.
    """
    for policy in chain:
        if isinstance(policy, (Tiers, Failover)):
            ranking = policy.apply(ranking, None, Client(0)).candidates
        elif not isinstance(policy, Fence):
            return ranking
    return up_first(ranking)[:1]
