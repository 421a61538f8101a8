"""Bounds how much memory and how many servers a worker gives to unfinished requests of slow clients. Core.

A client that sends its request's body slowly would keep a server busy for nothing. So the body is collected first. The
request goes to a server when its body is complete. It goes there unfinished only if BODY_BYTES_MAX are collected, if
the memory for bodies is full, if a chunked body goes on for longer than STREAM_S (it may be a stream), or if its pool
or its head requires it. One client may occupy only a part of a pool's servers with unfinished requests and tunnels.
"""

from __future__ import annotations

import ipaddress
import math
from collections.abc import Iterable

from gslb.http.client_address import client_of
from gslb.http.request_head import CHUNKED

BODY_BYTES_MAX = 262_144  # collected bytes of one request
CLIENT_BYTES_MAX = 8_388_608  # collected bytes of all requests of one client
WORKER_BYTES_MAX = 67_108_864  # collected bytes of all requests of a worker
STREAM_S = 1.0
CALL_S = 0.01  # the same for gRPC: a unary call is complete by then, so it can be sent again
HELD_SHARE = 0.5  # one client's share of a pool whose servers have `max_connections`
HELD_MAX = 32  # one client's unfinished requests in other pools; tunnels have no limit there


class Uploads:
    """The unfinished requests of one worker."""

    def __init__(self, workers: int) -> None:
        """`workers`: how many share the places."""
        self._workers = workers
        self.bytes = 0
        self.bytes_of: dict[bytes, int] = {}  # by client
        self.held: dict[tuple[bytes, str], int] = {}  # unfinished requests at servers, by client and pool
        self.told = False  # whether the log has said that a client reached its limit

    def most(self, places: int, *, is_tunnel: bool) -> float:
        """How many unfinished requests one client may have at a pool's servers. `places`: the pool's limit; 0: none."""
        if places:
            return max(1, math.ceil(places * HELD_SHARE / self._workers))
        return math.inf if is_tunnel else HELD_MAX


class Upload:
    """One request, from its head to its end. `end` returns all that it has taken."""

    __slots__ = (
        "_body", "_client", "_holds", "_is_long", "_is_tunnel", "_size", "_uploads", "at_once", "began", "moved",
        "pool",
    )  # fmt: skip

    def __init__(
        self, uploads: Uploads, address: bytes, pool: str, size: int, now: float, *,
        at_once: bool = False, is_tunnel: bool = False, is_call: bool = False,
    ) -> None:  # fmt: skip
        """`size`: of what has come. `at_once`: no more is collected. `is_tunnel`: it asks for another protocol.

        `is_call`: it is a call of gRPC, which may go on for as long as a tunnel.
        """
        self._uploads, self._client, self.pool = uploads, client_of(ipaddress.ip_address(address.decode())), pool
        self.at_once, self._is_tunnel, self._is_long = at_once or is_tunnel, is_tunnel, is_tunnel or is_call
        self._holds = False  # a place at a server
        self._body = bytearray()
        self._size = 0  # bytes that count for the client
        self.began = self.moved = now  # when the head came, and the last piece
        self._count(size)

    def add(self, pieces: Iterable[bytes | memoryview], now: float) -> None:
        before = len(self._body)
        for piece in pieces:
            self._body += piece
        self._count(len(self._body) - before)
        self.moved = now

    def take(self) -> bytearray:
        """What was collected. It counts until the end of the request, which may be sent again."""
        body, self._body = self._body, bytearray()
        return body

    def _count(self, size: int) -> None:
        uploads, client = self._uploads, self._client
        self._size += size
        uploads.bytes += size
        uploads.bytes_of[client] = left = uploads.bytes_of.get(client, 0) + size
        if not left:
            del uploads.bytes_of[client]

    @property
    def is_full(self) -> bool:
        """Whether no more is collected."""
        uploads = self._uploads
        return (
            self.at_once
            or self._size >= BODY_BYTES_MAX
            or uploads.bytes >= WORKER_BYTES_MAX
            or uploads.bytes_of.get(self._client, 0) >= CLIENT_BYTES_MAX
        )

    def may_go(self, left: int, places: int, now: float) -> bool:
        """Whether the request goes to a server now. `left`: what is still to come of its body."""
        if self._holds or (not left and not self._is_tunnel):
            return True
        if not self.is_full and (left != CHUNKED or now < self.began + STREAM_S):
            return False
        held, key = self._uploads.held, (self._client, self.pool)
        self._holds = held.get(key, 0) < self._uploads.most(places, is_tunnel=self._is_long)
        if self._holds:
            held[key] = held.get(key, 0) + 1
        return self._holds

    def complete(self) -> None:
        """The body is complete: from now on its server, not its client, decides how long the request takes."""
        if self._holds and not self._is_tunnel:
            self._release()

    def _release(self) -> None:
        held, key = self._uploads.held, (self._client, self.pool)
        self._holds = False
        held[key] -= 1
        if not held[key]:
            del held[key]

    def end(self) -> None:
        self._count(-self._size)
        if self._holds:
            self._release()
