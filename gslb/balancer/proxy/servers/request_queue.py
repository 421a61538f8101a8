"""The queue of requests that wait because all servers of their pool are at their limit.

Each worker has one queue for each pool. The waiting time is limited, and so is the number of
requests in the queues of all workers. When they are full, the client with the most requests in any
one worker loses its newest. That may be another worker than the one with the new request. So this is
admitted first, and the worker of that client then restores the size.

A queue consists of *lines*: a common one, and one for each server that sticky sessions wait for. So
a slow server holds up only its own sessions, unless they fill the whole queue. One more line has the
uploads that wait for other streams to end (streams.py).

In each line, clients take turns (fair_queue.py), and queue_order.py decides whether the oldest or the
newest request goes first. A client has a turn in each worker that it is connected to. The order of
the turns holds across all workers: each publishes in shared memory the *rank* of the next request of
each line, or 0 if it has none, and the lowest rank wins. When a request ends, its worker serves its
own queue, unless a lower rank waits elsewhere. Then it wakes that worker and leaves the server to
it. If the other worker hangs, or can't use this server, that stays unused for at most YIELD_S.

Requests that wait for a primary or a restart (primary.py) are *parked*. They count towards the same size,
and keep their order. But others may pass them, because a pool can also serve services that needn't wait.
"""

import heapq
import logging
from collections import deque
from collections.abc import Callable, Collection
from dataclasses import dataclass
from typing import NamedTuple, Protocol, cast

from gslb.balancer.fair_queue import FairLine, NextEntry, Occupancy
from gslb.balancer.pool import PoolState
from gslb.balancer.proxy.runtime import Runtime
from gslb.balancer.queue_order import QueueOrder
from gslb.balancer.selection.inflight import InflightCounters
from gslb.balancer.server_stats import QUEUE_RANK, ServerCells
from gslb.common.logs import is_repeat
from gslb.common.tasks import Contained
from gslb.common.telemetry import MICROSECONDS, Cells, Counters
from gslb.model import Queue, Server

# Requests that came to different workers within this time may be served in any order.
ORDER_US = 2_000
YIELD_S = 0.004  # a server that was left to another worker is taken back after this time
RECOUNT_S = 0.01  # a full queue looks for cancelled requests at most this often

_COMMON = ""  # names the common line, in place of a server's id
_STREAMS = " streams"  # no server has this id

log = logging.getLogger("gslb.worker")


class Pick(Protocol):
    """See `PoolState.pick`."""

    def __call__(
        self, key: bytes | int | None, now: float, tried: Collection[str] = (), /
    ) -> Server | None: ...


class Waiter(Protocol):
    """A request or a TCP connection. It stops waiting when its `attempt` changes."""

    attempt: int

    def contained(self) -> Contained: ...
    def client_key(self) -> bytes: ...
    def evict_from_queue(self) -> None: ...


class Parked(NamedTuple):
    """A Waiter whose `resume` is called as soon as it `may_resume`."""

    request: Waiter
    may_resume: Callable[[], bool]
    resume: Callable[[], None]


class QueuedRequest(Waiter, Protocol):
    """A request that waits for a free slot."""

    key: bytes | None

    def leave_queue(self, server: Server | None) -> None: ...
    def successor(self) -> Server | None: ...


@dataclass(slots=True, eq=False)
class _QueueEntry:
    """A request in the queue. It has stopped waiting if its `attempt` differs from this one."""

    request: Waiter
    attempt: int
    client: bytes
    queued_us: int  # when it was added, in monotonic microseconds
    parked: Parked | None  # None for a QueuedRequest

    @property
    def is_waiting(self) -> bool:
        return self.request.attempt == self.attempt


class RequestQueue:
    """Holds the requests of one pool in one worker until a server has a free slot.

    A pool with a queue uses `pick` and `ended` in place of the methods of its `PoolState`. If
    `pick` returns no server, the request is queued with `add`. When its turn comes, the queue calls
    its `leave_queue` method with a server, or with None if the pool has lost all its servers.

    Args:
        state: The state of the pool.
        inflight: Gives access to the shared memory of all workers.
        runtime: The shared state of the worker's proxy.
    """

    # Picks a server for the first request in the queue. `ProxyPool.bind_pick` sets it.
    pick_server: Pick
    served_at = 0.0  # when a request last got a server

    def __init__(self, state: PoolState, inflight: InflightCounters, runtime: Runtime) -> None:
        self._state = state
        self._inflight = inflight
        self._runtime = runtime
        self._order = QueueOrder()
        self._lines: dict[str, FairLine[_QueueEntry]] = {}  # by server id; never empty
        self._occupancy = Occupancy[_QueueEntry]()  # of all lines and the parked requests
        self._recounted_at = 0.0
        self._parked: deque[_QueueEntry] = deque()
        self._parked_since = 0.0
        # How long requests were parked. It is None once the servers have caught up.
        self._backlog_s: float | None = None
        self._is_scheduled = False  # `serve` will be called
        self._is_yielding = False  # free servers are left to other workers
        # The cells of shared memory are looked up by `configure`.
        self._cells: Cells
        self._result_cells: dict[str, int] = {}
        self._size_cell: int | None = None
        self._most_cell: int | None = None
        self._common_rank_cell: int | None = None
        self._stream_rank_cell: int | None = None
        self._parked_rank_cell: int | None = None
        self._lifo_cell: int | None = None
        self._server_cells = ServerCells("", {})

    def __len__(self) -> int:
        self.remove_cancelled()
        return sum(map(len, self._lines.values()))

    @property
    def _rule(self) -> Queue:
        """The settings. A pool without any has a queue only for streams and parked requests."""
        return self._state.pool.queue or Queue()

    @property
    def is_open(self) -> bool:
        """Whether requests may wait for a free slot."""
        return self._state.has_queue or self._backlog_s is not None

    @property
    def timeout_s(self) -> float:
        """How long a request may wait for a free slot.

        Servers that keep up with their load need up to ten seconds for the requests that were parked
        for ten seconds. Neither those nor the ones behind them should time out meanwhile.
        """
        return self._rule.timeout_s + (self._backlog_s or 0.0)

    @property
    def size(self) -> int:
        """The number of entries, including parked ones and those that have just stopped waiting."""
        return self._occupancy.total

    def remove_cancelled(self) -> None:
        """Remove the requests that no longer wait, for example because their client has left."""
        for name, line in tuple(self._lines.items()):
            line.remove_cancelled(self._now_us())
            self._update_rank(name)

    def _now_us(self) -> int:
        return int(self._runtime.clock() * MICROSECONDS)

    def configure(self, counters: Counters) -> None:
        for line in self._lines:  # a server that is removed keeps its cells, and may return
            self._publish_rank(line, 0)
        name = self._state.pool.name
        self._cells = counters.cells
        self._result_cells = {
            result: counters.index("gslb_http_queued_total", pool=name, result=result)
            for result in ("served", "timeout", "full")
        }
        self._size_cell = counters.own("gslb_http_queue_waiting", pool=name)
        self._most_cell = counters.own("gslb_http_queue_largest_client", pool=name)
        self._common_rank_cell = counters.own("gslb_http_queue_rank", pool=name)
        self._stream_rank_cell = counters.own("gslb_http_queue_stream_rank", pool=name)
        self._parked_rank_cell = counters.own("gslb_http_queue_parked_rank", pool=name)
        self._lifo_cell = counters.own("gslb_http_queue_lifo_age", pool=name)
        self._server_cells = ServerCells(name, counters.slots)
        for line in (_COMMON, _STREAMS, *self._lines):
            self._update_rank(line)
        self._publish()

    def _publish(self) -> None:
        """Show the other workers how many requests wait here, and whether their clients give up."""
        if self._size_cell is not None:
            self._inflight.set(self._size_cell, self.size)
        if self._most_cell is not None:
            self._inflight.set(self._most_cell, self._occupancy.most)
        if self._parked_rank_cell is not None:
            self._inflight.set(self._parked_rank_cell, self._parked_rank)
        if self._lifo_cell is not None:
            age_s = self._order.lifo_age_s(self._runtime.clock())
            self._inflight.set(self._lifo_cell, int(age_s * MICROSECONDS))

    def count(self, result: str) -> None:
        """Count a request by how its wait ended, or that the queue was full."""
        self._cells[self._result_cells[result]] += 1

    # The size

    def _room(self) -> int:
        """Return how many more requests fit into the queues of all workers. It may be negative."""
        others = self._inflight.sum_others(self._size_cell) if self._size_cell is not None else 0
        own_max = self._rule.size - others
        # Counting exactly takes long, and an overloaded worker refuses many requests.
        now = self._runtime.clock()
        if self.size >= own_max and now - self._recounted_at >= RECOUNT_S:
            self._recounted_at = now
            self.remove_cancelled()
        return own_max - self.size

    def _most_of_any_client(self) -> int:
        if self._most_cell is None:
            return self._occupancy.most
        self._publish()
        return self._inflight.highest(self._most_cell)

    def _admit(self, request: Waiter, parked: Parked | None) -> _QueueEntry | None:
        """Return an entry, unless the queue is full and the request's client would have the most."""
        client = request.client_key()
        entry = _QueueEntry(request, request.attempt, client, self._now_us(), parked)
        self._occupancy.discard_earlier(entry)
        room = self._room()
        if room <= 0:
            has_most = self._occupancy.of(client) + 1 >= self._most_of_any_client()
            # The second test bounds the queue while the worker that should shorten it hangs.
            if has_most or room <= -self._rule.size:
                self.count("full")
                return None
            self._serve_soon()
        self._occupancy.add(entry)
        self._publish()
        return entry

    def _evict_excess(self) -> None:
        """Refuse requests of the client that has the most, until the queue has its size again."""
        while self.size and self._room() < 0:
            most = self._most_of_any_client()
            if not self.size or self._occupancy.most < most:
                self._wake_worker_with(self._most_cell, most)
                return
            entry = self._occupancy.pop_from_largest()
            if entry.is_waiting:
                self.count("full")
                with entry.request.contained():
                    entry.request.evict_from_queue()

    # New requests

    def pick(
        self, key: bytes | int | None, now: float, tried: Collection[str] = ()
    ) -> Server | None:
        """Pick a server for a new request, or return None if earlier requests are waiting."""
        if self._has_earlier(_COMMON, now):
            return None
        server = self.pick_server(key, now, tried)
        if server is not None and self._state.pool.sticky and self._has_earlier(server.id, now):
            return None
        return server

    def is_taken(self, server_id: str) -> bool:
        """Whether the server of a session is full, or earlier requests are waiting for it."""
        now = self._runtime.clock()
        return (
            self._state.full(server_id)
            or self._has_earlier(server_id, now)
            or self._has_earlier(_COMMON, now)
        )

    def _has_earlier(self, name: str, now: float) -> bool:
        """Whether a line of any worker has requests that a new one must not pass."""
        if name in self._lines and self._update_rank(name):
            return True
        return 0 < self._rank_elsewhere(name) < now * MICROSECONDS - ORDER_US

    def add(self, request: QueuedRequest, server: Server | None = None) -> bool:
        """Add a request with its current `attempt`; False if the queue is full.

        `server` is that of its sticky session, if it has one.
        """
        return self._add_to(_COMMON if server is None else server.id, request)

    def _add_to(self, name: str, request: Waiter, parked: Parked | None = None) -> bool:
        entry = self._admit(request, parked)
        if entry is None:
            return False
        if not self._update_rank(name):
            self._lines[name] = FairLine(self._occupancy.discard)
            # Another worker may have freed a server just before it could see this request.
            self._serve_soon()
        self._lines[name].add(entry)
        self._update_rank(name)
        return True

    # Streams that wait for others to end

    @property
    def has_streams(self) -> bool:
        """Whether streams wait in any worker, which a new one must not pass."""
        return self._has_earlier(_STREAMS, self._runtime.clock())

    def add_stream(self, parked: Parked) -> bool:
        """Add a stream; False if the queue is full."""
        return self._add_to(_STREAMS, parked.request, parked)

    def stream_ended(self) -> None:
        if _STREAMS in self._lines:
            self._serve_soon()
        else:
            self._wake_next_worker(_STREAMS)

    def _resume_stream(self, entry: _QueueEntry, rank: int) -> bool:
        assert entry.parked is not None
        if not entry.parked.may_resume() or self._yields(_STREAMS, rank):
            return False
        self._served(_STREAMS, entry)
        with entry.request.contained():
            entry.parked.resume()
        return True

    # Requests that wait for a primary

    @property
    def has_parked(self) -> bool:
        return bool(self._parked)

    @property
    def has_room(self) -> bool:
        return self._room() > 0

    def park(self, parked: Parked) -> bool:
        """Add a request that waits for a primary; False if the queue is full."""
        entry = self._admit(parked.request, parked)
        if entry is None:
            return False
        if not self._parked:
            self._parked_since = self._runtime.clock()
        self._parked.append(entry)
        self._publish()
        return True

    @property
    def _parked_rank(self) -> int:
        return self._parked[0].queued_us if self._parked else 0

    def wake_earlier_parked(self) -> bool:
        """Wake the worker whose parked request is the oldest, unless that is ours. Return whether so."""
        cell = self._parked_rank_cell
        rank = self._inflight.least_other(cell) if cell is not None else 0
        if not rank or 0 < self._parked_rank <= rank:
            return False
        self._wake_worker_with(cell, rank)
        return True

    def resume_parked(self, *, all_of_them: bool = False) -> int:
        """Resume the parked requests that may go on, oldest first. Return their number."""
        resumed = 0
        for _ in range(len(self._parked)):
            entry = self._parked.popleft()
            parked = entry.parked
            assert parked is not None
            if not entry.is_waiting:
                self._occupancy.discard(entry)
                continue
            with parked.request.contained():
                if all_of_them or parked.may_resume():
                    self._occupancy.discard(entry)
                    resumed += 1
                    parked_s = self._runtime.clock() - self._parked_since
                    self._backlog_s = max(self._backlog_s or 0.0, parked_s)
                    parked.resume()
                    continue
            self._parked.append(entry)  # also after an exception, so that the next call discards it
        if not self._lines:
            self._backlog_s = None
        self._publish()
        return resumed

    # The order

    def client_waits(self, network: int) -> None:
        """See `QueueOrder.queued`."""
        self._order.queued(network, self._runtime.clock())

    def client_gave_up(self, network: int, waited_s: float) -> None:
        """See `QueueOrder.gave_up`."""
        now = self._runtime.clock()
        name = self._state.pool.name
        was_lifo = self._lifo_age_us() > 0
        self._order.gave_up(network, waited_s, now)
        self._publish()
        if not was_lifo and self._order.lifo_age_s(now) and not is_repeat("lifo", name):
            log.warning(
                "pool %s: serving the newest queued requests first",
                name,
                extra={"reason": f"requests are abandoned or time out after {waited_s:.1f} s"},
            )

    def _lifo_age_us(self) -> int:
        """Return the highest `QueueOrder.lifo_age_s` of all workers, so that they agree."""
        return self._inflight.highest(self._lifo_cell) if self._lifo_cell is not None else 0

    def _update_rank(self, name: str) -> int:
        """Publish and return the rank of a line."""
        turn = self._next_turn(name)
        return 0 if turn is None else turn.rank

    def _next_turn(self, name: str) -> NextEntry[_QueueEntry] | None:
        """Find the next request of a line, and publish its rank."""
        line = self._lines.get(name)
        turn = None if line is None else line.next(self._now_us(), self._lifo_age_us())
        if turn is None:
            self._lines.pop(name, None)
        self._publish_rank(name, 0 if turn is None else turn.rank)
        return turn

    def _publish_rank(self, name: str, rank: int) -> None:
        if (cell := self._rank_cell(name)) is not None:
            self._inflight.set(cell, rank)

    def _rank_cell(self, name: str) -> int | None:
        if name == _COMMON:
            return self._common_rank_cell
        if name == _STREAMS:
            return self._stream_rank_cell
        first = self._server_cells[name]
        return first + QUEUE_RANK if first else None

    def _rank_elsewhere(self, name: str) -> int:
        """Return the lowest rank of a line in the other workers; 0 if no request waits there."""
        # Each request asks twice for the common line, so save the call.
        cell = self._common_rank_cell if name == _COMMON else self._rank_cell(name)
        return self._inflight.least_other(cell) if cell is not None else 0

    # Free servers

    def ended(self, server: Server) -> None:
        """End a request to `server`. The next request in a queue may get its slot."""
        self._state.ended(server)
        if self._state.pool.sticky:
            self._wake_next_worker(server.id)
        if self._lines or self._rank_elsewhere(_COMMON):
            self._serve_soon()  # not at once: the request that ended is still being finished

    def slot_released(self, server: Server) -> None:
        """Like `ended`, for a stream that goes on without its slot."""
        self._wake_next_worker(server.id)
        self._serve_soon()

    def _serve_soon(self) -> None:
        if not self._is_scheduled:
            self._is_scheduled = True
            self._runtime.loop.call_soon(self.serve)

    def serve(self, *, in_order: bool = True) -> None:
        """Send waiting requests to servers with free slots, and wake workers with lower ranks.

        Args:
            in_order: Leave the servers to the workers whose ranks are lower.
        """
        names = {name for name in self._lines if not self._is_blocked(name)}
        if self._is_scheduled:
            names.add(_COMMON)
        self._is_scheduled = False

        turns = sorted((self._update_rank(name), name) for name in names)
        while turns:
            _, name = heapq.heappop(turns)
            if self._serve_next(name, in_order=in_order):
                heapq.heappush(turns, (self._update_rank(name), name))
        self._evict_excess()
        self._publish()

        # Pass on the slots that may be left. A wake-up serves all pools, so one without a reason
        # would make two workers wake each other forever.
        for name in names - self._lines.keys():
            self._wake_next_worker(name)

    def _is_blocked(self, name: str) -> bool:
        """Whether the server of a line is full. Most are, and this is faster than ranking them."""
        return self._state.full(name) and self._state.awaited_server(name) is not None

    def _serve_next(self, name: str, *, in_order: bool) -> bool:
        """End the wait of the next request of a line. Return False if there is none, or it stays."""
        turn = self._next_turn(name)
        if turn is None:
            return False
        rank = turn.rank if in_order else 0
        if name == _STREAMS:
            return self._resume_stream(turn.entry, rank)
        request = cast("QueuedRequest", turn.entry.request)
        with request.contained():
            own = self._state.awaited_server(name)
            if own is None and not self._state.usable_servers:
                request.leave_queue(None)
                return True
            server = self._server_for(request, own, rank)
            if server is None:
                return False
            self._served(name, turn.entry)
            self.served_at = self._runtime.clock()
            request.leave_queue(server)
        return True

    def _served(self, name: str, entry: _QueueEntry) -> None:
        self._lines[name].served(entry.client, self._now_us())
        self._occupancy.discard(entry)
        self.count("served")

    def _server_for(self, request: QueuedRequest, own: Server | None, rank: int) -> Server | None:
        """Return a free server that no lower rank waits for. A session takes only its `own`."""
        if own is not None:
            is_full = self._state.full(own.id)
            waits = is_full or self._yields(_COMMON, rank) or self._yields(own.id, rank)
            return None if waits else own
        if self._is_behind(_COMMON, rank):
            if self._state.has_free_slot:
                self._yields(_COMMON, rank)
            return None

        now = self._runtime.clock()
        taken: set[str] = set()
        server = request.successor() or self.pick_server(request.key, now)
        while server is not None and self._yields(server.id, rank):
            taken.add(server.id)
            server = self.pick_server(request.key, now, taken)
        return server

    def _is_behind(self, name: str, rank: int) -> bool:
        return 0 < self._rank_elsewhere(name) < rank - ORDER_US

    def _yields(self, name: str, rank: int) -> bool:
        """Leave free servers to another worker, if its line has a lower rank. Return whether it has.

        Those that are still free after YIELD_S are taken back.
        """
        if not self._is_behind(name, rank):
            return False
        self._wake_next_worker(name)
        if not self._is_yielding:
            self._is_yielding = True
            self._runtime.loop.call_later(YIELD_S, self._stop_yielding)
        return True

    def _stop_yielding(self) -> None:
        self._is_yielding = False
        self.serve(in_order=False)

    def _wake_next_worker(self, name: str) -> None:
        """Wake the other worker whose line has the lowest rank, if there is one."""
        self._wake_worker_with(self._rank_cell(name), self._rank_elsewhere(name))

    def _wake_worker_with(self, cell: int | None, value: int) -> None:
        if value and cell is not None:
            worker = self._inflight.find_other(cell, value)
            if worker is not None:
                self._runtime.wake(worker)
