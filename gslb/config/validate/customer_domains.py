"""Checks that the services with `customer_domains` can get certificates for them, and take no site.

The port of a listener doesn't count, since NAT or a container's port mapping may lead port 80 to it.
"""

from collections.abc import Iterator, Mapping, Sequence

from gslb.common.text import some_names
from gslb.config.compile.certificate_names import is_automatic
from gslb.config.compile.plan import all_edges
from gslb.config.files.yaml_reader import Document
from gslb.config.files.zone_names import is_placeholder, zone_of
from gslb.config.requests.table import RouteTable
from gslb.config.schema.config import Config
from gslb.config.schema.plugins import KeyPath, suggest
from gslb.config.validate.zones import path_of
from gslb.model import Listener

Obstacle = tuple[str, str]  # and its remedy


def check_customer_domains(document: Document, config: Config) -> None:
    """Check a configuration without other errors. acme.py checks the CA and the store."""
    for name, service in config.services.items():
        if service.customer_domains:
            path: KeyPath = (*path_of(document, "services", name), "customer_domains")
            for message, remedy in _obstacles(config, name):
                document.add_at(path, message, remedy)
    for name, operator in config.admin.operators.items():
        for index, own in enumerate(operator.services):
            if own not in config.services:
                path = "admin", "operators", name, "services", index
                remedy = suggest(own, config.services)
                document.add_at(path, f"there is no service {own!r}", remedy)


def check_unnamed_sites(
    document: Document, config: Config, tables: Mapping[str, RouteTable]
) -> None:
    """Refuse routes for all hosts that lead to another application than a service with domains.

    A domain can be any name that the configuration lacks. So a customer could add the name of such a
    site, whose requests would then go to the customer's service, and past the site's guards.
    """
    if not config.takes_domains:
        return
    for_all_hosts = {region: _pools_of(table, "") for region, table in tables.items()}
    for name, service in config.services.items():
        if not service.customer_domains:
            continue
        own = {
            pool
            for region in tables.keys() & service.regions
            for pool in _pools_of(tables[region], name)
            if not tables[region].balancer.pools[pool].virtual_hosts
        }
        others = {
            f"{region}/{pool}" for region, pools in for_all_hosts.items() for pool in pools - own
        }
        if others:
            document.add_at(
                (*path_of(document, "services", name), "customer_domains"),
                f"a route for all hosts leads to {some_names(others)}, so a customer could add "
                "the name of a site there as a domain, and take its requests",
                "write the names of these sites in the route's `match.host`",
            )


def _pools_of(table: RouteTable, host: str) -> set[str]:
    """Return the pools that the requests for a host can reach; "" is one that no route names."""
    end = table.site_of(host).end
    routes = (route for route in table.of_host(host) if table.position(route) <= end)
    return {pool for route in routes for pool in route.pools}


def _obstacles(config: Config, name: str) -> Iterator[Obstacle]:
    service = config.services[name]
    doors = [edge.frontdoor.listen for edge in all_edges(config) if edge.frontdoor.listen]
    if not service.uses_http:
        yield "a TCP service can't answer the CA's HTTP challenge", "use `aliases` instead"
    elif is_placeholder(name):
        yield f"no CNAME can lead to {name}", "give the service a name that DNS resolves"
    elif mirrors := service.mirrors(config.regions):
        message = f"clients are redirected to {some_names(mirrors)}, which a domain never is"
        yield message, "use a service without mirrors, and without a path in `urls`"
    elif doors and zone_of(name, config.zones) is None:
        # Our zones answer with regions. Another provider's records lead to the front door.
        yield from _listener_obstacles([("the front door", door) for door in doors])
        if closed := [one for one in service.regions if _needs_client_certificate(config, one)]:
            message = (
                f"the front door forwards domains, but has no certificate for {some_names(closed)}"
            )
            yield message, "put the service into `zones`, so that clients reach the regions"
    elif foreign := set(service.regions) - config.balancers.keys():
        message = f"clients reach {some_names(foreign)} directly, where no gslb node answers the CA"
        remedy = "give each region a `balancer`; or use a name outside `zones`, at the front door"
        yield message, remedy
    else:
        yield from _listener_obstacles(
            [(region, config.balancers[region].listen) for region in service.regions]
        )


def _needs_client_certificate(config: Config, region: str) -> bool:
    balancer = config.regions[region].balancer
    listeners = balancer.http_listeners() if balancer else []
    return bool(listeners) and all(one.requires_client_certificate for one in listeners)


def _listener_obstacles(places: Sequence[tuple[str, Sequence[Listener]]]) -> Iterator[Obstacle]:
    """Check the listeners of each place at which the clients of a service arrive."""
    without_certificates, without_http = set(), set()
    for place, listeners in places:
        for_http = [listener for listener in listeners if not listener.pool]
        if not is_automatic(for_http):
            without_certificates.add(place)
        if all(listener.tls for listener in for_http):
            without_http.add(place)
    if without_certificates:
        yield (
            f"no listener of {some_names(without_certificates)} has automatic certificates",
            "write `tls: {certificates: auto}` in the listener for HTTPS",
        )
    if without_http:
        yield (
            f"no listener of {some_names(without_http)} has plain HTTP, for the CA's challenge",
            "add one that port 80 leads to: `{address: 0.0.0.0:80, redirect_to_https: true}`",
        )
