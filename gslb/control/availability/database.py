"""The SQLite file in which an edge keeps the sums of all nodes, and its estimates.

A row for each service and hour would be ten million rows for each node. So one row has the counts of
all services, as a compressed array of 64-bit integers, and refers to a list of their names that many
rows share. Arrays with the same names are added as two long integers, which takes microseconds: no
count is large enough to carry into the next. `days` caches the sums of whole days.
"""

import json
import sqlite3
from array import array
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from compression import zstd
from itertools import chain, islice, pairwise
from operator import add

from gslb.common.json_documents import dumps
from gslb.common.sqlite_file import SqliteFile
from gslb.control.availability.sums import (
    COLUMNS,
    DAY_S,
    DAYS_MAX,
    HOUR_S,
    MINUTE_S,
    PAGE_RECORDS_MAX,
    STEP_S,
    Counts,
    Estimate,
    HourSums,
    NodeSums,
    Page,
    PageRequest,
    Period,
    Stored,
    extend,
    start_of,
)
from gslb.errors import DatabaseUnavailable
from gslb.model.identifiers import region_of_node

FILE = "availability.db"
SIZE_MAX_BYTES = 4 << 30  # beyond it, the oldest days are deleted early
PAGE_SERVICES_MAX = 10_000  # a page is full once its records have this many entries: about 1 MB
COUNT_MAX = 1 << 40  # of one column in one hour, so that no sum has more than 64 bits

_ZEROS = (0,) * COLUMNS

_ADD_SUMS = """
INSERT INTO hours VALUES (?, ?, ?, ?, ?, ?, ?, ?)
ON CONFLICT DO UPDATE SET
    until_s = excluded.until_s, names = excluded.names,
    minutes = excluded.minutes, counts = excluded.counts
"""
# An edge that has restarted within a minute knows only its later part.
_ADD_ESTIMATE = """
INSERT INTO estimates VALUES (?, ?, ?, ?, ?, ?, ?)
ON CONFLICT DO UPDATE SET
    from_s = min(from_s, excluded.from_s), to_s = excluded.to_s, assumed = excluded.assumed,
    missing = CASE WHEN excluded.from_s > from_s THEN missing ELSE excluded.missing END,
    is_complete = excluded.is_complete AND excluded.from_s <= from_s
"""
_COPY_ESTIMATE = """
INSERT INTO estimates VALUES (?, ?, ?, ?, ?, ?, ?)
ON CONFLICT DO UPDATE SET
    from_s = excluded.from_s, to_s = excluded.to_s, assumed = excluded.assumed,
    missing = excluded.missing, is_complete = 1
WHERE excluded.is_complete > is_complete
"""
_READ_NAMES = "SELECT json FROM names WHERE id = ?"
_READ_UNTIL = "SELECT until_s FROM hours WHERE hour_s = ? AND node = ? AND since_s = ?"
_READ_HOURS = "SELECT names, counts FROM hours WHERE hour_s >= ? AND hour_s < ? AND region = ?"
_READ_INVENTORY = f"""
SELECT at_s / {DAY_S} * {DAY_S} AS day_s, sum(seconds) FROM (
    SELECT hour_s AS at_s, CAST(until_s - since_s AS INTEGER) AS seconds FROM hours
    UNION ALL SELECT minute_s, 1 + is_complete FROM estimates
) WHERE at_s >= ? AND at_s < ? GROUP BY day_s
"""  # noqa: S608 - only constants
_DELETE_NAMES = """
DELETE FROM names WHERE id NOT IN (
    SELECT names FROM hours UNION SELECT names FROM days WHERE names IS NOT NULL
)
"""


class AvailabilityDatabase(SqliteFile):
    """See SqliteFile for threads and errors. A row of `days` without counts is out of date."""

    schema = """
CREATE TABLE names (id INTEGER PRIMARY KEY, json BLOB UNIQUE);
CREATE TABLE hours (
    hour_s INTEGER, node TEXT, since_s REAL, until_s REAL, region TEXT, names INTEGER,
    minutes BLOB, counts BLOB, UNIQUE (hour_s, node, since_s)
);
CREATE INDEX periods ON hours (hour_s, region, since_s, until_s, node);
CREATE TABLE days (
    day_s INTEGER, region TEXT, names INTEGER, counts BLOB, UNIQUE (day_s, region)
);
CREATE TABLE estimates (
    minute_s INTEGER, region TEXT, from_s REAL, to_s REAL, assumed REAL, missing BLOB,
    is_complete INTEGER, UNIQUE (minute_s, region)
);
"""
    version = 1
    durable = False  # a check of the whole file would take too long, and other edges have a copy
    spare_bytes = 8 << 20  # for the state that a restart needs

    def add(
        self,
        records: Iterable[NodeSums],
        estimates: Iterable[Estimate],
        services: Mapping[str, Collection[str]],
        *,
        is_copy: bool = False,
    ) -> None:
        """Store what is new, and delete the oldest day if necessary. This opens the file.

        Args:
            records: Each replaces an earlier version of itself.
            estimates: They replace those of the same minute and region, unless `is_copy`.
            services: Those of each region. Idle ones are stored, too, so that the names stay the same.
            is_copy: Whether another edge has sent all this.
        """
        if not self.is_open:
            self.connect()
        with self._changing() as connection:
            for node, sums in records:
                key = sums.hour_s, node, sums.since_s
                known = connection.execute(_READ_UNTIL, key).fetchone()
                if not sums.is_valid or (known and known[0] >= sums.until_s):
                    continue
                region = region_of_node(node)
                names, counts = _pack(connection, sums.services, services.get(region, ()))
                minutes = _compress(chain(sums.requests, sums.failed))
                connection.execute(_ADD_SUMS, (*key, sums.until_s, region, names, minutes, counts))
                day = start_of(sums.hour_s, DAY_S), region
                connection.execute("INSERT OR REPLACE INTO days VALUES (?, ?, NULL, NULL)", day)
            for one in estimates:
                missing = zstd.compress(dumps(one.missing).encode())
                row = one.minute_s, one.region, one.from_s, one.to_s, one.assumed, missing
                statement = _COPY_ESTIMATE if is_copy else _ADD_ESTIMATE
                connection.execute(statement, (*row, one.is_complete))
            self._sum_days(connection)
            self._trim(connection)

    def _sum_days(self, connection: sqlite3.Connection) -> None:
        """Update the cache, except for the newest day, which still changes."""
        outdated = connection.execute(
            "SELECT day_s, region FROM days WHERE names IS NULL"
            " AND day_s < (SELECT max(day_s) FROM days)"
        ).fetchall()
        for day_s, region in outdated:
            hours = connection.execute(_READ_HOURS, (day_s, day_s + DAY_S, region))
            packed = _pack(connection, self._sum(connection, hours), ())
            statement = "INSERT OR REPLACE INTO days VALUES (?, ?, ?, ?)"
            connection.execute(statement, (day_s, region, *packed))

    def _trim(self, connection: sqlite3.Connection) -> None:
        """Days are counted, and not compared with a clock, so a wrong one can't make all expire."""
        days = [day_s for (day_s,) in connection.execute("SELECT DISTINCT day_s FROM days")]
        if len(days) > DAYS_MAX or (len(days) > 1 and self._used_bytes() > SIZE_MAX_BYTES):
            end = (min(days) + DAY_S,)
            connection.execute("DELETE FROM hours WHERE hour_s < ?", end)
            connection.execute("DELETE FROM days WHERE day_s < ?", end)
            connection.execute("DELETE FROM estimates WHERE minute_s < ?", end)
            connection.execute(_DELETE_NAMES)

    # For reports

    def read(self, from_s: int, to_s: int) -> Stored:
        """Return the sums of a period of whole hours."""
        with self._reading() as connection:
            counted = defaultdict[str, list[Period]](list)
            runs = defaultdict[tuple[str, str], list[Period]](list)  # by region and node
            for region, node, since_s, until_s in connection.execute(
                "SELECT region, node, since_s, until_s FROM hours WHERE hour_s >= ? AND hour_s < ?"
                " ORDER BY hour_s, region, since_s",
                (from_s, to_s),
            ):
                extend(counted[region], since_s, until_s)
                extend(runs[region, node], since_s, until_s)
            counts = {
                region: self._sum(connection, _arrays(connection, region, from_s, to_s))
                for region in counted
            }
            estimates = list(map(self._estimate, _estimate_rows(connection, from_s, to_s)))
        crashed = defaultdict[str, list[Period]](list)
        for (region, _), periods in runs.items():
            for (_, until_s), (again_s, _) in pairwise([*periods, (to_s, to_s)]):
                if region and until_s % STEP_S == 0:  # a last record ends between two steps
                    crashed[region].append((until_s, again_s))
        return Stored(counts, counted, estimates, crashed)

    def minutes(self, hours: Iterable[int]) -> dict[tuple[int, str], tuple[int, int]]:
        """Return the requests and the failures in these hours, by minute and region."""
        found: dict[tuple[int, str], tuple[int, int]] = {}
        statement = "SELECT region, minutes FROM hours WHERE hour_s = ?"
        with self._reading() as connection:
            for hour_s in hours:
                for region, data in connection.execute(statement, (hour_s,)):
                    values = array("Q", self._decompress(data))
                    for minute, at_s in enumerate(range(hour_s, hour_s + HOUR_S, MINUTE_S)):
                        requests, failed = found.get((at_s, region), (0, 0))
                        found[at_s, region] = (
                            requests + values[minute],
                            failed + values[60 + minute],
                        )
        return found

    def _sum(self, connection: sqlite3.Connection, rows: Iterable[tuple[int, bytes]]) -> Counts:
        by_names = defaultdict[int, int](int)
        for names_id, data in rows:
            by_names[names_id] += int.from_bytes(self._decompress(data), "little")
        total: Counts = {}
        for names_id, number in by_names.items():
            (text,) = connection.execute(_READ_NAMES, (names_id,)).fetchone() or (b"",)
            names = json.loads(self._decompress(text))
            values = array("Q", number.to_bytes(8 * COLUMNS * len(names), "little"))
            for index, name in enumerate(names):
                counts = values[index :: len(names)].tolist()
                total[name] = list(map(add, total.get(name, _ZEROS), counts, strict=True))
        return total

    def _estimate(self, row: tuple[str, float, float, bytes, float, int]) -> Estimate:
        region, from_s, to_s, data, assumed, is_complete = row
        missing = json.loads(self._decompress(data))
        return Estimate(region, from_s, to_s, missing, assumed, bool(is_complete))

    def _decompress(self, data: bytes) -> bytes:
        try:
            return zstd.decompress(data)
        except (zstd.ZstdError, TypeError) as error:
            raise DatabaseUnavailable(f"{self.path} has an invalid row", corrupt=True) from error

    # For other edges

    def inventory(self, from_s: int, to_s: int) -> dict[int, int]:
        """Return `SumsInventory.days` for a period."""
        with self._reading() as connection:
            return dict(connection.execute(_READ_INVENTORY, (from_s, to_s)))

    def page(self, request: PageRequest) -> Page:
        records: list[NodeSums] = []
        estimates: list[Estimate] = []
        size = 0
        with self._reading() as connection:
            hours = connection.execute(
                "SELECT node, since_s, until_s, minutes, names, counts FROM hours"
                " WHERE hour_s >= ? AND hour_s < ? ORDER BY hour_s, node, since_s",
                (request.from_s, request.to_s),
            )
            rows = chain(hours, _estimate_rows(connection, request.from_s, request.to_s))
            for row in islice(rows, request.skip, request.skip + PAGE_RECORDS_MAX):
                if isinstance(row[-1], bytes):  # counts
                    records.append(self._record(connection, row))
                    size += len(records[-1].sums.services)
                else:
                    estimates.append(self._estimate(row))
                    size += len(estimates[-1].missing)
                if size >= PAGE_SERVICES_MAX:
                    break
        return Page(request, tuple(records), tuple(estimates))

    def _record(
        self, connection: sqlite3.Connection, row: tuple[str, float, float, bytes, int, bytes]
    ) -> NodeSums:
        node, since_s, until_s, minutes, names, data = row
        counts = self._sum(connection, [(names, data)])
        services = {name: tuple(own) for name, own in counts.items() if any(own)}
        values = tuple(array("Q", self._decompress(minutes)))
        return NodeSums(node, HourSums(since_s, until_s, services, values[:60], values[60:]))


def _arrays(
    connection: sqlite3.Connection, region: str, from_s: int, to_s: int
) -> Iterator[tuple[int, bytes]]:
    """Yield the names and counts of a region: of whole days where possible, and else of hours."""
    done_s = from_s
    for day_s, names, counts in connection.execute(
        "SELECT day_s, names, counts FROM days"
        " WHERE day_s BETWEEN ? AND ? AND region = ? AND names IS NOT NULL ORDER BY day_s",
        (from_s, to_s - DAY_S, region),
    ):
        yield from connection.execute(_READ_HOURS, (done_s, day_s, region))
        yield names, counts
        done_s = day_s + DAY_S
    yield from connection.execute(_READ_HOURS, (done_s, to_s, region))


def _estimate_rows(connection: sqlite3.Connection, from_s: int, to_s: int) -> sqlite3.Cursor:
    return connection.execute(
        "SELECT region, from_s, to_s, missing, assumed, is_complete FROM estimates"
        " WHERE minute_s >= ? AND minute_s < ? ORDER BY minute_s, region",
        (from_s, to_s),
    )


def _pack(
    connection: sqlite3.Connection, counts: Mapping[str, Sequence[int]], idle: Collection[str]
) -> tuple[int, bytes]:
    """Return the id of a list of names, and their counts, column after column."""
    names = sorted({*counts, *idle})
    text = zstd.compress(json.dumps(names).encode())
    connection.execute("INSERT OR IGNORE INTO names (json) VALUES (?)", (text,))
    (names_id,) = connection.execute("SELECT id FROM names WHERE json = ?", (text,)).fetchone()
    rows = [[*counts.get(name, ()), *_ZEROS][:COLUMNS] for name in names]
    return names_id, _compress(chain.from_iterable(zip(*rows, strict=True)))


def _compress(counts: Iterable[int]) -> bytes:
    values = array("Q", counts)
    if max(values, default=0) > COUNT_MAX:
        values = array("Q", (min(count, COUNT_MAX) for count in values))
    return zstd.compress(values.tobytes())
