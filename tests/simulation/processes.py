"""Hosts, their processes, and the virtual clock.

All code runs in one event loop. A context variable, which asyncio passes on to every task, timer
and reader, says which simulated process it belongs to.
"""

import asyncio
import contextvars
from collections.abc import Coroutine
from dataclasses import dataclass
from typing import Any

MONOTONIC_AT_START_S = 1000.0
UNIX_TIME_AT_START_S = 1_800_000_000.0
# One turn on a slow host can take many seconds. It is split into pauses, to end with the fault.
PAUSE_MAX_S = 0.1


@dataclass(eq=False, slots=True)
class Host:
    """A machine with one IPv4 address, and its own loopback.

    Attributes:
        site: Where it is. A host without a site is near all others, so that a test can observe
            the cluster without delay or loss.
        ipv6_address: Its other address; "" if it has no IPv6.
        clock_error_s: How far its time of day is ahead.
        loss: The share of its packets that is lost, in each direction.
        delay_s: How much longer its packets take, in each direction.
        callback_s: How long each callback of its programs takes. An overloaded host has 0.01 or so.
        busy_s: The time that such callbacks have taken so far.
        is_disk_full: Whether writes to its disk fail.
        write_s: How long it takes to write a state file.
        is_off: Whether it has no power, so that not even its kernel responds.
    """

    name: str
    address: str
    site: str = ""
    ipv6_address: str = ""
    clock_error_s: float = 0.0
    loss: float = 0.0
    delay_s: float = 0.0
    callback_s: float = 0.0
    busy_s: float = 0.0
    is_disk_full: bool = False
    write_s: float = 0.0
    is_off: bool = False


class Process:
    """A program on a host. Its callbacks are held back while it is frozen, busy or dead.

    Attributes:
        blocking_writes: Where its event loop has changed a file; None while that is allowed.
    """

    def __init__(self, host: Host) -> None:
        self.host = host
        self.blocking_writes: list[str] | None = None
        self.is_running = True
        self.is_frozen = False
        self._is_dead = False
        self._work_s = 0.0  # how long the callbacks of its last turn take on a slow host
        self._held: list[asyncio.Handle] = []
        self._tasks_at_death: set[asyncio.Task[Any]] = set()

    def start(self, coroutine: Coroutine[Any, Any, Any]) -> asyncio.Task[Any]:
        """Run a coroutine as a part of this process."""
        context = contextvars.Context()
        context.run(current_process.set, self)
        return asyncio.get_running_loop().create_task(coroutine, context=context)

    def hold(self, handle: asyncio.Handle) -> None:
        self._held.append(handle)

    def freeze(self) -> None:
        self.is_frozen = True
        self.is_running = False

    def thaw(self) -> None:
        self.is_frozen = False
        self._resume()

    def charge_callback(self) -> None:
        """Count a callback on a slow host. After this turn, the process pauses for all of them."""
        if not self._work_s:
            asyncio.get_running_loop().call_soon(self._pause, context=contextvars.Context())
        self._work_s += self.host.callback_s
        self.host.busy_s += self.host.callback_s

    def _pause(self) -> None:
        self.is_running = False
        asyncio.get_running_loop().call_later(min(self._work_s, PAUSE_MAX_S), self._end_pause)

    def _end_pause(self) -> None:
        if self._work_s > PAUSE_MAX_S and self.host.callback_s:
            self._work_s -= PAUSE_MAX_S
            self._pause()
            return
        self._work_s = 0.0
        self._resume()

    def _resume(self) -> None:
        if self.is_frozen or self._is_dead or self._work_s:
            return
        self.is_running = True
        for handle in self._held:
            asyncio.get_running_loop()._add_callback(handle)
        self._held.clear()

    def kill(self) -> None:
        self._is_dead = True
        self.is_running = False
        # Python would run the `finally` clauses of a task that nothing refers to.
        self._tasks_at_death = asyncio.all_tasks()


current_process = contextvars.ContextVar[Process | None]("current_process", default=None)


class Clock:
    """The virtual time. It stands still while code runs; the event loop moves it forward."""

    def __init__(self) -> None:
        self.elapsed_s = 0.0

    def monotonic(self) -> float:
        return MONOTONIC_AT_START_S + self.elapsed_s

    def time(self) -> float:
        """The time of day on the host of the current process."""
        process = current_process.get()
        error_s = 0.0 if process is None else process.host.clock_error_s
        return UNIX_TIME_AT_START_S + self.elapsed_s + error_s


clock = Clock()
