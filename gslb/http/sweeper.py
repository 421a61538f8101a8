"""Spreads the periodic work on all connections or servers over many turns of the event loop.

Checking 8,000 connections in one callback would delay every request that arrives meanwhile by tens
of milliseconds. So a sweep is a generator, which yields after each item. Requests may be served at
each `yield`, so a sweep must check again whatever it has collected before.

Idle connections are visited, too. Leaving them out would save CPU time, but each request would have
to put its connection back, and any code that forgot to do so would disable a timeout.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection, Iterator
from itertools import islice
from typing import TypeVar, TypeVarTuple

from gslb.common.tasks import Contained

STEP_ITEMS = 32  # these take less time than a request
# A busy worker has few, long turns. Its steps grow to keep this pace, or its timeouts would be late.
ITEMS_PER_S = 100_000

T = TypeVar("T")
Args = TypeVarTuple("Args")
Sweep = Iterator[None]


def surviving(items: Collection[T]) -> Iterator[T]:
    """Iterate over a set or a dict that changes meanwhile. Skip what is added or removed."""
    pending = list(items)
    while pending:
        item = pending.pop()
        if item in items:
            yield item


class Sweeper:
    """Runs sweeps one after the other, with one step in each turn of the event loop.

    Args:
        clock: Returns monotonic seconds.
    """

    def __init__(self, clock: Callable[[], float]) -> None:
        self._clock = clock
        self._unfinished: dict[Callable[..., Sweep], Sweep] = {}  # the oldest first
        self._next_step: asyncio.Handle | None = None

    def start(self, function: Callable[[*Args], Sweep], *args: *Args) -> None:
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
