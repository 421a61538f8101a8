"""A token bucket, implemented as the generic cell rate algorithm (GCRA).

A bucket holds `burst` tokens, and gains `rate` tokens a second. Its only state is the time at which
it will be full again. If that time is in the past, the bucket is full. If it is `burst / rate`
ahead, the bucket is empty, and if it is further ahead, tokens were granted in advance. Taking n
tokens moves the time by n / rate. This is exact: in any time t, at most `burst + rate * t` tokens
are taken.

control/quotas/redis.py has the same algorithm in Lua.
"""

from __future__ import annotations

import math
from dataclasses import dataclass

_EPSILON = 1e-9  # tokens: a rounding error must not refuse a request


@dataclass(frozen=True, slots=True)
class TokenBucket:
    """A bucket that gains `rate` tokens a second, and holds at most `burst` tokens.

    The object is immutable. The caller stores the state of each key, which is the time at which its
    bucket is full again, and passes it to each method.
    """

    rate: float
    burst: float

    @property
    def empty_state(self) -> float:
        """The state of an unused key: a full bucket."""
        return 0.0

    def take(self, state: float, now: float) -> tuple[float, float]:
        """Take a token if there is one.

        Returns:
            The new state, and 0.0 if a token was taken, or else the seconds until there is one.
        """
        after = max(state, now) + 1.0 / self.rate
        wait_s = after - now - (self.burst + _EPSILON) / self.rate
        return (after, 0.0) if wait_s <= 0.0 else (state, wait_s)

    def grant(
        self, state: float, want: int, minimum: int, charge: int, now: float
    ) -> tuple[float, int, float]:
        """Take tokens for a worker's quota.

        Args:
            state: The state of the key.
            want: How many tokens the worker wants.
            minimum: How many it gets in any case, in advance if necessary. At most `want`.
            charge: Tokens that were spent on credit, and are taken now.
            now: The time in seconds.

        Returns:
            The new state, the number of tokens, and the seconds until they may be spent.
        """
        full_at = max(state, now) + charge / self.rate
        available = math.floor(self.burst - (full_at - now) * self.rate + _EPSILON)
        given = max(min(want, available), minimum)
        full_at += given / self.rate
        delay_s = full_at - now - (self.burst + _EPSILON) / self.rate
        return full_at, given, max(0.0, delay_s)

    def left(self, state: float, now: float) -> tuple[int, float]:
        """Return the number of available tokens, and the seconds until the bucket is full."""
        owed_s = max(0.0, state - now)
        return max(0, math.floor(self.burst - owed_s * self.rate + _EPSILON)), owed_s

    @property
    def quota_and_window(self) -> tuple[int, int]:
        """The values for `RateLimit-Policy`: a number of requests, and a window in seconds."""
        return int(self.burst), max(1, math.ceil(self.burst / self.rate))

    def share(self, parts: int) -> TokenBucket:
        """Return one of `parts` equal shares of this bucket, but at least one token."""
        return TokenBucket(self.rate / parts, max(1.0, self.burst / parts))
