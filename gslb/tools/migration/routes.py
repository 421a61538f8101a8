"""Gives imported services routes where their regions have none, as after `gslb init`."""

from collections.abc import Container, Mapping
from dataclasses import replace

from gslb.config.schema.config import Config
from gslb.config.schema.service_routes import ServiceRoute
from gslb.tools.migration.conversion import ImportedZone
from gslb.tools.migration.notes import ImportNotes
from gslb.tools.migration.services import ImportedService


def regions_without_routes(config: Config) -> dict[str, str | None]:
    """Return the regions that have only the routes of services, each with its open pool, if any.

    A pool is open if it is the only one, and simply gets all requests. Otherwise a further name
    could reach the wrong application, or lead around an access rule.
    """
    pools = {}
    for region, balancer in config.balancers.items():
        routes = [route for route in balancer.routes if isinstance(route, ServiceRoute)]
        if routes and len(routes) == len(balancer.routes):
            sections = (config.services[route.service].http for route in routes)
            is_open = all(
                http and http.model_fields_set == {"routes"} for http in sections
            ) and all(
                route.pool and route.model_fields_set <= {"match", "pool"} for route in routes
            )
            pools[region] = routes[0].pool if is_open and len(balancer.pools) == 1 else None
    return pools


def with_routes(
    zone: ImportedZone,
    open_pools: Mapping[str, str | None],
    known: Container[str],
    notes: ImportNotes,
) -> ImportedZone:
    """Add `http` to the services that aren't `known` yet, and have a region in `open_pools`."""
    services: dict[str, ImportedService] = dict(zone.services)
    for name, service in zone.services.items():
        pools = {open_pools[region] for region in service.regions if region in open_pools}
        if name in known or not pools:
            continue
        route: dict[str, object] = {"match": {}}
        if pool := pools.pop() if len(pools) == 1 else None:
            route["pool"] = pool
            notes.add(f"its requests go to the only pool, {pool}: see its `http.routes`", name)
        else:
            route["respond"] = {"status": 503}
            notes.add("it responds with 503 until you write its `http.routes` in gslb.yaml", name)
        services[name] = replace(service, http={"routes": [route]})
    return replace(zone, services=services)
