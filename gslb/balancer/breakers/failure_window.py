"""Decides when a server fails too often: in a row, within a window, or by error rate.

The same rule applies to a worker's own requests (`outcomes.py`) and, in control, to those of all
workers (`breaker.py`).
"""

from __future__ import annotations

from collections import deque

from gslb.model import BreakerRule
from gslb.model.units import format_duration

BUCKETS = 10  # per window
ERROR_RATE_WINDOW_S = 10.0  # the default window of `error_rate`


class FailureWindow:
    """Counts the results of one server and applies the breaker's rule."""

    __slots__ = ("_buckets", "_rule", "_width_s", "run")

    def __init__(self, rule: BreakerRule) -> None:
        self._rule = rule
        window_s = rule.window_s or (ERROR_RATE_WINDOW_S if rule.error_rate else 0.0)
        self._width_s = window_s / BUCKETS  # 0.0: only `run` is counted
        # [number of the bucket, successes, failures], newest last
        self._buckets: deque[list[int]] = deque()
        self.run = 0  # failures since the last success

    def clear(self) -> None:
        self.run = 0
        self._buckets.clear()

    def add(self, successes: int, failures: int, run: int, now: float) -> str:
        """Count a batch of results, and return why the breaker opens, or "" if it doesn't.

        `run` is the number of failures that came after the last success.
        """
        rule = self._rule
        self.run = run if successes else self.run + failures
        if not self._width_s:
            if failures and 0 < rule.failures <= self.run:
                return f"{self.run} failures in a row"
            return ""
        self._count(successes, failures, now)
        failed = sum(bucket[2] for bucket in self._buckets)
        total = failed + sum(bucket[1] for bucket in self._buckets)
        if not failures:
            return ""
        window = format_duration(self._width_s * BUCKETS)
        count = failed if rule.window_s else self.run
        if 0 < rule.failures <= count:
            if rule.window_s:
                return f"{count} failures within {window}"
            return f"{count} failures in a row"
        if rule.error_rate and total >= rule.min_requests and failed >= rule.error_rate * total:
            return f"{failed} of {total} requests failed within {window}"
        return ""

    def _count(self, successes: int, failures: int, now: float) -> None:
        """Add to the current bucket, and drop the buckets that have left the window."""
        number = int(now / self._width_s)
        if not self._buckets or self._buckets[-1][0] != number:
            self._buckets.append([number, 0, 0])
        self._buckets[-1][1] += successes
        self._buckets[-1][2] += failures
        while self._buckets[0][0] <= number - BUCKETS:
            self._buckets.popleft()
