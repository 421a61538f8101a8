"""Makes HTTP connections of accepted sockets, after a TLS handshake if there is a context.

A server of asyncio would do the same, but nobody could see or bound the connections whose handshake isn't complete.
"""

from __future__ import annotations

import asyncio
import socket
import ssl
import time
from collections.abc import Callable
from functools import partial

from gslb.http.client_address import NOBODY, parse_address
from gslb.http.request import host_name
from gslb.listeners.client_connections import ClientConnections
from gslb.listeners.http_server import HttpConnection
from gslb.tls.contexts import HTTP2

SHUTDOWN_S = 2.0  # the longest wait for the other side's close_notify

Serve = Callable[[bytes, str], asyncio.Protocol]


def _http2(serve: Callable[[], asyncio.Protocol], serves: Callable[[str], bool] = lambda _: True) -> asyncio.Protocol:
    from gslb.listeners.http2.connection import Http2Connection  # noqa: PLC0415 - few listeners have HTTP/2

    return Http2Connection(serve, serves)


def with_h2c(serve: Serve) -> Serve:
    """As `serve`, but a client may begin with HTTP/2, since it knows that we speak it (RFC 9113 §3.3)."""

    def either(scheme: bytes, source: str) -> asyncio.Protocol:
        protocol = serve(scheme, source)
        if isinstance(protocol, HttpConnection):
            protocol.h2c = partial(_http2, partial(serve, scheme, source))
        return protocol

    return either


class Handshakes:
    """The handshakes of one listener; `begin` takes each accepted socket."""

    def __init__(
        self, serve: Serve, clients: ClientConnections, *, scheme: bytes, context: ssl.SSLContext | None, head_s: float
    ) -> None:
        """`serve` makes the protocol of a connection from its scheme and the client's address.

        `head_s`: the most time for a handshake.
        """
        self.serve, self.clients, self.scheme = serve, clients, scheme
        self.serves: Callable[[ssl.SSLObject, str], bool] = lambda *_: True  # see TlsTerminator
        self._context, self._head_s = context, head_s
        self._loop = asyncio.get_running_loop()

    def begin(self, sock: socket.socket, source: str) -> None:
        """Takes an accepted socket of the client `source`."""
        handshake = _Handshake(self, sock, source)
        handshake.task = self._loop.create_task(self._run(handshake))
        surplus = self.clients.add(handshake, parse_address(source) or NOBODY)
        if surplus is not None:
            surplus.abort()

    async def _run(self, handshake: _Handshake) -> None:
        context = self._context
        times_s = (None, None) if context is None else (self._head_s, SHUTDOWN_S)
        try:
            async with asyncio.timeout(self._head_s + SHUTDOWN_S):  # uvloop may wait for ever if the client is gone
                await self._loop.connect_accepted_socket(
                    lambda: handshake, handshake.sock, ssl=context, ssl_handshake_timeout=times_s[0],
                    ssl_shutdown_timeout=times_s[1],
                )  # fmt: skip
        except OSError:  # also ssl.SSLError: the client is gone, or the handshake failed
            handshake.sock.close()
        finally:
            self.clients.remove(handshake)


class _Handshake(asyncio.Protocol):
    """The protocol of a connection until its handshake is complete."""

    __slots__ = ("_handshakes", "_source", "sock", "task", "waits_since")
    task: asyncio.Task[None]

    def __init__(self, handshakes: Handshakes, sock: socket.socket, source: str) -> None:
        self._handshakes, self.sock, self._source = handshakes, sock, source
        self.waits_since = time.monotonic()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        handshakes = self._handshakes
        handshakes.clients.remove(self)
        protocol: asyncio.Protocol
        tls = transport.get_extra_info("ssl_object")
        if tls is not None and tls.selected_alpn_protocol() == HTTP2:
            serve = partial(handshakes.serve, handshakes.scheme, self._source)
            protocol = _http2(serve, lambda host: handshakes.serves(tls, host_name(host)))
        else:
            protocol = handshakes.serve(handshakes.scheme, self._source)
        transport.set_protocol(protocol)
        protocol.connection_made(transport)

    def abort(self) -> None:
        """See ClientConnection. The task may not have begun yet."""
        self.task.cancel()
        self.sock.close()
