"""The progress of a region node's drain, which `gslb drain --wait` shows.

It consists of the clients and sessions that are left, and how long resolvers may send new ones.
"""

from __future__ import annotations

import time
from collections.abc import Mapping, Sequence
from dataclasses import replace

from gslb.common.telemetry import total
from gslb.control.overrides.models import DRAINED, DrainReport, DrainStatus
from gslb.control.plans.component import Plans
from gslb.health.region_reports import REGION
from gslb.runtime.component import Component
from gslb.runtime.context import NodeContext
from gslb.runtime.messages import UsedSessions
from gslb.runtime.publisher import Publisher
from gslb.store.store import Report

ACTIVE_S = 120.0
SESSIONS_MAX = 100_000  # sessions that are counted
REPORT_TIMEOUT_S = 30.0  # the last report of another node counts for this time
RESULTS = ("proxied", "redirected", "no_region", "second_hop")


class DrainProgress(Component):
    """One region node's drain."""

    def __init__(self, context: NodeContext, plans: Plans, publisher: Publisher) -> None:
        self._context = context
        self._scoreboard = context.scoreboard
        self._plans = plans
        # other nodes of the region that still have clients, and when they reported that
        self._busy: dict[str, float] = {}
        # by id, when a worker last reported that it is used
        self._sessions: dict[bytes, float] = {}
        self._sessions_end_in_s: float | None = None
        publisher.on(UsedSessions, self._record_sessions)
        self._reason = ""
        self._since: float | None = None
        # requests that were sent to other regions before the drain
        self._before: dict[str, int] = {}

    def update(self, reason: str, now: float, sessions_end_in_s: float | None) -> None:
        """Record whether the node drains.

        Args:
            reason: The reason; "" if it doesn't drain.
            now: The time on the monotonic clock.
            sessions_end_in_s: How long sessions may stay; None for until they end.
        """
        self._reason = reason
        draining = bool(reason)
        self._sessions_end_in_s = sessions_end_in_s
        if draining == (self._since is not None):
            return
        self._since = now if draining else None
        self._before = self._failed_over()
        self._sessions.clear()

    def _record_sessions(self, slot: int, message: UsedSessions) -> None:
        del slot
        now = time.monotonic()
        for session in message.ids:
            self._sessions.pop(session, None)  # keeps them in the order of their last use
            self._sessions[session] = now
        while len(self._sessions) > SESSIONS_MAX:
            del self._sessions[next(iter(self._sessions))]

    def _sessions_left(self, now: float) -> int:
        """Count the sessions that were used within ACTIVE_S; 0 if all had to leave."""
        while self._sessions:
            oldest = next(iter(self._sessions))
            if now - self._sessions[oldest] <= ACTIVE_S:
                break
            del self._sessions[oldest]
        return 0 if self._sessions_end_in_s == 0 else len(self._sessions)

    def report(self) -> Mapping[str, object]:
        progress = self._progress(time.monotonic())
        return {} if progress is None else {DRAINED.name: _is_node_drained(progress)}

    def receive(self, kind: str, reports: Sequence[Report], now: float) -> None:
        """See Component. A region has drained when all its nodes have."""
        if kind != "region":
            return
        for report in reports:
            if report.get(REGION) == self._context.region and report.node != self._context.node:
                self._busy.pop(report.node, None)
                if report.get(DRAINED) is False:
                    self._busy[report.node] = now

    def describe(self) -> DrainStatus:
        return DrainStatus(self._progress(time.monotonic()))

    def _progress(self, now: float) -> DrainReport | None:
        """Return the progress of the drain; None if the node doesn't drain."""
        if self._since is None:
            return None
        plan = self._plans.plan
        elapsed_s = now - self._since
        ends_in_s = max(0.0, plan.ttls_by_region().get(self._context.region, 0.0) - elapsed_s)
        sticky = plan.balancer is not None and any(
            pool.sticky for pool in plan.balancer.pools.values()
        )
        unseen_s = (
            max(0.0, ACTIVE_S - elapsed_s) if sticky and self._sessions_end_in_s != 0 else 0.0
        )
        # Connections of old workers after a restart in place: each has a request, or is a tunnel.
        old = self._scoreboard.old_workers.connections
        clients = self._sum("gslb_http_active_connections") + old
        requests = self._sum("gslb_http_active_requests") + self._sum("gslb_http_tunnels") + old
        busy_nodes = sorted(
            name for name, seen_at in self._busy.items() if now - seen_at < REPORT_TIMEOUT_S
        )
        progress = DrainReport(
            reason=self._reason,
            elapsed_s=round(elapsed_s, 1),
            clients_left=clients,
            requests_left=requests,
            sessions_left=self._sessions_left(now),
            sessions_known_in_s=round(unseen_s, 1),
            sessions_end_in_s=self._sessions_end_in_s,
            region_failover={
                name: count - self._before[name] for name, count in self._failed_over().items()
            },
            dns_ends_in_s=round(ends_in_s, 1),
            busy_nodes=busy_nodes,
            done=False,
        )
        return replace(progress, done=_is_node_drained(progress) and not busy_nodes)

    def _failed_over(self) -> dict[str, int]:
        return {name: self._sum("gslb_region_failover_total", result=name) for name in RESULTS}

    def _sum(self, name: str, **labels: str) -> int:
        return total(self._scoreboard.counters, self._plans.plan.counters, name, **labels)


def _is_node_drained(progress: DrainReport) -> bool:
    """Return whether this node has no clients or sessions left, and expects no more."""
    return not (
        progress.clients_left
        or progress.sessions_left
        or progress.sessions_known_in_s
        or progress.dns_ends_in_s
    )
