"""Ends the connections to a region that has lost its power, or its route from here.

Nothing closes such a connection, so its request would wait for `timeouts.first_byte`. Health checks
can't decide this: the region may be drained, or up for all other sites. The same goes for
an HTTP/2 connection to a server, on which all new requests would wait.
"""

import asyncio
import socket

from gslb.http.socket_reader import open_socket, send_queue_bytes, set_socket_option
from gslb.http.sweeper import Sweep, surviving

# A connection ends if the other host acknowledges nothing for this long. At 400 ms, TCP sends a
# packet five times in that time.
SILENT_S = 10
CHECK_INTERVAL_S = 1.0
_RETRANSMITS_OFFSET = 2  # in Linux's struct tcp_info


class DeadPeerDetector:
    """Lets the kernel close one worker's silent connections. A slow peer still acknowledges."""

    def __init__(self) -> None:
        # For each open connection, whether it is shared, and whether it has the timeout now.
        self._watched: dict[asyncio.BaseTransport, tuple[bool, bool]] = {}
        self._check_at = 0.0

    def watch_region(self, transport: asyncio.BaseTransport) -> None:
        """Watch a new TCP connection to a region. Keepalive covers the time in which no data is in flight."""
        set_socket_option(transport, socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        set_socket_option(transport, socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, SILENT_S // 2)
        set_socket_option(transport, socket.IPPROTO_TCP, socket.TCP_KEEPINTVL, 1)
        set_socket_option(transport, socket.IPPROTO_TCP, socket.TCP_KEEPCNT, SILENT_S // 2)
        self._watched[transport] = False, False

    def watch_shared(self, transport: asyncio.BaseTransport) -> None:
        """Watch a new HTTP/2 connection. It also ends if data can't be sent, as without a route."""
        self._watched[transport] = True, False

    def sweep(self, now: float) -> Sweep:
        """Limit the time of the connections that wait for an acknowledgement.

        A permanent TCP_USER_TIMEOUT would also end an upload that the server reads slowly (tcp(7)),
        and a quiet connection that has lost one keepalive probe.
        """
        if now < self._check_at:
            return
        self._check_at = now + CHECK_INTERVAL_S

        for transport in surviving(self._watched):
            self._check(transport)
            yield

    def _check(self, transport: asyncio.BaseTransport) -> None:
        sock = open_socket(transport)
        if sock is None:
            del self._watched[transport]
            return
        tcp_info = sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _RETRANSMITS_OFFSET + 1)
        is_shared, was_waiting = self._watched[transport]
        is_waiting = tcp_info[_RETRANSMITS_OFFSET] > 0 or (is_shared and send_queue_bytes(sock) > 0)
        if is_waiting != was_waiting:
            self._watched[transport] = is_shared, is_waiting
            timeout_ms = 1000 * SILENT_S if is_waiting else 0
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, timeout_ms)
