"""The queue of requests that wait because all servers of their pool are at `max_connections`.

Each worker has one queue for each pool. The waiting time is limited, and so is the number of
requests in the queues of all workers. At most `workers - 1` more may wait, as in
`selection/inflight.py`.

The order is first come, first served across all workers: each publishes in shared memory when its
first request came. When a request ends, its worker serves its own queue, unless an older request
waits elsewhere. Then it wakes that worker and leaves the server to it. If the other worker hangs,
or can't use this server, the server stays unused for at most HANDOVER_S.

Requests that wait for a primary (primary.py) are *held*. They count towards the same size, and keep
their order. But others may pass them, because a pool can also serve services that have one.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Collection
from typing import NamedTuple, Protocol

from gslb.balancer.pool import PoolState
from gslb.balancer.proxy.runtime import Runtime
from gslb.balancer.selection.inflight import InflightCounters
from gslb.common.tasks import Contained
from gslb.common.telemetry import MICROSECONDS, Cells, Counters
from gslb.model import Queue, Server

# Requests that came to different workers within this time may be served in any order.
ORDER_US = 2_000
HANDOVER_S = 0.004  # a server that was left to another worker is taken back after this time


class Pick(Protocol):
    """See `PoolState.pick`."""

    def __call__(
        self, key: bytes | int | None, now: float, tried: Collection[str] = (), /
    ) -> Server | None: ...


class Waiter(Protocol):
    """A request or a TCP connection. It stops waiting when its `attempt` changes."""

    attempt: int

    def contained(self) -> Contained: ...


class Held(NamedTuple):
    """A Waiter whose `resume` is called as soon as it `may_resume`."""

    request: Waiter
    attempt: int
    may_resume: Callable[[], bool]
    resume: Callable[[], None]


class QueuedRequest(Waiter, Protocol):
    """A request that waits for a free slot."""

    key: bytes | None

    def leave_queue(self, server: Server) -> None: ...


class _QueueEntry(NamedTuple):
    """A request in the queue. It has stopped waiting if its `attempt` differs from this one."""

    request: QueuedRequest
    attempt: int
    queued_us: int  # when it was added, in monotonic microseconds


class RequestQueue:
    """Holds the requests of one pool in one worker until a server has a free slot.

    A pool with a queue uses `pick` and `ended` in place of the methods of its `PoolState`. If
    `pick` returns no server, the request is queued with `add`. When its turn comes, the queue calls
    its `leave_queue` method with a server.

    Args:
        state: The state of the pool.
        inflight: Gives access to the shared memory of all workers.
        runtime: The shared state of the worker's proxy.
    """

    # Picks a server for the first request in the queue. `ProxyPool.bind_pick` sets it.
    pick_server: Pick

    def __init__(self, state: PoolState, inflight: InflightCounters, runtime: Runtime) -> None:
        self._state = state
        self._inflight = inflight
        self._runtime = runtime
        self._waiting: deque[_QueueEntry] = deque()
        self._held: deque[Held] = deque()
        self._held_since = 0.0
        # How long requests were held. It is None once the servers have caught up.
        self._backlog_s: float | None = None
        self._is_scheduled = False  # `serve` will be called
        self._is_handing_over = False  # free servers are left to other workers
        # The cells of shared memory are looked up by `configure`.
        self._cells: Cells
        self._result_cells: dict[str, int] = {}
        self._size_cell: int | None = None
        self._oldest_cell: int | None = None

    def __len__(self) -> int:
        self.remove_cancelled()
        return len(self._waiting)

    @property
    def _rule(self) -> Queue:
        """The settings. A pool without any has a queue only for requests that were held."""
        return self._state.pool.queue or Queue()

    @property
    def timeout_s(self) -> float:
        """How long a request may wait for a free slot.

        Servers that keep up with their load need up to ten seconds for the requests that were held
        for ten seconds. Neither those nor the ones behind them should time out meanwhile.
        """
        return self._rule.timeout_s + (self._backlog_s or 0.0)

    @property
    def size(self) -> int:
        """The number of entries, including held ones and those that have just stopped waiting."""
        return len(self._waiting) + len(self._held)

    def remove_cancelled(self) -> None:
        """Remove the requests that no longer wait, for example because their client has left."""
        self._waiting = deque(
            entry for entry in self._waiting if entry.request.attempt == entry.attempt
        )

    def configure(self, counters: Counters) -> None:
        name = self._state.pool.name
        self._cells = counters.cells
        self._result_cells = {
            result: counters.index("gslb_http_queued_total", pool=name, result=result)
            for result in ("served", "timeout", "full")
        }
        self._size_cell = counters.own("gslb_http_queue_waiting", pool=name)
        self._oldest_cell = counters.own("gslb_http_queue_oldest", pool=name)
        self._publish()

    def _publish(self) -> None:
        """Show the other workers how many requests wait here, and since when."""
        if self._size_cell is not None:
            self._inflight.set(self._size_cell, self.size)
        if self._oldest_cell is not None:
            oldest_us = self._waiting[0].queued_us if self._waiting else 0
            self._inflight.set(self._oldest_cell, oldest_us)

    def _is_full(self) -> bool:
        """Whether the queues of all workers together have reached their size."""
        others = self._inflight.sum_others(self._size_cell) if self._size_cell is not None else 0
        room = self._rule.size - others - len(self._held)
        # The second test is exact but slower, because it first removes cancelled requests.
        return len(self._waiting) >= room and len(self) >= room

    def _oldest_elsewhere(self) -> int:
        """Return when the oldest request of the other workers came, in µs; 0 if none waits."""
        return self._inflight.least_other(self._oldest_cell) if self._oldest_cell is not None else 0

    def count(self, result: str) -> None:
        """Count a request by how its wait ended, or that the queue was full."""
        self._cells[self._result_cells[result]] += 1

    def pick(
        self, key: bytes | int | None, now: float, tried: Collection[str] = ()
    ) -> Server | None:
        """Pick a server for a new request, or return None if earlier requests are waiting."""
        oldest = self._oldest_elsewhere()
        if (oldest and oldest + ORDER_US < now * MICROSECONDS) or self._first_waiting() is not None:
            return None
        return self.pick_server(key, now, tried)

    def add(self, request: QueuedRequest) -> bool:
        """Add a request with its current `attempt`; False if the queue is full."""
        is_open = self._state.pool.queue is not None or self._backlog_s is not None
        if not is_open or self._is_full():
            self.count("full")
            return False
        now_us = int(self._runtime.clock() * MICROSECONDS)
        self._waiting.append(_QueueEntry(request, request.attempt, now_us))
        self._publish()
        if len(self._waiting) == 1:
            # Another worker may have freed a server just before it could see this request.
            self._serve_soon()
        return True

    def hold(self, held: Held) -> bool:
        """Add a request that waits for a primary; False if the queue is full."""
        if self._is_full():
            self.count("full")
            return False
        if not self._held:
            self._held_since = self._runtime.clock()
        self._held.append(held)
        self._publish()
        return True

    def resume_held(self, *, all_of_them: bool = False) -> int:
        """Resume the held requests that may go on, oldest first. Return their number."""
        resumed = 0
        for _ in range(len(self._held)):
            held = self._held.popleft()
            if held.request.attempt != held.attempt:
                continue
            with held.request.contained():
                if all_of_them or held.may_resume():
                    resumed += 1
                    held_s = self._runtime.clock() - self._held_since
                    self._backlog_s = max(self._backlog_s or 0.0, held_s)
                    held.resume()
                else:
                    self._held.append(held)
        if not self._waiting:
            self._backlog_s = None
        self._publish()
        return resumed

    def ended(self, server: Server) -> None:
        """End a request to `server`. The next request in a queue may get its slot."""
        self._state.ended(server)
        if self._waiting or self._oldest_elsewhere():
            self._serve_soon()  # not at once: the request that ended is still being finished

    def _serve_soon(self) -> None:
        if not self._is_scheduled:
            self._is_scheduled = True
            self._runtime.loop.call_soon(self.serve)

    def serve(self, *, in_order: bool = True) -> None:
        """Send waiting requests to servers with free slots, and wake workers with older requests.

        Args:
            in_order: Leave the servers to the workers whose requests are older.
        """
        self._is_scheduled = False
        has_room = True
        while has_room and (request := self._first_waiting()) is not None:
            oldest = self._oldest_elsewhere()
            if in_order and oldest and oldest + ORDER_US < self._waiting[0].queued_us:
                self._begin_handover()
                break
            with request.contained():
                server = self.pick_server(request.key, self._runtime.clock())
                if server is None:
                    has_room = False
                else:
                    self._waiting.popleft()
                    self.count("served")
                    request.leave_queue(server)
        self._publish()
        if has_room:
            self._wake_oldest_worker()

    def _wake_oldest_worker(self) -> None:
        """Wake the other worker that has the oldest waiting request, if there is one."""
        oldest = self._oldest_elsewhere()
        if oldest and self._oldest_cell is not None:
            worker = self._inflight.find_other(self._oldest_cell, oldest)
            if worker is not None:
                self._runtime.wake(worker)

    def _begin_handover(self) -> None:
        """Leave free servers to other workers, and take those still free after HANDOVER_S."""
        if not self._is_handing_over:
            self._is_handing_over = True
            self._runtime.loop.call_later(HANDOVER_S, self._end_handover)

    def _end_handover(self) -> None:
        self._is_handing_over = False
        self.serve(in_order=False)

    def _first_waiting(self) -> QueuedRequest | None:
        """Return the first request that still waits, and remove those before it."""
        while self._waiting:
            request, attempt, _ = self._waiting[0]
            if request.attempt == attempt:
                return request
            self._waiting.popleft()
        return None
