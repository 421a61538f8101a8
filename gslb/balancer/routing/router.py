"""Finds the route of a request: the first one that matches, in declared order.

The proxy calls it for each request. A thousand routes cost little more than ten: each host has its
paths in dictionaries, with one lookup for each distinct prefix length, and its patterns in a set
that is matched in one pass. Conditions are tested only for routes whose host and path match.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Any, Generic, TypeVar

from gslb.balancer.routing.normal_path import normal_path
from gslb.common.patterns import PatternSet, compile_pattern, glob_pattern, is_glob
from gslb.http.request import Request, host_name
from gslb.model import Condition, Route

HOSTS_MAX = 1024  # in the cache of a Router. Clients choose the Host, of at most 261 bytes

T = TypeVar("T")

Test = Callable[[Request], bool]
# For each path, the indexes of its routes in declared order.
Indexes = dict[str, list[int]]


class _PathIndex:
    """Indexes the routes of one host by their exact path, their prefix or their pattern.

    Args:
        routes: Each route with its index in the declared order.

    Raises:
        ValueError: RE2 doesn't support a pattern.
    """

    __slots__ = ("_any_path", "_exact", "_pattern_set", "_patterns", "_prefix_lengths", "_prefixes")

    def __init__(self, routes: Iterable[tuple[int, Route]]) -> None:
        self._exact: Indexes = {}
        self._prefixes: Indexes = {}
        patterns: Indexes = {}
        for index, route in routes:
            path = route.path
            if route.pattern or is_glob(path):
                indexes = patterns.setdefault(route.pattern or glob_pattern(path), [])
            elif path.endswith("*") or not path:
                indexes = self._prefixes.setdefault(path[:-1], [])
            else:
                indexes = self._exact.setdefault(path, [])
            indexes.append(index)
        self._prefix_lengths = tuple(sorted({len(prefix) for prefix in self._prefixes if prefix}))
        self._any_path = self._prefixes.get("", ())
        self._patterns = list(patterns.values())  # by index in the set
        self._pattern_set = PatternSet(tuple(patterns)) if patterns else None

    def first(self, path: str, best: int) -> int:
        """Return the lowest index of a route that matches `path`, or `best` if that is lower."""
        if self._any_path and self._any_path[0] < best:
            best = self._any_path[0]
        indexes = self._exact.get(path)
        if indexes is not None and indexes[0] < best:
            best = indexes[0]
        for length in self._prefix_lengths:
            indexes = self._prefixes.get(path[:length])
            if indexes is not None and indexes[0] < best:
                best = indexes[0]
        if self._pattern_set is not None:
            best = min([best, *(indexes[0] for indexes in self._by_pattern(path))])
        return best

    def all(self, path: str) -> set[int]:
        """Return the indexes of all routes that match `path`."""
        prefixes = (self._prefixes.get(path[:length], ()) for length in self._prefix_lengths)
        return {*self._any_path}.union(
            self._exact.get(path, ()), *prefixes, *self._by_pattern(path)
        )

    def every(self) -> Iterator[int]:
        """Yield the indexes of the routes for all paths."""
        for indexes in (*self._exact.values(), *self._prefixes.values(), *self._patterns):
            yield from indexes

    def _by_pattern(self, path: str) -> list[list[int]]:
        """Return the route indexes of each pattern that matches `path`."""
        if not self._pattern_set:
            return []
        return [self._patterns[index] for index in self._pattern_set.matching(path.encode("ascii"))]


class Router(Generic[T]):
    """The compiled routes of a region's balancer. It is immutable, and each Plan has its own.

    Args:
        routes: The routes. A host in `Route.hosts` is a name, `*.name`, or `name:port` to match
            only that port.
        values: The value that `find` returns for each route.

    Raises:
        ValueError: RE2 doesn't support a pattern.
    """

    __slots__ = (
        "_any_host",
        "_by_host",
        "_catch_all",
        "_conditions",
        "_has_wildcards",
        "_hosts",
        "_values",
    )

    def __init__(self, routes: Sequence[Route], values: Sequence[T]) -> None:
        self._values = values
        self._conditions = tuple(
            compile_conditions(route) if route.conditional else None for route in routes
        )
        hosts: dict[str, list[tuple[int, Route]]] = {}
        for index, route in enumerate(routes):
            for host in route.hosts:
                hosts.setdefault(host.lower(), []).append((index, route))
        self._hosts = {host: _PathIndex(listed) for host, listed in hosts.items()}
        self._has_wildcards = any(host.startswith("*.") for host in hosts)
        self._any_host = _PathIndex(
            (index, route) for index, route in enumerate(routes) if not route.hosts
        )
        self._by_host: dict[str, tuple[_PathIndex, ...]] = {}
        # Many balancers have one route for everything, which needs no search.
        self._catch_all = values[0] if routes and _matches_any_target(routes[0]) else None

    def _indexes_for(self, host: str) -> tuple[_PathIndex, ...]:
        if host not in self._by_host:
            if len(self._by_host) >= HOSTS_MAX:
                self._by_host.clear()
            self._by_host[host] = tuple(self._match_host(host))
        return self._by_host[host]

    def _match_host(self, host: str) -> Iterator[_PathIndex]:
        """Yield the routes for any host, and those for each form of this host's name."""
        yield self._any_host
        authority = host.lower()
        name = host_name(authority)
        if name in self._hosts:
            yield self._hosts[name]
        if authority != name and authority in self._hosts:
            yield self._hosts[authority]
        parent = name if self._has_wildcards else ""
        while "." in parent:
            parent = parent[parent.index(".") + 1 :]
            if f"*.{parent}" in self._hosts:
                yield self._hosts[f"*.{parent}"]

    def find(self, host: str, path: str) -> T | None:
        """Return the value of the first route whose host and path match, or None.

        This ignores conditions. If the route has any, call `choose`.

        Args:
            host: The Host header, or the host of an absolute target.
            path: The path as it was received, without the query.
        """
        if self._catch_all is not None:
            return self._catch_all
        if "%" in path or "//" in path or "/." in path:
            path = normal_path(path)
        best = len(self._values)
        for paths in self._by_host.get(host) or self._indexes_for(host):
            best = paths.first(path, best)
        return self._values[best] if best < len(self._values) else None

    def choose(self, request: Request, host: str = "") -> T | None:
        """Return the value of the first route that matches, including its conditions, or None.

        `host` replaces that of the request, unless it is empty.
        """
        return next(self.matching(request, request.path.decode("ascii"), host), None)

    def matching(self, request: Request, path: str, host: str = "") -> Iterator[T]:
        """Yield the values of all routes that would match a request with this path, in order."""
        path = normal_path(path)
        indexes = self._indexes_for(host or request.host)
        matching = set[int]().union(*(paths.all(path) for paths in indexes))
        for index in sorted(matching):
            conditions = self._conditions[index]
            if conditions is None or conditions(request):
                yield self._values[index]

    def of_host(self, host: str) -> list[T]:
        """Return the values of the routes that match a host, with any path and any conditions."""
        return [self._values[index] for paths in self._indexes_for(host) for index in paths.every()]


class RoutesByHost:
    """Tells which routes the requests for a host can get, whatever their paths are."""

    def __init__(self, routes: Sequence[Route]) -> None:
        self._routes = routes
        self._router = Router([Route(hosts=route.hosts) for route in routes], range(len(routes)))

    def reachable(self, host: str) -> Iterator[int]:
        """Yield the indexes of these routes in order, until one takes all requests."""
        for index in sorted(self._router.of_host(host)):
            yield index
            if self._routes[index].takes_any:
                return


def _matches_any_target(route: Route) -> bool:
    return route.path in ("", "*") and not (route.hosts or route.pattern)


def compile_conditions(route: Route) -> Test:
    """Compile the conditions of a route into one test. Raises ValueError for a bad pattern."""
    methods = frozenset(method.encode("ascii") for method in route.methods)
    tests = tuple(_compile_condition(condition) for condition in route.conditions)
    return lambda request: (
        (not methods or request.method in methods) and all(test(request) for test in tests)
    )


def _compile_condition(condition: Condition) -> Test:
    """Compile a condition into a test of a request."""
    if condition.source == "listener":
        return lambda request: request.listener == condition.name

    name = condition.name.encode("ascii")
    matches = _compile_value_test(condition)
    if condition.source == "header":
        return lambda request: matches(request.header(name))
    return lambda request: matches(request.query(name))


def _compile_value_test(condition: Condition) -> Callable[[bytes | None], bool]:
    """Return the test for a value, which is None if the header or parameter is missing."""
    text = condition.text.encode("latin-1")
    match condition.kind:
        case "present":
            return lambda value: value is not None
        case "absent":
            return lambda value: value is None
        case "exact":
            return lambda value: value == text
        case "prefix":
            return lambda value: value is not None and value.startswith(text)
    pattern: Any = compile_pattern(condition.text)
    return lambda value: value is not None and pattern.fullmatch(value) is not None
