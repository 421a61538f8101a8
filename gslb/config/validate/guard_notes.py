"""The notes of ``gslb check`` about what guards and limits cover. guards.py has the errors."""

import json
from collections.abc import Hashable, Iterator, Mapping
from contextlib import suppress
from dataclasses import replace
from itertools import chain, islice

from gslb.balancer.routing.paths_below import below, implicit_guards, names_paths_below
from gslb.common.remarks import Remark
from gslb.config.requests.outcome import RequestOutcome
from gslb.config.requests.path_index import TooManyPatterns
from gslb.config.requests.paths import Paths
from gslb.config.requests.samples import Sample, find_sample
from gslb.config.requests.table import RouteTable, Website, listener_kind, server_path
from gslb.config.requests.ways_around import lacking, taken_requests
from gslb.config.requests.wording import describe_route
from gslb.config.schema.config import Config
from gslb.config.schema.service_routes import ServiceRoute
from gslb.config.validate.guards import all_ways, services_at_other_balancers
from gslb.model import Route

WAYS_NOTED_MAX = 1000


def guard_notes(config: Config, tables: Mapping[str, RouteTable]) -> Iterator[Remark]:
    """Yield all these notes, each about its host. Those of routes for all hosts are about the region."""
    notes: dict[Hashable, list[tuple[str, str]]] = {}  # most regions have the same routes
    with suppress(TooManyPatterns):  # guards.py reports that
        for region, table in tables.items():
            key = tuple(map(id, table.routes)), tuple(map(listener_kind, table.listeners))
            if key not in notes:
                notes[key] = [*_note_paths(table), *_note_limits(table)]
            yield from (Remark(host or region, note) for host, note in notes[key])
        yield from _note_deny_lists(config, tables)


def _note_paths(table: RouteTable) -> Iterator[tuple[str, str]]:
    """Note the paths that a guard closes without naming them, and one that it surprisingly doesn't."""
    implicit = set(map(id, implicit_guards(table.routes)))
    for site in table.sites if table.has_guards else ():
        for guard in (one for one in site.routes if one.is_guard):
            if id(guard) in implicit and (other := _closed_route(table, site, guard)):
                paths = below(guard).path
                note = (
                    f"the guard of {guard.path} also covers {paths}. Write `path: [{guard.path}, "
                    f"{paths}]` if it should. To open these paths, add `{_reopening(table, guard, other)}` "
                    f"before the route for {other.path_label}, with the other keys of that route"
                )
                yield site.host, note
            elif bare := _open_bare_path(table, site, guard):
                note = (
                    f"{guard.path} is guarded, but {bare} is open. Write "
                    f"`path: [{bare}, {guard.path}]`, or give {bare} a route of its own"
                )
                yield site.host, note


def _outcomes(
    table: RouteTable, site: Website, like: Route, guard: Route
) -> Iterator[RequestOutcome]:
    """Yield what some requests get at the guard's listeners, unless a route names them."""

    def naming_route(sample: Sample) -> Route | None:
        route = table.router.choose(sample.request())
        return route if route is not None and names_paths_below(route, guard) else None

    for listener in table.listeners:
        if guard.listener in ("", listener.name) and (
            sample := find_sample(
                Sample(site.host, listener), [Paths.of(like)], [like], naming_route
            )
        ):
            yield table.outcome_of(sample)


def _closed_route(table: RouteTable, site: Website, guard: Route) -> Route | None:
    """Return the route to a pool that would serve the paths below a guard, and lacks it."""
    for outcome in _outcomes(table, site, below(guard), guard):
        route = outcome.route
        is_covered = any(one is guard for one in outcome.guards)
        if route is not None and route.pools and is_covered and lacking(route, guard):
            return route
    return None


def _reopening(table: RouteTable, guard: Route, other: Route) -> str:
    """Return a route for the paths below a guard, with the pools and the login of another."""
    path, section, own = below(guard).path, table.section(other), table.section(guard)
    is_service = isinstance(own, ServiceRoute) and own.match.hosts == (own.service,)
    host = "" if is_service or not own.match.hosts else f"host: {json.dumps(own.match.hosts)}, "
    parts = [f"match: {{{host}path: {json.dumps(path)}}}"]
    parts.append(f"pools: {json.dumps(section.pools)}" if section.pools else f"pool: {other.pool}")
    if other.rewrite is not None and other.rewrite.prefix is not None:
        parts.append(f"rewrite: {{prefix: {json.dumps(server_path(other, path[:-1]))}}}")
    if section.auth is not None and other.access.auth is None:
        parts.append("auth: none")
    return f"{{{', '.join(parts)}}}"


def _open_bare_path(table: RouteTable, site: Website, guard: Route) -> str | None:
    """Return `/admin` if it reaches the same servers as a guarded `/admin/*`, without that guard."""
    bare = guard.path.removesuffix("/*")
    if bare in ("", guard.path) or "*" in bare:
        return None
    for outcome in _outcomes(table, site, replace(guard, path=bare), replace(guard, path=bare)):
        route = outcome.route
        if route is None or not outcome.server_path or route.path == bare or route.conditions:
            continue
        has_same_servers = not guard.pools or not set(route.pools).isdisjoint(guard.pools)
        is_open = all(lacking(one, guard) for one in (route, *outcome.guards))
        if has_same_servers and is_open:
            return bare
    return None


def _note_limits(table: RouteTable) -> Iterator[tuple[str, str]]:
    """Note the routes without limits that take the requests of a later one with limits."""

    def is_lost(route: Route, limited: Route) -> bool:
        has_same_servers = not set(route.pools).isdisjoint(limited.pools or route.pools)
        return not route.limits and (route.conditional or has_same_servers)

    taken = taken_requests(table, is_lost, lambda route: bool(route.limits) and not route.takes_any)
    for site, limited, route, _ in islice(taken, WAYS_NOTED_MAX):
        if not (route.listener or route.client):
            note = (
                f"any client can bypass the limits of {limited.path_label}, because the route for "
                f"{describe_route(replace(route, hosts=()))} comes first. Change their order, or "
                "give it the same limits"
            )
            yield site.host, note


def _note_deny_lists(config: Config, tables: Mapping[str, RouteTable]) -> Iterator[Remark]:
    """Note the ways around a `deny` list. It lets everybody else in, so it protects no secret."""
    rules = (route.access.networks for table in tables.values() for route in table.routes)
    if any(one and one.deny.bounds for one in chain(rules, (t.access for t in tables.values()))):
        for way in all_ways(config, tables):
            if way.lifted == {"deny"}:
                guard, region = way.guard, way.table.region.name
                owner = f"{guard.host} {guard.label}".lstrip() if guard.route else "the balancer"
                if way.kind == "region":
                    owner += f" in {guard.table.region.name}"
                subject = way.sample.host if way.kind in ("order", "host", "rewrite") else region
                yield Remark(subject or region, f"it serves the clients in the `deny` of {owner}")
    for region, services in services_at_other_balancers(config, tables).items():
        for name in (name for name, kinds in services.items() if kinds == {"deny"}):
            yield Remark(name, f"`deny` has no effect in {region}, where the balancer isn't gslb's")
