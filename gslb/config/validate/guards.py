"""Reports each way around a guard or a limit as an error, with a request that takes it.

config/requests/ finds the ways. One that avoids only a `deny` list is a note: see guard_notes.py.
"""

import json
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from itertools import chain, islice
from pathlib import PurePath
from typing import Literal, NamedTuple

from gslb.common.text import some_names
from gslb.config.files.shared_balancer import has_shared_allow
from gslb.config.files.source import Source, all_route_lists
from gslb.config.files.yaml_reader import Document
from gslb.config.requests.limits import lies_within, lost_by_reordering
from gslb.config.requests.outcome import Demands, Kind
from gslb.config.requests.path_index import TOO_MANY_PATTERNS, TooManyPatterns
from gslb.config.requests.paths import Paths
from gslb.config.requests.servers import ways_in_regions
from gslb.config.requests.table import RouteTable
from gslb.config.requests.ways_around import Way, guard_kinds, lacking, path_above, region_ways
from gslb.config.requests.wording import describe_kinds
from gslb.config.schema.cluster import ClusterFile
from gslb.config.schema.config import Config
from gslb.config.schema.plugins import KeyPath
from gslb.config.schema.region import RegionFile
from gslb.config.schema.service_routes import ImplicitRoute
from gslb.model import Route

_MATCH = "hosts", "path", "pattern", "methods", "conditions"  # the fields of a Route
_LISTED_MAX = 10_000  # ways of each kind in a region, which is far more than a file reports

# What a balancer does for a service's safety: its guards, and removing the fields that clients forge.
type Protection = Kind | Literal["remove"]


def all_ways(config: Config, tables: Mapping[str, RouteTable]) -> Iterator[Way]:
    """Yield the ways around guards that the configuration doesn't declare as intended."""
    yield from ways_in_regions(tables.values(), _LISTED_MAX)
    yield from islice(region_ways(config, tables), _LISTED_MAX)


def check_guards(
    main: Source[ClusterFile],
    regions: Sequence[Source[RegionFile]],
    config: Config,
    tables: Mapping[str, RouteTable],
) -> None:
    """Report the ways around guards, and the balancers that may lack those of their services."""
    places = _Places(main, regions)
    by_place: dict[tuple[str, KeyPath, str], tuple[Document, list[Way]]] = {}
    try:
        for way in (one for one in all_ways(config, tables) if one.lifted != {"deny"}):
            document, path = places.of_way(way)
            kind = (
                way.kind if way.kind in ("bare", "limit") else ""
            )  # these have their own remedies
            by_place.setdefault((document.file, path, kind), (document, []))[1].append(way)
    except TooManyPatterns:
        message = f"ways around guards can't be ruled out: {TOO_MANY_PATTERNS}"
        remedy = "merge patterns, or begin them with a folder instead of `.*` or `**`"
        main.document.tolerate(("services",), message, remedy)

    for (_, path, _), (document, ways) in by_place.items():
        message, (remedy, needs_new_key) = _message(ways, places), _remedy(ways)
        if any(map(_was_always_refused, ways)):
            document.add_at(path, message, remedy)
        else:
            version = "0.5.0" if needs_new_key else ""
            document.tolerate(path, message, remedy, remedy_version=version)

    _check_client_routes(tables, places)
    _check_other_balancers(config, tables, places)


class _Place(NamedTuple):
    document: Document
    path: KeyPath


class _Places:
    """Knows where the routes are written."""

    def __init__(self, main: Source[ClusterFile], regions: Sequence[Source[RegionFile]]) -> None:
        self.documents = {source.region: source.document for source in regions}
        self._by_section = {
            id(section): _Place(written.document, written.path_of(index))
            for written in all_route_lists(main, regions)
            for index, section in enumerate(written.routes)
        }

    def of_route(self, table: RouteTable, route: Route) -> _Place:
        implicit = _Place(self.documents[table.region.name], ("balancer", "pools", route.pool))
        return self._by_section.get(id(table.section(route)), implicit)

    def of_way(self, way: Way) -> _Place:
        """Return what has to change: a route, a TCP listener, or a balancer without a guard."""
        document = self.documents[way.table.region.name]
        if way.route is None:
            index = way.table.balancer.listen.index(way.sample.listener)
            return _Place(document, ("balancer", "listen", index, "tcp"))
        if way.guard.route is None and way.kind == "region":
            return _Place(document, ("balancer",))
        return self.of_route(way.table, way.route)


def _message(ways: Sequence[Way], places: _Places) -> str:
    """Describe the first of the ways that one route opens, in any regions."""
    way, guard = ways[0], ways[0].guard
    regions = some_names({one.table.region.name for one in ways})
    request = f"{way.sample} through this listener" if way.route is None else way.sample
    owner = "the balancer"
    if guard.tcp_listener is not None:
        owner = f"the listener {guard.tcp_listener.address}"
        request = way.sample if way.route is not None else "a connection to this listener"
    if guard.route is not None:
        document, path = places.of_route(guard.table, guard.route)
        line = PurePath(document.place(*path)).name
        owner = f"{guard.host} {guard.route.path_label} ({line})".lstrip()
    if way.kind == "region":
        owner += f" in {guard.table.region.name}"

    reached = f"the pool {way.pool}"
    if way.guarded_pools and way.pool not in way.guarded_pools:
        reached = f"a server of the pools {way.pool} and {way.guarded_pools[0]}"
    if way.route is not None:
        outcome = way.table.outcome_of(way.sample)
        if way.route.rewrite is not None:
            reached += f" as {outcome.server_path}"
        if own := outcome.demands.kinds:
            reached += f" after its own {describe_kinds(own)}, but"
    lifted = f"limit {guard.label}" if way.kind == "limit" else describe_kinds(way.lifted)
    return f"in {regions}, {request} reaches {reached} without the {lifted} of {owner}"


def _remedy(ways: Sequence[Way]) -> tuple[str, bool]:
    """Return how to close the ways or to declare them, and whether that needs a new key."""
    way = ways[0]
    if way.guard.route is None and way.kind == "region":
        if "allow" in way.lifted:
            everybody = '`allow: [0.0.0.0/0, "::/0"]`'
            return f"add `allow` to this balancer; if it is meant to be open, {everybody}", False
        return (
            "require a certificate at this region's listener; if it is meant to be open, write "
            "`client_certificate: optional` in its routes"
        ), False

    labels = list(dict.fromkeys(one.guard.label for one in ways))
    paths = some_names(labels)
    bare = list(dict.fromkeys(path_above(one.guard.path) for one in ways))
    closing = {
        "order": f"put the guard of {paths} before this route, or give this one the same guard",
        "listener": f"let an earlier route respond with 403 for {paths} at this listener",
        "client": f"remove `client` from the guard of {paths}, and list its networks in `allow`",
        "bare": (
            f"many servers answer {way.sample.path} like {way.sample.path}/, so add "
            f"{some_names(bare)} to the `path` of {'that guard' if len(bare) == 1 else 'their guards'}"
        ),
        "host": f"give {paths} the same guard for this host, or respond with 403 there",
        "rewrite": f"let an earlier route respond with 403 for paths like {way.sample.path}",
        "tcp": "remove this listener, or let it forward to another port of the servers",
        "region": f"guard {paths} in this region, too",
    }
    sentences = [_limit_remedy(ways) if way.kind == "limit" else closing[way.kind]]
    if way.guard.tcp_listener is not None:
        sentences = ["require the same certificates here"]
    elif all(one.kind == "host" for one in ways) and not _has_virtual_hosts(way):
        sentences.append(
            f"if the servers tell hosts apart, add `virtual_hosts: true` to the pool {way.pool}"
        )
    section = way.sample.listener if way.route is None else way.table.section(way.route)
    line = f"may_bypass: {json.dumps([*section.may_bypass, *labels])}"
    declaration = f"add `{line}` to this {'listener' if way.route is None else 'route'}"
    if isinstance(section, ImplicitRoute):
        declaration = f"write `routes: [{{pool: {way.pool}, {line}}}]`"
    meant = "unlimited" if way.kind == "limit" else "open"
    return "; ".join([*sentences, f"if it is meant to be {meant}, {declaration}"]), True


def _has_virtual_hosts(way: Way) -> bool:
    return way.table.balancer.pools[way.pool].virtual_hosts


def _limit_remedy(ways: Sequence[Way]) -> str:
    """Return the steps after which limits get their requests, and only these, and no route is lost."""
    steps: dict[tuple[str, bool], list[Way]] = {}
    route = ways[0].route
    assert route is not None
    paths = ways[0].table.written_paths(route)
    is_mixed = any(len({lies_within(way, one) for one in paths}) > 1 for way in ways)
    for way in ways:
        assert way.route is not None
        subject = f"the one for {way.route.path_label}" if is_mixed else "this route"
        steps.setdefault((subject, lies_within(way, Paths.of(way.route))), []).append(way)

    parts = ["write a route for each path"] if is_mixed else []
    for (subject, is_within), own in sorted(steps.items(), key=lambda step: not step[0][1]):
        if is_within:
            names = dict.fromkeys((*route.limits, *(one.guard.label for one in own)))
            parts.append(f"give {subject} `limits: {json.dumps(list(names))}`")
        else:
            limited = list(dict.fromkeys(one.guard.path for one in own))
            others = "the one" if len(limited) == 1 else "those"
            parts.append(f"put {subject} after {others} for {some_names(limited)}")
            parts.extend(
                f'add "{name}" to the `may_bypass` of {way.guard.path}'
                for way in own
                for name in lost_by_reordering(way)
            )
    return ", and ".join(dict.fromkeys(parts))


def _was_always_refused(way: Way) -> bool:
    """Return whether a way is so plain that a node refuses the files, too.

    It reaches the very pool of a login, by TCP or for a host without any `auth`. No version has loaded
    such files, so refusing them can't keep an upgraded node from starting.
    """
    guard = way.guard.route
    if "auth" not in way.lifted or not (guard and guard.access.auth and way.pool in guard.pools):
        return False
    if way.route is None or way.kind == "region":
        return way.route is None
    routes = way.table.of_host(way.sample.host)
    return way.table.section(way.route).auth is None and not any(one.access.auth for one in routes)


def _check_client_routes(tables: Mapping[str, RouteTable], places: _Places) -> None:
    """Report each `match.client` that is written in the place of `allow`, and so is no guard."""
    reported = set()
    for table in tables.values():
        for site in table.sites:
            for route in (one for one in site.routes if one.client and one.pools):
                if lacking(Route(), route) - {"deny"} or id(table.section(route)) in reported:
                    continue
                conditions = tuple(one for one in route.conditions if one is not route.client)
                other = table.route_for(replace(route, conditions=conditions), site.host)
                if other is None or other.refuses_all:
                    message = "only these clients get the pool, but gslb can't guard it as such"
                    remedy = "add `allow` with the same networks to this route"
                elif other == replace(route, **{key: getattr(other, key) for key in _MATCH}):
                    message = "this refuses nobody: other clients get the same from a later route"
                    remedy = "list the networks in the route's `allow` instead, or remove the route"
                else:
                    continue
                reported.add(id(table.section(route)))
                document, path = places.of_route(table, route)
                document.tolerate((*path, "match", "client"), message, remedy)


# Other balancers


def _check_other_balancers(
    config: Config, tables: Mapping[str, RouteTable], places: _Places
) -> None:
    found = services_at_other_balancers(config, tables)
    shares_allow = any(has_shared_allow(places.documents[region]) for region in tables)
    for name, region in config.regions.items():
        exposed = {one: kinds for one, kinds in found.get(name, {}).items() if kinds != {"deny"}}
        if exposed:
            _report_other_balancer(places.documents[name], region, exposed)
        # A service that also has a balancer of gslb gets that `allow` there, and so is exposed.
        if shares_allow and name not in tables:
            accounted_for = {*exposed, *region.guarded_services}
            if others := [
                one
                for one, service in config.services.items()
                if name in service.regions and one not in accounted_for
            ]:
                _report_shared_allow(places.documents[name], region, others)


def services_at_other_balancers(
    config: Config, tables: Mapping[str, RouteTable]
) -> dict[str, dict[str, set[Protection]]]:
    """Return for each such region the protections of the services that its file doesn't list."""
    listed = {name: set(region.guarded_services) for name, region in config.regions.items()}
    found: dict[str, dict[str, set[Protection]]] = {}
    for name, service in config.services.items():
        others = [one for one in service.regions if one not in tables and name not in listed[one]]
        if not others:
            continue
        hosts = name, *service.aliases
        own = (guard_kinds(tables[one], hosts) for one in service.regions if one in tables)
        kinds = set[Protection](chain(*own))
        # These apply nowhere if no region has a balancer of gslb.
        for route in service.http.routes_for(name) if service.http else ():
            kinds |= Demands.of_policy(route.access).kinds
            if route.refuses_all and not route.match.takes_all:
                kinds.add("respond")
            if route.request_edits is not None and route.request_edits.remove:
                kinds.add("remove")
        for region in others if kinds else ():
            found.setdefault(region, {})[name] = kinds
    return found


def _report_other_balancer(
    document: Document, region: RegionFile, services: Mapping[str, set[Protection]]
) -> None:
    line = f"guarded_services: {json.dumps([*region.guarded_services, *services])}"
    kinds = set(chain(*services.values()))
    rules = ["guards"] if kinds != {"remove"} else []
    rules += ["rules in `request_headers.remove`"] if "remove" in kinds else []
    document.tolerate(
        ("region",),
        f"the {' and the '.join(rules)} of {some_names(list(services))} don't apply here, because "
        "the balancer isn't gslb's",
        f"give that balancer the same {'rules' if 'remove' in kinds else 'guards'}, and then add `{line}` to this file",
        remedy_version="0.5.0",
    )


def _report_shared_allow(document: Document, region: RegionFile, services: Sequence[str]) -> None:
    line = f"guarded_services: {json.dumps([*region.guarded_services, *services])}"
    document.tolerate(
        ("region",),
        f"the `allow` in gslb.yaml doesn't apply to {some_names(services)} here, because the "
        "balancer isn't gslb's",
        f"give that balancer the same rule, and then add `{line}` to this file; if it is meant to be "
        "open, move `allow` to the files of the other regions",
        remedy_version="0.5.0",
    )
