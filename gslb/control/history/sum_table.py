"""The SQLite table in which a node stores the traffic: a row for each node and minute, or hour."""

from __future__ import annotations

import json
import sqlite3
import zlib
from collections import Counter, defaultdict
from collections.abc import Sequence
from pathlib import Path
from typing import Any, NamedTuple

from gslb.control.history.row_table import CURSORS, RowTable
from gslb.control.history.sums import COUNTED, SumRow, Sums, read, text_bytes
from gslb.model.identifiers import region_of_node

# A query limits the work that it spends on each region, so that no region can stall it or displace
# the others. The unit of this cost is the traffic of one service in one row.
COSTED_ROWS = 10_000  # the limit is the cost of so many rows with all configured services
SPARE_SERVICES = 30  # in each of these rows, for histograms and for services that were removed
QUERY_COST_MAX = 6_000_000  # of all regions together
ROW_COST = 10
BYTES_PER_COST = 100  # of an uncompressed row
SERVICE_COST = 100  # of each service that a region has, for its line in the response

_ADD = "INTO sums (node, at_s, labels, data) VALUES (?, ?, ?, ?)"
_ADD_LABELS = (
    "INSERT INTO labels VALUES (?, ?, ?) "
    "ON CONFLICT DO UPDATE SET used_s = max(used_s, excluded.used_s)"
)
_READ = (
    "SELECT node, at_s, labels, data FROM sums WHERE at_s >= ?1 AND at_s < ?2 "
    "AND instr(node, '/') "  # older files have rows of edges
    "AND ?3 IN ('', node) ORDER BY at_s DESC"
)


class StoredSums(NamedTuple):
    """The result of a query: its rows, newest first, and the regions that have older ones."""

    rows: Sequence[Sums] = ()
    truncated_regions: frozenset[str] = frozenset()


class SumTable(RowTable[SumRow]):
    """Stores the sums of one resolution.

    Attributes:
        service_count: The number of configured services, plus the pools of the largest region.
        region_count: The number of regions that have gslb nodes.
    """

    table = "sums"
    columns = "node, at_s, labels, data"
    key = "CAST(at_s AS TEXT)"
    at = "at_s"
    unit_ms = 1000
    rows_max = 500_000
    batch_rows = 1
    resend_rows = 120
    schema = f"""
CREATE TABLE sums (
    number INTEGER PRIMARY KEY, node TEXT NOT NULL, at_s INTEGER NOT NULL, labels TEXT NOT NULL, \
data BLOB NOT NULL,
    UNIQUE (node, at_s)
);
CREATE INDEX sums_by_time ON sums (at_s);
CREATE TABLE labels (digest TEXT PRIMARY KEY, used_s INTEGER NOT NULL, names BLOB NOT NULL) \
WITHOUT ROWID;
{CURSORS}"""
    version = 1
    page_bytes = 16_384

    def __init__(self, path: Path, keep_s: int, bytes_max: int) -> None:
        super().__init__(path)
        self.keep_s = keep_s
        self.bytes_max = bytes_max
        self.service_count = 0
        self.region_count = 0

    def _insert(
        self, connection: sqlite3.Connection, rows: Sequence[SumRow], *, is_own: bool
    ) -> None:
        """Insert rows. Own rows replace those for the same time, which came from a fast clock."""
        insert = f"INSERT OR {'REPLACE' if is_own else 'IGNORE'} {_ADD}"
        connection.executemany(insert, [(row.node, row.at_s, row.digest, row.data) for row in rows])
        # Compressed like the rows, or a few hostile kilobytes would displace all other rows.
        labels = [
            (row.digest, row.at_s, zlib.compress(json.dumps([row.services, COUNTED]).encode()))
            for row in rows
            if row.services is not None
        ]
        connection.executemany(_ADD_LABELS, labels)

    def _expire(self, connection: sqlite3.Connection, before: int) -> None:
        super()._expire(connection, before)
        connection.execute("DELETE FROM labels WHERE used_s < ?", (before - self.keep_s,))

    def _enforce_limits(self, connection: sqlite3.Connection, added: int) -> bool:
        is_full = super()._enforce_limits(connection, added)
        if is_full:
            connection.execute("DELETE FROM labels WHERE digest NOT IN (SELECT labels FROM sums)")
        return is_full

    def _row(self, values: Sequence[Any]) -> SumRow:
        node, at_s, digest, data = values
        return SumRow(node, at_s, digest, None, data)

    def read(self, from_s: int, to_s: int, only_node: str = "") -> StoredSums:
        """Return the sums in a time range.

        Args:
            from_s: The start of the range, in Unix time.
            to_s: Its end, exclusive.
            only_node: The node whose sums are returned, or "" for all.
        """
        cost_max = min(
            COSTED_ROWS * (self.service_count + SPARE_SERVICES),
            QUERY_COST_MAX // max(1, self.region_count),
        )
        costs = Counter[str]()  # by region, like `services`
        services = defaultdict[str, set[str]](set)
        labels: dict[str, Sequence[str] | None] = {}  # by digest; None if they haven't arrived yet
        rows = []
        with self._reading() as connection:
            for node, at_s, digest, data in connection.execute(_READ, (from_s, to_s, only_node)):
                region = region_of_node(node)
                if costs[region] > cost_max:
                    continue
                try:
                    if digest not in labels:
                        labels[digest] = _labels(connection, digest)
                    names = labels[digest]
                    costs[region] += ROW_COST + text_bytes(data) // BYTES_PER_COST
                    if names is None:
                        continue
                    new_names = set(names) - services[region]
                    services[region] |= new_names
                    costs[region] += len(names) + SERVICE_COST * len(new_names)
                    if costs[region] <= cost_max and (sums := read(node, at_s, names, data)):
                        rows.append(sums)
                except (ValueError, LookupError, TypeError, zlib.error) as error:
                    raise self._damaged(error) from error
        return StoredSums(rows, frozenset(name for name, cost in costs.items() if cost > cost_max))


def _labels(connection: sqlite3.Connection, digest: str) -> Sequence[str] | None:
    row = connection.execute("SELECT names FROM labels WHERE digest = ?", (digest,)).fetchone()
    if row is None:
        return None
    [names] = row
    text = names if isinstance(names, str) else zlib.decompress(names)  # older files have text
    return tuple(json.loads(text)[0])
