"""A token bucket, implemented as the generic cell rate algorithm (GCRA).

A bucket holds `burst` tokens, and gains `rate` tokens a second. Its only state is the time at which
it will be full again. If that time is in the past, the bucket is full. If it is `burst / rate`
ahead, the bucket is empty, and if it is further ahead, it is in debt. Taking n
tokens moves the time by n / rate. This is exact: in any time t, at most `burst + rate * t` tokens
are taken.
"""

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
        start = state if state > now else now  # noqa: FURB136 - max() would cost more than the rest
        after = start + 1.0 / self.rate
        wait_s = after - now - (self.burst + _EPSILON) / self.rate
        return (after, 0.0) if wait_s <= 0.0 else (state, wait_s)

    def charge(self, state: float, tokens: float, now: float) -> float:
        """Take tokens even if there are none, and return the new state."""
        return max(state, now) + tokens / self.rate
