"""A worker process: receives Plans and Statuses from control, and serves traffic with them.

It continues to serve while control is down, and requests a full copy of the Status if it has missed
a change. It writes its heartbeat to the scoreboard, and on TERM it drains for a limited time.
"""

import asyncio
import gc
import logging
import math
import os
import signal
import socket
import time
from collections.abc import Callable, Mapping, MutableMapping
from dataclasses import dataclass, field, replace
from functools import partial

import uvloop

from gslb.common.linux import keep_freed_memory
from gslb.common.tasks import keep_running, run_once, watch
from gslb.common.text import counted
from gslb.errors import GslbError
from gslb.model import Plan, Status, World
from gslb.model.dnssec import StaticSignatures
from gslb.node.worker.client_limits import raise_descriptor_limit
from gslb.node.worker.data_plane import DataPlane, Send
from gslb.node.worker.status_follower import StatusFollower
from gslb.node.worker.steps import in_steps
from gslb.runtime.context import NodeContext
from gslb.runtime.link import Link, report_failures, request_link, unpack, watch_channel
from gslb.runtime.messages import (
    BULK,
    FoundSessions,
    FullStatus,
    Hello,
    Message,
    NewPlan,
    NewSignatures,
    PauseProgress,
    StatusChange,
    apply,
)
from gslb.runtime.old_worker_table import BEATS, CONNECTIONS, ENDS_MS, OldWorkerTable
from gslb.runtime.plan_encoding import decode_plan
from gslb.runtime.process_usage import watch_descriptors
from gslb.runtime.sealed_memory import SealedMemory
from gslb.runtime.shared_memory import (
    DNS,
    HTTP,
    PLAN_GENERATION,
    READY,
    STATUS_NUMBER,
    Row,
)
lazy from gslb.node.worker import dns_plane, frontdoor_plane, region_plane

BEAT_INTERVAL_S = 0.25
DRAIN_GRACE_S = 10.0
FOLLOW_INTERVAL_S = 0.05  # how often an old worker looks for a new Status
# The time to drain for a worker that gets SIGUSR2, but has no row in the OldWorkerTable, which
# would hold its deadline.
HANDOVER_GRACE_S = 60.0
GC_THRESHOLD = 100_000
# At most this many messages from control may wait in the inbox.
MESSAGES_MAX = 1024

log = logging.getLogger("gslb.worker")


@dataclass(frozen=True, slots=True)
class WorkerState:
    """The latest Plan and Status that control has sent.

    Attributes:
        plan: The Plan; None until the first one arrives.
        status: The Status; None until the first one arrives.
        number: The sequence number of the Status, which reveals a missed change.
        signatures: See `World.signatures`.
    """

    plan: Plan | None = None
    status: Status | None = None
    number: int = -1
    signatures: Mapping[str, StaticSignatures] = field(default_factory=dict)


class Worker:
    """Connects a data plane to control, and manages its life cycle.

    Create it in a running event loop and await `start`. Call `connect` for each link to control.
    The data plane begins to serve once both a Plan and a Status have arrived. To shut down, call
    `stop` and await `stopped`.
    """

    def __init__(
        self,
        context: NodeContext,
        index: int,
        row: Row,
        request_link: Callable[[], None] = lambda: None,
    ) -> None:
        """`request_link` requests a new link to control from the supervisor."""
        self._row = row
        self._request_link = request_link

        self._state = WorkerState()
        self._link: Link | None = None
        self._inbox: asyncio.Queue[Message] = asyncio.Queue(MESSAGES_MAX)
        # The memory files that were inherited at the start. Control needn't send them again.
        self._initial_files: frozenset[int] = frozenset()
        self._has_missed_message = False

        self._drained = asyncio.Event()
        self._is_draining = False
        # This lock keeps a drain from beginning while the World is only half replaced.
        self._swap_lock = asyncio.Lock()
        self._stop_at = math.inf
        # This worker's row in the table of old workers, after a restart in place.
        self._old_worker_row: memoryview | None = None
        self._follower: StatusFollower | None = None
        self._tasks: list[asyncio.Task[None]] = []

        self.plane = _create_plane(context, index, row, self.send)

    async def start(self, published: MutableMapping[str, SealedMemory] | None = None) -> None:
        """Start the heartbeat and the inbox.

        Args:
            published: Control's latest messages, by kind. It is emptied.
        """
        published = {} if published is None else published
        # The Status comes last, because the worker begins to serve with it.
        for kind in (*BULK, FullStatus):
            if kind.__name__ in published:
                file = published[kind.__name__]
                self._initial_files |= {file.number}
                self._receive(unpack(file))
        published.clear()

        self._tasks = [
            keep_running("the heartbeat", self._send_heartbeats),
            keep_running("messages from control", self._process_inbox),
        ]

    def connect(self, sock: socket.socket) -> None:
        """Use a new link to control, and close the old one."""
        if self._link is not None:
            self._link.close()
        self._link = Link(sock, self._receive, self._link_lost)
        self._link.send(Hello(self._initial_files))
        self._initial_files = frozenset()
        self.plane.linked()

    async def stopped(self) -> None:
        """Wait until the worker has drained."""
        await self._drained.wait()
        for task in self._tasks:
            task.cancel()

    def stop(self, grace_s: float = DRAIN_GRACE_S, *, handover: bool = False) -> None:
        """Drain within `grace_s`, and then stop. Of several calls, the earliest deadline applies.

        With `handover`, a new process of this node has taken over, so the region doesn't report
        that it drains.
        """
        self._stop_at = min(self._stop_at, time.monotonic() + grace_s)

        # Start the drain only once. The inbox keeps running, so messages are still handled.
        if not self._is_draining:
            self._is_draining = True
            run_once("the drain", self._drain(handover))

    def hand_over(self, table: OldWorkerTable) -> None:
        """Drain after a restart in place, because the new program has taken over.

        Args:
            table: Has this worker's deadline, and its Status from now on.
        """
        row = self._old_worker_row = table.row(os.getpid())
        self.stop(HANDOVER_GRACE_S if row is None else math.inf, handover=True)

        plan, status = self._state.plan, self._state.status
        if row is None or plan is None or plan.balancer is None or status is None:
            return
        pools = plan.balancer.pools.values()
        self._follower = StatusFollower(table, os.getpid(), pools, status, time.monotonic())
        self._tasks.append(keep_running("the Status after a restart", self._follow_status))

    async def _follow_status(self) -> None:
        while self._follower is not None:
            self._follower.internal_connections = self.plane.internal_connections
            if status := self._follower.poll(time.monotonic()):
                self._receive(FullStatus(self._state.number, status))
            await asyncio.sleep(FOLLOW_INTERVAL_S)

    # Messages

    def send(self, message: Message) -> bool:
        """Send a message to control.

        Returns:
            False if the link is down or full, which senders tolerate.
        """
        if self._follower is not None and isinstance(message, PauseProgress):
            self._follower.record(message)
            return True
        return self._link is not None and self._link.send(message)

    def _link_lost(self) -> None:
        """Request a new link. Until it arrives, the worker uses the last Plan and Status."""
        self._link = None
        self._request_link()

    def _receive(self, message: Message) -> None:
        """Queue a message from control.

        If the inbox is full, the message is dropped. Control is then asked to send everything
        again, once the inbox is empty.
        """
        # A request waits only a moment for this answer, so it must overtake a Plan that is being prepared.
        if isinstance(message, FoundSessions) and self._swap_lock.locked():
            self.plane.take(message)
            return
        try:
            self._inbox.put_nowait(message)
        except asyncio.QueueFull:
            self._has_missed_message = True

    async def _process_inbox(self) -> None:
        """Handle the messages one at a time, so that a World is replaced whole or not at all."""
        while True:
            message = await self._inbox.get()
            try:
                async with self._swap_lock:
                    await self._handle_message(message)
            except (GslbError, OSError, ValueError) as error:
                # A ValueError means that a zone can't be served.
                log.error("%s can't use a %s: %s", self._row.title, type(message).__name__, error)

            # Ask control for everything again as soon as there is room for it.
            if self._has_missed_message and self._inbox.empty() and self._link is not None:
                self._has_missed_message = not self._link.send(Hello())

    async def _handle_message(self, message: Message) -> None:
        """Handle one message. Once there are a Plan and a Status, pass them to the data plane."""
        state = self._state
        if isinstance(message, NewPlan):
            # An older Plan never replaces a newer one.
            if state.plan is not None and message.generation <= state.plan.generation:
                return
            plan = await in_steps(decode_plan(message))
            await in_steps(self.plane.prepare(plan))
            new_state = replace(state, plan=plan)
        elif isinstance(message, NewSignatures):
            new_state = replace(state, signatures=message.signatures)
        elif isinstance(message, FullStatus):
            new_state = replace(state, status=message.status, number=message.number)
        elif isinstance(message, StatusChange):
            # A change applies only to the Status that directly precedes it.
            if state.status is None or message.number != state.number + 1:
                self._has_missed_message = True
                return
            new_state = replace(state, status=apply(state.status, message), number=message.number)
        else:
            self.plane.take(message)
            return

        # Serving can't begin until both a Plan and a Status have arrived, nor after a stop.
        is_too_late = self._is_draining and not self._row.header[READY]
        if new_state.plan is None or new_state.status is None or is_too_late:
            self._state = new_state
            return

        # Store a new Status at once. Store a new Plan only after the swap has succeeded, because
        # otherwise every later Status would fail on it, too.
        if new_state.plan is state.plan:
            self._state = new_state
        world = World(new_state.plan, new_state.status, new_state.signatures)
        await self.plane.swap(world)
        self._state = new_state

        # Tell control and the supervisor what this worker serves now.
        header = self._row.header
        header[PLAN_GENERATION] = new_state.plan.generation
        header[STATUS_NUMBER] = new_state.number

        # Exclude the objects that were created during startup from later garbage collections.
        if not header[READY]:
            gc.collect()
            gc.freeze()
            header[READY] = 1

    # Life cycle

    async def _send_heartbeats(self) -> None:
        """Write the heartbeat. If the event loop stalls, the supervisor replaces this process."""
        while True:
            self._row.beat()
            await asyncio.sleep(BEAT_INTERVAL_S)

    async def _drain(self, handover: bool) -> None:
        """Stop accepting, wait for open connections, and close the rest at the deadline.

        The deadline may be brought forward meanwhile.
        """
        announced_at = math.inf
        try:
            while True:
                # After a restart in place, report progress in the table, and read the deadline
                # there.
                if self._old_worker_row is not None:
                    self._old_worker_row[CONNECTIONS] = self.plane.active
                    self._old_worker_row[BEATS] += 1
                    self._stop_at = min(self._stop_at, self._old_worker_row[ENDS_MS] / 1000)

                # Tell the data plane about the deadline at first, and whenever it gets earlier.
                if self._stop_at < announced_at:
                    announced_at = self._stop_at
                    async with self._swap_lock:
                        self.plane.drain(announced_at - time.monotonic(), handover=handover)

                # Wait first: a connection that was just accepted counts only from the next turn.
                await asyncio.sleep(0.05)
                if not self.plane.active or time.monotonic() >= announced_at:
                    break
            if remaining := self.plane.active:
                log.warning(
                    "%s closes %s at the end of its grace period",
                    self._row.title,
                    counted(remaining, "open connection"),
                )
            self.plane.close()
        finally:
            self._drained.set()


def _create_plane(context: NodeContext, index: int, row: Row, send: Send) -> DataPlane:
    """Create the data plane. A node imports only the planes that it needs: see preload.py."""
    if row.serves == DNS:
        return dns_plane.DnsPlane(context, index, row, send)
    if row.serves == HTTP:
        return frontdoor_plane.FrontDoorPlane(context, index, row, send)
    return region_plane.RegionPlane(context, index, row, send)


async def _main(context: NodeContext, index: int, channel: socket.socket) -> int:
    row = context.scoreboard.rows[index + 1]
    worker = Worker(context, index, row, partial(request_link, channel))
    await worker.start(context.published)

    def on_supervisor_packet(kind: bytes, sockets: list[socket.socket]) -> None:
        if kind == b"dns":
            worker.plane.listen(*sockets)
        else:
            worker.connect(*sockets)

    watch_channel(channel, on_supervisor_packet)
    keep_running("the report of failures", partial(report_failures, worker.send))
    keep_running("descriptors", watch_descriptors)

    loop = asyncio.get_running_loop()
    watch(loop)
    loop.add_signal_handler(signal.SIGTERM, worker.stop)
    loop.add_signal_handler(signal.SIGUSR2, worker.hand_over, context.scoreboard.old_workers)

    await worker.stopped()
    return 0


def run_worker(context: NodeContext, index: int, channel: socket.socket) -> int:
    """Run a worker in the forked process, and return its exit code."""
    gc.set_threshold(GC_THRESHOLD, 50, 100)
    gc.enable()
    raise_descriptor_limit()
    keep_freed_memory()
    with asyncio.Runner(loop_factory=uvloop.new_event_loop) as runner:
        return runner.run(_main(context, index, channel))
