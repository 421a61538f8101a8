"""The notes of ``gslb check`` about access that is probably more open than intended.

Here, a *rule* is a route that refuses some clients or all. To find its gaps, we make up a path that
it is meant to protect, and ask the proxy's router which routes match that. This finds the common
mistakes, but doesn't prove that there are no others.
"""

from collections.abc import Hashable, Iterator, Mapping
from dataclasses import replace
from functools import cached_property

from gslb.balancer.own_address import is_loopback
from gslb.balancer.routing.access import AccessControl
from gslb.balancer.routing.router import Router
from gslb.common.patterns import covering_globs
from gslb.common.text import some_names
from gslb.config.compile.balancer import compile_routes
from gslb.config.compile.plan import all_edges
from gslb.config.schema.config import Config
from gslb.config.schema.region import BalancerSection
from gslb.config.schema.routes import access_rule
from gslb.config.schema.service_routes import ServiceRoute
from gslb.http.request import Request
from gslb.model import UNIX, Balancer, Plan, Region, Route, Service
from gslb.model.listeners import ALL_NETWORKS
from gslb.model.regions import is_private
from gslb.model.units import split_host_port

_ANY_PATH = "/*"


def access_notes(config: Config, plan: Plan) -> Iterator[str]:
    """Yield all notes about access and buffering. Regions with the same mistake share one."""
    tables = {
        name: RouteTable(balancer, plan.regions[name], {})
        for name, balancer in config.balancers.items()
    }
    affected: dict[str, set[str]] = {}
    for region, table in tables.items():
        for host in table.hosts:
            for note in (*_note_bare_paths(table, host), *_note_earlier_routes(table, host)):
                affected.setdefault(note, set()).add(region)
    for name, service in config.services.items():
        own = {region: tables[region] for region in service.regions if region in tables}
        for note in (*_note_unprotected_regions(own, name), *_note_buffering(config, own, name)):
            affected.setdefault(note, set()).add(name)
    for owner, note in _note_proxy_protocol(config):
        affected.setdefault(note, set()).add(owner)
    yield from (f"{some_names(names)}: {note}" for note, names in affected.items())

    if config.state.redis and config.state.require_signatures and not config.secrets.cluster:
        yield (
            "without secrets.cluster, anyone who can write to Redis can steer your clients. Add a "
            "key (see docs/concepts/state.md#signatures), or write `require_signatures: false` in "
            "`state`"
        )
    if config.secrets.cluster and not config.state.require_signatures:
        yield (
            "despite secrets.cluster, nodes accept unsigned reports. Remove `require_signatures: "
            "false` from `state` once all nodes have the key"
        )


class RouteTable:
    """The routes of a region. Those for one of `services` also match its aliases.

    Attributes:
        access: The balancer's own `allow` and `deny`.
        hosts: The hosts that the routes name, and "" for any other.
    """

    def __init__(
        self, balancer: BalancerSection, region: Region, services: Mapping[str, Service]
    ) -> None:
        routes = compile_routes(balancer.routes, region, services)
        self._routes = routes or tuple(Route(pool) for pool in balancer.pools)
        # The routes of services come first, and each path is a route of its own.
        of_services = (one for one in balancer.routes if isinstance(one, ServiceRoute))
        count = sum(len(one.match.path_patterns) for one in of_services)
        self._of_services = set(map(id, routes[:count]))
        self.access = access_rule(balancer.allow, balancer.deny)
        self.hosts = sorted({"", *(host for route in routes for host in route.hosts)})
        unconditional = [replace(route, methods=(), conditions=()) for route in self._routes]
        self._router = Router(unconditional, range(len(unconditional)))
        self._services = [
            name
            for name, one in services.items()
            if not one.home and region.name in one.region_names
        ]
        self._by_service: dict[Hashable, dict[str, tuple[str, ...]]] = {}

    def of_host(self, host: str) -> list[Route]:
        """Return the routes for a host, in order."""
        return [self._routes[index] for index in sorted(self._router.of_host(host))]

    def is_of_service(self, route: Route) -> bool:
        """Return whether one of its routes is written in a service, and not in the region's file."""
        return id(route) in self._of_services

    def rules(self, host: str) -> list[Route]:
        """Return the rules for a host. A last route that refuses all the rest protects nothing."""
        return [
            route
            for route in self.of_host(host)
            if route.is_restricted and not (route.refuses_all and route.takes_any)
        ]

    def open_routes(self, rule: Route, host: str, path: str) -> Iterator[Route]:
        """Yield the routes that pass requests for a path to servers, without such a restriction.

        Only requests with the rule's methods and conditions count. A route for another listener is
        an intended exception.
        """
        for route in self._matching(rule, host, path):
            if route.pools and not _restricts_like(route, rule):
                yield route
            if _covers(route, rule):
                return

    def route_for(self, sample: Route, host: str) -> Route | None:
        """Return the route that gets the ordinary requests of a route, which may be of any region."""
        routes = self._matching(sample, host, _example(sample))
        return next((route for route in routes if _covers(route, sample)), None)

    def pools_by_service(self, sample: Route) -> Mapping[str, tuple[str, ...]]:
        """Return the pools of `route_for` for each service of this region that gets any."""
        key = sample.path_label, sample.methods, sample.conditions
        if key not in self._by_service:
            routes = ((name, self.route_for(sample, name)) for name in self._services)
            self._by_service[key] = {name: one.pools for name, one in routes if one and one.pools}
        return self._by_service[key]

    def login_route(self, request: Request) -> Route | None:
        """Return the route of a request if that needs a login, as the proxy would decide it."""
        router, control = self._proxy
        route = router.choose(request)
        return route if route is not None and control.logins(route, request) else None

    @cached_property
    def _proxy(self) -> tuple[Router[Route], AccessControl]:
        routes = self._routes
        return Router(routes, routes), AccessControl(Balancer("", routes, {}), ())

    def _matching(self, rule: Route, host: str, path: str) -> Iterator[Route]:
        request = Request(b"GET", host, path.encode(), b"", b"")
        indexes = set(self._router.matching(request, path))
        if rule.pattern:  # the example of a regular expression may not match it
            of_host = self._router.of_host(host)
            indexes.update(one for one in of_host if self._routes[one].pattern == rule.pattern)

        for route in (self._routes[index] for index in sorted(indexes)):
            if route.listener not in ("", rule.listener):
                continue
            if route.methods and rule.methods and set(route.methods).isdisjoint(rule.methods):
                continue
            yield route


def route_tables(config: Config, plan: Plan) -> dict[str, RouteTable]:
    """Return the table of each region that has a balancer."""
    return {
        name: RouteTable(balancer, plan.regions[name], plan.services)
        for name, balancer in config.balancers.items()
    }


def _note_buffering(config: Config, tables: Mapping[str, RouteTable], host: str) -> Iterator[str]:
    """Note uploads that only some regions stream. A region also buffers those that it forwards."""

    def streams(region: str, route: Route | None) -> bool:
        if route is None or not route.pools:
            return True
        return config.balancers[region].buffering(route.buffer, route.pools[0]).streams_uploads

    streamed = {
        describe_route(route): route
        for region, table in tables.items()
        for route in table.of_host(host)
        if route.pools and not route.stays_in_region and streams(region, route)
    }
    for requests, route in streamed.items():
        if names := [one for one in tables if not streams(one, tables[one].route_for(route, host))]:
            yield (
                f"uploads for {requests} are streamed, but buffered in {some_names(names)}, where "
                "a stream would stall. Give this route the same `buffer` in all regions"
            )


def _restricts_like(route: Route, rule: Route) -> bool:
    """Return whether a route has a restriction that may be meant to replace that of a rule."""
    if route is rule or route.access.may_replace(rule.access):
        return True
    return not rule.is_restricted and bool(route.limits)


def _covers(route: Route, rule: Route) -> bool:
    """Return whether a route's methods and conditions hold whenever those of the rule do."""
    methods = not route.methods or (rule.methods and set(rule.methods) <= set(route.methods))
    return bool(methods) and set(route.conditions) <= set(rule.conditions)


def _glob(route: Route) -> str:
    """Return a route's path, or a glob that resembles its regular expression."""
    glob = min(covering_globs(route.pattern)) if route.pattern else route.path_label
    return "/" + glob.removeprefix("/")


def _example(route: Route) -> str:
    """Return a path that a route matches, and that a more specific one is unlikely to."""
    return _glob(route).replace("*", "~")


def _may_share_servers(route: Route, rule: Route) -> bool:
    return not rule.pools or not set(route.pools).isdisjoint(rule.pools)


def _note_bare_paths(table: RouteTable, host: str) -> Iterator[str]:
    """Note a restricted `/admin/*` beside an open `/admin`."""
    rules = table.rules(host)
    restricted = {rule.path for rule in rules}
    for rule in rules:
        bare = rule.path.removesuffix("/*")
        if not bare or bare in restricted:
            continue
        for route in table.open_routes(rule, host, bare):
            if route.path != bare and not route.conditions and _may_share_servers(route, rule):
                yield (
                    f"{rule.path} is restricted, but {bare} is open. Write "
                    f"`path: [{bare}, {rule.path}]`, or give {bare} a route of its own"
                )


def _note_earlier_routes(table: RouteTable, host: str) -> Iterator[str]:
    """Note open routes that take the requests of a later rule, if a client wants them to."""
    # A route such as `/**.php` also matches below `/admin/`.
    endings = sorted({_example(one) for one in table.of_host(host) if _glob(one).startswith("/*")})
    bypassed: dict[tuple[str, str], set[str]] = {}  # by the earlier route and the remedy
    limited = [one for one in table.of_host(host) if one.limits and not one.takes_any]
    for rule in (*table.rules(host), *limited):
        if any(condition.source != "listener" for condition in rule.conditions):
            continue  # it depends on what clients send anyway
        paths = [_example(rule)]
        if rule.path.endswith("/*"):
            paths += [rule.path.removesuffix("/*") + ending for ending in endings]
        for route in (one for path in paths for one in table.open_routes(rule, host, path)):
            # A route with conditions often leads to a copy of the application, such as a canary.
            is_same_application = route.conditional or _may_share_servers(route, rule)
            if is_same_application and not _is_exception(route, rule):
                remedy = (
                    "Put the restricted route before it. If this is an exception, write the paths "
                    "that it opens in its `path`"
                )
                if table.is_of_service(route) and not table.is_of_service(rule):
                    remedy = "Move the restricted route to that service's `http.routes`"
                bypassed.setdefault((describe_route(route), remedy), set()).add(rule.path_label)
    for (earlier, remedy), restricted in bypassed.items():
        yield (
            f"any client can bypass the restriction of {some_names(restricted)}, because the route "
            f"for {earlier} comes first. {remedy}"
        )


def _is_exception(route: Route, rule: Route) -> bool:
    """Return whether an open route names a part of what a rule protects, and so is meant to."""
    if rule.path_label == _ANY_PATH:
        return bool(route.path or route.pattern) or route.hosts not in ((), rule.hosts)
    start = _glob(rule).partition("*")[0]
    return route.path_label != _ANY_PATH and _glob(route).startswith(start)


def describe_route(route: Route) -> str:
    """Return what a route matches, such as "GET /api/* with the header origin"."""
    parts = ",".join(route.methods), ",".join(route.hosts), route.path_label
    conditions = (f"with the {one.source} {one.name}" for one in route.conditions)
    return " ".join(filter(None, (*parts, *conditions)))


def _note_unprotected_regions(tables: dict[str, RouteTable], host: str) -> Iterator[str]:
    """Note rules that only some regions of a service have. Clients can choose their region."""
    remedy = (
        "so clients that other regions refuse are served there. Add the same restriction, or "
        '`allow: [0.0.0.0/0, "::/0"]` if this is intended'
    )
    rules = {
        (rule.path_label, rule.methods, rule.conditions): rule
        for table in tables.values()
        for rule in table.rules(host)
        if _is_enforced(table, rule, host)
    }
    has_lists = any(table.access for table in tables.values())
    has_allow = any(table.access and table.access.allow is not None for table in tables.values())
    regions_by_gap: dict[str, list[str]] = {}
    for region, table in tables.items():
        if table.access and table.access.allow is not None:
            continue
        paths = {rule.path_label for rule in rules.values() if not _is_enforced(table, rule, host)}
        if paths:
            regions_by_gap.setdefault(f"nothing restricts {some_names(paths)}", []).append(region)
        is_open = any(route.pools and not route.is_restricted for route in table.of_host(host))
        if has_lists and is_open and not table.access:
            regions_by_gap.setdefault("the balancer has no `allow` or `deny`", []).append(region)
        elif has_allow and is_open:
            regions_by_gap.setdefault("the balancer has no `allow`", []).append(region)
    for gap, regions in regions_by_gap.items():
        yield f"{gap} in {some_names(regions)}, {remedy}"


def _is_enforced(table: RouteTable, rule: Route, host: str) -> bool:
    """Return whether a region restricts the ordinary requests of a rule, or doesn't serve them."""
    routes = table.open_routes(rule, host, _example(rule))
    return not any(_covers(route, rule) for route in routes)


def _note_proxy_protocol(config: Config) -> Iterator[tuple[str, str]]:
    """Yield the owner and a note for each public listener that accepts anyone's PROXY header."""
    owners = [(name, balancer.listen) for name, balancer in config.balancers.items()]
    owners += [("the front door", edge.frontdoor.listen) for edge in all_edges(config)]
    for owner, listeners in owners:
        for listener in listeners:
            if listener.proxy_networks != ALL_NETWORKS or listener.address.startswith(UNIX):
                continue
            host, _ = split_host_port(listener.address)
            if is_loopback(host) or is_private(host):
                continue
            everyone = '["::/0"]' if ":" in host else "[0.0.0.0/0]"
            note = (
                f"anyone who reaches {listener.address} can claim any client address. List the "
                f"networks of your proxies in `proxy_protocol`, or only {everyone} if a firewall "
                "keeps others out"
            )
            yield owner, note
