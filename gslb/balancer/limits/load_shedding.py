"""Load shedding: refuses requests of low priority first when a worker is overloaded.

There are two signals: a concurrency limit that is nearly reached, and an event loop that lags
because the worker has more work than one core can do. docs/reference/limits.md#load-shedding has the rules.
Only a trusted proxy can raise a priority with the header. Otherwise every client would claim to be
critical.
"""

from __future__ import annotations

from gslb.model import Shedding

CRITICAL, NORMAL, BATCH = range(3)
PRIORITIES = {"critical": CRITICAL, "normal": NORMAL, "batch": BATCH}
_RANKS = {word.encode(): rank for word, rank in PRIORITIES.items()}
SMOOTHING = 0.5  # weight of a new measurement: one late timer doesn't mean overload, two do
LAG_MAX_S = 0.1  # a worker is overloaded if its event loop is this late
NORMAL_FACTOR = 2.0  # `normal` requests are refused above this many times LAG_MAX_S


def priority_of(route: int, header: bytes | None, trusted: bool) -> int:
    """Return a request's priority: the route's, or the header's if it is lower or trusted."""
    requested = _RANKS.get(header.strip().lower()) if header else None
    if requested is None:
        return route
    return requested if trusted else max(route, requested)


class LoadShedder:
    """Decides which requests to refuse when a worker's event loop lags.

    The owner reports the lag periodically with `measure`, and asks `refuses` for each request.
    Above LAG_MAX_S, batch requests are refused. Above NORMAL_FACTOR times that lag, a
    growing share of the normal requests is refused, too. Critical requests are never refused.

    Args:
        shedding: The settings, or None if load shedding is off.
    """

    __slots__ = ("_credit", "lag_s", "shares", "shedding")

    def __init__(self, shedding: Shedding | None) -> None:
        self.shedding = shedding
        self.shares = (1.0, 1.0, 1.0)  # of a concurrency limit, by priority
        if shedding is not None:
            self.shares = (1.0, shedding.normal, shedding.batch)
        self.lag_s = 0.0  # smoothed
        self._credit = 0.0

    def measure(self, late_s: float) -> None:
        """Record that a timer ran `late_s` too late."""
        self.lag_s += (max(0.0, late_s) - self.lag_s) * SMOOTHING

    @property
    def active(self) -> bool:
        """Whether some requests are refused because of lag now."""
        return self.shedding is not None and self.lag_s >= LAG_MAX_S

    def refuses(self, rank: int) -> bool:
        """Whether to refuse a request of this priority because of lag."""
        if rank == CRITICAL or not self.active:
            return False
        if rank == BATCH:
            return True
        threshold_s = LAG_MAX_S * NORMAL_FACTOR
        if self.lag_s < threshold_s:
            return False
        # Admit the share threshold / lag of the requests, evenly spaced.
        self._credit += threshold_s / self.lag_s
        if self._credit >= 1.0:
            self._credit -= 1.0
            return False
        return True
