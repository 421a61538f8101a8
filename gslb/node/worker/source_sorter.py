"""Keeps the kernel's list of known resolvers up to date. The first DNS worker does it for all."""

import asyncio
import logging
import socket
import time
from collections.abc import Sequence

from gslb.common.limit_log import LimitLog
from gslb.common.logs import LogThrottle
from gslb.edge.dns.floods.networks import Network
from gslb.model import BuiltinLimit
from gslb.runtime.dns_sockets import sort_sources

# An address takes a few milliseconds, and a machine may have a thousand. Queries go first.
PAUSE_S = 0.02

log = logging.getLogger("gslb.dns")


class SourceSorter:
    """Applies the latest list to each address, while `run` is running."""

    def __init__(self, workers: int, limit_log: LimitLog) -> None:
        self._workers = workers
        self._limit_log = limit_log
        self._sockets: list[socket.socket] = []
        # Until control sends a list, the kernel keeps that of the previous worker.
        self._known: Sequence[Network] | None = None
        self._changed = asyncio.Event()
        self._throttle = LogThrottle()

    def add(self, sock: socket.socket) -> None:
        """Sort the queries at the address of this socket, too."""
        self._sockets.append(sock)
        self._changed.set()

    def update(self, known: Sequence[Network]) -> None:
        self._known = known
        self._changed.set()

    async def run(self) -> None:
        while True:
            await self._changed.wait()
            self._changed.clear()
            for sock in self._sockets:
                self._apply(sock)
                await asyncio.sleep(PAUSE_S)

    def _apply(self, sock: socket.socket) -> None:
        if self._known is None:
            return
        try:
            if left_out := sort_sources(sock, self._known, self._workers):
                self._limit_log.reached(BuiltinLimit.DNS_KNOWN_RESOLVERS, left_out=left_out)
        except OSError as error:
            if self._throttle.allows(error.errno, time.monotonic()):
                log.warning(
                    "known resolvers are not protected from floods: "
                    "the kernel or a sandbox refuses SO_ATTACH_REUSEPORT_CBPF",
                    extra={"reason": str(error)},
                )
