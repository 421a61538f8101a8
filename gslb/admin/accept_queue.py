"""A fair queue for new connections to the admin API.

Accepting a socket takes microseconds, but aiohttp needs half a millisecond to serve it. If
connections waited in the kernel's accept queue, a burst from one client would delay all others or
overflow that queue. They are therefore accepted immediately, and wait here.
"""

import asyncio
import contextlib
import logging
import resource
import socket
import time
from collections import deque

from gslb.common.fair_share import exceeds_share
from gslb.common.logs import LogThrottle
from gslb.http.client_address import NOBODY, client_of, parse_address
from gslb.http.listeners.acceptor import OnSocket

CAPACITY_MAX = 4_096  # with this many queued, one client's last connection waits about two seconds
# The queue may use a quarter of the file descriptors. Control needs the rest for Redis, its files,
# and the connections that it serves.
DESCRIPTOR_SHARE = 4
CLIENTS_PER_TURN = 4
DISCARDED_BYTES = 65_536  # how much of a refused request is read before the socket is closed
OVERLOADED = (
    b"HTTP/1.1 503 Service Unavailable\r\nContent-Type: application/json\r\n"
    b"Retry-After: 1\r\nConnection: close\r\n\r\n"
    b'{"error": "too many new connections from this address"}\n'
)

log = logging.getLogger("gslb.admin.http")


def default_capacity() -> int:
    """Return how many connections may wait, given the process's file descriptor limit."""
    descriptors, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    return min(CAPACITY_MAX, descriptors // DESCRIPTOR_SHARE)


def refuse(sock: socket.socket, response: bytes) -> None:
    """Send `response` if that is possible without waiting, and close the socket."""
    with sock, contextlib.suppress(OSError):
        with contextlib.suppress(BlockingIOError):
            sock.recv(DISCARDED_BYTES)  # unread data would turn the close into a reset
        sock.send(response)


class AcceptQueue:
    """Passes accepted sockets to `start`, round robin by client.

    Each iteration of the event loop starts at most one socket of each client.
    """

    def __init__(self, start: OnSocket, capacity: int) -> None:
        self._start = start
        self._free_slots = capacity
        self._by_client: dict[bytes, deque[tuple[socket.socket, str]]] = {}
        self._next_turn: asyncio.Handle | None = None
        self._throttle = LogThrottle()

    def add(self, sock: socket.socket, source: str) -> None:
        """Queue a socket, or refuse it with 503 if its client exceeds its share of the queue."""
        client = client_of(parse_address(source) or NOBODY)
        if exceeds_share(len(self._by_client.get(client, ())), self._free_slots):
            refuse(sock, OVERLOADED)
            self._log_refusal(source)
            return
        self._by_client.setdefault(client, deque()).append((sock, source))
        self._free_slots -= 1
        self._schedule()

    def close(self) -> None:
        """Close the sockets that are still queued."""
        while self._by_client:
            sock, _ = self._pop()
            sock.close()

    def _schedule(self) -> None:
        if self._by_client and self._next_turn is None:
            self._next_turn = asyncio.get_running_loop().call_soon(self._start_next_batch)

    def _start_next_batch(self) -> None:
        self._next_turn = None
        try:
            for _ in range(min(CLIENTS_PER_TURN, len(self._by_client))):
                self._start(*self._pop())
        finally:
            self._schedule()

    def _pop(self) -> tuple[socket.socket, str]:
        """Remove the oldest socket of the first client, and move that client to the back."""
        client = next(iter(self._by_client))
        waiting = self._by_client.pop(client)
        oldest = waiting.popleft()
        if waiting:
            self._by_client[client] = waiting
        self._free_slots += 1
        return oldest

    def _log_refusal(self, source: str) -> None:
        if self._throttle.allows("refused", time.monotonic()):
            log.warning(
                "limit reached: too many pending connections at the admin address",
                extra={"limit": "admin_accept_queue", "key": "LimitNOFILE", "client": source},
            )
