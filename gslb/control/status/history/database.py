"""The SQLite file with a node's history.

Both tables keep a fixed number of rows, so a wrong clock can't make any of them expire.
"""

import json
from collections.abc import Iterable, Mapping

from gslb.common.json_documents import dumps, from_json
from gslb.common.sqlite_file import SqliteFile
from gslb.control.status.history.entries import EventFilter, EventKey
from gslb.control.status.history.models import EventResponse
from gslb.control.status.history.timeline import KEPT_S, MOMENT_S, Moment
from gslb.errors import DatabaseUnavailable

FILE = "timeline.db"
EVENTS_MAX = 100_000
MOMENTS_MAX = int(KEPT_S / MOMENT_S)

_TRIM_EVENTS = "DELETE FROM events WHERE rowid <= (SELECT max(rowid) FROM events) - ?"
_TRIM_TRAFFIC = "DELETE FROM traffic WHERE rowid <= (SELECT max(rowid) FROM traffic) - ?"
# `instr` only saves the time to parse most rows. EventFilter decides.
_READ_EVENTS = """
SELECT node, tick_us, data FROM events
WHERE at_s BETWEEN ? AND ? AND ? IN ('', kind) AND instr(subject || node || data, ?)
ORDER BY at_s DESC
"""
# SQLite takes `data` from the row that has the maximum.
_READ_TRAFFIC = """
SELECT data, max(error_rate) FROM traffic WHERE at_s BETWEEN ? AND ?
GROUP BY CAST(at_s / ? AS INTEGER)
"""


class HistoryDatabase(SqliteFile):
    """Stores events and traffic. See SqliteFile for threads and errors."""

    schema = """
CREATE TABLE events (
    node TEXT, tick_us INTEGER, at_s REAL, kind TEXT, subject TEXT, data TEXT,
    UNIQUE (node, tick_us)
);
CREATE INDEX events_by_time ON events (at_s);
CREATE TABLE traffic (at_s REAL UNIQUE, error_rate REAL, data TEXT);
"""
    version = 1
    durable = False
    spare_bytes = 8 << 20  # for the state that a restart needs

    def add(self, events: Mapping[EventKey, EventResponse], moments: Iterable[Moment]) -> None:
        """Add the rows that are new, and delete the oldest. This opens the file if necessary."""
        if not self.is_open:
            self.connect()
        with self._changing() as connection:
            for key, event in events.items():
                connection.execute(
                    "INSERT OR IGNORE INTO events VALUES (?, ?, ?, ?, ?, ?)",
                    (*key, event.at, event.kind, event.subject, dumps(event)),
                )
            for moment in moments:
                connection.execute(
                    "INSERT OR IGNORE INTO traffic VALUES (?, ?, ?)",
                    (moment.at_s, moment.error_rate, dumps(moment)),
                )
            connection.execute(_TRIM_EVENTS, (EVENTS_MAX,))
            connection.execute(_TRIM_TRAFFIC, (MOMENTS_MAX,))

    def events(self, wanted: EventFilter, limit: int) -> dict[EventKey, EventResponse]:
        """Return the newest events that match a filter."""
        events = {}
        values = (wanted.from_s, wanted.to_s, wanted.kind or "", wanted.subject or "")
        with self._reading() as connection:
            for node, tick_us, data in connection.execute(_READ_EVENTS, values):
                event = self._parse(EventResponse, data)
                if wanted.matches(event):
                    events[node, tick_us] = event
                if len(events) == limit:
                    break
        return events

    def moments(self, from_s: float, to_s: float, step_s: float) -> list[Moment]:
        """Return the worst moment of each step, so that a long range hides no short outage."""
        with self._reading() as connection:
            rows = connection.execute(_READ_TRAFFIC, (from_s, to_s, step_s))
            return [self._parse(Moment, data) for data, _ in rows]

    def _parse[T](self, row_type: type[T], data: str) -> T:
        try:
            return from_json(row_type, json.loads(data))
        except (ValueError, TypeError) as error:
            raise DatabaseUnavailable(f"{self.path} has an invalid row", corrupt=True) from error
