"""Reads the PROXY header of new connections, and then hands over the socket.

The header comes before the TLS handshake, so it is read from the socket itself, first with
MSG_PEEK. What follows is a normal connection, with or without TLS. A connection from a network that
is not allowed, or without a complete header in time, is closed without a response: the
specification (§2) forbids guessing.
"""

import asyncio
import socket
import time
from collections.abc import Iterable

from gslb.common.limit_log import LimitLog
from gslb.common.socket_watch import SocketWatch
from gslb.errors import HttpError
from gslb.http.client_address import NOBODY, parse_address, parse_networks
from gslb.http.listeners.acceptor import ListeningSocket, OnSocket
from gslb.http.listeners.client_connections import ClientConnections
from gslb.http.proxy_protocol import (
    V2_BODY_BYTES_MAX,
    V2_HEAD_BYTES,
    ConnectionAddresses,
    ProxyHeader,
)

_HEADER_BYTES_MAX = V2_HEAD_BYTES + V2_BODY_BYTES_MAX


class ProxyProtocolAcceptor:
    """Holds the connections of one listening socket until their header is complete.

    It starts at once, and needs a running event loop.

    Args:
        sock: A non-blocking listening socket.
        on_socket: Called with each socket and its client's address.
        clients: All connections of the worker. Until its header arrives, a connection counts as the
            proxy's.
        head_s: The timeout for a header.
        limit_log: The worker's; by default, one that only logs.
    """

    def __init__(
        self,
        sock: socket.socket,
        on_socket: OnSocket,
        clients: ClientConnections,
        *,
        head_s: float,
        limit_log: LimitLog | None = None,
    ) -> None:
        self.limit_log = limit_log or LimitLog()
        self.on_socket = on_socket
        self.clients = clients
        self.head_s = head_s
        self._networks = parse_networks(())
        self._listening = ListeningSocket(sock, self._accept, clients.overflow_max)

    def allow(self, networks: Iterable[str]) -> None:
        """Accept connections from these networks only."""
        self._networks = parse_networks(networks)

    def close(self) -> None:
        """Accept no new connections. Those that were accepted may still send their header."""
        self._listening.close()

    def _accept(self, sock: socket.socket, peer: str) -> None:
        address = parse_address(peer) if sock.family != socket.AF_UNIX else None
        if address is not None and address not in self._networks:
            detail = "the address is not in the listener's proxy_protocol"
            self.limit_log.handshake_failed("proxy_network", detail, peer)
            sock.close()
            return
        pending = _Pending(self, sock, peer)
        surplus = self.clients.add(pending, NOBODY, pending.waits_since)
        if surplus is not None:
            surplus.abort()


class _Pending:
    """A connection whose header is being read. `peer` is the address of the proxy."""

    __slots__ = ("_acceptor", "_header", "_peer", "_sock", "_timer", "_watch", "waits_since")

    def __init__(self, acceptor: ProxyProtocolAcceptor, sock: socket.socket, peer: str) -> None:
        self._acceptor = acceptor
        self._sock = sock
        self._peer = peer
        self._header = ProxyHeader()
        self.waits_since = time.monotonic()
        loop = asyncio.get_running_loop()
        self._timer = loop.call_later(
            acceptor.head_s, self._fail, "no PROXY header arrived within timeouts.head"
        )
        self._watch = SocketWatch(loop, sock.fileno(), self._readable)

    def _readable(self) -> None:
        try:
            data = self._sock.recv(_HEADER_BYTES_MAX, socket.MSG_PEEK)
            if not data:  # such as a TCP check by the proxy
                self.abort()
                return
            length = self._header.take(data)
            self._sock.recv(length)
        except BlockingIOError, InterruptedError:
            return
        except OSError:
            self.abort()
            return
        except HttpError as error:
            self._fail(str(error))
            return
        if self._header.ends is not None:
            self._end(self._header.ends)

    def _fail(self, detail: str) -> None:
        self._acceptor.limit_log.handshake_failed("proxy_header", detail, self._peer)
        self.abort()

    def abort(self) -> None:
        self._end(None)

    def _end(self, ends: ConnectionAddresses | None) -> None:
        """Hand over the socket, or close it if there is no header (`ends` is None)."""
        acceptor = self._acceptor
        self._timer.cancel()
        self._watch.cancel()
        acceptor.clients.remove(self)
        if ends is None:
            self._sock.close()
        else:  # without addresses it is a health check by the proxy itself
            acceptor.on_socket(self._sock, ends.source or self._peer)
