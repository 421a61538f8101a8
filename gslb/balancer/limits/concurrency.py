"""Concurrency limits for the whole node.

`ConcurrencyLimiter` counts this worker's requests in a cell of shared memory, and reads the cells
of the other workers, so a limit applies to the node (docs/reference/limits.md#concurrency-limits).
"""

from collections.abc import Callable, Sequence

from gslb.common.telemetry import Cells

# Servers that use 90 % of their limit need this many times the length of a wait to catch up.
CATCH_UP_FACTOR = 10
# A backlog that shrinks takes less time than it took to build up, but workers don't take turns evenly.
TIMEOUT_FACTOR = 2


class ConcurrencyLimiter:
    """Limits how many requests run at the same time.

    Call `enter` before a request is sent to a server, and `leave` when an admitted request ends.

    Args:
        name: The name of the limit.
        limit_max: How many requests may run on the node.
        cells: This worker's shared memory.
        cell: The index of the counter, which is the same in every worker.
        others: The shared memory of the other workers.
    """

    __slots__ = (
        "_backlog_s",
        "_catch_up_until",
        "_cell",
        "_cells",
        "_on_leave",
        "_other_workers",
        "limit_max",
        "name",
    )

    def __init__(
        self, name: str, limit_max: int, cells: Cells, cell: int, others: Sequence[Cells] = ()
    ) -> None:
        self.name = name
        self._cells = cells
        self._cell = cell
        self._other_workers = others
        self._on_leave: set[Callable[[], None]] = set()
        self.limit_max = limit_max
        self._backlog_s = 0.0
        self._catch_up_until = 0.0

    def retire(self) -> None:
        """Count the last requests of a removed limit in private, since its cell may be reused."""
        self._cells = [self.running]
        self._cell = 0
        self._other_workers = ()

    @property
    def running(self) -> int:
        """Requests of this worker that are running under this limit."""
        return self._cells[self._cell]

    @property
    def is_full(self) -> bool:
        elsewhere = sum(other[self._cell] for other in self._other_workers)
        return self.running + elsewhere >= self.limit_max

    def call_on_leave(self, callback: Callable[[], None]) -> None:
        """Call this once, when the next request of this worker ends."""
        self._on_leave.add(callback)

    def backlog_arrived(self, waited_s: float, now: float) -> None:
        """Note a request that finds no room after it has waited for a primary or a restart."""
        if now + CATCH_UP_FACTOR * waited_s > self._catch_up_until:
            self._catch_up_until = now + CATCH_UP_FACTOR * waited_s
            self._backlog_s = waited_s

    def new_request_timeout_s(self, now: float) -> float:
        """How long a new request may wait for room: 0, unless a backlog may have taken it."""
        return TIMEOUT_FACTOR * self._backlog_s if now < self._catch_up_until else 0.0

    def wait_failed(self) -> None:
        """Refuse new requests at once again: a timeout, or a client that has left, shows overload.

        Otherwise each free place would go to a request whose client is about to give up.
        """
        self._catch_up_until = 0.0

    def enter(self) -> bool:
        """Admit a request if there is room. If it is admitted, call `leave` when it ends."""
        cells = self._cells
        cell = self._cell
        running = cells[cell]
        for other in self._other_workers:
            running += other[cell]
        if running >= self.limit_max:
            return False
        cells[cell] += 1
        return True

    def leave(self) -> None:
        """End an admitted request."""
        cells = self._cells
        cell = self._cell
        if cells[cell] > 0:  # a new worker that has the cells of a dead one starts at 0
            cells[cell] -= 1
        while self._on_leave:
            self._on_leave.pop()()
