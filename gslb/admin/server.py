"""Serves the admin API on one listening socket, with few connections at a time.

Control needs its file descriptors to probe, and decides failover. So when there are too many idle connections, the
client that has the most loses its oldest one: however many somebody holds, the next one is served. A connection is idle
until the whole body of its request has arrived.

With TLS, clients on this host may still use HTTP: `gslb` commands and health checks need no certificate. So the first
byte of a connection tells which protocol it has.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import socket
import ssl
import time
from collections.abc import Callable

from aiohttp import web
from aiohttp.http import HttpProcessingError

from gslb.admin.handlers import Handler
from gslb.balancing.limits.fair_share import Evictable, eviction_order
from gslb.balancing.own_address import is_loopback
from gslb.http.client_address import NOBODY, client_of, parse_address
from gslb.listeners.acceptor import ListeningSocket
from gslb.listeners.client_connections import ClientConnections
from gslb.listeners.handshakes import Handshakes

CONNECTIONS_MAX = 64  # idle connections, besides those younger than GRACE_S; and as many whose handshake isn't over
GRACE_S = 0.01  # a new connection may take this long to send its request
IDLE_MAX_S = 15.0  # the longest wait for a request head, for the next request, and for a client that doesn't read
SHUTDOWN_S = 1.0  # how long requests may still run when the server stops
BACKLOG = 64
HANDSHAKE = b"\x16"  # the first byte of TLS (RFC 8446 §5.1)
DISCARDED_BYTES = 65_536
HTTPS_ONLY = (
    b"HTTP/1.1 400 Bad Request\r\nContent-Type: application/json\r\nConnection: close\r\n\r\n"
    b'{"error": "this address needs HTTPS: write https:// in the URL"}\n'
)


def _is_our_fault(record: logging.LogRecord) -> bool:
    """False for malformed requests: aiohttp would log a traceback for each, and anybody can send them."""
    return not (record.exc_info and isinstance(record.exc_info[1], HttpProcessingError | web.RequestPayloadError))


log = logging.getLogger("gslb.admin.http")
log.addFilter(_is_our_fault)


class AdminServer:
    """`app` on the listening socket `sock`, which it closes at the end."""

    def __init__(
        self, app: web.Application, sock: socket.socket, tls: Callable[[], ssl.SSLContext | None] = lambda: None
    ) -> None:
        """`tls` returns the context for new connections; None for HTTP."""
        app.middlewares.insert(0, self._track)
        self._runner = web.AppRunner(
            app, access_log=None, logger=log, keepalive_timeout=IDLE_MAX_S, shutdown_timeout=SHUTDOWN_S,
            auto_decompress=False,  # the parser would do it before anybody is authenticated
        )  # fmt: skip
        self._sock, self._tls = sock, tls
        self._listener: ListeningSocket | None = None
        self._opening = ClientConnections(CONNECTIONS_MAX)
        self._requests: dict[web.RequestHandler, web.Request] = {}
        self._clients: dict[web.RequestHandler, bytes] = {}
        self._idle_since: dict[web.RequestHandler, float] = {}  # also of those that are being served

    async def start(self) -> None:
        """Serves until `close`."""
        await self._runner.setup()
        if self._sock.family != socket.AF_UNIX:  # accepted sockets inherit it
            self._sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, int(1000 * IDLE_MAX_S))
        self._sock.setblocking(False)
        self._sock.listen(BACKLOG)
        self._listener = ListeningSocket(self._sock, self._take)

    async def close(self) -> None:
        if self._listener is not None:
            self._listener.close()
        for connection in tuple(self._opening):  # nothing would serve them
            connection.abort()
        await self._runner.cleanup()

    # ------------------------------------------------------------ new connections
    def _take(self, sock: socket.socket, source: str) -> None:
        """Takes an accepted socket."""
        context = self._tls()
        if context is None:
            self._begin(sock, source, None)
            return
        first = _FirstByte(sock, lambda byte: self._choose(first, source, context, byte))
        surplus = self._opening.add(first, parse_address(source) or NOBODY, first.waits_since, may_overflow=False)
        if surplus is not None:
            surplus.abort()

    def _choose(self, first: _FirstByte, source: str, context: ssl.SSLContext, byte: bytes) -> None:
        """Takes a connection whose first byte is there."""
        self._opening.remove(first)
        sock = first.sock
        if byte == HANDSHAKE:
            self._begin(sock, source, context)
        elif byte and (is_loopback(source) or sock.getsockname()[0] == source):
            self._begin(sock, source, None)
        else:
            with sock, contextlib.suppress(OSError):
                if byte:
                    sock.recv(DISCARDED_BYTES)  # otherwise the client may get a reset before the answer
                    sock.send(HTTPS_ONLY)

    def _begin(self, sock: socket.socket, source: str, context: ssl.SSLContext | None) -> None:
        scheme = b"http" if context is None else b"https"
        Handshakes(self._serve, self._opening, scheme=scheme, context=context, head_s=IDLE_MAX_S).begin(sock, source)

    def _serve(self, _scheme: bytes, source: str) -> web.RequestHandler:
        """The protocol of a new connection. Makes room for it."""
        server, now = self._runner.server, asyncio.get_running_loop().time()
        assert server is not None
        alive = set(server.connections)
        self._idle_since = {one: at for one, at in self._idle_since.items() if one in alive or now - at < GRACE_S}
        self._clients = {one: self._clients[one] for one in self._idle_since}
        self._make_room(now)
        new = server()
        self._idle_since[new] = now
        self._clients[new] = client_of(parse_address(source) or NOBODY)
        return new

    def _make_room(self, now: float) -> None:
        """Closes the idle connections that are too many. Requests that are served have limits of their own."""
        since, clients = self._idle_since, self._clients
        idle = [one for one in since if one not in self._requests or not self._requests[one].content.is_eof()]
        ranking = eviction_order(Evictable(one, clients[one], since[one]) for one in idle)
        for candidate in ranking[: max(0, len(idle) + 1 - CONNECTIONS_MAX)]:
            transport = candidate.work.transport
            if now - candidate.since >= GRACE_S and transport is not None:
                transport.abort()

    @web.middleware
    async def _track(self, request: web.Request, handler: Handler) -> web.StreamResponse:
        """Knows which connections have a request."""
        connection = request.protocol
        self._requests[connection] = request
        try:
            return await handler(request)
        finally:
            del self._requests[connection]
            if connection in self._idle_since:
                self._idle_since[connection] = asyncio.get_running_loop().time()


class _FirstByte:
    """Waits for the first byte of a connection, and leaves it there."""

    def __init__(self, sock: socket.socket, then: Callable[[bytes], None]) -> None:
        """`then` gets this byte, or b"" if there is none within IDLE_MAX_S."""
        self.sock, self._then = sock, then
        self.waits_since = time.monotonic()
        self._loop = asyncio.get_running_loop()
        self._loop.add_reader(sock, self._look)
        self._timer = self._loop.call_later(IDLE_MAX_S, self._end, b"")

    def _look(self) -> None:
        try:
            self._end(self.sock.recv(1, socket.MSG_PEEK))
        except BlockingIOError:
            return
        except OSError:
            self._end(b"")

    def _end(self, byte: bytes) -> None:
        self._stop()
        self._then(byte)

    def _stop(self) -> None:
        self._timer.cancel()
        self._loop.remove_reader(self.sock)

    def abort(self) -> None:
        """See ClientConnection."""
        self._stop()
        self.sock.close()
