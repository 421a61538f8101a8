"""Keeps the turns of a worker's event loop short when it has more work than CPU time.

An event loop handles every ready socket in each turn. With 5,000 busy clients a turn takes half a second, and a health
probe, which needs six turns, would time out although the node is healthy. So expensive work waits in run queues, and
each queue gets a few milliseconds of each turn. Overload then shows as a longer wait in these queues, while timers,
the heartbeat and probes stay prompt.
"""

from __future__ import annotations

import asyncio
import time
from collections import deque
from collections.abc import Callable
from weakref import WeakKeyDictionary

from gslb.tasks import Contained

SLICE_S = 0.004  # the time that one queue gets in a turn
SLICE_MAX_S = 0.05  # if other work makes the turns long, a queue gets more, up to this
TURN_SHARE = 0.2  # of such a turn
TASKS_PER_TURN_MAX = 128  # a cheap task, such as resuming a socket, causes more work later in the turn

Task = Callable[[], None]


class RunQueue:
    """Runs tasks in order, a few in each turn of the event loop.

    A connection has at most one task of a kind here, so the limit on connections also limits the queue.
    """

    __slots__ = ("_is_scheduled", "_scheduled_at", "_tasks")

    def __init__(self) -> None:
        self._tasks: deque[tuple[float, Task]] = deque()  # with the time when each was submitted
        self._is_scheduled = False
        self._scheduled_at = 0.0

    def __len__(self) -> int:
        return len(self._tasks)

    @property
    def delay_s(self) -> float:
        """How long the oldest task has waited."""
        return time.monotonic() - self._tasks[0][0] if self._tasks else 0.0

    def submit(self, task: Task) -> None:
        """Runs `task` in the next turn, or later if others are waiting."""
        now = time.monotonic()
        self._tasks.append((now, task))
        if not self._is_scheduled:
            self._schedule(now)

    def _schedule(self, now: float) -> None:
        self._is_scheduled = True
        self._scheduled_at = now
        asyncio.get_running_loop().call_soon(self._run)

    def _run(self) -> None:
        tasks = self._tasks
        now = time.monotonic()
        turn_s = now - self._scheduled_at
        ends_at = now + min(max(SLICE_S, TURN_SHARE * turn_s), SLICE_MAX_S)
        with Contained("a task of a run queue"):
            for _ in range(min(len(tasks), TASKS_PER_TURN_MAX)):
                _, task = tasks.popleft()
                task()
                if time.monotonic() > ends_at:
                    break
        self._is_scheduled = False
        if tasks:
            self._schedule(time.monotonic())


class Scheduler:
    """The run queues of one event loop. Each kind of work has its own, so that a burst of one doesn't stop the others.

    Attributes:
        probes: all work for health probes of the cluster. This is their reserve of CPU time.
        client_hellos: the first step of TLS handshakes with clients.
        client_handshakes: their later steps, which must not wait for all clients that came in the meantime.
        connects: new connections to servers, with the first step of their TLS handshake.
        server_handshakes: the later steps.
        requests: new requests, while the worker is congested.
        transfers: connections that have more data to read.
    """

    __slots__ = (
        "client_handshakes", "client_hellos", "connects", "probes", "requests", "server_handshakes", "transfers",
    )  # fmt: skip

    def __init__(self) -> None:
        self.probes = RunQueue()
        self.client_hellos = RunQueue()
        self.client_handshakes = RunQueue()
        self.connects = RunQueue()
        self.server_handshakes = RunQueue()
        self.requests = RunQueue()
        self.transfers = RunQueue()


_schedulers = WeakKeyDictionary[asyncio.AbstractEventLoop, Scheduler]()


def get_scheduler() -> Scheduler:
    """The Scheduler of the running event loop."""
    loop = asyncio.get_running_loop()
    scheduler = _schedulers.get(loop)
    if scheduler is None:
        scheduler = _schedulers[loop] = Scheduler()
    return scheduler
