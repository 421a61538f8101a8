"""A timeout for waiting on others, which doesn't blame them for this process's own delays."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

STEPS = 10  # the timeout passes in this many steps
LATE_S = 0.02  # a timer that is later than this shows that the process was paused, or is overloaded
TIMER_RESOLUTION_S = 0.001


@asynccontextmanager
async def time_limit(seconds: float) -> AsyncIterator[None]:
    """Raise TimeoutError after `seconds` in which this process was able to run.

    An exchange needs several turns of the event loop. On an overloaded host these take longer than
    the timeout, and after a pause, the loop handles expired timers before the replies that have
    arrived. Both would look like a failure of every peer. So the time by which a step is late
    doesn't count, and it is granted once more for the work that has piled up, up to `seconds` in
    all. The limit thus always expires, after at most twice STEPS steps.
    """
    loop = asyncio.get_running_loop()
    left_s = seconds
    grace_s = seconds
    step_s = seconds / STEPS
    timer: asyncio.TimerHandle

    def end_step(began: float) -> None:
        nonlocal left_s, grace_s, step_s, timer
        now = loop.time()
        late_s = now - began - step_s
        if late_s > LATE_S:
            granted_s = min(late_s, grace_s)
            grace_s -= granted_s
            left_s += granted_s - step_s
        else:
            left_s -= now - began
        if left_s < TIMER_RESOLUTION_S:
            limit.reschedule(now)
        else:
            step_s = min(seconds / STEPS, left_s)
            timer = loop.call_later(step_s, end_step, now)

    async with asyncio.timeout(None) as limit:
        timer = loop.call_later(step_s, end_step, loop.time())
        try:
            yield
        finally:
            timer.cancel()
