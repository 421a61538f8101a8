"""The dynamic records that an edge shares with the other edges.

Each edge shares all records that its workers serve. That passes a change on, and also confirms it.
There are two values, so that one update doesn't make all edges fetch thousands of records: a
snapshot, and the changes since then. They may arrive in any order, because the newest record wins.
"""

from collections.abc import Hashable, Iterable, Mapping

from gslb.edge.dns.updates.records import DynamicRecord

CHANGES_MAX = 200  # then a new snapshot is made

RecordsByKey = Mapping[Hashable, DynamicRecord]


class SharedRecords:
    """The rows of this edge's two values."""

    def __init__(self) -> None:
        self._in_snapshot: RecordsByKey = {}
        self.snapshot: list[Mapping[str, object]] = []
        self.changes: list[Mapping[str, object]] = []

    def update(self, records: RecordsByKey, now_ms: int) -> bool:
        """Share these records, and return whether that took a new snapshot."""
        old = self._in_snapshot
        self.changes = [record.row for key, record in records.items() if old.get(key) is not record]
        dropped = [record for key, record in old.items() if key not in records]
        # Without its tombstone, a record in the snapshot would return.
        is_misleading = any(record.is_active(now_ms) for record in dropped)
        if len(self.changes) + len(dropped) <= CHANGES_MAX and not is_misleading:
            return False
        self._in_snapshot = records
        self.snapshot = [record.row for record in records.values()]
        self.changes = []
        return True


def by_key(records: Iterable[DynamicRecord]) -> RecordsByKey:
    """Index records, so that each waiting update finds its own quickly."""
    return {record.key: record for record in records}


def confirms(record: DynamicRecord, *values: RecordsByKey) -> bool:
    """Return whether the values of another edge have this record, or a newer version of it."""
    return any(value[record.key].stamp >= record.stamp for value in values if record.key in value)
