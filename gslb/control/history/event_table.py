"""The SQLite table in which a node stores the events of all nodes."""

from __future__ import annotations

import json
import sqlite3
from collections.abc import Sequence
from dataclasses import fields
from types import MappingProxyType
from typing import Any

from gslb.control.history.entries import KEEP_S, Entry, concerns
from gslb.control.history.models import READ_MAX
from gslb.control.history.row_table import CURSORS, RowTable

FILE = "history.db"

_NAMES = tuple(field.name for field in fields(Entry))
_COLUMNS = ", ".join(f'"{name}"' for name in _NAMES)
_ADD = f"INSERT OR IGNORE INTO events ({_COLUMNS}) VALUES ({', '.join('?' * len(_NAMES))})"  # noqa: S608 - our names
_READ = (
    f"SELECT {_COLUMNS} FROM events WHERE at_ms BETWEEN ?1 AND ?2 "  # noqa: S608 - our own names
    "AND (?3 = '' OR instr(subject, ?3) OR instr(node, ?3)) "
    "AND (?4 = '[]' OR kind IN (SELECT value FROM json_each(?4))) "
    "AND instr(node, ?5 || '/') != 1 "
    "ORDER BY at_ms DESC, count DESC, node DESC"
)


class EventTable(RowTable[Entry]):
    """Stores events."""

    table = "events"
    columns = _COLUMNS
    key = "boot || '-' || tick_us"
    at = "at_ms"
    unit_ms = 1
    keep_s = KEEP_S
    rows_max = 200_000
    bytes_max = 90_000_000
    batch_rows = 100
    resend_rows = rows_max
    schema = f"""
CREATE TABLE events (
    number INTEGER PRIMARY KEY, node TEXT NOT NULL, boot INTEGER NOT NULL, tick_us INTEGER NOT NULL,
    at_ms INTEGER NOT NULL, count INTEGER NOT NULL, kind TEXT NOT NULL, subject TEXT NOT NULL, \
state TEXT NOT NULL,
    text TEXT NOT NULL, author TEXT NOT NULL, details TEXT NOT NULL,
    UNIQUE (node, boot, tick_us)
);
CREATE INDEX events_by_time ON events (at_ms, count);
CREATE INDEX events_by_node ON events (node);
{CURSORS}"""
    version = 2
    upgrades = MappingProxyType({1: 'ALTER TABLE events RENAME COLUMN "by" TO author;'})

    def _insert(
        self, connection: sqlite3.Connection, rows: Sequence[Entry], *, is_own: bool
    ) -> None:
        values = [
            [getattr(entry, name) for name in _NAMES[:-1]] + [json.dumps(entry.details)]
            for entry in rows
        ]
        connection.executemany(_ADD, values)

    def _row(self, values: Sequence[Any]) -> Entry:
        try:
            return Entry(**dict(zip(_NAMES, (*values[:-1], json.loads(values[-1])), strict=True)))
        except (ValueError, TypeError) as error:
            raise self._damaged(error) from error

    def read(
        self,
        from_ms: int,
        to_ms: int,
        subject: str,
        limit: int,
        kinds: Sequence[str] = (),
        without_region: str = "",
    ) -> tuple[list[Entry], bool]:
        """Query the events of a time range.

        Args:
            from_ms: The start of the range, in Unix time.
            to_ms: Its end, inclusive.
            subject: What the events must concern, or "" for all. See `concerns`.
            limit: The maximum number of events. READ_MAX applies, too.
            kinds: The kinds of events, or () for all.
            without_region: A region whose nodes are left out.

        Returns:
            The events, newest first, and whether there are more.
        """
        entries: list[Entry] = []
        values = (from_ms, to_ms, subject, json.dumps(kinds), without_region)
        with self._reading() as connection:
            for row in connection.execute(_READ, values):
                entry = self._row(row)
                if subject and not concerns(subject, entry):
                    continue
                if len(entries) >= min(limit, READ_MAX):
                    return entries, True
                entries.append(entry)
        return entries, False
