"""Finds the splits whose lost pools send their requests to other regions.

Each worker decides that for itself (`Rules.leave_lost_pool`). This is the same view for control,
which tells the operators, and the other regions, so that these send it no such requests in return.
"""

from collections.abc import Collection, Iterator
from typing import NamedTuple

from gslb.balancer.routing.pool_services import PoolServices
from gslb.balancer.routing.split import is_depleted, may_leave_split
from gslb.balancer.self_report import usable_counts
from gslb.model import Plan, Split, Status


class DepletedSplit(NamedTuple):
    """A split that `is_depleted`.

    Attributes:
        lost: Its pools without a usable server.
        remaining: The others, which are the last resort for the requests of these.
        services: Those of its route whose requests may be forwarded.
    """

    lost: Collection[str]
    remaining: Collection[str]
    services: Collection[str]


def depleted_splits(plan: Plan, status: Status) -> Iterator[DepletedSplit]:
    """Yield those of a region node, by the states of its servers."""
    balancer = plan.balancer
    assert balancer is not None
    rule = balancer.region_failover
    if not any(isinstance(one.action, Split) for one in balancer.routes):
        return
    empty = {pool for pool, count in usable_counts(balancer, status).items() if not count}
    for route, names in zip(balancer.routes, PoolServices.of(plan).by_route, strict=True):
        if not isinstance(route.action, Split) or not is_depleted(route.action.weights, empty):
            continue
        shared = (name for name in names if name in rule.services)
        services = [name for name in shared if may_leave_split(plan.services[name], rule.mode)]
        if services and not route.stays_in_region:
            pools = set(route.pools)
            yield DepletedSplit(pools & empty, pools - empty, services)
