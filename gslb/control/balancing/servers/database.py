"""The registry's SQLite database: servers registered or changed at run time.

It is the node's copy of the region's list: see replication.py. `set_aside` renames a corrupt file,
so that the node can start with a new one.
"""

import sqlite3
from collections.abc import Mapping
from dataclasses import fields
from typing import Any

from gslb.common.sqlite_file import SqliteFile
from gslb.control.balancing.servers.replication import ServerEntry, row_values
from gslb.errors import DatabaseUnavailable
from gslb.model import Registration, ServerKey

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
    stamp_ms INTEGER NOT NULL,
    stamp_count INTEGER NOT NULL,
    stamp_node TEXT NOT NULL,
    from_driver INTEGER NOT NULL,
    PRIMARY KEY (pool, server_id)
) WITHOUT ROWID;
CREATE TABLE removed_servers (
    pool TEXT NOT NULL,
    server_id TEXT NOT NULL,
    stamp_ms INTEGER NOT NULL,
    stamp_count INTEGER NOT NULL,
    stamp_node TEXT NOT NULL,
    PRIMARY KEY (pool, server_id)
) WITHOUT ROWID;
"""

_ROW_COLUMNS = tuple(field.name for field in fields(Registration))
_COLUMNS = ("stamp_ms", "stamp_count", "stamp_node", "from_driver", *_ROW_COLUMNS)
_SELECT = f"SELECT {', '.join(_COLUMNS)} FROM servers"  # noqa: S608 - constant names
_INSERT = f"INSERT INTO servers ({', '.join(_COLUMNS)}) VALUES ({', '.join('?' * len(_COLUMNS))})"  # noqa: S608 - constant names


class ServerTable(SqliteFile):
    """The database file of the server registry."""

    schema = _SCHEMA
    version = SCHEMA_VERSION

    def open(self) -> list[ServerEntry]:
        """Open or create the file, and return all entries.

        Raises:
            DatabaseUnavailable: If that fails. Its `corrupt` is set if the file is damaged.
        """
        self.connect()
        try:
            with self._reading() as connection:
                servers = connection.execute(_SELECT).fetchall()
                removed = connection.execute("SELECT * FROM removed_servers").fetchall()
        except DatabaseUnavailable:
            self.close()
            raise
        return [*map(_entry, servers), *map(_tombstone, removed)]

    def save(self, entries: Mapping[ServerKey, ServerEntry | None]) -> None:
        """Replace the entries of these servers in one transaction. None deletes an entry."""
        with self._changing() as connection:
            for key, entry in entries.items():
                connection.execute("DELETE FROM servers WHERE pool = ? AND server_id = ?", key)
                connection.execute(
                    "DELETE FROM removed_servers WHERE pool = ? AND server_id = ?", key
                )
                if entry is not None:
                    _insert(connection, entry)


def _insert(connection: sqlite3.Connection, entry: ServerEntry) -> None:
    if entry.is_removed:
        values = (*entry.key, *entry.stamp)
        connection.execute("INSERT INTO removed_servers VALUES (?, ?, ?, ?, ?)", values)
    else:
        connection.execute(_INSERT, (*entry.stamp, entry.from_driver, *row_values(entry.row)))


def _entry(values: tuple[Any, ...]) -> ServerEntry:
    at_ms, count, node, from_driver, *row = values
    return ServerEntry(Registration(*row), (at_ms, count, node), from_driver=bool(from_driver))


def _tombstone(values: tuple[Any, ...]) -> ServerEntry:
    pool, server_id, at_ms, count, node = values
    return ServerEntry(Registration(pool, server_id), (at_ms, count, node), is_removed=True)
