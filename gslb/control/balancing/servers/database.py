"""The registry's SQLite database: servers registered or changed at run time.

`set_aside` renames a corrupt file, so that the node can start with a new one.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import astuple, fields

from gslb.common.sqlite_file import SqliteFile
from gslb.errors import DatabaseUnavailable
from gslb.model import Registration

FILE = "registry.db"
SCHEMA_VERSION = 2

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
"""


_SERVER_COLUMNS = tuple(field.name for field in fields(Registration))
_SELECT = (
    f"SELECT {', '.join(_SERVER_COLUMNS)} FROM servers "  # noqa: S608 - constant names
    "ORDER BY created_at, pool, server_id"
)
_PUT = (
    f"INSERT OR REPLACE INTO servers ({', '.join(_SERVER_COLUMNS)}) "  # noqa: S608 - constant names
    f"VALUES ({', '.join('?' * len(_SERVER_COLUMNS))})"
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
