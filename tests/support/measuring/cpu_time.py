"""Whether a function's time grows faster than its input: by counted CPU time, so that other processes change little."""

import contextlib
import gc
import signal
import statistics
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

LIMIT_S = 0.1  # of CPU time for one call
TICK_S = 0.01  # the timer is only this exact
FACTOR = 8  # by which the input grows
GROWTH_MAX = 22  # of the time; linear is 8, quadratic is 64
NOISE_S = 0.005  # allowed on top: times below a millisecond are too inexact to multiply
REPEATS = 3
# of the loop in `slowness`, on the machine where the limits of tests were chosen
REFERENCE_S = 0.005


class TooSlow(BaseException):  # nothing on its way may catch it
    """A call has used up its time."""


def _expire(*_: Any) -> None:
    raise TooSlow


def own_clock_s() -> float:
    """A monotonic clock that stands while this thread waits for a CPU: an upper bound by it holds on a busy machine."""
    waits = Path("/proc/thread-self/schedstat")  # some kernels have none

    def waited_s() -> float:
        return int(waits.read_text().split()[1]) / 1e9 if waits.exists() else 0.0

    while True:
        before = waited_s()
        now = time.monotonic()
        if waited_s() == before:  # else it has waited between the two readings
            return now - before


def hurry(pid: int) -> None:
    """Triples the share of the CPUs for the session of a process that a whole cluster waits for, if this user may."""
    with contextlib.suppress(OSError):
        Path(f"/proc/{pid}/autogroup").write_text("-5")


def cpu_s(function: Callable[[], object], limit_s: float = LIMIT_S) -> float:
    """The CPU time of a call, which ends after `limit_s`: `re` looks for signals while it matches."""
    before = signal.signal(signal.SIGVTALRM, _expire)
    # a collection takes a time that depends on other tests, and only long inputs would have one
    gc.disable()
    try:
        signal.setitimer(signal.ITIMER_VIRTUAL, limit_s)
        started = time.thread_time()
        function()
        taken_s = time.thread_time() - started
        signal.setitimer(signal.ITIMER_VIRTUAL, 0)  # here: the signal may come until then
    except TooSlow:
        return limit_s
    finally:
        signal.setitimer(signal.ITIMER_VIRTUAL, 0)
        signal.signal(signal.SIGVTALRM, before)
        gc.enable()
    return taken_s


def slowness() -> float:
    """By what a limit of CPU time is multiplied on this machine, at this moment: 1 or more."""
    taken_s = statistics.median(
        cpu_s(lambda: sum(number * number for number in range(100_000))) for _ in range(5)
    )
    return max(1.0, taken_s / REFERENCE_S)


def grows_too_fast[T](make: Callable[[int], T], function: Callable[[T], object], size: int) -> bool:
    """Whether the time for an input of `make` grows faster than its size, from `size` on."""
    short = make(size)
    long = make(FACTOR * size)
    # both again: the speed of a virtual machine changes severalfold between readings
    for _ in range(REPEATS):
        few_s = min(cpu_s(lambda: function(short)) for _ in range(REPEATS))
        if few_s >= LIMIT_S:
            continue
        allowed_s = min(GROWTH_MAX * few_s + NOISE_S, FACTOR * LIMIT_S)
        # The first call may pay for new memory, such as the stack of `re`: a linear pattern then grew by 60.
        if any(cpu_s(lambda: function(long), allowed_s + TICK_S) <= allowed_s for _ in range(2)):
            return False
    return True
