"""Concurrency limits: a fixed or an adaptive limit for the whole node.

`ConcurrencyLimiter` counts this worker's requests in a cell of shared memory, and reads the cells
of the other workers, so a limit applies to the node (docs/reference/limits.md#concurrency-limits).

`GradientLimit` is the adaptive limit, after Netflix's concurrency-limits (Gradient2) and Envoy's
adaptive concurrency. At each tick, it compares the mean duration of the requests that ended since
the last tick with the lowest such mean in the window, which is the duration without queueing. The
square root of the limit is added as headroom for a queue. Each worker adapts its own part of the
limit. The parts of all busy workers together are the node's limit, which any of them may use.
"""

from __future__ import annotations

import math
from collections.abc import Sequence

from gslb.common.telemetry import Cells
from gslb.model import Adaptive

SAMPLES_MIN = 5  # fewer requests give no useful mean: they count in the next tick
GRADIENT_MIN = 0.5  # one tick at most halves the limit (before smoothing)
SMOOTHING = 0.2
TOLERANCE = 1.5  # a mean above this many times the lowest one lowers the limit
WINDOW_S = 60.0  # how long the lowest mean is remembered
PARTS = 4  # old means leave the window part by part, not all at once


# The results of `ConcurrencyLimiter.enter`.
ADMITTED = 0
SHARE_EXCEEDED = 1  # only a request of a higher priority would be admitted
LIMIT_EXCEEDED = 2


class GradientLimit:
    """An adaptive concurrency limit, which falls when requests become slower.

    The owner reports each completed request with `ended`, calls `tick` periodically, and reads the
    result from `limit`.

    Args:
        adaptive: The settings. Their minimum and maximum apply to the whole node.
        workers: The number of workers among which the minimum is divided.
        now: The current time, in monotonic seconds.
    """

    __slots__ = (
        "_lowest_means",
        "_part_until",
        "_peak_running",
        "_sample_count",
        "_sum_s",
        "adaptive",
        "limit",
        "limit_min",
    )

    def __init__(self, adaptive: Adaptive, workers: int, now: float) -> None:
        self.adaptive = adaptive
        self.limit_min = max(1, adaptive.limit_min // workers)
        self.limit = float(self.limit_min)  # starts low and grows within seconds if latency allows
        self._sum_s = 0.0
        self._sample_count = 0
        self._peak_running = 0
        # The lowest mean of each part of the window, the current part last.
        self._lowest_means = [math.inf] * PARTS
        self._part_until = now + WINDOW_S / PARTS

    def ended(self, seconds: float, running: int) -> None:
        """Record a request's duration, and how many were running in this worker, including it."""
        self._sum_s += seconds
        self._sample_count += 1
        self._peak_running = max(self._peak_running, running)

    def tick(self, now: float) -> None:
        """Adapt the limit to the requests since the last call. Call this a few times a second."""
        if now >= self._part_until:
            self._lowest_means = [*self._lowest_means[1:], math.inf]
            self._part_until = now + WINDOW_S / PARTS
        if self._sample_count < SAMPLES_MIN:
            return
        mean_s = max(self._sum_s / self._sample_count, 1e-6)
        peak = self._peak_running
        self._sum_s = 0.0
        self._sample_count = 0
        self._peak_running = 0
        self._lowest_means[-1] = min(self._lowest_means[-1], mean_s)
        gradient = max(GRADIENT_MIN, min(1.0, TOLERANCE * min(self._lowest_means) / mean_s))
        target = self.limit * gradient + math.sqrt(self.limit)
        if target > self.limit and peak < self.limit / 2:
            return
        target = self.limit * (1 - SMOOTHING) + target * SMOOTHING
        self.limit = min(max(target, float(self.limit_min)), float(self.adaptive.limit_max))


class ConcurrencyLimiter:
    """Limits how many requests run at the same time.

    Call `enter` before a request is sent to a server, and `leave` when an admitted request ends.

    Args:
        name: The name of the limit.
        limit_max: How many requests may run on the node. Ignored if there is a `gradient`.
        gradient: This worker's part of an adaptive limit, if it is one.
        cells: This worker's shared memory.
        cell: The index of the counter, which is the same in every worker.
        others: The shared memory of the other workers.
        part_cell: The index at which each worker publishes the limit of its `gradient`.
    """

    __slots__ = ("_cell", "_cells", "_other_workers", "_part_cell", "gradient", "limit_max", "name")

    def __init__(
        self,
        name: str,
        limit_max: int,
        gradient: GradientLimit | None,
        cells: Cells,
        cell: int,
        others: Sequence[Cells] = (),
        part_cell: int = 0,
    ) -> None:
        self.name = name
        self._cells = cells
        self._cell = cell
        self._other_workers = others
        self.configure(limit_max, gradient, part_cell)

    def configure(self, limit_max: int, gradient: GradientLimit | None, part_cell: int) -> None:
        """Apply new settings. The running requests stay counted."""
        self.limit_max = limit_max
        self.gradient = gradient
        self._part_cell = part_cell

    def retire(self) -> None:
        """Count the last requests of a removed limit in private, since its cell may be reused."""
        self._cells = [self.running]
        self._cell = 0
        self._other_workers = ()

    @property
    def running(self) -> int:
        """Requests of this worker that are running under this limit."""
        return self._cells[self._cell]

    def enter(self, share: float) -> int:
        """Admit a request if there is room. If it is admitted, call `leave` when it ends.

        Args:
            share: The part of the limit that requests of this priority may use.

        Returns:
            ADMITTED, or why the request is refused: SHARE_EXCEEDED or LIMIT_EXCEEDED.
        """
        cells = self._cells
        cell = self._cell
        running = cells[cell]
        for other in self._other_workers:
            running += other[cell]
        limit = self.limit_max if self.gradient is None else self._adaptive_limit(self.gradient)
        # One request may always run, so that there is something to measure.
        if running + 1 > limit * share and not (running == 0 and limit >= 1):
            return LIMIT_EXCEEDED if running + 1 > limit else SHARE_EXCEEDED
        cells[cell] += 1
        return ADMITTED

    def _adaptive_limit(self, gradient: GradientLimit) -> float:
        """Return the node's limit. An idle worker measures nothing, so its part is outdated."""
        limit = gradient.limit
        for other in self._other_workers:
            if other[self._cell]:
                limit += other[self._part_cell]
        return min(max(limit, gradient.adaptive.limit_min), gradient.adaptive.limit_max)

    def tick(self, now: float) -> None:
        """Adapt and publish this worker's part. Call this a few times a second."""
        if self.gradient is not None:
            self.gradient.tick(now)
            self._cells[self._part_cell] = int(self.gradient.limit)

    def leave(self, seconds: float | None) -> None:
        """End an admitted request. `seconds` is its duration, or None if it failed."""
        cells = self._cells
        cell = self._cell
        if seconds is not None and self.gradient is not None:
            self.gradient.ended(seconds, cells[cell])
        if cells[cell] > 0:  # a new worker that has the cells of a dead one starts at 0
            cells[cell] -= 1
