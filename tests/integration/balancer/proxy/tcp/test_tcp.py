"""TCP listeners over real sockets: all bytes, half-close, back-pressure, resets, algorithms, PROXY headers."""

import asyncio
import contextlib
import hashlib
import json
import os
import socket
import struct
import time
from dataclasses import replace
from pathlib import Path

import pytest

from gslb.balancer.proxy.proxy import Proxy
from gslb.balancer.proxy.servers.pool import ProxyPool
from gslb.balancer.proxy.tcp.forwarder import Forwarder, TcpSession
from gslb.balancer.proxy.tcp.relay import BULK_AFTER, READ_BYTES_MAX, RelayDirection
from gslb.balancer.selection.algorithm import ALGORITHMS
from gslb.common.tasks import watch
from gslb.model import (
    AccessRule,
    BreakerRule,
    Listener,
    NetworkSet,
    Queue,
    RequestLogRule,
    Retries,
    RouteTimeouts,
    State,
    Status,
    World,
)
from gslb.runtime.sockets import open_socket, open_unix
from tests.support.clocks.async_wait import until
from tests.support.measuring.counters import local_counters, server_stats
from tests.support.proxy.proxy_harness import Backend, plan_of, pool_of, unresponsive_port

RESET = struct.pack("ii", 1, 0)


class Server:
    """A TCP server whose connections a coroutine serves."""

    def __init__(self, handler):
        self.handler = handler
        self.peers = []
        self.tasks = set()

    async def start(self):
        self.server = await asyncio.start_server(self._serve, "127.0.0.1", 0)
        self.port = self.server.sockets[0].getsockname()[1]
        return self

    async def _serve(self, reader, writer):
        self.peers.append((reader, writer))
        with contextlib.suppress(ConnectionError, asyncio.IncompleteReadError):
            await self.handler(reader, writer)
        writer.close()

    async def stop(self):
        self.server.close()
        for _, writer in self.peers:
            writer.transport.abort()


async def echo(reader, writer):
    while data := await reader.read(65_536):
        writer.write(data)
        await writer.drain()
    writer.write_eof()


@pytest.fixture
async def server():
    started = []

    async def start(handler=echo):
        started.append(await Server(handler).start())
        return started[-1]

    yield start
    for tcp_server in started:
        await tcp_server.stop()
    await asyncio.sleep(0.02)


class Running:
    def __init__(self, forwarder, plan, counters, port, proxy):
        self.forwarder = forwarder
        self.plan = plan
        self.counters = counters
        self.port = port
        self.proxy = proxy

    def count(self, name, **labels):
        return self.counters.read(name, pool="web", **labels)

    @property
    def pool(self) -> ProxyPool:
        return self.proxy.pools["web"]


@pytest.fixture
async def start():
    """Starts TCP mode over a pool."""
    proxies = []

    async def run(pool, listener=None, access_log=None):
        sock = open_socket("127.0.0.1", 0, socket.SOCK_STREAM)
        port = sock.getsockname()[1]
        listener = replace(listener or Listener(""), address=f"127.0.0.1:{port}", pool="web")
        plan = replace(plan_of(pool), listeners=(listener,), access_log=access_log)
        counters = local_counters(plan)
        proxy = Proxy(plan, counters)
        forwarder = Forwarder(lambda: proxy.pools, proxy.runtime.clients, proxy.meter)
        assert forwarder._timer is None, "a region without TCP listeners needs no sweeps"
        forwarder.open(sock, listener, 1.0)
        forwarder.swap(plan, counters)
        proxies.append(Running(forwarder, plan, counters, port, proxy))
        return proxies[-1]

    yield run
    for running in proxies:
        for listener in running.forwarder.listeners.values():
            listener.close()
        running.forwarder.close()
        running.proxy.close()
    await asyncio.sleep(0.02)


async def connect(running):
    return await asyncio.open_connection("127.0.0.1", running.port, limit=1 << 20)


async def whole(reader, writer, data):
    """Sends `data`, half-closes, and returns all that comes back."""

    async def send():
        for at in range(0, len(data), 200_000):
            writer.write(data[at : at + 200_000])
            await writer.drain()
        writer.write_eof()

    sending = asyncio.create_task(send())
    received = b""
    async with asyncio.timeout(60):
        while piece := await reader.read(1 << 20):
            received += piece
        await sending
    return received


@pytest.mark.parametrize(
    "size", [0, 1, 1000, READ_BYTES_MAX, READ_BYTES_MAX * BULK_AFTER * 3 + 17, 6_000_000]
)
async def test_all_bytes_and_the_end_are_relayed(start, server, size):
    running = await start(pool_of([(await server()).port]))
    data = os.urandom(size)
    reader, writer = await connect(running)
    assert (
        hashlib.sha256(await whole(reader, writer, data)).digest() == hashlib.sha256(data).digest()
    )
    writer.close()
    await until(lambda: running.forwarder.active == 0)
    assert (
        running.count("gslb_tcp_received_bytes_total")
        == running.count("gslb_tcp_sent_bytes_total")
        == size
    )
    assert running.count("gslb_tcp_connections_total", result="ok") == 1
    assert running.pool.state.running == {}
    assert server_stats(running.counters, "web/web-1").answers == 1


async def test_a_client_that_half_closes_still_gets_the_answer(start, server):
    async def late(reader, writer):
        assert await reader.read() == b"question"
        await asyncio.sleep(0.05)
        writer.write(b"answer")

    running = await start(pool_of([(await server(late)).port]))
    reader, writer = await connect(running)
    writer.write(b"question")
    writer.write_eof()
    assert await asyncio.wait_for(reader.read(), 60) == b"answer"
    writer.close()


async def test_a_server_may_send_first_and_close_first(start, server):
    has_received = asyncio.Event()

    async def greets(reader, writer):
        writer.write(b"220 hello\r\n")
        writer.write_eof()
        assert await reader.read() == b"still here"
        has_received.set()

    running = await start(pool_of([(await server(greets)).port]))
    reader, writer = await connect(running)
    assert await asyncio.wait_for(reader.read(), 60) == b"220 hello\r\n"
    writer.write(b"still here")
    writer.write_eof()
    await asyncio.wait_for(has_received.wait(), 60)
    await until(lambda: running.forwarder.active == 0)
    writer.close()


@pytest.mark.parametrize("resetting_side", ["client", "server"])
async def test_a_reset_is_relayed_as_a_reset(start, server, resetting_side):
    seen = asyncio.Queue()

    async def handler(reader, writer):
        if resetting_side == "server":
            await reader.readexactly(1)
            writer.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, RESET)
            writer.transport.abort()
            return
        try:
            seen.put_nowait(await reader.read())
        except ConnectionResetError:
            seen.put_nowait("reset")

    running = await start(pool_of([(await server(handler)).port]))
    reader, writer = await connect(running)
    writer.write(b"x" if resetting_side == "server" else b"")
    if resetting_side == "client":
        await until(lambda: running.count("gslb_tcp_connections_total", result="ok") == 1)
        writer.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, RESET)
        writer.transport.abort()
        assert await asyncio.wait_for(seen.get(), 60) == "reset"
    else:
        with pytest.raises(ConnectionResetError):
            await asyncio.wait_for(reader.read(), 60)
    await until(lambda: running.forwarder.active == 0)
    writer.close()


async def test_back_pressure(start, server):
    go = asyncio.Event()

    async def sleepy(reader, writer):
        await go.wait()
        total = 0
        while data := await reader.read(1 << 20):
            total += len(data)
        writer.write(b"%d" % total)

    running = await start(pool_of([(await server(sleepy)).port]))
    client = socket.create_connection(("127.0.0.1", running.port))
    client.setblocking(False)
    sent = 0
    quiet = 0
    while quiet < 20:
        try:
            sent += client.send(b"x" * 1_000_000)
            quiet = 0
        except BlockingIOError:
            quiet += 1
            await asyncio.sleep(0.02)
    assert sent < 100_000_000  # the kernel's buffers and ours, not the process's memory
    (session,) = running.forwarder.sessions
    assert len(session._relay.received._pending) <= READ_BYTES_MAX
    go.set()
    client.setblocking(True)
    await asyncio.to_thread(client.shutdown, socket.SHUT_WR)
    assert await asyncio.to_thread(client.recv, 100) == b"%d" % sent
    client.close()


# Which server


async def test_another_server_is_tried_if_one_cannot_be_reached(start, server, refusing_port):
    running = await start(pool_of([refusing_port, (await server()).port], retries=Retries(2)))
    for _ in range(4):
        reader, writer = await connect(running)
        assert await whole(reader, writer, b"hi") == b"hi"
        writer.close()
    assert running.count("gslb_tcp_connections_total", result="ok") == 4
    assert server_stats(running.counters, "web/web-1").lost == 4  # each began with its turn
    assert (
        running.counters.read("gslb_http_upstream_errors_total", pool="web", reason="connect") == 4
    )


async def test_a_connect_that_times_out_closes_the_client(start):
    with unresponsive_port() as port:
        running = await start(replace(pool_of([port]), timeouts=RouteTimeouts(connect_s=0.05)))
        reader, writer = await connect(running)
        assert await asyncio.wait_for(reader.read(), 60) == b""
    assert running.count("gslb_http_upstream_errors_total", reason="connect_timeout") == 1
    writer.close()


async def test_closing_the_forwarder_ends_a_connect(start):
    with unresponsive_port() as port:
        running = await start(replace(pool_of([port]), timeouts=RouteTimeouts(connect_s=600)))
        reader, writer = await connect(running)
        await until(lambda: running.pool.state.running)
        running.forwarder.close()
        assert await asyncio.wait_for(reader.read(), 60) == b""
    assert (running.forwarder.active, running.pool.state.running) == (0, {})
    writer.close()


async def test_only_failed_connects_in_a_row_open_the_breaker(start, on_socket):
    async def greet(_server, _reader, writer):
        writer.write(b"hello")

    app = await on_socket(Backend(greet))
    path = Path(app.host.removeprefix("unix:"))
    breaker = BreakerRule(failures=2, max_open=1.0, open_for_s=600)
    running = await start(replace(pool_of([]), servers=(app,), breaker=breaker))

    async def greeting():
        reader, writer = await connect(running)
        with contextlib.closing(writer):
            return await asyncio.wait_for(reader.read(), 60)

    for failures, expected in ((1, b"hello"), (1, b"hello"), (2, b"")):
        hidden = path.rename(path.with_suffix(".hidden"))
        for _ in range(failures):
            assert await greeting() == b""
        hidden.rename(path)
        assert await greeting() == expected


async def test_no_client_reaches_the_admin_api_of_a_node(start, server):
    admin = await server()
    pool = pool_of([admin.port])
    running = await start(replace(pool, servers=(replace(pool.servers[0], host="127.1"),)))
    balancer = replace(running.plan.balancer, admins=(("127.0.0.1", admin.port),))
    running.forwarder.swap(replace(running.plan, balancer=balancer), running.counters)
    reader, writer = await connect(running)
    writer.write(b"GET /status HTTP/1.0\r\n\r\n")
    received = b""
    with contextlib.suppress(ConnectionError):
        received = await reader.read()
    assert received == b""
    writer.close()


async def test_without_a_server_the_connection_is_closed(start, server, refusing_port):
    running = await start(pool_of([refusing_port]))
    reader, writer = await connect(running)
    assert await asyncio.wait_for(reader.read(), 60) == b""
    assert running.count("gslb_tcp_connections_total", result="connect_failed") == 1
    writer.close()
    running.pool.state.update(running.pool.state.pool, {"web/web-1": State.DOWN})
    reader, writer = await connect(running)
    assert await asyncio.wait_for(reader.read(), 60) == b""
    assert running.count("gslb_tcp_connections_total", result="no_server") == 1
    writer.close()
    await until(lambda: running.forwarder.active == 0)


async def test_least_connections_counts_open_connections(start, server):
    servers = [await server(), await server()]
    pool = replace(
        pool_of([server.port for server in servers]),
        algorithm=ALGORITHMS.get("least_connections")(),
    )
    running = await start(pool)
    writers = [(await connect(running))[1] for _ in range(6)]
    await until(lambda: running.pool.state.running == {"web-1": 3, "web-2": 3})
    for writer in writers:
        writer.close()
    await until(lambda: running.pool.state.running == {})


async def test_ip_hash_sends_a_client_to_the_same_server(start, server):
    servers = [await server() for _ in range(4)]
    pool = replace(
        pool_of([server.port for server in servers]), algorithm=ALGORITHMS.get("ip_hash")()
    )
    running = await start(pool)
    for _ in range(8):
        reader, writer = await connect(running)
        assert await whole(reader, writer, b"x") == b"x"
        writer.close()
    assert sorted(len(server.peers) for server in servers) == [0, 0, 0, 8]


async def test_max_connections(start, server):
    running = await start(pool_of([(await server()).port], max_connections=2))
    writers = [(await connect(running))[1] for _ in range(2)]
    await until(lambda: running.pool.state.running == {"web-1": 2})
    reader, refused = await connect(running)
    assert await asyncio.wait_for(reader.read(), 60) == b""
    assert running.count("gslb_tcp_connections_total", result="no_server") == 1
    for writer in (*writers, refused):
        writer.close()


async def test_a_removed_server_keeps_its_connections(start, server):
    first = await server()
    second = await server()
    running = await start(pool_of([first.port]))
    reader, writer = await connect(running)
    writer.write(b"a")
    assert await reader.readexactly(1) == b"a"
    plan = replace(
        plan_of(pool_of([second.port], name="web")), listeners=running.plan.listeners, generation=2
    )
    pool = plan.balancer.pools["web"]
    moved = replace(pool, servers=(replace(pool.servers[0], id="new"),))
    plan = replace(plan, balancer=replace(plan.balancer, pools={"web": moved}))
    running.proxy.swap(World(plan, Status()))
    running.forwarder.swap(plan, running.counters)
    reader2, writer2 = await connect(running)
    assert await whole(reader2, writer2, b"b") == b"b"
    assert len(second.peers) == 1
    assert await whole(reader, writer, b"c") == b"c"
    writer.close()
    writer2.close()


# PROXY headers, bounds, the end


@pytest.mark.parametrize("version", ["v1", "v2"])
async def test_a_proxy_header_for_the_server(start, server, version):
    headers = asyncio.Queue()

    async def tell(reader, writer):
        if version == "v1":
            headers.put_nowait(await reader.readline())
        else:
            head = await reader.readexactly(16)
            headers.put_nowait(head + await reader.readexactly(int.from_bytes(head[14:16], "big")))
        writer.write(await reader.readexactly(2))

    running = await start(replace(pool_of([(await server(tell)).port]), proxy_protocol=version))
    reader, writer = await connect(running)
    port = writer.get_extra_info("sockname")[1]
    writer.write(b"hi")
    assert await asyncio.wait_for(reader.readexactly(2), 60) == b"hi"
    header = await headers.get()
    if version == "v1":
        assert header == b"PROXY TCP4 127.0.0.1 127.0.0.1 %d %d\r\n" % (port, running.port)
    else:
        assert header[:12] == b"\r\n\r\n\0\r\nQUIT\n"
        assert header[24:28] == port.to_bytes(2, "big") + running.port.to_bytes(2, "big")
    writer.close()


async def test_a_proxy_header_from_the_client(start, server):
    servers = [await server() for _ in range(3)]
    pool = replace(
        pool_of([server.port for server in servers]), algorithm=ALGORITHMS.get("ip_hash")()
    )
    running = await start(pool, Listener("", proxy_networks=("127.0.0.0/8",)))
    for host in range(40):
        reader, writer = await connect(running)
        writer.write(b"PROXY TCP4 198.51.%d.7 192.0.2.1 4000 25\r\n" % host)
        assert await whole(reader, writer, b"x") == b"x"
        writer.close()
    assert all(server.peers for server in servers)  # by the addresses in the headers


async def test_idle_connections_are_closed(start, server):
    running = await start(pool_of([(await server()).port]))
    reader, writer = await connect(running)
    writer.write(b"a")
    assert await reader.readexactly(1) == b"a"
    (session,) = running.forwarder.sessions
    session.sweep(time.monotonic())  # it has moved
    session.sweep(time.monotonic() + 3599)
    assert running.forwarder.active == 1
    session.sweep(time.monotonic() + 3601)
    assert running.forwarder.active == 0
    key = "balancer.timeouts.tunnel"
    assert running.counters.read("gslb_limit_reached_total", limit="tunnel_timeout", key=key) == 1
    with contextlib.suppress(ConnectionResetError):
        assert await asyncio.wait_for(reader.read(), 60) == b""


async def test_connections_are_limited(start, server):
    """A silent connection may still be needed, so it isn't closed for a new one."""
    running = await start(pool_of([(await server()).port]))
    running.forwarder.clients.capacity = 3
    clients = [await connect(running) for _ in range(3)]
    for _ in range(2):
        reader, writer = await connect(running)
        with contextlib.suppress(ConnectionError):
            assert await asyncio.wait_for(reader.read(), 60) == b""
        writer.close()
    for reader, writer in clients:
        writer.write(b"x")
        assert await asyncio.wait_for(reader.readexactly(1), 60) == b"x"
    clients[0][1].close()
    await until(lambda: running.forwarder.active == 2)
    reader, writer = await connect(running)
    writer.write(b"x")
    assert await asyncio.wait_for(reader.readexactly(1), 60) == b"x"
    for _, open_writer in (*clients, (reader, writer)):
        open_writer.close()


async def test_a_unix_socket(start, server, tmp_path):
    running = await start(pool_of([(await server()).port]))
    path = str(tmp_path / "s")
    running.forwarder.open(open_unix(path, 0o600), Listener(f"unix:{path}", pool="web"), 1.0)
    reader, writer = await asyncio.open_unix_connection(path)
    assert await whole(reader, writer, b"hello") == b"hello"
    writer.close()


async def test_closing_the_forwarder_closes_its_connections(start, server):
    running = await start(pool_of([(await server()).port]))
    reader, writer = await connect(running)
    writer.write(b"a")
    assert await reader.readexactly(1) == b"a"
    running.forwarder.close()
    with contextlib.suppress(ConnectionResetError):
        assert await asyncio.wait_for(reader.read(), 60) == b""
    assert running.forwarder.active == 0
    writer.close()


async def test_pipes_are_closed_with_their_connection(start, server):
    running = await start(pool_of([(await server()).port]))

    def descriptors():
        return len(list(Path("/proc/self/fd").iterdir()))

    before = descriptors()
    for _ in range(3):
        reader, writer = await connect(running)
        data = os.urandom(READ_BYTES_MAX * BULK_AFTER * 4)
        writer.write(data)
        await reader.readexactly(len(data))
        writer.transport.abort()
    await until(lambda: descriptors() == before)


async def test_the_count_of_a_pool_that_lost_its_listener_ends_at_zero(start, server):
    port = (await server()).port
    running = await start(pool_of([port]))
    reader, writer = await connect(running)
    writer.write(b"a")
    await reader.readexactly(1)
    await until(lambda: running.count("gslb_tcp_active_connections") == 1)
    (listener,) = running.plan.listeners
    plan = plan_of(pool_of([port]), pool_of([port], name="other"), generation=2)
    running.forwarder.swap(
        replace(plan, listeners=(replace(listener, pool="other"),)), running.counters
    )
    writer.close()
    await until(lambda: running.count("gslb_tcp_active_connections") == 0)


async def test_the_balancers_access_rule_closes_connections(start, server):
    echoing = await server()
    running = await start(pool_of([echoing.port]))
    access = AccessRule(NetworkSet.of(["127.0.0.2"]))
    plan = replace(running.plan, balancer=replace(running.plan.balancer, access=access))
    running.forwarder.swap(plan, running.counters)

    reader, writer = await asyncio.open_connection("127.0.0.1", running.port)
    assert await reader.read() == b""
    writer.close()
    assert echoing.peers == []

    allowed = ("127.0.0.2", 0)
    reader, writer = await asyncio.open_connection("127.0.0.1", running.port, local_addr=allowed)
    writer.write(b"x")
    assert await reader.readexactly(1) == b"x"
    writer.close()


async def test_the_pools_tunnel_timeout_ends_an_idle_connection(start, server):
    pool = replace(pool_of([(await server()).port]), timeouts=RouteTimeouts(tunnel_s=0.01))
    running = await start(pool)
    reader, writer = await asyncio.open_connection("127.0.0.1", running.port)
    with contextlib.suppress(ConnectionError):
        assert await reader.read() == b""
    writer.close()


async def test_close_on_down_resets_only_the_connections_of_that_server(start, server):
    ports = [(await server()).port for _ in range(2)]
    running = await start(replace(pool_of(ports), close_on_down=True))
    clients = {}
    for _ in ports:
        reader, writer = await connect(running)
        writer.write(b"a")
        assert await reader.read(1) == b"a"
        (server_id,) = running.pool.state.running.keys() - clients.keys()
        clients[server_id] = reader, writer

    states = {"web/web-1": State.DOWN, "web/web-2": State.DRAINING}
    running.proxy.swap(World(running.plan, Status(servers=states)))
    reader, _ = clients["web-1"]
    with pytest.raises(ConnectionResetError):
        await asyncio.wait_for(reader.read(), 60)

    reader, writer = clients["web-2"]
    writer.write(b"b")
    assert await reader.read(1) == b"b"
    writer.close()


async def test_the_single_active_server_is_not_bypassed_while_it_refuses(
    start, server, refusing_port
):
    second = await server()
    pool = pool_of([refusing_port, second.port], attempts=3)
    running = await start(replace(pool, single_active=True, close_on_down=True))
    reader, writer = await connect(running)
    writer.write(b"early")
    await until(lambda: running.count("gslb_http_upstream_connections_total") >= 2, timeout_s=30)
    assert not second.peers
    running.proxy.swap(World(running.plan, Status(servers={"web/web-1": State.DOWN})))
    assert await reader.readexactly(5) == b"early"
    writer.close()


async def test_a_server_on_a_unix_socket(start, on_socket):
    good = await on_socket(Backend(lambda _, reader, writer: echo(reader, writer)))
    admin = await on_socket(Backend(), "gslb-eu-west.sock")
    missing = replace(good, id="missing", host="unix:/missing")
    servers = missing, admin, good
    running = await start(replace(pool_of([], attempts=3), servers=servers))
    data = os.urandom(4 * BULK_AFTER * READ_BYTES_MAX)
    for _ in servers:
        reader, writer = await connect(running)
        writer.write(data)
        writer.write_eof()
        assert await reader.read() == data
        writer.close()


async def test_a_connection_waits_for_the_backlog_of_a_unix_socket(start, full_socket, caplog):
    full, listening = full_socket
    reader, writer = await connect(await start(replace(pool_of([]), servers=(full,))))
    await until(lambda: "listen backlog" in caplog.text)
    listening.accept()[0].close()
    sock, _ = await asyncio.get_running_loop().sock_accept(listening)
    with sock:
        sock.sendall(b"hello")
    assert await reader.read() == b"hello"
    writer.close()


async def test_all_addresses_of_a_host_name_are_tried(start, server, monkeypatch):
    async def resolve(_loop, name, port, **_):
        hosts = ["127.0.0.2", "127.0.0.1"] if name == "app" else [name]
        return [(socket.AF_INET, socket.SOCK_STREAM, 0, "", (host, port)) for host in hosts]

    pool = pool_of([(await server()).port])
    running = await start(replace(pool, servers=(replace(pool.servers[0], host="app"),)))
    monkeypatch.setattr(type(running.forwarder.loop), "getaddrinfo", resolve)
    reader, writer = await connect(running)
    assert await whole(reader, writer, b"hello") == b"hello"
    writer.close()


@pytest.mark.parametrize(
    ("owner", "name"),
    [
        (TcpSession, "_proxy_header"),
        (Forwarder, "connected"),
        (RelayDirection, "_send"),
        (TcpSession, "sweep"),
    ],
)
async def test_an_unexpected_exception_ends_the_connection(start, server, bug, owner, name):
    watch(asyncio.get_running_loop())
    running = await start(pool_of([(await server()).port]))
    bug(owner, name)
    reader, writer = await connect(running)
    writer.write(b"ping")
    with contextlib.suppress(ConnectionResetError):
        await asyncio.wait_for(reader.read(), 60)
    writer.close()
    assert (running.forwarder.active, running.pool.state.active("web-1")) == (0, 0)


# The access log


@pytest.fixture
def access_log(tmp_path):
    return RequestLogRule(str(tmp_path / "access.log"))


async def logged_lines(running):
    """Stops the worker, and returns its access log."""
    running.forwarder.close()
    log = running.proxy.runtime.access_log
    running.proxy.runtime.access_log = None
    log.close()
    await until(lambda: not log.writer.pending_bytes)
    file = Path(log.rule.file)
    return file.read_text().splitlines() if file.exists() else []


async def test_a_connection_is_logged_when_it_ends(start, server, refusing_port, access_log):
    async def answer(reader, writer):
        writer.write(2 * await reader.read())

    pool = pool_of([refusing_port, (await server(answer)).port], retries=Retries(2))
    running = await start(pool, access_log=access_log)
    reader, writer = await connect(running)
    writer.write(b"ab")
    await until(lambda: running.count("gslb_tcp_received_bytes_total"))
    await whole(reader, writer, b"c")
    writer.close()
    await until(lambda: not running.forwarder.active)
    (line,) = map(json.loads, await logged_lines(running))
    assert line.pop("time")
    assert line.pop("seconds") > 0
    assert {name: value for name, value in line.items() if value} == {
        "client": "127.0.0.1",
        "method": "TCP",
        "status": 200,
        "bytes": 6,
        "bytes_received": 3,
        "pool": "web",
        "server": "web-2",
        "tries": 2,
        "region": "eu-west",
        "reason": "client_closed",
    }


@pytest.mark.parametrize("sample", [1.0, 0.0])
@pytest.mark.parametrize(
    "reason",
    [
        "server_closed",
        "client_reset",
        "server_reset",
        "tunnel_timeout",
        "close_on_down",
        "single_active",
        "shutdown",
    ],
)
async def test_the_log_says_who_ended_a_connection(start, server, access_log, reason, sample):
    echoing = await server()
    rule = replace(access_log, format="{status} {server} {reason}{user_agent}", sample=sample)
    pool = replace(pool_of([echoing.port]), close_on_down=True)
    pool = replace(pool, single_active=reason == "single_active")
    running = await start(pool, access_log=rule)
    reader, writer = await connect(running)
    writer.write(b"a")
    await reader.readexactly(1)
    ((_, server_writer),) = echoing.peers
    (session,) = running.forwarder.sessions

    if reason == "server_closed":
        server_writer.close()
        await reader.read()
        writer.close()
    elif reason.endswith("reset"):
        resetting = writer if reason == "client_reset" else server_writer
        resetting.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, RESET)
        resetting.transport.abort()
    elif reason == "tunnel_timeout":
        session.sweep(time.monotonic())
        session.sweep(time.monotonic() + 3601)
    elif reason in {"close_on_down", "single_active"}:
        running.proxy.swap(World(running.plan, Status(servers={"web/web-1": State.DOWN})))
    else:
        running.forwarder.close()

    await until(lambda: not running.forwarder.active)
    writer.close()
    is_logged = sample or not reason.startswith(("client", "server"))
    assert await logged_lines(running) == ([f"200 web-1 {reason}"] if is_logged else [])


async def test_connections_without_a_server_are_always_logged(start, refusing_port, access_log):
    rule = replace(access_log, format="{status} {reason} {tries} {server}", sample=0.0)
    running = await start(pool_of([refusing_port]), access_log=rule)

    async def be_refused():
        reader, writer = await connect(running)
        assert await reader.read() == b""
        writer.close()

    await be_refused()
    running.pool.state.update(running.pool.state.pool, {"web/web-1": State.DOWN})
    await be_refused()
    running.forwarder.clients.capacity = 0
    await be_refused()
    running.forwarder.access = AccessRule(NetworkSet.of(["127.0.0.2"]))
    await be_refused()
    assert await logged_lines(running) == [
        "502 connect_failed 1 web-1",
        "503 no_server 0 ",
        "503 connection_limit 0 ",
        "403 denied 0 ",
    ]


# Pools with a role


def primary_is(running, server_id):
    standbys = {f"web/{each}": State.DOWN for each in ("web-1", "web-2") if each != server_id}
    running.proxy.swap(World(running.plan, Status(servers=standbys)))


@pytest.mark.parametrize("is_silent", [False, True], ids=["refuses", "is silent"])
async def test_a_connection_waits_for_the_next_primary(start, server, refusing_port, is_silent):
    with unresponsive_port() as silent_port:
        pool = pool_of([silent_port if is_silent else refusing_port, (await server()).port])
        running = await start(replace(pool, role="primary", close_on_down=True))
        primary_is(running, "web-1")
        reader, writer = await connect(running)
        writer.write(b"early")
        await until(lambda: running.count("gslb_http_upstream_connections_total"))
        primary_is(running, None)
        await until(lambda: running.count("gslb_http_queue_waiting"), timeout_s=30)
        primary_is(running, "web-2")
        assert await reader.readexactly(5) == b"early"
        writer.close()


async def test_the_logged_duration_includes_the_wait_for_a_primary(start, server, access_log):
    pool = replace(pool_of([(await server()).port]), role="primary")
    running = await start(pool, access_log=replace(access_log, format="{seconds}"))
    primary_is(running, None)
    reader, writer = await connect(running)
    await until(lambda: running.forwarder.sessions and running.count("gslb_http_queue_waiting"))
    running.forwarder.clock = lambda: time.monotonic() + 100
    primary_is(running, "web-1")
    await whole(reader, writer, b"a")
    writer.close()
    await until(lambda: not running.forwarder.active)
    (seconds,) = await logged_lines(running)
    assert float(seconds) >= 100


async def test_waiting_connections_are_limited_in_number_and_time(start, server):
    pool = pool_of([(await server()).port])
    running = await start(replace(pool, role="primary", queue=Queue(size=1)))
    primary_is(running, None)
    _, impatient = await connect(running)
    await until(lambda: running.count("gslb_http_queue_waiting"))
    surplus, surplus_writer = await connect(running)
    assert await surplus.read() == b""
    impatient.close()
    await until(lambda: not running.forwarder.active, timeout_s=30)

    reader, writer = await connect(running)
    await until(lambda: running.count("gslb_http_queue_waiting"))
    running.proxy.runtime.clock = lambda: time.monotonic() + 50
    assert await reader.read() == b""
    writer.close()
    surplus_writer.close()


async def test_a_full_queue_closes_a_connection_of_the_client_with_the_most(start, server):
    pool = pool_of([(await server()).port])
    running = await start(replace(pool, role="primary", queue=Queue(size=2)))
    primary_is(running, None)
    oldest, (newest, newest_writer) = [await connect(running) for _ in range(2)]
    await until(lambda: running.count("gslb_http_queue_waiting") == 2)
    other = await asyncio.open_connection("127.0.0.1", running.port, local_addr=("127.0.0.2", 0))
    assert await newest.read() == b""
    newest_writer.close()
    primary_is(running, "web-1")
    for reader, writer in (oldest, other):
        assert await whole(reader, writer, b"hello") == b"hello"
        writer.close()


async def test_the_connections_of_an_old_worker_keep_waiting(start, server):
    running = await start(replace(pool_of([(await server()).port]), role="primary"))
    primary_is(running, None)
    reader, writer = await connect(running)
    await until(lambda: running.count("gslb_http_queue_waiting"))
    running.proxy.drain(3600, handover=True)
    primary_is(running, "web-1")
    assert await whole(reader, writer, b"hello") == b"hello"
    writer.close()
