"""Checks routes for unknown pools and conflicting settings, and finds routes that no request can reach."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from functools import partial
from itertools import product
from typing import NamedTuple

from gslb.common.patterns import PatternSet, glob_pattern, is_glob
from gslb.config.files.yaml_reader import Document
from gslb.config.files.zone_names import hosts_matching
from gslb.config.schema.match import MatchSection, Regex, plain_path
from gslb.config.schema.plugins import KeyPath, suggest
from gslb.config.schema.region import ROUTES_MAX, BalancerSection
from gslb.config.schema.routes import RouteSection, access_rule
from gslb.model import UNLIMITED_BYTES, Buffering, Condition

_ROUTES: KeyPath = ("balancer", "routes")
_Key = tuple[str, str, Condition | None]  # a host, a path or pattern, and one condition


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
    # Beside TCP pools, one without a listener may be a database whose listener was forgotten.
    if not balancer.routes and len(pools) > 1 and (others := pools - balancer.tcp_pools):
        remedy = f"write which pool serves what: routes: [{{match: {{}}, pool: {min(others)}}}]"
        document.add_at(_ROUTES, f"{len(pools)} pools, but no routes", remedy)
    for index, route in enumerate(balancer.routes):
        for path, name in pools_named(route):
            if name not in pools:
                document.add_at(
                    (*_ROUTES, index, *path),
                    f"there is no pool {name!r}",
                    partial(suggest, name, pools),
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
        _check_pools_agree(document, index, route, balancer)
        _check_listener(document, index, route, balancer)
    _check_access_rules(document, balancer)
    _check_reachability(document, balancer, aliases)


def pools_named(route: RouteSection) -> Iterator[tuple[KeyPath, str]]:
    """Yield each pool that a route sends requests to, with the path of its name."""
    if route.pool is not None:
        yield ("pool",), route.pool
    for name in route.pools or {}:
        yield ("pools", name), name
    if route.mirror is not None:
        yield ("mirror", "pool"), route.mirror.pool


def _check_listener(
    document: Document, index: int, route: RouteSection, balancer: BalancerSection
) -> None:
    if document.any_invalid_in(("balancer", "listen")):
        return
    name = route.match.listener
    if name and not balancer.http_listeners(name):
        message = f"no listener that serves routes has the name {name!r}"
        remedy = f"write name: {name} in a listener without tcp and redirect_to_https"
        document.add_at((*_ROUTES, index, "match", "listener"), message, remedy)


def _check_pools_agree(
    document: Document, index: int, route: RouteSection, balancer: BalancerSection
) -> None:
    """Report a route whose pools have different limits. These apply before a pool is chosen."""
    names = [name for name in route.pools or () if name in balancer.pools]
    pools = [balancer.pools[name] for name in names]
    timeouts = {
        balancer.timeouts.overridden_by(pool.timeouts).overridden_by(route.timeouts)
        for pool in pools
    }
    sizes = {
        route.body_bytes_max or pool.body_bytes_max or balancer.body_bytes_max or UNLIMITED_BYTES
        for pool in pools
    }
    buffers = {min(balancer.buffering(route.buffer, name), Buffering.BY_DEFAULT) for name in names}
    for key, values in (("timeouts", timeouts), ("max_body_size", sizes), ("buffer", buffers)):
        if len(values) > 1:
            message = f"these pools differ in `{key}`, which must be known before one is chosen"
            remedy = f"write `{key}` in this route, or the same in all of its pools"
            document.add_at((*_ROUTES, index, "pools"), message, remedy)


# Access rules


def parts_with_access_rules(
    balancer: BalancerSection,
) -> list[tuple[KeyPath, BalancerSection | RouteSection]]:
    """Return the balancer and its routes with their paths, if they have `allow` or `deny`."""
    parts: list[tuple[KeyPath, BalancerSection | RouteSection]] = [(("balancer",), balancer)]
    parts += [((*_ROUTES, index), route) for index, route in enumerate(balancer.routes)]
    return [(path, part) for path, part in parts if part.allow or part.deny]


def _check_access_rules(document: Document, balancer: BalancerSection) -> None:
    """Report rules that allow nobody, such as nginx's `allow NETWORK; deny all;` taken literally."""
    for path, part in parts_with_access_rules(balancer):
        rule = access_rule(part.allow, part.deny)
        if rule is not None and rule.allow is not None and rule.deny.includes(rule.allow):
            message = "this denies all clients in `allow`, because `deny` has precedence"
            remedy = "remove it: clients outside `allow` are refused anyway"
            document.add_at((*path, "deny"), message, remedy)


# Routes that are never reached


class _Case(NamedTuple):
    """One host and one path of the route with this index. "*" stands for any."""

    route: int
    host: str
    path: str | Regex
    methods: frozenset[str]
    conditions: frozenset[Condition]


def _check_reachability(
    document: Document, balancer: BalancerSection, aliases: Mapping[str, str]
) -> None:
    """Report routes, and single hosts and paths of routes, that an earlier route shadows."""
    matches = [route.match for route in balancer.routes]
    counts = [len(match.host_patterns) * len(match.path_patterns) for match in matches]
    if sum(counts) > ROUTES_MAX:
        message = f"these routes have {sum(counts):,} combinations of a host and a path"
        document.add_at(_ROUTES, message, f"write at most {ROUTES_MAX:,}")
        return

    cases = [
        _Case(index, host, path, frozenset(match.method or ()), frozenset(match.conditions))
        for index, match in enumerate(matches)
        for host in match.host_patterns
        for path in match.path_patterns
    ]
    shadowed: dict[int, dict[tuple[str, str | Regex], int]] = {}
    for case, covering in _find_unreachable(document, cases, aliases):
        shadowed.setdefault(case.route, {})[case.host, case.path] = covering

    for index, covering_by_case in shadowed.items():
        line = document.line(*_ROUTES, min(covering_by_case.values()))
        if len(covering_by_case) == counts[index] and len(set(covering_by_case.values())) == 1:
            message = f"this route is unreachable: the one on line {line} takes them all"
            document.add_at((*_ROUTES, index), message, "put it before that one, or remove it")
        else:
            _report_unused_entries(document, index, matches[index], covering_by_case)


def _report_unused_entries(
    document: Document,
    index: int,
    match: MatchSection,
    covering_by_case: Mapping[tuple[str, str | Regex], int],
) -> None:
    """Report the hosts and paths in a route's lists that are shadowed in every combination."""
    hosts = match.host_patterns
    paths = match.path_patterns
    entries = {
        "host": [[(host, path) for path in paths] for host in match.hosts],
        "path": [[(host, path) for host in hosts] for path in match.paths],
    }
    for key, cases_by_entry in entries.items():
        for position, cases in enumerate(cases_by_entry if len(cases_by_entry) > 1 else ()):
            if all(case in covering_by_case for case in cases):
                line = document.line(*_ROUTES, covering_by_case[cases[0]])
                document.add_at(
                    (*_ROUTES, index, "match", key, position),
                    f"this {key} is unreachable: the route on line {line} takes its requests",
                    "put this route before that one, or remove it here",
                )


def _find_unreachable(
    document: Document, cases: Sequence[_Case], aliases: Mapping[str, str]
) -> Iterator[tuple[_Case, int]]:
    """Yield each case that an earlier route shadows, and the index of the first such route.

    A case shadows another if it has the same host or a wildcard for it; the same path, a prefix of
    it, or a pattern that matches an exact path; and no condition that the other lacks. Regular
    expressions aren't compared with each other.
    """
    patterns = _PathPatterns(document, cases)
    uses = Counter(condition for case in cases for condition in case.conditions)

    def key_of(case: _Case, path: str) -> _Key:
        # A case shadows only those with all of its conditions, so it is listed under the rarest.
        return case.host, path, min(case.conditions, key=uses.__getitem__, default=None)

    by_pattern: dict[_Key, list[_Case]] = {}
    for case in cases:
        if pattern := _pattern(case.path):
            by_pattern.setdefault(key_of(case, pattern), []).append(case)

    earlier: dict[_Key, list[_Case]] = {}
    for case in cases:
        hosts = _covering_hosts(case.host, aliases)
        conditions = (None, *case.conditions)
        paths = (earlier, _covering_paths(case.path)), (by_pattern, patterns.matching(case.path))
        covering = min(
            (
                other.route
                for listed, keys in paths
                for key in product(hosts, keys, conditions)
                for other in listed.get(key, ())
                if other.route < case.route and _has_no_extra_conditions(other, case)
            ),
            default=None,
        )
        if covering is not None:
            yield case, covering
        elif not document.any_invalid_in((*_ROUTES, case.route)):
            # Invalid conditions are replaced by defaults, which would match too much.
            earlier.setdefault(key_of(case, _path_key(case.path)), []).append(case)


class _PathPatterns:
    """All globs and regular expressions of a file, to match an exact path in one pass."""

    def __init__(self, document: Document, cases: Iterable[_Case]) -> None:
        last_route = {text: case.route for case in cases if (text := _pattern(case.path))}
        self._texts = list(last_route)  # by index in the set
        self._set: PatternSet | None = None
        if self._texts:
            try:
                self._set = PatternSet(self._texts)
            except ValueError as error:  # each pattern alone was valid
                path = (*_ROUTES, last_route[self._texts[-1]], "match", "path")
                document.add_at(path, str(error), "use fewer or simpler patterns")

    def matching(self, path: str | Regex) -> list[str]:
        """Return the patterns that match this exact path."""
        exact = plain_path(path)
        if self._set is None or not exact or exact.endswith("*"):
            return []
        return [self._texts[position] for position in self._set.matching(exact.encode("ascii"))]


def _pattern(path: str | Regex) -> str:
    if isinstance(path, Regex):
        return path.text
    return glob_pattern(path) if is_glob(path) else ""


def _path_key(path: str | Regex) -> str:
    """Return a key for comparing paths. A regular expression never equals a plain path."""
    return f"regex {path.text}" if isinstance(path, Regex) else path


def _covering_hosts(host: str, aliases: Mapping[str, str]) -> set[str]:
    """Return the route hosts that include this host: any, itself, wildcards, and its service."""
    hosts = hosts_matching(host)
    return hosts.union(*(_covering_hosts(aliases[alias], {}) for alias in hosts & aliases.keys()))


def _covering_paths(path: str | Regex) -> set[str]:
    """Return the `_path_key` of each path that would match all requests for this one."""
    key = _path_key(path)
    # Every path that a glob matches starts with this stem.
    stem = "" if isinstance(path, Regex) else key.partition("*")[0]
    return {"*", key, *(f"{stem[:length]}*" for length in range(1, len(stem) + 1))}


def _has_no_extra_conditions(earlier: _Case, later: _Case) -> bool:
    """Return whether the earlier route's conditions hold whenever the later route's do."""
    methods = not earlier.methods or (later.methods and later.methods <= earlier.methods)
    return bool(methods) and earlier.conditions <= later.conditions
