"""The notes of ``gslb check`` about what guards cover. guards.py has the errors."""

import json
import re
from collections.abc import Hashable, Iterator, Mapping
from contextlib import suppress
from itertools import chain

from gslb.balancer.routing.paths_below import below, implicit_guards, names_paths_below
from gslb.common.remarks import Remark
from gslb.config.requests.outcome import RequestOutcome
from gslb.config.requests.path_index import TooManyPatterns
from gslb.config.requests.paths import Paths
from gslb.config.requests.samples import Sample, find_sample
from gslb.config.requests.table import RouteTable, Website, listener_kind, server_path
from gslb.config.requests.ways_around import lacking
from gslb.config.schema.config import Config
from gslb.config.schema.service_routes import ServiceRoute
from gslb.config.validate.guards import all_ways, services_at_other_balancers
from gslb.model import Route

_match_dotfiles_of_folder = re.compile(r"([^*]+)/\.\*").fullmatch


def guard_notes(config: Config, tables: Mapping[str, RouteTable]) -> Iterator[Remark]:
    """Yield all these notes, each about its host. Those of routes for all hosts are about the region."""
    notes: dict[Hashable, list[tuple[str, str]]] = {}  # most regions have the same routes
    with suppress(TooManyPatterns):  # guards.py reports that
        for region, table in tables.items():
            key = tuple(map(id, table.routes)), tuple(map(listener_kind, table.listeners))
            if key not in notes:
                notes[key] = list(_note_paths(table))
            yield from (Remark(host or region, note) for host, note in notes[key])
        yield from _note_deny_lists(config, tables)


def _note_paths(table: RouteTable) -> Iterator[tuple[str, str]]:
    """Note the paths that a guard closes without naming them, and those that it only seems to close."""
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
            # Other guards with such a path are an error: see nginx_syntax.py.
            if guard.refuses_all and (folder := _match_dotfiles_of_folder(guard.path)):
                note = (
                    f"the guard of {guard.path} covers only names that begin with a dot. Write "
                    f"{guard.path}* if it should, or {folder[1]}/* for the whole folder"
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


def _note_deny_lists(config: Config, tables: Mapping[str, RouteTable]) -> Iterator[Remark]:
    """Note the ways around a `deny` list. It lets everybody else in, so it protects no secret."""
    rules = (route.access.networks for table in tables.values() for route in table.routes)
    if any(one and one.deny.bounds for one in chain(rules, (t.access for t in tables.values()))):
        for way in all_ways(config, tables):
            if way.lifted == {"deny"}:
                guard, region = way.guard, way.table.region.name
                is_bare = way.kind == "bare"
                paths = guard.path if is_bare else guard.label
                owner = f"{guard.host} {paths}".lstrip() if guard.route else "the balancer"
                if way.kind == "region":
                    owner += f" in {guard.table.region.name}"
                is_of_host = way.kind in ("order", "bare", "host", "rewrite")
                subject = way.sample.host if is_of_host else region
                server = way.sample.path if is_bare else "it"
                note = f"{server} serves the clients in the `deny` of {owner}"
                yield Remark(subject or region, note)
    for region, services in services_at_other_balancers(config, tables).items():
        for name in (name for name, kinds in services.items() if kinds == {"deny"}):
            yield Remark(name, f"`deny` has no effect in {region}, where the balancer isn't gslb's")
