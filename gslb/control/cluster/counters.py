"""Tracks when counters last changed, for problems that last a while after an incident."""

import math


class CounterChanges:
    """The last value of some counters that start at 0, and when each of them changed."""

    def __init__(self) -> None:
        self._counters: dict[str, tuple[int, float]] = {}

    def changed_within(self, name: str, value: int, window_s: float, now: float) -> bool:
        """Record the value of a counter, and return whether it changed in the last `window_s`."""
        previous, changed_at = self._counters.get(name, (0, -math.inf))
        if value != previous:
            changed_at = now
        self._counters[name] = (value, changed_at)
        return now - changed_at < window_s

    def settle(self, name: str, value: int) -> None:
        """Record the value of a counter, and forget its changes so far."""
        self._counters[name] = (value, -math.inf)
