"""The application of the disturbances: pages that need a database, and what doesn't need it."""

import asyncio
import math
import random
from collections import deque
from dataclasses import dataclass, replace

from tests.simulation.processes import Host, clock
from tests.simulation.programs import POLL_PATH, POLL_S, Server
from tests.simulation.trace import APOLOGY_FIELD

STATIC_PATH = "/static/site.css"
SEARCH_PATH = "/search"
EVENTS_PATH = "/events"
HEAVY_QUERY = "?heavy"  # a request that ends with this is never answered
QUICK_S = 0.03
DOWNLOAD_S = 3.0
PART_S = 0.25
EVENT_S = 2.0  # between the events of a stream
JITTER = 0.2  # of each time


@dataclass(frozen=True, slots=True)
class Behaviour:
    """How a Website responds at the moment. What takes for ever goes on at the next change.

    Attributes:
        share: That of the pages which take `page_s`, and get `status`. The others are quick, and succeed.
        status: That of the pages.
        workers: Pages, files and checks wait in one queue for these, even if their clients have
            left. 0 means that there are always enough.
        queue_max: While so many wait for a worker, further requests and checks get 503 at once.
        queue_s: Those that have waited longer than this get 503 when it is their turn.
        apologises: Whether a page that fails has the status 200, as with GraphQL.
        stalls: Whether pages end after their head.
        relay: What a local proxy does while the application behind it is gone: "close" accepts
            connections and closes them, as docker-proxy does, and "502" responds, as nginx does.
        check_errors: The share of the checks that end with 503.
        page_errors: That of the pages which end with 500.
    """

    page_s: float = QUICK_S
    check_s: float = QUICK_S
    file_s: float = QUICK_S
    search_s: float = QUICK_S
    share: float = 1.0
    status: int = 200
    check_status: int = 200
    workers: int = 0
    queue_max: float = math.inf
    queue_s: float = math.inf
    apologises: bool = False
    stalls: bool = False
    relay: str = ""
    check_errors: float = 0.0
    page_errors: float = 0.0


@dataclass(frozen=True, slots=True)
class _Request:
    path: str
    transport: asyncio.Transport
    at_s: float
    has_head: bool = False  # the head of its response has been sent


class Website(Server):
    """Serves pages, static files, long polls and event streams. Each region keeps its own logins.

    Attributes:
        streams: Whether the head of a page is sent at once, before the work for its body.
        flows_s: For how long the body of a page arrives in small parts, like a generated text.
        downloads: Whether that of a static file does, for DOWNLOAD_S.
        part_s: The pause between those parts.
        poll_s: When a long poll is answered, on average.
        checks: How many health checks it has begun to answer.
        failing_checks: So many of the next health checks get 500.
    """

    def __init__(self, host: Host, behaviour: Behaviour) -> None:
        super().__init__(host)
        self.behaviour = behaviour
        self.streams = False
        self.flows_s = 0.0
        self.downloads = False
        self.part_s = PART_S
        self.poll_s = POLL_S
        self.checks = 0
        self.failing_checks = 0
        self._chance = random.Random()  # its own, so that gslb's random numbers don't change it

    async def main(self) -> None:
        self._connections: list[asyncio.Transport] = []
        self._queue = deque[_Request]()
        self._stuck: list[_Request] = []
        self._busy_workers = 0
        await super().main()

    def change(self, behaviour: Behaviour) -> None:
        self.behaviour = behaviour
        self.process.start(self._resume())

    async def _resume(self) -> None:
        while self.behaviour.relay == "close" and self._connections:
            self._connections.pop().close()
        self._busy_workers -= len(self._stuck)
        self._queue.extendleft(reversed(self._stuck))
        self._stuck = []
        self._work()

    def accept(self, transport: asyncio.Transport) -> None:
        if self.behaviour.relay == "close":
            transport.close()
        else:
            self._connections.append(transport)

    def receive(self, head: str, transport: asyncio.Transport) -> None:
        path = head.split(maxsplit=2)[1]
        if self.behaviour.relay:
            self._respond(transport, 502)
        elif path == POLL_PATH:
            if self.poll_s < math.inf:
                self._respond(transport, 200, self.poll_s * self._chance.uniform(0.5, 1.5))
        elif path == EVENTS_PATH:
            self._send_head(transport, "Content-Type: text/event-stream\r\n")
            self._send_body(transport, EVENT_S * self._chance.randint(3, 8), EVENT_S)
        elif len(self._queue) >= self.behaviour.queue_max:
            self._respond(transport, 503)
        elif not path.endswith(HEAVY_QUERY):
            self._enqueue(head, _Request(path, transport, clock.elapsed_s))

    def _enqueue(self, head: str, request: _Request) -> None:
        # A login is looked up in the database, so it fails and hangs like a page.
        works = self.behaviour.page_s < math.inf and self.behaviour.status == 200
        if not (
            works and request.path != STATIC_PATH and self._handles_login(head, request.transport)
        ):
            self._queue.append(request)
            self._work()

    def _work(self) -> None:
        while self._queue and self._busy_workers < (self.behaviour.workers or math.inf):
            self._busy_workers += 1
            self._begin(self._queue.popleft())

    def _begin(self, request: _Request) -> None:
        now, transport = self.behaviour, request.transport
        status, flows_s = 200, 0.0
        if clock.elapsed_s - request.at_s > now.queue_s:
            took_s, status = 0.0, 503
        elif request.path in self.statuses:
            took_s, status = now.check_s, 500 if self.failing_checks else now.check_status
            self.checks += 1
            self.failing_checks = max(0, self.failing_checks - 1)
            if now.check_errors and self._chance.random() < now.check_errors:
                status = 503
        elif request.path == SEARCH_PATH:
            took_s = now.search_s
        elif request.path == STATIC_PATH:
            took_s, flows_s = now.file_s, DOWNLOAD_S * self.downloads
        else:
            is_hit = self._chance.random() < now.share
            took_s, status = (now.page_s, now.status) if is_hit else (QUICK_S, 200)
            flows_s = self.flows_s
            if now.page_errors and self._chance.random() < now.page_errors:
                status = 500
            if self.streams and status == 200 and not request.has_head:
                self._send_head(transport)
                request = replace(request, has_head=True)
            if now.stalls:
                self._busy_workers -= 1
                return
        if took_s == math.inf:
            self._stuck.append(request)
            return
        took_s *= self._chance.uniform(1 - JITTER, 1 + JITTER)
        asyncio.get_running_loop().call_later(took_s, self._finish, request, status, flows_s)

    def _finish(self, request: _Request, status: int, flows_s: float) -> None:
        if request.has_head or (flows_s and status == 200):
            if not request.has_head:
                self._send_head(request.transport)
            self._send_body(request.transport, flows_s, self.part_s)
        elif status != 200 and self.behaviour.apologises and request.path not in self.statuses:
            self._respond(request.transport, 200, fields=f"{APOLOGY_FIELD}: {status}\r\n")
        else:
            self._respond(request.transport, status)
        self._busy_workers -= 1
        self._work()

    def _send_head(self, transport: asyncio.Transport, fields: str = "") -> None:
        if not transport.is_closing():
            transport.write(
                f"HTTP/1.1 200 OK\r\n{fields}Transfer-Encoding: chunked\r\n\r\n".encode()
            )

    def _send_body(self, transport: asyncio.Transport, left_s: float, pause_s: float) -> None:
        """Send a space after each pause, and at the end the name of the host."""
        if transport.is_closing():
            return
        if left_s <= 0:
            name = self.host.name.encode()
            transport.write(b"%x\r\n%b\r\n0\r\n\r\n" % (len(name), name))
            return
        transport.write(b"1\r\n \r\n")
        loop = asyncio.get_running_loop()
        loop.call_later(pause_s, self._send_body, transport, left_s - pause_s, pause_s)
