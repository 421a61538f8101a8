"""Accepts the connections of a listening socket, many in each turn of the event loop."""

import asyncio
import socket
import time
from collections.abc import Callable

from gslb.common.socket_watch import SocketWatch

ACCEPTS_MAX = 64  # connections that are accepted in one callback, by default
RETRY_S = 0.1  # the pause after an accept that failed because no file descriptor was free
LONG_TURN_S = 0.002  # after a turn of this length, more connections may be waiting
# For PACED_S, a burst is accepted in steps of this size. See ProtocolServer.
PACED_ACCEPTS = 4
PACED_S = 0.02  # another new client may wait this long behind the burst

OnSocket = Callable[[socket.socket, str], None]


def accept_waiting(listening: socket.socket, on_socket: OnSocket, accepts_max: int) -> int | None:
    """Accept the waiting connections. Returns their number, or None if no file descriptor was free."""
    for count in range(accepts_max):
        try:
            sock, peer = listening.accept()
        except BlockingIOError, InterruptedError, ConnectionAbortedError:
            return count
        except OSError:
            return None
        sock.setblocking(False)
        if isinstance(peer, tuple):  # not on a Unix socket
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        on_socket(sock, peer[0] if isinstance(peer, tuple) else "127.0.0.1")
    return accepts_max


class ProtocolServer:
    """Accepts connections with a server of the event loop.

    This takes a third less time per connection than a ListeningSocket. But libuv accepts only one
    connection in each turn: with turns of 20 ms, a busy worker would accept 50 new clients a
    second. So after a long turn, this class accepts the other connections itself.

    Setting up 200 connections in one turn would stall the open ones for 20 ms, so it begins with a
    few in each turn. If that hasn't emptied the kernel's queue after PACED_S, it accepts as many as
    it may, because a health probe may be waiting there.

    Args:
        protocol: Creates the protocol for a connection that the event loop has accepted.
        on_socket: Receives each socket that this class has accepted.
        accepts_max: How many connections this class accepts at once.
    """

    def __init__(
        self,
        protocol: Callable[[], asyncio.BaseProtocol],
        on_socket: OnSocket,
        accepts_max: int = ACCEPTS_MAX,
    ) -> None:
        self._accepts_max = accepts_max
        self._protocol = protocol
        self._on_socket = on_socket
        self._accepted_at = 0.0
        self._burst_began_at: float | None = None  # set while connections are left waiting

    async def start(self, sock: socket.socket, backlog: int) -> None:
        loop = asyncio.get_running_loop()
        self._duplicate = sock.dup()  # the event loop owns `sock` from now on
        self._duplicate.setblocking(False)
        # Even for a Unix socket: `create_unix_server` would remove its file, which other processes
        # still use.
        self._server = await loop.create_server(self._accepted, sock=sock, backlog=backlog)

    def close(self) -> None:
        self._server.close()
        self._duplicate.close()

    def _accepted(self) -> asyncio.BaseProtocol:
        now = time.monotonic()
        if self._burst_began_at is None and now - self._accepted_at > LONG_TURN_S:
            self._burst_began_at = now

        if self._burst_began_at is not None:
            limit = self._accepts_max
            if now - self._burst_began_at < PACED_S:
                limit = min(limit, PACED_ACCEPTS)
            if accept_waiting(self._duplicate, self._on_socket, limit) != limit:
                self._burst_began_at = None

        self._accepted_at = time.monotonic()
        return self._protocol()


class ListeningSocket:
    """Accepts connections as plain sockets, for the PROXY protocol and for TCP forwarding.

    It starts at once, and needs a running event loop.

    Args:
        sock: A non-blocking listening socket.
        on_socket: Called with each accepted socket and its peer's address, which is 127.0.0.1 on a
            Unix socket.
        accepts_max: How many connections are accepted in one turn of the event loop.
    """

    def __init__(
        self, sock: socket.socket, on_socket: OnSocket, accepts_max: int = ACCEPTS_MAX
    ) -> None:
        self._accepts_max = accepts_max
        self._sock = sock
        self._on_socket = on_socket
        self._loop = asyncio.get_running_loop()
        self._open = True
        self._read()

    def _read(self) -> None:
        if self._open:
            self._watch = SocketWatch(self._loop, self._sock.fileno(), self._accept)

    def close(self) -> None:
        if self._open:
            self._open = False
            self._watch.cancel()
            self._sock.close()

    def _accept(self) -> None:
        if accept_waiting(self._sock, self._on_socket, self._accepts_max) is None:
            # Retrying at once would be a busy loop.
            self._watch.cancel()
            self._loop.call_later(RETRY_S, self._read)
