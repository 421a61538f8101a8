"""Follows a route's rewrite in both directions: which paths servers get, and what a client must send."""

import re
from collections.abc import Iterator

from gslb.balancer.routing.normal_path import normal_path
from gslb.balancer.routing.rewrite import parse_substitute, replaced_prefix
from gslb.common.pattern_examples import group_spans
from gslb.common.patterns import compile_pattern
from gslb.config.requests.paths import Paths, common_path
from gslb.config.requests.table import server_path
from gslb.model import Rewrite, Route


def changes_paths(route: Route) -> bool:
    """Return whether a route's servers may get a path that another route would match."""
    return route.rewrite is not None and not route.rewrite.normalize


def server_paths(route: Route, paths: Paths) -> list[Paths]:
    """Return the paths that servers get if clients send some paths to a route, the widest first.

    A regular expression may give too many. `client_path` finds nothing for those.
    """
    rewrite = route.rewrite
    if rewrite is None or rewrite.normalize:
        return [paths]
    if rewrite.prefix is not None and paths.kind == "prefix":
        return [Paths.written(server_path(route, paths.start) + "*")]

    found = []
    if rewrite.regex is not None:
        found.append(Paths.matching(_result_pattern(rewrite)))
        if not Paths.matching(rewrite.regex).includes(paths):
            found.append(paths)  # those that it doesn't match stay as they are
    if (path := common_path([paths])) and (sent := server_path(route, path)):
        # If the substitution keeps the example's last character, it probably keeps any ending.
        keeps_end = rewrite.regex and paths.kind == "prefix" and sent[-1] == path[-1]
        found.append(
            Paths.written(normal_path(sent[:-1]) + "*" if keeps_end else normal_path(sent))
        )
    return found


def client_path(route: Route, paths: Paths, wanted: str) -> str | None:
    """Return one of some paths for which a route sends the wanted one to its servers, if any."""
    for candidate in _candidates(route, paths, wanted):
        path = common_path([paths, candidate])
        if path is not None and normal_path(server_path(route, path)) == wanted:
            return path
    return None


def _candidates(route: Route, paths: Paths, wanted: str) -> Iterator[Paths]:
    rewrite = route.rewrite or Rewrite()
    if rewrite.prefix is not None:
        stem = route.path.removesuffix("*")
        yield Paths.written(replaced_prefix(wanted, rewrite.prefix, stem or "/"))
    if rewrite.regex is not None and (pattern := _source_pattern(rewrite, wanted)):
        yield Paths.matching(pattern)
    yield Paths.written(wanted)
    yield paths


def _substitution(rewrite: Rewrite) -> tuple[str, list[tuple[int, int]], tuple[str | int, ...]]:
    assert rewrite.regex is not None
    spans = group_spans(rewrite.regex)
    return rewrite.regex, spans, parse_substitute(rewrite.substitute.partition("?")[0], 9)


def _result_pattern(rewrite: Rewrite) -> str:
    """Return a pattern for the results of a substitution. `g2` is the group for its part 2."""
    regex, spans, parts = _substitution(rewrite)
    return "".join(
        re.escape(part)
        if isinstance(part, str)
        else f"(?P<g{index}>{regex[slice(*spans[part - 1])] if part <= len(spans) else '.*'})"
        for index, part in enumerate(parts)
    )


def _source_pattern(rewrite: Rewrite, wanted: str) -> str | None:
    """Return the expression of a rewrite with the texts in its groups that give the wanted path."""
    regex, spans, parts = _substitution(rewrite)
    try:
        match = compile_pattern(_result_pattern(rewrite)).fullmatch(wanted.encode())
    except ValueError:  # it has become too long
        return None
    if match is None:
        return None
    texts = {
        spans[part - 1]: match[f"g{index}".encode()].decode()
        for index, part in enumerate(parts)
        if isinstance(part, int) and part <= len(spans)
    }
    pattern, position = "", 0
    for (start, end), text in sorted(texts.items()):
        if start >= position:  # an outer group decides the text of those in it
            pattern += regex[position:start] + re.escape(text)
            position = end
    return pattern + regex[position:]
