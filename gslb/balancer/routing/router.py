"""Finds the route of a request: the first one that matches, in declared order.

The proxy calls it for each request. A thousand routes cost little more than ten: each host has its
paths in dictionaries, with at most one lookup for each distinct prefix length, and its patterns in
a set that is matched in one pass. Conditions are tested only for routes whose host and path match.
Routes that require a value of a header or a parameter, or its beginning, are in dictionaries by
that value.

A host's dictionaries are built at its first lookup, or ahead of it by `prepare`. Routers share those
that are equal, so after a reload only the hosts that have changed need new ones.
"""

import sys
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from itertools import groupby
from typing import Any, NamedTuple

from gslb.balancer.routing.normal_path import normal_path
from gslb.common.patterns import compile_pattern, glob_pattern, is_glob, shared_pattern_set
from gslb.common.reuse import reused
from gslb.http.client_address import parse_address
from gslb.http.request import Request, host_name
from gslb.model import Condition, NetworkSet, Route

HOSTS_MAX = 1024  # in the cache of a Router. Clients choose the Host, of at most 261 bytes


_Field = tuple[str, bytes]  # the source of a condition, and its name


class _Fields(dict[_Field, bytes | None]):
    """The headers and parameters of one request. Each is read once, when it is first needed."""

    __slots__ = ("request",)

    def __init__(self, request: Request) -> None:
        self.request = request

    def is_from(self, networks: NetworkSet) -> bool:
        """Return whether the client is in these networks. An unknown one is in none."""
        client = parse_address(self.request.verified_address().decode())
        return client is not None and client in networks and not client.is_unspecified

    def __missing__(self, field: _Field) -> bytes | None:
        source, name = field
        request = self.request
        value = self[field] = request.header(name) if source == "header" else request.query(name)
        return value


Test = Callable[[_Fields], bool]


class _Key(NamedTuple):
    """A route can match only if the first `length` bytes of a field, or all of them, are `text`."""

    field: _Field
    length: int | None
    text: bytes


class _SamePath:
    """The routes of one host that have the same path, as their indexes in declared order."""

    __slots__ = ("_keyed", "_unkeyed", "first")

    def __init__(self, first: int) -> None:
        self.first = first
        self._unkeyed: list[int] = []
        self._keyed: dict[tuple[_Field, int | None], dict[bytes, list[int]]] = {}

    def add(self, index: int, key: _Key | None) -> None:
        if key is None:
            self._unkeyed.append(index)
        else:
            by_text = self._keyed.setdefault((key.field, key.length), {})
            by_text.setdefault(key.text, []).append(index)

    def candidates(self, fields: _Fields) -> list[int]:
        """Return the routes that their keys don't rule out, in any order."""
        indexes = self._unkeyed.copy()
        for (field, length), by_text in self._keyed.items():
            if (value := fields[field]) is not None:
                indexes += by_text.get(value[:length], ())
        return indexes

    def every(self) -> Iterator[int]:
        yield from self._unkeyed
        for by_text in self._keyed.values():
            for indexes in by_text.values():
                yield from indexes


class _Matches:
    """The routes of one host that match a path. `first` is the lowest index among them."""

    __slots__ = ("first", "groups")

    def __init__(self, *groups: _SamePath) -> None:
        self.groups = groups
        self.first = min([same.first for same in groups], default=sys.maxsize)


_NO_MATCHES = _Matches()


class _PathIndex:
    """The routes of one host, indexed by path.

    Each exact path and each prefix also lists the routes of the shorter prefixes that it begins
    with. So a search ends at the longest one.

    Args:
        routes: For each route, its index in the declared order, its path, its pattern and its key.

    Raises:
        ValueError: RE2 doesn't support a pattern.
    """

    __slots__ = (
        "__weakref__",
        "_exact",
        "_groups",
        "_lengths",
        "_pattern_set",
        "_patterns",
        "_prefixes",
    )

    def __init__(self, routes: Iterable[tuple[int, str, str, _Key | None]]) -> None:
        exact: dict[str, _SamePath] = {}
        prefixes: dict[str, _SamePath] = {}
        patterns: dict[str, _SamePath] = {}
        for index, path, pattern, key in routes:
            if pattern or is_glob(path):
                table, text = patterns, pattern or glob_pattern(path)
            elif path.endswith("*") or not path:
                table, text = prefixes, path[:-1]
            else:
                table, text = exact, path
            table.setdefault(text, _SamePath(index)).add(index, key)
        self._groups = *exact.values(), *prefixes.values(), *patterns.values()
        self._lengths = sorted(set(map(len, prefixes)), reverse=True)

        def above(path: str) -> list[_SamePath]:
            starts = (path[:length] for length in self._lengths if length <= len(path))
            return [prefixes[start] for start in starts if start in prefixes]

        self._exact = {path: _Matches(same, *above(path)) for path, same in exact.items()}
        self._prefixes = {prefix: _Matches(*above(prefix)) for prefix in prefixes}
        self._patterns = list(patterns.values())  # by index in the set
        self._pattern_set = shared_pattern_set(tuple(patterns)) if patterns else None

    def matching(self, path: str) -> _Matches:
        """Return the routes that match `path`."""
        found = self._exact.get(path)
        if found is None:
            for length in self._lengths:
                if (found := self._prefixes.get(path[:length])) is not None:
                    break
            else:
                found = _NO_MATCHES
        if self._pattern_set is None:
            return found
        indexes = self._pattern_set.matching(path.encode("ascii"))
        return _Matches(*found.groups, *map(self._patterns.__getitem__, indexes))

    def every(self) -> Iterator[int]:
        """Yield the indexes of the routes for all paths."""
        for same in self._groups:
            yield from same.every()


_path_index = reused(_PathIndex)


class HostTable:
    """Finds routes by their hosts alone.

    Args:
        hosts: The hosts of each route. Each is a name, `*.name`, or `name:port` to match only that
            port. A route without any matches all hosts.

    Attributes:
        indexes: For each of these in lower case, its routes in order. None stands for any host.
    """

    __slots__ = ("_has_wildcards", "indexes")

    def __init__(self, hosts: Iterable[Sequence[str]]) -> None:
        self.indexes: dict[str | None, list[int]] = {}
        end = 0
        for names, routes in groupby(hosts):
            start, end = end, end + len(list(routes))
            for name in names or (None,):
                self.indexes.setdefault(name and name.lower(), []).extend(range(start, end))
        self._has_wildcards = any(name and name.startswith("*.") for name in self.indexes)

    def forms_of(self, host: str) -> Iterator[str | None]:
        """Yield the keys of `indexes` that match the host of a request."""
        if None in self.indexes:
            yield None
        authority = host.lower()
        name = host_name(authority)
        if name in self.indexes:
            yield name
        if authority != name and authority in self.indexes:
            yield authority
        parent = name if self._has_wildcards else ""
        while "." in parent:
            parent = parent[parent.index(".") + 1 :]
            if f"*.{parent}" in self.indexes:
                yield f"*.{parent}"

    def matching(self, host: str) -> list[int]:
        """Return the indexes of the routes that match a host, in order."""
        return sorted({index for form in self.forms_of(host) for index in self.indexes[form]})


class Router[T]:
    """The compiled routes of a region's balancer. Each Plan has its own.

    Args:
        routes: The routes. For their hosts, see `HostTable`.
        values: The value that `find` returns for each route, by its index.
    """

    __slots__ = (
        "_by_host",
        "_catch_all",
        "_conditions",
        "_hosts",
        "_keys",
        "_paths",
        "_routes",
        "_values",
    )

    def __init__(self, routes: Sequence[Route], values: Sequence[T] | Mapping[int, T]) -> None:
        self._routes = routes
        self._values = values
        self._keys = _choose_keys(routes)
        self._hosts = HostTable([route.hosts for route in routes])
        self._paths: dict[str | None, _PathIndex] = {}  # by the keys of the HostTable
        self._conditions: dict[int, Test] = {}  # of the routes in `_paths`
        self._by_host: dict[str, tuple[_PathIndex, ...]] = {}
        # Many balancers have one route for everything, which needs no search.
        self._catch_all = values[0] if routes and _matches_any_target(routes[0]) else None

    def prepare(self) -> Iterator[None]:
        """Index the paths of all hosts, and yield after each.

        Raises:
            ValueError: RE2 doesn't support a pattern. Validation rejects such routes earlier.
        """
        for form in self._hosts.indexes:
            self._paths_of(form)
            yield

    def _paths_of(self, form: str | None) -> _PathIndex:
        if form not in self._paths:
            rows = []
            for index in self._hosts.indexes[form]:
                route = self._routes[index]
                rows.append((index, route.path, route.pattern, self._keys.get(index)))
                if route.conditional and index not in self._conditions:
                    self._conditions[index] = _compile_conditions(route)
            self._paths[form] = _path_index(tuple(rows))
        return self._paths[form]

    def _indexes_for(self, host: str) -> tuple[_PathIndex, ...]:
        if (indexes := self._by_host.get(host)) is None:
            if len(self._by_host) >= HOSTS_MAX:
                self._by_host.clear()
            indexes = self._by_host[host] = tuple(map(self._paths_of, self._hosts.forms_of(host)))
        return indexes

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
        best = count = len(self._routes)
        for paths in self._by_host.get(host) or self._indexes_for(host):
            first = paths.matching(path).first
            if first < best:  # noqa: PLR1730 - min() is slower
                best = first
        return self._values[best] if best < count else None

    def choose(self, request: Request, host: str = "") -> T | None:
        """Return the value of the first route that matches, including its conditions, or None.

        `host` replaces that of the request, unless it is empty.
        """
        return next(self.matching(request, request.path.decode("ascii"), host), None)

    def matching(self, request: Request, path: str, host: str = "") -> Iterator[T]:
        """Yield the values of all routes that would match a request with this path, in order."""
        path = normal_path(path)
        fields = _Fields(request)
        candidates: set[int] = set()
        for paths in self._indexes_for(host or request.host):
            for same in paths.matching(path).groups:
                candidates.update(same.candidates(fields))
        for index in sorted(candidates):
            conditions = self._conditions.get(index)
            if conditions is None or conditions(fields):
                yield self._values[index]

    def of_host(self, host: str) -> list[T]:
        """Return the values of the routes that match a host, with any path and any conditions."""
        return [self._values[index] for paths in self._indexes_for(host) for index in paths.every()]


class RoutesByHost:
    """Tells which routes the requests for a host can get, whatever their paths are.

    Args:
        routes: The routes.
        hosts: The hosts of each, if they are not those in `Route.hosts`.
    """

    def __init__(self, routes: Sequence[Route], hosts: Sequence[Sequence[str]] = ()) -> None:
        self._routes = routes
        self._hosts = HostTable(hosts or [route.hosts for route in routes])

    def reachable(self, host: str) -> Iterator[int]:
        """Yield the indexes of these routes in order, until one takes all requests."""
        for index in self._hosts.matching(host):
            yield index
            if self._routes[index].takes_any:
                return


def _matches_any_target(route: Route) -> bool:
    return route.path in ("", "*") and not (route.hosts or route.pattern)


def _choose_keys(routes: Sequence[Route]) -> dict[int, _Key]:
    """Return the keys of routes by index: of the possible ones, that which the fewest others have."""
    possible = {
        index: [
            _Key(
                _field(one),
                len(one.text) if one.kind == "prefix" else None,
                one.text.encode("latin-1"),
            )
            for one in route.conditions
            if one.kind in ("exact", "prefix")
        ]
        for index, route in enumerate(routes)
        if route.conditions
    }
    uses = Counter(key for keys in possible.values() for key in keys)
    return {index: min(keys, key=uses.__getitem__) for index, keys in possible.items() if keys}


def _field(condition: Condition) -> _Field:
    return condition.source, condition.name.encode("ascii")


def _compile_conditions(route: Route) -> Test:
    """Compile the conditions of a route into one test. Raises ValueError for a bad pattern."""
    tests = [_compile_condition(condition) for condition in route.conditions]
    if methods := frozenset(method.encode("ascii") for method in route.methods):
        tests.insert(0, lambda fields: fields.request.method in methods)
    return tests[0] if len(tests) == 1 else lambda fields: all(test(fields) for test in tests)


def _compile_condition(condition: Condition) -> Test:
    """Compile a condition into a test of a request."""
    if condition.source == "listener":
        return lambda fields: fields.request.listener == condition.name
    if condition.source == "client":
        return lambda fields: fields.is_from(condition.networks)

    field = _field(condition)
    matches = _compile_value_test(condition)
    return lambda fields: matches(fields[field])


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
