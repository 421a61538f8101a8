"""The SQLite table in which a node stores the traffic: a row for each node and minute, or hour."""

from __future__ import annotations

import json
import logging
import math
import sqlite3
import time
import zlib
from collections import Counter
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from gslb.control.history.row_table import CURSORS, RowTable
from gslb.control.history.sums import Labels, SumRow, Sums, read, text_bytes
from gslb.model.identifiers import region_of_node

# A query limits what it reads from one region, or from the edges, because a few compressed bytes
# can unpack to megabytes. The unit of this cost is the traffic of one service in one row.
COSTED_ROWS = 10_000  # the limit is the cost of so many rows with all configured services
SPARE_SERVICES = 30  # in each of these rows, for histograms and for services that were removed
BYTES_PER_COST = 100  # of an uncompressed row
LABEL_COST = 10  # of a service or a column in a new set of labels
WARN_EVERY_S = 600.0

log = logging.getLogger("gslb.history")

_ADD = "INTO sums (node, at_s, labels, data) VALUES (?, ?, ?, ?)"
_ADD_LABELS = (
    "INSERT INTO labels VALUES (?, ?, ?) "
    "ON CONFLICT DO UPDATE SET used_s = max(used_s, excluded.used_s)"
)
_READ = (
    "SELECT node, at_s, labels, data FROM sums WHERE at_s >= ?1 AND at_s < ?2 AND "
    "CASE instr(node, '/') WHEN 0 THEN ?4 "
    "ELSE ?3 = '' OR substr(node, 1, length(?3) + 1) = ?3 || '/' END "
    "ORDER BY at_s DESC"
)
_READ_NODE = (
    "SELECT node, at_s, labels, data FROM sums WHERE node = ? AND at_s >= ? AND at_s < ? "
    "ORDER BY at_s"
)


class SumTable(RowTable[SumRow]):
    """Stores the sums of one resolution.

    Attributes:
        service_count: The number of configured services, plus the pools of the largest region.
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
        self._warned_at = -math.inf

    def _insert(
        self, connection: sqlite3.Connection, rows: Sequence[SumRow], *, is_own: bool
    ) -> None:
        """Insert rows. Own rows replace those for the same time, which came from a fast clock."""
        insert = f"INSERT OR {'REPLACE' if is_own else 'IGNORE'} {_ADD}"
        connection.executemany(insert, [(row.node, row.at_s, row.digest, row.data) for row in rows])
        # Compressed like the rows, or a few hostile kilobytes would displace all other rows.
        labels = [
            (row.digest, row.at_s, zlib.compress(json.dumps(row.labels).encode()))
            for row in rows
            if row.labels is not None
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
            limit: The maximum number of rows from one region, and from all others together. The
                edges count as one region. So no region can displace the rows of the others.
            region: The region whose nodes are included, or "" for all regions.
            edges: Whether edges are included, too.
        """
        return self._sums(_READ, (from_s, to_s, region, edges), limit)

    def read_node(self, node: str, from_s: int, to_s: int) -> list[Sums]:
        """Return the sums of one node in a time range, oldest first."""
        return self._sums(_READ_NODE, (node, from_s, to_s), self.rows_max)

    def _sums(self, query: str, values: Sequence[Any], limit: int) -> list[Sums]:
        cost_max = COSTED_ROWS * (self.service_count + SPARE_SERVICES)
        costs = Counter[str]()  # by region, like `counts`
        counts = Counter[str]()
        labels: dict[str, Labels | None] = {}  # by digest; None if they haven't arrived yet
        parsed = []
        with self._reading() as connection:
            for node, at_s, digest, data in connection.execute(query, values):
                region = region_of_node(node)
                if counts[region] >= limit or costs[region] >= cost_max:
                    self._warn_of_limit(region)
                    continue
                counts[region] += 1
                if counts.total() - max(counts.values()) > limit:
                    self._warn_of_limit("all regions")
                    break
                try:
                    is_new = digest not in labels
                    found = labels[digest] = labels.get(digest) or _labels(connection, digest)
                    if found is None:
                        continue
                    costs[region] += len(found.services) * (LABEL_COST if is_new else 1)
                    costs[region] += len(found.columns) * LABEL_COST if is_new else 0
                    costs[region] += text_bytes(data) // BYTES_PER_COST
                    if costs[region] < cost_max:
                        parsed.append(read(node, at_s, found, data))
                except (ValueError, LookupError, TypeError, zlib.error) as error:
                    raise self._damaged(error) from error
        return [sums for sums in parsed if sums is not None]

    def _warn_of_limit(self, region: str) -> None:
        """Log that a query omits rows. Those of the edges are only a sample anyway."""
        if region and time.monotonic() - self._warned_at > WARN_EVERY_S:
            self._warned_at = time.monotonic()
            log.warning(
                "a query of the history has reached its limit of rows: the older traffic of %s is "
                "left out; ask for a shorter time range",
                region,
            )


def _labels(connection: sqlite3.Connection, digest: str) -> Labels | None:
    row = connection.execute("SELECT names FROM labels WHERE digest = ?", (digest,)).fetchone()
    if row is None:
        return None
    [names] = row
    text = names if isinstance(names, str) else zlib.decompress(names)  # older files have text
    return Labels(*map(tuple, json.loads(text)))
