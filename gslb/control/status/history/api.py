"""The endpoints `GET /events`, `GET /history` and `GET /timeline` of the admin API."""

import math
from dataclasses import replace

from gslb.admin.handlers import Operations
from gslb.common.json_documents import json_fields
from gslb.control.plans.component import Plans
from gslb.control.status.history.absences import absences, failures_before
from gslb.control.status.history.component import History
from gslb.control.status.history.drill_verdicts import last_drills
from gslb.control.status.history.entries import EventFilter, grouped
from gslb.control.status.history.incidents import Incidents
from gslb.control.status.history.models import (
    READ_MAX,
    EventResponse,
    EventsQuery,
    EventsResponse,
    HistoryResponse,
    Incident,
    PastOverride,
    PastProblem,
    PeriodQuery,
    TimelineResponse,
)
from gslb.control.status.history.period import period
from gslb.control.status.history.problem_events import ProblemEvents
from gslb.control.status.history.summary import overlapping, past_overrides, past_problems
from gslb.control.status.history.timeline import MOMENT_S, POINTS_MAX, period_traffic, time_series
from gslb.health.overrides.override_map import Overrides
from gslb.runtime.component import Component
from gslb.runtime.context import NodeContext

STEPS_MAX = 2 * READ_MAX  # events that are read for incidents, besides those of the response
TRAFFIC_MARGIN_S = 3600.0  # an incident's impact is counted this far beyond the range


class HistoryApi(Component):
    """Serves the history."""

    def __init__(
        self,
        context: NodeContext,
        plans: Plans,
        history: History,
        problems: ProblemEvents,
        overrides: Overrides,
    ) -> None:
        self._context = context
        self._plans = plans
        self._history = history
        self._overrides = overrides
        self._problems = problems

    def add_routes(self, api: Operations) -> None:
        api.get(
            "/events",
            "List the events of all nodes, newest first; by default of the last day",
            self._get_events,
        )
        api.get(
            "/history",
            "Summarize a time range: client impact, problems, overrides and events; "
            "by default the last day",
            self._get_history,
        )
        api.get(
            "/timeline",
            "Get the traffic of a time range as time series; by default of the last hour",
            self._get_timeline,
        )

    async def _get_events(self, query: EventsQuery) -> EventsResponse:
        from_s, to_s = period(query.begin, query.end, self._context.unix_s())
        wanted = EventFilter(from_s, to_s, query.subject or None)
        found = await self._history.events(wanted, query.limit + 1)
        events = found[: query.limit]
        incidents: list[Incident] = []
        has_more = len(found) > query.limit
        if query.grouped == "yes":
            listed = replace(wanted, from_s=events[-1].at) if has_more else wanted
            incidents, others = await self._find_incidents(wanted, listed, events)
            events = [event for event in reversed(others) if listed.matches(event)]
        return EventsResponse(
            events=events,
            incidents=incidents,
            has_more=has_more,
            node=self._context.node,
            is_shared=self._history.is_shared,
            storage_error=self._history.storage_error,
        )

    async def _find_incidents(
        self, wanted: EventFilter, listed: EventFilter, events: list[EventResponse]
    ) -> tuple[list[Incident], list[EventResponse]]:
        """Return `Incidents.tell` for a query. `events` are its newest, which `listed` selects."""
        problems = await self.all_problems(wanted.to_s, wanted.subject)
        overrides = await self.all_overrides(wanted.to_s) if problems else []
        incidents = Incidents(problems, wanted.from_s, wanted.to_s, overrides)
        moments = []
        if span := incidents.traffic_period():
            from_s = max(span[0], wanted.from_s - TRAFFIC_MARGIN_S)
            to_s = min(span[1], wanted.to_s + TRAFFIC_MARGIN_S)
            moments = await self._history.moments(from_s, to_s, MOMENT_S)
        unlisted = await self._unlisted_events(incidents.event_periods(), listed)
        # Events with the time of the oldest listed one may be in both.
        by_identity = {(one.at, one.node, one.subject, one.text): one for one in events + unlisted}
        return incidents.tell(grouped(by_identity.values()), moments, self._context.unix_s())

    async def all_problems(
        self, near_s: float, subject: str | None = None, limit: int = READ_MAX
    ) -> list[PastProblem]:
        """Return the problems of the `limit` events before a time, and of those after it."""
        events = await self._events_around(
            near_s, EventFilter(subject=subject, kind="problem"), limit
        )
        return past_problems(events, 0.0, math.inf, self._problems.unfinished())

    async def all_overrides(
        self, near_s: float, subject: str | None = None, limit: int = READ_MAX
    ) -> list[PastOverride]:
        """Return the overrides, likewise."""
        events = await self._events_around(
            near_s, EventFilter(subject=subject, kind="override"), limit
        )
        active = {override.target for override in self._overrides.active(self._context.now_ms())}
        return past_overrides(events, 0.0, math.inf, active)

    async def hidden_problems(self, target: str) -> list[PastProblem]:
        """Return `failures_before` the override that keeps clients away from a target now."""
        now_s = self._context.unix_s()
        overrides = [one for one in await self.all_overrides(now_s, target) if one.target == target]
        if not (current := [one for one in absences(overrides) if one.to_s > now_s]):
            return []
        return failures_before(current[0], await self.all_problems(current[0].from_s))

    async def _unlisted_events(
        self, periods: list[tuple[float, float]], listed: EventFilter
    ) -> list[EventResponse]:
        """Return the events of these periods that are before or after the listed ones."""
        events: list[EventResponse] = []
        for from_s, to_s in periods:
            for start, end in (from_s, min(to_s, listed.from_s)), (max(from_s, listed.to_s), to_s):
                if start < end and (limit := min(READ_MAX, STEPS_MAX - len(events))):
                    part = replace(listed, from_s=start, to_s=end)
                    events += await self._history.events(part, limit)
        return events

    async def _get_history(self, query: EventsQuery) -> HistoryResponse:
        from_s, to_s = period(query.begin, query.end, self._context.unix_s())
        plan = self._plans.plan
        subject = query.subject or None
        moments = await self._history.moments(from_s, to_s, MOMENT_S)
        # Failures aren't recorded by pool, server or node, so any of them may concern these.
        has_own_traffic = subject in plan.regions or subject in plan.services
        regions = [region for region in plan.regions if subject in {region, None}]
        return HistoryResponse(
            **json_fields(await self._get_events(query)),
            traffic=period_traffic(moments, subject if has_own_traffic else None),
            problems=overlapping(await self.all_problems(to_s, subject), from_s, to_s),
            overrides=overlapping(await self.all_overrides(to_s, subject), from_s, to_s),
            external_regions=[name for name in regions if name not in self._plans.config.balancers],
            drills=await last_drills(self._history, regions, to_s),
        )

    async def _events_around(
        self, at_s: float, wanted: EventFilter, limit: int
    ) -> list[EventResponse]:
        """Return events before and after a time. With two queries, neither displace the others."""
        earlier = await self._history.events(replace(wanted, to_s=at_s), limit)
        later = await self._history.events(replace(wanted, from_s=at_s), READ_MAX)
        return earlier + [event for event in later if event.at > at_s]

    async def _get_timeline(self, query: PeriodQuery) -> TimelineResponse:
        from_s, to_s = period(query.begin or "1h", query.end, self._context.unix_s())
        step_s = max(MOMENT_S, (to_s - from_s) / POINTS_MAX)
        return time_series(await self._history.moments(from_s, to_s, step_s), from_s, to_s)
