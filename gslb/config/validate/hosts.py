"""Checks that each region has a route for each of its services.

Without one, clients would get 404 in this region while all its health checks pass. Only ``gslb
check`` and ``gslb plan`` report this.
"""

from collections.abc import Sequence
from functools import partial
from urllib.parse import urlsplit

from gslb.config.files.source import Source
from gslb.config.schema.cluster import ClusterFile
from gslb.config.schema.plugins import suggest
from gslb.config.schema.region import RegionFile
from gslb.config.validate.route_hosts import serves
from gslb.config.validate.urls import has_front_door
from gslb.config.validate.zones import path_of


def check_hosts(main: Source[ClusterFile], regions: Sequence[Source[RegionFile]]) -> None:
    """Report services for whose name a region has no route.

    If there is a front door, a route for the URL to which it redirects is enough.
    """
    services = main.model.services if main.model is not None else {}
    by_url = main.model is not None and has_front_door(main.model)
    without_routes: dict[str, str] = {}
    for source in regions:
        balancer = source.balancer
        if source.model is None or balancer is None:
            continue
        if balancer.tcp_pools:
            continue  # a service may use only TCP
        hosts = {host for route in balancer.routes for host in route.match.host_patterns}
        if not hosts:
            continue  # the only pool serves all hosts
        for name, service in services.items():
            url = service.urls.get(source.region, source.model.url)
            names = (name, *service.aliases, *([urlsplit(url).hostname] if by_url else []))
            if source.region not in service.regions or any(serves(hosts, host) for host in names):
                continue
            message = f"no route serves {name}: its clients would get 404"
            if source.route_lists[-1].routes:
                host = f'"{name}"' if name[0] == "*" else name
                remedy = partial(
                    suggest, name, hosts, f"write a route with match: {{host: {host}}}; "
                )
                source.document.add_at(("balancer", "routes"), f"{message} in this region", remedy)
            else:  # the region's other services have their routes in `http`
                without_routes[name] = message
    for name, message in without_routes.items():
        path = path_of(main.document, "services", name)
        main.document.add_at(path, message, "give it `http: {routes: [{match: {}, pool: POOL}]}`")
