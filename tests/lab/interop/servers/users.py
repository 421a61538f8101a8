"""The users of one balancer. They keep their connections open, and never repeat a request."""

import asyncio
import contextlib
import random
import time

from tests.lab.interop.servers.report import Request
from tests.support.clusters.default_cluster import START_S
from tests.support.clusters.single_region import HOST
from tests.support.hosts.private_network import Addresses
from tests.support.proxy.proxy_harness import fields_of, read_body, read_head

SERVICE = "app.example.com"
USERS = 8
RATE_PER_S = 20
WRITE_SHARE = 0.5
WORK_MS = 30
TIMEOUT_S = 15
OK = "ok"


class Client:
    """Sends requests from one address. It opens another connection while all of its own are busy."""

    def __init__(self, port: int, source: str = HOST) -> None:
        self._port = port
        self._source = source
        self._idle: list[tuple[asyncio.StreamReader, asyncio.StreamWriter]] = []

    async def request(self, work_ms: int, body: str | None = None) -> str:
        """Returns OK, or what went wrong."""
        start = f"{'POST' if body else 'GET'} /work?ms={work_ms} HTTP/1.1\r\nHost: {SERVICE}\r\n"
        rest = f"Content-Length: {len(body)}\r\n\r\n{body}" if body else "\r\n"
        # Other errors, such as too many open files, would be ours. They end the cell.
        try:
            async with asyncio.timeout(TIMEOUT_S):
                head, content = await self._exchange((start + rest).encode())
        except (TimeoutError, ConnectionError, asyncio.IncompleteReadError) as error:
            return type(error).__name__
        status = head[9:12].decode()
        if (status, content) == ("200", b"ok"):
            return OK
        return f"{status} {fields_of(head).get('x-gslb-error', '')}".strip()

    async def _exchange(self, message: bytes) -> tuple[bytes, bytes]:
        while self._idle and self._idle[-1][0].at_eof():
            self._idle.pop()[1].close()
        if self._idle:
            reader, writer = self._idle.pop()
        else:
            source = self._source, 0
            reader, writer = await asyncio.open_connection(HOST, self._port, local_addr=source)
        with contextlib.ExitStack() as closing:
            closing.callback(writer.close)
            writer.write(message)
            head = await read_head(reader)
            content = await read_body(reader, head)
            if fields_of(head).get("connection", "").lower() != "close":
                closing.pop_all()
                self._idle.append((reader, writer))
        return head, content

    def close(self) -> None:
        while self._idle:
            self._idle.pop()[1].close()


async def wait_for_answer(port: int) -> None:
    deadline = time.monotonic() + START_S
    with contextlib.closing(Client(port)) as client:
        while (outcome := await client.request(0)) != OK:
            assert time.monotonic() < deadline, f"port {port} doesn't answer: {outcome}"
            await asyncio.sleep(0.1)


class Users:
    """Their requests arrive at random, but alike for each balancer."""

    def __init__(self, port: int, addresses: Addresses) -> None:
        self._clients = [Client(port, addresses.client(256 * user)) for user in range(USERS)]
        self._arrivals = random.Random(1)
        self._methods = random.Random(2)
        self._tasks: list[asyncio.Task[Request]] = []

    def send(self, count: int = 1, work_ms: int = WORK_MS) -> None:
        """Starts so many requests at once."""
        for _ in range(count):
            number = len(self._tasks)
            write = f"write-{number}" if self._methods.random() < WRITE_SHARE else None
            request = self._request(self._clients[number % USERS], work_ms, write)
            self._tasks.append(asyncio.create_task(request))

    async def _request(self, client: Client, work_ms: int, write: str | None) -> Request:
        sent_at = time.monotonic()
        outcome = await client.request(work_ms, write)
        return Request(write, None if outcome == OK else outcome, time.monotonic() - sent_at)

    @contextlib.asynccontextmanager
    async def steady_load(self):
        async def send_forever() -> None:
            due = time.monotonic()
            while True:
                due += self._arrivals.expovariate(RATE_PER_S)
                await asyncio.sleep(due - time.monotonic())
                self.send()

        task = asyncio.create_task(send_forever())
        try:
            yield
        finally:
            task.cancel()

    async def finished(self) -> list[Request]:
        """Waits for all requests so far."""
        return await asyncio.gather(*self._tasks)

    def close(self) -> None:
        for client in self._clients:
            client.close()
