"""Sets of paths: whether one includes another, an example of them, and an index of many."""

import re
from bisect import bisect_left
from collections.abc import Iterable, Iterator, Sequence
from functools import lru_cache
from itertools import takewhile
from typing import Literal, NamedTuple

from gslb.common.pattern_examples import example
from gslb.common.patterns import MATCHERS_MAX, covering_globs, glob_pattern, is_glob
from gslb.model import Route

# An example looks like an everyday path if it can. It always has the form that routes match.
_EVERYDAY = r"(?:/[a-z0-9](?:[-.\w]*\w)?)+"
_CHARACTER = "(?:[^/.%?# ]|%(?:2[035A]|3F|[89A-F][0-9A-F]))"
_NORMAL = rf"/|(?:/\.*{_CHARACTER}(?:{_CHARACTER}|\.)*)+/?"


class Paths(NamedTuple):
    """The paths that match a regular expression. They all begin with `start`, apart from case."""

    kind: Literal["exact", "prefix", "pattern"]
    start: str
    pattern: str

    @classmethod
    def of(cls, route: Route) -> Paths:
        return cls.matching(route.pattern) if route.pattern else cls.written(route.path_label)

    @classmethod
    @lru_cache(MATCHERS_MAX)
    def written(cls, path: str) -> Paths:
        """Return the paths of a route's `path`: an exact one, a prefix or a glob."""
        start = path.partition("*")[0]
        if is_glob(path):
            return cls("pattern", start, glob_pattern(path))
        if start == path:
            return cls("exact", path, re.escape(path))
        return cls("prefix", start, re.escape(start) + ".*")

    @classmethod
    @lru_cache(MATCHERS_MAX)
    def matching(cls, pattern: str) -> Paths:
        starts = [glob.partition("*")[0] for glob in covering_globs(pattern)]
        columns = zip(*starts, strict=False)
        common = takewhile(lambda characters: len(set(characters)) == 1, columns)
        return cls("pattern", "".join(characters[0] for characters in common), pattern)

    def includes(self, other: Paths) -> bool:
        if self in (other, ANY_PATH):
            return True
        if "pattern" in (self.kind, other.kind):
            return example((other.pattern, _NORMAL), (self.pattern,)) is None
        return self.kind == "prefix" and other.start.startswith(self.start)


ANY_PATH = Paths.written("/*")


def common_path(sets: Sequence[Paths], avoiding: Sequence[Paths] = ()) -> str | None:
    """Return a path that is in all of some sets, and in none of the others, if there is one."""
    narrowest = max(sets, key=lambda one: (one.kind == "exact", len(one.start)))
    if narrowest.kind == "exact":
        is_common = all(one.includes(narrowest) for one in sets)
        is_avoided = any(one.includes(narrowest) for one in avoiding)
        return narrowest.start if is_common and not is_avoided else None
    if not avoiding and all(one.kind == "prefix" for one in sets):
        return narrowest.start + "x" if all(one.includes(narrowest) for one in sets) else None
    patterns = tuple(one.pattern for one in sets)
    avoided = tuple(one.pattern for one in avoiding)
    return example((*patterns, _EVERYDAY), avoided) or example((*patterns, _NORMAL), avoided)


class PathIndex[T]:
    """Finds the items whose paths may overlap with others, because one start begins with the other.

    So `/shop/*` is compared with `/*` and `/shop/cart`, but not with a thousand other folders.
    """

    def __init__(self, items: Iterable[tuple[Paths, T]]) -> None:
        self._by_start: dict[str, list[tuple[Paths, T]]] = {}
        for paths, item in items:
            self._by_start.setdefault(paths.start.lower(), []).append((paths, item))
        self._starts = sorted(self._by_start)
        self._lengths = sorted(set(map(len, self._starts)))

    def overlapping(self, paths: Paths) -> Iterator[T]:
        start = paths.start.lower()
        for length in self._lengths[: bisect_left(self._lengths, len(start))]:
            shorter = self._by_start.get(start[:length], ())
            yield from (item for one, item in shorter if one.kind != "exact")

        first = bisect_left(self._starts, start)
        end = bisect_left(self._starts, start + ("\0" if paths.kind == "exact" else "\x7f"))
        for longer in self._starts[first:end]:
            yield from (item for _, item in self._by_start[longer])
