"""The SQLite table in which a node stores the traffic: a row for each node and minute, or hour."""

from __future__ import annotations

import json
import sqlite3
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from gslb.control.history.row_table import CURSORS, RowTable
from gslb.control.history.sums import Labels, SumRow, Sums, read

LABELS_READ_MAX = 1000  # labels that are cached in memory

_ADD = "INTO sums (node, at_s, labels, data) VALUES (?, ?, ?, ?)"
_ADD_LABELS = (
    "INSERT INTO labels VALUES (?, ?, ?) "
    "ON CONFLICT DO UPDATE SET used_s = max(used_s, excluded.used_s)"
)
_READ = (
    "SELECT node, at_s, labels, data FROM sums WHERE at_s >= ?1 AND at_s < ?2 AND "
    "CASE instr(node, '/') WHEN 0 THEN ?4 "
    "ELSE ?3 = '' OR substr(node, 1, length(?3) + 1) = ?3 || '/' END "
    "ORDER BY at_s DESC LIMIT ?5"
)
_READ_NODE = (
    "SELECT node, at_s, labels, data FROM sums WHERE node = ? AND at_s >= ? AND at_s < ? "
    "ORDER BY at_s"
)


class SumTable(RowTable[SumRow]):
    """Stores the sums of one resolution."""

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
CREATE TABLE labels (digest TEXT PRIMARY KEY, used_s INTEGER NOT NULL, names TEXT NOT NULL) \
WITHOUT ROWID;
{CURSORS}"""
    version = 1
    page_bytes = 16_384

    def __init__(self, path: Path, keep_s: int, bytes_max: int) -> None:
        super().__init__(path)
        self.keep_s = keep_s
        self.bytes_max = bytes_max
        self._labels: dict[str, Labels] = {}

    def _insert(
        self, connection: sqlite3.Connection, rows: Sequence[SumRow], *, is_own: bool
    ) -> None:
        """Insert rows. Own rows replace those for the same time, which came from a fast clock."""
        insert = f"INSERT OR {'REPLACE' if is_own else 'IGNORE'} {_ADD}"
        connection.executemany(insert, [(row.node, row.at_s, row.digest, row.data) for row in rows])
        labels = [
            (row.digest, row.at_s, json.dumps(row.labels)) for row in rows if row.labels is not None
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

    def read(
        self, from_s: int, to_s: int, limit: int, *, region: str = "", edges: bool = False
    ) -> list[Sums]:
        """Return the sums in a time range, newest first.

        Args:
            from_s: The start of the range, in Unix time.
            to_s: Its end, exclusive.
            limit: The maximum number of rows.
            region: The region whose nodes are included, or "" for all regions.
            edges: Whether edges are included, too.
        """
        return self._sums(_READ, (from_s, to_s, region, edges, limit))

    def read_node(self, node: str, from_s: int, to_s: int) -> list[Sums]:
        """Return the sums of one node in a time range, oldest first."""
        return self._sums(_READ_NODE, (node, from_s, to_s))

    def _sums(self, query: str, values: Sequence[Any]) -> list[Sums]:
        with self._reading() as connection:
            rows = connection.execute(query, values).fetchall()
        parsed = []
        try:
            for node, at_s, digest, data in rows:
                labels = self._find_labels(digest)
                if labels is not None:
                    parsed.append(read(node, at_s, labels, data))
        except (ValueError, LookupError, TypeError) as error:
            raise self._damaged(error) from error
        return [sums for sums in parsed if sums is not None]

    def _find_labels(self, digest: str) -> Labels | None:
        if digest not in self._labels:
            with self._reading() as connection:
                row = connection.execute(
                    "SELECT names FROM labels WHERE digest = ?", (digest,)
                ).fetchone()
            if row is None:
                return None  # the labels haven't arrived yet
            if len(self._labels) >= LABELS_READ_MAX:
                self._labels.clear()
            services, columns = json.loads(row[0])
            self._labels[digest] = Labels(tuple(services), tuple(columns))
        return self._labels[digest]
