"""Prefix tables: the class and the scope of any client address, as sorted intervals.

A chain of policies distinguishes few classes of clients, so most neighbouring networks merge, and a
table takes a few hundred kilobytes. One `bisect` and two XORs find a client's class and its scope
(RFC 7871): the widest prefix around the client in which all clients have this class.
"""

from __future__ import annotations

from array import array
from bisect import bisect_left, bisect_right
from collections.abc import Callable, Hashable, Iterable, Mapping, MutableSequence, Sequence, Sized
from dataclasses import dataclass
from typing import Any

from gslb.steering.geo.ipv4_in_ipv6 import RANGES, WHOLE_ADDRESS, shifted, unwrap

EMBEDDED = 0  # the class of IPv6 ranges that embed IPv4 addresses; `find` never returns it
_LOW_64 = (1 << 64) - 1
_END_4 = 1 << 32
_END_6 = 1 << 128

Network = tuple[int, int, int, Any]  # family, first address, prefix length, value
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
        unlocated: The class of clients without a location.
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

    def regroup(self, views_of: Callable[[Any], Hashable]) -> ClassTable:
        """Return a table whose views are `views_of(view)`, with equal neighbours merged."""
        assert isinstance(self.views, tuple)  # not from an image
        numbers: dict[Hashable, int] = {}
        new_class = [EMBEDDED]  # by the old class
        for view in self.views[1:]:
            class_id = numbers.setdefault(views_of(view), len(numbers) + 1)
            new_class.append(class_id)
        # If all clients have one class, the embedded address doesn't matter, and the scope is 0.
        if len(numbers) == 1:
            new_class[EMBEDDED] = 1
        starts4, classes4 = _renumber_and_merge(4, self.starts4, self.classes4, new_class)
        starts6, classes6 = _renumber_and_merge(6, self._whole_starts6(), self.classes6, new_class)
        return _make_table(
            starts4, classes4, starts6, classes6, [None, *numbers], new_class[self.unlocated]
        )

    def overlay(self, other: ClassTable, view_of: Callable[[Any, Any], Hashable]) -> ClassTable:
        """Return a table whose views combine those of two tables by `view_of(ours, theirs)`."""
        assert isinstance(self.views, tuple)  # neither is from an image
        assert isinstance(other.views, tuple)
        numbers: dict[tuple[int, int], int] = {}

        def number(ours: int, theirs: int) -> int:
            if EMBEDDED in {ours, theirs}:  # a table of one class has no such intervals
                return EMBEDDED
            return numbers.setdefault((ours, theirs), len(numbers) + 1)

        starts4, classes4 = _split_intervals(
            4, self.starts4, self.classes4, other.starts4, other.classes4, number
        )
        own6 = self._whole_starts6()
        other6 = other._whole_starts6()
        starts6, classes6 = _split_intervals(6, own6, self.classes6, other6, other.classes6, number)
        unlocated = number(self.unlocated, other.unlocated)
        views = [
            None,
            *(view_of(self.views[ours], other.views[theirs]) for ours, theirs in numbers),
        ]
        return _make_table(starts4, classes4, starts6, classes6, views, unlocated)

    def _whole_starts6(self) -> list[int]:
        """Return the starts of the IPv6 intervals as whole addresses."""
        return [high << 64 | self.lows6.get(index, 0) for index, high in enumerate(self.starts6)]


def build(networks: Iterable[Network], views_of: Callable[[Any], Hashable]) -> ClassTable:
    """Build a table from the networks of a database.

    Args:
        networks: All addresses of both families, in address order, IPv4 first.
        views_of: Returns the views for the value of a network. It is called once for each value.
    """
    numbers: dict[Hashable, int] = {None: 1}
    starts = {4: _new_starts(4), 6: _new_starts(6)}
    classes = {4: array("I"), 6: array("I")}
    last: tuple[int, int] = (0, 0)
    for family, first, _, value in networks:
        number = numbers.get(value)
        if number is None:
            number = len(numbers) + 1
            numbers[value] = number
        if last != (family, number):
            starts[family].append(first)
            classes[family].append(number)
            last = family, number
    starts6, classes6 = _mark_embedded_ranges(list(starts[6]), list(classes[6]))
    by_location = _make_table(
        starts[4], classes[4], starts6, classes6, [None, *numbers], numbers[None]
    )
    return by_location.regroup(views_of)


def class_type(views: Sized) -> str:
    """Return the type code of the smallest array that can hold indexes into `views`."""
    if len(views) <= 1 << 8:
        return "B"
    if len(views) <= 1 << 16:
        return "H"
    return "I"


def _new_starts(family: int) -> MutableSequence[int]:
    """Return an empty column of addresses. An array takes a tenth of the memory, if they fit."""
    return array("I") if family == 4 else []


def _make_table(
    starts4: Sequence[int],
    classes4: Sequence[int],
    starts6: Sequence[int],
    classes6: Sequence[int],
    views: list[Any],
    unlocated: int,
) -> ClassTable:
    code = class_type(views)
    return ClassTable(
        starts4=array("I", starts4),
        classes4=array(code, classes4),
        starts6=array("Q", (start >> 64 for start in starts6)),
        lows6={index: start & _LOW_64 for index, start in enumerate(starts6) if start & _LOW_64},
        classes6=array(code, classes6),
        views=tuple(views),
        unlocated=unlocated,
        firsts4=array("I", (0, len(starts4))),
    )


def _renumber_and_merge(
    family: int, starts: Iterable[int], classes: Iterable[int], new_class: Sequence[int]
) -> tuple[Sequence[int], Sequence[int]]:
    """Renumber the classes of the intervals, and merge neighbours of the same class."""
    merged_starts = _new_starts(family)
    merged_classes = array("I")
    last = -1
    for start, old in zip(starts, classes, strict=True):
        new = new_class[old]
        if new != last:
            merged_starts.append(start)
            merged_classes.append(new)
            last = new
    return merged_starts, merged_classes


def _split_intervals(
    family: int,
    starts: Sequence[int],
    classes: Sequence[int],
    other_starts: Sequence[int],
    other_classes: Sequence[int],
    number: Callable[[int, int], int],
) -> tuple[Sequence[int], Sequence[int]]:
    """Split the intervals where the others start. `number` combines the classes of a part."""
    cut_starts = _new_starts(family)
    cut_classes = array("I")
    for index, (first, other) in enumerate(zip(other_starts, other_classes, strict=True)):
        left = bisect_right(starts, first) - 1
        if index + 1 < len(other_starts):
            right = bisect_left(starts, other_starts[index + 1])
        else:
            right = len(starts)
        cut_starts.append(first)
        cut_starts.extend(starts[left + 1 : right])
        cut_classes.extend(number(ours, other) for ours in classes[left:right])
    return cut_starts, cut_classes


def _mark_embedded_ranges(starts: list[int], classes: list[int]) -> tuple[list[int], list[int]]:
    """Give each IPv6 range that embeds IPv4 addresses an interval of its own."""
    for first, length in RANGES:
        end = first + (1 << 128 - length)
        left = bisect_left(starts, first)
        right = bisect_right(starts, end)
        # The interval that contains `end` continues there. It exists, as the first starts at 0.
        starts[left:right] = [first, end]
        classes[left:right] = [EMBEDDED, classes[right - 1]]
    return starts, classes
