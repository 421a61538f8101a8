"""Stores a sample of each busy server once a minute, and reads them back.

Minutes follow the clock, so the samples of a region's nodes can be added up. The database has its own
thread. If the disk is full from 16:20 to 16:25, those five minutes are lost, and nothing else changes.
"""

import asyncio
import contextlib
from collections.abc import Callable, Mapping
from dataclasses import replace
from pathlib import Path

from gslb.common.database_thread import DatabaseThread
from gslb.control.traffic.history.database import FILE, MetricsDatabase
from gslb.control.traffic.history.models import (
    INTERVAL_S,
    HistoryReply,
    HistoryRequest,
    ServerSample,
)
from gslb.control.traffic.history.samples import Interval, worth_storing
from gslb.control.traffic.sampler import TrafficSampler
from gslb.control.traffic.summary import TrafficSample, server_changes
from gslb.errors import DatabaseUnavailable
from gslb.model import Plan, ServerKey
from gslb.runtime.component import Component
from gslb.runtime.context import NodeContext

CLOSE_TIMEOUT_S = 1.0
_REMOVED = "unused", None  # the health of a server that has left during the minute


class ServerHistory(Component):
    """The history of a region node's servers.

    Args:
        health: Returns the state of each server, and the age of its last check.
    """

    def __init__(
        self,
        context: NodeContext,
        traffic: TrafficSampler,
        health: Callable[[], Mapping[ServerKey, tuple[str, float | None]]],
    ) -> None:
        self._context = context
        self._traffic = traffic
        self._health = health
        self._database = MetricsDatabase(Path(context.directory.path) / FILE)
        self._thread = DatabaseThread(
            "server history",
            self._database.delete,
            on_failure="the history of servers can't be written; traffic is unaffected",
            on_recovery=f"the history of servers can be written again: {self._database.path}",
        )
        self._read_lock = asyncio.Lock()  # so that a write waits for at most one query
        self._interval = Interval(int(context.unix_s()))
        self._counted: TrafficSample | None = None  # the interval includes all up to this sample
        self._stored: Mapping[ServerKey, ServerSample] = {}  # the last sample of each server

    def configure(self, plan: Plan) -> None:
        self._counted = self._counted or self._traffic.samples[0]

    async def run(self) -> None:
        while True:
            await self._traffic.wait()
            self._count(self._traffic.samples[-1])
            unix_s = int(self._context.unix_s())
            if unix_s // INTERVAL_S != self._interval.start_s // INTERVAL_S:
                await self._write(self._end_interval(unix_s))

    async def stop(self) -> None:
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(CLOSE_TIMEOUT_S):
                await self._write_current()
                await self._thread.call(self._database.close)
        self._thread.shutdown()

    async def read(self, request: HistoryRequest) -> HistoryReply:
        """Answer a request, including the current minute."""
        async with self._read_lock:
            if request.to_s > self._interval.start_s or not self._database.is_open:
                await self._write_current()
            reply = HistoryReply(request)
            with contextlib.suppress(DatabaseUnavailable):
                reply = await self._thread.call(self._database.read, request)
            return replace(reply, error=self._thread.error)

    def _count(self, latest: TrafficSample) -> None:
        assert self._counted is not None
        if latest.at >= self._counted.at:  # a query may have counted further already
            self._interval.add(server_changes(self._counted, latest))
            self._counted = latest

    def _samples(self) -> dict[ServerKey, ServerSample]:
        health = self._health()
        return {
            key: self._interval.sample(key, self._traffic.of(key), *health.get(key, _REMOVED))
            for key in health.keys() | self._interval.counts.keys()
        }

    def _end_interval(self, unix_s: int) -> Mapping[ServerKey, ServerSample]:
        """Begin the next interval, and return the samples to store."""
        samples = self._samples()
        new = worth_storing(samples, self._stored)
        self._stored = {key: old for key, old in self._stored.items() if key in samples} | new
        self._interval = Interval(unix_s)
        return new

    # The database

    async def _write_current(self) -> None:
        """Store the minute so far. Its final samples will replace these."""
        self._count(self._traffic.measure())
        await self._write(worth_storing(self._samples(), self._stored))

    async def _write(self, samples: Mapping[ServerKey, ServerSample]) -> None:
        with contextlib.suppress(DatabaseUnavailable):
            await self._thread.write(self._database.add, samples, self._context.unix_s())
