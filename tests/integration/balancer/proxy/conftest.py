"""A running proxy and backends."""

import asyncio
import itertools
import socket
import ssl
import tempfile
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from functools import partial

import aiohttp
import pytest
from aiohttp import web

from gslb.balancer.proxy.proxy import Proxy
from gslb.common.tasks import FailureLog
from gslb.http.listeners.http2_connection import Http2Connection
from gslb.model import Plan, Pool, Server, Status, World
from tests.integration.balancer.proxy.frontdoor_cluster import Cluster
from tests.support.measuring.counters import local_counters
from tests.support.proxy.proxy_harness import (
    OK,
    Backend,
    Handler,
    RunningProxy,
    answer_ok,
    plan_of,
    pool_of,
)
from tests.support.proxy.request_phases import watch_phases
from tests.support.tls.certificates import Authority


@pytest.fixture(autouse=True)
def _legal_phases(monkeypatch) -> Iterator[None]:
    """Fails a test in which a request or a connection to a server leaves the ways of phases.py."""
    illegal = watch_phases(monkeypatch)
    yield
    assert not illegal


@pytest.fixture(autouse=True)
def failures(monkeypatch) -> Iterator[list[BaseException]]:
    """The exceptions that the proxy has contained and logged. A test must remove those it expects."""
    errors = []
    monkeypatch.setattr(FailureLog, "add", lambda _log, _task, error: errors.append(error))
    yield errors
    if errors:
        raise errors[0]


@pytest.fixture(autouse=True)
def _kernel_times(monkeypatch) -> None:
    """Lets only the test's clock measure waits. A busy machine moves the kernel's."""
    monkeypatch.setattr("gslb.balancer.proxy.departure.arrivals", lambda _transport: None)


@pytest.fixture
def bug(monkeypatch, failures) -> Iterator[Callable[..., None]]:
    """Makes a function raise once, `after` that many good calls. The exception must be logged."""
    bugs = []

    def inject(owner: object, name: str, after: int = 0) -> None:
        original = getattr(owner, name)
        error = RuntimeError(f"a bug in {name}")
        calls = itertools.count()

        def broken(*args, **options):
            if next(calls) == after:
                raise error
            return original(*args, **options)

        bugs.append(error)
        monkeypatch.setattr(owner, name, broken)

    yield inject
    assert failures == bugs
    failures.clear()


@pytest.fixture
async def start() -> AsyncIterator[Callable[..., Awaitable[RunningProxy]]]:
    """Starts a proxy over a plan; ended with the test."""
    started: list[RunningProxy] = []

    async def run(plan: Plan, status: Status | None = None, port: int = 0) -> RunningProxy:
        counters = local_counters(plan)
        proxy = Proxy(plan, counters, clock=asyncio.get_running_loop().time)
        proxy.swap(World(plan, status or Status()))
        listener = await asyncio.get_running_loop().create_server(
            proxy.protocol, "127.0.0.1", port, backlog=4096
        )
        started.append(
            RunningProxy(proxy, plan, counters, listener.sockets[0].getsockname()[1], listener)
        )
        return started[-1]

    yield run
    for running in started:
        running.listener.close()
        running.proxy.close()
    while any(running.proxy.active for running in started):
        await asyncio.sleep(0.01)
    await asyncio.sleep(0.01)  # uvloop closes handles one turn later


@pytest.fixture
async def http2(start) -> AsyncIterator[Callable[..., Awaitable[RunningProxy]]]:
    """Starts a proxy whose listener speaks HTTP/2, as after a TLS handshake; for these servers, or for one Pool."""
    listeners = []

    async def run(*servers, **balancer) -> RunningProxy:
        running = await start(
            plan_of(servers[0] if isinstance(servers[0], Pool) else pool_of(servers), **balancer)
        )
        serve = partial(running.proxy.protocol, b"https", "")
        listener = await asyncio.get_running_loop().create_server(
            lambda: Http2Connection(serve), "127.0.0.1", 0, backlog=4096
        )
        listeners.append(listener)
        running.port = listener.sockets[0].getsockname()[1]
        return running

    yield run
    for listener in listeners:
        listener.close()


@pytest.fixture(scope="session")
def context(tmp_path_factory) -> ssl.SSLContext:
    """The TLS context of a server at 127.0.0.1."""
    issued = Authority(tmp_path_factory.mktemp("keys")).issue("127.0.0.1")
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(issued.certificate, issued.key)
    return context


@pytest.fixture
def refusing_port() -> Iterator[int]:
    """A port that refuses: bound, not listening."""
    with socket.socket() as sock:
        sock.bind(("127.0.0.1", 0))
        yield sock.getsockname()[1]


@pytest.fixture
async def backend() -> AsyncIterator[Callable[..., Awaitable[Backend]]]:
    """Starts backends; ended with the test."""
    started: list[Backend] = []

    async def run(
        handler: Handler = answer_ok, reply: bytes = OK, tls: ssl.SSLContext | None = None
    ) -> Backend:
        started.append(await Backend(handler, reply, tls=tls).start())
        return started[-1]

    yield run
    for server in started:
        await server.stop()
    await asyncio.sleep(0.01)


@pytest.fixture
async def on_socket() -> AsyncIterator[Callable[..., Awaitable[Server]]]:
    """Starts backends on Unix sockets. `tmp_path` may be too long for them."""
    started: list[Backend] = []

    async def run(server: Backend, name: str = "a.sock") -> Server:
        started.append(await server.start_unix(f"{folder}/{name}"))
        return Server(name, f"unix:{folder}/{name}", 0)

    with tempfile.TemporaryDirectory() as folder:
        yield run
        for server in started:
            await server.stop()
        await asyncio.sleep(0.01)


@pytest.fixture
def full_socket() -> Iterator[tuple[Server, socket.socket]]:
    """A server on a Unix socket whose backlog is full, and its listening socket."""
    with tempfile.TemporaryDirectory() as folder, socket.socket(socket.AF_UNIX) as listening:
        path = f"{folder}/full.sock"
        listening.bind(path)
        listening.listen(0)
        listening.setblocking(False)
        with socket.socket(socket.AF_UNIX) as client:
            client.connect(path)
        yield Server("full", f"unix:{path}", 0), listening


@pytest.fixture
async def cluster(tmp_path, backend):
    """An edge and three regions, which `run` starts; ended with the test."""
    new_cluster = Cluster(tmp_path, backend)
    yield new_cluster
    for stop in (*new_cluster.stops, *(sock.close for sock in new_cluster.sockets.values())):
        stop()
    await asyncio.sleep(0.01)


@pytest.fixture
async def websocket_server():
    """An aiohttp server that echoes; gives its port."""

    async def echo(request: web.Request) -> web.WebSocketResponse:
        websocket = web.WebSocketResponse(protocols=("soap",))
        await websocket.prepare(request)
        async for message in websocket:
            if message.type is aiohttp.WSMsgType.TEXT:
                await websocket.send_str(message.data)
            else:
                await websocket.send_bytes(message.data)
        return websocket

    app = web.Application()
    app.router.add_get("/ws", echo)
    runner = web.AppRunner(app, shutdown_timeout=0.1)
    await runner.setup()
    site = web.TCPSite(runner, "127.0.0.1", 0)
    await site.start()
    yield runner.addresses[0][1]
    await runner.cleanup()
