"""Spreads the periodic work on all connections or servers over many turns of the event loop.

Checking 8,000 connections in one callback would delay every request that arrives meanwhile by tens
of milliseconds. So a sweep is a generator, which yields after each item. Requests may be served at
each `yield`, so a sweep must check again whatever it has collected before. Only decisions that
compare requests, such as which stalled ones to evict, take all candidates in one step (rule 30).

Most connections of a busy site are silent, and to visit 100,000 of them four times a second would take
a whole core. So a sweep lets a silent connection *rest* until its next deadline, and whatever happens on
the connection wakes it: see `SweepSchedule`.
"""

import asyncio
import math
from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Iterator
from itertools import islice

from gslb.common.tasks import Contained

STEP_ITEMS = 32  # these take less time than a request
# A busy worker has few, long turns. Its steps grow to keep this pace, or its timeouts would be late.
ITEMS_PER_S = 100_000
# No rest is longer. Code that forgets to wake a connection delays a timeout, but can't disable it.
REST_MAX_S = 30.0
SLOT_S = 0.25  # rests that end within the same interval of this length end together, at its start

Sweep = Iterator[None]


def surviving[T](items: Collection[T]) -> Iterator[T]:
    """Iterate over a set or a dict that changes meanwhile. Skip what is added or removed."""
    pending = list(items)
    while pending:
        item = pending.pop()
        if item in items:
            yield item


class SweepSchedule[T, Group]:
    """Divides connections into those that each sweep visits, and those that rest in a timer wheel.

    A sweep may let a connection rest if further visits would do nothing until a known time. Any event
    that could change this must wake the connection. Waking one without need is always harmless.

    Attributes:
        awake: The connections that each sweep visits.
        resting: The others, each with its slot and group. Hot paths look here before they call `wake`.
    """

    def __init__(self) -> None:
        self.awake: set[T] = set()
        self.resting: dict[T, tuple[int, Group]] = {}
        self._slots = defaultdict[int, set[T]](set)
        self._counts = Counter[Group]()

    def add(self, connection: T) -> None:
        self.awake.add(connection)

    def remove(self, connection: T) -> None:
        self.wake(connection)
        self.awake.discard(connection)

    def rest(self, connection: T, group: Group, until: float, now: float) -> None:
        """Leave a connection out of the sweeps before `until`, and count it in `group` meanwhile."""
        slot = math.floor(min(until, now + REST_MAX_S) / SLOT_S)
        if slot * SLOT_S > now and connection in self.awake:
            self.awake.remove(connection)
            self.resting[connection] = slot, group
            self._slots[slot].add(connection)
            self._counts[group] += 1

    def wake(self, connection: T) -> None:
        if connection in self.resting:
            slot, group = self.resting.pop(connection)
            self.awake.add(connection)
            self._slots[slot].remove(connection)
            self._counts[group] -= 1
            if not self._counts[group]:
                del self._counts[group]

    def wake_all(self) -> None:
        """End all rests, because something has changed that they relied on, such as a timeout."""
        self.awake.update(self.resting)
        self.resting.clear()
        self._slots.clear()
        self._counts.clear()

    def wake_due(self, now: float) -> Sweep:
        """Wake the connections whose rest is over. Each sweep begins with this."""
        for slot in [slot for slot in self._slots if slot * SLOT_S <= now]:
            for connection in surviving(self._slots[slot]):
                self.wake(connection)
                yield
            self._slots.pop(slot, None)

    def count_resting(self) -> Counter[Group]:
        """Return the number of resting connections in each group.

        Call this just before iterating over `surviving(awake)`, without a `yield` in between. Each
        connection is then counted once, even if it wakes or begins to rest during the sweep.
        """
        return self._counts.copy()


class Sweeper:
    """Runs sweeps one after the other, with one step in each turn of the event loop.

    Args:
        clock: Returns monotonic seconds.
    """

    def __init__(self, clock: Callable[[], float]) -> None:
        self._clock = clock
        self._unfinished: dict[Callable[..., Sweep], Sweep] = {}  # the oldest first
        self._next_step: asyncio.Handle | None = None

    def start[*Args](self, function: Callable[[*Args], Sweep], *args: *Args) -> None:
        """Start the sweep `function(*args)`, unless that function is still running.

        The first step runs at once, so a sweep over a few items is complete on return.
        """
        if function not in self._unfinished:
            self._unfinished[function] = function(*args)
            self._step(function, STEP_ITEMS)

    def close(self) -> None:
        """Abandon the unfinished sweeps."""
        self._unfinished.clear()
        if self._next_step is not None:
            self._next_step.cancel()

    def _step(self, function: Callable[..., Sweep], items_max: int) -> int:
        """Advance a sweep, and return by how many items. An exception ends only that sweep."""
        count = 0
        with Contained("a sweep"):
            count = len(list(islice(self._unfinished[function], items_max)))
        if count < items_max:
            del self._unfinished[function]
        elif self._next_step is None:
            self._next_step = asyncio.get_running_loop().call_soon(self._resume, self._clock())
        return count

    def _resume(self, paused_at: float) -> None:
        self._next_step = None
        items_left = max(STEP_ITEMS, int((self._clock() - paused_at) * ITEMS_PER_S))
        while self._unfinished and items_left:
            oldest = next(iter(self._unfinished))
            items_left -= self._step(oldest, items_left)
