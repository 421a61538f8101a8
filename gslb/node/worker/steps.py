"""Runs long work in a worker's event loop, while the worker continues to serve."""

import asyncio
import time
from collections.abc import Generator

# A request takes a few iterations of the event loop, and may wait for one step in each.
STEP_MIN_S = 0.002
STEP_MAX_S = 0.05


async def in_steps[T](work: Generator[None, None, T]) -> T:
    """Run a generator to its end, and return its result. Clients may be served at each `yield`.

    A step lasts as long as the other work before it, within limits. So a busy worker, whose
    iterations are long, still gives this work half of its time.
    """
    step_ends_at = time.monotonic() + STEP_MIN_S
    while True:
        try:
            next(work)
        except StopIteration as end:
            result: T = end.value
            return result
        if (paused_at := time.monotonic()) >= step_ends_at:
            await asyncio.sleep(0)
            now = time.monotonic()
            step_ends_at = now + min(max(now - paused_at, STEP_MIN_S), STEP_MAX_S)
