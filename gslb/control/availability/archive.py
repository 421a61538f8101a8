"""At an edge, collects the sums of all nodes, watches for outages, and stores both.

The database has its own thread. While the disk is full, the newest records wait in memory.
"""

import asyncio
import contextlib
import itertools
import logging
import time
from collections.abc import Callable, Collection, Iterable, Mapping
from functools import partial
from pathlib import Path
from typing import Any

from gslb.common.metrics import OTHER
from gslb.common.tasks import SerialExecutor
from gslb.control.availability.counter import HourCounter
from gslb.control.availability.database import FILE, AvailabilityDatabase
from gslb.control.availability.outages import BASELINE_S, KEPT_S, Outages, Steering
from gslb.control.availability.sums import (
    CURRENT_SUMS,
    EARLIER_SUMS,
    MINUTE_S,
    STEP_S,
    Estimate,
    HourSums,
    NodeSums,
    Page,
)
from gslb.control.cluster.members import Member, Members
from gslb.control.plans.component import Plans
from gslb.errors import DatabaseUnavailable
from gslb.health.regions.region_view import RegionHealth
from gslb.model import Plan, State
from gslb.model.identifiers import region_of_node
from gslb.runtime.component import Component
from gslb.runtime.context import NodeContext

POLL_S = 1
UNSAVED_MAX = 500  # records, and as many estimates
CLOSE_TIMEOUT_S = 2.0
ANSWERS = "gslb_dns_answers_by_region_total"

log = logging.getLogger("gslb.history")


class AvailabilityArchive(Component):
    """What an edge knows of the cluster's requests.

    Attributes:
        storage_error: Why the database can't be used, or None.
    """

    def __init__(
        self,
        context: NodeContext,
        plans: Plans,
        members: Members,
        health: RegionHealth,
        own: HourCounter,
    ) -> None:
        self._context = context
        self._plans = plans
        self._members = members
        self._health = health
        self._own = own
        self.database = AvailabilityDatabase(Path(context.directory.path) / FILE)
        self.storage_error: str | None = None
        self._thread = SerialExecutor("availability")
        self._outages = Outages()
        self._steering: Mapping[str, Steering] = {}
        self._services: Mapping[str, Collection[str]] = {}  # by region
        self._latest: dict[str, HourSums] = {}  # by node
        self._unsaved: dict[tuple[str, float], NodeSums] = {}
        self._estimates: dict[tuple[int, str], Estimate] = {}
        self._probes: dict[str, tuple[bool, float]] = {}  # whether they pass, and since when
        self._answers: Mapping[tuple[str, ...], int] = {}
        members.watch(self._receive, CURRENT_SUMS, EARLIER_SUMS)

    def configure(self, plan: Plan) -> None:
        self._steering = {
            name: Steering({region.name for region in service.regions}, service.ttl_max_s)
            for name, service in plan.services.items()
            if not service.home
        }
        self._services = {
            region: [
                OTHER,
                *(name for name, one in self._steering.items() if region in one.regions),
            ]
            for region in plan.regions
        }

    async def run(self) -> None:
        # The disk may be slow, and the time of an outage must not depend on it.
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._watch())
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
            last = self._latest.get(member.node)
            if last is not None and sums.until_s <= last.until_s:
                if sums.since_s != last.since_s:  # the two values may arrive in either order
                    self._keep(member.node, sums)
                continue
            self._latest[member.node] = sums
            self._keep(member.node, sums)
            if member.region and sums.until_s > now_s - KEPT_S:
                requests, from_s = sums.requests_by_service(), sums.since_s
                if last is not None and last.since_s == sums.since_s:
                    requests, from_s = requests - last.requests_by_service(), last.until_s
                self._outages.count(member.region, from_s, sums.until_s, requests)

    def _keep(self, node: str, sums: HourSums) -> None:
        self._unsaved[node, sums.since_s] = NodeSums(node, sums)
        if len(self._unsaved) > UNSAVED_MAX:
            del self._unsaved[next(iter(self._unsaved))]

    # Outages

    async def _watch(self) -> None:
        for seconds in itertools.count(POLL_S, POLL_S):
            await asyncio.sleep(POLL_S)
            now_s = self._context.unix_s()
            self._follow_regions(now_s)
            if self._outages.lasting and seconds % STEP_S == 0:
                self._follow_answers(now_s)
            if seconds % MINUTE_S == 0:
                self._estimate(now_s)

    def _estimate(self, now_s: float) -> None:
        for estimate in self._outages.estimates(self._steering, now_s):
            self._estimates[estimate.minute_s, estimate.region] = estimate
        self._estimates = dict(list(self._estimates.items())[-UNSAVED_MAX:])

    def _follow_regions(self, now_s: float) -> None:
        """An outage needs the verdict of the cluster, but lasts as long as the probes fail."""
        health = self._health
        for region in self._outages.lasting.keys() - health.observations.keys():
            self._outages.end(region, now_s)  # it was removed
        previous, self._probes = self._probes, {}
        for region, observation in health.observations.items():
            passed, since_s = previous.get(region, (None, now_s))
            if passed != observation.ok:
                since_s = now_s - POLL_S / 2
            self._probes[region] = bool(observation.ok), since_s
            # A region without servers still answers its clients, and counts them.
            is_down = health.by_checks(region)[0] is State.DOWN
            is_down = is_down and region not in health.without_servers
            if is_down and region not in self._outages.lasting:
                from_s = min(now_s if observation.ok else since_s, self._heard_s(region, now_s))
                self._outages.begin(region, from_s, now_s, self._hourly_rates(region))
                self._answers = self._count_answers()
            elif not is_down and region in self._outages.lasting:
                self._outages.end(region, since_s if observation.ok else now_s)

    def _heard_s(self, region: str, now_s: float) -> float:
        """Return when a region fell silent, if that was lately. Probes take longer to time out."""
        members = (one for one in self._members.known.values() if one.region == region)
        silence_s = min((time.monotonic() - one.heard_at for one in members), default=0.0)
        is_recent = self._members.is_connected and silence_s < BASELINE_S / 2
        return now_s - silence_s if is_recent else now_s

    def _hourly_rates(self, region: str) -> Mapping[str, float]:
        rates: dict[str, float] = {}
        for node, sums in self._latest.items():
            if region_of_node(node) == region and sums.until_s > self._context.unix_s() - KEPT_S:
                for name, requests in sums.requests_by_service().items():
                    rate = requests / max(BASELINE_S, sums.until_s - sums.since_s)
                    rates[name] = rates.get(name, 0.0) + rate
        return rates

    def _count_answers(self) -> Mapping[tuple[str, ...], int]:
        """Return how often this edge has answered with each unreachable region, by service."""
        rows = self._context.scoreboard.counters
        return {
            labels: sum(row[cell] for row in rows)
            for labels, cell in self._plans.series.series(ANSWERS)
            if labels[1] in self._outages.lasting
        }

    def _follow_answers(self, now_s: float) -> None:
        previous, self._answers = self._answers, self._count_answers()
        for (service, region), count in self._answers.items():
            if count > previous.get((service, region), count):
                self._outages.answered(service, region, now_s)

    # The database

    async def save(self) -> None:
        """Store all that is known by now."""
        self._estimate(self._context.unix_s())
        self._latest = {
            node: one for node, one in self._latest.items() if node in self._members.known
        }
        for sums in (*self._own.earlier, self._own.current):
            self._keep(self._context.node, sums)
        records, estimates = dict(self._unsaved), dict(self._estimates)
        with contextlib.suppress(DatabaseUnavailable):
            await self._add(records.values(), estimates.values(), is_copy=False)
            # More may have arrived in the meantime.
            self._unsaved = _without(self._unsaved, records)
            self._estimates = _without(self._estimates, estimates)
            if self.storage_error:
                log.info("the sums of requests can be written again: %s", self.database.path)
                self.storage_error = None

    async def add_copies(self, page: Page) -> None:
        """Store the records of another edge, or raise `DatabaseUnavailable`."""
        await self._add(page.sums, page.estimates, is_copy=True)

    async def _add(
        self, records: Iterable[NodeSums], estimates: Iterable[Estimate], *, is_copy: bool
    ) -> None:
        add = partial(self.database.add, is_copy=is_copy)
        await self.in_thread(add, records, estimates, self._services)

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
