"""When a client leaves, its request ends in any phase and its server is notified (HTTP and TLS)."""

import asyncio
import fcntl
import math
import socket
import ssl
import termios
from dataclasses import replace
from functools import partial

import pytest

from gslb.balancer.proxy import departure
from gslb.balancer.proxy.connection import LEAVE_S
from gslb.balancer.proxy.phases import QUEUED
from gslb.balancer.proxy.servers.upstream_request import SLOW_SERVER
from gslb.http.listeners.client_socket import RESET_ON_CLOSE
from gslb.http.socket_reader import set_socket_option, unacknowledged_bytes
from gslb.model import Queue, Timeouts
from tests.support.clocks.async_wait import until
from tests.support.proxy.proxy_harness import (
    OK,
    one_response,
    open_listener,
    plan_of,
    pool_of,
    read_body,
    read_head,
)

pytestmark = pytest.mark.quick_clock

GET = b"GET / HTTP/1.1\r\nHost: a\r\n\r\n"
POST = b"POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 50000000\r\n\r\n"
EVENT = b"POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 5\r\n\r\nevent"


@pytest.fixture(params=["http", "https"])
async def connect(request, context):
    """Opens a connection to the proxy, with or without TLS."""
    listeners = []
    client = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    client.check_hostname = False
    client.verify_mode = ssl.CERT_NONE

    async def opened(running):
        if request.param == "http":
            return await asyncio.open_connection("127.0.0.1", running.port)
        listeners.append(await open_listener(running.proxy.protocol, context))
        return await asyncio.open_connection(
            "127.0.0.1", listeners[-1].sockets[0].getsockname()[1], ssl=client
        )

    yield opened
    for listener in listeners:
        listener.close()


def leave(writer):
    """Closes the connection as curl and browsers do: over TLS, without waiting for the other side."""
    writer.transport.abort()


async def slow_query(backend, reader, writer):
    """Never answers whole, and ends when nobody waits for the answer any more."""
    backend.heads.append(await read_head(reader))
    if b"/begin" in backend.heads[-1]:
        writer.write(OK[:-1])
    while await reader.read(65_536):
        pass


async def deaf(backend, reader, writer):
    """Reads nothing after the head, so the upload waits."""
    backend.heads.append(await read_head(reader))
    writer.transport.pause_reading()
    await until(writer.transport.is_closing, 60)


@pytest.mark.parametrize(
    "sent", [GET, GET + b"\r\n", GET.replace(b"/", b"/begin", 1), POST + b"begins"]
)
async def test_the_server_of_a_client_that_leaves_is_notified(sent, start, backend, connect):
    """After an empty line, nobody reads the client's connection."""
    server = await backend(slow_query)
    running = await start(plan_of(replace(pool_of([server]), buffer=False)))
    _, writer = await connect(running)
    writer.write(sent)
    await until(lambda: server.heads != [])
    leave(writer)
    await until(lambda: not server.writers)
    await until(lambda: running.proxy.active == 0)


@pytest.mark.parametrize("end", ["response", "close", "first_byte", "total"])
@pytest.mark.slow
async def test_the_slot_is_held_while_the_server_works_on(end, start, backend, connect):
    is_notified = asyncio.Event()

    async def ignore_the_close(server, reader, writer):
        await slow_query(server, reader, writer)
        is_notified.set()
        await writer.wait_closed()

    server = await backend(ignore_the_close)
    timeouts = Timeouts(
        first_byte_s=10.0 if end == "first_byte" else 1e6, total_s=10.0 if end == "total" else 0.0
    )
    running = await start(plan_of(pool_of([server], max_connections=1), timeouts=timeouts))
    pool = running.proxy.pools["web"]
    _, writer = await connect(running)
    writer.write(GET)
    await until(lambda: server.heads)
    leave(writer)
    await is_notified.wait()
    assert (running.proxy.active, pool.free_slots) == (0, 0)

    [server_side] = server.writers
    if end == "response":
        server_side.write(OK)
    elif end == "close":
        server_side.close()
    await until(lambda: pool.free_slots == 1)
    assert pool.connections["web-1"].open == 0


@pytest.mark.slow
async def test_an_upload_that_its_server_does_not_read(start, backend, connect):
    """Its rest may be in the socket, so it ends with the server's timeout."""
    pool = replace(pool_of([await backend(deaf)]), buffer=False)
    running = await start(plan_of(pool, timeouts=Timeouts(idle_s=10.0)))
    _, writer = await connect(running)
    writer.write(POST)
    while not any(client.socket.is_paused(SLOW_SERVER) for client in running.proxy.connections):
        sock = writer.get_extra_info("socket").fileno()
        # not too much: the end must still arrive
        if not any(fcntl.ioctl(sock, termios.TIOCOUTQ, bytes(4))):
            writer.write(bytes(65_536))
        await asyncio.sleep(0)
    leave(writer)
    await until(lambda: running.proxy.active == 0)
    await until(lambda: running.proxy.pools["web"].connections["web-1"].open == 0)


@pytest.mark.slow
@pytest.mark.parametrize(("sent", "count"), [(GET, 3), (GET + b"\r\n", 3), (POST + b"begins", 1)])
async def test_the_request_of_a_client_that_has_gone_leaves_the_queue(
    sent, count, start, backend, connect
):
    server = await backend(slow_query)
    pool = replace(pool_of([server], max_connections=1), buffer=False, queue=Queue(10, 30.0))
    running = await start(plan_of(pool))
    _, first = await connect(running)
    first.write(GET)
    await until(lambda: server.heads != [])
    stays, *leaving = [(await connect(running))[1] for _ in range(count + 1)]
    stays.write(GET)
    for writer in leaving:
        writer.write(sent)
    waiting = running.counters.index("gslb_http_queue_waiting", pool="web")  # other workers see it
    await until(lambda: running.counters.cells[waiting] == count + 1)
    for writer in leaving:
        leave(writer)
    await until(lambda: running.counters.cells[waiting] == 1)
    stays.close()
    # The slot must not become free earlier: this client hasn't waited, so it may still be served.
    await until(lambda: running.counters.cells[waiting] == 0)
    first.close()
    await until(lambda: running.proxy.active == 0)
    assert len(server.heads) == 1


async def test_queued_upload_is_released_when_its_client_disconnects(start, backend, connect):
    pool = replace(
        pool_of([await backend()], max_connections=2), buffer=False, queue=Queue(timeout_s=600.0)
    )
    running = await start(plan_of(pool))
    _, holding = await connect(running)
    holding.write(POST + b"begins")
    await until(lambda: running.proxy.pools["web"].free_slots == 1)
    _, writer = await connect(running)
    writer.write(POST + b"begins")
    await until(lambda: any(client.request.phase == QUEUED for client in running.proxy.connections))
    leave(writer)
    await until(lambda: running.proxy.active == 1)
    leave(holding)
    await until(lambda: running.proxy.active == 0)
    assert running.proxy.pools["web"].free_slots == 2


@pytest.mark.parametrize("path", [b"/", b"/.well-known/gslb"])
async def test_a_client_that_only_stops_sending_gets_an_answer_that_comes_soon(
    path, start, backend
):
    running = await start(plan_of(pool_of([await backend()])))
    for _ in range(3):
        reader, writer = await asyncio.open_connection("127.0.0.1", running.port)
        writer.write(GET.replace(b"/", path, 1))
        writer.write_eof()
        assert (await one_response(reader))[0] == 200
        assert await asyncio.wait_for(reader.read(), 60) == b""
        writer.close()


async def test_a_client_that_only_stops_sending_gets_no_late_answer(start, backend):
    """It looks like one that has left. nginx and HAProxy 3.3 wait for no answer at all."""
    server = await backend(slow_query)
    running = await start(plan_of(pool_of([server])))
    reader, writer = await asyncio.open_connection("127.0.0.1", running.port)
    writer.write(GET)
    writer.write_eof()
    assert await asyncio.wait_for(reader.read(), 60) == b""
    writer.close()
    await until(lambda: not server.writers)


async def test_a_server_gets_the_request_of_a_client_that_does_not_wait(start, backend):
    """Some send an event, and close at once."""
    server = await backend()
    running = await start(plan_of(pool_of([server])))
    for count in range(1, 11):
        _, writer = await asyncio.open_connection("127.0.0.1", running.port)
        writer.write(EVENT)
        writer.close()
        await until(lambda count=count: len(server.heads) == count)
    assert server.connections == 1


@pytest.mark.parametrize("end", ["fin", "reset"])
@pytest.mark.parametrize(("buffer", "size"), [(True, 5), (True, 12_000_000), (False, 30_000)])
@pytest.mark.slow
async def test_a_complete_body_reaches_a_distant_and_slow_server(
    buffer, size, end, start, backend, connect, monkeypatch
):
    """ffmpeg closes after each PUT. That is a reset if it hasn't read TLS's session tickets."""

    async def reads_late(backend, reader, writer):
        head = await read_head(reader)
        await asyncio.sleep(3 * LEAVE_S)  # on the loop's quick clock
        backend.bodies.append(await read_body(reader, head))
        writer.write(OK)

    server = await backend(reads_late)
    running = await start(plan_of(replace(pool_of([server]), buffer=buffer)))
    connector = running.proxy.connector
    connect_late = partial(asyncio.get_running_loop().call_later, 2 * LEAVE_S, connector.connect)
    monkeypatch.setattr(departure, "WAITED_S", math.inf)  # this client is slow to close
    monkeypatch.setattr(connector, "connect", connect_late)
    _, writer = await connect(running)
    writer.write(POST.replace(b"50000000", b"%d" % size))
    await until(lambda: running.proxy.runtime.number)
    writer.write(bytes(size))
    await until(lambda: not writer.transport.get_write_buffer_size() + unacknowledged_bytes(writer))
    if end == "reset":
        set_socket_option(writer, socket.SOL_SOCKET, socket.SO_LINGER, RESET_ON_CLOSE)
    leave(writer)
    await until(lambda: not running.proxy.active and not server.writers)
    assert [len(body) for body in server.bodies] == [size]


async def test_no_tunnel_is_opened_for_a_client_that_has_left(start, backend, connect):
    upgrade = b"Connection: upgrade\r\nUpgrade: websocket\r\n\r\n"
    server = await backend(slow_query)
    running = await start(plan_of(pool_of([server])))
    _, writer = await connect(running)
    writer.write(b"POST / HTTP/1.1\r\nHost: a\r\n" + upgrade)
    await until(lambda: server.heads)
    set_socket_option(writer, socket.SOL_SOCKET, socket.SO_LINGER, RESET_ON_CLOSE)
    leave(writer)
    await until(lambda: all(one.socket.paused for one in running.proxy.connections))
    for server_side in server.writers:
        server_side.write(b"HTTP/1.1 101 Switching Protocols\r\n" + upgrade)
    await until(lambda: not running.proxy.active)


async def test_a_complete_body_in_the_queue_is_cancelled(start, backend, connect):
    server = await backend(slow_query)
    pool = replace(pool_of([server], max_connections=1), queue=Queue(timeout_s=600.0))
    running = await start(plan_of(pool))
    _, first = await connect(running)
    first.write(EVENT)
    await until(lambda: server.heads)
    _, writer = await connect(running)
    writer.write(EVENT)
    await until(lambda: any(client.request.phase == QUEUED for client in running.proxy.connections))
    leave(writer)
    await until(lambda: running.proxy.active == 1)
    leave(first)
    await until(lambda: not running.proxy.active and not server.writers)
    assert len(server.heads) == 1


@pytest.mark.slow
@pytest.mark.parametrize(("count", "delay_s"), [(100, 0.01), (3, 2 * LEAVE_S)])
@pytest.mark.parametrize("sent", [GET, POST.replace(b"50000000", b"1") + b"a"], ids=["GET", "POST"])
async def test_pipelined_requests_before_a_half_close_are_all_answered(
    sent, count, delay_s, start, backend
):
    async def slow(backend, reader, writer):
        while True:
            await read_body(reader, await read_head(reader))
            await asyncio.sleep(delay_s)
            writer.write(OK)

    running = await start(plan_of(pool_of([await backend(slow)])))
    reader, writer = await asyncio.open_connection("127.0.0.1", running.port)
    writer.write(sent * count)
    writer.write_eof()
    assert (await reader.read()).count(OK[:12]) == count
    writer.close()


@pytest.mark.parametrize("count", [2, 5])
async def test_the_pipeline_of_a_client_that_has_left_ends_after_one_response(
    count, start, backend, connect
):
    has_left = asyncio.Event()

    async def answers_once(backend, reader, writer):
        backend.heads.append(await read_head(reader))
        await has_left.wait()
        writer.write(OK)
        await reader.read()

    server = await backend(answers_once)
    running = await start(plan_of(pool_of([server]), timeouts=Timeouts(first_byte_s=86_400)))
    _, writer = await connect(running)
    writer.write(GET * count)
    await until(lambda: server.heads != [])
    leave(writer)
    await writer.wait_closed()
    has_left.set()
    await until(lambda: running.proxy.active == 0)


async def test_a_client_may_leave_just_before_its_next_pipelined_request(start, backend, connect):
    running = await start(plan_of(pool_of([await backend()])))
    _, writer = await connect(running)
    await until(lambda: running.proxy.connections)
    [connection] = running.proxy.connections
    leave(writer)
    await until(lambda: not running.proxy.connections)
    connection._next_request()  # as scheduled by the end of the previous response
    assert not running.proxy.active
