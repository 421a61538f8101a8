"""Measures how long the clients of a live drill take to follow DNS to other regions."""

from collections import deque
from collections.abc import Mapping

from gslb.health.drill_counts import DrillCounts, DrillGroup, Place
from gslb.tools.drill.report import MOST_CLIENTS

WINDOW_S = 3.0
WINDOW_REQUESTS = 30  # a window is long enough for this many, or else chance would end the wait
_AT_REGION = frozenset({Place.HOME, Place.MOVED, Place.SESSION})


class RecoveryTimer:
    """Follows the requests that arrive at the drilled region. Times are monotonic.

    Attributes:
        recovery_s: The time from the change of DNS until MOST_CLIENTS had left; None until then.
    """

    def __init__(self, now: float) -> None:
        self._started_at = now
        self._before = 0  # the requests until DNS was changed
        self._changed_at: float | None = None
        self._window = deque[tuple[float, int]]()
        self.recovery_s: float | None = None

    def observe(self, counts: Mapping[DrillGroup, DrillCounts], now: float) -> None:
        """Take the requests since the last call."""
        arrived = sum(
            own.requests.total() for group, own in counts.items() if group.place in _AT_REGION
        )
        if self._changed_at is None:
            self._before += arrived
            return
        if not self._before:
            return
        rate = self._before / (self._changed_at - self._started_at)
        window_s = max(WINDOW_S, WINDOW_REQUESTS / rate)
        self._window.append((now, arrived))
        while self._window[0][0] <= now - window_s:
            self._window.popleft()
        is_quiet = sum(count for _, count in self._window) <= (1 - MOST_CLIENTS) * rate * window_s
        if is_quiet and self.recovery_s is None and now - window_s >= self._changed_at:
            self.recovery_s = round(now - window_s - self._changed_at, 1)

    def dns_changed(self, now: float) -> None:
        self._changed_at = self._changed_at or now
