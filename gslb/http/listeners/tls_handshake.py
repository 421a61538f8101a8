"""A TLS handshake, as a server or as a client, whose steps wait in a run queue.

The event loop would run each step as soon as its data arrives, and a thousand handshakes at once
would block it for a second. Here, a step runs when the queue has time for it (see
http/scheduler.py). A handshake that waits for its peer is in no queue.
"""

import asyncio
import ssl
from abc import ABC, abstractmethod
from functools import partial
from typing import Any, cast

from gslb.common.limit_log import LimitLog
from gslb.http.scheduler import Task
from gslb.http.socket_reader import open_socket
from gslb.http.tls.sessions import Resumption
from gslb.http.tls.transport import RECORD_BYTES_MAX, RECORD_HEADER_BYTES, TlsTransport
from gslb.model import BuiltinLimit

READ_BYTES = 16_384  # for one step; while that waits in a queue, the rest stays in the kernel
HANDSHAKE_RECORD = 22

_read_buffer = memoryview(bytearray(READ_BYTES))  # used by one connection at a time


def is_partial_record(data: bytes) -> bool:
    """Whether `data` is an incomplete TLS handshake record (RFC 8446 §5.1)."""
    if data[0] != HANDSHAKE_RECORD:
        return False
    length = int.from_bytes(data[3:RECORD_HEADER_BYTES])
    return length <= RECORD_BYTES_MAX and len(data) < RECORD_HEADER_BYTES + length


class TlsHandshake(asyncio.BufferedProtocol, ABC):
    """The protocol of a TCP connection until its TLS handshake is complete.

    Args:
        context: The TLS context.
        limit_log: Is told if the peer floods the connection later.
        server_hostname: The name that the server's certificate must have; None on the server side.
    """

    resumption: Resumption | None = None  # a client sets it before its first step

    def __init__(
        self, context: ssl.SSLContext, limit_log: LimitLog, server_hostname: str | None = None
    ) -> None:
        self._limit_log = limit_log
        self._context = context
        self._server_hostname = server_hostname
        self._tls: TlsTransport | None = None  # created at the first step, to save memory
        self._received = b""
        self.is_queued = False  # a step waits for us, not for the peer

    @abstractmethod
    def _enqueue(self, step: Task, data: bytes) -> None:
        """Submit the step that handles this data from the peer to a run queue."""

    @abstractmethod
    def _succeeded(self, encrypted: asyncio.Transport) -> None:
        """Called when the handshake is complete. Must set the protocol of `encrypted`."""

    @abstractmethod
    def _failed(self, error: Exception) -> None:
        """Called if TLS fails, and also when the connection closes during the handshake."""

    def _peer(self) -> dict[str, Any]:
        """Return the log's field that names the peer."""
        return {"server": self._server_hostname}

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast("asyncio.Transport", transport)
        if self._server_hostname is not None:
            self._submit_step()  # the client speaks first

    def get_buffer(self, sizehint: int) -> memoryview:
        return _read_buffer

    def buffer_updated(self, nbytes: int) -> None:
        self._received += _read_buffer[:nbytes]
        if self._tls is None and not self.is_queued and is_partial_record(self._received):
            return  # there is no work yet: the connection is stalled, and may be closed for others
        self.transport.pause_reading()
        self._submit_step()

    def connection_lost(self, exc: Exception | None) -> None:
        self._received = b""
        self._tls = None
        self._failed(
            exc or ConnectionResetError("the connection was closed during the TLS handshake")
        )

    def _submit_step(self) -> None:
        if not self.is_queued:
            self.is_queued = True
            self._enqueue(self._step, self._received)

    def _step(self) -> None:
        self.is_queued = False
        # After a cancelled connect, uvloop has closed the socket, but `is_closing` denies it.
        if self.transport.is_closing() or open_socket(self.transport) is None:
            return
        if self._tls is None and not self._admit():
            self.transport.abort()
            return

        data = self._received
        self._received = b""
        try:
            if self._tls is None:
                # Unlike a method, this doesn't keep the handshake alive.
                on_flood = partial(
                    self._limit_log.reached, BuiltinLimit.TLS_RECORDS, **self._peer()
                )
                context = self._context_for(data)
                self._tls = TlsTransport(
                    self.transport, context, self._server_hostname, on_flood, self.resumption
                )
            is_complete = self._tls.do_handshake(data)
        except (ssl.SSLError, ValueError) as error:
            self._failed(error)
            self.transport.abort()
            return

        if is_complete:
            self._succeeded(self._tls)
        else:
            self.transport.resume_reading()

    def _context_for(self, data: bytes) -> ssl.SSLContext:
        """Called in the first step, with what the peer has sent."""
        return self._context

    def _admit(self) -> bool:
        """Called before the first step. Return whether the handshake may start."""
        return True
