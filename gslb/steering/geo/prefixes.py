"""Prefix tables: the class and the scope of any client address, as sorted intervals.

A chain of policies distinguishes few classes of clients, so most neighbouring networks merge, and a
table takes a few hundred kilobytes. One `bisect` and two XORs find a client's class and its scope
(RFC 7871): the widest prefix around the client in which all clients have this class.

Before they merge, a database has millions of intervals. As Python objects, these would take more
memory than the rest of the node. So they pass through iterators, and are stored only in arrays.
"""

from array import array
from bisect import bisect_left, bisect_right
from collections.abc import Callable, Hashable, Iterable, Mapping, Sequence, Sized
from dataclasses import dataclass
from itertools import chain, groupby, pairwise
from operator import itemgetter
from typing import Any

from gslb.steering.geo.ipv4_in_ipv6 import RANGES, WHOLE_ADDRESS, shifted, unwrap

EMBEDDED = 0  # the class of IPv6 ranges that embed IPv4 addresses; `find` never returns it
_LOW_64 = (1 << 64) - 1
_END_4 = 1 << 32
_END_6 = 1 << 128

Network = tuple[int, int, int, Any]  # family, first address, prefix length, value
Intervals = Iterable[tuple[int, int]]  # the first address and the class of each, in order from 0
# The networks to use without a database: 0.0.0.0/0 and ::/0, both without a location.
NOWHERE: tuple[Network, ...] = ((4, 0, 0, None), (6, 0, 0, None))


@dataclass(frozen=True, slots=True)
class ClassTable:
    """Maps intervals of addresses to client classes.

    The first interval starts at 0, and each ends where the next one starts. The columns are arrays,
    or parts of an image (see gslb.steering.geo.prefix_image).

    Attributes:
        starts4: The first address of each IPv4 interval.
        classes4: The class of each IPv4 interval, as an index into `views`.
        starts6: The upper 64 bits of the first address of each IPv6 interval.
        lows6: The lower 64 bits by index, for the few intervals where they aren't zero.
        classes6: The class of each IPv6 interval, which may be EMBEDDED.
        views: The views of each class.
        unlocated: The class of IPv6 addresses in an embedding range that have no IPv4 address.
        firsts4: Narrows the search: the starts with `start >> shift4 == n` begin at index
            `firsts4[n]`.
        shift4: See `firsts4`.
    """

    starts4: Sequence[int]
    classes4: Sequence[int]
    starts6: Sequence[int]
    lows6: dict[int, int]
    classes6: Sequence[int]
    views: tuple[Any, ...] | Mapping[int, Any]
    unlocated: int
    firsts4: Sequence[int]
    shift4: int = 32

    def find(self, address: int, family: int) -> tuple[int, int]:
        """Return a client's class, and the length of the widest prefix that has only this class.

        In `address`, the bits after the source prefix must be zero. The search for IPv4 is repeated
        in gslb/edge/dns/_speedups.c.
        """
        if family == 4:
            starts = self.starts4
            firsts = self.firsts4
            block = address >> self.shift4
            index = bisect_right(starts, address, firsts[block], firsts[block + 1]) - 1
            start = starts[index]
            # A prefix is too wide if it contains the last address before the interval, or the first
            # address after it.
            before = address ^ start - 1 if start else _END_4
            index += 1
            after = address ^ starts[index] if index < len(starts) else _END_4
            nearer = before if before < after else after  # noqa: FURB136 - min() is twice as slow
            return self.classes4[index - 1], 33 - nearer.bit_length()
        return self._find6(address)

    def _find6(self, address: int) -> tuple[int, int]:
        starts = self.starts6
        lows = self.lows6
        high = address >> 64
        index = bisect_right(starts, high) - 1
        if index in lows and starts[index] == high:  # intervals start inside this /64
            first = bisect_left(starts, high, 0, index)
            low = address & _LOW_64
            index = bisect_right(range(index + 1), low, first, key=lambda i: lows.get(i, 0)) - 1
        class_id = self.classes6[index]
        if class_id == EMBEDDED:
            client = unwrap(address)
            if client is None:
                return self.unlocated, WHOLE_ADDRESS
            ipv4_address, shift = client
            class_id, scope = self.find(ipv4_address, 4)
            return class_id, shifted(scope, shift)
        before = address ^ (starts[index] << 64 | lows.get(index, 0)) - 1 if index else _END_6
        index += 1
        if index < len(starts):
            after = address ^ (starts[index] << 64 | lows.get(index, 0))
        else:
            after = _END_6
        nearer = before if before < after else after  # noqa: FURB136 - min() is twice as slow
        return class_id, 129 - nearer.bit_length()

    def regroup(
        self, views_of: Callable[[Any], Hashable], is_apart: Callable[[Any], bool] = lambda _: False
    ) -> ClassTable:
        """Return a table whose views are `views_of(view)`, with equal neighbours merged.

        The views for which `is_apart` is true share no class with the others, unless all clients
        have the same new view.
        """
        assert isinstance(self.views, tuple)  # not from an image
        numbers: dict[tuple[Hashable, bool], int] = {}
        new_class = [EMBEDDED]  # by the old class
        for view in self.views[1:]:
            class_id = numbers.setdefault((views_of(view), is_apart(view)), len(numbers) + 1)
            new_class.append(class_id)
        new_views = [view for view, _ in numbers]
        # If all clients have one class, the embedded address doesn't matter, and the scope is 0.
        if len(set(new_views)) == 1:
            new_views = new_views[:1]
            new_class = [1] * len(new_class)
        table = _TableBuilder()
        for family in (4, 6):
            table.add(family, ((start, new_class[old]) for start, old in self._intervals(family)))
        return table.finish(new_views, new_class[self.unlocated])

    def overlay(self, other: ClassTable, view_of: Callable[[Any, Any], Hashable]) -> ClassTable:
        """Return a table whose views combine those of two tables by `view_of(ours, theirs)`."""
        assert isinstance(self.views, tuple)  # neither is from an image
        assert isinstance(other.views, tuple)
        numbers: dict[tuple[int, int], int] = {}

        def number(ours: int, theirs: int) -> int:
            if EMBEDDED in {ours, theirs}:  # a table of one class has no such intervals
                return EMBEDDED
            return numbers.setdefault((ours, theirs), len(numbers) + 1)

        table = _TableBuilder()
        for family in (4, 6):
            table.add(family, _split(self._intervals(family), other._intervals(family), number))
        unlocated = number(self.unlocated, other.unlocated)
        views = [view_of(self.views[ours], other.views[theirs]) for ours, theirs in numbers]
        return table.finish(views, unlocated)

    def _intervals(self, family: int) -> Intervals:
        if family == 4:
            return zip(self.starts4, self.classes4, strict=True)
        starts = (high << 64 | self.lows6.get(index, 0) for index, high in enumerate(self.starts6))
        return zip(starts, self.classes6, strict=True)


def build(networks: Iterable[Network], views_of: Callable[[Any], Hashable]) -> ClassTable:
    """Build a table from the networks of a database.

    Args:
        networks: All addresses of both families, in address order, IPv4 first.
        views_of: Returns the views for the value of a network. It is called once for each value.
    """
    numbers = {views_of(None): 1}
    classes = {None: 1}  # by value

    def class_of(value: Any) -> int:
        class_id = classes.get(value)
        if class_id is None:
            class_id = classes[value] = numbers.setdefault(views_of(value), len(numbers) + 1)
        return class_id

    builder = _TableBuilder()
    for family, of_family in groupby(networks, itemgetter(0)):
        intervals = ((first, class_of(value)) for _, first, _, value in of_family)
        builder.add(family, intervals if family == 4 else _mark_embedded_ranges(intervals))
    table = builder.finish(numbers, unlocated=1)
    # A table of a single class needs no EMBEDDED intervals, which `regroup` removes.
    return table.regroup(lambda view: view) if len(numbers) == 1 else table


def class_type(views: Sized) -> str:
    """Return the type code of the smallest array that can hold indexes into `views`."""
    if len(views) <= 1 << 8:
        return "B"
    if len(views) <= 1 << 16:
        return "H"
    return "I"


class _TableBuilder:
    """Collects the intervals of a ClassTable, and merges neighbours of the same class."""

    def __init__(self) -> None:
        self._starts = {4: array("I"), 6: array("Q")}
        self._lows6: dict[int, int] = {}
        self._classes = {4: array("I"), 6: array("I")}

    def add(self, family: int, intervals: Intervals) -> None:
        """Add all intervals of a family."""
        starts = self._starts[family]
        classes = self._classes[family]
        last = -1
        for start, class_id in intervals:
            if class_id == last:
                continue
            if family == 6 and start & _LOW_64:
                self._lows6[len(starts)] = start & _LOW_64
            starts.append(start if family == 4 else start >> 64)
            classes.append(class_id)
            last = class_id

    def finish(self, views: Iterable[Any], unlocated: int) -> ClassTable:
        """Return the table, given the views of the classes from 1 upwards."""
        all_views = (None, *views)
        code = class_type(all_views)
        return ClassTable(
            starts4=self._starts[4],
            classes4=array(code, self._classes[4]),
            starts6=self._starts[6],
            lows6=self._lows6,
            classes6=array(code, self._classes[6]),
            views=all_views,
            unlocated=unlocated,
            firsts4=array("I", (0, len(self._starts[4]))),
        )


def _split(ours: Intervals, theirs: Intervals, number: Callable[[int, int], int]) -> Intervals:
    """Split our intervals where theirs start. `number` combines the classes of a part."""
    last = [(_END_6, EMBEDDED)]  # starts after all addresses
    upcoming = chain(theirs, last)
    next_start, next_class = next(upcoming)
    their_class = next_class
    for (start, our_class), (end, _) in pairwise(chain(ours, last)):
        while start < end:
            if start == next_start:
                their_class = next_class
                next_start, next_class = next(upcoming)
            yield start, number(our_class, their_class)
            start = next_start  # noqa: PLW2901 - the start of the next part


def _mark_embedded_ranges(intervals: Intervals) -> Intervals:
    """Give each IPv6 range that embeds IPv4 addresses an interval of its own."""
    is_embedded = []
    for first, length in RANGES:
        is_embedded += [(first, True), (first + (1 << 128 - length), False)]
    return _split(intervals, is_embedded, lambda class_id, inside: EMBEDDED if inside else class_id)
