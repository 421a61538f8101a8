"""Serves `GET /history` and `GET /timeline` from the stored events and traffic."""

from __future__ import annotations

import math
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from typing import NamedTuple

from gslb.admin.handlers import Operations
from gslb.control.history.client_move_events import ClientMoves
from gslb.control.history.entries import KEEP_S, Entry
from gslb.control.history.event_history import EventHistory
from gslb.control.history.models import (
    READ_MAX,
    EventsQuery,
    HistoryResponse,
    PeriodQuery,
    PeriodTraffic,
    TimelineResponse,
)
from gslb.control.history.period import period
from gslb.control.history.sum_history import HourSums, MinuteSums
from gslb.control.history.summary import concerning, failures, past_overrides, past_problems, totals
from gslb.control.history.sums import HOUR_S, MINUTE_S, Sums
from gslb.control.history.timeline import Moment, moments, time_series
from gslb.control.history.traffic_history import TrafficHistory
from gslb.control.plans.component import Plans
from gslb.control.problems.merge import Key
from gslb.control.servers.traffic import Traffic
from gslb.model import Plan
from gslb.runtime.component import Component
from gslb.runtime.context import NodeContext
from gslb.runtime.publisher import Publisher
from gslb.store.signatures import Signer

BY_MINUTE_MAX_S = 7200.0  # a longer time range has a resolution of one hour
HOUR_LATE_S = 180.0  # all nodes have the sums of an hour within this time after its end


class _StoredTraffic(NamedTuple):
    """The traffic of a time range: by the hour before `minutes_from_s`, and then by the minute."""

    minutes_from_s: int
    hours: Sequence[Sums]
    minutes: Sequence[Sums]
    truncated_regions: Sequence[str]


class History(Component):
    """Stores and queries the history."""

    def __init__(
        self,
        context: NodeContext,
        plans: Plans,
        publisher: Publisher,
        signer: Signer,
        traffic: Traffic | None,
        events: EventHistory,
        recent_traffic: Callable[[], Sequence[Moment]],
        alert_ends: Callable[[], Mapping[Key, float | None]],
    ) -> None:
        """Create the components that store the traffic. `components` lists all of them.

        Args:
            context: The node.
            plans: Its Plans.
            publisher: Its Status.
            signer: Signs and verifies what nodes share.
            traffic: The traffic of a region node, or None at an edge.
            events: The events of all nodes.
            recent_traffic: Returns the cluster's traffic in the last half hour, oldest first.
            alert_ends: Returns the unresolved alerts; see `past_problems`.
        """
        self._context = context
        self._plans = plans
        self._signer = signer
        self.events = events
        self._recent_traffic = recent_traffic
        self._alert_ends = alert_ends
        urls = plans.config.state.redis
        self._minutes = MinuteSums(context, signer, urls)
        self._hours = HourSums(context, signer, urls)
        self.components: list[Component] = [self, self.events, self._minutes, self._hours]
        if traffic is None:
            self.components.append(ClientMoves(plans, publisher))
        else:
            self.components.append(
                TrafficHistory(context, plans, traffic, self._minutes, self._hours)
            )

    def configure(self, plan: Plan) -> None:
        # A pool that has no service of its own is counted like a service.
        balancers = self._plans.config.balancers.values()
        pool_count = max((len(balancer.pools) for balancer in balancers), default=0)
        for sums in (self._minutes, self._hours):
            sums.table.service_count = len(plan.services) + pool_count
            sums.table.region_count = len(balancers)

    def gauge(self, put: Callable[..., None]) -> None:
        put("gslb_traffic_sums_dropped_total", self._minutes.dropped + self._hours.dropped)

    def add_routes(self, api: Operations) -> None:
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

    async def _get_history(self, query: EventsQuery) -> HistoryResponse:
        now_s = self._context.unix_s()
        subject = query.subject
        from_s, to_s = period(query.begin or "1d", query.end, now_s)
        events = await self.events.find(from_s, to_s, query)
        alerts = await self._events_around("alert", from_s, to_s, subject)
        override_events = await self._events_around("override", from_s, to_s, subject)
        traffic = await self._summarize_traffic(from_s, to_s, subject, now_s)
        return HistoryResponse(
            events=events.events,
            has_more=events.has_more,
            node=events.node,
            is_shared=events.is_shared,
            storage_error=(
                self.events.storage_error
                or self._minutes.storage_error
                or self._hours.storage_error
            ),
            traffic=traffic,
            problems=past_problems(alerts, from_s, to_s, self._alert_ends()),
            overrides=past_overrides(override_events, from_s, to_s, self._signer.senders),
            external_regions=[
                region
                for region in self._plans.plan.regions
                if region not in self._plans.config.balancers and subject in {region, ""}
            ],
        )

    async def _events_around(
        self, kind: str, from_s: float, to_s: float, subject: str
    ) -> list[Entry]:
        """Return the events of one kind that may begin or end something in a time range."""
        earlier, _ = await self.events.select(from_s - KEEP_S, to_s, subject, READ_MAX, (kind,))
        # This is a query of its own, so that newer events don't displace those of the range.
        later, _ = await self.events.select(to_s, to_s + KEEP_S, subject, READ_MAX, (kind,))
        return earlier + later

    async def _get_timeline(self, query: PeriodQuery) -> TimelineResponse:
        now_s = self._context.unix_s()
        from_s, to_s = period(query.begin or "1h", query.end, now_s)
        traffic = await self._read_traffic(from_s, to_s, now_s)

        def build_series() -> TimelineResponse:
            stored: list[Moment] = []
            for rows, span_s in ((traffic.hours, HOUR_S), (traffic.minutes, MINUTE_S)):
                stored += moments(concerning(rows, query.subject), span_s)
            # The recent points cover the whole cluster, so they can't be filtered by subject.
            live = [] if query.subject else self._recent_traffic()
            live_from_s = live[0].at_s if live else math.inf
            points = [*(point for point in stored if point.at_s < live_from_s), *live]
            series = time_series(points, from_s, to_s)
            return replace(series, truncated_regions=traffic.truncated_regions)

        return await self._minutes.in_thread(build_series)

    async def _summarize_traffic(
        self, from_s: float, to_s: float, subject: str, now_s: float
    ) -> PeriodTraffic:
        """Summarize the traffic and the failed requests of a time range."""
        minutes_from_s, hours, minutes, truncated = await self._read_traffic(from_s, to_s, now_s)

        def summarize() -> PeriodTraffic:
            rows = [*hours, *minutes]
            selected = concerning(rows, subject)
            ends = [row.at_s + MINUTE_S for row in minutes] + [row.at_s + HOUR_S for row in hours]
            return PeriodTraffic(
                failures=failures(selected, minutes_from_s),
                totals=totals(selected),
                counted_from_unix_s=min((row.at_s for row in rows), default=None),
                counted_to_unix_s=min(max(ends), int(now_s)) if ends else None,
                truncated_regions=truncated,
            )

        return await self._minutes.in_thread(summarize)

    async def _read_traffic(self, from_s: float, to_s: float, now_s: float) -> _StoredTraffic:
        """Read a time range. A long or old one has minutes only where there are no hours yet."""
        by_minute = to_s - from_s <= BY_MINUTE_MAX_S and from_s > now_s - self._minutes.keep_s
        span_s = MINUTE_S if by_minute else HOUR_S
        first_s = int(from_s) // span_s * span_s
        end_s = int(to_s) + 1
        complete_hours_end_s = int(now_s - HOUR_LATE_S) // HOUR_S * HOUR_S
        minutes_from_s = first_s if by_minute else max(first_s, complete_hours_end_s)
        hours = await self._hours.between(first_s, min(minutes_from_s, end_s))
        minutes = await self._minutes.between(minutes_from_s, end_s)
        truncated = sorted(hours.truncated_regions | minutes.truncated_regions)
        return _StoredTraffic(minutes_from_s, hours.rows, minutes.rows, truncated)
