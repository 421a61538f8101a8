"""Maps a region's pools to the services that they serve, by the hosts of the routes and `tcp_pool`."""

from collections.abc import Hashable, Iterable, Iterator, Mapping
from ipaddress import ip_address

from gslb.balancer.routing.router import RoutesByHost
from gslb.common.reuse import once_per_object
from gslb.http.request import host_name
from gslb.model import Balancer, Listener, Plan, Region, Route, Split
from gslb.model.listeners import UNIX
from gslb.model.regions import is_private
from gslb.model.units import split_host_port


class PoolServices:
    """Tells which services a region's requests are for, under one Plan. Get it with `of`.

    Attributes:
        local: The services that have this region.
        by_route: The services that each route may serve, in the order of the routes.
        by_pool: The services that each pool may serve, also by single sign-on.
    """

    def __init__(self, plan: Plan) -> None:
        region = plan.balancer.region if plan.balancer is not None else ""
        self.local = frozenset(
            name
            for name, service in plan.services.items()
            if not service.home and any(other.name == region for other in service.regions)
        )
        # A route for all hosts doesn't make a mail service depend on the web servers.
        over_http = frozenset(name for name in self.local if not plan.services[name].tcp_pool)
        self.by_route = _services_by_route(plan, over_http)
        self.by_pool = _services_by_pool(plan, self.by_route, self.local)

    @staticmethod
    @once_per_object
    def of(plan: Plan) -> PoolServices:
        """Return the instance of a Plan. It is built on first use, and freed with the Plan."""
        return PoolServices(plan)

    def only_service(self, pool: str) -> str:
        """Return the service of a pool; "" if several share it, or none is known."""
        services = self.by_pool.get(pool, ())
        return next(iter(services)) if len(services) == 1 else ""


@once_per_object
def distinct_routes(balancer: Balancer) -> tuple[Route, ...]:
    """Return the routes that use pools, in order, but only the first of those that use them alike.

    These agree in their pools, weights, mirror pool, sign-on pool and `takes_any`. Control asks
    several times a second which pools are needed, and thousands of routes have only a few answers.
    """
    routes: dict[Hashable, Route] = {}
    for route in balancer.routes:
        split = route.action if isinstance(route.action, Split) else None
        key = route.pools, route.destinations, split, route.access.pool, route.takes_any
        if route.destinations or route.access.pool:
            routes.setdefault(key, route)
    return tuple(routes.values())


def service_of_host(plan: Plan, host: str) -> str:
    """Return the service of a Host, or "".

    A region's own name counts for a service if only this service redirects clients there.
    """
    service = plan.services.get(plan.service_of(host_name(host.lower())))
    if service is None:
        return ""
    if service.home:
        return service.users[0] if len(service.users) == 1 else ""
    return service.name


def services_of_pools(plan: Plan) -> Mapping[str, str]:
    """Return the service of each pool of this region.

    The value is "pool NAME" if several services share the pool, or none is known.
    """
    services = PoolServices.of(plan)
    return {pool: services.only_service(pool) or f"pool {pool}" for pool in services.by_pool}


def internal_pools(plan: Plan) -> set[str]:
    """Return the TCP pools whose connections come from the region's servers, and not from clients.

    Beside HTTP pools, this is taken to be a primary database, or a pool that clients can't reach:
    it listens only on local addresses, which neither DNS nor an HTTP listener uses. The
    `tcp_pool` of a service is never internal.
    """
    balancer = plan.balancer
    assert balancer is not None
    routed = {pool for route in distinct_routes(balancer) for pool in route.used_pools}
    if not (routed and balancer.tcp_pools):
        return set()
    reachable = {
        one.pool for one in reachable_listeners(plan.listeners, plan.regions[balancer.region])
    }
    by_pool = PoolServices.of(plan).by_pool
    tcp_only = {pool for pool in balancer.tcp_pools if pool not in routed and not by_pool[pool]}
    return {pool for pool in tcp_only if balancer.pools[pool].role or pool not in reachable}


def reachable_listeners(listeners: Iterable[Listener], region: Region) -> Iterator[Listener]:
    """Yield the listeners on a public address, or on one that DNS or an HTTP listener uses."""
    hosts = [
        (split_host_port(listener.address)[0], listener)
        for listener in listeners
        if not listener.address.startswith(UNIX)
    ]
    for_clients = {*region.ipv4, *region.ipv6}
    for_clients.update(host for host, listener in hosts if not listener.pool)
    for host, listener in hosts:
        if host in for_clients or not (is_private(host) or ip_address(host).is_loopback):
            yield listener


def _services_by_route(plan: Plan, local: frozenset[str]) -> list[set[str]]:
    if plan.balancer is None:
        return []
    service_by_name = {
        **{name: name for name in local},
        **{alias: name for alias, name in plan.aliases.items() if name in local},
    }
    routes = plan.balancer.routes
    names = {hosts: _names(hosts) for hosts in {route.hosts for route in routes}}
    named = {
        hosts: {plan.service_of(name) for name in own if not name.startswith("*")} - {""}
        for hosts, own in names.items()
    }
    by_route = [named[route.hosts].copy() for route in routes]
    by_host = RoutesByHost(routes, [names[route.hosts] for route in routes])
    for name, service in service_by_name.items():
        for index in by_host.reachable(name):
            by_route[index].add(service)
    return by_route


def _services_by_pool(
    plan: Plan, by_route: Iterable[set[str]], local: frozenset[str]
) -> Mapping[str, frozenset[str]]:
    if plan.balancer is None:
        return {}
    by_pool = {pool: set[str]() for pool in plan.balancer.pools}
    has_http = any(route.pools for route in plan.balancer.routes)
    for pool in plan.balancer.tcp_pools:
        # Without HTTP pools, a service that names no pool may use any.
        choices = {pool} if has_http else {pool, None}
        by_pool[pool] = {name for name in local if plan.services[name].tcp_pool in choices}
    for route, services in zip(plan.balancer.routes, by_route, strict=True):
        for pool in route.used_pools:
            by_pool.setdefault(pool, set()).update(services)
    return {pool: frozenset(services) for pool, services in by_pool.items()}


def _names(hosts: Iterable[str]) -> list[str]:
    """Return the hosts of a route, without their ports."""
    return [host_name(host.lower()) for host in hosts]
