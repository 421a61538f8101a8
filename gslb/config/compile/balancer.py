"""Compiles a region's `Balancer`: routes, pools, limits and timeouts."""

from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace
from functools import partial
from http import HTTPStatus
from itertools import chain
from typing import Any

from gslb.common.reuse import once_per_object
from gslb.config.compile.identity_fields import identity_fields
from gslb.config.compile.region_failover import compile_region_failover
from gslb.config.compile.region_names import authorities
from gslb.config.files.zone_names import domains_of, hosts_matching
from gslb.config.schema.config import Config
from gslb.config.schema.match import Regex
from gslb.config.schema.pool import PoolSection
from gslb.config.schema.region import BalancerSection
from gslb.config.schema.routes import RouteSection, access_rule
from gslb.config.schema.service_routes import NoRoute, ServiceRoute
from gslb.model import (
    Balancer,
    ConcurrencyLimit,
    Limits,
    NetworkSet,
    Pool,
    RateLimit,
    Redirect,
    Region,
    Respond,
    Route,
    Service,
    SessionCookie,
    Split,
    Sticky,
    Timeouts,
)
from gslb.model.routes import ErrorPage

_NO_ROUTE_PAGE = ErrorPage(b"text/plain; charset=utf-8", b"no route matches this request\n")
_NO_ROUTE_FIELDS = ("X-Gslb-Error", "no_route"), ("Cache-Control", "no-store")


def compile_balancer(
    balancer: BalancerSection,
    region: Region,
    services: Mapping[str, Service],
    region_ca: str = "",
    untrusting: Collection[str] = frozenset(),
) -> Balancer:
    """Compile the proxy of a region's nodes.

    Args:
        balancer: The ``balancer`` section of the region's file.
        region: The region.
        services: All services, by name.
        region_ca: The CA file for verifying other regions, or "" for the system's CAs.
        untrusting: The regions that can't verify the signed address of a client.
    """
    routes = compile_routes(balancer.routes, region, services) or default_routes(balancer)
    schemes = _client_schemes(balancer, region, routes)
    pools = {
        name: replace(_compile_pool(name, pool), client_scheme=schemes.get(name))
        for name, pool in balancer.pools.items()
    }
    forwards = any(pool.sticky is not None and pool.sticky.forward for pool in pools.values())
    return Balancer(
        region=region.name,
        routes=routes,
        pools=pools,
        timeouts=balancer.timeouts,
        buffers=balancer.buffers,
        trusted_proxies=balancer.trusted_proxies,
        real_ip_header=balancer.real_ip_header.lower(),
        trust_forwarded_host=balancer.trust_forwarded_host,
        client_connections=balancer.client_connections or 0,
        upgrades=balancer.upgrades,
        limits=_compile_limits(balancer),
        region_failover=compile_region_failover(
            balancer.region_failover,
            region,
            services,
            routes,
            sessions=forwards,
            ca=region_ca,
            http2=balancer.has_http2,
            untrusting=untrusting,
        ),
        access=access_rule(balancer.allow, balancer.deny),
        body_bytes_max=balancer.body_bytes_max,
        response_fields=balancer.response_headers.rule() if balancer.response_headers else None,
        listener_names={listener.address: listener.name for listener in balancer.listen},
        error_pages={int(status): page for status, page in balancer.error_pages.items()},
        tcp_pools=tuple(listener.pool for listener in balancer.listen if listener.pool),
    )


def _client_schemes(
    balancer: BalancerSection, region: Region, routes: Sequence[Route]
) -> dict[str, str]:
    """Return the scheme of the clients of each HTTP pool: https, if any of them can use it."""
    tls_names = {listener.name for listener in balancer.listen if listener.is_https}
    # Without a listener for it, a proxy in front of the node terminates TLS.
    has_tls = bool(tls_names) or region.url.startswith("https:")
    schemes: dict[str, str] = {}
    for route in routes:
        uses_tls = route.listener in tls_names if route.listener and tls_names else has_tls
        for pool in set(route.used_pools) - balancer.tcp_pools:
            schemes[pool] = "https" if uses_tls else schemes.get(pool, "http")
    return schemes


def default_routes(balancer: BalancerSection) -> tuple[Route, ...]:
    """Return the routes of a balancer that has none written: one, if it has a pool for HTTP."""
    return tuple(Route(pool) for pool in balancer.pools if pool not in balancer.tcp_pools)


def compile_routes(
    sections: Sequence[RouteSection],
    region: Region,
    services: Mapping[str, Service],
) -> tuple[Route, ...]:
    """Compile routes into one `Route` for each of their paths.

    If a host is a service, the route also matches the service's aliases and the hosts to which the
    front door redirects its clients. For a service with `http`, only its own routes do.

    The regions of one configuration share their equal routes, and so do repeated calls.
    """
    own_hosts = service_hosts(sections, region, services)
    # For each host in the region's file, the services whose names it matches.
    matched: dict[str, list[Service]] = {
        host: []
        for one in sections
        if not isinstance(one, ServiceRoute)
        for host in one.match.hosts
    }
    for name, service in services.items() if matched else ():
        for host in (hosts_matching(name) - {"*"}) & matched.keys():
            if region in service.regions and name not in own_hosts:
                matched[host].append(service)

    hosts_by_section = []
    for section in sections:
        hosts = []
        for host in section.match.hosts:
            hosts.append(host)
            if not isinstance(section, ServiceRoute):
                for service in matched[host]:
                    hosts += [*authorities(service, region, services), *service.aliases]
            elif host == section.service:
                hosts += own_hosts[host]
        hosts_by_section.append(tuple(dict.fromkeys(hosts)))

    identities = identity_fields(sections, hosts_by_section)
    compiled = map(compile_route, sections, hosts_by_section, identities, strict=True)
    return tuple(chain.from_iterable(compiled))


def service_hosts(
    sections: Sequence[RouteSection], region: Region, services: Mapping[str, Service]
) -> dict[str, tuple[str, ...]]:
    """Return the other hosts of each service with `http`: its aliases, and URLs that only it has."""
    names = {section.service for section in sections if isinstance(section, ServiceRoute)}
    urls = {
        name: authorities(service, region, services)
        for name, service in (services.items() if names else ())
        if region.name in service.region_names and not service.home
        if name in names or not service.tcp_pool
    }
    users = Counter(host for hosts in urls.values() for host in hosts)
    hosts: dict[str, tuple[str, ...]] = dict.fromkeys(names, ())
    for name in names & urls.keys():
        hosts[name] = *(host for host in urls[name] if users[host] == 1), *services[name].aliases
    return hosts


@once_per_object
def compile_route(
    route: RouteSection, hosts: tuple[str, ...], identity: tuple[str, ...]
) -> list[Route]:
    """Return a Route for each path, with these `hosts` and these `identity_fields`."""
    match = route.match
    for_path = partial(
        Route,
        pool=route.pool or "",
        hosts=hosts,
        methods=match.method or (),
        conditions=match.conditions,
        action=_compile_action(route),
        rewrite=None if route.rewrite is None else route.rewrite.rule(),
        forward_host=route.host or "",
        request_fields=route.request_edits,
        response_fields=route.response_edits,
        mirror=route.mirror,
        limits=route.limits,
        compression=route.compression,
        access=route.access,
        timeouts=route.timeouts,
        body_bytes_max=route.body_bytes_max,
        buffer=route.buffer,
        region_retry=route.region_retry,
        rewrite_location=route.rewrite_location,
        cors=None if route.cors is None else route.cors.rule(),
        error_pages=tuple((int(status), page) for status, page in route.error_pages.items()),
        identity_fields=identity,
        is_no_route=isinstance(route, NoRoute),
        is_for_streams=_is_for_streams(route),
    )
    return [
        for_path(pattern=path.text) if isinstance(path, Regex) else for_path(path=path)
        for path in match.paths
    ] or [for_path()]


def _is_for_streams(route: RouteSection) -> bool:
    """Whether a route itself allows long pauses within a response, which only a stream needs.

    A slow call needs `first_byte` and `slow`, too, so these say nothing. Neither do the timeouts of
    a service, a pool or the balancer, which also apply to their unary calls.
    """
    return "timeouts" in route.model_fields_set and route.timeouts.idle_s > Timeouts().idle_s


def _compile_action(route: RouteSection) -> Split | Redirect | Respond | None:
    """Return a route's action, unless it uses a single pool."""
    if route.pools is not None:
        weights = tuple((name, weight) for name, weight in route.pools.items() if weight)
        unweighted = tuple(name for name, weight in route.pools.items() if not weight)
        return Split(weights, "" if route.by == "request" else route.by, unweighted)
    if route.redirect is not None:
        return route.redirect.rule()
    if isinstance(route, NoRoute):
        page = route.error_pages.get("404", _NO_ROUTE_PAGE)
        return Respond(
            HTTPStatus.NOT_FOUND.value, page.body, page.content_type.decode(), _NO_ROUTE_FIELDS
        )
    return None if route.respond is None else route.respond.rule()


def _compile_limits(balancer: BalancerSection) -> Limits:
    limits = {name: section.rule(name) for name, section in balancer.limits.items()}
    return Limits(
        rates={name: limit for name, limit in limits.items() if isinstance(limit, RateLimit)},
        concurrency={
            name: limit for name, limit in limits.items() if isinstance(limit, ConcurrencyLimit)
        },
        for_all=tuple(name for name, section in balancer.limits.items() if section.apply == "all"),
        exempt={
            name: NetworkSet.of(section.exempt)
            for name, section in balancer.limits.items()
            if section.exempt
        },
    )


def _compile_pool(name: str, pool: PoolSection) -> Pool:
    """Compile a pool. The keys of the section are the fields of `Pool`."""
    converted: dict[str, Any] = {
        "servers": tuple(server.rule() for server in pool.servers),
        "sticky": _compile_sticky(name, pool),
        "proxy_protocol": pool.proxy_protocol or "",
    }
    if pool.role:
        converted |= {"panic": "fail", "close_on_down": True}
    if pool.single_active:
        converted |= {"close_on_down": True}
    fields = dict(pool) | converted
    del fields["virtual_hosts"]  # only `gslb check` and the previews need it
    return Pool(name=name, **fields)


def _compile_sticky(name: str, pool: PoolSection) -> Sticky | None:
    """Return a pool's sticky sessions, with the name of the session cookie filled in.

    The cookie is named after the pool if it has no configured name, or if that name would replace
    the application's cookie from which sessions are learned.
    """
    sticky = pool.sticky
    if sticky is None or (sticky.name and sticky.by != f"learned:{sticky.name}"):
        return sticky
    return replace(sticky, name=f"gslb-{name}")


def session_cookies(config: Config) -> dict[str, tuple[SessionCookie, ...]]:
    """Return the session cookies that the front door receives, by service.

    These are the cookies of the service's regions whose domain includes one of its names.
    """
    # By region and domain. The numbers keep the order of the pools.
    by_domain: dict[tuple[str, str], dict[int, SessionCookie]] = {}
    for region, balancer in config.balancers.items():
        for position, (name, pool) in enumerate(balancer.pools.items()):
            sticky = _compile_sticky(name, pool)
            if sticky is not None and sticky.sets_cookie and sticky.domain:
                cookie = SessionCookie(sticky.name, name, sticky.failback_s, sticky.ttl_s)
                by_domain.setdefault((region, sticky.domain), {})[position] = cookie

    cookies: dict[str, dict[SessionCookie, None]] = {}
    for service, section in config.services.items() if by_domain else ():
        domains = {one for host in (service, *section.aliases) for one in domains_of(host)}
        for region in section.regions:
            found = (item for one in domains for item in by_domain.get((region, one), {}).items())
            for _, cookie in sorted(found):
                cookies.setdefault(service, {})[cookie] = None
    return {service: tuple(unique) for service, unique in cookies.items()}
