"""The endpoints `GET /events`, `GET /history` and `GET /timeline` of the admin API."""

from __future__ import annotations

import math
from dataclasses import replace

from gslb.admin.handlers import Operations
from gslb.common.json_documents import json_fields
from gslb.control.plans.component import Plans
from gslb.control.status.history.component import History
from gslb.control.status.history.drill_verdicts import last_drills
from gslb.control.status.history.entries import EventFilter, grouped
from gslb.control.status.history.incidents import find_incidents
from gslb.control.status.history.models import (
    READ_MAX,
    EventResponse,
    EventsQuery,
    EventsResponse,
    HistoryResponse,
    Incident,
    PeriodQuery,
    TimelineResponse,
)
from gslb.control.status.history.period import period
from gslb.control.status.history.problem_events import ProblemEvents
from gslb.control.status.history.summary import past_overrides, past_problems
from gslb.control.status.history.timeline import MOMENT_S, POINTS_MAX, period_traffic, time_series
from gslb.health.overrides import Overrides
from gslb.runtime.component import Component
from gslb.runtime.context import NodeContext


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
        if query.grouped == "yes":
            of_problems = EventFilter(subject=wanted.subject, kind="problem")
            recorded = await self._events_around(to_s, of_problems)
            problems = past_problems(recorded, 0.0, math.inf, self._problems.unfinished())
            incidents, events = find_incidents(problems, grouped(events), from_s, to_s)
            events.reverse()
        return EventsResponse(
            events=events,
            incidents=incidents,
            has_more=len(found) > query.limit,
            node=self._context.node,
            is_shared=self._history.is_shared,
            storage_error=self._history.storage_error,
        )

    async def _get_history(self, query: EventsQuery) -> HistoryResponse:
        from_s, to_s = period(query.begin, query.end, self._context.unix_s())
        plan = self._plans.plan
        subject = query.subject or None
        problems = await self._events_around(to_s, EventFilter(subject=subject, kind="problem"))
        overrides = await self._events_around(to_s, EventFilter(subject=subject, kind="override"))
        active = {override.target for override in self._overrides.active(self._context.now_ms())}
        moments = await self._history.moments(from_s, to_s, MOMENT_S)
        # Failures aren't recorded by pool, server or node, so any of them may concern these.
        has_own_traffic = subject in plan.regions or subject in plan.services
        regions = [region for region in plan.regions if subject in {region, None}]
        return HistoryResponse(
            **json_fields(await self._get_events(query)),
            traffic=period_traffic(moments, subject if has_own_traffic else None),
            problems=past_problems(problems, from_s, to_s, self._problems.unfinished()),
            overrides=past_overrides(overrides, from_s, to_s, active),
            external_regions=[name for name in regions if name not in self._plans.config.balancers],
            drills=await last_drills(self._history, regions, to_s),
        )

    async def _events_around(self, at_s: float, wanted: EventFilter) -> list[EventResponse]:
        """Return events before and after a time. With two queries, neither displace the others."""
        earlier = await self._history.events(replace(wanted, to_s=at_s), READ_MAX)
        later = await self._history.events(replace(wanted, from_s=at_s), READ_MAX)
        return earlier + [event for event in later if event.at > at_s]

    async def _get_timeline(self, query: PeriodQuery) -> TimelineResponse:
        from_s, to_s = period(query.begin or "1h", query.end, self._context.unix_s())
        step_s = max(MOMENT_S, (to_s - from_s) / POINTS_MAX)
        return time_series(await self._history.moments(from_s, to_s, step_s), from_s, to_s)
