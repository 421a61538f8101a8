"""uvloop with a clock for tests: a busy machine can't make a timeout expire, and a test needn't wait for one.

The clock advances by at most STEP_S, and then stands until the loop has made TURNS turns. So what happens within the
loop, as between a client, a proxy and a server, takes little of its time even if the process stands still. The clock
also stands while a thread reads or writes a temporary file.
"""

import asyncio
import heapq
import math
import time
import warnings
from collections.abc import Callable
from concurrent.futures import Executor
from contextvars import Context

import uvloop

from gslb.common.tasks import SerialExecutor

STEP_S = 0.02
TURNS = 4
DISK_WAIT_MAX_S = 1.0  # after this real time, a disk is taken to hang on purpose
QUICK = 10.0  # a speed for tests that wait for no other thread or process


class SteadyLoop(uvloop.Loop):
    """Its clock is at most `speed` times as fast as the real one."""

    def __init__(self, speed: float = 1.0) -> None:
        super().__init__()
        self.speed = speed
        self._timers: list[asyncio.TimerHandle] = []
        self._begin = self._end = self._real_begin = time.monotonic()  # of the step
        self._step: asyncio.Handle | None = None
        self._disk_jobs: dict[asyncio.Future[object], float] = {}  # with their real start

    def time(self) -> float:
        return min(self._end, self._begin + (time.monotonic() - self._real_begin) * self.speed)

    def call_later(
        self,
        delay: float,
        callback: Callable[..., object],
        *args: object,
        context: Context | None = None,
    ) -> asyncio.TimerHandle:
        """uvloop's `call_at` calls this, too."""
        timer = asyncio.TimerHandle(self.time() + max(0.0, delay), callback, args, self, context)
        heapq.heappush(self._timers, timer)
        if self._step is None or timer.when() < self._end:
            self._begin_step()
        return timer

    def run_in_executor(
        self, executor: Executor | None, function: Callable[..., object], *args: object
    ) -> asyncio.Future[object]:
        job = super().run_in_executor(executor, function, *args)
        if isinstance(executor, SerialExecutor):
            self._disk_jobs[job] = time.monotonic()
            job.add_done_callback(self._disk_jobs.pop)
        return job

    def close(self) -> None:
        """Warns of what was left open only afterwards: if the warning is an error, uvloop waits for it for ever."""
        with warnings.catch_warnings(record=True, action="always") as caught:
            super().close()
        for warning in caught:
            warnings.warn(warning.message, stacklevel=1)

    def _timer_handle_cancelled(self, _timer: asyncio.TimerHandle) -> None:
        """It stays in the heap until it is due."""

    def _begin_step(self) -> None:
        if self._step is not None:
            self._step.cancel()
        self._begin = self.time()
        self._real_begin = time.monotonic()
        self._end = min([self._begin + STEP_S, *(timer.when() for timer in self._timers[:1])])
        wait_ms = math.ceil(1000 * (self._end - self._begin) / self.speed)
        self._step = super().call_later(wait_ms / 1000, self._end_step, TURNS)

    def _end_step(self, turns: int) -> None:
        if turns:
            self._step = self.call_soon(self._end_step, turns - 1)
            return
        if time.monotonic() - min(self._disk_jobs.values(), default=-math.inf) < DISK_WAIT_MAX_S:
            self._step = super().call_later(0.001, self._end_step, TURNS)
            return
        self._begin = self._end
        while self._timers and self._timers[0].when() <= self._end:
            self.call_soon(_run, heapq.heappop(self._timers))
        self._begin_step()


def _run(timer: asyncio.TimerHandle) -> None:
    if not timer.cancelled():
        timer._run()
        timer._callback = timer._args = None  # as uvloop does; they may refer to the timer


def now_s() -> float:
    """The time of the running loop."""
    return asyncio.get_running_loop().time()
