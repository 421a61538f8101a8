"""Adds up what the clients of this node get, by service and hour, and shares the sums with the edges.

A request counts in the region at which it has arrived from its client or from a front door. If that
region forwards it, it counts the other region's response, and the other region counts nothing. A
front door counts only the failures that no region does: its own errors, and what all have handed back.

Without `secrets.cookie`, a region can't tell a front door from another region. The front door then
counts all that it forwards.
"""

import asyncio
from bisect import bisect_left
from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Iterable, Mapping
from itertools import zip_longest

from gslb.balancer.routing.pool_services import PoolServices, internal_pools
from gslb.common.json_documents import json_fields
from gslb.common.metrics import OTHER, SECONDS
from gslb.control.availability.sums import (
    COLUMNS,
    CURRENT_SUMS,
    EARLIER_MAX,
    EARLIER_SUMS,
    FAILED,
    HOUR_S,
    MAINTENANCE,
    MINUTE_S,
    REQUESTS,
    SLOW,
    STEP_S,
    TIMED,
    UNANSWERED,
    HourSums,
    start_of,
)
from gslb.control.plans.component import Plans
from gslb.health.passive.samples import RequestSample, Served
from gslb.model import Plan
from gslb.runtime.component import Component
from gslb.runtime.context import NodeContext
from gslb.runtime.messages import RequestSamples
from gslb.runtime.publisher import Publisher

PAUSE_MAX_S = 60  # after a longer pause of the process, or jump of the clock, a new record begins
MAINTENANCE_PAGES = "gslb_maintenance_responses_total"
_OF_OWN_CLIENTS = frozenset({Served.HERE, Served.MOVED, Served.ELSEWHERE})


class HourCounter:
    """Turns the workers' samples into records.

    Attributes:
        current: The record of this hour, as of the last `advance`.
        earlier: The last finished ones, oldest first.
        on_advance: Gets each new version of `current`.
        counts_forwarded: At an edge, whether no region counts what its front door forwards.
    """

    def __init__(
        self, unix_s: float, earlier: tuple[HourSums, ...] = (), *, is_edge: bool = False
    ) -> None:
        self._is_edge = is_edge
        self.counts_forwarded = False
        self.earlier = earlier
        self.current = _empty(unix_s)
        self.on_advance: Callable[[HourSums], None] = lambda _: None
        self._added = defaultdict[str, list[int]](lambda: [0] * COLUMNS)

    def add(self, service: str, sample: RequestSample) -> None:
        # A front door's `own` failures are also among those that it has forwarded.
        if service and any(sample.own) and not self.counts_forwarded:
            self._added[service][REQUESTS] += sample.own.requests
            self._added[service][FAILED] += sample.own.failed
            self._added[service][SLOW] += sample.own.slow
        counts_clients = self.counts_forwarded or not self._is_edge
        if not counts_clients or sample.group.served not in _OF_OWN_CLIENTS:
            return
        counts = self._added[service or OTHER]
        counts[REQUESTS] += sample.counts.requests
        counts[FAILED] += sample.counts.failed
        counts[UNANSWERED] += sample.counts.unanswered
        counts[SLOW] += sample.counts.slow
        # A vote has the time of one request, which stands for all that its network has sent to the
        # worker in that second. So latency costs a request nothing. TCP has no path, and no time.
        for vote in sample.votes:
            if vote.good_path:
                weight = max(0, vote.requests - vote.bad) * sample.networks_per_vote
                counts[TIMED + bisect_left(SECONDS, vote.waited_s)] += weight

    def add_maintenance(self, service: str, requests: int) -> None:
        self._added[service][MAINTENANCE] += requests

    def advance(self, unix_s: float) -> None:
        """Extend `current` to this time, with all that was added since the last call."""
        if abs(unix_s - self.current.until_s) > PAUSE_MAX_S:
            self.finish(unix_s)
        old = self.current
        if unix_s <= old.until_s:
            return
        services = dict(old.services)
        requests, failed = list(old.requests), list(old.failed)
        minute = int(old.until_s - old.hour_s) // MINUTE_S
        for service, counts in self._added.items():
            # A slow request that is handed back may have been counted in an earlier minute or hour.
            requests[minute] = max(0, requests[minute] + counts[REQUESTS])
            failed[minute] = max(0, failed[minute] + counts[FAILED])
            totals = zip_longest(counts, services.get(service, ()), fillvalue=0)
            counts[:] = [max(0, new + old) for new, old in totals]
            while counts and not counts[-1]:
                counts.pop()
            services[service] = tuple(counts)
        self._added.clear()
        end_s = old.hour_s + HOUR_S
        until_s = min(unix_s, end_s)
        self.current = HourSums(old.since_s, until_s, services, tuple(requests), tuple(failed))
        self.on_advance(self.current)
        if until_s == end_s:
            self.finish(end_s)

    def finish(self, unix_s: float) -> None:
        """Move `current` to `earlier`, and begin the next record at this time."""
        if self.current.is_valid:
            self.earlier = (*self.earlier, self.current)[-EARLIER_MAX:]
        self.current = _empty(unix_s)


def _empty(unix_s: float) -> HourSums:
    return HourSums(unix_s, unix_s, {}, (0,) * 60, (0,) * 60)


class RequestSums(Component):
    """Counts and shares the sums of this node. A node that stops offers its last ones afterwards."""

    def __init__(self, context: NodeContext, plans: Plans, publisher: Publisher) -> None:
        self._context = context
        self._plans = plans
        saved = EARLIER_SUMS.read(context.directory.load("hour-sums"))
        self.counter = HourCounter(context.unix_s(), saved, is_edge=context.role != "region")
        self._internal_pools: Collection[str] = ()
        self._maintenance: Counter[str] | None = None
        self._report: dict[str, object] = {}
        publisher.on(RequestSamples, lambda _, message: self._add(message.samples))

    def configure(self, plan: Plan) -> None:
        self._internal_pools = internal_pools(plan) if plan.balancer else ()
        has_key = bool(self._plans.config.secrets.cookie)
        self.counter.counts_forwarded = self._context.role == "edge" and not has_key
        if self._maintenance is None:  # the workers' counters outlive a control process
            self._maintenance = self._maintenance_totals()

    def _add(self, samples: Iterable[RequestSample]) -> None:
        services = PoolServices.of(self._plans.plan)
        for sample in samples:
            service, pool = sample.group.key
            if pool not in self._internal_pools:
                self.counter.add(service or services.only_service(pool), sample)

    def _maintenance_totals(self) -> Counter[str]:
        totals = Counter[str]()
        for (service,), cell in self._plans.series.series(MAINTENANCE_PAGES):
            totals[service] += sum(row[cell] for row in self._context.scoreboard.counters)
        return +totals  # without the zeros, which would keep the names of removed services

    async def run(self) -> None:
        while True:
            await asyncio.sleep(STEP_S - self._context.unix_s() % STEP_S)
            # A timer may fire a moment early.
            self._advance(start_of(self._context.unix_s() + 1, STEP_S))

    def _advance(self, unix_s: float, *, is_last: bool = False) -> None:
        totals = self._maintenance_totals()
        for service, requests in (totals - (self._maintenance or Counter())).items():
            self.counter.add_maintenance(service, requests)
        self._maintenance = totals
        self.counter.advance(unix_s)
        if is_last:
            self.counter.finish(unix_s)
        self._report = {
            CURRENT_SUMS.name: json_fields(self.counter.current.as_shared()),
            EARLIER_SUMS.name: list(map(json_fields, self.counter.earlier)),
        }

    async def stop(self) -> None:
        self._advance(self._context.unix_s(), is_last=True)
        saved = {EARLIER_SUMS.name: self._report[EARLIER_SUMS.name]}
        self._context.directory.save("hour-sums", saved)

    def report(self) -> Mapping[str, object]:
        return self._report
