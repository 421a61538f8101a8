"""Maps a region's pools to the services that they serve, by the hosts of the routes."""

from __future__ import annotations

from collections.abc import Mapping

from gslb.http.request import host_name
from gslb.model import Plan, RegionFailoverRule, Route, Service, State, Status
from gslb.steering.restrictions import is_fenced_in


def services_of_pools(plan: Plan) -> Mapping[str, str]:
    """Return the service of each pool of this region.

    The value is "pool NAME" if several services share the pool, or none is known.
    """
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
    return {
        name: next(iter(served)) if len(served) == 1 else f"pool {name}"
        for name, served in by_pool.items()
    }


def is_served_elsewhere(service: str, rule: RegionFailoverRule, status: Status) -> bool:
    """Whether another region takes the requests for a pool that has no servers.

    `service` is a value of `services_of_pools`.
    """
    services = _failing_over(service, rule)

    def is_up(service_name: str, region_name: str) -> bool:
        health = status.of(service_name, region_name)
        return health is None or health.state is State.UP

    return bool(services) and all(
        any(is_up(served.name, region.name) for region in served.regions) for served in services
    )


def has_fenced_clients(service: str, region: str, rule: RegionFailoverRule, status: Status) -> bool:
    """Whether a fence keeps some requests in `region` when a pool has no servers.

    `service` is a value of `services_of_pools`.
    """
    return any(is_fenced_in(served, region, status) for served in _failing_over(service, rule))


def _failing_over(service: str, rule: RegionFailoverRule) -> list[Service]:
    """Return the services with region failover that a pool may serve."""
    if service in rule.services:
        return [rule.services[service]]
    if service.startswith("pool "):
        return list(rule.services.values())
    return []


def _hosts(route: Route) -> list[str]:
    """Return the hosts of a route, without their ports."""
    return [host_name(host.lower()) for host in route.hosts]
