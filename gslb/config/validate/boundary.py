"""Reports the routes and pools that need a region to serve a service which doesn't list it.

It doesn't (rule 39), although 0.4.0 did. compile/foreign_services.py says which hosts these are.
"""

from collections.abc import Iterator, Mapping, Sequence
from urllib.parse import urlsplit

from gslb.balancer.routing.foreign_hosts import ForeignTable, foreign_host
from gslb.balancer.routing.router import RoutesByHost
from gslb.config.compile.foreign_services import foreign_tables
from gslb.config.files.source import Source
from gslb.config.requests.table import RouteTable
from gslb.config.schema.config import Config
from gslb.config.schema.region import RegionFile
from gslb.model import UNIX, Plan, host_of
from gslb.model.units import port_of, split_host_port

_RegionsByAddress = Mapping[tuple[str, int], Sequence[str]]


def check_boundary(
    regions: Sequence[Source[RegionFile]],
    config: Config,
    plan: Plan,
    routes: Mapping[str, RouteTable],
) -> None:
    """Report such routes and pools in all regions."""
    balancers = config.balancers.keys()
    if not any(balancers - service.regions for service in config.services.values()):
        return
    tables = foreign_tables(config, (plan.regions[name] for name in balancers), plan.services)
    addresses = _balancer_addresses(config)
    for source in regions:
        if source.region in balancers:
            _check_routes(source, config, tables[source.region])
            _check_pools(source, routes[source.region], tables, addresses)


def _check_routes(source: Source[RegionFile], config: Config, table: ForeignTable) -> None:
    """Report the routes that name a foreign host, unless they refuse its requests anyway."""
    region = source.region
    served = [
        host
        for name, service in config.services.items()
        if region in service.regions
        for host in (name, *service.aliases)
    ]
    for written in source.route_lists:
        for index, route in enumerate(written.routes):
            if route.respond is not None and route.respond.status >= 400:
                continue
            for host in route.match.hosts:
                if (foreign := foreign_host(host, table)) is None:
                    continue
                if host[0] == "*" and any(one.endswith(host[1:]) for one in served):
                    continue  # the route is for these
                message = (
                    f"{region} doesn't serve {host}, because the service {foreign.service} doesn't "
                    "list it"
                )
                remedy = f"add {region} to the `regions` of that service, or "
                if host[0] == "*":
                    remedy += "name the other hosts that the route is for"
                elif host in table:
                    remedy += "remove its routes for this host"
                else:
                    remedy += "give the host an address record, or remove its routes for it"
                path = *written.path_of(index), "match", "host"
                written.document.tolerate(path, message, remedy)


def _check_pools(
    source: Source[RegionFile],
    routes: RouteTable,
    tables: Mapping[str, ForeignTable],
    addresses: _RegionsByAddress,
) -> None:
    """Report the servers that are another region's balancer, and get a host that is foreign there."""
    assert source.balancer is not None
    for name, pool in source.balancer.pools.items():
        for index, server in enumerate(pool.servers):
            own_host = server.host.lower().rstrip(".")
            for other in addresses.get((own_host, server.port), ()):
                sent = _hosts_sent(name, routes, tables[source.region])
                if pool.auto_host_rewrite:
                    sent = (own_host for _ in sent)
                if host := next((one for one in sent if foreign_host(one, tables[other])), ""):
                    message = (
                        f"{server.name} is the balancer of {other}, which doesn't serve {host}, "
                        "because its service doesn't list that region"
                    )
                    remedy = f"give the route a `host` that {other} serves, or write that region's servers here"
                    path = "balancer", "pools", name, "servers", index
                    source.document.tolerate(path, message, remedy)


def _hosts_sent(pool: str, routes: RouteTable, table: ForeignTable) -> Iterator[str]:
    """Yield the Host that a pool gets, for each known host that its region serves."""
    by_host = RoutesByHost(routes.routes)
    for host in dict.fromkeys((*routes.hosts, *table)):
        if not host or foreign_host(host, table):
            continue
        for index in by_host.reachable(host_of(host)):
            route = routes.section(routes.routes[index])
            if any(name == pool for _, name in route.destination_pools()):
                yield (route.host or host).lower()
            if route.sign_on is not None and route.sign_on.pool == pool:
                yield host


def _balancer_addresses(config: Config) -> _RegionsByAddress:
    """Return the regions whose HTTP listeners the configuration publishes at each host and port."""
    regions: dict[tuple[str, int], list[str]] = {}
    for name, balancer in config.balancers.items():
        region = config.regions[name]
        urls = {region.url}
        hosts = {*region.addresses, *(region.internal.addresses if region.internal else ())}
        for service_name, service in config.services.items():
            if name in service.regions:
                urls.add(service.urls.get(name, region.url))
                hosts.update((service_name, *service.aliases, *service.addresses.get(name, ())))
        hosts.update(urlsplit(url).hostname or "" for url in urls)
        ports = {port_of(urlsplit(url)) for url in urls} | {
            split_host_port(listen.address)[1]
            for listen in balancer.listen
            if not listen.pool and not listen.address.startswith(UNIX)
        }
        for host in hosts:
            for port in ports:
                regions.setdefault((host, port), []).append(name)
    return regions
