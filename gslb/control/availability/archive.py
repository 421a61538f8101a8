"""At an edge, collects the sums of all nodes, and stores them with the estimates for outages.

The database has its own thread. While the disk is full, the newest records wait in memory.
"""

import asyncio
import contextlib
import logging
from collections.abc import Callable, Collection, Mapping
from functools import partial
from pathlib import Path
from typing import Any

from gslb.common.metrics import OTHER
from gslb.common.tasks import SerialExecutor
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

log = logging.getLogger("gslb.history")


class AvailabilityArchive(Component):
    """What an edge knows of the cluster's requests.

    Attributes:
        storage_error: Why the database can't be used, or None.
    """

    def __init__(
        self, context: NodeContext, members: Members, outages: OutageMonitor, own: HourCounter
    ) -> None:
        self._context = context
        self._outages = outages
        self._own = own
        self.database = AvailabilityDatabase(Path(context.directory.path) / FILE)
        self.storage_error: str | None = None
        self._thread = SerialExecutor("availability")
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
                await self.in_thread(self.database.close)
        self._thread.shutdown(wait=False)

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
            await self.in_thread(
                self.database.add, records.values(), estimates.values(), self._services
            )
            # More may have arrived in the meantime.
            self._unsaved = _without(self._unsaved, records)
            self._outages.unsaved = _without(self._outages.unsaved, estimates)
            if self.storage_error:
                log.info("the sums of requests can be written again: %s", self.database.path)
                self.storage_error = None

    async def add_copies(self, page: Page) -> None:
        """Store the records of another edge, or raise `DatabaseUnavailable`."""
        add = partial(self.database.add, is_copy=True)
        await self.in_thread(add, page.sums, page.estimates, self._services)

    async def in_thread[T](self, work: Callable[..., T], *args: Any) -> T:
        """Call a method of the database. A failure is logged once, and a damaged file set aside."""
        loop = asyncio.get_running_loop()
        try:
            return await loop.run_in_executor(self._thread, work, *args)
        except DatabaseUnavailable as error:
            if not self.storage_error:
                self.storage_error = str(error)
                log.error(
                    "the sums of requests can't be stored; traffic is unaffected",
                    extra={"reason": self.storage_error},
                )
            if error.corrupt:
                await loop.run_in_executor(self._thread, self.database.set_aside)
            raise


def _without[K, V](items: Mapping[K, V], saved: Mapping[K, V]) -> dict[K, V]:
    return {key: value for key, value in items.items() if saved.get(key) is not value}
