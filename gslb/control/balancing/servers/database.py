"""The registry's SQLite database: servers registered or changed at run time, and their metrics.

`set_aside` renames a corrupt file, so that the node can start with a new one.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import astuple, dataclass, fields

from gslb.common.sqlite_file import SqliteFile
from gslb.errors import DatabaseUnavailable
from gslb.model import Registration

FILE = "registry.db"
SCHEMA_VERSION = 2
HISTORY_MAX = 1_000  # rows per call

_SCHEMA = """
CREATE TABLE servers (
    pool TEXT NOT NULL,
    server_id TEXT NOT NULL,
    host TEXT,
    port INTEGER,
    weight INTEGER,
    max_connections INTEGER,
    health_check_url TEXT,
    timeout_ms INTEGER,
    protocol TEXT CHECK (protocol IN ('http', 'https', 'tcp')),
    status TEXT CHECK (status IN ('ACTIVE', 'INACTIVE', 'MAINTENANCE')),
    created_at REAL NOT NULL,
    updated_at REAL NOT NULL,
    priority INTEGER,
    PRIMARY KEY (pool, server_id)
) WITHOUT ROWID;
CREATE TABLE server_metrics (
    pool TEXT NOT NULL,
    server_id TEXT NOT NULL,
    active_connections INTEGER NOT NULL,
    total_requests INTEGER NOT NULL,
    failed_requests INTEGER NOT NULL,
    average_response_time REAL,
    cpu_usage REAL,
    memory_usage REAL,
    recorded_at REAL NOT NULL
);
CREATE INDEX server_metrics_by_server ON server_metrics (pool, server_id, recorded_at);
CREATE INDEX server_metrics_by_time ON server_metrics (recorded_at);
"""


@dataclass(frozen=True, slots=True)
class ServerMetrics:
    """A sample of one server's metrics. Requests are counted since the node started.

    Attributes:
        average_response_time: The mean in seconds since the previous sample; None if there were
            no responses.
        cpu_usage: From 0 to 1, as the server reports it; None if it doesn't.
        memory_usage: Like `cpu_usage`.
        recorded_at: Unix seconds.
    """

    pool: str
    server_id: str
    active_connections: int
    total_requests: int
    failed_requests: int
    average_response_time: float | None
    cpu_usage: float | None
    memory_usage: float | None
    recorded_at: float


_SERVER_COLUMNS = tuple(field.name for field in fields(Registration))
_METRICS_COLUMNS = tuple(field.name for field in fields(ServerMetrics))
_SELECT = (
    f"SELECT {', '.join(_SERVER_COLUMNS)} FROM servers "  # noqa: S608 - constant names
    "ORDER BY created_at, pool, server_id"
)
_PUT = (
    "INSERT OR REPLACE INTO servers "  # noqa: S608 - only placeholders
    f"VALUES ({', '.join('?' * len(_SERVER_COLUMNS))})"
)
_RECORD = (
    "INSERT INTO server_metrics "  # noqa: S608 - only placeholders
    f"VALUES ({', '.join('?' * len(_METRICS_COLUMNS))})"
)
_HISTORY = (
    f"SELECT {', '.join(_METRICS_COLUMNS)} FROM server_metrics "  # noqa: S608 - constant names
    "WHERE pool = ? AND server_id = ? ORDER BY recorded_at DESC LIMIT ?"
)


class ServerTable(SqliteFile):
    """The database file of the server registry."""

    schema = _SCHEMA
    version = SCHEMA_VERSION

    def open(self) -> tuple[Registration, ...]:
        """Open or create the file, and return all rows.

        Raises:
            DatabaseUnavailable: If that fails. Its `corrupt` is set if the file is damaged.
        """
        self.connect()
        try:
            with self._reading() as connection:
                return tuple(Registration(*row) for row in connection.execute(_SELECT))
        except DatabaseUnavailable:
            self.close()
            raise

    # Servers

    def put(self, rows: Iterable[Registration]) -> None:
        """Insert rows, or replace those with the same keys, in one transaction."""
        with self._changing() as connection:
            connection.executemany(_PUT, map(astuple, rows))

    def drop(self, pool: str, server_id: str) -> None:
        """Delete the row of a server, if it has one."""
        with self._changing() as connection:
            connection.execute(
                "DELETE FROM servers WHERE pool = ? AND server_id = ?", (pool, server_id)
            )

    # Metrics

    def record(self, samples: Iterable[ServerMetrics], oldest: float, rows_max: int) -> None:
        """Add samples, and delete old ones.

        Args:
            samples: The new samples.
            oldest: Samples before this Unix time are deleted.
            rows_max: The oldest samples beyond this number are deleted.
        """
        with self._changing() as connection:
            connection.execute("DELETE FROM server_metrics WHERE recorded_at < ?", (oldest,))
            connection.executemany(_RECORD, map(astuple, samples))
            connection.execute(
                "DELETE FROM server_metrics "
                "WHERE rowid <= (SELECT max(rowid) FROM server_metrics) - ?",
                (rows_max,),
            )

    def history(self, pool: str, server_id: str, limit: int) -> list[ServerMetrics]:
        """Return the most recent samples of a server, newest first, and at most HISTORY_MAX."""
        with self._reading() as connection:
            rows = connection.execute(
                _HISTORY, (pool, server_id, min(limit, HISTORY_MAX))
            ).fetchall()
        return [ServerMetrics(*row) for row in rows]
