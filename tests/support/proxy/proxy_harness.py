"""Shared by the tests of the proxy: backends that record their requests, small plans, and a raw HTTP client."""

import asyncio
import contextlib
import http.client
import io
import socket
import ssl
from collections.abc import Awaitable, Callable, Iterable, Iterator
from dataclasses import dataclass, field
from types import SimpleNamespace

from gslb.balancer.proxy.proxy import Proxy
from gslb.balancer.selection.algorithm import ALGORITHMS
from gslb.common.telemetry import Counters
from gslb.http.listeners.client_connections import ClientConnections
from gslb.http.listeners.handshakes import Handshakes, Serve
from gslb.http.scheduler import get_scheduler
from gslb.model import (
    Balancer,
    Location,
    Plan,
    Pool,
    Region,
    Retries,
    Route,
    Server,
    ServerFlags,
    Status,
    Timeouts,
)
from tests.support.clusters.sandbox import free_port

Handler = Callable[["Backend", asyncio.StreamReader, asyncio.StreamWriter], Awaitable[None]]
OK = b"HTTP/1.1 200 OK\r\nDate: Thu, 01 Jan 1970 00:00:00 GMT\r\nContent-Length: 2\r\n\r\nok"


async def read_head(reader: asyncio.StreamReader) -> bytes:
    return await reader.readuntil(b"\r\n\r\n")


def fields_of(head: bytes) -> dict[str, str]:
    """The fields of a head by lower-case name; fields of the same name are joined."""
    fields: dict[str, str] = {}
    for line in head.decode("latin-1").split("\r\n")[1:]:
        name, colon, value = line.partition(":")
        if colon:
            key = name.lower()
            fields[key] = f"{fields[key]}, {value.strip()}" if key in fields else value.strip()
    return fields


async def read_body(reader: asyncio.StreamReader, head: bytes) -> bytes:
    """Reads a body with a simple parser that shares no code with gslb."""
    fields = fields_of(head)
    if "chunked" in fields.get("transfer-encoding", ""):
        pieces = []
        while True:
            line = await reader.readline()
            if not line.endswith(b"\r\n"):
                raise asyncio.IncompleteReadError(line, None)
            size = int(line, 16)
            if size == 0:
                while (line := await reader.readline()) != b"\r\n":
                    if not line:
                        raise asyncio.IncompleteReadError(line, None)
                return b"".join(pieces)
            pieces.append(await reader.readexactly(size))
            assert await reader.readexactly(2) == b"\r\n"
    return await reader.readexactly(int(fields.get("content-length", "0")))


async def answer_ok(
    backend: Backend, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
) -> None:
    """Answers every request on the connection with `backend.reply`."""
    while True:
        head = await read_head(reader)
        backend.heads.append(head)
        backend.bodies.append(await read_body(reader, head))
        writer.write(backend.reply)
        await writer.drain()


@dataclass
class Backend:
    """A server that records its requests and counts its connections."""

    handler: Handler = answer_ok
    reply: bytes = OK
    port: int = 0
    connections: int = 0
    heads: list[bytes] = field(default_factory=list)
    bodies: list[bytes] = field(default_factory=list)
    server: asyncio.Server | None = None
    writers: set[asyncio.StreamWriter] = field(default_factory=set)
    tls: ssl.SSLContext | None = None

    async def start(self, port: int | None = None) -> Backend:
        """After `stop`, the port refuses connections, and is free for another `start`."""
        self.port = port or free_port()
        self.server = await asyncio.start_server(
            self._serve, "127.0.0.1", self.port, ssl=self.tls, backlog=4096
        )
        return self

    async def start_unix(self, path: str) -> Backend:
        self.server = await asyncio.start_unix_server(self._serve, path, ssl=self.tls)
        return self

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.connections += 1
        self.writers.add(writer)
        with contextlib.suppress(asyncio.IncompleteReadError, ConnectionError):
            await self.handler(self, reader, writer)
        writer.close()
        self.writers.discard(writer)

    async def stop(self) -> None:
        if self.server is not None:
            self.server.close()
            for writer in tuple(self.writers):
                writer.transport.abort()
            self.server = None


@dataclass
class RunningProxy:
    """A proxy that serves on `port`."""

    proxy: Proxy
    plan: Plan
    counters: Counters
    port: int
    listener: asyncio.Server

    def count(self, name: str, **labels: str) -> int:
        return self.counters.read(name, **labels)


def timing_out_status(*servers: str) -> Status:
    """Return a Status in which the checks of these servers, each `pool/server id`, time out."""
    return Status(server_flags=dict.fromkeys(servers, ServerFlags(is_timing_out=True)))


def pool_of(
    backends: Iterable[Backend | int],
    name: str = "web",
    attempts: int = 2,
    retries: Retries | None = None,
    **options,
) -> Pool:
    """A pool over backends (or bare ports), in round robin."""
    ports = [backend if isinstance(backend, int) else backend.port for backend in backends]
    servers = tuple(
        Server(f"{name}-{i}", "127.0.0.1", port, **options) for i, port in enumerate(ports, 1)
    )
    return Pool(
        name, servers, ALGORITHMS.get("round_robin")(), retries=retries or Retries(attempts)
    )


def plan_of(*pools: Pool, generation: int = 1, session_secret: bytes = b"", **balancer) -> Plan:
    """A plan whose last pool takes every path and whose others take `/<name>/*`."""
    routes = [Route(pool.name, path=f"/{pool.name}/*") for pool in pools[:-1]] + [
        Route(pools[-1].name)
    ]
    region = Region(
        "eu-west", Location(53.3, -6.3), ("192.0.2.10",), (), "http://eu.example.test:8101"
    )
    balancer.setdefault("routes", tuple(routes))
    built = Balancer("eu-west", pools={pool.name: pool for pool in pools}, **balancer)
    regions = {"eu-west": region}
    return Plan("test", generation, regions, {}, {}, balancer=built, session_secret=session_secret)


FAST = Timeouts(connect_s=0.3, first_byte_s=0.6, idle_s=0.6, head_s=0.4, keepalive_s=0.5)


async def two_workers(start, plan):
    """Two proxies that share their counters and wake each other, as the workers of a node."""
    pair = [await start(plan) for _ in range(2)]
    for worker, other in (pair, pair[::-1]):
        worker.proxy.pools["web"].inflight._others = (other.counters.cells,)
        worker.proxy.runtime.wake = lambda _, other=other: other.proxy.runtime.loop.call_soon(
            other.proxy.wake_up
        )
    return pair


async def talk(port: int, data: bytes, timeout_s: float = 60.0, source: str | None = None) -> bytes:
    """Sends `data` and reads until the proxy closes the connection."""
    local = None if source is None else (source, 0)
    reader, writer = await asyncio.open_connection("127.0.0.1", port, local_addr=local)
    try:
        writer.write(data)
        return await asyncio.wait_for(reader.read(), timeout_s)
    finally:
        writer.close()


async def one_response(
    reader: asyncio.StreamReader, method: str = "GET"
) -> tuple[int, dict[str, str], bytes]:
    """Reads one response with a simple parser: status, fields, body."""
    head = await asyncio.wait_for(read_head(reader), 60)
    status = int(head.split(b" ", 2)[1])
    fields = fields_of(head)
    if method == "HEAD" or status < 200 or status in (204, 304):
        return status, fields, b""
    return status, fields, await asyncio.wait_for(read_body(reader, head), 60)


def parsed(reply: bytes, method: str = "GET") -> http.client.HTTPResponse:
    """Parses a whole response with the standard library's client; its body is in `.whole`."""

    class Socket:
        def makefile(self, *_args: object) -> io.BytesIO:
            return io.BytesIO(reply)

    response = http.client.HTTPResponse(Socket(), method=method)  # type: ignore[arg-type]  # only makefile is used
    response.begin()
    response.whole = response.read()
    return response


async def open_listener(serve: Serve, tls: ssl.SSLContext | None, port: int = 0) -> asyncio.Server:
    """Opens a listener as a worker does. `create_server(ssl=...)` would bypass gslb's TLS transport."""
    scheme = b"http" if tls is None else b"https"
    handshakes = Handshakes(serve, ClientConnections(), scheme=scheme, context=tls, head_s=60.0)
    return await asyncio.get_running_loop().create_server(handshakes.protocol, "127.0.0.1", port)


def busy_turn() -> dict[asyncio.Transport, bytes]:
    """Uses up this turn's first write, which never waits. Returns the messages in the batch."""
    batch = get_scheduler().write_batch
    if not batch._is_scheduled:
        batch.write(SimpleNamespace(write=len), b"first")
    return batch._messages


@contextlib.contextmanager
def unresponsive_port() -> Iterator[int]:
    """A port that neither accepts nor refuses: the kernel drops packets if the backlog is full."""
    with contextlib.ExitStack() as stack:
        listener = stack.enter_context(socket.socket())
        listener.bind(("127.0.0.1", 0))
        listener.listen(0)
        for _ in range(4):
            client = stack.enter_context(socket.socket())
            client.setblocking(False)
            client.connect_ex(listener.getsockname())
        yield listener.getsockname()[1]
