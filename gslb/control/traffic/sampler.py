"""Samples the workers' counters, for everything in control that needs the rate of requests.

Counters only grow, so a rate is the difference of two samples. If web-1 had answered 1,000 requests
a minute ago, and 1,600 now, the status shows 10 a second. Scaling compares the last two samples
instead, and the alerts every second one.
"""

import asyncio
import time
from array import array
from collections import deque
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field, replace
from itertools import accumulate

from gslb.balancer.server_stats import (
    NOTHING,
    ServerStats,
    pool_counters,
    response_times,
    stats_of,
)
from gslb.common.metrics import CLIENT_CLOSED, TCP_RESULTS, TIMES
from gslb.common.telemetry import SERVER_CELLS, SERVER_TIMES, summed
from gslb.config.compile.region_failover import POOL as FAILOVER_POOL
from gslb.control.plans.component import Plans
from gslb.control.traffic.latency import percentile
from gslb.control.traffic.models import TrafficSummary
from gslb.control.traffic.summary import (
    PoolSample,
    TrafficSample,
    summary,
)
from gslb.model import Plan, ServerKey
from gslb.runtime.component import Component
from gslb.runtime.shared_memory import Scoreboard

SAMPLE_INTERVAL_S = 5.0
SAMPLES_MAX = 13  # the first and the last are a minute apart
# A copy of the cells of 3,000 servers takes a megabyte for each worker, so the window has only two.
SAMPLES_PER_COPY = 7
# The metrics that count a pool's requests, each with the results that are failures.
_FAILURE_RESULTS_BY_METRIC = {
    "gslb_http_requests_total": ("5xx",),
    "gslb_tcp_connections_total": TCP_RESULTS[1:],
}
# The histograms of their durations.
_DURATION_METRICS = ("gslb_http_request_seconds", "gslb_tcp_connect_seconds")


@dataclass(frozen=True, slots=True)
class PoolCells:
    """The positions of a pool's counters in shared memory.

    Attributes:
        requests: The cells that count its requests, except those that got no response at all.
        failed: Those of them that count failures.
        client_errors: Those of them that count responses with a 4xx status.
        times: The first cell of each histogram of durations.
    """

    requests: list[int] = field(default_factory=list)
    failed: list[int] = field(default_factory=list)
    client_errors: list[int] = field(default_factory=list)
    times: list[int] = field(default_factory=list)


class TrafficSampler(Component):
    """Reads the request counters that the workers of a region node keep in shared memory.

    Attributes:
        samples: Those of the last minute, oldest first. The first is taken with the first Plan.
    """

    def __init__(self, scoreboard: Scoreboard, plans: Plans) -> None:
        self._scoreboard = scoreboard
        self._plans = plans
        self.samples: deque[TrafficSample] = deque(maxlen=SAMPLES_MAX)
        self._plan: Plan | None = None  # the Plan to which the following cells belong
        self._pool_cells: dict[str, PoolCells] = {}
        self._removed_pool_cells: list[int] = []
        self._sampled = asyncio.Event()
        self._sample_count = 0

    def configure(self, plan: Plan) -> None:
        if not self.samples:
            self._sample()

    async def run(self) -> None:
        while True:
            await asyncio.sleep(SAMPLE_INTERVAL_S)
            self._sample()

    async def wait(self, samples: int = 1) -> None:
        """Wait for this many new samples."""
        for _ in range(samples):
            await self._sampled.wait()

    # Readers

    def of(self, key: ServerKey) -> ServerStats:
        """Return the counters of one server since the node started."""
        first_cell = self._plans.series.servers.get(str(key))
        return NOTHING if first_cell is None else stats_of(self._scoreboard.counters, first_cell)

    def last_step(self) -> tuple[TrafficSample, TrafficSample]:
        """Return the last two samples. Until there are two, the second is the current counters."""
        if len(self.samples) == 1:
            return self.samples[0], self.measure()
        return self.samples[-2], self.samples[-1]

    def summary(self, active: Mapping[str, int]) -> TrafficSummary:
        """Summarize the last minute. `active` is the number of servers in use, by pool."""
        return summary(self.samples[0], self._measure_pools(time.monotonic()), active)

    def p95_s(self, key: ServerKey) -> float | None:
        """Return the p95 of a server's response times in the last 30 to 65 seconds."""
        before = next(sample.cells for sample in self.samples if sample.cells is not None)
        first_cell = self._plans.series.servers.get(str(key))
        if first_cell is None or first_cell + SERVER_CELLS > len(before[0]):
            return None  # a new server
        rows = [row.cells for row in self._scoreboard.workers]
        changes = zip(
            response_times(rows, first_cell), response_times(before, first_cell), strict=True
        )
        # A difference can be negative if the cells belonged to another server before.
        counts = (max(0, count - old) for count, old in changes)
        return percentile(list(accumulate(counts)), 0.95, SERVER_TIMES)

    def gauge(self, put: Callable[..., None]) -> None:
        for key in self._plans.servers():
            stats = self.of(key)
            labels = {"pool": key.pool, "server": key.server}
            put("gslb_server_active_requests", stats.active, **labels)
            put("gslb_server_requests_total", stats.total, **labels)
            put("gslb_server_failed_total", stats.failed, **labels)
            put("gslb_server_response_seconds_total", stats.seconds, **labels)
            if stats.cpu is not None:
                put("gslb_server_cpu_utilization", stats.cpu, **labels)
            if stats.memory is not None:
                put("gslb_server_memory_utilization", stats.memory, **labels)

    # Shared memory

    def _sample(self) -> None:
        sample = self.measure()
        if self._sample_count % SAMPLES_PER_COPY == 0:
            rows = [row.cells for row in self._scoreboard.workers]
            sample = replace(sample, cells=self._plans.series.copy_cells(rows))
        self._sample_count += 1
        self.samples.append(sample)
        self._sampled.set()
        self._sampled.clear()

    def measure(self) -> TrafficSample:
        """Return the current counters of all pools and servers."""
        pools: dict[str, dict[str, int]] = {}
        for key, first_cell in self._plans.series.servers.items():
            pool, server = ServerKey.parse(key)
            pools.setdefault(pool, {})[server] = first_cell
        rows = [row.cells for row in self._scoreboard.workers]
        servers = {pool: pool_counters(rows, first_cells) for pool, first_cells in pools.items()}
        return replace(self._measure_pools(time.monotonic()), servers=servers)

    def _measure_pools(self, now: float) -> TrafficSample:
        """Return the counters of every pool, summed over the workers."""
        if self._plan is not self._plans.plan:
            self._plan = self._plans.plan
            self._find_cells()
        rows = self._scoreboard.counters
        previous_pools = self.samples[-1].pools if self.samples else {}

        def total(cells: Iterable[int]) -> int:
            return sum(row[cell] for cell in cells for row in rows)

        pools = {}
        for name, cells in self._pool_cells.items():
            requests = total(cells.requests)
            previous = previous_pools.get(name)
            if previous is not None and previous.requests == requests:
                # Most pools of a large node are idle. Reusing their sample saves time and memory.
                pools[name] = previous
            else:
                times = [
                    PoolSample().times,
                    *(summed(rows, first_cell, len(TIMES) + 2) for first_cell in cells.times),
                ]
                pools[name] = PoolSample(
                    requests,
                    total(cells.failed),
                    array("q", map(sum, zip(*times, strict=True))),
                    total(cells.client_errors),
                )
        forgotten = sum(self._plans.series.forgotten[name] for name in _FAILURE_RESULTS_BY_METRIC)
        return TrafficSample(now, pools, forgotten + total(self._removed_pool_cells))

    def _find_cells(self) -> None:
        """Find the cells of the Plan's pools, and of pools that have been removed."""
        balancer = self._plans.plan.balancer
        series = self._plans.series
        assert balancer is not None
        self._pool_cells = {name: PoolCells() for name in balancer.pools}
        self._removed_pool_cells = []
        for metric, failures in _FAILURE_RESULTS_BY_METRIC.items():
            for (pool, result), cell in series.series(metric):
                if result == str(CLIENT_CLOSED):
                    continue  # it has neither succeeded nor failed, and must not dilute a rate
                if pool in self._pool_cells:
                    self._pool_cells[pool].requests.append(cell)
                    if result in failures:
                        self._pool_cells[pool].failed.append(cell)
                    elif result == "4xx":
                        self._pool_cells[pool].client_errors.append(cell)
                elif not pool.startswith(FAILOVER_POOL):
                    # Requests to a failover pool are counted by the region that serves them.
                    self._removed_pool_cells.append(cell)
        for metric in _DURATION_METRICS:
            for (pool,), cell in series.series(metric):
                if pool in self._pool_cells:
                    self._pool_cells[pool].times.append(cell)
