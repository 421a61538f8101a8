"""Finds the requests that get around a guard, because they take another route.

A guard protects certain paths of certain servers. There are three ways around it:

- An earlier route takes requests that the guard matches, or it matches only some listeners or clients,
  or it has `/admin/*` but not `/admin` (`ways_within_hosts`).
- Another route or a TCP listener delivers the same paths to the same servers, for another host or by
  a rewrite (servers.py).
- Another region of the service lacks the guard (`region_ways`).

A route that names a part of the guard's paths on the same host, such as `/admin/login` before
`/admin/*`, is an exception that the operator has written, and no way around it.
"""

from collections.abc import Callable, Hashable, Iterable, Iterator, Mapping
from dataclasses import replace
from itertools import chain, permutations, product
from typing import Literal, NamedTuple

from gslb.config.requests.differences import (
    RequestDifference,
    Side,
    differences,
    effect_of,
    match_of,
)
from gslb.config.requests.outcome import Demands, Kind, RequestOutcome
from gslb.config.requests.path_index import PathIndex
from gslb.config.requests.paths import ANY_PATH, Paths
from gslb.config.requests.samples import Sample, find_sample
from gslb.config.requests.table import RouteTable, Website, listener_kind, server_path
from gslb.config.schema.config import Config
from gslb.config.schema.routes import RouteSection
from gslb.model import Listener, Route

ALL_PATHS = "/*"


class HostGuard(NamedTuple):
    """A guard on one host.

    Attributes:
        route: The route that has it, or None if the balancer or a listener has it.
        label: Its name in `may_bypass`.
        tcp_listener: The one that has it, if that is a TCP listener which requires a certificate.
    """

    table: RouteTable
    host: str
    route: Route | None
    label: str = ALL_PATHS
    tcp_listener: Listener | None = None

    @property
    def path(self) -> str:
        """The paths that it covers, as they are written."""
        return self.route.path_label if self.route else ALL_PATHS

    @classmethod
    def of(cls, table: RouteTable, site: Website, route: Route) -> HostGuard:
        """If the site's catch-all route demands as much, this is just the guard of the whole site."""
        last = site.routes[-1]
        is_general = last.takes_any and not route.refuses_all and not lacking(last, route)
        return cls(table, site.host, route, ALL_PATHS if is_general else route.path_label)


class Way(NamedTuple):
    """A request that gets around a guard, or around a limit (limits.py).

    Attributes:
        table: That of the region which serves it.
        route: The route that it takes, or None if it uses a TCP listener.
        lifted: The kinds of guards that it avoids.
        pool: The pool that it reaches.
        guarded_pools: Those that the guard protects, if the way ends at one of their servers.
    """

    kind: Literal[
        "order", "listener", "client", "bare", "host", "rewrite", "tcp", "region", "limit"
    ]
    table: RouteTable
    sample: Sample
    route: Route | None
    guard: HostGuard
    lifted: set[Kind]
    pool: str
    guarded_pools: tuple[str, ...] = ()


def lacking(route: Route, guard: Route) -> set[Kind]:
    """Return the kinds of guards that one route has, and that another's own don't make up for."""
    if guard.refuses_all:
        return {"respond"}
    return Demands.of_policy(route.access).lacks(Demands.of_policy(guard.access))


def depends_on_fields(route: Route) -> bool:
    """Return whether clients choose if a route matches, by their headers or their query."""
    return any(condition.is_field for condition in route.conditions)


def route_without_fields(table: RouteTable, host: str, guard: Route) -> Route | None:
    """Return the route of the clients that don't send what a guard depends on, unless it is a 4xx."""
    if not depends_on_fields(guard):
        return None
    conditions = tuple(one for one in guard.conditions if not one.is_field)
    other = table.route_for(replace(guard, conditions=conditions), host)
    return None if other is None or other.refuses_all else other


def is_exception(route: Route, guard: Route, paths: Paths, guarded: Paths) -> bool:
    """Return whether a route of the guard's host names paths that it is meant to open.

    With the same paths, its method, listener or client make it one. A header does only before a fixed
    response, which has no other way to admit anybody. Otherwise it is a canary that lacks the guard.
    """
    if not guarded.includes(paths):
        return False
    return not paths.includes(guarded) or guard.refuses_all or not depends_on_fields(route)


def waived(section: RouteSection, paths: Paths, label: str, guarded: Paths) -> set[Kind]:
    """Return the kinds of guards that a route does without on purpose, as with `auth: none`.

    That doesn't count for a path which the guard singles out, unless the route names it, too.
    """
    if label != ALL_PATHS and (paths == ANY_PATH or not guarded.includes(paths)):
        return set()
    kinds: set[Kind] = set()
    if section.auth is not None and section.auth.rule() is None:
        kinds.add("auth")
    if section.client_certificate == "optional":
        kinds.add("client_certificate")
    return kinds


def _unless_intended(way: Way) -> Way | None:
    """Return a way without the guards that its route declares it needn't have, unless none is left."""
    assert way.route is not None
    section, guard = way.table.section(way.route), way.guard
    guarded = Paths.of(guard.route) if guard.route else ANY_PATH
    lifted = way.lifted - waived(section, Paths.of(way.route), guard.label, guarded)
    return way._replace(lifted=lifted) if lifted and guard.label not in section.may_bypass else None


# Routes that come first


def taken_requests(
    table: RouteTable, is_lost: Callable[[Route, Route], bool], is_rule: Callable[[Route], bool]
) -> Iterator[tuple[Website, Route, Route, Sample]]:
    """Yield each rule that an earlier route to a pool takes requests from, that route, and a request.

    Args:
        table: The routes.
        is_lost: Whether it matters that the first of two routes takes requests of the second.
        is_rule: Whether a route is meant to get all requests that it matches.
    """
    for site in table.sites if any(map(is_rule, table.routes)) else ():
        routes = table.routes_around(site)
        index = PathIndex((Paths.of(route), route) for route in routes if route.pools)
        for rule in routes:
            if not is_rule(rule) or depends_on_fields(rule):  # clients can avoid that one anyway
                continue
            for route in index.overlapping(Paths.of(rule)):
                # Two routes for all hosts are compared only once, for the other hosts.
                is_here = not site.host or route.hosts or rule.hosts
                is_first = table.position(route) < table.position(rule)
                if not (is_here and is_first and is_lost(route, rule)):
                    continue
                if sample := _taken_request(table, site, route, rule):
                    yield site, rule, route, sample


def _taken_request(table: RouteTable, site: Website, route: Route, rule: Route) -> Sample | None:
    paths = Paths.of(route), Paths.of(rule)
    if is_exception(route, rule, *paths):
        return None
    # A route with other hosts and other pools is that of another application, unless it is a canary.
    own, guarded = set(route.hosts), set(rule.hosts)
    has_other_hosts = own and not (guarded and guarded <= own)
    is_canary = route.conditional and (not guarded or own <= guarded)
    if has_other_hosts and not is_canary and set(route.pools).isdisjoint(rule.pools):
        return None
    samples = (
        find_sample(
            Sample(site.host, listener),
            paths,
            [route, rule],
            lambda sample: table.other_route(sample, route),
        )
        for listener in table.listeners
        if {route.listener, rule.listener} <= {"", listener.name}
    )
    return next(filter(None, samples), None)


def ways_within_hosts(table: RouteTable) -> Iterator[Way]:
    """Find the requests for a guard's own host and path that avoid it, unless that is intended."""
    ways = chain(_earlier_ways(table), _unmatched_ways(table), _bare_ways(table))
    return filter(None, map(_unless_intended, ways))


def _earlier_ways(table: RouteTable) -> Iterator[Way]:
    """Find the routes that take the requests of a later guard, whichever servers they have."""
    taken = taken_requests(
        table, lambda route, rule: bool(lacking(route, rule)), lambda route: route.is_guard
    )
    for site, rule, route, sample in taken:
        guard = HostGuard.of(table, site, rule)
        yield Way(
            "order", table, sample, route, guard, _avoided(table, sample, rule), route.pools[0]
        )


def _avoided(table: RouteTable, sample: Sample, rule: Route) -> set[Kind]:
    """Return the kinds of a route's guards that a request avoids."""
    expected = RequestOutcome(rule, (rule,), Demands.of_policy(rule.access, sample.listener))
    if rule.refuses_all:
        expected = replace(expected, refused_by=rule)
    return table.outcome_of(sample).lifts(expected, table.access)


def _unmatched_ways(table: RouteTable) -> Iterator[Way]:
    """Find the paths that need a guard at one listener or from some clients, and otherwise nothing.

    Of the guards for one listener, only a certificate counts. It needs a listener that asks for it,
    so naming that one doesn't say that the rest is meant to be open.
    """
    for site in table.sites if table.has_guards else ():
        rules = (
            one
            for one in site.routes
            if (one.listener and one.access.requires_certificate) or (one.client and one.is_guard)
        )
        for rule, listener in product(rules, table.listeners):
            if rule.listener not in ("", listener.name) and not rule.access.requires_certificate:
                continue
            sample = find_sample(Sample(site.host, listener), [Paths.of(rule)], [rule])
            outcome = sample and table.outcome_of(sample := sample._replace(client=""))
            if not (sample and outcome and outcome.route and outcome.server_path):
                continue
            pools = [pool for pool in outcome.route.pools if pool in rule.pools]
            if pools and not outcome.demands.within(table.access).kinds - {"deny"}:
                guard, lifted = HostGuard.of(table, site, rule), lacking(Route(), rule)
                kind: Literal["client", "listener"] = "client" if rule.client else "listener"
                yield Way(kind, table, sample, outcome.route, guard, lifted, pools[0])


def path_above(path: str) -> str:
    """Return `/admin` for `/admin/*` and `/admin/**`, and any other path as it is."""
    return path.removesuffix("/**" if path.endswith("/**") else "/*")


def _bare_ways(table: RouteTable) -> Iterator[Way]:
    """Find an `/admin` that no route names, and that reaches the servers of a guarded `/admin/*`.

    Its label is `/admin`, so that declaring it opens no way to the paths below.
    """
    for site in table.sites if table.has_guards else ():
        for rule in table.routes_around(site):
            bare = path_above(rule.path)
            if bare in ("", rule.path) or bare.endswith("*") or not rule.is_guard:
                continue
            if depends_on_fields(rule) or rule.client:  # other requests pass that one anyway
                continue
            for listener in table.listeners:
                if way := _bare_way(table, site, rule, bare, listener):
                    yield way


def _bare_way(
    table: RouteTable, site: Website, rule: Route, bare: str, listener: Listener
) -> Way | None:
    if rule.listener not in ("", listener.name):
        return None
    sample = find_sample(Sample(site.host, listener), [Paths.written(bare)], [rule])
    if sample is None:
        return None
    outcome = table.outcome_of(sample)
    route = outcome.route
    if route is None or not outcome.server_path or route.path == bare or route.conditions:
        return None
    if rule.path in table.section(route).may_bypass:
        return None
    folder = server_path(rule if rule.pools else route, f"{sample.path}/")
    if folder.rstrip("/") != outcome.server_path.rstrip("/") or not table.share_servers(
        route, rule
    ):
        return None
    guard = HostGuard.of(table, site, rule)
    if guard.label != ALL_PATHS:
        guard = guard._replace(label=bare)
    return Way(
        "bare",
        table,
        sample,
        route,
        guard,
        _avoided(table, sample, rule),
        route.pools[0],
        rule.pools,
    )


# Other regions


def region_ways(config: Config, tables: Mapping[str, RouteTable]) -> Iterator[Way]:
    """Find the regions that lack a guard of their service. Clients can choose their region."""
    # Tables with the same routes and guards get the same number, and needn't be compared.
    numbers: dict[Hashable, int] = {}
    likeness = {
        id(table): numbers.setdefault((*map(id, table.routes), *_outer_guards(table)), len(numbers))
        for table in tables.values()
    }
    seen: set[Hashable] = set()
    for name, service in config.services.items():
        own = [tables[region] for region in service.regions if region in tables]
        hosts = name, *service.aliases
        if service.tcp_pool or len({likeness[id(table)] for table in own}) < 2:
            continue
        if not any(guard_kinds(table, hosts) for table in own):
            continue
        for host in hosts:
            sites = tuple(table.site_of(host) for table in own)
            if sites in seen:
                continue
            seen.add(sites)
            alike: dict[Hashable, list[RouteTable]] = {}
            for table, site in zip(own, sites, strict=True):
                alike.setdefault(_outline(table, site), []).append(table)
            for guarded, others in permutations(alike.values(), 2):
                for other in others:
                    yield from ways_past_region(guarded[0], other, host)


def _outline(table: RouteTable, site: Website) -> Hashable:
    routes = tuple((match_of(one), effect_of(one)) for one in table.routes_around(site))
    rest = site.host and table.leaves_requests(site) and table  # routes that aren't among these
    return routes, _outer_guards(table), rest


def _outer_guards(table: RouteTable) -> tuple[Hashable, Hashable]:
    return table.access, table.public_listener and listener_kind(table.public_listener)


def guard_kinds(table: RouteTable, hosts: Iterable[str]) -> set[Kind]:
    """Return the kinds of guards that a region has for some hosts."""
    kinds = Demands(table.access).kinds
    if table.public_listener and table.public_listener.requires_client_certificate:
        kinds.add("client_certificate")
    for site in set(map(table.site_of, hosts)) if table.has_guards else ():
        kinds |= table.guard_kinds(site)
        if site.host and table.leaves_requests(site):
            kinds |= table.guard_kinds(table.site_of(""))
    return kinds


def ways_past_region(
    guarded: RouteTable, table: RouteTable, host: str, *, skips_intended: bool = True
) -> Iterator[Way]:
    """Find the requests for a host that one region guards, and another doesn't.

    Only the kinds of guards are compared, because each region may have its own networks and pools.
    """
    if guarded.public_listener is None or table.public_listener is None:
        return
    sides = Side(guarded, guarded.public_listener), Side(table, table.public_listener)
    lacks_lists = bool(Demands(guarded.access).kinds - Demands(table.access).kinds)
    sites = guarded.site_of(host), table.site_of(host)
    # `differences` leaves the routes for all hosts to the hosts that no route names.
    has_rest = guarded.leaves_requests(sites[0]) and table.leaves_requests(sites[1])
    for one in (host, "") if has_rest and any(site.host for site in sites) else (host,):
        for difference in differences(*sides, one, of_all_routes=lacks_lists):
            way = _way_past_region(guarded, table, difference)
            if way and skips_intended:
                way = None if _is_harmless_in_region(way) else _unless_intended(way)
            if way:
                yield way


def _way_past_region(
    guarded: RouteTable, table: RouteTable, difference: RequestDifference
) -> Way | None:
    _, sample, before, after, _ = difference
    if after.route is None or not after.server_path:
        return None
    expected = replace(before, demands=before.demands.within(guarded.access))
    kinds = after.demands.within(table.access).kinds
    lifted = after.lifts(expected, table.access) - kinds
    if kinds - expected.demands.kinds - {"deny"}:  # one region closes what the other restricts
        lifted.discard("respond")
    if not lifted:
        return None

    route, site = after.route, guarded.site_of(sample.host)
    rule = next((one for one in before.guards if lacking(Route(), one) & lifted), None)
    guard = HostGuard.of(guarded, site, rule) if rule else HostGuard(guarded, site.host, None)
    return Way("region", table, sample, route, guard, lifted, route.pools[0])


def _is_harmless_in_region(way: Way) -> bool:
    """Return whether a region may lack a guard, or has it with an exception of its own."""
    rule, route, table = way.guard.route, way.route, way.table
    if rule is None or route is None:
        return False
    # Crawlers can avoid a refusal anyway, and a 404 for all the rest only says what a site lacks.
    if rule.refuses_all and (depends_on_fields(rule) or (rule.takes_any and not rule.forbids_all)):
        return True
    if (other := route_without_fields(way.guard.table, way.guard.host, rule)) and other.is_outage:
        return True
    own = table.routes_around(table.site_of(way.sample.host))
    has_it = any(one.is_restricted and one.path_label == rule.path_label for one in own)
    is_part = route.client or rule.client or not Paths.of(route).includes(Paths.of(rule))
    return has_it and bool(is_part)
