"""A last-writer-wins map that nodes share, ordered by a hybrid logical clock.

Overrides, silences, dynamic records and servers use it. The clock (Kulkarni et al., OPODIS 2014)
follows the host's, but never falls behind a received stamp. So an entry that is written after
another was received is always newer, even if the other came from a clock that is years ahead.

An entry that was removed or has expired stays as a tombstone until its room is needed, however old
it is. No age would be safe, because a host can be off for any time, and one that is restored from a
snapshot may not even know for how long. With the tombstone, the others refuse its old entry and
correct it, and nobody has to conclude anything from an entry that another node lacks.
"""

from collections import Counter
from collections.abc import Callable, Hashable, Iterable, Mapping
from dataclasses import replace
from typing import Protocol

from gslb.common.json_documents import JsonObject, json_fields

TOMBSTONES_PER_ENTRY = 10
# No clock is this far ahead. Without a limit, a stamp that nobody can exceed would win forever.
AHEAD_MAX_MS = 100 * 366 * 86_400_000
COUNT_MAX = 2**53 - 1
# The latest time in an entry, in the year 2286. Python and JavaScript can both show it as a date.
TIME_MAX_MS = 10**13

Stamp = tuple[int, int, str]  # Unix time in milliseconds, a counter within it, and the node


class LwwEntry(Protocol):
    """An entry: a frozen dataclass with a key and a stamp."""

    @property
    def key(self) -> Hashable:
        """The key; the map keeps one entry for each."""

    @property
    def stamp(self) -> Stamp:
        """When it was written, and by which node."""

    def is_active(self, now_ms: int) -> bool:
        """Return whether it applies. If not, it is a tombstone, which suppresses older entries."""


class HybridClock:
    """The clock of one node. Each stamp is newer than all that it has issued or received."""

    def __init__(self, node: str) -> None:
        self._node = node
        self.last: Stamp = (0, 0, node)

    def tick(self, now_ms: int) -> Stamp:
        """Return a stamp for an entry that is written now."""
        last_ms, count, _ = self.last
        if count >= COUNT_MAX:
            last_ms += 1
            count = -1
        if now_ms > last_ms:
            self.last = now_ms, 0, self._node
        else:
            self.last = last_ms, count + 1, self._node
        return self.last

    def receive(self, at_ms: int, count: int) -> None:
        """Advance the clock past a stamp from another node."""
        self.last = max(self.last, (at_ms, count, self._node))


class LwwMap[T: LwwEntry]:
    """A map in which the newest write to each key wins, on whichever node it was made.

    To write, get a stamp from `tick` and pass the entry to `put`. To synchronize, a node sends its
    `rows`, which are its entries as JSON objects, and the others `merge` them. An entry is deleted
    by writing an inactive one, called a tombstone, for the same key.

    In all methods, ``now_ms`` is the time on this node's own clock (runtime/clock.py).

    Args:
        node: This node's name.
        capacity: The maximum number of active entries.
        read: Converts a row from another node to an entry, or to None if it is invalid.
        times: The fields of an entry that hold a time on the clock of the node that stores it, or
            0. An entry need not have all of them.
        group_of: Returns the group of an entry. In a full map, no group displaces a smaller one.
        tombstones_max: The maximum number of tombstones; default: TOMBSTONES_PER_ENTRY for each entry.
    """

    def __init__(
        self,
        node: str,
        capacity: int,
        read: Callable[[object], T | None],
        times: Iterable[str] = (),
        group_of: Callable[[T], Hashable] = lambda _: None,
        *,
        tombstones_max: int | None = None,
    ) -> None:
        self._capacity = capacity
        self._tombstones_max = tombstones_max or capacity * TOMBSTONES_PER_ENTRY
        self._parse_row = read
        self._time_fields = tuple(times)
        self._group_of = group_of
        # The keys of entries from disk that no other node has sent since the restart.
        self._restored: set[Hashable] = set()
        self._clock = HybridClock(node)
        self.entries: dict[Hashable, T] = {}
        self.refused = 0  # the number of invalid rows

    def active(self, now_ms: int) -> list[T]:
        """Return the active entries, oldest first."""
        return sorted(
            (entry for entry in self.entries.values() if entry.is_active(now_ms)),
            key=lambda entry: entry.stamp,
        )

    def put(self, entry: T, now_ms: int, *, may_displace: bool = False) -> bool:
        """Store a local entry. Return False if the map is full; tombstones always fit.

        With `may_displace`, an entry takes the room of one in a much larger group.
        """
        others = [other for other in self.active(now_ms) if other.key != entry.key]
        sizes = Counter(map(self._group_of, others))
        is_small = 2 * (sizes[self._group_of(entry)] + 1) <= max(sizes.values(), default=0)
        is_full = len(others) >= self._capacity and not (may_displace and is_small)
        if entry.is_active(now_ms) and is_full:
            return False
        self._restored.discard(entry.key)
        self.entries[entry.key] = entry
        self._trim(now_ms)
        return True

    def _trim(self, now_ms: int) -> None:
        """Drop the entries beyond the capacity, in an order on which all nodes agree."""
        entries = self.newest_first()
        active = [entry for entry in entries if entry.is_active(now_ms)]
        tombstones = [entry for entry in entries if not entry.is_active(now_ms)]
        for entry in self._excess(active, self._capacity) + self._excess(
            tombstones, self._tombstones_max
        ):
            del self.entries[entry.key]

    def _excess(self, newest_first: list[T], limit: int) -> list[T]:
        """Return the entries that don't fit: the oldest ones of the largest groups."""
        if len(newest_first) <= limit:
            return []
        sizes = Counter[Hashable]()
        positions = {}  # of each entry within its group
        for entry in newest_first:
            group = self._group_of(entry)
            positions[entry.key] = sizes[group]
            sizes[group] += 1
        return sorted(newest_first, key=lambda entry: positions[entry.key])[limit:]

    def newest_first(self) -> list[T]:
        return sorted(self.entries.values(), key=lambda entry: entry.stamp, reverse=True)

    def tick(self, now_ms: int) -> Stamp:
        """Return a stamp that is newer than all that were issued or received so far."""
        return self._clock.tick(now_ms)

    def restore(self, rows: Iterable[object], now_ms: int, then_ms: int) -> None:
        """Load rows from disk, like `merge`.

        A host knows how long it was off only from its clock, which may be wrong. So the next node
        that sends one of these entries decides how much time is left.
        """
        self.merge(rows, now_ms, then_ms)
        self._restored = set(self.entries)

    def merge(self, rows: Iterable[object], now_ms: int, then_ms: int | None = None) -> bool:
        """Merge the rows of another node, and return whether any entry was new.

        Args:
            rows: The rows, which are not validated yet.
            now_ms: The time on this node's clock.
            then_ms: The same instant on the clock that the rows' times refer to, or None for ours.
        """
        entries = []
        for row in list(rows)[: self._capacity + self._tombstones_max]:
            entry = self._parse_row(row) if isinstance(row, Mapping) else None
            if entry is None:
                self.refused += 1
            else:
                entries.append(entry)
        return self.merge_entries(entries, now_ms, then_ms)

    def merge_entries(self, entries: Iterable[T], now_ms: int, then_ms: int | None = None) -> bool:
        """Like `merge`, for entries that are already validated."""
        merged = []
        ahead_ms = 0 if then_ms is None else then_ms - now_ms
        for entry in entries:
            stamp_ms, stamp_count, _ = entry.stamp
            if stamp_ms > now_ms + AHEAD_MAX_MS:
                self.refused += 1
                continue
            current = self.entries.get(entry.key)
            is_confirmed = current is not None and entry.key not in self._restored
            if current is not None and (
                current.stamp > entry.stamp or (is_confirmed and current.stamp == entry.stamp)
            ):
                continue
            self._restored.discard(entry.key)
            self.entries[entry.key] = self._to_local_clock(entry, ahead_ms)
            self._clock.receive(stamp_ms, stamp_count)
            merged.append(self.entries[entry.key])
        if merged:
            self._trim(now_ms)
        return any(self.entries.get(entry.key) is entry for entry in merged)

    def _to_local_clock(self, entry: T, ahead_ms: int) -> T:
        """Convert an entry's times from a clock that is ``ahead_ms`` ahead of ours."""
        times = {name: at_ms for name in self._time_fields if (at_ms := getattr(entry, name, 0))}
        converted = {
            name: min(max(1, at_ms - ahead_ms), TIME_MAX_MS) for name, at_ms in times.items()
        }
        if not ahead_ms or not converted:
            return entry
        return replace(entry, **converted)  # type: ignore[type-var]  # see LwwEntry

    def rows(self) -> list[JsonObject]:
        """Return all entries as rows, the newest first."""
        return [json_fields(entry) for entry in self.newest_first()]
