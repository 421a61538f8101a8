"""Runs an expensive function after events, without spending most of the time on it."""

import asyncio
import time
from collections.abc import Callable

PAUSE_FACTOR = 3  # so the function takes at most a quarter of the time
PAUSE_MAX_S = 0.25


class CoalescedCall:
    """Calls a function at once for a single event, and once for many events of a burst.

    After each call there is a pause in proportion to the time that the call took. Requests during
    the pause are served by one call at its end.
    """

    def __init__(self, function: Callable[[], None]) -> None:
        self._function = function
        self._pause_ends_at = 0.0
        self._timer: asyncio.TimerHandle | None = None

    def request(self) -> None:
        """Call the function now, or at the end of the current pause."""
        if self._timer is not None:
            return
        pause_s = self._pause_ends_at - time.monotonic()
        if pause_s > 0:
            self._timer = asyncio.get_running_loop().call_later(pause_s, self._call)
        else:
            self._call()

    def cancel(self) -> None:
        """Cancel a call that waits for the end of the pause."""
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def _call(self) -> None:
        self._timer = None
        started_at = time.monotonic()  # uvloop's clock stands still during a turn
        try:
            self._function()
        finally:
            ended_at = time.monotonic()
            pause_s = min(PAUSE_FACTOR * (ended_at - started_at), PAUSE_MAX_S)
            self._pause_ends_at = ended_at + pause_s
