"""Decides when a server fails too often: in a row, within a window, or by error rate.

The same rule applies to a worker's own requests (`outcomes.py`) and, in control, to those of all
workers (`breaker.py`).
"""

from collections import deque
from dataclasses import dataclass

from gslb.model import BreakerRule
from gslb.model.units import format_duration

BUCKETS = 10  # per window
ERROR_RATE_WINDOW_S = 10.0  # the default window of `error_rate`
REQUESTS_MIN = 20  # with fewer in the window, an error rate may be chance; as in Hystrix


@dataclass(slots=True)
class _Bucket:
    """The results in one part of the window. Buckets are numbered by their time."""

    number: int
    successes: int = 0
    failures: int = 0


class FailureWindow:
    """Counts the recent results of one server, and decides when its breaker opens.

    The window slides in steps: it consists of BUCKETS buckets, of which the oldest is dropped as a
    whole.
    """

    __slots__ = ("_bucket_width_s", "_buckets", "_rule", "run")

    def __init__(self, rule: BreakerRule) -> None:
        self._rule = rule
        window_s = rule.window_s or (ERROR_RATE_WINDOW_S if rule.error_rate else 0.0)
        self._bucket_width_s = window_s / BUCKETS  # 0.0: only `run` is counted
        self._buckets: deque[_Bucket] = deque()  # the newest is last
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
        if not self._bucket_width_s:
            if failures and 0 < rule.failures <= self.run:
                return f"{self.run} failures in a row"
            return ""
        self._count(successes, failures, now)
        failed = sum(bucket.failures for bucket in self._buckets)
        total = failed + sum(bucket.successes for bucket in self._buckets)
        if not failures:
            return ""
        window = format_duration(self._bucket_width_s * BUCKETS)
        count = failed if rule.window_s else self.run
        if 0 < rule.failures <= count:
            if rule.window_s:
                return f"{count} failures within {window}"
            return f"{count} failures in a row"
        if rule.error_rate and total >= REQUESTS_MIN and failed >= rule.error_rate * total:
            return f"{failed} of {total} requests failed within {window}"
        return ""

    def _count(self, successes: int, failures: int, now: float) -> None:
        """Add to the current bucket, and drop the buckets that have left the window."""
        number = int(now / self._bucket_width_s)
        if not self._buckets or self._buckets[-1].number != number:
            self._buckets.append(_Bucket(number))
        self._buckets[-1].successes += successes
        self._buckets[-1].failures += failures
        while self._buckets[0].number <= number - BUCKETS:
            self._buckets.popleft()
