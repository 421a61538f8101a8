"""Finds what a maintenance covers in a region: its requests, and the pools that nothing else needs."""

import re
from collections.abc import Collection, Iterator, Mapping
from collections.abc import Set as AbstractSet

from gslb.balancer.routing.pool_services import PoolServices, internal_pools, service_of_host
from gslb.common.reuse import once_per_object
from gslb.http.client_address import Networks
from gslb.http.request import Request
from gslb.model import Address, Plan, Route

# Stands for the clients that can't be in maintenance, among the users of a pool.
OTHER_HOSTS = "hosts that are no service"
TCP_CLIENTS = "TCP clients"
# RFC 8555 §8.3. A token has neither dots nor slashes, so no other page can be reached this way.
_is_acme_challenge = re.compile(rb"/\.well-known/acme-challenge/[\w-]+").fullmatch


def closed_services(
    plan: Plan, in_maintenance: Collection[str], route: Route, request: Request
) -> Collection[str]:
    """Return the service of a request's Host, or else all that share its route, if they are closed."""
    service = service_of_host(plan, request.host)
    services = (service,) if service else _users_by_route(plan).get(id(route), ())
    if not all(name in in_maintenance for name in services):
        return ()
    return () if request.method == b"GET" and _is_acme_challenge(request.target) else services


def service_of_page(
    closed: Collection[str], excepted: Mapping[str, Networks], client: Address
) -> str:
    """Return the one of `closed_services` whose page a client gets; "" if all let it through."""
    return min((name for name in closed if client not in excepted[name]), default="")


@once_per_object
def _users_by_route(plan: Plan) -> Mapping[int, Collection[str]]:
    return {id(route): names for route, names in routes_with_users(plan)}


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
