"""Records this node's traffic once a minute. A region node also detects unusual traffic."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Iterable, Mapping
from functools import partial

from gslb.control.history.models import UNUSUAL, UNUSUAL_MAX, Unusual
from gslb.control.history.problems import (
    RegionTraffic,
    find_unusual,
    unusual_traffic_problems,
)
from gslb.control.history.sum_history import HourSums, MinuteSums, SumHistory
from gslb.control.history.sums import HOUR_S, MINUTE_S, Sums, added, region_traffic
from gslb.control.history.traffic_counters import TrafficCounter
from gslb.control.plans.component import Plans
from gslb.control.sync.store_sync import PEER_DISCOVERY_S
from gslb.model import RegionStatus, State
from gslb.model.identifiers import service_key
from gslb.model.problems import Problem
from gslb.runtime.component import Component, NodeSnapshot
from gslb.runtime.context import NodeContext
from gslb.runtime.publisher import Publisher

DAY_S = 86_400
TIMER_MARGIN_S = 0.05  # a timer may fire slightly before the minute is over
WINDOW_MINUTES = 10  # the minutes that are compared
DELAY_MINUTES = 2  # the sums of the other nodes arrive within this time
ROWS_MAX = 100_000
CACHED_MAX = 100  # minutes and hours in memory: those of the last hour, and some older ones


class TrafficHistory(Component):
    """Records the traffic of this node, and compares the traffic of its region with the past."""

    def __init__(
        self,
        context: NodeContext,
        plans: Plans,
        publisher: Publisher,
        counter: TrafficCounter,
        minutes: MinuteSums,
        hours: HourSums,
    ) -> None:
        self._context = context
        self._plans = plans
        self._publisher = publisher
        self._counter = counter
        self._minutes = minutes
        self._hours = hours
        self._cache: dict[tuple[int, int], RegionTraffic] = {}  # by duration and start
        # By region or `service@region`: when steering last avoided it.
        self._avoided_at: dict[str, float] = {}
        self._started = time.monotonic()
        self._hour_s = 0  # the hour in which `_add_hours` was called last
        self._unusual: list[Unusual] = []

    async def run(self) -> None:
        self._counter.take(time.monotonic())
        await asyncio.sleep(PEER_DISCOVERY_S)  # until then, this host's clock may be wrong
        while True:
            at_s = int(self._context.unix_s()) // MINUTE_S * MINUTE_S
            await asyncio.sleep(at_s + MINUTE_S - self._context.unix_s() + TIMER_MARGIN_S)
            labels, counts, times = self._counter.take(time.monotonic())
            await self._minutes.add(Sums(self._context.node, at_s, labels, counts, times))
            await self._add_hours(at_s // HOUR_S * HOUR_S)
            if self._context.region:
                self._record_avoided()
                self._unusual = await self._find_unusual(at_s)

    async def _add_hours(self, hour_s: int) -> None:
        """Add the missing hours of the last day, once in the hour that starts at `hour_s`.

        The first minute of this hour is over, so all earlier minutes are on disk. Several hours
        may be missing if this node was down.
        """
        if hour_s == self._hour_s:
            return
        self._hour_s = hour_s
        first_s = hour_s - DAY_S + HOUR_S
        node = self._context.node
        stored = await self._hours.read(
            self._hours.table.read_node, node, first_s, hour_s, default=list[Sums]()
        )
        for at_s in sorted({*range(first_s, hour_s, HOUR_S)} - {hour.at_s for hour in stored}):
            query = partial(self._minutes.table.read_node, node, at_s, at_s + HOUR_S)
            minutes = await self._minutes.read(query, default=list[Sums]())
            sums = await self._minutes.in_thread(added, minutes, node, at_s)
            if sums is not None:
                await self._hours.add(sums)

    # Unusual traffic

    async def _find_unusual(self, at_s: int) -> list[Unusual]:
        """Compare the last minutes before `at_s` that all nodes have sent with the past."""
        last_s = at_s - DELAY_MINUTES * MINUTE_S
        now = await self._window(last_s)
        an_hour_ago = await self._window(last_s - HOUR_S)
        for ago_s in (7 * DAY_S, DAY_S):
            middle_s = (last_s - ago_s) // HOUR_S * HOUR_S
            around = [
                await self._traffic(self._hours, middle_s + offset * HOUR_S)
                for offset in (-1, 0, 1)
            ]
            before = [hour for hour in around if hour.nodes]
            if before:
                break
        if not all(minute.nodes for minute in (*now, *an_hour_ago)):
            return []
        return await self._minutes.in_thread(
            find_unusual, now, an_hour_ago, before, self._moved_services()
        )

    async def _window(self, last_s: int) -> list[RegionTraffic]:
        """Return this region's traffic in the WINDOW_MINUTES up to `last_s`, newest first."""
        return [
            await self._traffic(self._minutes, last_s - offset * MINUTE_S)
            for offset in range(WINDOW_MINUTES)
        ]

    async def _traffic(self, sums: SumHistory, at_s: int) -> RegionTraffic:
        """Return this region's traffic in one minute or hour."""
        key = (sums.span_s, at_s)
        region = self._context.region
        traffic = self._cache.pop(key, None)
        if traffic is None:
            query = partial(
                sums.table.read, at_s, at_s + sums.span_s, ROWS_MAX, region=region, edges=True
            )
            rows = await sums.read(query, default=list[Sums]())
            traffic = await sums.in_thread(region_traffic, rows, region, sums.span_s)
        if traffic.nodes:
            self._cache[key] = traffic
        if len(self._cache) > CACHED_MAX:
            del self._cache[next(iter(self._cache))]
        return traffic

    def _record_avoided(self) -> None:
        """Record where steering sends fewer clients than usual, since other regions get more."""
        now = time.monotonic()
        status = self._publisher.status
        targets: dict[str, RegionStatus] = {**status.regions, **status.services}
        for name, target in targets.items():
            if _is_avoided(target):
                self._avoided_at[name] = now
        if status.draining or status.share < 1.0:
            self._avoided_at[self._context.region] = now
        self._avoided_at = {
            name: avoided_at
            for name, avoided_at in self._avoided_at.items()
            if now - avoided_at < HOUR_S + WINDOW_MINUTES * MINUTE_S
        }

    def _moved_services(self) -> set[str]:
        """Return the services whose clients may have been in other regions an hour ago.

        In the first hour these are all services: nothing is known from before this process.
        """
        services = self._plans.plan.services
        if time.monotonic() < self._started + HOUR_S:
            return set(services)
        return {
            name
            for name, service in services.items()
            if any(
                region.name in self._avoided_at
                or service_key(name, region.name) in self._avoided_at
                for region in service.regions
            )
        }

    def find_problems(self, snapshot: NodeSnapshot) -> Iterable[Problem]:
        return unusual_traffic_problems(self._context.region, self._unusual)

    def report(self) -> Mapping[str, object]:
        rows = [list(finding) for finding in self._unusual[:UNUSUAL_MAX]]
        return {UNUSUAL.name: rows} if rows else {}

    def gauge(self, put: Callable[..., None]) -> None:
        put("gslb_traffic_sums_dropped_total", self._minutes.dropped + self._hours.dropped)


def _is_avoided(status: RegionStatus) -> bool:
    return status.state in {State.DOWN, State.DRAINING} or status.forced or status.share < 1.0
