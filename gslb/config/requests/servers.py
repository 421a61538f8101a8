"""Finds the ways around a guard that end at its servers: another host, a rewrite, or a TCP listener.

Guards and routes are compared by the paths that their servers get. For example, www guards `/admin/*`,
and api sends `/v1/*` to the same server without its prefix. Both deliver `/admin/x`, which a client of
api writes as `/v1/admin/x`. Each of the two requests then goes through its table, and the outcomes
are compared.

A thousand services may share one pool. So equal guards form a group, as do routes with equal paths
and guards, and a route is left alone once it has a few ways.
"""

from collections import defaultdict
from collections.abc import Callable, Hashable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from functools import partial
from itertools import islice, product
from typing import Literal, NamedTuple

from gslb.balancer.routing.normal_path import normal_path
from gslb.balancer.routing.paths_below import below, implicit_guards
from gslb.config.requests.limits import ways_around_limits
from gslb.config.requests.outcome import Demands, Kind, RequestOutcome
from gslb.config.requests.path_index import PathIndex
from gslb.config.requests.paths import Paths, common_path
from gslb.config.requests.rewrites import changes_paths, client_path, server_paths
from gslb.config.requests.samples import Sample, find_sample
from gslb.config.requests.table import RouteTable, Website, listener_kind, servers_of
from gslb.config.requests.ways_around import (
    ALL_PATHS,
    HostGuard,
    Way,
    is_exception,
    lacking,
    route_without_fields,
    waived,
    ways_within_hosts,
)
from gslb.http.request import host_name
from gslb.model import AccessPolicy, ForwardAuth, Listener, Route

WAYS_MAX = 10  # for one route. The next ones are reported once these are closed.


class _Guarded(NamedTuple):
    """The requests with some `paths` must pass `route`, and `target` would deliver them."""

    guard: HostGuard
    route: Route
    paths: Paths
    target: Route


class _Entry(NamedTuple):
    """A route to some servers, with a host for which it gets requests."""

    host: str
    route: Route
    pool: str


class _Verdict(NamedTuple):
    """Whether a request gets around a guard.

    Attributes:
        guarded: That guard, if any. `lifted` has its kinds, and `client` one that gains by the way.
        exception: Otherwise, a route that leaves this request open on the guard's own host, such as
            one for GET. Another request may still get around the guard.
    """

    guarded: _Guarded | None = None
    lifted: set[Kind] = set()  # noqa: RUF012 - it is never changed
    client: str = ""
    exception: Route | None = None


@dataclass(slots=True)
class _Group:
    """The guards of several hosts that match alike, and protect the same paths of their servers.

    Attributes:
        paths: As the servers get them.
        demands: Those of its guards, each once.
        verdicts: Those for the requests so far. Many hosts send the same.
    """

    paths: Paths
    members: list[_Guarded] = field(default_factory=list)
    sites: set[Website] = field(default_factory=set)
    demands: set[Demands] = field(default_factory=set)
    verdicts: dict[Hashable, _Verdict] = field(default_factory=dict)


def ways_past_old_guards(
    old: RouteTable, new: RouteTable, has_changed: Callable[[str, str], bool]
) -> Iterator[Way]:
    """Find the ways to what `old` has guarded, intended or not, for some hosts and pools of `new`."""
    return _Search(old, new).ways(has_changed)


def _pools_by_server(*tables: RouteTable) -> list[tuple[tuple[str, ...], tuple[str, ...]]]:
    """Return the pools of two tables that have a common server, each combination once."""
    by_server: dict[Hashable, tuple[list[str], list[str]]] = defaultdict(lambda: ([], []))
    for side, table in enumerate(tables):
        for name, pool in table.balancer.pools.items():
            for server in servers_of(name, pool):
                by_server[server][side].append(name)
    return sorted({(tuple(old), tuple(new)) for old, new in by_server.values() if old and new})


def ways_in_regions(tables: Iterable[RouteTable], count_max: int) -> Iterator[Way]:
    """Yield for each region up to a number of ways within a host, and as many of each other kind.

    Most regions differ only in their addresses. If one of those has no way, the others have none.
    """
    without_ways: set[Hashable] = set()
    for table in tables:
        pools, limits = table.balancer.pools.items(), table.balancer.limits.items()
        outline = (
            tuple(map(id, table.routes)),
            table.access,
            tuple(
                (listener_kind(one), one.pool, one.redirect, one.may_bypass)
                for one in table.balancer.listen
            ),
            tuple((name, one.virtual_hosts, one.auto_host_rewrite) for name, one in pools),
            tuple(one.limits for _, one in pools),
            tuple((name, one.apply, one.concurrency is None) for name, one in limits),
            tuple(_pools_by_server(table, table)),
        )
        if outline not in without_ways:
            searches = (
                ways_within_hosts(table),
                _Search(table, table).ways(lambda _host, _pool: True),
                ways_around_limits(table),
            )
            ways = [way for search in searches for way in islice(search, count_max)]
            yield from ways
            if not ways:
                without_ways.add(outline)


class _Search:
    """Compares the guards of one table with the routes of the same or a later one."""

    def __init__(self, guarded: RouteTable, table: RouteTable) -> None:
        self._guarded = guarded
        self._table = table
        self._skips_intended = guarded is table
        self._labels: dict[int, set[str]] = defaultdict(set)  # found, by route or listener

    def ways(self, is_wanted: Callable[[str, str], bool]) -> Iterator[Way]:
        listen = self._guarded.balancer.listen
        verifying = [one for one in listen if one.pool and one.requires_client_certificate]
        if not self._guarded.has_guards and not verifying:
            return
        entries: dict[str, list[_Entry]] = defaultdict(list)
        for entry in _entries(self._table):
            if is_wanted(entry.host, entry.pool):
                entries[entry.pool].append(entry)
        has_tcp = any(is_wanted("", pool) for pool in self._table.balancer.tcp_pools)
        guards: dict[str, list[_Guarded]] = defaultdict(list)
        for one in _guarded_paths(self._guarded) if entries or has_tcp else ():
            for pool in one.target.pools:
                guards[pool].append(one)

        for guarded_pools, pools in _pools_by_server(self._guarded, self._table):
            own = [one for pool in guarded_pools for one in guards[pool]]
            others = [entry for pool in pools for entry in entries[pool]]
            tcp = [one for one in self._table.balancer.listen if one.pool in pools]
            tcp = [one for one in tcp if is_wanted("", one.pool)]
            for listener in verifying:
                if listener.pool in guarded_pools:
                    yield from self._ways_past_listener(listener, tcp, others)
            if not own:
                continue
            for listener in tcp:
                yield from self._tcp_ways(listener, own)
            sections = [self._table.balancer.pools[pool] for pool in pools]
            tells_hosts_apart = any(one.virtual_hosts for one in sections) and not any(
                one.auto_host_rewrite for one in sections
            )
            for scope in (
                self._by_server_host(own, others) if tells_hosts_apart else [(own, others)]
            ):
                yield from self._ways_in(*scope)

    def _by_server_host(
        self, guards: Sequence[_Guarded], entries: Sequence[_Entry]
    ) -> Iterator[tuple[list[_Guarded], list[_Entry]]]:
        """Divide guards and routes by the Host that their servers get."""

        def name_of(route: Route) -> str:
            host = host_name(route.forward_host)
            return self._guarded.site_of(host).host or host

        by_host: dict[str, list[_Guarded]] = defaultdict(list)
        for one in guards:
            by_host[name_of(one.target) or one.guard.host].append(one)
        with_fixed_host: dict[str, list[_Entry]] = defaultdict(list)
        by_site: dict[Website, list[_Entry]] = defaultdict(list)
        for entry in entries:
            if entry.route.forward_host:
                with_fixed_host[name_of(entry.route)].append(entry)
            else:
                by_site[self._table.site_of(entry.host)].append(entry)

        for host, own in by_host.items():
            site = self._table.site_of(host)
            sites = {site, self._table.site_of("")} if self._table.leaves_requests(site) else {site}
            chosen = [entry._replace(host=host) for one in sites for entry in by_site[one]]
            if site in self._table.sites_with_domains:
                chosen += by_site[self._table.site_of("")]
            yield own, with_fixed_host[host] + chosen

    def _is_news(self, user: Route | Listener, label: str) -> bool:
        """Return whether a way of a route or a TCP listener is neither declared nor found already."""
        section = self._table.section(user) if isinstance(user, Route) else user
        is_declared = self._skips_intended and label in section.may_bypass
        found = self._labels[id(user)]
        return not is_declared and label not in found and len(found) < WAYS_MAX

    def _tcp_ways(self, listener: Listener, guards: Sequence[_Guarded]) -> Iterator[Way]:
        """A client of a TCP listener chooses the whole request, also its Host."""
        own = Route(access=AccessPolicy(self._table.access, listener.requires_client_certificate))
        for one in guards:
            if self._is_news(listener, one.guard.label) and (kinds := lacking(own, one.route)):
                self._labels[id(listener)].add(one.guard.label)
                paths = server_paths(one.target, one.paths)[-1:]
                sample = Sample(one.guard.host, listener, (paths and common_path(paths)) or "/")
                pools = listener.pool, one.target.pools
                yield Way("tcp", self._table, sample, None, one.guard, kinds, *pools)

    def _ways_past_listener(
        self, verifying: Listener, tcp: Sequence[Listener], entries: Sequence[_Entry]
    ) -> Iterator[Way]:
        """Find the listeners and routes that reach its servers without the same certificates."""
        table, expected = self._table, Demands.of((), verifying, ())
        guard = HostGuard(self._guarded, "", None, tcp_listener=verifying)
        way = partial(Way, table=table, guard=guard, guarded_pools=(verifying.pool,))
        for listener in tcp:
            lifted = Demands.of((), listener, ()).lacks(expected)
            if lifted and self._is_news(listener, guard.label):
                self._labels[id(listener)].add(guard.label)
                sample = Sample("", listener)
                yield way("tcp", sample=sample, route=None, lifted=lifted, pool=listener.pool)
        for (host, route, pool), listener in product(entries, table.listeners):
            if route.listener in ("", listener.name) and self._is_news(route, guard.label):
                start, obstacle = Sample(host, listener), partial(table.other_route, expected=route)
                found = find_sample(start, [Paths.of(route)], [route], obstacle)
                if found and (lifted := table.outcome_of(found).demands.lacks(expected)):
                    self._labels[id(route)].add(guard.label)
                    yield way("host", sample=found, route=route, lifted=lifted, pool=pool)

    def _ways_in(self, guards: Sequence[_Guarded], entries: Sequence[_Entry]) -> Iterator[Way]:
        hosts = {one.guard.host for one in guards} | {entry.host for entry in entries}
        routes = *(one.target for one in guards), *(entry.route for entry in entries)
        if self._skips_intended and len(hosts) == 1 and not any(map(changes_paths, routes)):
            return  # each path has one request, which is a matter of the routes' order

        alike: dict[tuple[Paths, Demands, tuple[str, ...]], list[_Entry]] = defaultdict(list)
        for entry in entries:
            declared = self._table.section(entry.route).may_bypass if self._skips_intended else ()
            for paths in server_paths(entry.route, Paths.of(entry.route)):
                alike[paths, Demands.of_policy(entry.route.access), declared].append(entry)
        index = PathIndex((key[0], (key, same)) for key, same in alike.items())

        for group in self._groups(guards):
            label, refuses_all = group.members[0].guard.label, group.members[0].route.refuses_all
            for (paths, demands, declared), same in index.overlapping(group.paths):
                if not same or label in declared:
                    continue
                if not refuses_all and not any(map(demands.lacks, group.demands)):
                    continue
                for entry in same:
                    if self._is_news(entry.route, label) and (
                        way := self._way(group, entry, paths)
                    ):
                        self._labels[id(entry.route)].add(label)
                        yield way
                same[:] = [one for one in same if len(self._labels[id(one.route)]) < WAYS_MAX]

    def _groups(self, guards: Iterable[_Guarded]) -> Iterable[_Group]:
        groups: dict[Hashable, _Group] = {}
        for one in guards:
            route = one.route
            for paths in server_paths(one.target, one.paths):
                key = paths, one.guard.label, route.methods, route.conditions, route.refuses_all
                group = groups.setdefault(key, _Group(paths))
                group.members.append(one)
                group.sites.add(self._guarded.site_of(one.guard.host))
                group.demands.add(Demands.of_policy(route.access))
        return groups.values()

    def _way(self, group: _Group, entry: _Entry, paths: Paths) -> Way | None:
        """Return a way of one route, whose servers get these paths, around any guard of a group."""
        table, route, first = self._table, entry.route, group.members[0]
        ignored: set[Kind] = set()
        if self._skips_intended:
            widest = server_paths(route, Paths.of(route))[0]
            # With equal paths, only a condition tells an exception from a weaker copy of the guard.
            is_variant = route.conditional and not any(map(changes_paths, (route, first.target)))
            if (
                table.site_of(entry.host) in group.sites
                and is_exception(route, first.route, widest, group.paths)
                and (is_variant or not widest.includes(group.paths))
            ):
                return None
            ignored = waived(table.section(route), widest, first.guard.label, group.paths)

        def verdict(sample: Sample) -> _Verdict:
            outcome = table.outcome_of(sample)
            is_singled_out = self._skips_intended and self._is_singled_out(entry, outcome)
            kinds = frozenset[Kind](ignored | {"respond"} if is_singled_out else ignored)
            sent = sample if sample.client else sample.method  # its host may decide on the client
            key = outcome.server_path, sent, sample.listener, outcome.demands, kinds
            if key not in group.verdicts:
                group.verdicts[key] = self._verdict(group, sample, outcome, kinds)
            return group.verdicts[key]

        def obstacle(sample: Sample) -> Route | None:
            return table.other_route(sample, route) or verdict(sample).exception

        sets = self._client_paths(group, route, paths)
        for listener in table.listeners if sets else ():
            if not {route.listener, first.route.listener} <= {"", listener.name}:
                continue
            sample = find_sample(Sample(entry.host, listener), sets, [route, first.route], obstacle)
            if sample is not None and (guarded := (found := verdict(sample)).guarded):
                kind, pools = self._kind(entry, guarded), (entry.pool, guarded.target.pools)
                sample = sample._replace(client=found.client)
                return Way(kind, table, sample, route, guarded.guard, found.lifted, *pools)
        return None

    def _is_singled_out(self, entry: _Entry, outcome: RequestOutcome) -> bool:
        """Return whether a request has a guard for its very paths, as /admin may have on one host.

        A 4xx response for these paths on another host then closes the way around that guard.
        """
        site = self._table.site_of(entry.host)
        return any(
            lacking(Route(), guard) - {"deny"}
            and HostGuard.of(self._table, site, guard).label != ALL_PATHS
            for guard in outcome.guards
        )

    def _kind(self, entry: _Entry, guarded: _Guarded) -> Literal["order", "host", "rewrite"]:
        if self._guarded.site_of(entry.host) is not self._guarded.site_of(guarded.guard.host):
            return "host"
        return "rewrite" if changes_paths(entry.route) or changes_paths(guarded.target) else "order"

    def _client_paths(self, group: _Group, route: Route, paths: Paths) -> list[Paths]:
        """Return the sets that a path must be in to take a route, and to arrive as a guarded one."""
        if not changes_paths(route):
            return [group.paths, paths]
        wanted = common_path([group.paths, paths])
        path = wanted and client_path(route, Paths.of(route), wanted)
        return [Paths.written(path)] if path else []

    def _verdict(
        self, group: _Group, sample: Sample, outcome: RequestOutcome, ignored: frozenset[Kind]
    ) -> _Verdict:
        """Send what a request delivers to the hosts of a group's guards, and compare the outcomes."""
        listener = self._guarded.listener_like(sample.listener)
        result = _Verdict()
        for one in group.members if listener and outcome.server_path else ():
            path = client_path(one.target, one.paths, normal_path(outcome.server_path))
            start = Sample(one.guard.host, listener or sample.listener, client=sample.client)
            routes = [one.route, *_only_client(outcome.route)]
            obstacle = partial(self._other_clients, one.route, sample, outcome)
            own = path and find_sample(start, [Paths.written(path)], routes, obstacle)
            if not own:
                continue
            expected = self._guarded.outcome_of(own._replace(method=sample.method))
            if not any(guard is one.route for guard in expected.guards):
                if expected.route is not None and result == _Verdict():
                    result = _Verdict(exception=expected.route)
            elif lifted := outcome.lifts(expected, self._table.access) - ignored:
                result = _Verdict(one, lifted, own.client)
                if lifted != {"deny"}:
                    break
        return result

    def _other_clients(
        self, guard: Route, sample: Sample, outcome: RequestOutcome, own: Sample
    ) -> Route | None:
        """Return a route with clients to avoid, if the client of `own` gains nothing by `sample`.

        The guard's host may exempt it, it may get another route, or it may have had this way before.
        """
        if not own.client:
            return None
        moved = sample._replace(client=own.client)
        expected = self._guarded.outcome_of(own._replace(method=sample.method))
        routes = [self._table.other_route(moved, outcome.route)]
        if not any(one is guard for one in expected.guards):
            routes.append(expected.route)
        if not self._skips_intended and outcome.route is not None:
            old = self._guarded.outcome_of(moved._replace(listener=own.listener))
            if old.route and old.route.pools == outcome.route.pools:
                routes += [old.route] if old.server_path == outcome.server_path else []
        return next((one for route in routes for one in _only_client(route)), None)


def _only_client(route: Route | None) -> list[Route]:
    """Return a route that has nothing but the `client` of another, if that has one."""
    return [Route(conditions=(route.client,))] if route and route.client else []


def _guarded_paths(table: RouteTable) -> Iterator[_Guarded]:
    """Yield what each guard keeps from servers. A 4xx response keeps it from the next route's."""
    implicit = set(map(id, implicit_guards(table.routes)))
    for site in table.sites:
        for route in (one for one in site.routes if one.is_guard):
            for like in (route, below(route)) if id(route) in implicit else (route,):
                routes = (
                    [route] if like is route and route.pools else table.matching(like, site.host)
                )
                target = next((one for one in routes if not one.refuses_all), None)
                # Below a guard's own path, there may be another application that it wasn't meant for.
                if target is None or set(target.pools).isdisjoint(route.pools or target.pools):
                    continue
                if not (_is_optional(table, site, like, target) or _leads_to_sign_on(site, route)):
                    yield _Guarded(HostGuard.of(table, site, route), route, Paths.of(like), target)


def _is_optional(table: RouteTable, site: Website, guard: Route, target: Route) -> bool:
    """Return whether a guard that depends on headers isn't there to keep anybody from its servers.

    Either it only lets operators past a maintenance page, or it refuses clients that reach the same
    servers with other headers, as a crawler can.
    """
    other = route_without_fields(table, site.host, guard)
    if other is None or other.is_outage:
        return other is not None
    return guard.refuses_all and not set(other.pools).isdisjoint(target.pools)


def _leads_to_sign_on(site: Website, route: Route) -> bool:
    """Return whether a route serves its site's login page, with only the guards of the whole site.

    Other sites share that sign-on service, and have other clients.
    """
    last = site.routes[-1]
    auth = last.access.auth
    is_login_page = isinstance(auth, ForwardAuth) and route.pools == (auth.pool,) != last.pools
    return is_login_page and not lacking(last, route)


def _entries(table: RouteTable) -> Iterator[_Entry]:
    for site in table.sites:
        for route in site.routes:
            yield from (_Entry(site.host, route, pool) for pool in route.destinations)
