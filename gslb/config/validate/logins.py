"""Checks that the requests which can't log in need no login: a service's check, and `sign_in`.

Also checks that no route or limit relies on the user's identity, which is known only after them.
Only ``gslb check`` and ``gslb plan`` report this.
"""

import json
from collections.abc import Iterator, Mapping, Sequence
from urllib.parse import urlsplit

from gslb.balancer.routing.rewrite import canonical
from gslb.common.text import some_names
from gslb.config.compile.identity_fields import identity_fields
from gslb.config.files.source import RouteList, Source
from gslb.config.requests.table import RouteTable
from gslb.config.schema.cluster import ClusterFile
from gslb.config.schema.config import Config
from gslb.config.schema.region import BalancerSection, RegionFile
from gslb.config.schema.routes import RouteSection
from gslb.config.validate.reachability import passes_routes
from gslb.config.validate.zones import path_of
from gslb.health.checks.grpc import GrpcCheck
from gslb.health.checks.http import HttpCheck
from gslb.health.regions.probe_options import ProbeOptions
from gslb.health.services.probes import service_probe
from gslb.http.grpc import HEALTH_CHECK_PATH
from gslb.http.request import Request, host_name
from gslb.model import ForwardAuth, Plan, Route


def check_logins(
    main: Source[ClusterFile],
    regions: Sequence[Source[RegionFile]],
    config: Config,
    plan: Plan,
    tables: Mapping[str, RouteTable],
) -> None:
    """Report each check and each `sign_in` that would be asked to log in."""
    if not any(one.access.auth for each in config.balancers.values() for one in each.routes):
        return
    for name in config.services:
        _check_service(main, config, plan, tables, name)
    for routes in main.route_lists:
        names = sorted(tables.keys() & config.services[routes.service].regions)
        _check_sign_in(routes, names, plan, tables)
    for source in regions:
        for routes in source.route_lists:
            if not routes.service:
                _check_sign_in(routes, [source.region], plan, tables)
    _check_identity_fields(regions)


def _check_identity_fields(regions: Sequence[Source[RegionFile]]) -> None:
    """Report routes and limits that read a field with the user's identity, and so get the client's value."""
    found = {}  # the regions of a service share its routes
    for source in regions:
        if (balancer := source.balancer) is None:
            continue
        fields = identity_fields(balancer.routes, [one.match.hosts for one in balancer.routes])
        by_route = dict(zip(map(id, balancer.routes), fields, strict=True))
        for routes in source.route_lists:
            for index, route in enumerate(routes.routes):
                # A client's own Authorization is its credential, and so is worth reading.
                names = {canonical(name.encode()) for name in by_route[id(route)]}
                names.discard(b"authorization")
                for reader, name in _fields_read(route, balancer) if names else ():
                    if canonical(name.encode()) in names:
                        message = f"{reader} reads {name} before the login, as the client wrote it"
                        found[routes.document.file, routes.path_of(index), message] = (
                            routes.document
                        )
    for (_, path, message), document in found.items():
        document.add_at(path, message, "use something else: only servers get the verified field")


def _fields_read(route: RouteSection, balancer: BalancerSection) -> Iterator[tuple[str, str]]:
    """Yield what reads a header field of a route's requests before the login, and the field's name."""
    yield from (("`match`", one.name) for one in route.match.conditions if one.source == "header")
    named = {
        *route.limits,
        *(one for pool in route.pool_names for one in balancer.pools[pool].limits),
    }
    for name, limit in balancer.limits.items():
        kind, _, field = limit.key.partition(":")
        if kind == "header" and (name in named or limit.apply == "all"):
            yield f"the limit {name}", field


def _check_service(
    main: Source[ClusterFile],
    config: Config,
    plan: Plan,
    tables: Mapping[str, RouteTable],
    name: str,
) -> None:
    service = config.services[name]
    if service.check is None:
        return
    affected: dict[str, list[str]] = {}  # the regions, by remedy
    for region in plan.services[name].regions:
        if region.name not in tables or not passes_routes(service, config.regions[region.name]):
            continue
        probe = service_probe(plan.services[name], region, service.check, ProbeOptions(), "")
        request = _request_of(probe.check)
        if request is not None and (route := tables[region.name].login_route(request)):
            remedy = _open_route(request.path.decode(), route, of_service=bool(service.http))
            if request.path == b"/":
                remedy = "give it a path such as /health, and " + _open_route(
                    "/health", route, of_service=bool(service.http)
                )
            affected.setdefault(remedy, []).append(region.name)
    for remedy, names in affected.items():
        main.document.add_at(
            (*path_of(main.document, "services", name), "check"),
            f"it would reach no server in {some_names(names)}, because its path needs a login",
            remedy,
        )


def _request_of(check: object) -> Request | None:
    if isinstance(check, GrpcCheck):
        return _request("POST", check.authority, HEALTH_CHECK_PATH.decode())
    if isinstance(check, HttpCheck):
        return _request(check.method, check.host, check.path, check.headers)
    return None


def _request(method: str, host: str, target: str, fields: Sequence[str] = ()) -> Request:
    head = "\r\n".join((f"{method} {target} HTTP/1.1", *fields, "", ""))
    return Request(method.encode(), host.lower(), target.encode(), head.encode(), b"")


def _check_sign_in(
    routes: RouteList, regions: Sequence[str], plan: Plan, tables: Mapping[str, RouteTable]
) -> None:
    """Report each `sign_in` that is written in a list of routes, which `regions` have."""
    for index, (path, section) in enumerate(routes.as_written(), start=-bool(routes.http)):
        auth = section.access.auth
        if not isinstance(auth, ForwardAuth) or not auth.sign_in:
            continue
        hosts = routes.routes[index].match.hosts if index >= 0 else (routes.service,)
        for region, request in _sign_in_requests(auth.sign_in, hosts, regions, plan, tables):
            if route := tables[region].login_route(request):
                # The page to which the provider returns is beside it, as in oauth2-proxy.
                folder = request.path.decode().rpartition("/")[0]
                opened = f"{folder}/*" if folder else request.path.decode()
                pool = Route(auth.pool, route.hosts)
                routes.document.add_at(
                    (*path, "auth", "forward", "sign_in"),
                    f"nobody could sign in, because {auth.sign_in} needs a login itself",
                    _open_route(opened, pool, of_service=bool(routes.service)),
                )
                break


def _sign_in_requests(
    sign_in: str,
    hosts: Sequence[str],
    regions: Sequence[str],
    plan: Plan,
    tables: Mapping[str, RouteTable],
) -> Iterator[tuple[str, Request]]:
    """Yield each region that may get a request for `sign_in` from the visitors of `hosts`."""
    url = urlsplit(sign_in)
    if url.netloc:
        # Another site's page gets no route here, not even one for all hosts.
        hosts = (url.netloc.lower(),)
        service = plan.services.get(plan.service_of(host_name(hosts[0])))
        regions = sorted(tables.keys() & service.region_names) if service else ()
    target = url._replace(scheme="", netloc="", path=url.path or "/", fragment="").geturl()
    for region in regions:
        yield from ((region, _request("GET", host, target)) for host in hosts or ("",))


def _open_route(path: str, route: Route, *, of_service: bool) -> str:
    """Return the remedy: a route for `path` like `route`, but without a login."""
    host = "" if of_service or not route.hosts else f"host: {json.dumps(route.hosts[0])}, "
    pool = route.pools[0] if route.pools else "POOL"
    text = f"{{match: {{{host}path: {json.dumps(path)}}}, pool: {pool}, auth: none}}"
    return f"add this route before the others: {text}"
