"""Sets of paths: whether one includes another, and an example of them."""

import re
from collections.abc import Sequence
from functools import lru_cache
from typing import Literal, NamedTuple

from gslb.common.pattern_examples import example
from gslb.common.patterns import MATCHERS_MAX, glob_pattern, is_glob
from gslb.model import Route

# An example looks like an everyday path if it can. It always has the form that routes match.
_EVERYDAY = r"(?:/[a-z0-9](?:[-.\w]*\w)?)+"
_CHARACTER = "(?:[^/.%?# ]|%(?:2[035A]|3F|[89A-F][0-9A-F]))"
_NORMAL = rf"/|(?:/\.*{_CHARACTER}(?:{_CHARACTER}|\.)*)+/?"


class Paths(NamedTuple):
    """The paths that match a regular expression. Unless it is a "pattern", `start` is its text."""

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
            return cls.matching(glob_pattern(path))
        if start == path:
            return cls("exact", path, re.escape(path))
        return cls("prefix", start, re.escape(start) + ".*")

    @classmethod
    def matching(cls, pattern: str) -> Paths:
        return cls("pattern", "", pattern)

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
