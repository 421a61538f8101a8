"""The routes of a region as its workers apply them, for any request."""

import math
from collections.abc import Hashable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import cached_property
from itertools import takewhile
from urllib.parse import urlsplit

from gslb.balancer.routing.access import AccessControl, trusts_listener
from gslb.balancer.routing.rewrite import TargetRewrite
from gslb.balancer.routing.router import HostTable, Router
from gslb.common.reuse import once_per_object
from gslb.config.compile.balancer import compile_routes, default_routes
from gslb.config.compile.plan import balancer_services, compile_plan
from gslb.config.requests.outcome import Demands, Kind, RequestOutcome
from gslb.config.requests.path_index import PathIndex
from gslb.config.requests.paths import Paths
from gslb.config.requests.samples import Sample, find_sample
from gslb.config.schema.config import Config
from gslb.config.schema.match import Regex
from gslb.config.schema.pool import PoolSection
from gslb.config.schema.region import BalancerSection
from gslb.config.schema.routes import RouteSection, access_rule
from gslb.config.schema.service_routes import ImplicitRoute
from gslb.errors import HttpError
from gslb.http.request import Request
from gslb.model import Balancer, Listener, Plan, Region, Route, Service
from gslb.model.server_address import unix_path
from gslb.model.units import port_of, split_host_port


@dataclass(frozen=True, slots=True, eq=False)
class Website:
    """The hosts that match the same routes, such as a service and its aliases.

    Attributes:
        host: One of them. It is "" for the hosts that no route names.
        routes: The routes that name them, in order, as far as requests get. Those for all hosts
            count only if `host` is "".
        end: The position of the route that takes all their remaining requests, if any.
    """

    host: str
    routes: tuple[Route, ...]
    end: float


class RouteTable:
    """Tells what a region does with a request. Its routers are built when they are first needed.

    Attributes:
        balancer: The section in the region's file.
        routes: The compiled routes, in order. Those for one of `services` also match its aliases.
        access: The balancer's own `allow` and `deny`.
        hosts: The hosts that the routes name, and "" for any other.
    """

    def __init__(
        self,
        balancer: BalancerSection,
        region: Region,
        services: Mapping[str, Service],
        routes: tuple[Route, ...] = (),
    ) -> None:
        """`routes` is the result of `compile_routes`, if the caller has it."""
        self.balancer = balancer
        self.region = region
        routes = routes or compile_routes(balancer.routes, region, services)
        self.routes = routes or default_routes(balancer)
        self.access = access_rule(balancer.allow, balancer.deny)
        self.hosts = [*dict.fromkeys(host for one in self.routes for host in one.hosts), ""]
        self._services = services
        self._positions = {id(route): index for index, route in enumerate(self.routes)}
        # Each path of a section is a route of its own.
        self._sections = [one for one in balancer.routes for _ in one.match.path_patterns] or [
            ImplicitRoute.model_construct(pool=route.pool) for route in self.routes
        ]
        self._sites: dict[tuple[int, ...], Website] = {}
        self._site_by_host: dict[str, Website] = {}
        self._kinds: dict[Website, set[Kind]] = {}
        self._by_service: dict[Hashable, dict[str, tuple[str, ...]]] = {}

    # One request

    @cached_property
    def router(self) -> Router[Route]:
        return Router(self.routes, self.routes)

    @cached_property
    def access_control(self) -> AccessControl:
        return AccessControl(Balancer("", self.routes, {}, access=self.access), ())

    def outcome(self, request: Request, listener: Listener) -> RequestOutcome:
        """Return what a request gets. Its `listener` must be the name of this listener."""
        route = self.router.choose(request)
        if route is None or route.is_no_route:
            return RequestOutcome(None)

        control = self.access_control
        rules, closing = control.rules(route, request)
        rules = [one for one in rules if one.access.may_refuse]
        with_logins = [one for one in control.login_routes(route, request) if one.access.auth]
        unverified = (
            one
            for one in rules
            if one.access.requires_certificate
            and not (listener.client_ca and trusts_listener(one, request))
        )
        refused_by = closing or (route if route.refuses_all else next(unverified, None))
        guards = {id(one): one for one in (*rules, *with_logins, refused_by) if one is not None}
        demands = Demands.of(rules, listener, filter(None, (o.access.auth for o in with_logins)))
        path = "" if refused_by or not route.pools else server_path(route, request.path.decode())
        return RequestOutcome(route, tuple(guards.values()), demands, refused_by, path)

    def outcome_of(self, sample: Sample) -> RequestOutcome:
        return self.outcome(sample.request(), sample.listener)

    def other_route(self, sample: Sample, expected: Route | None) -> Route | None:
        """Return the route that gets a request, unless it is the expected one."""
        route = self.router.choose(sample.request())
        return None if route is expected else route or expected

    def login_route(self, request: Request) -> Route | None:
        """Return the route of a request if that needs a login."""
        route = self.router.choose(request)
        return route if route is not None and self.access_control.logins(route, request) else None

    # Routes and listeners

    def position(self, route: Route) -> int:
        return self._positions[id(route)]

    def section(self, route: Route) -> RouteSection:
        """Return a route as it is written, with the settings of its service."""
        return self._sections[self.position(route)]

    def written_paths(self, route: Route) -> list[Paths]:
        """Return the paths of a route, and the others of its `path` list."""
        return [
            Paths.matching(one.text) if isinstance(one, Regex) else Paths.of(Route(path=one))
            for one in self.section(route).match.path_patterns
        ]

    def servers(self, pools: Iterable[str]) -> set[Hashable]:
        """Return what identifies the servers of those of some pools that the region has."""
        sections = self.balancer.pools
        return {
            one for name in pools if name in sections for one in servers_of(name, sections[name])
        }

    def share_servers(self, route: Route, rule: Route) -> bool:
        """Return whether a route has a server of another. One without pools stands for all."""
        if not rule.pools or not set(route.pools).isdisjoint(rule.pools):
            return True
        return not self.servers(route.pools).isdisjoint(self.servers(rule.pools))

    @cached_property
    def has_guards(self) -> bool:
        """Whether any route has a guard."""
        return any(route.is_guard for route in self.routes)

    def guard_kinds(self, site: Website) -> set[Kind]:
        """Return the kinds of guards in a site's routes. A 404 for all the rest protects nothing."""
        if site not in self._kinds:
            policies = {route.access for route in site.routes}
            kinds = {kind for one in policies for kind in Demands.of_policy(one).kinds}
            if any(
                one.forbids_all or (one.refuses_all and not one.takes_any) for one in site.routes
            ):
                kinds.add("respond")
            self._kinds[site] = kinds
        return self._kinds[site]

    def listener_like(self, other: Listener) -> Listener | None:
        """Return the listener with the address or the name of another, or else the most open one."""
        return min(
            self.balancer.http_listeners(),
            key=lambda one: (
                one.address != other.address,
                one.name != other.name,
                one.requires_client_certificate,
            ),
            default=None,
        )

    @cached_property
    def listeners(self) -> list[Listener]:
        """The listeners that serve routes, but only one of those that treat requests alike."""
        serving = self.balancer.http_listeners()
        return list({listener_kind(one): one for one in reversed(serving)}.values())[::-1]

    @cached_property
    def public_listener(self) -> Listener | None:
        """The listener of the region's URL, which is never private."""
        serving = self.balancer.http_listeners()
        port = port_of(urlsplit(self.region.url))
        on_network = [one for one in serving if not unix_path(one.address)]
        at_port = [one for one in on_network if split_host_port(one.address)[1] == port]
        return next(iter(at_port or serving), None)

    # Hosts

    @cached_property
    def _host_table(self) -> HostTable:
        return HostTable([route.hosts for route in self.routes])

    @cached_property
    def _for_all_hosts(self) -> list[Route]:
        return [route for route in self.routes if not route.hosts]

    @cached_property
    def _index_for_all_hosts(self) -> PathIndex[Route]:
        return PathIndex((Paths.of(route), route) for route in self._for_all_hosts)

    @cached_property
    def _end(self) -> float:
        return self._first_catch_all(self._for_all_hosts)

    def _first_catch_all(self, routes: Iterable[Route]) -> float:
        return next((self.position(route) for route in routes if route.takes_any), math.inf)

    def site_of(self, host: str) -> Website:
        if host not in self._site_by_host:
            self._site_by_host[host] = self._find_site(host)
        return self._site_by_host[host]

    def _find_site(self, host: str) -> Website:
        table = self._host_table
        forms = filter(None, table.forms_of(host))
        key = tuple(sorted({position for form in forms for position in table.indexes[form]}))
        if key not in self._sites:
            routes = [self.routes[position] for position in key] or self._for_all_hosts
            end = min(self._first_catch_all(routes), self._end)
            # The URL of a region may match the routes of many services, which repeat each other.
            reached: dict[Hashable, Route] = {}
            for route in takewhile(lambda route: self.position(route) <= end, routes):
                reached.setdefault((route.path_label, route.methods, route.conditions), route)
            self._sites[key] = Website(host if key else "", tuple(reached.values()), end)
        return self._sites[key]

    @cached_property
    def sites(self) -> list[Website]:
        return list(dict.fromkeys(map(self.site_of, self.hosts)))

    @cached_property
    def sites_with_domains(self) -> set[Website]:
        """The named sites whose servers also take hosts that this node may not know."""
        names = (name for name, service in self._services.items() if service.takes_domains)
        return set(map(self.site_of, names)) - {self.site_of("")}

    def leaves_requests(self, site: Website) -> bool:
        """Return whether the routes for all hosts get some requests of a site."""
        return bool(self._for_all_hosts) and self.position(self._for_all_hosts[0]) <= site.end

    def routes_around(self, site: Website, others: Sequence[Route] = ()) -> list[Route]:
        """Return in order a site's routes, and those for all hosts that may overlap these or others.

        The remaining routes for all hosts do the same for each site, so nobody needs to look at
        them a thousand times.
        """
        if not site.host and not others:
            return list(site.routes)
        found = {self.position(route) for route in site.routes if route.hosts}
        if self.leaves_requests(site):
            near = [self.routes[position] for position in found]
            for paths in set(map(Paths.of, (*near, *others))):
                found.update(map(self.position, self._index_for_all_hosts.overlapping(paths)))
        return [self.routes[position] for position in sorted(found) if position <= site.end]

    def of_host(self, host: str) -> list[Route]:
        """Return all routes that match a host, in order."""
        return [self.routes[position] for position in self._host_table.matching(host)]

    # The ordinary requests of a route

    def matching(self, like: Route, host: str) -> Iterator[Route]:
        """Yield the routes that match the ordinary requests of a route, which may be of any region."""
        start = Sample(host, Listener("", name=like.listener))
        sample = find_sample(start, [Paths.of(like)], [like])
        for route in self.router.matching(sample.request(), sample.path) if sample else ():
            is_implied = all(one.follows_from(like.conditions) for one in route.conditions)
            if has_methods(route, like.methods) and is_implied:
                yield route
            if route.takes_any:
                return

    def route_for(self, like: Route, host: str) -> Route | None:
        """Return the first result of `matching`."""
        return next(self.matching(like, host), None)

    def pools_by_service(self, like: Route) -> Mapping[str, tuple[str, ...]]:
        """Return the pools of `route_for` for each service of this region that gets any."""
        key = like.path_label, like.methods, like.conditions
        if key not in self._by_service:
            routes = (
                (name, self.route_for(like, name))
                for name, service in self._services.items()
                if not service.home and self.region.name in service.region_names
            )
            self._by_service[key] = {name: one.pools for name, one in routes if one and one.pools}
        return self._by_service[key]


def route_tables(config: Config, plan: Plan) -> dict[str, RouteTable]:
    """Return the table of each region that has a balancer."""
    services = balancer_services(config, plan.regions, plan.services)
    routes = _routes_by_region(config)
    return {
        name: RouteTable(balancer, plan.regions[name], services, routes[name])
        for name, balancer in config.balancers.items()
    }


@once_per_object
def _routes_by_region(config: Config) -> dict[str, tuple[Route, ...]]:
    """A reload needs the tables three times. They aren't kept, since their indexes are large."""
    plan = compile_plan(config)
    services = balancer_services(config, plan.regions, plan.services)
    return {
        name: compile_routes(balancer.routes, plan.regions[name], services)
        for name, balancer in config.balancers.items()
    }


def servers_of(name: str, pool: PoolSection) -> set[Hashable]:
    """Return what identifies the servers of a pool. Its name stands for those that are added later."""
    servers: set[Hashable] = {name, *((one.host.lower(), one.port) for one in pool.servers)}
    if (found := pool.discovery) is not None:
        servers.add((found.name or found.kubernetes, found.port))
    return servers


def listener_kind(listener: Listener) -> Hashable:
    """Return the settings of a listener on which routes and guards depend."""
    return listener.name, listener.client_ca, listener.requires_client_certificate


def server_path(route: Route, path: str) -> str:
    """Return the path that a route sends to its servers, or "" if its rewrite refuses this one."""
    if route.rewrite is None:
        return path
    with suppress(HttpError):
        target = TargetRewrite(route.rewrite, route.path).of(path.encode())
        return target.decode("latin-1").partition("?")[0]
    return ""


def has_methods(route: Route, methods: Sequence[str]) -> bool:
    """Return whether a route matches all of some methods, of which none stands for any."""
    return not route.methods or (bool(methods) and set(methods) <= set(route.methods))
