"""Finds the pools of a region that a maintenance covers: those that nothing else depends on."""

from collections.abc import Iterator, Mapping
from collections.abc import Set as AbstractSet

from gslb.balancer.routing.pool_services import PoolServices, internal_pools
from gslb.common.reuse import once_per_object
from gslb.model import Plan, Route

# Stands for the clients that can't be in maintenance, among the users of a pool.
OTHER_HOSTS = "hosts that are no service"
TCP_CLIENTS = "TCP clients"


def routes_with_users(plan: Plan) -> Iterator[tuple[Route, AbstractSet[str]]]:
    """Yield each route of a region, with the services that it serves or else OTHER_HOSTS."""
    assert plan.balancer is not None
    services = PoolServices.of(plan)
    for route, names in zip(plan.balancer.routes, services.by_route, strict=True):
        if names or route.hosts:
            yield route, names or {OTHER_HOSTS}
        else:  # a default route that no service's name reaches belongs to those of its pools
            of_pools = {name for pool in route.pools for name in services.by_pool[pool]}
            yield route, of_pools or {OTHER_HOSTS}


@once_per_object
def users_of_pools(plan: Plan) -> Mapping[str, AbstractSet[str]]:
    """Return who depends on each pool of a region. Pools that nothing uses are missing."""
    assert plan.balancer is not None
    users: dict[str, set[str]] = {}
    for route, names in routes_with_users(plan):
        for pool in route.used_pools:
            users.setdefault(pool, set()).update(names)
    # Any application of the region may use a database behind a TCP listener.
    applications = set[str]().union(*users.values())
    internal = internal_pools(plan)
    for pool in plan.balancer.tcp_pools:
        users.setdefault(pool, set()).update(applications if pool in internal else {TCP_CLIENTS})
    return users


def covered_pools(plan: Plan, services: AbstractSet[str]) -> frozenset[str]:
    """Return the pools that serve only these services; none at an edge."""
    if plan.balancer is None or not services:
        return frozenset()
    return frozenset(pool for pool, users in users_of_pools(plan).items() if users <= services)
