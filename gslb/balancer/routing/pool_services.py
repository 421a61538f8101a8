"""Maps a region's pools to the services that they serve, by the hosts of the routes."""

from __future__ import annotations

from collections.abc import Mapping

from gslb.http.request import host_name
from gslb.model import Plan, Route


def services_of_pools(plan: Plan) -> Mapping[str, str]:
    """Return the service of each pool of this region.

    The value is "pool NAME" if several services share the pool, or none is known.
    """
    return {
        name: next(iter(served)) if len(served) == 1 else f"pool {name}"
        for name, served in all_services_of_pools(plan).items()
    }


def all_services_of_pools(plan: Plan) -> Mapping[str, set[str]]:
    """Return the services whose requests each pool of this region may get."""
    balancer = plan.balancer
    if balancer is None:
        return {}
    local_services = {
        name
        for name, service in plan.services.items()
        if not service.home and any(region.name == balancer.region for region in service.regions)
    }
    service_by_name = {
        **{name: name for name in local_services},
        **{alias: name for alias, name in plan.aliases.items() if name in local_services},
    }
    fully_routed = {
        plan.service_of(host)
        for route in balancer.routes
        if route.takes_any
        for host in _hosts(route)
    }
    by_pool: dict[str, set[str]] = {name: set() for name in balancer.pools}
    for route in balancer.routes:
        services = set[str]()
        for host in _hosts(route) or ("*",):
            if host.startswith("*"):
                matching = {
                    service for name, service in service_by_name.items() if name.endswith(host[1:])
                }
                # A wildcard doesn't get the services whose requests all go to another route.
                services |= matching - fully_routed
            else:
                services.add(plan.service_of(host))
        for pool in route.pools:
            by_pool.setdefault(pool, set()).update(services - {""})
    return by_pool


def _hosts(route: Route) -> list[str]:
    """Return the hosts of a route, without their ports."""
    return [host_name(host.lower()) for host in route.hosts]
