"""Holds the requests of a node that has just started, until it has the cluster's newest revision.

control/rollout/start_wait.py decides when that is. The worker times the wait itself, so it also ends
if control is gone.

A request is held before it has a route or an exchange (`HeldConnection` in connection.py). So it gets
the routes of the new Plan, and the wait counts against no server, limit or timeout.
"""

import asyncio
from collections.abc import Callable

from gslb.http.scheduler import Task, get_scheduler
from gslb.model import World


class StartHold:
    """The held requests of one worker. A connection or stream has at most one, which limits them.

    Attributes:
        is_active: Whether new requests must wait.
    """

    def __init__(self, clock: Callable[[], float]) -> None:
        self.is_active = False
        self._clock = clock
        self._held: list[Task] = []
        self._timer: asyncio.TimerHandle | None = None

    def follow(self, world: World) -> None:
        """Begin or end the wait. Call it once the worker uses this World."""
        wait = world.status.start_wait
        if wait is None or wait.is_over(world.plan.generation, self._clock()):
            self._release()
        elif self._timer is None:
            self.is_active = True
            left_s = wait.until - self._clock()
            self._timer = asyncio.get_running_loop().call_later(left_s, self._release)

    def add(self, start: Task) -> None:
        """Call `start` when the wait is over."""
        self._held.append(start)

    def _release(self) -> None:
        self.is_active = False
        for start in self._held:
            get_scheduler().requests.submit(start)  # a few in each turn, so that probes get through
        self.close()

    def close(self) -> None:
        self._held.clear()
        if self._timer is not None:
            self._timer.cancel()
