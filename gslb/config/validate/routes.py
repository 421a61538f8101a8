"""Checks routes for unknown pools, and finds routes that no request can reach."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping

from gslb.common.patterns import PatternSet, glob_pattern, is_glob
from gslb.config.files.yaml_reader import Document
from gslb.config.schema.match import MatchSection, Regex
from gslb.config.schema.plugins import KeyPath, suggest
from gslb.config.schema.region import BalancerSection
from gslb.config.schema.routes import RouteSection

_ROUTES: KeyPath = ("balancer", "routes")


def check_routes(
    document: Document, balancer: BalancerSection, pools: frozenset[str], aliases: Mapping[str, str]
) -> None:
    """Report errors in the routes of a region.

    Args:
        document: The region's file.
        balancer: Its ``balancer`` section.
        pools: The names of all pools, including invalid ones.
        aliases: The service of each alias. A route for a service matches its aliases, too.
    """
    if not balancer.routes and len(pools) > 1:
        remedy = f"write which pool serves what: routes: [{{match: {{}}, pool: {min(pools)}}}]"
        document.add_at(_ROUTES, f"{len(pools)} pools, but no routes", remedy)
    for index, route in enumerate(balancer.routes):
        for path, name in _pools_named(route):
            if name not in pools:
                document.add_at(
                    (*_ROUTES, index, *path), f"there is no pool {name!r}", suggest(name, pools)
                )
        mirrored = balancer.pools.get(route.mirror.pool) if route.mirror is not None else None
        if mirrored is not None and mirrored.proxy_protocol:
            message = (
                "a mirrored request has no client connection that this pool's PROXY header could "
                "describe"
            )
            document.add_at(
                (*_ROUTES, index, "mirror", "pool"),
                message,
                "mirror to a pool without proxy_protocol",
            )
        if mirrored is not None and mirrored.http2:
            message = "mirrored requests are sent by HTTP/1.1, but this pool has http2"
            document.add_at(
                (*_ROUTES, index, "mirror", "pool"), message, "mirror to a pool without http2"
            )
    for index, covering in _find_unreachable(document, balancer, aliases):
        line = document.line(*_ROUTES, covering)
        message = f"this route is unreachable: the one on line {line} takes them all"
        document.add_at((*_ROUTES, index), message, "put it before that one, or remove it")


def _pools_named(route: RouteSection) -> Iterator[tuple[KeyPath, str]]:
    if route.pool is not None:
        yield ("pool",), route.pool
    for name in route.pools or {}:
        yield ("pools", name), name
    if route.mirror is not None:
        yield ("mirror", "pool"), route.mirror.pool


# Routes that are never reached


def _find_unreachable(
    document: Document, balancer: BalancerSection, aliases: Mapping[str, str]
) -> Iterator[tuple[int, int]]:
    """Yield the index of each route that an earlier one shadows, and that of the first such route.

    A route shadows another if it has the same host or a wildcard for it; the same path, a prefix of
    it, or a pattern that matches an exact path; and no condition that the other lacks. Regular
    expressions aren't compared with each other.
    """
    routes = balancer.routes
    patterns = _PathPatterns(document, routes)
    earlier: dict[tuple[str, str], list[int]] = {}
    for index, route in enumerate(routes):
        match = route.match
        hosts = _covering_hosts(match.host or "", aliases)
        candidates = {
            position for key in _covering_keys(match, hosts) for position in earlier.get(key, ())
        }
        by_pattern = (position for position in patterns.matching(match) if position < index)
        candidates.update(
            position for position in by_pattern if (routes[position].match.host or "") in hosts
        )
        covering = min(
            (
                position
                for position in candidates
                if _has_no_extra_conditions(routes[position].match, match)
            ),
            default=None,
        )
        if covering is not None:
            yield index, covering
        elif not document.any_invalid_in((*_ROUTES, index)):
            # Invalid conditions are replaced by defaults, which would match too much.
            earlier.setdefault((match.host or "", _path_key(match)), []).append(index)


class _PathPatterns:
    """All globs and regular expressions of a file, to match an exact path in one pass."""

    def __init__(self, document: Document, routes: Iterable[RouteSection]) -> None:
        patterns = [
            (index, text) for index, route in enumerate(routes) if (text := _pattern(route.match))
        ]
        self._indexes = [index for index, _ in patterns]
        self._set: PatternSet | None = None
        if patterns:
            try:
                self._set = PatternSet([text for _, text in patterns])
            except ValueError as error:  # each pattern alone was valid
                remedy = "use fewer or simpler patterns"
                document.add_at((*_ROUTES, self._indexes[-1], "match", "path"), str(error), remedy)

    def matching(self, match: MatchSection) -> Iterator[int]:
        """Yield the indexes of the routes whose pattern matches this exact path."""
        path = match.plain_path
        if self._set is not None and path and not path.endswith("*"):
            for position in self._set.matching(path.encode("ascii")):
                yield self._indexes[position]


def _pattern(match: MatchSection) -> str:
    if isinstance(match.path, Regex):
        return match.path.text
    return glob_pattern(match.path) if match.path is not None and is_glob(match.path) else ""


def _path_key(match: MatchSection) -> str:
    """Return a key for comparing paths. A regular expression never equals a plain path."""
    return f"regex {match.path.text}" if isinstance(match.path, Regex) else match.path or "*"


def _covering_hosts(host: str, aliases: Mapping[str, str]) -> set[str]:
    """Return the route hosts that include this host: any, itself, wildcards, and its service."""
    labels = host.removeprefix("*.").split(".")
    hosts = {"", host, *(f"*.{'.'.join(labels[start:])}" for start in range(1, len(labels)))}
    return hosts.union(*(_covering_hosts(aliases[alias], {}) for alias in hosts & aliases.keys()))


def _covering_keys(match: MatchSection, hosts: Iterable[str]) -> list[tuple[str, str]]:
    """Return each host and path that would match all requests of this route."""
    path = _path_key(match)
    # Every path that a glob matches starts with this stem.
    stem = "" if isinstance(match.path, Regex) else path.partition("*")[0]
    paths = {"*", path, *(f"{stem[:length]}*" for length in range(1, len(stem) + 1))}
    return [(host, covering) for host in hosts for covering in paths]


def _has_no_extra_conditions(earlier: MatchSection, later: MatchSection) -> bool:
    """Return whether the earlier route's conditions hold whenever the later route's do."""
    methods = not earlier.method or (later.method and set(later.method) <= set(earlier.method))
    return bool(methods) and set(earlier.conditions) <= set(later.conditions)
