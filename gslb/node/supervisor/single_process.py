"""Runs a node with `workers: 0`: control and the workers share one process.

They exchange the same messages as separate processes. This is for tests and for embedding. There is
no supervisor, so nothing is replaced if it hangs.
"""

import asyncio
import gc
import logging
import signal
import socket
from collections.abc import Callable

import uvloop

from gslb.common import node_signals
from gslb.common.events import STOPPING, emit
from gslb.common.tasks import watch
from gslb.node.control import Control
from gslb.node.worker.worker import Worker
from gslb.runtime.context import NodeContext

log = logging.getLogger("gslb.supervisor")


async def serve(
    context: NodeContext, stop: asyncio.Event, on_ready: Callable[[Control], None] | None = None
) -> None:
    """Run a node in the current event loop, which other nodes may share.

    Args:
        context: The node, with `workers: 0`.
        stop: The node drains and stops when this is set.
        on_ready: Called with the running control once the node has started.
    """
    with context.activate():
        await _serve(context, stop, on_ready)


async def _serve(
    context: NodeContext, stop: asyncio.Event, on_ready: Callable[[Control], None] | None
) -> None:
    control = Control(context, 0)
    workers = [Worker(context, index, row) for index, row in enumerate(context.scoreboard.workers)]
    for row in context.scoreboard.rows:
        row.enter()
    await control.start()
    for slot, worker in enumerate(workers, 1):
        control_end, worker_end = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        await worker.start()
        control.publisher.join(slot, control_end)
        worker.connect(worker_end)
    if on_ready is not None:
        on_ready(control)
    await stop.wait()
    emit(log, "node", context.node, STOPPING, f"{context.node} stops", level=logging.INFO)
    for worker in workers:
        worker.stop()
    for worker in workers:
        await worker.stopped()
    control.stop()
    await control.stopped()


def run_embedded(context: NodeContext) -> int:
    """Run until a signal stops the node, and return the exit code."""

    async def main() -> None:
        stop = asyncio.Event()
        loop = asyncio.get_running_loop()
        watch(loop)
        for number in (signal.SIGINT, signal.SIGTERM):
            loop.add_signal_handler(number, stop.set)

        def ready(control: Control) -> None:
            gc.enable()
            node_signals.handle_deferred(loop, stop.set, control.on_sighup)

        await serve(context, stop, ready)

    with asyncio.Runner(loop_factory=uvloop.new_event_loop) as runner:
        runner.run(main())
    return 0
