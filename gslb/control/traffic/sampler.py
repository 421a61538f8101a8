"""Reads a region's traffic from the workers' counters, for each server and each pool.

The registry (component.py) serves the results. The calculations are in
balancer/server_stats.py and control/traffic/summary.py.
"""

from __future__ import annotations

import math
import time
from array import array
from collections import deque
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field

from gslb.balancer.server_stats import (
    NOTHING,
    PoolCounters,
    ServerStats,
    pool_counters,
    response_times,
    stats_of,
)
from gslb.common.metrics import CLIENT_CLOSED, TCP_RESULTS, TIMES
from gslb.common.telemetry import SERVER_CELLS, Cells, summed
from gslb.config.compile.region_failover import POOL as FAILOVER_POOL
from gslb.control.plans.component import Plans
from gslb.control.traffic.models import TrafficSummary
from gslb.control.traffic.summary import (
    WINDOW_S,
    PoolSample,
    TrafficSample,
    summary,
)
from gslb.model import Plan, ServerKey
from gslb.runtime.shared_memory import Scoreboard

SAMPLE_INTERVAL_S = 5.0
SAMPLES_MAX = 16  # a little more than WINDOW_S / SAMPLE_INTERVAL_S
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


class Traffic:
    """Reads the request counters that the workers of a region node keep in shared memory.

    `of` and `servers` return totals since the node started. For rates, the registry calls `sample`
    regularly, and `summary` and `recent` compare the samples of the last WINDOW_S.
    """

    def __init__(self, scoreboard: Scoreboard, plans: Plans) -> None:
        self._scoreboard = scoreboard
        self._plans = plans
        self._samples: deque[TrafficSample] = deque(maxlen=SAMPLES_MAX)
        self._plan: Plan | None = None  # the Plan to which the following cells belong
        self._pool_cells: dict[str, PoolCells] = {}
        self._removed_pool_cells: list[int] = []

    def of(self, key: ServerKey) -> ServerStats:
        """Return the counters of one server since the node started."""
        first_cell = self._plans.series.servers.get(str(key))
        return NOTHING if first_cell is None else stats_of(self._scoreboard.counters, first_cell)

    def servers(self) -> dict[str, PoolCounters]:
        """Return the counters of all servers in the Plan, by pool."""
        pools: dict[str, dict[str, int]] = {}
        for key, first_cell in self._plans.series.servers.items():
            pool, server = ServerKey.parse(key)
            pools.setdefault(pool, {})[server] = first_cell
        rows = [row.cells for row in self._scoreboard.workers]
        return {pool: pool_counters(rows, first_cells) for pool, first_cells in pools.items()}

    def copy(self) -> Sequence[Cells]:
        """Return a snapshot of all servers' counters, for `response_times`."""
        end = max(self._plans.series.servers.values(), default=0) + SERVER_CELLS
        return [memoryview(row.cells[:end].tobytes()).cast("q") for row in self._scoreboard.workers]

    def response_times(self, key: ServerKey, before: Sequence[Cells]) -> list[int]:
        """Return the histogram of a server's response times since a snapshot.

        Args:
            key: The server.
            before: An earlier result of `copy`.

        Returns:
            A count for each of SERVER_TIMES, and one for slower responses. The list is empty if
            the server is newer than the snapshot.
        """
        first_cell = self._plans.series.servers.get(str(key))
        if first_cell is None or first_cell + SERVER_CELLS > len(before[0]):
            return []  # a new server
        rows = [row.cells for row in self._scoreboard.workers]
        changes = zip(
            response_times(rows, first_cell), response_times(before, first_cell), strict=True
        )
        # A difference can be negative if the cells belonged to another server before.
        return [max(0, count - old) for count, old in changes]

    # The window

    def sample(self) -> None:
        """Sample the counters of all pools, at most once in SAMPLE_INTERVAL_S."""
        now = time.monotonic()
        samples = self._samples
        if samples and now < samples[-1].at + SAMPLE_INTERVAL_S:
            return
        while len(samples) > 1 and samples[1].at <= now - WINDOW_S:
            samples.popleft()
        samples.append(self.measure(now))

    def recent(self) -> tuple[TrafficSample, TrafficSample, dict[str, PoolCounters]]:
        """Return the first and the last sample of the window, and the result of `servers`."""
        self.sample()
        return self._samples[0], self._samples[-1], self.servers()

    def summary(self, active: Mapping[str, int], within_s: float = math.inf) -> TrafficSummary:
        """Summarize the last WINDOW_S, or only its samples of the last `within_s`.

        `active` is the number of servers in use, by pool.
        """
        self.sample()
        now = time.monotonic()
        recent = (sample for sample in self._samples if now - sample.at <= within_s)
        return summary(next(recent, self._samples[-1]), self.measure(now), active)

    def measure(self, now: float) -> TrafficSample:
        """Return the counters of every pool, summed over the workers."""
        if self._plan is not self._plans.plan:
            self._plan = self._plans.plan
            self._find_cells()
        rows = self._scoreboard.counters
        previous_pools = self._samples[-1].pools if self._samples else {}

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
