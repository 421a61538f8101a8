"""Keeps the turns of a worker's event loop short when it has more work than CPU time.

A turn is one iteration of the event loop.

An event loop handles every ready socket in each turn. With 5,000 busy clients, a turn takes half a
second, and a health probe, which needs six turns, would time out although the node is healthy. So
expensive work waits in run queues, and each queue gets a few milliseconds of each turn. Overload
then shows as a longer wait in these queues, while timers, the heartbeat and probes stay prompt.
"""

import asyncio
import math
import time
from collections import deque
from collections.abc import Callable
from functools import partial

from gslb.common.tasks import Contained, NodeLocal

SLICE_S = 0.004  # the time that one queue gets in a turn
# See HandshakeQueue.
BURST_S = 0.5
BURST_SHARE = 1 / 8
# A cheap task, such as resuming a socket, causes more work later in the turn. So their number is
# limited, too, and is lower after a turn that was longer than TURN_S.
TASKS_PER_TURN_MAX = 128
TASKS_PER_TURN_MIN = 16
TURN_S = 0.01
# Starting a connect is cheap, but the rest of it costs several times as much as a request.
CONNECTS_PER_TURN_MAX = 32
OVERLOADED_S = 30.0  # after such a wait, work is refused; many clients give up by then
LARGE_READ_BYTES = 8_192  # thousands of such reads in one turn would take seconds
TRANSFERS_S = 0.1  # see TurnWatch
# TurnWatch reads the clock once in this many large reads. Doing so after each costs 4 % of the CPU.
READS_PER_CHECK = 16
# See WriteBatch. More messages would gain little, and delay the first one.
BATCH_MESSAGES_MAX = 64
BATCH_MESSAGE_BYTES_MAX = 8_192  # far below any transport's limit for `pause_writing`

Task = Callable[[], None]


class RunQueue:
    """Runs tasks in order, a few in each turn of the event loop.

    A connection has at most one task of a kind here, so the limit on connections also limits the
    queue.

    Args:
        per_turn_max: The number of tasks in a turn, while turns are short.
        runs_new_tasks: Whether a task that another task submits may run in the same turn.
    """

    __slots__ = ("_is_scheduled", "_per_turn_max", "_runs_new_tasks", "_scheduled_at", "_tasks")

    def __init__(
        self, per_turn_max: int = TASKS_PER_TURN_MAX, *, runs_new_tasks: bool = False
    ) -> None:
        self._per_turn_max = per_turn_max
        self._runs_new_tasks = runs_new_tasks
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
        """Run `task` in the next turn, or later if others are waiting."""
        now = time.monotonic()
        self._tasks.append((now, task))
        if not self._is_scheduled:
            self._schedule(now)

    def run_all(self) -> None:
        """Run the waiting tasks now, without the limits of a turn."""
        with Contained("a task of a run queue"):
            for _ in range(len(self._tasks)):
                _, task = self._tasks.popleft()
                task()

    def _schedule(self, now: float) -> None:
        self._is_scheduled = True
        self._scheduled_at = now
        asyncio.get_running_loop().call_soon(self._run)

    def _slice_s(self, now: float) -> float:
        return SLICE_S

    def _run(self) -> None:
        """Run tasks until this turn's limit on their number or their time is reached."""
        tasks = self._tasks
        now = time.monotonic()
        turn_s = max(now - self._scheduled_at, TURN_S)
        count = max(TASKS_PER_TURN_MIN, int(self._per_turn_max * TURN_S / turn_s))
        if not self._runs_new_tasks:
            count = min(count, len(tasks))
        ends_at = now + self._slice_s(now)
        with Contained("a task of a run queue"):
            for _ in range(count):
                _, task = tasks.popleft()
                task()
                if not tasks or time.monotonic() > ends_at:
                    break
        self._is_scheduled = False
        if tasks:
            self._schedule(time.monotonic())


class HandshakeQueue(RunQueue):
    """A RunQueue that lets open connections be served between its tasks.

    A request needs two turns, and would wait for a whole slice of handshakes in each. So this queue
    gets only BURST_SHARE of the time that the rest of the turn took, and at least one task. The share
    is small because each new connection brings a request, which prolongs the next turn.

    The additional turns cost CPU time. If the queue isn't empty after BURST_S, as when all clients
    of another region arrive, throughput matters more, and it gets whole slices.
    """

    __slots__ = ("_burst_ends_at",)

    def __init__(self) -> None:
        super().__init__(runs_new_tasks=True)
        self._burst_ends_at = 0.0

    def submit(self, task: Task) -> None:
        if not self._is_scheduled:
            self._burst_ends_at = time.monotonic() + BURST_S
        super().submit(task)

    def _slice_s(self, now: float) -> float:
        if now > self._burst_ends_at:
            return SLICE_S
        return min(SLICE_S, (now - self._scheduled_at) * BURST_SHARE)


class FairQueue:
    """A HandshakeQueue in which clients take turns: each delays another by at most one task."""

    __slots__ = ("_of_client", "queue")

    def __init__(self) -> None:
        self.queue = HandshakeQueue()  # has one task for each client that waits
        self._of_client: dict[bytes, deque[tuple[float, Task]]] = {}

    def delay_s(self, client: bytes) -> float:
        """Return how long the oldest task of this client has waited."""
        tasks = self._of_client.get(client)
        return time.monotonic() - tasks[0][0] if tasks else 0.0

    def submit(self, client: bytes, task: Task) -> None:
        """Queue a task. If `client` is b"", it is unknown, and the task gets its own turn."""
        if not client:
            self.queue.submit(task)
            return
        if client not in self._of_client:
            self._of_client[client] = deque()
            self.queue.submit(partial(self._run_next, client))
        self._of_client[client].append((time.monotonic(), task))

    def _run_next(self, client: bytes) -> None:
        tasks = self._of_client[client]
        _, task = tasks.popleft()
        if tasks:
            self.queue.submit(partial(self._run_next, client))
        else:
            del self._of_client[client]
        task()


class TurnWatch:
    """Detects, during a turn, that it spends too much time on transfers.

    Thousands of sockets can become readable at the same moment, and the event loop reads all of
    them in one turn.

    Args:
        on_overrun: Called at most once in a turn, TRANSFERS_S after the first check in that turn.
    """

    __slots__ = ("_ends_at", "_on_overrun", "_reads")

    def __init__(self, on_overrun: Task) -> None:
        self._on_overrun = on_overrun
        self._ends_at = 0.0  # 0: this turn has had no check
        self._reads = 0

    def note_large_read(self) -> None:
        """Count a read of more than LARGE_READ_BYTES, and now and then check the time."""
        self._reads += 1
        if self._reads % READS_PER_CHECK:
            return
        now = time.monotonic()
        if not self._ends_at:
            self._ends_at = now + TRANSFERS_S
            asyncio.get_running_loop().call_soon(self._reset)
        elif now > self._ends_at:
            self._ends_at = math.inf
            self._on_overrun()

    def _reset(self) -> None:
        self._ends_at = 0.0


class WriteBatch:
    """Sends the small messages of a turn together, at its end.

    A send runs so much of the kernel that the interpreter's code and data leave the CPU's caches,
    so it is cheaper to handle all requests first. The first message of a turn is sent at once,
    because it is the only one while a worker has little to do. This is no RunQueue, which would
    hold finished work back for several turns, just when memory and time are short.

    Whoever uses `write` must call `flush` before writing to that transport in another way, and
    before closing it.
    """

    __slots__ = ("_is_scheduled", "_messages")

    def __init__(self) -> None:
        self._is_scheduled = False
        self._messages: dict[asyncio.Transport, bytes] = {}

    def write(self, transport: asyncio.Transport, data: bytes) -> None:
        """Write `data` now or at the end of this turn."""
        if not self._is_scheduled:
            transport.write(data)
            self._is_scheduled = True
            asyncio.get_running_loop().call_soon(self._end_turn)
        elif (
            transport in self._messages
            # If the write may cause `pause_writing`, the writer must know before it goes on.
            or len(data) > BATCH_MESSAGE_BYTES_MAX
            or transport.get_write_buffer_size()
        ):
            self.flush(transport)
            transport.write(data)
        else:
            self._messages[transport] = data
            if len(self._messages) >= BATCH_MESSAGES_MAX:
                self.flush_all()

    def flush(self, transport: asyncio.Transport) -> None:
        """Write the message that waits for this transport, if there is one."""
        data = self._messages.pop(transport, None)
        if data is not None and not transport.is_closing():
            transport.write(data)

    def _end_turn(self) -> None:
        self._is_scheduled = False
        self.flush_all()

    def flush_all(self) -> None:
        """Write all messages that wait."""
        while self._messages:  # after an error, go on with the others
            with Contained("a write of the batch"):
                take = self._messages.pop
                for transport in tuple(self._messages):  # this is `flush`, without a call for each
                    if (data := take(transport, None)) and not transport.is_closing():
                        transport.write(data)


class Scheduler:
    """The run queues of one node in one event loop.

    Each kind of work has its own queue, so that a burst of one kind doesn't stall the others.

    Attributes:
        probes: All work for the cluster's health probes. This is their reserve of CPU time.
        client_hellos: The first step of TLS handshakes with clients.
        client_handshakes: Their later steps, which must not wait behind all clients that have
            arrived in the meantime.
        connects: New connections to servers, with the first step of their TLS handshake.
        server_handshakes: The later steps of these handshakes.
        requests: New requests, while the worker is congested.
        transfers: Connections that have more data to read, or another request to send.
        write_batch: The small messages that wait for the end of this turn.
    """

    __slots__ = (
        "client_handshakes",
        "client_hellos",
        "connects",
        "probes",
        "requests",
        "server_handshakes",
        "transfers",
        "write_batch",
    )

    def __init__(self) -> None:
        self.probes = RunQueue()
        self.client_hellos = FairQueue()
        self.client_handshakes = FairQueue()
        self.connects = RunQueue(CONNECTS_PER_TURN_MAX)
        self.server_handshakes = RunQueue()
        self.requests = RunQueue()
        self.transfers = RunQueue()
        self.write_batch = WriteBatch()


_scheduler = NodeLocal(Scheduler)


def get_scheduler() -> Scheduler:
    """Return the Scheduler of the current node in the running event loop."""
    return _scheduler.get()
