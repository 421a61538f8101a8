"""Compiles the front door's proxy, whose servers are regions."""

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import replace
from functools import cache

from gslb.balancer.routing.router import RoutesByHost
from gslb.config.compile.balancer import compile_route, compile_routes
from gslb.config.compile.identity_fields import identity_fields, own_identity_fields
from gslb.config.compile.region_failover import region_pool, region_server
from gslb.config.compile.region_names import authorities, direct_addresses
from gslb.config.schema.cluster import FrontDoorSection
from gslb.config.schema.config import Config
from gslb.config.schema.region import BalancerSection
from gslb.config.schema.service_routes import HttpSection
from gslb.http.request import host_name
from gslb.model import (
    Balancer,
    Buffering,
    Forwarding,
    FrontDoorMode,
    Region,
    Route,
    Server,
    Service,
    ServiceNames,
    Timeouts,
    closest,
    host_of,
)

# The edge waits this much longer than a region, so that the client gets the region's own error.
MARGIN_S = 10.0


def compile_forwarding(
    config: Config,
    door: FrontDoorSection,
    regions: Mapping[str, Region],
    services: Mapping[str, Service],
    admins: tuple[tuple[str, int], ...],
) -> Forwarding:
    """Compile the proxy of a front door, with a pool for each service that it may forward.

    It permits everything that at least one region permits. For ``admins``, see `Balancer`.
    """

    @cache
    def own_server(name: str) -> Server:
        return region_server(regions[name], direct_addresses(regions[name], services))

    def server(region: Region, url: str) -> Server:
        if url == region.url:
            return own_server(region.name)
        at_url = replace(region, url=host_of(url))
        return region_server(at_url, direct_addresses(at_url, services))

    modes = frontdoor_modes(config, door)
    pools = []
    for name in modes:
        service = services[name]
        servers = [server(region, service.url_of(region)) for region in service.regions]
        pool = region_pool(
            Forwarding.pool_of(service.name), servers, config.probe.ca, http2=door.has_http2
        )
        retries = replace(pool.retries, attempts=1)  # steering picks the next region, not the pool
        pools.append(replace(pool, retries=retries))
    identity = _identity_by_host(config, regions, services) if modes else {}
    upgrades = (protocol for section in config.balancers.values() for protocol in section.upgrades)
    balancer = Balancer(
        region="",
        routes=_routes((services[name] for name in modes), identity),
        pools={pool.name: pool for pool in pools},
        timeouts=frontdoor_timeouts(config, door),
        buffers=door.buffers,
        trusted_proxies=door.trusted_proxies,
        real_ip_header=door.real_ip_header.lower(),
        upgrades=tuple(dict.fromkeys(("websocket", *upgrades))),
        admins=admins,
        response_fields=door.response_headers.rule() if door.response_headers else None,
    )
    error_pages = {
        name: {int(status): page for status, page in section.error_pages.items()}
        for name, section in config.balancers.items()
        if modes and section.error_pages
    }
    buffering = {
        name: _buffering_by_route(section, regions[name], services)
        for name, section in config.balancers.items()
        if modes
    }
    service_pages = {
        name: {int(status): page for status, page in service.http.error_pages.items()}
        for name, service in config.services.items()
        if service.http is not None and service.http.error_pages
    }
    return Forwarding(
        modes,
        balancer,
        door.max_rate or 0,
        error_pages,
        buffering,
        service_pages,
        frozenset(_never_redirected(config, modes)),
        {
            name: tuple(_service_routes(name, service.http))
            for name, service in config.services.items()
            if door.listen and service.http is not None and service.http.edits_responses
        },
    )


def _service_routes(name: str, http: HttpSection) -> Iterator[Route]:
    """Compile the routes of one service. Those for all its names need no hosts."""
    for section in filter(None, (*http.routes_for(name), http.no_route(name))):
        hosts = section.match.hosts
        yield from compile_route(section, () if name in hosts else hosts, ())


def _identity_by_host(
    config: Config, regions: Mapping[str, Region], services: Mapping[str, Service]
) -> dict[str, set[str]]:
    """Return the identity fields of all routes that a host or a wildcard has in any region."""
    compiled = {
        region: compile_routes(balancer.routes, regions[region], services)
        for region, balancer in config.balancers.items()
        if any(map(own_identity_fields, balancer.routes))
    }
    by_host = {region: RoutesByHost(routes) for region, routes in compiled.items()}
    owners = {host: one for name, one in config.services.items() for host in (name, *one.aliases)}
    named = {host for routes in compiled.values() for route in routes for host in route.hosts}
    fields = defaultdict[str, set[str]](set)
    for host in named.union(owners):
        if not (owner := owners.get(closest(host, owners))):
            continue
        for region in compiled.keys() & owner.regions:
            reachable = by_host[region].reachable(host)
            fields[host].update(*(compiled[region][one].identity_fields for one in reachable))
        # These count even if no region has a balancer of gslb.
        if owner.http and owner.http.names_users and compiled.keys().isdisjoint(owner.regions):
            own = owner.http.routes_for(host)
            fields[host].update(*identity_fields(own, [one.match.hosts for one in own]))
    return fields


def _never_redirected(config: Config, modes: Mapping[str, FrontDoorMode]) -> Iterator[str]:
    """Yield the services in the mode `proxy` whose `http` works only at their own names."""
    urls = {
        name: [(one, service.urls.get(one, config.regions[one].url)) for one in service.regions]
        for name, service in config.services.items()
        if service.uses_http
    }
    users = Counter(url for own in urls.values() for url in own)
    for name, mode in modes.items():
        http = config.services[name].http
        if mode != "proxy" or http is None:
            continue
        if http.has_sign_on or any(users[url] > 1 for url in urls[name]):
            yield name


def _buffering_by_route(
    balancer: BalancerSection, region: Region, services: Mapping[str, Service]
) -> tuple[tuple[Route, Buffering], ...]:
    """Return the routes of a region that have servers, each with how it buffers."""
    of_pools = {balancer.buffering(None, name) for name in balancer.pools}
    if len(of_pools) == 1 and all(section.buffer is None for section in balancer.routes):
        return ((Route(), of_pools.pop()),)  # as in most regions; it saves compiling their routes

    rows = []
    with_pools = [section for section in balancer.routes if section.pool_names]
    for route in compile_routes(with_pools, region, services):
        buffering = balancer.buffering(route.buffer, route.pools[0])
        # An edge doesn't know the region's listener. In doubt, it leaves the buffering to that.
        if buffering.streams_uploads or not route.listener:
            conditions = tuple(one for one in route.conditions if one.source != "listener")
            rows.append((replace(route, conditions=conditions), buffering))
    return tuple(rows)


def frontdoor_modes(config: Config, door: FrontDoorSection) -> dict[str, FrontDoorMode]:
    """Return the mode of each service whose requests this front door may forward."""
    modes = {
        name: service.own_mode(config.regions) or door.mode
        for name, service in config.services.items()
        if door.listen
    }
    # A customer's domain is forwarded in every mode.
    return {
        name: mode
        for name, mode in modes.items()
        if mode != "redirect" or config.services[name].customer_domains
    }


def compile_service_names(
    config: Config,
    doors: Iterable[FrontDoorSection],
    region: Region,
    services: Mapping[str, Service],
) -> ServiceNames:
    """Return the names from which any of these front doors redirects clients to a region."""
    doors = [door for door in doors if door.listen]
    by_host: dict[str, set[str]] = {}
    for name, section in config.services.items():
        modes = {section.own_mode(config.regions) or door.mode for door in doors}
        if modes - {"proxy"} and region.name in section.regions:
            service = services[name]
            for host in authorities(service, region, services):
                by_host.setdefault(host_name(host), set()).update((name, *service.aliases))
    ports = {listener.address.rpartition(":")[2] for door in doors for listener in door.listen}
    return ServiceNames(
        {host: frozenset(names) for host, names in by_host.items()},
        frozenset({"80", "443", *ports}),
    )


def frontdoor_timeouts(config: Config, door: FrontDoorSection) -> Timeouts:
    """Return the timeouts of forwarded requests. By default, they outlast those of all regions."""
    if door.timeouts is not None:
        return door.timeouts
    used = [
        timeouts for balancer in config.balancers.values() for timeouts in all_timeouts(balancer)
    ] or [Timeouts()]
    return Timeouts(
        first_byte_s=max(timeouts.first_byte_s for timeouts in used) + MARGIN_S,
        idle_s=max(timeouts.idle_s for timeouts in used) + MARGIN_S,
        tunnel_s=max(timeouts.tunnel_s for timeouts in used) + MARGIN_S,
        worker_shutdown_s=max(timeouts.worker_shutdown_s for timeouts in used),
    )


def all_timeouts(balancer: BalancerSection) -> list[Timeouts]:
    """Return the timeouts of a balancer, and those that its pools and routes make of them."""
    own = {pool.timeouts for pool in balancer.pools.values()}
    own |= {route.timeouts for route in balancer.routes}
    return [balancer.timeouts, *map(balancer.timeouts.overridden_by, own)]


def _routes(services: Iterable[Service], identity: Mapping[str, set[str]]) -> tuple[Route, ...]:
    """Return routes that match like `Plan.service_of`: exact hosts, then the longest wildcard."""
    owners = {host: one.name for one in services for host in (one.name, *one.aliases)}
    exact = defaultdict[Route, list[str]](list)
    wildcards = []
    for host in dict.fromkeys((*owners, *sorted(identity))):
        if owner := closest(host, owners):
            fields = tuple(sorted(identity.get(host, ())))
            route = Route(Forwarding.pool_of(owners[owner]), identity_fields=fields)
            if host[0] == "*":
                wildcards.append(replace(route, hosts=(host,)))
            else:
                exact[route].append(host)
    wildcards.sort(key=lambda route: -len(route.hosts[0]))
    return *(replace(route, hosts=tuple(hosts)) for route, hosts in exact.items()), *wildcards
