"""Clients that send requests at a constant rate, however slow the responses are, and count what happens to each.

Request n belongs to client n modulo their number. A client has one connection and one request at a time. If it is busy,
its next request waits, and this time counts (else a slow balancer would get fewer requests, and look fast).
Over HTTP/2 a client has one stream at a time, and STREAMS clients share a connection.
"""

from __future__ import annotations

import asyncio
import time
from collections import Counter, deque
from collections.abc import Callable
from dataclasses import dataclass, field

from tests.lab.bench.failures.servers import BODY
from tests.support.http2_channel import Channel

TICK_S = 0.001
STALL_S = 5.0  # after such a time without any response, the rest has failed
RECONNECT_S = 0.05
SLOW_S = 0.1  # a request that takes longer is noticed by its client
STREAMS = 64
BEFORE_FAULT = 30  # responses at least: a busy machine may have had none in that time
GET = b"GET /%d HTTP/1.1\r\nHost: www.example.com\r\n\r\n"
POST = b"POST /%d HTTP/1.1\r\nHost: www.example.com\r\nContent-Length: %d\r\n\r\n%b"


@dataclass
class Outcome:
    """What the clients saw. Times are seconds since the start."""

    requests: int = 0
    # (a POST, sent at, failed at, how)
    failures: list[tuple[bool, float, float, str]] = field(default_factory=list)
    served: list[int] = field(default_factory=list)  # by client
    failed: list[int] = field(default_factory=list)  # by client
    slowest_s: float = 0.0
    fault_at: float = 0.0  # when the fault had happened
    # when the last request failed, or was answered after more than SLOW_S
    disturbed_at: float = 0.0
    http2: Counter[str] = field(default_factory=Counter)  # connections, streams, GOAWAYs


def _address(client: int) -> str:
    """Each has its own, since algorithms may hash it."""
    return f"127.0.{1 + client // 250}.{1 + client % 250}"


class _Client(asyncio.Protocol):
    """One client with its connection."""

    def __init__(self, load: Load, number: int) -> None:
        self._load = load
        self._number = number
        self._transport: asyncio.Transport | None = None
        self._received = b""
        self._sent_at = 0.0
        # the request that is being served, and when it was due
        self._now: tuple[int, float] | None = None
        self.waiting: deque[tuple[int, float]] = deque()

    async def connect(self) -> None:
        while True:
            try:
                await asyncio.get_running_loop().create_connection(
                    lambda: self,
                    "127.0.0.1",
                    self._load.port,
                    local_addr=(_address(self._number), 0),
                )
            except OSError as error:
                if self.waiting:
                    self._sent_at = time.monotonic()
                    self._now = self.waiting.popleft()
                    self._end(f"connect: {error}")
                await asyncio.sleep(RECONNECT_S)
            else:
                return

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = transport
        self._next()

    def connection_lost(self, exc: Exception | None) -> None:
        self._transport = None
        self._received = b""
        if self._now is not None:
            self._end("closed")
        if not self._load.over:
            self._load.start(self.connect())

    def send(self, request: int, due: float) -> None:
        self.waiting.append((request, due))
        if self._now is None and self._transport is not None:
            self._next()

    def _next(self) -> None:
        if self.waiting and self._transport is not None and not self._transport.is_closing():
            self._now = self.waiting.popleft()
            self._sent_at = time.monotonic()
            self._transport.write(self._load.message(self._now[0]))

    def data_received(self, data: bytes) -> None:
        self._received += data
        if self._now is None or len(self._received) < 12:
            return
        if self._received[9:12] != b"200":
            self._end(self._received[9:12].decode("latin-1"))
            if self._transport is not None:
                self._transport.abort()
        elif self._received.endswith(BODY):
            self._end("")
            self._next()

    def _end(self, failure: str) -> None:
        """The request is over."""
        assert self._now is not None
        (request, due) = self._now
        self._now = None
        self._received = b""
        self._load.ended(self._number, request, due, self._sent_at, failure)

    def give_up(self) -> None:
        while self._now is not None or self.waiting:
            self._now = self._now or self.waiting.popleft()
            self._end("no answer")


class _Http2Client:
    """One client on a connection that it shares."""

    def __init__(self, load: Load, number: int, channel: Channel) -> None:
        self._load = load
        self._number = number
        self._channel = channel
        self._waiting: deque[tuple[int, float]] = deque()  # the first one is being served
        self._sent_at = 0.0
        self.connect = channel.connect

    def send(self, request: int, due: float) -> None:
        self._waiting.append((request, due))
        if len(self._waiting) == 1:
            self._load.start(self._ask(request))

    async def _ask(self, request: int) -> None:
        self._sent_at = time.monotonic()
        body = b"%d" % request * self._load.is_post(request)
        method, fields = ("POST", [("content-length", str(len(body)))]) if body else ("GET", [])
        try:
            response = await self._channel.request(
                method, "www.example.com", f"/{request}", fields, body
            )
            failure = (
                "" if (response.status, response.body) == (200, BODY) else str(response.status)
            )
        except OSError as error:
            failure = str(error)
        if self._waiting:  # else it has given up
            ended = self._waiting.popleft()
            if self._waiting:
                self._load.start(self._ask(self._waiting[0][0]))
            self._load.ended(self._number, *ended, self._sent_at, failure)

    def give_up(self) -> None:
        while self._waiting:
            self._load.ended(self._number, *self._waiting.popleft(), self._sent_at, "no answer")
        self._channel.close()


class Load:
    """`clients` send to `port` for `seconds`; every `post_each`-th request is a POST (0: none).

    `rate`: requests a second of all clients together; 0: each client sends as soon as it has its response.
    """

    def __init__(
        self,
        port: int,
        clients: int,
        rate: float,
        seconds: float,
        post_each: int = 0,
        *,
        http2: bool = False,
    ) -> None:
        self.port = port
        self._rate = rate
        self._seconds = seconds
        self._post_each = post_each
        self._tasks: set[asyncio.Task[None]] = set()
        self._begun = self._ended_at = 0.0
        self.over = False
        self.outcome = Outcome(served=[0] * clients, failed=[0] * clients)
        if http2:
            counts = self.outcome.http2
            channels = [
                Channel(("127.0.0.1", port), counts, _address(first))
                for first in range(0, clients, STREAMS)
            ]
            self._clients = [
                _Http2Client(self, number, channels[number // STREAMS]) for number in range(clients)
            ]
        else:
            self._clients = [_Client(self, number) for number in range(clients)]

    def is_post(self, request: int) -> bool:
        return bool(self._post_each) and request // len(self._clients) % self._post_each == 0

    def message(self, request: int) -> bytes:
        if not self.is_post(request):
            return GET % request
        body = b"%d" % request
        return POST % (request, len(body), body)

    def start(self, coroutine: Callable[[], None]) -> None:
        task = asyncio.get_running_loop().create_task(coroutine)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    def ended(self, client: int, request: int, due: float, sent_at: float, failure: str) -> None:
        self._ended_at = now = time.monotonic()
        outcome = self.outcome
        if failure:
            outcome.failed[client] += 1
            outcome.failures.append(
                (self.is_post(request), sent_at - self._begun, now - self._begun, failure)
            )
        else:
            outcome.served[client] += 1
        outcome.slowest_s = max(outcome.slowest_s, now - due)
        if failure or now - due > SLOW_S:
            outcome.disturbed_at = now - self._begun
        if not self._rate and not self.over:
            self._send(client, now)

    def _send(self, client: int, due: float) -> None:
        self._clients[client].send(self.outcome.requests, due)
        self.outcome.requests += 1

    async def run(
        self, fault: Callable[[], None] | None = None, fault_at_s: float = 0.0
    ) -> Outcome:
        """Runs the load, and lets the fault happen meanwhile."""
        await asyncio.gather(*(client.connect() for client in self._clients))
        self._begun = begun = time.monotonic()
        if not self._rate:
            for client in range(len(self._clients)):
                self._send(client, begun)
        now = begun
        end = begun + self._seconds
        while now < end:
            now = min(time.monotonic(), end)
            if fault and now >= begun + fault_at_s and sum(self.outcome.served) >= BEFORE_FAULT:
                fault()
                fault = None
                self.outcome.fault_at = time.monotonic() - begun
            while self._rate and (due := begun + self.outcome.requests / self._rate) <= now:
                self._send(self.outcome.requests % len(self._clients), due)
            await asyncio.sleep(TICK_S)
        self.over = True
        outcome = self.outcome
        self._ended_at = time.monotonic()
        while sum(outcome.served) + len(outcome.failures) < outcome.requests:
            if time.monotonic() > self._ended_at + STALL_S:
                break
            await asyncio.sleep(TICK_S)
        for client in self._clients:
            client.give_up()
        return outcome
