"""Records the requests of a region node once a minute, and adds the minutes up to hours."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Mapping

from gslb.balancer.routing.pool_services import services_of_pools
from gslb.control.history.sum_history import HourSums, MinuteSums
from gslb.control.history.sums import HOUR_S, MINUTE_S, ServiceSum, added, sums_of
from gslb.control.plans.component import Plans
from gslb.control.servers.traffic import Traffic
from gslb.control.sync.store_sync import PEER_DISCOVERY_S
from gslb.control.traffic.latency import BUCKETS, from_counts
from gslb.control.traffic.summary import PoolSample, change_between
from gslb.runtime.component import Component
from gslb.runtime.context import NodeContext

TIMER_MARGIN_S = 0.05  # a timer may fire slightly before the minute is over


class TrafficHistory(Component):
    """Records the traffic of this node."""

    def __init__(
        self,
        context: NodeContext,
        plans: Plans,
        traffic: Traffic,
        minutes: MinuteSums,
        hours: HourSums,
    ) -> None:
        self._context = context
        self._plans = plans
        self._traffic = traffic
        self._minutes = minutes
        self._hours = hours
        self._counted: Mapping[str, PoolSample] = {}  # by pool, at the last call of `take`
        self._hour_s = 0  # the hour in which `_add_hours` was called last

    async def run(self) -> None:
        self.take()
        await asyncio.sleep(PEER_DISCOVERY_S)  # until then, this host's clock may be wrong
        while True:
            at_s = int(self._context.unix_s()) // MINUTE_S * MINUTE_S
            await asyncio.sleep(at_s + MINUTE_S - self._context.unix_s() + TIMER_MARGIN_S)
            sums = await self._minutes.in_thread(sums_of, self._context.node, at_s, self.take())
            await self._minutes.add(sums)
            await self._add_hours(at_s // HOUR_S * HOUR_S)

    def take(self) -> dict[str, ServiceSum]:
        """Return the traffic of each service since the last call."""
        pools = self._traffic.measure(time.monotonic()).pools
        services = services_of_pools(self._plans.plan)
        totals = {service: ServiceSum() for service in services.values()}
        for name, sample in pools.items():
            change = change_between(self._counted.get(name, PoolSample()), sample)
            if change.requests > 0 and name in services:
                times = from_counts(change.times[:BUCKETS])
                totals[services[name]].add(change.requests, change.failed, times)
        self._counted = pools
        return totals

    async def _add_hours(self, hour_s: int) -> None:
        """Add the missing hours of the last day, once in the hour that starts at `hour_s`.

        The first minute of this hour is over, so all earlier minutes are on disk. Several hours
        may be missing if this node was down.
        """
        if hour_s == self._hour_s:
            return
        self._hour_s = hour_s
        first_s = hour_s - self._minutes.keep_s + HOUR_S
        node = self._context.node
        hours, _ = await self._hours.between(first_s, hour_s, node)
        for at_s in sorted({*range(first_s, hour_s, HOUR_S)} - {hour.at_s for hour in hours}):
            minutes, _ = await self._minutes.between(at_s, at_s + HOUR_S, node)
            if minutes:
                await self._hours.add(await self._minutes.in_thread(added, minutes, node, at_s))
