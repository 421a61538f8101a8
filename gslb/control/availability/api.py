"""Serves `GET /report`."""

import asyncio
import math
from dataclasses import replace

from gslb.admin.handlers import Operations
from gslb.control.availability.models import AvailabilityReport, ReportQuery
from gslb.control.availability.sums import HOUR_S, STEP_S, start_of
from gslb.control.plans.component import Plans
from gslb.control.status.history.api import HistoryApi
from gslb.control.status.history.component import History
from gslb.control.status.history.drill_verdicts import KIND as DRILL
from gslb.control.status.history.entries import EventFilter
from gslb.control.status.history.models import READ_MAX
from gslb.errors import ChangeRefused, DatabaseUnavailable, UnknownName
from gslb.runtime.component import Component
from gslb.runtime.context import NodeContext
lazy from gslb.control.availability.archive import AvailabilityArchive
lazy from gslb.control.availability.incidents import (
    drills_of,
    find_incidents,
    minutes_of,
    with_costs,
)
lazy from gslb.control.availability.outages import DELAY_S
lazy from gslb.control.availability.report import ServiceTerms, build_report, confirmed

EVENTS_MAX = 30_000  # of problems, and of overrides


class ReportApi(Component):
    """Builds reports, one at a time. `archive` is None at a region node."""

    def __init__(
        self,
        context: NodeContext,
        plans: Plans,
        archive: AvailabilityArchive | None,
        history: History,
        history_api: HistoryApi,
    ) -> None:
        self._context = context
        self._plans = plans
        self._archive = archive
        self._history = history
        self._history_api = history_api
        self._lock = asyncio.Lock()

    def add_routes(self, api: Operations) -> None:
        summary = "The availability of a month or period, with its incidents and drills; at an edge"
        api.get("/report", summary, self._get)

    async def _get(self, query: ReportQuery) -> AvailabilityReport:
        if self._archive is None:
            raise ChangeRefused("only edges keep the sums for a report: ask an edge", 404)
        now_s = self._context.unix_s()
        begin_s, end_s = query.period(now_s)
        from_s = start_of(begin_s, HOUR_S)
        to_s = max(from_s + HOUR_S, math.ceil(end_s / HOUR_S) * HOUR_S)
        async with self._lock:
            try:
                return await self._report(self._archive, from_s, to_s, query.service or None)
            except DatabaseUnavailable as error:
                raise ChangeRefused(str(error), 503) from error

    async def _report(
        self, archive: AvailabilityArchive, from_s: int, to_s: int, only: str | None
    ) -> AvailabilityReport:
        now_s = self._context.unix_s()
        # The sums of the last seconds are still on their way.
        period = from_s, max(from_s, min(to_s, start_of(now_s - DELAY_S, STEP_S)))
        await archive.save()
        stored = await archive.thread.call(archive.database.read, from_s, to_s)
        services = {
            name: ServiceTerms(section.regions, section.objective, self._ttl_s(name))
            for name, section in self._plans.config.services.items()
        }
        known = {*services, *(name for counts in stored.counts.values() for name in counts)}
        if only is not None and only not in known:
            raise ChangeRefused(str(UnknownName("service", only, services)), 404, "service")

        problems = await self._history_api.all_problems(to_s, limit=EVENTS_MAX)
        overrides = await self._history_api.all_overrides(to_s, limit=EVENTS_MAX)
        incidents = await asyncio.to_thread(
            find_incidents, problems, overrides, from_s, min(to_s, now_s), now_s
        )
        hours = {start_of(one.from_s, HOUR_S) for one in stored.estimates}
        for incident in incidents:
            span = minutes_of(incident, *period)
            hours.update(range(start_of(span.start, HOUR_S), span.stop, HOUR_S))
        minutes = await archive.thread.call(archive.database.minutes, hours)
        drills = await self._history.events(EventFilter(from_s, to_s, kind=DRILL), READ_MAX)

        history_from_s = await self._history_start(from_s, now_s)
        events = await self._history.events(EventFilter(from_s, to_s, kind="problem"), EVENTS_MAX)
        if len(events) == EVENTS_MAX:
            history_from_s = events[-1].at
        notes = self._notes(archive)

        def build() -> AvailabilityReport:
            certain = confirmed(stored, minutes)
            return replace(
                build_report(certain, period, services, only, self._context.node),
                incidents=with_costs(incidents, minutes, certain.estimates, period),
                drills=drills_of(drills),
                history_from_unix_s=history_from_s,
                notes=notes,
                cluster=self._plans.plan.cluster,
            )

        return await asyncio.to_thread(build)

    async def _history_start(self, from_s: float, now_s: float) -> float | None:
        """Return the time of the history's first event to the second, if that is after `from_s`."""
        if await self._history.events(EventFilter(to_s=from_s), 1):
            return None
        while now_s - from_s > 1:
            middle_s = (from_s + now_s) / 2
            if found := await self._history.events(EventFilter(to_s=middle_s), 1):
                now_s = found[0].at
            else:
                from_s = middle_s
        return now_s

    def _ttl_s(self, name: str) -> float:
        service = self._plans.plan.services.get(name)
        return service.ttl_max_s if service else 0.0

    def _notes(self, archive: AvailabilityArchive) -> list[str]:
        config = self._plans.config
        notes = [
            f"{name} has an external load balancer, so its requests are unknown"
            for name in config.regions
            if name not in config.balancers
        ]
        if not self._history.is_shared:
            notes.append("The nodes share no Redis, so no edge learns of the regions' requests")
        errors = archive.thread.error, self._history.storage_error
        return notes + [f"The newest data isn't stored: {error}" for error in errors if error]
