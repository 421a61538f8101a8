"""Makes up a request that matches certain routes, and that no other route takes first.

The first attempt is the simplest request with the paths and the conditions of these routes. If the
router gives that to another route, the next attempts each avoid one thing which that route matches:
its path, its methods, its clients, or one of its conditions.
"""

import re
from collections.abc import Callable, Sequence
from functools import reduce
from ipaddress import ip_address
from typing import NamedTuple

from gslb.common.pattern_examples import example
from gslb.config.requests.paths import ANY_PATH, Paths, common_path
from gslb.http.request import Request
from gslb.model import AccessRule, Condition, Listener, NetworkSet, Route

ATTEMPTS_MAX = 64  # one is usually enough, and each route that is in the way adds a few
_METHODS = "GET", "POST", "PUT", "DELETE", "PATCH", "HEAD", "OPTIONS", "OTHER"
_VALUES = {"header": "[!-~](?:.*[!-~])?", "query": "[^&# ]+"}


class Field(NamedTuple):
    """A header field or a query parameter."""

    source: str
    name: str
    value: str


class Sample(NamedTuple):
    """A request that stands for its class. Its host and its client are "" for any that no route names."""

    host: str
    listener: Listener
    path: str = "/"
    method: str = "GET"
    fields: tuple[Field, ...] = ()
    client: str = ""

    @property
    def target(self) -> str:
        query = "&".join(f"{one.name}={one.value}" for one in self.fields if one.source == "query")
        return f"{self.path}?{query}" if query else self.path

    def request(self) -> Request:
        target = self.target
        lines = [f"{one.name}: {one.value}" for one in self.fields if one.source == "header"]
        head = "\r\n".join((f"{self.method} {target} HTTP/1.1", *lines, "", "")).encode("latin-1")
        method, name = self.method.encode(), self.listener.name
        return Request(
            method, self.host, target.encode("latin-1"), head, self.client.encode(), name
        )

    def __str__(self) -> str:
        """Describe it without the values of its fields, which may be secrets."""
        text = f"{self.method} {self.host.replace('*', 'any')}{self.path}"
        parts = [f"with the {one.source} {one.name}" for one in self.fields]
        if not self.host:
            parts.append("for any other host")
        if self.client:
            parts.append(f"from {self.client}")
        if self.listener.name:
            parts.append(f"at the listener {self.listener.name}")
        return " ".join((text, *parts))


class _Methods(NamedTuple):
    names: tuple[str, ...]


type _Part = Paths | _Methods | Condition


def find_sample(
    start: Sample,
    paths: Sequence[Paths],
    routes: Sequence[Route],
    obstacle: Callable[[Sample], Route | None] = lambda _: None,
) -> Sample | None:
    """Return a request, or None if there is no such request.

    Args:
        start: Has its host and its listener, and its client if that one fits.
        paths: Its path is in each of these.
        routes: It has their methods, and meets their conditions for fields and the client.
        obstacle: Returns the route that takes a request although it shouldn't, if any.
    """
    pending: list[tuple[_Part, ...]] = [()]
    for _ in range(ATTEMPTS_MAX):
        if not pending:
            break
        avoided = pending.pop()
        sample = _simplest(start, paths, routes, avoided)
        if sample is None:
            continue
        other = obstacle(sample)
        if other is None:
            return sample
        parts = _parts(other)
        if not any(part in avoided for part in parts):
            pending += [(*avoided, part) for part in parts]
    return None


def _parts(route: Route) -> list[_Part]:
    """Return the ways not to match a route."""
    parts: list[_Part] = [one for one in route.conditions if one.source != "listener"]
    if route.methods:
        parts.append(_Methods(route.methods))
    return parts if Paths.of(route) == ANY_PATH else [*parts, Paths.of(route)]


def _simplest(
    start: Sample, paths: Sequence[Paths], routes: Sequence[Route], avoided: Sequence[_Part]
) -> Sample | None:
    lists = [route.methods for route in routes if route.methods] or [_METHODS]
    methods = set(lists[0]).intersection(*lists)
    methods.difference_update(*(one.names for one in avoided if isinstance(one, _Methods)))
    if not methods:
        return None

    wanted = [one for route in routes for one in route.conditions if one.source != "listener"]
    unwanted = [one for one in avoided if isinstance(one, Condition)]
    fields = _fields([o for o in wanted if o.is_field], [o for o in unwanted if o.is_field])
    client = _client(start.client, wanted, unwanted)
    if fields is None or client is None:
        return None

    path = common_path(paths, [one for one in avoided if isinstance(one, Paths)])
    if path is None:
        return None
    method = next(one for one in lists[0] if one in methods)
    return Sample(start.host, start.listener, path, method, fields, client)


def _client(first: str, wanted: Sequence[Condition], avoided: Sequence[Condition]) -> str | None:
    """Return a client that meets some conditions, and none of the others."""
    rules = [AccessRule(one.networks) for one in wanted if one.source == "client"]
    if not rules and not first:
        return ""
    rules += [AccessRule(None, one.networks) for one in avoided if one.source == "client"]
    if first and all(rule.permits(ip_address(first)) for rule in rules):
        return first
    client = reduce(AccessRule.__and__, rules).client_beyond(AccessRule(NetworkSet()))
    return None if client is None else str(client)


def _fields(wanted: Sequence[Condition], avoided: Sequence[Condition]) -> tuple[Field, ...] | None:
    """Return the fewest fields that meet some conditions, and none of the others."""
    fields = []
    for source, name in dict.fromkeys((one.source, one.name) for one in (*wanted, *avoided)):
        met, unmet = (
            [one for one in conditions if (one.source, one.name) == (source, name)]
            for conditions in (wanted, avoided)
        )
        if all(one.kind == "absent" for one in met) and all(one.kind != "absent" for one in unmet):
            continue
        if any(one.kind == "absent" for one in met):
            return None
        # An exact value may be empty, or not ASCII. The router tests it against the others.
        exact = {one.text for one in met if one.kind == "exact"}
        avoiding = tuple(_pattern(one) for one in unmet if one.kind != "absent")
        value = min(exact) if exact else example((_VALUES[source], *map(_pattern, met)), avoiding)
        if value is None or len(exact) > 1:
            return None
        fields.append(Field(source, name, value))
    return tuple(fields)


def _pattern(condition: Condition) -> str:
    if condition.kind == "regex":
        return condition.text
    # No example has other characters than ASCII, and RE2 reads these escapes as single bytes.
    text = "".join(re.escape(one) if " " <= one <= "~" else r"\xff" for one in condition.text)
    return text if condition.kind == "exact" else f"{text}.*"
