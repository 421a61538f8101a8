"""Tells the regions that have the clients of a service from its standbys, without a query."""

from collections.abc import Collection, Iterable
from itertools import product

from gslb.model import Candidate, Client, Policy, Region, RegionStatus, Service, State, Status
from gslb.steering.engine import Ranking
from gslb.steering.policies.failover import Failover
from gslb.steering.policies.fence import Fence
from gslb.steering.policies.tiers import Tiers
from gslb.steering.restrictions import fenced_groups
from gslb.steering.traffic_weight import traffic_weight_of


def is_lost(status: RegionStatus | None) -> bool:
    """Whether a region can't take clients for a reason of its own, and not by an override."""
    return status is not None and not status.forced and status.state in {State.DOWN, State.DRAINING}


def usual_regions(service: Service, held: Collection[str]) -> tuple[str, ...]:
    """Return the regions that have the clients of a service while none fails."""
    all_up = Status(regions={one.name: RegionStatus(State.UP) for one in service.regions})
    regions = (region for region in service.regions if region.name not in held)
    return tuple(region.name for region in regions_with_clients(service, regions, all_up))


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


def regions_with_clients(
    service: Service, regions: Iterable[Region], status: Status
) -> dict[Region, State]:
    """Return those of `regions` that aren't lost and get clients of the service, with states."""
    health = {region: status.of(service.name, region.name) for region in regions}
    usable = {
        region: each
        for region, each in health.items()
        if each is not None and each.state is not State.DOWN and not is_lost(each)
    }
    pool = [region for region, each in usable.items() if each.state is not State.DRAINING]
    pool = (
        [region for region in pool if usable[region].traffic_weight.weight.value]
        or pool
        or [*usable]
    )
    takers: dict[Region, State] = {}
    groups = {frozenset(region.name for region in pool), *fenced_groups(service)}
    for chain, group in product((service.chain, *service.chains_by_location.values()), groups):
        ranking = tuple(Candidate(one, usable[one].state) for one in pool if one.name in group)
        if ranking and not service.takes_claims:
            ranking = _without_standbys(chain, ranking)
        takers |= {candidate.region: candidate.state for candidate in ranking}
    return {region: takers[region] for region in pool if region in takers}


def _without_standbys(chain: Iterable[Policy], ranking: Ranking) -> Ranking:
    """Only `tiers` and `failover` treat all clients alike, and so make a region a standby."""
    for policy in chain:
        if isinstance(policy, (Tiers, Failover)):
            ranking = policy.apply(ranking, None, Client(0)).candidates
        elif not isinstance(policy, Fence):
            return ranking
    return (min(ranking, key=lambda candidate: candidate.state is State.UNKNOWN),)
