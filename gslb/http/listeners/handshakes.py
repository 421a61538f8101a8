"""Gives accepted sockets their protocol, after a TLS handshake if there is one.

A connection counts towards the worker's limit from the start, so incomplete handshakes are limited,
too.
"""

import asyncio
import socket
import ssl
import time
from collections import Counter
from collections.abc import Callable
from functools import partial
from typing import Any, cast

from gslb.common.limit_log import LimitLog
from gslb.common.metrics import HandshakeFailure
from gslb.http.client_address import NOBODY, parse_address
from gslb.http.listeners.client_connections import PROXY, ClientConnections
from gslb.http.listeners.client_socket import peer_address
from gslb.http.listeners.http_server import HttpConnection
from gslb.http.listeners.tls_handshake import TlsHandshake
from gslb.http.probe_token import has_token
from gslb.http.request import host_name
from gslb.http.request_head import bad_request
from gslb.http.scheduler import OVERLOADED_S, Task, get_scheduler
from gslb.http.socket_reader import closed_by_peer
from gslb.http.tls.contexts import HTTP2, context_for_hello, tls_reason
from gslb.model import BuiltinLimit

# A node without HTTP/2 must not load nghttp2: see node/preload.py.
lazy from gslb.http.listeners.http2_connection import Http2Connection

BEGUN_MAX = 16  # sockets of one client that get a transport at once in a burst
PROBERS_MAX = 4_096
HTTPS_REQUIRED = "a plain HTTP request was sent to an HTTPS port"

Serve = Callable[[bytes, str], asyncio.Protocol]


def _http2(
    serve: Callable[[], asyncio.Protocol], serves: Callable[[str], bool] = lambda _: True
) -> asyncio.Protocol:
    return Http2Connection(serve, serves)


def with_h2c(serve: Serve) -> Serve:
    """Wrap `serve` so that a client may start with HTTP/2 by prior knowledge (RFC 9113 §3.3)."""

    def either(scheme: bytes, source: str) -> asyncio.Protocol:
        protocol = serve(scheme, source)
        if isinstance(protocol, HttpConnection):
            protocol.h2c = partial(_http2, partial(serve, scheme, source))
        return protocol

    return either


class Handshakes:
    """Creates the protocols for the connections of one listener.

    Args:
        serve: Creates the protocol of a connection from its scheme and its client's address.
        clients: All connections of the worker.
        scheme: The scheme of the listener.
        context: The TLS context, if the listener has TLS. The attribute may be replaced.
        head_s: The timeout of a handshake.
        in_progress: Limits the handshakes that have allocated their memory; None for no limit.
        limit_log: The worker's; by default, one that only logs.
        serves: Returns whether a connection's certificate is valid for a host: see TlsTerminator.
        is_http: False for a TCP listener. It gets no probes for which a full worker must make room,
            and its clients would not understand an HTTP error.
    """

    def __init__(
        self,
        serve: Serve,
        clients: ClientConnections,
        *,
        scheme: bytes,
        context: ssl.SSLContext | None,
        head_s: float,
        in_progress: ClientConnections | None = None,
        limit_log: LimitLog | None = None,
        serves: Callable[[ssl.SSLObject, str], bool] = lambda *_: True,
        is_http: bool = True,
    ) -> None:
        self.is_http = is_http
        self.clients = clients
        self.in_progress = in_progress
        self.head_s = head_s
        self.limit_log = limit_log or LimitLog()
        self._serves = serves
        self._serve = serve
        self._scheme = scheme
        self.context = context
        self._begun: Counter[bytes] = Counter()  # sockets from the current burst, by client
        self._probers: set[bytes] = set()
        self._tasks: set[asyncio.Task[None]] = set()

    def protocol(self, source: str = "") -> asyncio.BaseProtocol:
        """Return a connection's first protocol. `source` is the client in a PROXY header."""
        if self.context is None:
            return self._serve(self._scheme, source)
        return _ClientHandshake(self, self.context, source)

    def begin(self, sock: socket.socket, source: str = "") -> None:
        """Adopt a socket that the event loop hasn't accepted itself. See `protocol`."""
        task = asyncio.get_running_loop().create_task(self._adopt(sock, source))
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    @property
    def adopting(self) -> int:
        """The number of sockets that wait for their transport, and so aren't in `clients`."""
        return len(self._tasks)

    def take_accepted(self, sock: socket.socket, peer: str) -> None:
        """Like `begin`, for a socket from a burst.

        A transport costs five times as much as an accept, so the sockets of a client with a backlog
        wait without one. Otherwise one client could fill the kernel's accept queue, in which health
        probes would have to wait, too.
        """
        address = parse_address(peer) or NOBODY
        client = self.clients.client_of(address)
        hellos = get_scheduler().client_hellos
        has_backlog = hellos.delay_s(client) > 0 or self._begun[client] >= BEGUN_MAX
        if client == PROXY or client in self._probers or not has_backlog:
            if not self._begun:
                asyncio.get_running_loop().call_soon(self._begun.clear)
            self._begun[client] += 1
            self.begin(sock)
        elif hellos.delay_s(client) > OVERLOADED_S:
            self.limit_log.reached(BuiltinLimit.WORKER_CPU, client=peer)
            sock.close()
        else:
            parked = _ParkedSocket(self, sock)
            surplus = self.clients.add(parked, address, time.monotonic(), may_overflow=False)
            if surplus is not None:
                surplus.abort()
            if surplus is not parked:
                hellos.submit(client, parked.begin)

    def add_prober(self, client: bytes) -> None:
        """Note that this client sends health probes, so its sockets must be read at once."""
        if len(self._probers) < PROBERS_MAX:
            self._probers.add(client)

    async def _adopt(self, sock: socket.socket, source: str) -> None:
        try:
            await asyncio.get_running_loop().connect_accepted_socket(
                partial(self.protocol, source), sock
            )
        except OSError:  # the client has disconnected
            sock.close()

    def negotiated_protocol(self, tls: ssl.SSLObject, source: str) -> asyncio.Protocol:
        """Return the protocol of a connection after its handshake."""
        serve = partial(self._serve, self._scheme, source)
        if tls.selected_alpn_protocol() == HTTP2:
            return _http2(serve, lambda host: self._serves(tls, host_name(host)))
        return serve()

    def refuse_plain(self, transport: asyncio.Transport, source: str, data: bytes) -> None:
        """Answer plain HTTP at a TLS port like any other invalid request."""
        protocol = self._serve(b"http", source)
        if not isinstance(protocol, HttpConnection):
            transport.abort()
            return
        transport.resume_reading()
        protocol.connection_made(transport)
        if not transport.is_closing():
            protocol.refuse(bad_request("https_required", HTTPS_REQUIRED), data)


class _ParkedSocket:
    """An accepted socket that waits for its client's turn. It is a ClientConnection."""

    __slots__ = ("_handshakes", "_sock")
    waits_since = None

    def __init__(self, handshakes: Handshakes, sock: socket.socket) -> None:
        self._handshakes = handshakes
        self._sock = sock

    def begin(self) -> None:
        self._handshakes.clients.remove(self)
        self._handshakes.begin(self._sock)

    def abort(self) -> None:
        self._sock.close()


class _ClientHandshake(TlsHandshake):
    """The TLS handshake with one client. It is a ClientConnection."""

    def __init__(self, handshakes: Handshakes, context: ssl.SSLContext, source: str) -> None:
        super().__init__(context, handshakes.limit_log)
        self._handshakes = handshakes
        self._source = source
        self._began = time.monotonic()
        self._has_hello = False
        self._is_probe = False
        self._has_ended = False

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        super().connection_made(transport)
        handshakes = self._handshakes
        self._timer = asyncio.get_running_loop().call_later(handshakes.head_s, self._time_out)
        self._address = parse_address(self._source or peer_address(transport)) or NOBODY
        surplus = handshakes.clients.add(
            self, self._address, self._began, may_overflow=handshakes.is_http
        )
        if surplus is not None:
            surplus.abort()

    @property
    def waits_since(self) -> float | None:
        return None if self.is_queued else self._began

    def abort(self) -> None:
        self._has_ended = True  # whoever aborts it reports why
        self.transport.abort()

    def _time_out(self) -> None:
        if self.is_queued:  # the client is waiting for us
            self._timer = asyncio.get_running_loop().call_later(
                self._handshakes.head_s, self._time_out
            )
        else:
            self._report("tls_timeout", "the TLS handshake took longer than timeouts.head")
            self.abort()

    def _admit(self) -> bool:
        if closed_by_peer((self.transport,)):  # the client gave up while it waited in the queue
            return False
        in_progress = self._handshakes.in_progress
        surplus = None
        if in_progress is not None and not self._is_probe:
            surplus = in_progress.add(self, self._address, time.monotonic(), may_overflow=False)
        if surplus is not None:
            surplus.abort()
        return surplus is not self

    def _context_for(self, data: bytes) -> ssl.SSLContext:
        return context_for_hello(self._context, data)

    def _peer(self) -> dict[str, Any]:
        return {"client": self._address}

    def _enqueue(self, step: Task, data: bytes) -> None:
        # A method begins with a capital letter, and TLS with the byte 22.
        if not self._has_hello and data[:1].isupper() and self._handshakes.is_http:
            self._report("plain_http", HTTPS_REQUIRED)
            self._end()
            self._handshakes.refuse_plain(self.transport, self._source, data)
            return

        scheduler = get_scheduler()
        clients = self._handshakes.clients
        client = clients.client_of(self._address)
        queue = scheduler.client_handshakes if self._has_hello else scheduler.client_hellos
        if not self._has_hello and has_token(data, clients.probe_tokens):
            self._is_probe = True
            clients.admit(self, self._address, is_probe=True)
            self._handshakes.add_prober(client)
        self._has_hello = True
        if self._is_probe:
            scheduler.probes.submit(step)
        else:
            queue.submit(client, step)

    def _succeeded(self, encrypted: asyncio.Transport) -> None:
        self._end()
        tls = cast("ssl.SSLObject", encrypted.get_extra_info("ssl_object"))
        protocol = self._handshakes.negotiated_protocol(tls, self._source)
        encrypted.set_protocol(protocol)
        protocol.connection_made(encrypted)

    def _failed(self, error: Exception) -> None:
        if isinstance(error, ssl.SSLCertVerificationError):
            self._report("tls_error", f"invalid client certificate: {error.verify_message}")
        elif isinstance(error, ssl.SSLError) and error.reason == "CALLBACK_FAILED":
            self._report("tls_error", "there is no certificate, or the server name is not ASCII")
        elif isinstance(error, ssl.SSLError):
            self._report("tls_error", tls_reason(error))
        else:
            self._report("tls_closed", "the client closed the connection in the TLS handshake")
        self._end()

    def _report(self, reason: HandshakeFailure, detail: str) -> None:
        """Report the failure once, unless the client has sent nothing, as a TCP check does."""
        if not self._has_ended and (self._has_hello or self._received):
            self._handshakes.limit_log.handshake_failed(reason, detail, self._address)

    def _end(self) -> None:
        self._has_ended = True
        self._timer.cancel()
        self._handshakes.clients.remove(self)
        if self._handshakes.in_progress is not None:
            self._handshakes.in_progress.remove(self)
