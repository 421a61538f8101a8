"""Control's side of runtime/old_worker_channel.py."""

import asyncio
import time
from collections import Counter

from gslb.model import Plan
from gslb.runtime.component import Component
from gslb.runtime.context import NodeContext
from gslb.runtime.old_worker_channel import (
    Mailbox,
    OldWorkerReport,
    OldWorkerStatus,
    report_mailbox,
    server_addresses,
    status_mailbox,
)
from gslb.runtime.publisher import Publisher

INTERVAL_S = 0.1


class OldWorkerFeed(Component):
    """Passes the Status on to the workers from before a restart, and reads their reports."""

    def __init__(self, context: NodeContext, publisher: Publisher) -> None:
        self._is_needed = context.role == "region" and bool(context.old_workers)
        self._table = context.scoreboard.old_workers
        self._publisher = publisher
        self._addresses: dict[str, tuple[str, int]] = {}
        self._reports: dict[int, Mailbox[OldWorkerReport]] = {}  # by row

    def configure(self, plan: Plan) -> None:
        if self._is_needed and plan.balancer is not None:
            self._addresses = server_addresses(*plan.balancer.pools.values())

    async def run(self) -> None:
        mailbox = status_mailbox(self._table)
        while self._is_needed:
            if self._publisher.number and self._table.rows():
                mailbox.write(self._status(), time.monotonic())
            await asyncio.sleep(INTERVAL_S)

    def _status(self) -> OldWorkerStatus:
        status = self._publisher.status
        return OldWorkerStatus(
            addresses=self._addresses,
            servers=status.servers,
            fail_open={key: True for key, one in status.server_flags.items() if one.may_fail_open},
            keep_open={key: True for key, one in status.server_flags.items() if one.is_kept_open},
            leaders=status.leaders,
            paused=status.paused,
            regions={name: region.state for name, region in status.regions.items()},
            held=status.held,
            draining=status.draining,
            session_share=status.session_share,
        )

    def internal_connections(self) -> Counter[str]:
        """Return the application's own TCP connections in all old workers, by pool."""
        reports = filter(None, self.reports().values())
        return sum((Counter(report.internal_connections) for report in reports), Counter())

    def client_connections(self) -> int:
        """Return the number of their other connections. Each has a request, or is a tunnel."""
        return max(0, self._table.connections - self.internal_connections().total())

    def may_use(self, pool: str) -> bool:
        """Return whether old workers may have work at a pool's servers, which nobody counts."""
        if None in self.reports().values():
            return True
        # Both numbers change when an internal connection closes, but not at the same moment.
        internal = self.internal_connections()
        return self._table.connections != internal.total() or internal[pool] > 0

    def reports(self) -> dict[int, OldWorkerReport | None]:
        """Return the report of each old worker by its pid; None if it hasn't read a status."""
        reports = {}
        for pid, index in self._table.indexes().items():
            report = self._reports.setdefault(index, report_mailbox(self._table, index)).read()
            reports[pid] = report if report is not None and report.pid == pid else None
        return reports
