"""Checks that the routes of a service alone serve its hosts.

validate/routes.py has the checks that apply to the routes of regions, too.
"""

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence

from gslb.common.remarks import Remark
from gslb.common.text import some_names
from gslb.config.compile.region_names import route_host
from gslb.config.files.source import RouteList, Source
from gslb.config.files.yaml_reader import Document
from gslb.config.files.zone_names import hosts_matching
from gslb.config.schema.cluster import ClusterFile
from gslb.config.schema.config import Config
from gslb.config.schema.region import RegionFile
from gslb.config.schema.services import ServiceSection
from gslb.config.validate.routes import check_route_list
from gslb.config.validate.urls import has_front_door
from gslb.config.validate.zones import path_of
from gslb.http.request import host_name
from gslb.model import closest


def check_service_routes(main: Source[ClusterFile], regions: Sequence[Source[RegionFile]]) -> None:
    """Report the errors in and around the routes of services."""
    cluster = main.model
    if cluster is None:
        return
    for written in main.route_lists:
        service = cluster.services[written.service]
        check_route_list(written, dict.fromkeys(service.aliases, written.service))
        _check_against_service(written, service)
    redirecting = {
        source.region
        for source in regions
        if source.balancer is not None and source.balancer.region_failover == "redirect"
    }
    for source in regions:
        if len(source.route_lists) > 1:
            _check_hosts(main.document, cluster, source, redirecting - {source.region})
            _check_unreached_guards(cluster, source)
    _check_unused_regions(cluster, main.route_lists, regions)


def service_route_notes(config: Config) -> Iterator[Remark]:
    """Note routes that have no effect where their author may expect one."""
    yield from _note_other_balancers(config)
    yield from _note_unreached_routes(config)


def _note_unreached_routes(config: Config) -> Iterator[Remark]:
    """Note routes for certain paths of any host, in regions whose services all have their own."""
    services = config.services.values()
    moved = {region for one in services if one.http for region in one.regions}
    moved -= {
        region for one in services if one.uses_http and not one.http for region in one.regions
    }
    for name, balancer in config.balancers.items():
        if name in moved and any(
            route.matches_any_host and not route.match.takes_all for route in balancer.routes
        ):
            yield Remark(
                name,
                "the routes in its file get no requests of its services, which all have "
                "`http`. Move them to `http.routes` in gslb.yaml, or give them a `host`",
            )


def _note_other_balancers(config: Config) -> Iterator[Remark]:
    """Note the regions in which the routes of a service have no effect."""
    balancers = config.balancers
    for name, service in config.services.items():
        if service.http and (others := frozenset(service.regions).difference(balancers)):
            yield Remark(
                name,
                f"`http` has no effect in {some_names(others)}, where the balancer isn't gslb's. "
                "Give that balancer the same routes",
            )


def _check_against_service(written: RouteList, service: ServiceSection) -> None:
    """Report routes for the hosts of others, and those that try to lift a rule of the service."""
    assert service.http is not None
    document = written.document
    names = {written.service, *service.aliases}
    for index, route in enumerate(service.http.routes):
        path = written.path_of(index)
        for host in route.match.hosts:
            if not closest(host, names):
                message = f"{host} is not a name of this service"
                remedy = "add it to `aliases`, or leave `host` out to match all its names"
                document.add_at((*path, "match", "host"), message, remedy)
        if service.http.requires_certificate and route.client_certificate == "optional":
            message = "the service requires a client certificate, and no route can lift that"
            remedy = "move `client_certificate: required` to the routes that need it"
            document.add_at((*path, "client_certificate"), message, remedy)


def _check_unreached_guards(cluster: ClusterFile, source: Source[RegionFile]) -> None:
    """Report the guards in a region's file that are for any host, but protect none of its services."""
    services = (one for one in cluster.services.values() if source.region in one.regions)
    if any(one.uses_http and not one.http for one in services):
        return
    *of_services, own = source.route_lists
    guards = (route for written in of_services for route in written.routes if route.is_restricted)
    guarded = {path for route in guards for path in route.match.path_patterns}
    for index, route in enumerate(own.routes):
        is_general = route.matches_any_host and not route.match.takes_all
        if route.is_restricted and is_general and guarded.isdisjoint(route.match.path_patterns):
            own.document.tolerate(
                own.path_of(index),
                "this guard gets no requests of the region's services, which all have `http`",
                "add it to their `http.routes` in gslb.yaml, or give it a `host`",
            )


# Hosts


def _check_hosts(
    document: Document, cluster: ClusterFile, source: Source[RegionFile], redirecting: set[str]
) -> None:
    """Report hosts in a region that would get the routes of another service, or not their own.

    `redirecting` are the other regions that send clients to its URLs while they can't serve them.
    """
    assert source.model is not None
    local = {name: one for name, one in cluster.services.items() if source.region in one.regions}
    urls = {
        name: route_host(service.urls.get(source.region, source.model.url))
        for name, service in local.items()
        if service.uses_http
    }
    users = Counter(urls.values())
    by_url = has_front_door(cluster)

    # The services are visited in the order of their routes.
    owners: dict[str, str] = {}  # by host
    with_routes = [written.service for written in source.route_lists[:-1]]
    for name in (*with_routes, *(name for name in urls if local[name].http is None)):
        service = local[name]
        path = path_of(document, "services", name)
        hosts = [name, *service.aliases]
        url = urls[name]
        has_own_url = source.region in service.urls
        if service.http and has_own_url and users[url] > 1:
            other = next(other for other in urls if urls[other] == url and other != name)
            message = f"{other} has this URL, too, so its requests can't get this service's routes"
            document.add_at((*path, "urls", source.region), message, "write another host")
        elif service.http and users[url] > 1 and not redirecting.isdisjoint(service.regions):
            message = (
                f"clients that `region_failover: redirect` sends to {url} wouldn't get its routes, "
                "because other services have this URL, too"
            )
            remedy = "give it `urls` of its own, or let its regions forward requests"
            document.add(document.line(*path), message, remedy, path)
        elif has_own_url or (users[url] == 1 if service.http else by_url):
            hosts.append(url)

        for host in hosts:
            if owner := _owner_of(host, owners):
                message = f"in {source.region}, the routes of {owner} would serve {host}"
                remedy = "give this service routes in `http`, too"
                if service.http or host == url:
                    remedy = "give the two services names and `urls` that don't overlap"
                document.add(document.line(*path), message, remedy, path)
                break
        if service.http:
            owners.update(dict.fromkeys(hosts, name))

    own = source.route_lists[-1]
    for index, route in enumerate(own.routes):
        for host in route.match.hosts:
            if owner := _owner_of(host, owners):
                message = f"only the routes of the service {owner} serve {host}"
                remedy = "move this route to that service's `http.routes` in gslb.yaml"
                own.document.add_at((*own.path_of(index), "match", "host"), message, remedy)


def _owner_of(host: str, owners: Mapping[str, str]) -> str:
    """Return a service whose routes match a host, which may have a port; or ""."""
    patterns = sorted(hosts_matching(host_name(host)) | {host})
    return next((owners[pattern] for pattern in patterns if pattern in owners), "")


def _check_unused_regions(
    cluster: ClusterFile, of_services: Sequence[RouteList], regions: Sequence[Source[RegionFile]]
) -> None:
    """Report the implicit route of a region that has left a restricted service, or will join it."""
    guards = {
        pool: written.service
        for written in of_services
        for route in written.routes
        if not route.access.is_open
        for _, pool in route.destination_pools()
    }
    used = {region for one in cluster.services.values() if one.uses_http for region in one.regions}
    for source in regions:
        if source.balancer is None or source.region in used:
            continue
        for pool in sorted((source.unrouted_pools - source.balancer.tcp_pools) & guards.keys()):
            message = (
                f"no service has this region, so any client would reach this pool without the "
                f"restrictions of {guards[pool]}"
            )
            remedy = f"add the region to that service, or write its route to {pool}"
            source.document.add_at(("balancer", "pools", pool), message, remedy)
