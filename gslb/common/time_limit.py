"""A timeout for waiting on others, which doesn't blame them for this process's own delays."""

import asyncio
from types import TracebackType

STEPS = 10  # in an overloaded process, the timeout passes in this many steps
LATE_S = 0.02  # a timer that is later than this shows that the process was paused, or is overloaded
TIMER_RESOLUTION_S = 0.001


class TimeLimit:
    """Like `asyncio.timeout`, but counts only the time in which this process was able to run.

    An exchange needs several turns of the event loop. On an overloaded host these take longer than
    the timeout, and after a pause, the loop handles expired timers before the replies that have
    arrived. Both would look like a failure of every peer. So the time by which a step is late
    doesn't count, and it is granted once more for the work that has piled up, up to `seconds` in
    all. The limit thus always expires, after at most twice STEPS steps.

    Timers are expensive, so a process that keeps up takes only two steps. A pause that ends within
    one of them goes unnoticed, but leaves the exchange the other half of its time.
    """

    def __init__(self, seconds: float) -> None:
        self._loop = asyncio.get_running_loop()
        self._timeout = asyncio.timeout(None)
        self._timer: asyncio.TimerHandle
        self._allow(seconds)

    def _allow(self, seconds: float) -> None:
        self.seconds = seconds
        self._short_step_s = seconds / STEPS
        self._step_max_s = seconds / 2
        self._left_s = seconds
        self._grace_s = seconds

    def restart(self, seconds: float) -> None:
        """Allow `seconds` from now on, for the next phase of an exchange."""
        if self._timeout.when() is None:  # otherwise it has just expired
            self._timer.cancel()
            self._allow(seconds)
            self._start_step(self._loop.time())

    async def __aenter__(self) -> None:
        await self._timeout.__aenter__()
        self._start_step(self._loop.time())

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        self._timer.cancel()
        await self._timeout.__aexit__(kind, error, traceback)

    def _start_step(self, now: float) -> None:
        step_s = min(self._step_max_s, self._left_s)
        self._timer = self._loop.call_later(step_s, self._end_step, now, step_s)

    def _end_step(self, began: float, step_s: float) -> None:
        now = self._loop.time()
        late_s = now - began - step_s
        if late_s > self._short_step_s:
            self._step_max_s = self._short_step_s
        if late_s > LATE_S:
            granted_s = min(late_s, self._grace_s)
            self._grace_s -= granted_s
            self._left_s += granted_s - step_s
        else:
            self._left_s -= now - began

        if self._left_s < TIMER_RESOLUTION_S:
            self._timeout.reschedule(now)
        else:
            self._start_step(now)
