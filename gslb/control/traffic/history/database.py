"""The SQLite file with the table `server_metrics`.

The rows are ordered by time, and have no index by server. So a minute of 3,000 servers appends about
60 pages, instead of changing a page for each server. In return, a query reads its whole time range.
"""

import os
import sqlite3
from collections.abc import Mapping
from dataclasses import fields
from operator import attrgetter

from gslb.common.sqlite_file import SqliteFile
from gslb.control.traffic.history.models import (
    AGE_MAX_S,
    HistoryReply,
    HistoryRequest,
    ServerSample,
    ServerSeries,
)
from gslb.control.traffic.history.samples import most_notable
from gslb.model import ServerKey

FILE = "metrics.db"
SIZE_MAX_BYTES = 256 << 20
DISK_SHARE_MAX = 0.25  # of the space that would be free without this file
# A write deletes at most this many minutes, so a clock that is briefly years ahead does little harm.
DELETIONS_MAX = 5

_COLUMNS = [field.name for field in fields(ServerSample)]
_INSERT = f"INSERT OR REPLACE INTO server_metrics VALUES (?, ?{', ?' * len(_COLUMNS)})"  # noqa: S608 - only placeholders
# A minute in which a server wasn't up counts as one failure.
_READ_SCORES = """
SELECT pool, server_id, coalesce(max(average_s), 0), sum(failed_requests) + sum(state != 'up')
FROM server_metrics
WHERE at_unix_s >= ? AND at_unix_s < ?
    AND pool = coalesce(?, pool) AND server_id = coalesce(?, server_id)
GROUP BY pool, server_id
"""
_READ_STEP = """
SELECT pool, server_id, coalesce(min(nullif(state, 'up')), 'up'),
    sum(requests), sum(failed_requests), sum(responses),
    round(sum(average_s * responses) / sum(responses), 6),
    max(active_requests), max(cpu_usage), max(memory_usage), max(check_age_s)
FROM server_metrics
WHERE at_unix_s >= ? AND at_unix_s < ? AND pool || '/' || server_id IN ({servers})
GROUP BY pool, server_id
"""


class MetricsDatabase(SqliteFile):
    """Stores the samples of servers. See SqliteFile for threads and errors."""

    schema = """
CREATE TABLE server_metrics (
    pool TEXT,
    server_id TEXT,
    at_unix_s INTEGER,
    state TEXT,
    requests INTEGER,
    failed_requests INTEGER,
    responses INTEGER,
    average_s REAL,
    active_requests INTEGER,
    cpu_usage REAL,
    memory_usage REAL,
    check_age_s REAL,
    PRIMARY KEY (at_unix_s, pool, server_id)
) WITHOUT ROWID;
"""
    version = 1
    durable = False
    spare_bytes = 16 << 20  # more than the cluster's history leaves, which matters more

    def add(self, samples: Mapping[ServerKey, ServerSample], unix_s: float) -> None:
        """Add or replace samples, and delete the oldest. This opens the file if necessary."""
        if not self.is_open:
            self.connect()
        values = attrgetter(*_COLUMNS)
        with self._changing() as connection:
            self._trim(connection, unix_s)
            rows = ((*key, *values(samples[key])) for key in sorted(samples))
            connection.executemany(_INSERT, rows)

    def _trim(self, connection: sqlite3.Connection, unix_s: float) -> None:
        disk = os.statvfs(self.path.parent)
        room = disk.f_bavail * disk.f_frsize + self.path.stat().st_size
        size_max = min(SIZE_MAX_BYTES, DISK_SHARE_MAX * room)
        for _ in range(DELETIONS_MAX):
            (oldest,) = connection.execute("SELECT min(at_unix_s) FROM server_metrics").fetchone()
            is_expired = oldest is not None and oldest < unix_s - AGE_MAX_S
            if not is_expired and self._used_bytes() < size_max:
                return
            connection.execute("DELETE FROM server_metrics WHERE at_unix_s = ?", (oldest,))

    def read(self, request: HistoryRequest) -> HistoryReply:
        """Return the samples of the most notable servers that match a request."""
        # One statement for each step: to group a whole day, SQLite would need a large temporary file.
        steps = [
            (start_s, min(start_s + request.step_s, request.to_s))
            for start_s in range(request.start_s, int(request.to_s) + 1, request.step_s)
        ]
        slowest_s: dict[ServerKey, float] = {}
        failures: dict[ServerKey, float] = {}
        with self._reading() as connection:
            for step in steps:
                scores = connection.execute(_READ_SCORES, (*step, request.pool, request.server))
                for pool, server, average_s, failed in scores:
                    key = ServerKey(pool, server)
                    slowest_s[key] = max(slowest_s.get(key, 0), average_s)
                    if failed:
                        failures[key] = failures.get(key, 0) + failed

            chosen = most_notable(slowest_s, failures)
            samples: dict[ServerKey, list[ServerSample]] = {key: [] for key in chosen}
            statement = _READ_STEP.format(servers=", ".join("?" * len(chosen)))
            for start_s, end_s in steps:
                rows = connection.execute(statement, (start_s, end_s, *map(str, chosen)))
                for pool, server, *figures in rows:
                    samples[ServerKey(pool, server)].append(ServerSample(start_s, *figures))

        servers = tuple(ServerSeries(*key, tuple(samples[key])) for key in chosen)
        return HistoryReply(request, servers, omitted=len(slowest_s) - len(chosen))
