"""A table that numbers its changes, so that another node can ask for those that it lacks.

A reader remembers only its position in each log. A position must never come to mean something else,
although a file may be restored from a backup, or lose its last changes in a crash. So each control
process begins a new *run* where its file ends, and lists where the earlier runs have ended. A reader
of one of those goes back to its end if necessary, and any other starts from the beginning.
"""

import secrets
from bisect import bisect_right
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from hashlib import blake2b
from operator import itemgetter

from gslb.common.report_fields import Row
from gslb.control.domains.store.reports import (
    LINEAGE_MAX,
    DomainEntry,
    DomainKey,
    LogPage,
    LogPosition,
    ProgressEntry,
)

_DIGEST_BYTES = 16


@dataclass(frozen=True, slots=True)
class SavedLog:
    """What is saved with the rows: the ends of the runs, and the positions in the edges' logs."""

    lineage: Sequence[Row[LogPosition]] = ()
    positions: Mapping[str, Row[LogPosition]] = field(default_factory=dict)


def serial_in(lineage: Iterable[LogPosition], position: LogPosition | None) -> int:
    """Return how far a reader has come in a log whose runs end at these positions."""
    for end in lineage:
        if position is not None and position.run == end.run:
            return min(position.serial, end.serial)
    return 0


class ChangeLog[T: (DomainEntry, ProgressEntry)]:
    """The last change of each domain, in the order in which this node has learned of them.

    Attributes:
        head: The position of the last change.
        lineage: The ends of the earlier runs.
        positions: How far this node has read the log of each edge.
        unsaved: The keys whose rows differ from those on disk.
    """

    def __init__(self) -> None:
        self.head = LogPosition(secrets.token_hex(6), 0)
        self.lineage: tuple[LogPosition, ...] = ()
        self.positions: dict[str, LogPosition] = {}
        self.unsaved: set[DomainKey] = set()
        self.rows: dict[DomainKey, tuple[int, T]] = {}  # with their serials
        self._order: list[tuple[int, T]] = []  # it also has some rows that were replaced
        self._sum = 0

    def restore(self, saved: SavedLog, rows: Iterable[tuple[int, T]]) -> None:
        """Fill an empty log with the saved rows, in the order of their serials."""
        self.lineage = tuple(saved.lineage[-LINEAGE_MAX:])
        self.positions = dict(saved.positions)
        self._order = list(rows)
        self.rows = {(row[1].name, row[1].service): row for row in self._order}
        self._sum = sum(_hash(entry) for _, entry in self._order)
        self.head = self.head._replace(serial=self.lineage[-1].serial if self.lineage else 0)

    def saved(self) -> SavedLog:
        return SavedLog((*self.lineage, self.head), dict(self.positions))

    @property
    def digest(self) -> str:
        """A hash of all rows that doesn't depend on their order."""
        return f"{self._sum % (1 << 8 * _DIGEST_BYTES):x}"

    def get(self, key: DomainKey) -> T | None:
        row = self.rows.get(key)
        return None if row is None else row[1]

    def put(self, entry: T) -> None:
        key = entry.name, entry.service
        self.discard(key)
        self.head = self.head._replace(serial=self.head.serial + 1)
        self.rows[key] = row = self.head.serial, entry
        self._order.append(row)
        self._sum += _hash(entry)
        self.unsaved.add(key)
        if len(self._order) > 2 * len(self.rows):
            self._order = list(self.rows.values())

    def discard(self, key: DomainKey) -> None:
        """Delete a row without telling other nodes."""
        if row := self.rows.pop(key, None):
            self._sum -= _hash(row[1])
            self.unsaved.add(key)

    def serial_of(self, position: LogPosition | None) -> int:
        """Return how far a reader has come in this log."""
        return serial_in((self.head, *self.lineage), position)

    def page(self, after: int, rows_max: int) -> LogPage[T]:
        """Return the first rows after a serial."""
        rows: list[T] = []
        for index in range(bisect_right(self._order, after, key=itemgetter(0)), len(self._order)):
            serial, entry = row = self._order[index]
            if self.rows.get((entry.name, entry.service)) is row:
                if len(rows) == rows_max:
                    return LogPage(after, self.head._replace(serial=serial - 1), tuple(rows))
                rows.append(entry)
        return LogPage(after, self.head, tuple(rows))


def _hash(entry: DomainEntry | ProgressEntry) -> int:
    text = ascii(entry.identity).encode()
    return int.from_bytes(blake2b(text, digest_size=_DIGEST_BYTES).digest())
