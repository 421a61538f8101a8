"""Finds the services with a manual failback that lack servers in a region.

A region stays up while any of its sites works, and forwards the requests of the others. With a
manual failback it must not, so its nodes report these services. One that has lost all its pools is
down there, and fails over as a whole. If only some of its routes have no pool left, an operator
decides. The loss of one pool of a split doesn't count, because the others take its requests.

A service with single sign-on needs two open routes, which are of no use on their own: one to its
sign-on pool, and one for its check. So the first doesn't count, and a sign-on pool that the main
route has lost takes that route's pools with it.
"""

from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence

from gslb.balancer.routing.pool_services import PoolServices
from gslb.balancer.self_report import usable_counts
from gslb.control.failback.models import LostPool
from gslb.model import Plan, RegionStatus, Service, State, Status, service_key


def find_lost_pools(
    plan: Plan, services: Iterable[Service], status: Status, since_ms: Callable[[str], int]
) -> Iterator[LostPool]:
    """Yield the report of a region node. `since_ms` returns when a pool began to fail."""
    assert plan.balancer is not None
    counts = usable_counts(plan.balancer, status)
    empty = {pool for pool, count in counts.items() if not count}
    if not empty:
        return
    # The pools, by service.
    lost, serving, useless = (defaultdict[str, set[str]](set) for _ in range(3))
    for route, names in zip(plan.balancer.routes, PoolServices.of(plan).by_route, strict=True):
        pools = counts.keys() & route.pools
        missing = (pools if pools <= empty else set()) | ({route.access.pool} & empty)
        for name in names:
            lost[name] |= missing
            serving[name] |= set() if missing else pools - empty
            useless[name].add(route.access.pool)
            if route.takes_any and route.access.pool in empty:
                useless[name] |= pools
    for service in services:
        name = service.name
        if lost[name]:
            at_ms, pool = max((since_ms(pool), pool) for pool in lost[name])
            yield LostPool(name, pool, at_ms, is_last=serving[name] <= useless[name])


def lost_at_all_nodes(reports: Sequence[Iterable[LostPool]]) -> Iterator[LostPool]:
    """Yield the losses on which the nodes of one region agree. One node is enough to serve."""
    first, *others = ({row.service: row for row in rows} for rows in reports)
    for service in first:
        if all(service in other for other in others):
            rows = (report[service] for report in (first, *others))
            yield max(rows, key=lambda row: (not row.is_last, row.since_ms))


def without_pools(
    status: Status, lost: Mapping[tuple[str, str], LostPool]
) -> dict[str, RegionStatus]:
    """Return the health of each `service@region` that is up in `status`, but has no pool left."""
    down = {}
    for (service, region), row in lost.items():
        health = status.of(service, region)
        if row.is_last and health is not None and health.state is State.UP:
            reason = f"self-report: pool {row.pool} has no servers left"
            down[service_key(service, region)] = RegionStatus(State.DOWN, reason)
    return down
