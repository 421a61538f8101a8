"""Writes session records to every Redis, and reads them from the nearest one. Runs in control.

Each Redis has its own task and queue, so one that hangs doesn't delay the others. One that has lost
its data, for example in a restart, gets all sessions of this node again.
"""

import asyncio
import logging
import math
import time
from collections import OrderedDict
from collections.abc import Callable, Iterable, Sequence

from gslb.common.tasks import keep_running
from gslb.control.balancing.sessions.records import RedisSessions, SessionRecord
from gslb.errors import StoreUnavailable

QUEUED_MAX = 50_000  # records that wait for one Redis; beyond it the oldest is dropped
# The records in one WRITE_INTERVAL_S. More could delay the health reports in the same Redis.
BATCH_MAX = 200
WRITE_INTERVAL_S = 0.2
TEST_INTERVAL_S = 1.0  # how often Redis is tested while there is nothing to write
RESTORE_INTERVAL_S = 60.0  # the minimum time between two restorations of one Redis

log = logging.getLogger("gslb.control")


class SessionEndpoint:
    """Writes queued session records to one Redis in batches.

    After each batch, it reads the last record back. If that record is missing, Redis has lost its
    data, and all sessions are queued again.
    """

    def __init__(
        self, redis: RedisSessions, all_records: Callable[[], Iterable[SessionRecord]]
    ) -> None:
        """`all_records` returns the records of all sessions of this node, the newest first."""
        self.redis = redis
        self._all_records = all_records
        # By pool and key. The last entry is written first.
        self._write_queue: OrderedDict[tuple[str, str], SessionRecord] = OrderedDict()
        self._up = True
        # The record that was written last, and until when Redis keeps it.
        self._last_written: SessionRecord | None = None
        self._last_written_expires_at = 0.0
        self._restored_at = -math.inf

    @property
    def round_trip_s(self) -> float:
        """The measured round trip; infinite while Redis is unavailable."""
        seconds = self.redis.round_trip.seconds
        return math.inf if seconds is None else seconds

    def add(self, records: Iterable[SessionRecord], *, newest: bool = True) -> None:
        """Queue records for writing.

        Args:
            records: The records.
            newest: If true, they are written first. Otherwise they are written after the queued
                records, and don't replace any of them.
        """
        for record in records:
            name = record.pool, record.key
            if newest or name not in self._write_queue:
                self._write_queue[name] = record
                self._write_queue.move_to_end(name, last=newest)
        while len(self._write_queue) > QUEUED_MAX:
            self._write_queue.popitem(last=False)

    async def run(self) -> None:
        """Write the records, and test the connection, until it is cancelled."""
        tested_at = -math.inf
        while True:
            if (self._write_queue and self._up) or time.monotonic() - tested_at >= TEST_INTERVAL_S:
                tested_at = time.monotonic()
                await self._exchange()
            await asyncio.sleep(WRITE_INTERVAL_S)

    async def _exchange(self) -> None:
        """Write a batch if Redis answered last time, then read from it as a test.

        A batch that fails is queued again.
        """
        batch: list[SessionRecord] = []
        try:
            if self._up and self._write_queue:
                batch = [
                    self._write_queue.popitem()[1]
                    for _ in range(min(len(self._write_queue), BATCH_MAX))
                ]
                await self.redis.write(batch)
                self._last_written = batch[0]
                self._last_written_expires_at = time.monotonic() + batch[0].expires - batch[0].at
            last = self._last_written
            if last is None:
                records = await self.redis.read((), 0)
            else:
                records = await self.redis.read([(last.pool, last.key)], last.at)
        except StoreUnavailable as error:
            self.add(batch, newest=False)
            if self._up:
                log.warning(
                    "sessions are not recorded in Redis, but continue to work",
                    extra={"reason": str(error)},
                )
            self._up = False
            return
        if not self._up:
            log.info("sessions are recorded again", extra={"redis": self.redis.endpoint})
        self._up = True
        if (
            last is not None
            and time.monotonic() < self._last_written_expires_at
            and records == [None]
        ):
            self._last_written = None  # Redis has lost its data
            if time.monotonic() - self._restored_at >= RESTORE_INTERVAL_S:
                self._restored_at = time.monotonic()
                self.add(self._all_records(), newest=False)


class SessionStore:
    """Replicates session records to all Redis servers of a cluster.

    Creating a store starts a background task for each server, so it needs a running event loop.
    Call `close` to stop these tasks.
    """

    def __init__(
        self, endpoints: Sequence[RedisSessions], all_records: Callable[[], Iterable[SessionRecord]]
    ) -> None:
        """`all_records` returns the records of all sessions, the newest first."""
        self._endpoints = [SessionEndpoint(redis, all_records) for redis in endpoints]
        self._tasks = [
            keep_running(f"sessions to {endpoint.redis.endpoint}", endpoint.run)
            for endpoint in self._endpoints
        ]

    def write(self, records: Sequence[SessionRecord]) -> None:
        """Queue records for every Redis, without waiting."""
        for endpoint in self._endpoints:
            endpoint.add(records)

    @property
    def nearest(self) -> RedisSessions:
        return min(self._endpoints, key=lambda endpoint: endpoint.round_trip_s).redis

    async def read(self, names: Sequence[tuple[str, str]], now: int) -> list[SessionRecord | None]:
        """Read from the fastest Redis, like `RedisSessions.read`. Raises StoreUnavailable."""
        return await self.nearest.read(names, now)

    async def close(self) -> None:
        for task in self._tasks:
            task.cancel()
        for endpoint in self._endpoints:
            await endpoint.redis.close()
