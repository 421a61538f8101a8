"""The control process of a node.

Control does all the work that may block, so that no query or request has to wait for it.

This module starts and stops it. components.py lists its components, and evaluator.py turns their
evidence into the Status for the workers.
"""

import asyncio
import contextlib
import gc
import pickle
import signal
import socket
from collections.abc import Sequence

from gslb.common.events import STOPPING, Event
from gslb.common.linux import release_freed_memory
from gslb.common.tasks import Contained, keep_running, run_once, watch
from gslb.control.health.prober_process import RemoteProber
from gslb.errors import ConfigError
from gslb.node.admin_addresses import AdminAddresses
from gslb.node.components import Components
from gslb.node.evaluator import StatusEvaluator
from gslb.runtime.coalesced_call import CoalescedCall
from gslb.runtime.context import NodeContext
from gslb.runtime.event_loop import EventLoop
from gslb.runtime.link import watch_channel
from gslb.runtime.plan_encoding import encode_plan
from gslb.runtime.process_usage import watch_descriptors
from gslb.runtime.publisher import Publisher
from gslb.runtime.shared_memory import PROBER
from gslb.store.write_queue import WriteQueue

# Closed admin connections leave reference cycles. Collecting the middle generation early keeps each
# pause short.
GC_THRESHOLDS = (10_000, 1, 500)


class Control:
    """Starts, connects and stops the components of one node's control plane.

    Await `start`, and then `stopped`, which returns after `stop` was called and all components have
    shut down. Create and use the object in a running event loop, while the node is active: see
    `NodeOptions.activate`.

    Args:
        context: The identity and the shared resources of the node.
        restarts: How often control has been replaced.
    """

    def __init__(self, context: NodeContext, restarts: int) -> None:
        self.context = context
        context.directory.save_in_background(WriteQueue)
        self.publisher = Publisher()
        self.components = Components(context, self.publisher, restarts)
        self.evaluator = StatusEvaluator(context, self.publisher, self.components)
        self.evaluator.restore_servers(is_recent=bool(restarts or context.old_workers))
        self._admin = AdminAddresses(context, self.components.reloads, self.components.certificates)
        self._evaluate_soon = CoalescedCall(self.evaluator.evaluate)
        self._tasks: list[asyncio.Task[None]] = []
        self._stopping = asyncio.Event()

    async def start(self) -> None:
        """Start all components and the admin API. Workers serve once they have a Status."""
        components = self.components
        for component in components.all:
            with Contained(f"the start of {type(component).__name__}"):
                await component.prepare()
        self.evaluator.apply_weights()

        # The signals are connected only now, so that the components get only the last of the Plans
        # that were built during `prepare`.
        components.plan_changed.connect(self._apply_plan)
        components.evidence_changed.connect(self.evaluator.evaluate)
        components.view_changed.connect(self._evaluate_soon.request)
        self.context.directory.write_ended.connect(self._on_write_ended)
        self._apply_plan()
        self.evaluator.restore_claims()
        self.evaluator.restore_last_good()

        self._tasks = [
            keep_running("the evaluation", self.evaluator.run),
            keep_running("descriptors", watch_descriptors),
        ]
        for component in components.all:
            self._tasks.append(keep_running(type(component).__name__, component.run))
        routes = [component.add_routes for component in components.all]
        await self._admin.start(routes)
        if components.reloads.has_missed_reload():
            self.on_sighup()

    def stop(self, *, handover: bool = False) -> None:
        """Begin to stop control, after the workers have stopped.

        Args:
            handover: A new control process takes over, and the old workers still serve.
        """
        self.components.store.farewell = not handover
        self.components.reloads.is_leaving = not handover
        if not handover:
            self.components.presence.leave()
        self._stopping.set()

    async def stopped(self) -> None:
        """Wait for `stop`, and then close all components."""
        await self._stopping.wait()
        for task in self._tasks:
            task.cancel()
        self._evaluate_soon.cancel()
        self.evaluator.save_servers()
        await self._admin.close()
        for component in self.components.all:
            with Contained(f"the end of {type(component).__name__}"):
                await component.stop()
        self.publisher.close()
        await self.context.directory.flush()

    def _on_write_ended(self, name: str) -> None:
        """Publish a new leader or primary as soon as it is saved."""
        if name in {"leaders", "server-states"} and not self._stopping.is_set():
            self._evaluate_soon.request()

    def on_sighup(self) -> None:
        """Handle SIGHUP by starting a reload in the background. A refusal is only logged."""

        async def reload() -> None:
            with contextlib.suppress(ConfigError):
                await self.components.reloads.reload()

        run_once("a reload", reload())

    def on_supervisor_packet(self, packet: bytes, sockets: Sequence[socket.socket]) -> None:
        """Handle a packet from the supervisor.

        With a socket attached, the packet is the slot of a worker or the prober, and the socket is
        a new link to that process. Otherwise the packet is a pickled Event.
        """
        if sockets:
            self._connect(int(packet), *sockets)
            return
        event: Event = pickle.loads(packet)  # noqa: S301 - the supervisor is this program, too
        self.context.events.append(event)
        if event.kind == "node" and event.state == STOPPING:
            self.components.presence.leave(event.author)

    def _connect(self, slot: int, sock: socket.socket) -> None:
        """Pass a new link to the prober's client or to the publisher, depending on `slot`."""
        prober = self.components.prober
        if isinstance(prober, RemoteProber) and self.context.scoreboard.rows[slot].serves == PROBER:
            prober.connect(sock)
        else:
            self.publisher.join(slot, sock)

    def _apply_plan(self) -> None:
        """Give a new Plan to every component, and then to the workers."""
        plans = self.components.plans
        for component in self.components.all:
            with Contained(f"a new Plan in {type(component).__name__}"):
                component.configure(plans.plan)  # a component may replace the Plan meanwhile
        self.evaluator.announce_new_servers()
        self.evaluator.announce_new_addresses()
        self.publisher.renew(encode_plan(plans.plan))
        self.evaluator.evaluate()


async def _main(context: NodeContext, channel: socket.socket, restarts: int) -> int:
    control = Control(context, restarts)
    watch_channel(channel, control.on_supervisor_packet)
    control.publisher.keep_in(channel)
    loop = asyncio.get_running_loop()
    watch(loop)
    loop.add_signal_handler(signal.SIGTERM, control.stop)
    loop.add_signal_handler(signal.SIGUSR2, lambda: control.stop(handover=True))
    loop.add_signal_handler(signal.SIGHUP, control.on_sighup)
    await control.start()
    gc.enable()
    await control.stopped()
    return 0


def run_control(context: NodeContext, channel: socket.socket, restarts: int) -> int:
    """Run in the forked control process, and return its exit code."""
    gc.freeze()  # the imported modules stay; scanning them would pause the event loop for 100 ms
    gc.set_threshold(*GC_THRESHOLDS)
    release_freed_memory()
    with asyncio.Runner(loop_factory=EventLoop) as runner:
        return runner.run(_main(context, channel, restarts))
