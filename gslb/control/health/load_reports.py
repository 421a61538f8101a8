"""Passes the load reports from health checks to the workers, and finds pools that lack reports.

For example, a sidecar answers the check of web/web-1 with `cpu_utilization=0.3`. Each worker gets
this within BATCH_S, and uses it like a report in a response: for the server's weight, and for the
counters from which control reads its CPU and memory.
"""

import asyncio
from collections.abc import Callable, Iterator

from gslb.balancer.server_stats import ServerStats
from gslb.common.telemetry import Counters
from gslb.control.health.problems.load_reports import MissingReports
from gslb.health.load_report import LoadReport
from gslb.model import Plan, ServerKey
from gslb.model.problems import Problem
from gslb.runtime.component import Component, NodeSnapshot
from gslb.runtime.messages import CheckedLoads
from gslb.runtime.publisher import Publisher
from gslb.runtime.shared_memory import Scoreboard

BATCH_S = 0.1  # so that thousands of servers don't wake each worker for each check


class LoadReports(Component):
    """Gets the reports from the ServerMonitor, which calls `add`."""

    def __init__(
        self,
        scoreboard: Scoreboard,
        publisher: Publisher,
        stats_of: Callable[[ServerKey], ServerStats],
    ) -> None:
        self._stats_of = stats_of
        self._scoreboard = scoreboard
        self._publisher = publisher
        self._batch: dict[ServerKey, LoadReport] = {}
        self._detectors: dict[str, MissingReports] = {}  # for the pools that balance by load

    def configure(self, plan: Plan) -> None:
        if plan.balancer is not None:
            self._detectors = {
                name: self._detectors.get(name) or MissingReports(plan.balancer.region, name)
                for name, pool in plan.balancer.pools.items()
                if pool.balances_by_load
            }

    def add(self, key: ServerKey, load: LoadReport) -> None:
        if not self._batch:
            asyncio.get_running_loop().call_later(BATCH_S, self._send_batch)
        self._batch[key] = load
        if key.pool in self._detectors:
            self._detectors[key.pool].count_check_report()

    def _send_batch(self) -> None:
        message = CheckedLoads(self._batch)
        self._batch = {}
        for slot in self._publisher.slots:
            self._publisher.send_to(slot, message)  # if it is lost, the next check replaces it

    def find_problems(self, snapshot: NodeSnapshot) -> Iterator[Problem]:
        def total(metric: str, **labels: str) -> int:
            workers = (Counters(row, snapshot.plan.counters) for row in self._scoreboard.counters)
            return sum(
                worker.cells[cell]
                for worker in workers
                if (cell := worker.own(metric, **labels)) is not None
            )

        for pool, detector in self._detectors.items():
            reports = total("gslb_http_load_reports_total", pool=pool, result="ok")
            # An error may come from gslb or a web server, without reaching the code that reports.
            served = total("gslb_http_requests_total", pool=pool, code="2xx")
            served += total("gslb_tcp_connections_total", pool=pool, result="ok")
            yield from detector.find(reports, served, snapshot.now)

            assert snapshot.plan.balancer is not None
            servers = snapshot.plan.balancer.pools[pool].servers
            stats = {one.id: self._stats_of(ServerKey(pool, one.id)) for one in servers}
            yield from detector.find_sole_reporter(stats)
