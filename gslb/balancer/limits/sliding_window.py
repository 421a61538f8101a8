"""A sliding window rate limit with two counters for each key.

The number of requests in the last window is estimated as `previous * (1 - elapsed) + current`, as
if the requests of the previous window had arrived evenly. A steady client gets exactly the limit,
and over whole windows the count is exact. But a client that sent all requests of the previous
window at its very end can reach up to twice the limit within the length of one window.

References:
    Cloudflare: How we built rate limiting capable of scaling, 2017.
"""

from dataclasses import dataclass

_EPSILON = 1e-9


@dataclass(frozen=True, slots=True)
class SlidingWindow:
    """A rate limit that admits about `limit` requests in any period of `window_s`."""

    limit: float
    window_s: float

    def wait_s(self, previous: float, current: float, elapsed: float) -> float:
        """Return 0.0 if there is room for a request, or else the seconds until there is.

        Args:
            previous: The requests in the previous window.
            current: The requests in this window.
            elapsed: The fraction of this window that has passed.
        """
        room = self.limit + _EPSILON - current - 1
        if room < 0.0:
            return (2.0 - elapsed - (self.limit - 1) / current) * self.window_s
        if previous * (1.0 - elapsed) > room:
            return (1.0 - elapsed - room / previous) * self.window_s
        return 0.0
