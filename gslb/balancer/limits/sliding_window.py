"""A sliding window rate limit with two counters for each key.

The number of requests in the last window is estimated as `previous * (1 - elapsed / window) +
current`, as if the requests of the previous window had arrived evenly. A steady client gets exactly
the limit, and over whole windows the count is exact. But a client that sent all requests of the
previous window at its very end can reach up to twice the limit within the length of one window.

The interface is that of token_bucket.py.

References:
    Cloudflare: How we built rate limiting capable of scaling, 2017.
"""

from __future__ import annotations

import math
from dataclasses import dataclass
from typing import NamedTuple

_EPSILON = 1e-9


class WindowCounts(NamedTuple):
    """The state of a key: the window's number, and the requests in the last two windows."""

    window: int
    previous: float
    current: float


_NO_REQUESTS = WindowCounts(0, 0, 0)


@dataclass(frozen=True, slots=True)
class SlidingWindow:
    """A rate limit that admits about `limit` requests in any period of `window_s`.

    The object is immutable. The caller stores the state of each key, and passes it to each method.
    """

    limit: float
    window_s: float

    @property
    def empty_state(self) -> WindowCounts:
        """The state of an unused key."""
        return _NO_REQUESTS

    def _advance(self, state: WindowCounts, now: float) -> tuple[WindowCounts, float]:
        """Return the counts as of now, and the fraction of the window that has passed."""
        window, elapsed = divmod(now / self.window_s, 1.0)
        windows_passed = int(window) - state.window
        if windows_passed == 1:
            state = WindowCounts(int(window), state.current, 0)
        elif windows_passed:
            state = WindowCounts(int(window), 0, 0)
        return state, elapsed

    def _wait_s(self, counts: WindowCounts, elapsed: float, more: int) -> float:
        """Return the seconds until there is room for `more` requests, if no others arrive."""
        room = self.limit + _EPSILON - counts.current - more
        if room >= 0.0:
            if counts.previous * (1.0 - elapsed) <= room:
                return 0.0
            return (1.0 - room / counts.previous - elapsed) * self.window_s
        return (1.0 - elapsed + 1.0 - (self.limit - more) / counts.current) * self.window_s

    def take(self, state: WindowCounts, now: float) -> tuple[WindowCounts, float]:
        """Count a request if there is room. See `TokenBucket.take`."""
        counts, elapsed = self._advance(state, now)
        wait_s = self._wait_s(counts, elapsed, 1)
        if wait_s <= 0.0:
            return WindowCounts(counts.window, counts.previous, counts.current + 1), 0.0
        return counts, wait_s

    def grant(
        self, state: WindowCounts, want: int, minimum: int, charge: int, now: float
    ) -> tuple[WindowCounts, int, float]:
        """See `TokenBucket.grant`. An advance counts in the window in which it was requested."""
        counts, elapsed = self._advance(state, now)
        current = counts.current + charge
        available = math.floor(self.limit - counts.previous * (1.0 - elapsed) - current + _EPSILON)
        given = max(min(want, available), minimum)
        after = WindowCounts(counts.window, counts.previous, current + given)
        return after, given, self._wait_s(after, elapsed, 0)

    def left(self, state: WindowCounts, now: float) -> tuple[int, float]:
        """Return how many requests there is room for, and the seconds until all are forgotten."""
        counts, elapsed = self._advance(state, now)
        used = counts.previous * (1.0 - elapsed) + counts.current
        if counts.current:
            windows_left = 2.0 - elapsed
        elif counts.previous:
            windows_left = 1.0 - elapsed
        else:
            windows_left = 0.0
        return max(0, math.floor(self.limit - used + _EPSILON)), windows_left * self.window_s

    @property
    def quota_and_window(self) -> tuple[int, int]:
        """The values for `RateLimit-Policy`: a number of requests, and a window in seconds."""
        return int(self.limit), max(1, math.ceil(self.window_s))

    def share(self, parts: int) -> SlidingWindow:
        """Return one of `parts` equal shares of this limit, but at least one request."""
        return SlidingWindow(max(1.0, self.limit / parts), self.window_s)
