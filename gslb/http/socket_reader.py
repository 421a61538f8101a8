"""Controls the reading from one socket: pauses it, and shares the time with other sockets.

libuv reads 256 KB at a time, and up to 32 times from one socket before others get a turn. That is
fine while the data is only copied. Code that parses or compresses data handles at most one read,
and then calls `end_turn`.
"""

import asyncio
import contextlib
import fcntl
import logging
import os
import select
import socket
import struct
import sys
import termios
from collections.abc import Callable, Iterable
from typing import NamedTuple

from gslb.common.logs import is_repeat
from gslb.http.scheduler import get_scheduler

# The reasons to pause reading are bits. Users of SocketReader define the others, up to 128.
SLOW_SINK = 256  # the data is written to a connection that accepts it slowly
OTHERS_TURN = 512
LONG_READ_BYTES = 65_536  # a read of this size is usually followed by more
UNREAD_BYTES_MAX = 262_144
# How long a closing connection waits for the peer to close, once all data is delivered.
SHUTDOWN_S = 2.0
UNREAD_S = 60.0  # how long it waits for a peer that reads none of its last data
# Of `struct tcp_info`: the state, last_data_sent, last_data_recv, last_ack_recv and bytes_received.
_TCP_INFO = struct.Struct("=B43xI4xII68xQ")
_TCP_CLOSE = 7
_TCP_PATH_INFO = struct.Struct("=24xI28xI8xI76xI")  # unacked, last_ack_recv, rtt and min_rtt

log = logging.getLogger("gslb.limits")


def open_socket(transport: asyncio.BaseTransport) -> socket.socket | None:
    """Return the socket of a connection, or None if it is closed.

    `is_closing` is not enough: an HTTP/2 stream learns only a turn later that its socket is closed.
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


class TcpArrivals(NamedTuple):
    """What the kernel has received on a connection, whether or not it was read."""

    data_age_s: float  # how long ago the last data arrived
    segment_age_s: float | None  # the same for its last segment, such as a FIN, if that is known
    size_bytes: int  # of all data so far; a FIN counts as one byte


def arrivals(transport: asyncio.Transport) -> TcpArrivals | None:
    """Return what has arrived on a TCP connection; None if it is closed, or on a Unix socket."""
    if sys.platform == "linux" and (sock := open_socket(transport)) is not None:
        with contextlib.suppress(OSError, struct.error):
            info = sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _TCP_INFO.size)
            state, sent_ms, data_ms, segment_ms, size_bytes = _TCP_INFO.unpack(info)
            if state:
                # A reset has no time, and the acknowledgement of later data of ours hides the FIN's.
                is_unknown = state == _TCP_CLOSE or segment_ms <= sent_ms < data_ms
                segment_age_s = None if is_unknown else segment_ms / 1000
                return TcpArrivals(data_ms / 1000, segment_age_s, size_bytes)
    return None


class TcpPath(NamedTuple):
    """What the kernel knows of the peer's host, however busy the programs at both ends are."""

    round_trip_s: float = 0.0  # the shortest so far
    silent_s: float = 0.0  # since its last acknowledgement; 0 unless a packet awaits one


def tcp_path(transport: asyncio.Transport) -> TcpPath:
    """Return the state of a TCP connection's path; zeros if it is closed, or on a Unix socket."""
    if sys.platform == "linux" and (sock := open_socket(transport)) is not None:
        with contextlib.suppress(OSError, struct.error):
            info = sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _TCP_PATH_INFO.size)
            in_flight, ack_ms, smoothed_us, min_us = _TCP_PATH_INFO.unpack(info)
            # Until the first measurement, the smoothed time is 0, and the minimum is huge.
            return TcpPath(min(smoothed_us, min_us) / 1e6, ack_ms / 1000 if in_flight else 0.0)
    return TcpPath()


def unacknowledged_bytes(transport: asyncio.Transport) -> int:
    """Return the size of the kernel's unacknowledged data, or 0 if the connection is closed."""
    sock = open_socket(transport)
    return 0 if sock is None else send_queue_bytes(sock)


def send_queue_bytes(sock: socket.socket) -> int:
    """Return how many written bytes the peer hasn't acknowledged (SIOCOUTQ); 0 if unknown."""
    with contextlib.suppress(OSError):
        return int.from_bytes(fcntl.ioctl(sock.fileno(), termios.TIOCOUTQ, bytes(4)), sys.byteorder)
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

    def is_paused(self, reason: int) -> bool:
        return bool(self.paused & reason)

    def unread(self) -> bytes:
        """Return the data that arrived before a write error. Call this in `connection_lost`.

        A server may refuse a request and close the connection while the body is being sent. uvloop
        then stops reading. With TLS, and for an HTTP/2 stream, this returns b"".
        """
        sock = open_socket(self.transport)
        if sock is None or any(map(self.transport.get_extra_info, ("ssl_object", "http2"))):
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


class CloseTimeout:
    """Aborts a closing connection when everything is delivered, or when the peer stops reading.

    A fixed timeout would truncate a response to a slow client.
    """

    __slots__ = ("_stalled_s", "_timer", "_transport", "_undelivered")

    def __init__(self, transport: asyncio.Transport) -> None:
        self._transport = transport
        self._undelivered = self._undelivered_bytes()
        self._stalled_s = 0.0  # for how long `_undelivered` hasn't changed
        self._timer = asyncio.get_running_loop().call_later(SHUTDOWN_S, self._check)

    def cancel(self) -> None:
        self._timer.cancel()

    def _undelivered_bytes(self) -> int:
        return self._transport.get_write_buffer_size() + unacknowledged_bytes(self._transport)

    def _check(self) -> None:
        undelivered = self._undelivered_bytes()
        if undelivered == self._undelivered:
            self._stalled_s += SHUTDOWN_S
        else:
            self._stalled_s = 0.0
        self._undelivered = undelivered

        timeout_s = UNREAD_S if undelivered else SHUTDOWN_S
        if self._stalled_s < timeout_s:
            self._timer = asyncio.get_running_loop().call_later(SHUTDOWN_S, self._check)
            return

        if undelivered and not is_repeat("close timeout"):
            log.warning(
                "close timeout: the peer of a closing connection has read nothing for %g s",
                UNREAD_S,
                extra={"undelivered_bytes": undelivered},
            )
        self._transport.abort()
