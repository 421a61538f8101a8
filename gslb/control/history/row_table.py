"""The base class of the history's tables: the rows of all nodes, and a cursor for each Redis.

A table has limits in rows and in bytes. At a limit, the oldest rows of the edge or region with the
most rows are deleted first, so an attacker who controls one region can't displace the rows of
others. A damaged file is deleted: Redis and the other nodes still have most of its content.
"""

from __future__ import annotations

import sqlite3
from abc import abstractmethod
from collections.abc import Mapping, Sequence
from typing import Any, ClassVar, Generic, Protocol, TypeVar

from gslb.common.sqlite_file import SIDE_FILES, SqliteFile
from gslb.errors import DatabaseUnavailable

TRIM_SHARE = 0.05  # the share of the rows that is deleted at a limit
CURSORS = "CREATE TABLE cursors (redis TEXT PRIMARY KEY, score INTEGER NOT NULL) WITHOUT ROWID;\n"


class HistoryRow(Protocol):
    """A row of `node`. `key` identifies it among the rows of its node."""

    @property
    def node(self) -> str: ...

    @property
    def key(self) -> str: ...


R = TypeVar("R", bound=HistoryRow)


class RowTable(SqliteFile, Generic[R]):
    """Stores rows of one kind. See SqliteFile for threads and errors.

    Attributes:
        table: The name of the SQL table. It must have the columns `node` and `number`, which
            increases with each new row.
        columns: The columns that `_row` receives.
        key: The SQL expression for the key of a row.
        at: The column with the time of a row.
        unit_ms: The unit of that column.
        batch_rows: The maximum number of rows that `after` returns.
        resend_rows: How many of a node's last rows are sent to a Redis that has lost its data.
    """

    durable = False  # the other nodes have the rows, too
    spare_bytes = 8 << 20  # for the state that a restart needs
    table: ClassVar[str]
    columns: ClassVar[str]
    key: ClassVar[str]
    at: ClassVar[str]
    unit_ms: ClassVar[int]
    batch_rows: ClassVar[int]
    resend_rows: ClassVar[int]
    keep_s: int
    rows_max: int
    bytes_max: int

    def open(self) -> Mapping[str, int]:
        """Open or create the file, and return the cursor of each Redis by its name."""
        self.connect()
        with self._reading() as connection:
            return dict(connection.execute("SELECT redis, score FROM cursors").fetchall())

    def delete(self) -> None:
        """Delete the file, so that `open` creates a new one."""
        self.close()
        with self._errors():
            for suffix in SIDE_FILES:
                self.path.with_name(self.path.name + suffix).unlink(missing_ok=True)

    def add(self, rows: Sequence[R], now_ms: int, cursor: tuple[str, int] | None = None) -> None:
        """Add rows, then delete those that have expired or exceed a limit.

        Args:
            rows: The rows, which may already be in the table.
            now_ms: The current Unix time.
            cursor: The name of the Redis that the rows come from, and the last score that was
                read. None for this node's own rows.
        """
        with self._changing() as connection:
            self._insert(connection, rows, is_own=cursor is None)
            if cursor is not None:
                connection.execute("INSERT OR REPLACE INTO cursors VALUES (?, ?)", cursor)
            (newest,) = connection.execute(f"SELECT max({self.at}) FROM {self.table}").fetchone()  # noqa: S608 - ours
            # Use the newest row, too, so that a clock that is ahead doesn't expire any rows.
            now = min(now_ms // self.unit_ms, newest or 0)
            self._expire(connection, now - self.keep_s * 1000 // self.unit_ms)
            self._enforce_limits(connection, len(rows))

    @abstractmethod
    def _insert(self, connection: sqlite3.Connection, rows: Sequence[R], *, is_own: bool) -> None:
        """Insert the rows that are new."""

    @abstractmethod
    def _row(self, values: Sequence[Any]) -> R:
        """Build a row from the values of `columns`."""

    def _expire(self, connection: sqlite3.Connection, before: int) -> None:
        """Delete the rows before a time, given in units of `unit_ms`."""
        connection.execute(f"DELETE FROM {self.table} WHERE {self.at} < ?", (before,))  # noqa: S608 - our own names

    def _enforce_limits(self, connection: sqlite3.Connection, added: int) -> bool:
        """Delete rows if the table exceeds a limit after `added` rows. Return whether it did."""
        (count,) = connection.execute(f"SELECT count(*) FROM {self.table}").fetchone()  # noqa: S608 - our own name
        names = ("page_count", "freelist_count", "page_size")
        pages, free, size = (connection.execute(f"PRAGMA {name}").fetchone()[0] for name in names)
        is_too_large = (pages - free) * size > self.bytes_max
        if count <= self.rows_max and not is_too_large:
            return False
        ranked = (
            f"SELECT number, {self.at} AS at, row_number() OVER ("  # noqa: S608 - our own names
            "PARTITION BY substr(node, 1, instr(node || '/', '/') - 1) "
            f"ORDER BY {self.at} DESC) AS rank "
            f"FROM {self.table}"
        )
        oldest = f"SELECT number FROM ({ranked}) ORDER BY rank DESC, at LIMIT ?"  # noqa: S608 - our own names
        excess = max(count - self.rows_max, int(count * TRIM_SHARE))
        if is_too_large:
            excess = max(excess, 2 * added)
        connection.execute(f"DELETE FROM {self.table} WHERE number IN ({oldest})", (excess,))  # noqa: S608 - same
        return True

    def _damaged(self, error: Exception) -> DatabaseUnavailable:
        return DatabaseUnavailable(
            f"{self.path} has a row that can't be read: {error}", corrupt=True
        )

    # Replication

    def newest_key(self, node: str) -> str:
        """Return the key of the last row that was added for a node, or "" if there is none."""
        query = f"SELECT {self.key} FROM {self.table} WHERE node = ? ORDER BY number DESC LIMIT 1"  # noqa: S608 - ours
        with self._reading() as connection:
            return (connection.execute(query, (node,)).fetchone() or ("",))[0]

    def after(self, node: str, key: str) -> list[R] | None:
        """Return the rows of a node that follow the row with a key, or its first rows for "".

        Returns:
            The rows in the order of insertion, because the clock may have jumped between them.
            None if no row has this key.
        """
        from_node = f"FROM {self.table} WHERE node = ?1"
        find_key = f"SELECT number {from_node} AND {self.key} = ?2 ORDER BY number DESC LIMIT 1"
        too_old = f"SELECT number {from_node} ORDER BY number DESC LIMIT 1 OFFSET ?3"
        following = (
            f"SELECT {self.columns} {from_node} AND number > max(?2, coalesce(({too_old}), 0)) "
            "ORDER BY number LIMIT ?4"
        )
        with self._reading() as connection:
            start = connection.execute(find_key, (node, key)).fetchone() if key else (0,)
            if start is None:
                return None
            rows = connection.execute(following, (node, *start, self.resend_rows, self.batch_rows))
            return [self._row(values) for values in rows]

    def nodes(self, limit: int) -> list[str]:
        """Return the nodes that have rows here, beginning with the most recently added."""
        query = f"SELECT node FROM {self.table} GROUP BY node ORDER BY max(number) DESC LIMIT ?"  # noqa: S608 - our name
        with self._reading() as connection:
            return [node for (node,) in connection.execute(query, (limit,))]
