"""Finds the sets of paths that may overlap with another, so that not all pairs need to be compared.

The index is a tree with a level for each segment. So `/shop/*` is compared with `/*` and `/shop/cart`,
but not with a thousand other folders, and `/api/v[0-9]+/users` not with `/api/v[0-9]+/orders`.
"""

from bisect import bisect_left
from collections.abc import Iterable, Iterator
from functools import cached_property, lru_cache
from typing import NamedTuple

from gslb.common.pattern_examples import GAP, WIDE_GAP, skeleton
from gslb.common.patterns import MATCHERS_MAX
from gslb.config.requests.paths import Paths

# Comparing two patterns takes about half a millisecond. Only a few hundred patterns that all begin
# with `.*`, and that end alike, need this many comparisons.
PATTERN_PAIRS_MAX = 10_000
TOO_MANY_PATTERNS = f"more than {PATTERN_PAIRS_MAX:,} pairs of the routes' patterns may overlap"


class TooManyPatterns(Exception):
    """An index has given out PATTERN_PAIRS_MAX pairs of patterns."""


class _Segment(NamedTuple):
    """What one segment of some paths begins with, and whether that is all of it."""

    start: str
    is_whole: bool


class _Shape(NamedTuple):
    """What all paths of a set have in common, in lower case.

    Attributes:
        segments: Their first segments, or all.
        is_open: Whether further segments may follow.
        end: They end with this.
    """

    segments: tuple[_Segment, ...]
    is_open: bool
    end: str


@lru_cache(MATCHERS_MAX)
def _shape(paths: Paths) -> _Shape:
    text = skeleton(paths.pattern) if paths.kind == "pattern" else paths.start.lower()
    text += WIDE_GAP if paths.kind == "prefix" else ""
    head, wide_gap, _ = text.partition(WIDE_GAP)
    parts = (head + GAP if wide_gap else head).split("/")
    segments = tuple(_Segment(part.partition(GAP)[0], GAP not in part) for part in parts)
    return _Shape(segments, bool(wide_gap), text.replace(GAP, WIDE_GAP).rpartition(WIDE_GAP)[2])


class _Node[T]:
    """The items that begin with the same segments. `closed` have no others, and `open` may have any."""

    def __init__(self) -> None:
        self.closed: list[T] = []
        self.open: list[T] = []
        self.children: dict[_Segment, _Node[T]] = {}

    @cached_property
    def _sorted(self) -> list[_Segment]:
        return sorted(self.children)

    def children_like(self, segment: _Segment) -> Iterator[_Node[T]]:
        """Yield those whose segment may be the same text as this one."""
        start = segment.start
        for length in range(len(start)):
            if shorter := self.children.get(_Segment(start[:length], False)):
                yield shorter
        first = bisect_left(self._sorted, (start,))
        end = bisect_left(self._sorted, (start + ("\0" if segment.is_whole else "\x7f"),))
        yield from map(self.children.__getitem__, self._sorted[first:end])

    def overlapping(self, shape: _Shape) -> Iterator[T]:
        pending = [(self, 0)]
        while pending:
            node, depth = pending.pop()
            yield from node.open
            if depth < len(shape.segments):
                pending += ((one, depth + 1) for one in node.children_like(shape.segments[depth]))
            else:
                yield from node.closed
                pending += ((one, depth) for one in node.children.values() if shape.is_open)


class PathIndex[T]:
    """Holds items by their paths."""

    def __init__(self, items: Iterable[tuple[Paths, T]]) -> None:
        self._root = _Node[tuple[int, Paths, str, T]]()
        self._pattern_pairs: set[tuple[Paths, Paths]] = set()
        for number, (paths, item) in enumerate(items):
            node, shape = self._root, _shape(paths)
            for segment in shape.segments:
                node = node.children.get(segment) or node.children.setdefault(segment, _Node())
            (node.open if shape.is_open else node.closed).append((number, paths, shape.end, item))

    def overlapping(self, paths: Paths) -> Iterator[T]:
        """Yield in their order the items that may have one of these paths. Raises TooManyPatterns."""
        shape = _shape(paths)
        for _, other, end, item in sorted(self._root.overlapping(shape)):
            if not (end.endswith(shape.end) or shape.end.endswith(end)):
                continue
            if paths.kind == other.kind == "pattern":
                self._pattern_pairs.add((paths, other))
                if len(self._pattern_pairs) > PATTERN_PAIRS_MAX:
                    raise TooManyPatterns
            yield item
