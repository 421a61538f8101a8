"""Controls the reading from one socket: pauses it, and shares the time with other sockets.

libuv reads 256 KB at a time, and up to 32 times from one socket before others get a turn. That is
fine while the data is only copied. Code that parses or compresses data handles at most one read,
and then calls `end_turn`. TLS data is decrypted in small parts, because 256 KB in records of one
byte take 35 ms.
"""

from __future__ import annotations

import asyncio
import contextlib
import fcntl
import os
import select
import socket
import ssl
import sys
import termios
from collections.abc import Callable, Iterable

from gslb.http.scheduler import get_scheduler

# The reasons to pause reading are bits. Users of SocketReader define the others, up to 128.
SLOW_SINK = 256  # the data is written to a connection that accepts it slowly
OTHERS_TURN = 512
LONG_READ_BYTES = 65_536  # a read of this size is usually followed by more
UNREAD_BYTES_MAX = 262_144
# Up to TLS_READ_BYTES are decrypted at once. Of longer data, it is one record, and the following
# ones up to TLS_PART_BYTES.
TLS_READ_BYTES = 8_192
TLS_PART_BYTES = 512
CLOSING_BUFFER_BYTES = 8_192
# How long a closed TLS connection waits for the peer's close_notify, once all data is delivered.
SHUTDOWN_S = 2.0
UNREAD_S = 60.0  # how long it waits for a peer that reads none of its last data
# Shared by all connections: each uses it only until its protocol has the data.
_decrypted = memoryview(bytearray(16_384 + TLS_READ_BYTES))
_CLOSED = asyncio.BufferedProtocol()  # the protocol of all TLS connections that have ended


def open_socket(transport: asyncio.BaseTransport) -> socket.socket | None:
    """Return the socket of a connection, or None if it is closed.

    `is_closing` is not enough: a TLS connection and an HTTP/2 stream learn only a turn later that
    their socket is closed.
    """
    sock: socket.socket | None = transport.get_extra_info("socket")
    return sock if sock is not None and sock.fileno() >= 0 else None


def set_socket_option(
    transport: asyncio.BaseTransport, level: int, option: int, value: int | bytes
) -> None:
    """Set an option of a connection's socket, unless it is closed."""
    if (sock := open_socket(transport)) is not None:
        with contextlib.suppress(OSError):
            sock.setsockopt(level, option, value)


def closed_by_peer(transports: Iterable[asyncio.Transport]) -> list[asyncio.Transport]:
    """Return the connections whose peer has closed its side.

    This queries the kernel, because the event loop may not be reading from them.
    """
    poll = select.poll()
    by_descriptor = {}
    closed = []
    for transport in transports:
        if transport.is_closing():
            continue
        if (sock := open_socket(transport)) is None:
            closed.append(transport)
        else:
            by_descriptor[sock.fileno()] = transport
            poll.register(sock.fileno(), select.POLLRDHUP)
    return closed + [by_descriptor[descriptor] for descriptor, _ in poll.poll(0)]


def unacknowledged_bytes(transport: asyncio.Transport) -> int:
    """Return the size of the kernel's unacknowledged data (SIOCOUTQ), or 0 if it is closed."""
    if (sock := open_socket(transport)) is not None:
        with contextlib.suppress(OSError):
            return int.from_bytes(
                fcntl.ioctl(sock.fileno(), termios.TIOCOUTQ, bytes(4)), sys.byteorder
            )
    return 0


class SocketReader:
    """Pauses reading from a transport for as long as any of several reasons applies.

    A transport is only either paused or not, but several parts of the proxy may want to pause it at
    the same time. Each of them passes its own bit to `pause` and `resume`, and reading continues
    when no bit is left.
    """

    __slots__ = ("_resume_callback", "paused", "transport")

    def __init__(self, transport: asyncio.Transport) -> None:
        self.transport = transport
        self.paused = 0  # the reasons that apply now
        self._resume_callback: Callable[[], None] | None = None  # see `end_turn`

    def attach(self, protocol: asyncio.Protocol) -> None:
        """Make `protocol` the receiver of the connection's data."""
        tls: ssl.SSLObject | None = self.transport.get_extra_info("ssl_object")
        if tls is None:
            self.transport.set_protocol(protocol)
            return
        # When uvloop sees the end of the socket, it discards what a paused TLS connection has not
        # delivered. With these limits, it doesn't read ahead, so it doesn't see the end too early.
        self.transport.set_read_buffer_limits(1, 0)  # type: ignore[attr-defined]  # TLS only
        self.transport.set_protocol(_TlsChunkReader(self, tls, protocol))

    def pause(self, reason: int) -> None:
        """Pause reading for a reason, which is one bit."""
        if not self.paused and not self.transport.is_closing():
            self.transport.pause_reading()
        self.paused |= reason

    def resume(self, reasons: int) -> None:
        """Clear these reasons, and resume reading if no other is left."""
        if self.paused & reasons:
            self.paused &= ~reasons
            if not self.paused and not self.transport.is_closing():
                self.transport.resume_reading()

    def close(self) -> None:
        """Close the connection after everything that was written has been sent."""
        if self.transport.is_closing():
            return
        if isinstance(protocol := self.transport.get_protocol(), _TlsChunkReader):
            protocol.watch_shutdown()
        self.transport.close()

    def is_paused(self, reason: int) -> bool:
        return bool(self.paused & reason)

    def unread(self) -> bytes:
        """Return the data that arrived before a write error. Call this in `connection_lost`.

        A server may refuse a request and close the connection while the body is being sent. uvloop
        then stops reading. With TLS, this returns b"".
        """
        sock = open_socket(self.transport)
        if sock is None or self.transport.get_extra_info("ssl_object") is not None:
            return b""
        with contextlib.suppress(OSError):
            return os.read(sock.fileno(), UNREAD_BYTES_MAX)
        return b""

    def end_turn(self, callback: Callable[[], None] | None = None) -> None:
        """Pause reading until the other connections have had their turn.

        `callback` is called before any new data is read, to handle what was left over.
        """
        # One task does both, however often this is called. Otherwise new data could overtake what
        # was left over.
        self._resume_callback = callback or self._resume_callback
        if not self.paused & OTHERS_TURN:
            self.pause(OTHERS_TURN)
            get_scheduler().transfers.submit(self._next_turn)

    def _next_turn(self) -> None:
        callback = self._resume_callback
        self._resume_callback = None
        self.resume(OTHERS_TURN)
        if callback is not None:
            callback()


class _TlsChunkReader(asyncio.BufferedProtocol):
    """Passes the data from a TLS connection to `protocol`, one part in each turn."""

    __slots__ = ("_protocol", "_reader", "_shutdown_timer", "_size", "_tls")

    def __init__(
        self, reader: SocketReader, tls: ssl.SSLObject, protocol: asyncio.Protocol
    ) -> None:
        self._reader = reader
        self._tls = tls
        self._protocol = protocol
        self._size = 0
        self._shutdown_timer: asyncio.TimerHandle | None = None

    def get_buffer(self, sizehint: int) -> memoryview:
        """See BufferedProtocol. `sizehint` is the size of the encrypted data that has arrived."""
        if sizehint <= TLS_READ_BYTES:
            self._size = sizehint
        else:
            self._size = self._tls.pending() + TLS_PART_BYTES
        return _decrypted[: self._size]

    def buffer_updated(self, nbytes: int) -> None:
        if nbytes == self._size:  # there is more
            self._reader.end_turn()
        self._protocol.data_received(bytes(_decrypted[:nbytes]))

    def eof_received(self) -> bool | None:
        self.watch_shutdown()  # uvloop closes the connection after the peer's close_notify
        return self._protocol.eof_received()

    def pause_writing(self) -> None:
        self._protocol.pause_writing()

    def resume_writing(self) -> None:
        self._protocol.resume_writing()

    def connection_lost(self, exc: Exception | None) -> None:
        if self._shutdown_timer is not None:
            self._shutdown_timer.cancel()
        self._protocol.connection_lost(exc)

        # uvloop keeps the methods of its last protocol, which refers to the transport. This cycle
        # would hold the TLS buffers until a garbage collection, and those are rare in a worker.
        self._reader.transport.set_protocol(_CLOSED)

    def watch_shutdown(self) -> None:
        """Limit the duration of the shutdown that begins now.

        uvloop waits for the peer's close_notify, which comes only after the peer has read
        everything. So a fixed timeout would truncate a response to a slow client.
        """
        if self._shutdown_timer is not None:
            return
        transport = self._reader.transport
        # uvloop decrypts and discards all that comes before the close_notify, up to 8 MB in one
        # turn.
        set_socket_option(transport, socket.SOL_SOCKET, socket.SO_RCVBUF, CLOSING_BUFFER_BYTES)
        loop = asyncio.get_running_loop()
        self._shutdown_timer = loop.call_later(
            SHUTDOWN_S, self._check_shutdown, unacknowledged_bytes(transport), 0.0
        )

    def _check_shutdown(self, last_undelivered: int, stalled_s: float) -> None:
        """Abort the connection if everything is delivered, or if the peer has stopped reading.

        Args:
            last_undelivered: The number of undelivered bytes at the last check.
            stalled_s: For how long that number had not changed.
        """
        undelivered = unacknowledged_bytes(self._reader.transport)
        stalled_s = stalled_s + SHUTDOWN_S if undelivered == last_undelivered else 0.0
        loop = asyncio.get_running_loop()
        self._shutdown_timer = loop.call_later(
            SHUTDOWN_S, self._check_shutdown, undelivered, stalled_s
        )
        # Wait for two checks: after the kernel's buffer was empty once, uvloop may have more.
        is_delivered = not undelivered and not last_undelivered
        if is_delivered or stalled_s >= UNREAD_S:
            self._reader.transport.abort()
