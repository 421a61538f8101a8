"""Serves the admin API on one listening socket, with a limit on idle connections.

Control needs its file descriptors for health checks, and it decides on failover. When there are too
many idle connections, the client with the most loses its oldest one, so a new connection is served
however many one client holds. A connection is idle until the whole request body has arrived, and
again while the client reads the response.

Control's event loop must also stay responsive. Each connection is read in small chunks, at most one
per iteration. The rest of a body isn't parsed once the response is sent, and a connection that
pipelines requests is closed.

With TLS, clients on this host may still use plain HTTP, so that `gslb` commands and health checks
need no certificate. The first byte of a connection identifies its protocol.
"""

import asyncio
import contextlib
import logging
import socket
import ssl
import time
from collections.abc import Callable
from typing import Any, cast

from aiohttp import hdrs, web
from aiohttp.http import HttpProcessingError

from gslb.admin import unix_socket
from gslb.admin.accept_queue import AcceptQueue, default_capacity, refuse
from gslb.admin.handlers import Handler
from gslb.balancer.own_address import is_loopback
from gslb.common.fair_share import Evictable, eviction_order
from gslb.common.limit_log import LimitLog
from gslb.common.socket_watch import SocketWatch
from gslb.http.client_address import NOBODY, client_of, parse_address
from gslb.http.listeners.acceptor import ListeningSocket
from gslb.http.listeners.client_connections import ClientConnections
from gslb.http.listeners.handshakes import Handshakes
from gslb.http.scheduler import get_scheduler

# Idle connections, excluding those younger than GRACE_S. Handshakes have the same limit.
CONNECTIONS_MAX = 64
# A new connection has this long to send its request before it can be evicted.
GRACE_S = 0.01
# The timeout for a request head, for the next request, and for a client that doesn't read.
IDLE_MAX_S = 15.0
# A connection is read this much in each iteration of the event loop. Most requests are smaller.
READ_BYTES = 1_024
# How long the rest of a body is discarded. Closing immediately could reset the connection before
# the client has read the response.
LINGER_S = 2.0
# How long requests may still run when the server stops.
SHUTDOWN_S = 1.0
BACKLOG = 4_096
ACCEPTS_PER_TURN = 256
TLS_HANDSHAKE_BYTE = b"\x16"  # the first byte of TLS (RFC 8446 §5.1)
HTTPS_ONLY = (
    b"HTTP/1.1 400 Bad Request\r\nContent-Type: application/json\r\nConnection: close\r\n\r\n"
    b'{"error": "this address needs HTTPS: write https:// in the URL"}\n'
)


def _is_server_error(record: logging.LogRecord) -> bool:
    """Filter out malformed requests: anyone can send them, and aiohttp logs their tracebacks."""
    return not (
        record.exc_info
        and isinstance(record.exc_info[1], HttpProcessingError | web.RequestPayloadError)
    )


log = logging.getLogger("gslb.admin.http")
log.addFilter(_is_server_error)

# All connections share this buffer, which is safe because only one is read at a time.
_read_buffer = memoryview(bytearray(READ_BYTES))


class AdminServer:
    """Serves an application on a listening socket.

    Args:
        app: The application.
        sock: The socket, which `close` closes.
        tls: Returns the TLS context for new connections; None for plain HTTP.
    """

    def __init__(
        self,
        app: web.Application,
        sock: socket.socket,
        tls: Callable[[], ssl.SSLContext | None] = lambda: None,
    ) -> None:
        app.middlewares.insert(0, self._track_request)
        app.on_response_prepare.append(self._close_if_costly)
        self._runner = web.AppRunner(
            app,
            access_log=None,
            logger=log,
            keepalive_timeout=IDLE_MAX_S,
            shutdown_timeout=SHUTDOWN_S,
            lingering_time=LINGER_S,
            # The parser would decompress a body before the request is authenticated.
            auto_decompress=False,
        )

        self._sock = sock
        self._tls = tls
        self._listeners: list[ListeningSocket] = []
        self._reader_name: str | None = None
        self._accept_queue = AcceptQueue(self._on_accepted, default_capacity())
        self._opening_connections = ClientConnections(CONNECTIONS_MAX)
        self._limit_log = LimitLog()
        self._connections: dict[web.RequestHandler, _Connection] = {}

    async def start(self) -> None:
        """Start serving in the background, until `close` is called."""
        await self._runner.setup()

        # Drop clients that stop reading. Accepted sockets inherit this option.
        if self._sock.family != socket.AF_UNIX:
            self._sock.setsockopt(
                socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, int(1000 * IDLE_MAX_S)
            )

        self._listen(self._sock)

    def reader_socket(self) -> str | None:
        """Return the name of the reader socket, which the first call opens; None if that fails.

        It leads to the same application, so its clients share their limits with those over TCP.
        """
        if self._reader_name is None and self._listeners:
            with contextlib.suppress(OSError):  # the client is told to use a token or sudo
                sock, self._reader_name = unix_socket.open_reader()
                self._listen(sock)
        return self._reader_name

    def _listen(self, sock: socket.socket) -> None:
        sock.setblocking(False)
        sock.listen(BACKLOG)
        self._listeners.append(ListeningSocket(sock, self._accept_queue.add, ACCEPTS_PER_TURN))

    async def close(self) -> None:
        while self._listeners:
            self._listeners.pop().close()
        self._accept_queue.close()

        # aiohttp doesn't know the connections that have no handler yet, so close them here.
        for connection in tuple(self._opening_connections):
            connection.abort()
        await self._runner.cleanup()

    # New connections

    def _on_accepted(self, sock: socket.socket, source: str) -> None:
        """Serve an accepted socket. With TLS, wait for its first byte."""
        context = None if sock.family == socket.AF_UNIX else self._tls()
        if context is None:
            self._start_handshake(sock, source, None)
            return

        waiter = _FirstByteWaiter(
            sock, lambda byte: self._on_first_byte(waiter, source, context, byte)
        )
        evicted = self._opening_connections.add(
            waiter, parse_address(source) or NOBODY, waiter.waits_since, may_overflow=False
        )
        if evicted is not None:
            evicted.abort()

    def _on_first_byte(
        self, waiter: _FirstByteWaiter, source: str, context: ssl.SSLContext, byte: bytes
    ) -> None:
        """Choose between TLS and plain HTTP. `byte` is empty if the client sent nothing."""
        self._opening_connections.remove(waiter)
        sock = waiter.sock

        if byte == TLS_HANDSHAKE_BYTE:
            self._start_handshake(sock, source, context)
        elif byte and (is_loopback(source) or sock.getsockname()[0] == source):
            # A client on this host may use plain HTTP.
            self._start_handshake(sock, source, None)
        elif byte:
            refuse(sock, HTTPS_ONLY)
        else:
            sock.close()

    def _start_handshake(
        self, sock: socket.socket, source: str, context: ssl.SSLContext | None
    ) -> None:
        scheme = b"http" if context is None else b"https"
        Handshakes(
            self._create_protocol,
            self._opening_connections,
            scheme=scheme,
            context=context,
            head_s=IDLE_MAX_S,
            limit_log=self._limit_log,
        ).begin(sock, source)

    def _create_protocol(self, _scheme: bytes, source: str) -> asyncio.Protocol:
        """Create the protocol for a new connection."""
        assert self._runner.server is not None
        client = client_of(parse_address(source) or NOBODY)
        connection = _Connection(
            self._runner.server(), client, self._add_connection, self._remove_connection
        )

        # The cast is safe, because transports accept a BufferedProtocol as well.
        return cast("asyncio.Protocol", connection)

    def _add_connection(self, new: _Connection) -> None:
        """Add a connection, and evict excess idle ones. Active requests have their own limits."""
        idle = [
            Evictable(connection, connection.client, connection.idle_since)
            for connection in self._connections.values()
            if connection.is_idle
        ]

        # Make room for the new connection, but spare those that have only just been opened.
        for candidate in eviction_order(idle)[: max(0, len(idle) + 1 - CONNECTIONS_MAX)]:
            if new.opened_at - candidate.work.opened_at >= GRACE_S:
                self._remove_connection(candidate.work)
                candidate.work.transport.abort()

        self._connections[new.handler] = new

    def _remove_connection(self, connection: _Connection) -> None:
        self._connections.pop(connection.handler, None)

    @web.middleware
    async def _track_request(self, request: web.Request, handler: Handler) -> web.StreamResponse:
        """Record which connections have a request in progress."""
        connection = self._connections.get(request.protocol)

        # The connection may have been closed or evicted in the meantime.
        if connection is None:
            return await handler(request)

        connection.request = request
        # If nothing has arrived since the last response, this request was sent before it.
        connection.is_pipelining = not connection.has_new_data
        try:
            return await handler(request)
        finally:
            connection.request = None
            connection.has_new_data = False
            connection.idle_since = asyncio.get_running_loop().time()

    async def _close_if_costly(self, request: web.Request, response: web.StreamResponse) -> None:
        """Close the connection after this response if an unread body or a pipeline follows.

        aiohttp would otherwise go on parsing it. Neither browsers nor HTTP libraries pipeline, and
        a client that does must retry the remaining requests (RFC 9112 §9.3.2).
        """
        connection = self._connections.get(request.protocol)
        if not request.content.is_eof() or (connection is not None and connection.is_pipelining):
            response.headers[hdrs.CONNECTION] = "close"
            # aiohttp still sends this response, but discards whatever else it receives.
            request.protocol.close()


class _Connection(asyncio.BufferedProtocol):
    """Passes the bytes of a connection to aiohttp's `handler`, READ_BYTES at a time.

    The event loop would pass megabytes at once, which take seconds to parse if they consist of
    one-byte chunks.
    """

    def __init__(
        self,
        handler: web.RequestHandler,
        client: bytes,
        on_made: Callable[[_Connection], None],
        on_lost: Callable[[_Connection], None],
    ) -> None:
        self.handler = handler
        self.client = client
        self.request: web.Request | None = None
        # Whether data has arrived since the last request was answered.
        self.has_new_data = False
        # Whether the current request arrived before the previous one was answered.
        self.is_pipelining = False
        self._on_made = on_made
        self._on_lost = on_lost

        # These are initialized in `connection_made`.
        self.transport: asyncio.Transport
        self.opened_at: float
        self.idle_since: float
        self._paced: _PacedTransport

    @property
    def is_idle(self) -> bool:
        # A request whose body is incomplete doesn't count, or a slow client could hold a slot.
        return self.request is None or not self.request.content.is_eof()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast("asyncio.Transport", transport)
        self.opened_at = asyncio.get_running_loop().time()
        self.idle_since = self.opened_at
        self._paced = _PacedTransport(self.transport)
        self._on_made(self)
        self.handler.connection_made(cast("asyncio.Transport", self._paced))

    def connection_lost(self, exc: Exception | None) -> None:
        self._on_lost(self)
        self.handler.connection_lost(exc)

    def get_buffer(self, sizehint: int) -> memoryview:
        return _read_buffer

    def buffer_updated(self, nbytes: int) -> None:
        self.has_new_data = True
        # A full buffer suggests that more data is waiting. Let other connections go first.
        if nbytes == READ_BYTES:
            self._paced.wait_for_turn()
        self.handler.data_received(bytes(_read_buffer[:nbytes]))

    def pause_writing(self) -> None:
        self.handler.pause_writing()

    def resume_writing(self) -> None:
        self.handler.resume_writing()


class _PacedTransport:
    """Wraps a transport, so that both aiohttp and the scheduler can pause reading.

    The transport reads only while aiohttp has room for more data, and the connection isn't waiting
    for its next turn.
    """

    def __init__(self, transport: asyncio.Transport) -> None:
        self._transport = transport
        self._is_paused_by_handler = False
        self._is_waiting_for_turn = False

    def __getattr__(self, name: str) -> Any:
        return getattr(self._transport, name)

    def pause_reading(self) -> None:
        self._is_paused_by_handler = True
        self._apply_pause_state()

    def resume_reading(self) -> None:
        self._is_paused_by_handler = False
        self._apply_pause_state()

    def wait_for_turn(self) -> None:
        """Stop reading until the scheduler gives this connection its next turn."""
        self._is_waiting_for_turn = True
        self._apply_pause_state()
        get_scheduler().transfers.submit(self._take_turn)

    def _take_turn(self) -> None:
        self._is_waiting_for_turn = False
        self._apply_pause_state()

    def _apply_pause_state(self) -> None:
        if self._transport.is_closing():
            return
        if self._is_paused_by_handler or self._is_waiting_for_turn:
            self._transport.pause_reading()
        else:
            self._transport.resume_reading()


class _FirstByteWaiter:
    """Waits for the first byte of a connection, without consuming it.

    Args:
        sock: The connection.
        callback: Receives the byte, or b"" if none arrives within IDLE_MAX_S.
    """

    def __init__(self, sock: socket.socket, callback: Callable[[bytes], None]) -> None:
        self.sock = sock
        self._callback = callback
        self.waits_since = time.monotonic()
        self._loop = asyncio.get_running_loop()
        self._watch = SocketWatch(self._loop, sock.fileno(), self._peek)
        self._timer = self._loop.call_later(IDLE_MAX_S, self._finish, b"")

    def _peek(self) -> None:
        try:
            self._finish(self.sock.recv(1, socket.MSG_PEEK))
        except BlockingIOError:
            return
        except OSError:
            self._finish(b"")

    def _finish(self, byte: bytes) -> None:
        self._stop()
        self._callback(byte)

    def _stop(self) -> None:
        self._timer.cancel()
        self._watch.cancel()

    def abort(self) -> None:
        """Close the connection without calling back. ClientConnections uses this to evict it."""
        self._stop()
        self.sock.close()
