"""At an edge, collects the sums of all nodes, and stores them with the estimates for outages.

The database has its own thread. While the disk is full, the newest records wait in memory.
"""

import asyncio
import contextlib
from collections.abc import Collection, Mapping
from functools import partial
from pathlib import Path

from gslb.common.database_thread import DatabaseThread
from gslb.common.metrics import OTHER
from gslb.control.availability.counter import HourCounter
from gslb.control.availability.database import FILE, AvailabilityDatabase
from gslb.control.availability.outage_monitor import OutageMonitor
from gslb.control.availability.sums import (
    CURRENT_SUMS,
    EARLIER_SUMS,
    MINUTE_S,
    HourSums,
    NodeSums,
    Page,
)
from gslb.control.cluster.members import Member, Members
from gslb.errors import DatabaseUnavailable
from gslb.model import Plan
from gslb.runtime.component import Component
from gslb.runtime.context import NodeContext

UNSAVED_MAX = 500  # records
CLOSE_TIMEOUT_S = 2.0


class AvailabilityArchive(Component):
    """What an edge knows of the cluster's requests.

    Attributes:
        thread: Runs all calls to `database`.
    """

    def __init__(
        self, context: NodeContext, members: Members, outages: OutageMonitor, own: HourCounter
    ) -> None:
        self._context = context
        self._outages = outages
        self._own = own
        self.database = AvailabilityDatabase(Path(context.directory.path) / FILE)
        self.thread = DatabaseThread(
            "availability",
            self.database.set_aside,
            on_failure="the sums of requests can't be stored; traffic is unaffected",
            on_recovery=f"the sums of requests can be written again: {self.database.path}",
        )
        self._services: Mapping[str, Collection[str]] = {}  # by region
        self._unsaved: dict[tuple[str, float], NodeSums] = {}
        own.on_advance = partial(outages.count, context.node)
        members.watch(self._receive, CURRENT_SUMS, EARLIER_SUMS)

    def configure(self, plan: Plan) -> None:
        self._services = {region: [OTHER] for region in plan.regions}
        for name, service in plan.services.items():
            for region in () if service.home else service.regions:
                self._services[region.name].append(name)

    async def run(self) -> None:
        while True:
            await asyncio.sleep(MINUTE_S)
            await self.save()

    async def stop(self) -> None:
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(CLOSE_TIMEOUT_S):
                await self.save()
                await self.thread.call(self.database.close)
        self.thread.shutdown()

    # Sums

    def _receive(self, member: Member) -> None:
        now_s = self._context.unix_s()
        for sums in (*member.get(EARLIER_SUMS), member.get(CURRENT_SUMS)):
            if sums is None or not sums.is_valid or sums.until_s > now_s + MINUTE_S:
                continue
            whole = sums.with_times_of(self._outages.latest.get(member.node))
            self._keep(member.node, whole)
            self._outages.count(member.node, whole)

    def _keep(self, node: str, sums: HourSums) -> None:
        self._unsaved[node, sums.since_s] = NodeSums(node, sums)
        if len(self._unsaved) > UNSAVED_MAX:
            del self._unsaved[next(iter(self._unsaved))]

    # The database

    async def save(self) -> None:
        """Store all that is known by now."""
        self._outages.estimate()
        for sums in (*self._own.earlier, self._own.current):
            self._keep(self._context.node, sums)
        records, estimates = dict(self._unsaved), dict(self._outages.unsaved)
        with contextlib.suppress(DatabaseUnavailable):
            await self.thread.write(
                self.database.add, records.values(), estimates.values(), self._services
            )
            # More may have arrived in the meantime.
            self._unsaved = _without(self._unsaved, records)
            self._outages.unsaved = _without(self._outages.unsaved, estimates)

    async def add_copies(self, page: Page) -> None:
        """Store the records of another edge, or raise `DatabaseUnavailable`."""
        add = partial(self.database.add, is_copy=True)
        await self.thread.call(add, page.sums, page.estimates, self._services)


def _without[K, V](items: Mapping[K, V], saved: Mapping[K, V]) -> dict[K, V]:
    return {key: value for key, value in items.items() if saved.get(key) is not value}
