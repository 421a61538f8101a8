"""Slots and memory: while there is room one client may use it, and when there is none, stalled work goes first."""

import asyncio
import contextlib
import socket
import ssl
from dataclasses import replace

import pytest
from h2.settings import SettingCodes

from gslb.http.listeners.handshakes import Handshakes
from gslb.http.listeners.http_server import BUSY, LINGERING
from gslb.model import Queue, Sticky, Timeouts
from tests.support.clocks.async_wait import until
from tests.support.http.http2_client import Http2Client
from tests.support.proxy.proxy_harness import (
    OK,
    one_response,
    plan_of,
    pool_of,
    read_body,
    read_head,
)
from tests.support.tls.certificates import Authority

pytestmark = [pytest.mark.quick_clock, pytest.mark.slow]

HEAVY = "127.0.0.2"
OTHER = "127.0.0.3"
LARGE_BYTES = 12_000_000
GET = b"GET / HTTP/1.1\r\nHost: a\r\n\r\n"
GET_LARGE = GET.replace(b"GET /", b"GET /large")
POST = b"POST / HTTP/1.1\r\nHost: a\r\nContent-Length: %d\r\n\r\n"


async def serve(backend, reader, writer):
    while True:
        head = await read_head(reader)
        backend.heads.append(head)
        if b"/deny" in head:
            writer.write(OK.replace(b"200 OK", b"401 Unauthorized"))
            await reader.read()
            return
        await read_body(reader, head)
        if b"/large" not in head:
            writer.write(OK)
            continue
        writer.write(b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n" % LARGE_BYTES)
        for _ in range(LARGE_BYTES // 100_000):
            if writer.is_closing():
                return
            writer.write(bytes(100_000))
            await writer.drain()


@pytest.fixture
async def send():
    """Opens a connection from an address, and sends a request. The client reads only what the test asks for."""
    writers = []

    async def open_and_send(port, source, request, tls=None):
        sock = socket.socket()
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 8_192)
        sock.bind((source, 0))
        sock.connect(("127.0.0.1", port))
        name = None if tls is None else "127.0.0.1"
        reader, writer = await asyncio.open_connection(
            sock=sock, limit=4_096, ssl=tls, server_hostname=name
        )
        writers.append(writer)
        writer.write(request)
        return reader, writer

    yield open_and_send
    for writer in writers:
        writer.transport.abort()


@pytest.fixture
async def status_of(send):
    async def ask(port, source, request=GET):
        reader, _ = await send(port, source, request)
        return (await one_response(reader))[0]

    return ask


@pytest.fixture(params=["http", "https"])
async def listen(request, tmp_path):
    """Opens a listener without or with TLS; returns its port, and the TLS context for its clients."""
    server_side = client_side = None
    if request.param == "https":
        authority = Authority(tmp_path)
        issued = authority.issue("127.0.0.1")
        server_side = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        server_side.load_cert_chain(issued.certificate, issued.key)
        client_side = ssl.create_default_context(cafile=authority.file)
    with contextlib.ExitStack() as stack:

        async def open_listener(running):
            proxy = running.proxy
            clients = running.proxy.runtime.clients
            scheme = request.param.encode()
            handshakes = Handshakes(
                proxy.protocol, clients, scheme=scheme, context=server_side, head_s=60
            )
            server = await asyncio.get_running_loop().create_server(
                handshakes.protocol, "127.0.0.1", 0
            )
            stack.callback(server.close)
            return server.sockets[0].getsockname()[1], client_side

        yield open_listener


def large_requests(count):
    """The bytes of a client of HTTP/2 with wide windows, for each of its requests."""
    client = Http2Client(0).h2
    client.initiate_connection()
    client.update_settings({SettingCodes.INITIAL_WINDOW_SIZE: 1 << 30})
    client.increment_flow_control_window(1 << 30)
    request = [(":method", "GET"), (":scheme", "https"), (":authority", "a"), (":path", "/large")]
    for stream in range(1, 2 * count, 2):
        client.send_headers(stream, request, end_stream=True)
        yield client.data_to_send()


def limit_count(running, limit):
    key = {"server_slots": "pools.NAME.servers.max_connections", "buffer_memory": "buffers.memory"}[
        limit
    ]
    return running.count("gslb_limit_reached_total", limit=limit, key=f"balancer.{key}")


# Slots


async def test_the_log_names_the_key_if_a_pool_is_full(start, backend, send, status_of, caplog):
    server = await backend(serve)
    running = await start(plan_of(replace(pool_of([server], max_connections=1), buffer=False)))
    await send(running.port, HEAVY, POST % 100_000 + bytes(50_000))
    await until(lambda: server.heads)
    assert await status_of(running.port, OTHER) == 503
    assert [(record.limit, record.pool) for record in caplog.records] == [("server_slots", "web")]


async def test_requests_with_a_window_of_0_do_not_keep_a_pool_full(http2, backend):
    running = await http2(
        replace(pool_of([await backend(serve)], max_connections=60), buffer=False),
        trusted_proxies=("127.0.0.1",),
    )
    pool = running.proxy.pools["web"]
    async with (
        Http2Client(running.port, reads=False) as attacker,
        Http2Client(running.port) as other,
    ):
        attacker.h2.update_settings({SettingCodes.INITIAL_WINDOW_SIZE: 0})
        for _ in range(60):
            attacker.request("/large", headers=[("x-forwarded-for", HEAVY)])
        await until(lambda: limit_count(running, "server_slots") and pool.free_slots)
        assert (await other.get(headers=[("x-forwarded-for", OTHER)])).status == 200


async def test_stalled_uploads_are_closed_only_if_the_pool_is_full(start, backend, send):
    running = await start(
        plan_of(replace(pool_of([await backend(serve)], max_connections=4), buffer=False))
    )
    pool = running.proxy.pools["web"]
    oldest, _ = await send(running.port, HEAVY, POST % 2_000_000)
    await asyncio.sleep(3.0)
    await send(running.port, OTHER, POST % 2_000_000)
    await asyncio.sleep(3.0)
    assert pool.free_slots == 2
    await send(running.port, "127.0.0.4", POST % 2_000_000)
    with contextlib.suppress(ConnectionResetError):
        assert await oldest.read() == b""
    await until(lambda: pool.free_slots == 2)


async def test_a_stalled_upload_makes_room_for_a_session_that_waits(
    start, backend, send, status_of
):
    servers = [await backend(serve) for _ in range(3)]
    pool = pool_of(servers, max_connections=1)
    pool = replace(pool, buffer=False, queue=Queue(), sticky=Sticky(by="host"))
    running = await start(plan_of(pool))
    await send(running.port, HEAVY, POST % 2)
    await until(lambda: any(server.heads for server in servers))
    assert await status_of(running.port, OTHER) == 200
    assert sorted(len(server.heads) for server in servers) == [0, 0, 2]


async def test_slow_requests_in_a_full_pool_are_not_closed(start, backend, send):
    pool = replace(pool_of([await backend(serve)], max_connections=2), buffer=False)
    running = await start(plan_of(pool))
    download, _ = await send(running.port, HEAVY, GET_LARGE)
    upload, writer = await send(running.port, OTHER, POST % 50_000)
    await read_head(download)
    for _ in range(50):  # 10 kB/s
        writer.write(bytes(1_000))
        await download.readexactly(1_000)
        await asyncio.sleep(0.1)
    assert (await one_response(upload))[0] == 200
    await download.readexactly(LARGE_BYTES - 50_000)


# Memory


@pytest.mark.parametrize("is_scarce", [True, False])
async def test_stalled_responses_go_if_memory_is_scarce(
    is_scarce, start, backend, send, status_of, monkeypatch
):
    monkeypatch.setattr("gslb.common.fair_share.CREDIT_MAX_S", 1e9)
    monkeypatch.setattr("gslb.common.fair_share.RATE_MIN_BYTES_PER_S", 1e-3)
    running = await start(
        plan_of(pool_of([await backend(serve)]), timeouts=Timeouts(idle_s=3600.0))
    )
    guard = running.proxy.guard
    for _ in range(6):
        await send(running.port, HEAVY, GET_LARGE)
    await until(
        lambda: sum(connection.write_paused for connection in running.proxy.connections) == 6
    )
    await asyncio.sleep(1.5)  # on the loop's quick clock: the guard measures once a second
    if is_scarce:
        guard.memory.limit_bytes = int(1.7 * guard.memory.transit_bytes)
    await asyncio.sleep(1.5)
    assert await status_of(running.port, HEAVY) == 200
    readers = [connection for connection in running.proxy.connections if connection.write_paused]
    assert len(readers) == 6  # none is stalled yet
    for connection in readers:
        connection._progress.stalls_at = 0.0
    await asyncio.sleep(2.5)
    assert (sum(connection in running.proxy.connections for connection in readers) < 6) == is_scarce


async def test_slow_downloads_are_closed_before_they_exhaust_the_host(
    start, backend, send, status_of, monkeypatch
):
    monkeypatch.setattr("gslb.common.fair_share.CREDIT_MAX_S", 1e9)
    monkeypatch.setattr("gslb.common.fair_share.RATE_MIN_BYTES_PER_S", 1e-3)
    running = await start(
        plan_of(pool_of([await backend(serve)]), timeouts=Timeouts(idle_s=3600.0))
    )
    memory = running.proxy.guard.memory
    for source in [HEAVY] * 8 + [OTHER]:
        await send(running.port, source, GET_LARGE)
    await until(
        lambda: sum(connection.write_paused for connection in running.proxy.connections) == 9
    )
    await asyncio.sleep(1.5)  # on the loop's quick clock: the guard measures once a second
    memory.limit_bytes = memory.transit_bytes // 2 + (1 << 19)
    await until(lambda: limit_count(running, "buffer_memory"))
    assert [await status_of(running.port, source) for source in (HEAVY, OTHER)] == [503, 200]
    await until(lambda: not memory.is_exhausted)
    assert {str(connection.address) for connection in running.proxy.connections} == {HEAVY, OTHER}


async def test_a_closed_connection_of_http2_counts_until_its_socket_is_closed(http2, backend, send):
    running = await http2(await backend(serve))
    clients = running.proxy.runtime.clients
    _, writer = await send(running.port, HEAVY, b"".join(large_requests(1)))
    await until(
        lambda: any(
            connection.transport.connection._write_paused
            for connection in running.proxy.connections
        )
    )
    [connection] = {connection.transport.connection for connection in running.proxy.connections}
    connection.close()
    await until(lambda: list(clients) == [connection])
    assert connection.waits_since is not None
    writer.transport.abort()
    await until(lambda: not clients)


# Slow clients


async def test_a_slow_download_that_never_pauses_is_not_cut(start, backend, listen, send):
    """The kernel asks for more data much less often than `timeouts.idle`."""
    running = await start(plan_of(pool_of([await backend(serve)]), timeouts=Timeouts(idle_s=2.0)))
    port, tls = await listen(running)
    reader, _ = await send(port, HEAVY, GET_LARGE, tls)
    await read_head(reader)
    step_bytes = 20_000 if tls is None else 300_000  # the client's TLS reads ahead
    for _ in range(20):
        await reader.readexactly(step_bytes)
        await asyncio.sleep(0.4)
    assert not any(await reader.readexactly(LARGE_BYTES - 20 * step_bytes))


async def test_streams_that_share_a_slow_connection_are_not_cut(http2, backend, send):
    """Some of them get no turn for longer than `timeouts.idle`."""
    running = await http2(await backend(serve), timeouts=Timeouts(idle_s=2.0))
    first, second = large_requests(2)
    reader, writer = await send(running.port, HEAVY, first)
    await until(lambda: any(connection.write_paused for connection in running.proxy.connections))
    await until(
        lambda: all(
            connection.transport.connection._write_paused
            for connection in running.proxy.connections
        )
    )
    writer.write(second)
    for _ in range(20):
        await reader.readexactly(20_000)
        await asyncio.sleep(0.4)
    assert (
        sum(
            connection.write_paused and connection.phase == BUSY
            for connection in running.proxy.connections
        )
        == 2
    )


async def test_a_download_that_stops_is_cut(start, backend, listen, send, caplog):
    running = await start(plan_of(pool_of([await backend(serve)]), timeouts=Timeouts(idle_s=2.0)))
    port, tls = await listen(running)
    reader, _ = await send(port, HEAVY, GET_LARGE, tls)
    await read_head(reader)
    await until(lambda: not running.proxy.active)
    assert [(record.key, record.client) for record in caplog.records] == [
        ("balancer.timeouts.idle", HEAVY)
    ]


async def test_the_end_of_a_last_response_reaches_a_slow_client(start, backend, listen, send):
    """The connection is closed while our buffers still have a part of it."""
    running = await start(plan_of(pool_of([await backend(serve)])))
    port, tls = await listen(running)
    reader, _ = await send(port, HEAVY, GET_LARGE[:-2] + b"Connection: close\r\n\r\n", tls)
    await read_head(reader)
    received = 0
    while (
        all(connection.phase != LINGERING for connection in running.proxy.connections)
        and received < LARGE_BYTES
    ):
        received += len(await reader.read(4_096))
    await asyncio.sleep(10.0)
    await reader.readexactly(LARGE_BYTES - received)
    await until(lambda: not running.proxy.active)


async def test_a_client_that_sends_all_before_it_reads_gets_an_early_answer(
    start, backend, listen, send
):
    running = await start(plan_of(pool_of([await backend(serve)])))
    port, tls = await listen(running)
    reader, writer = await send(
        port, HEAVY, (POST % 20_000_000).replace(b"POST /", b"POST /deny"), tls
    )
    for _ in range(20):
        writer.write(bytes(1_000_000))
        await writer.drain()
        await asyncio.sleep(0.4)
    assert not writer.is_closing()
    assert (await one_response(reader))[0] == 401
