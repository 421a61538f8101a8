"""The prober: a process that sends the health checks of its node, and parses the replies.

If a reply crashes or blocks this process, control keeps running, and the supervisor replaces the
prober.
"""

import asyncio
import gc
import itertools
import socket
from collections.abc import Callable
from functools import partial

from gslb.common.tasks import keep_running, run_once, watch
from gslb.health.check import ProbeResult
from gslb.health.probing.prober import Prober
from gslb.health.probing.probes import ProbeTarget
from gslb.health.probing.timeout import DEFAULT_MAX_S
from gslb.http.tls.material import TlsSecrets
from gslb.runtime.event_loop import EventLoop
from gslb.runtime.link import Link, report_failures, request_link, watch_channel
from gslb.runtime.messages import FailedTasks, Message, NewKeys, ProbeCommand, ProbeReport
from gslb.runtime.shared_memory import READY, Row

BEAT_INTERVAL_S = 0.25
GRACE_S = 10.0  # how long to wait for a result, after twice the probe's timeout
TRIES = 2  # how often a probe is sent to a prober process before it fails with NO_RESULT
NO_RESULT = ProbeResult(False, "its reply can't be read: the prober process has exited twice")


class RemoteProber:
    """Runs probes in the prober process, on behalf of control.

    It has the same `probe` method as Prober. Call `connect` whenever the supervisor provides a link
    to a prober process. While there is no link, probes wait.
    """

    def __init__(self, on_failures: Callable[[FailedTasks], None]) -> None:
        """`on_failures` is called with the tasks that have failed in the prober."""
        self._on_failures = on_failures
        self._link: Link | None = None
        self._linked = asyncio.Event()
        self.keys = TlsSecrets()
        self._command_numbers = itertools.count(1)
        self._pending_results: dict[int, asyncio.Future[ProbeResult | None]] = {}

    def connect(self, sock: socket.socket) -> None:
        """Switch to the link to a new prober that the supervisor has started."""
        self._on_link_lost()
        if self._link is not None:
            self._link.close()
        self._link = Link(sock, self._receive, self._on_link_lost)
        self._link.send(NewKeys(self.keys))
        self._linked.set()

    def certify(self, keys: TlsSecrets) -> None:
        """Send the TLS keys to the prober, and keep them for its successors."""
        self.keys = keys
        if self._link is not None:
            self._link.send(NewKeys(self.keys))

    async def probe(self, target: ProbeTarget) -> ProbeResult:
        """Run a probe in the prober process, like `Prober.probe`.

        If the prober exits meanwhile, possibly because of this reply, its successor tries once
        more. After that, the result is NO_RESULT.
        """
        loop = asyncio.get_running_loop()
        for _ in range(TRIES):
            await self._linked.wait()
            assert self._link is not None
            number = next(self._command_numbers)
            future: asyncio.Future[ProbeResult | None] = loop.create_future()
            self._pending_results[number] = future
            wait_s = 2 * (target.timeout_s or DEFAULT_MAX_S) + GRACE_S
            timer = loop.call_later(wait_s, self._end_wait, number, None)
            try:
                self._link.send_soon(ProbeCommand(number, target))
                if (result := await future) is not None:
                    return result
            finally:
                timer.cancel()
                del self._pending_results[number]
        return NO_RESULT

    def _receive(self, message: Message) -> None:
        if isinstance(message, ProbeReport):
            self._end_wait(message.number, message.result)
        elif isinstance(message, FailedTasks):
            self._on_failures(message)

    def _on_link_lost(self) -> None:
        self._linked.clear()
        for number in self._pending_results:
            self._end_wait(number, None)

    def _end_wait(self, number: int, result: ProbeResult | None) -> None:
        """Pass a result to the probe that waits for it, if any. None means that it is lost."""
        future = self._pending_results.get(number)
        if future is not None and not future.done():
            future.set_result(result)


class _CommandHandler:
    """Receives the commands of control in the prober process, and sends back the results."""

    def __init__(self, channel: socket.socket) -> None:
        self._channel = channel
        self._prober = Prober()
        self._link: Link | None = None

    def connect(self, _: bytes, sockets: list[socket.socket]) -> None:
        """Switch to a new link. Control resends what was lost on the old one."""
        if self._link is not None:
            self._link.close()
        self._link = Link(sockets[0], self._receive, partial(request_link, self._channel))

    def _receive(self, message: Message) -> None:
        if isinstance(message, NewKeys):
            self._prober.certify(message.keys)
        elif isinstance(message, ProbeCommand):
            run_once("a probe", self._probe(message))

    async def _probe(self, command: ProbeCommand) -> None:
        self.send(ProbeReport(command.number, await self._prober.probe(command.target)))

    def send(self, message: Message) -> None:
        if self._link is not None:
            self._link.send_soon(message)


async def _main(row: Row, channel: socket.socket) -> None:
    handler = _CommandHandler(channel)
    watch_channel(channel, handler.connect)
    watch(asyncio.get_running_loop())
    keep_running("the report of failures", partial(report_failures, handler.send))
    gc.enable()
    row.header[READY] = 1
    while True:
        row.beat()
        await asyncio.sleep(BEAT_INTERVAL_S)


def run_prober(row: Row, channel: socket.socket) -> int:
    """Run the prober until a signal ends it."""
    with asyncio.Runner(loop_factory=EventLoop) as runner:
        runner.run(_main(row, channel))
    return 0
