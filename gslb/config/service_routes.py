"""Puts the routes of services into the balancers of their regions, once the files are parsed.

After this, `BalancerSection.routes` has all routes of a region, in this order:

1. Those of each service with `http`, which end with one that takes all its requests.
2. Those in the region's file, or else the implicit route to its only other pool.

So checks, notes, previews and workers know only one kind of route. The regions of a service share
the same objects. `Source.route_lists` says where each route is written.
"""

from collections.abc import Sequence

from gslb.config.files.source import RouteList, Source
from gslb.config.schema.cluster import ClusterFile
from gslb.config.schema.region import BalancerSection, RegionFile
from gslb.config.schema.routes import RouteSection
from gslb.config.schema.service_routes import ImplicitRoute, NoRoute
from gslb.config.schema.services import ServiceSection
from gslb.http.request import host_name
from gslb.model.regions import authority


def add_service_routes(main: Source[ClusterFile], regions: Sequence[Source[RegionFile]]) -> None:
    """Complete the routes in the model of each region, and set the `route_lists` of all files."""
    services = main.model.services if main.model is not None else {}
    lists: dict[str, list[RouteList]] = {source.region: [] for source in regions}
    routes: dict[str, list[RouteSection]] = {source.region: [] for source in regions}
    for name, service in sorted(services.items(), key=lambda item: _precedence(*item)):
        if service.http is None:
            continue
        path = "services", main.document.spelling("services", name), "http"
        written = RouteList(main.document, path, service.http.routes_for(name), name, service.http)
        main.route_lists.append(written)
        last = service.http.no_route(name)
        for region in lists.keys() & service.regions:
            lists[region].append(written)
            routes[region] += (*written.routes, last) if last else written.routes

    # These services depend on the routes in their regions' files.
    others = {
        region
        for service in services.values()
        if service.http is None and service.uses_http
        for region in service.regions
    }
    is_complete = main.model is not None and not main.document.any_invalid_in(("services",))
    for source in regions:
        balancer = source.balancer
        if source.model is None or balancer is None:
            continue
        of_services = [_with_page(route, balancer) for route in routes[source.region]]
        own = RouteList(source.document, ("balancer",), balancer.routes)
        source.route_lists = [*lists[source.region], own]
        if not own.routes and is_complete and (not of_services or source.region in others):
            named = {name for route in of_services for _, name in route.pools_named()}
            source.unrouted_pools = source.pools - named
        if of_services:
            implicit = sorted(source.unrouted_pools - balancer.tcp_pools)
            rest = own.routes or [ImplicitRoute.model_construct(pool=one) for one in implicit[:1]]
            balancer = balancer.model_copy(update={"routes": (*of_services, *rest)})
            source.model = source.model.model_copy(update={"balancer": balancer})


def _with_page(route: RouteSection, balancer: BalancerSection) -> RouteSection:
    """Give the 404 after a service's routes the page of the region, unless the service has one."""
    if not isinstance(route, NoRoute) or "404" not in balancer.error_pages:
        return route
    return route.model_copy(update={"error_pages": balancer.error_pages | route.error_pages})


def _precedence(name: str, service: ServiceSection) -> tuple[bool, int, bool, str]:
    """Put specific hosts first: exact names, longer wildcards, and URLs with a port."""
    urls = [authority(url) for url in service.urls.values()]
    wildcards = [host for host in (name, *service.aliases, *urls) if host[0] == "*"]
    labels = min((host.count(".") for host in wildcards), default=0)
    return bool(wildcards), -labels, all(host_name(url) == url for url in urls), name
