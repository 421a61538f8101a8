"""The connection limits of the admin API.

A client that holds many connections neither locks others out nor uses up control's descriptors.
"""

import asyncio
import contextlib
import socket
import ssl
from pathlib import Path

import pytest
from aiohttp import web

from gslb.admin import server as admin
from gslb.admin.server import AdminServer
from tests.support.tls.certificates import Authority

pytestmark = pytest.mark.slow

HALF = b"GET / HTTP/1.1\r\nHost: x\r\n"
WHOLE = HALF + b"\r\n"
NO_BODY = b"POST / HTTP/1.1\r\nHost: x\r\nContent-Length: 1\r\n\r\n"
CHUNKED = b"POST / HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n"
TINY_CHUNK = b"1\r\na\r\n"


@pytest.fixture
async def served():
    """Where it listens, and the gate at which requests for /slow wait."""
    gate = asyncio.Event()

    async def slow(request):
        del request
        await gate.wait()
        return web.Response(text="slow")

    async def quick(request):
        await request.read()
        return web.Response(text="quick")

    app = web.Application()
    app.router.add_get("/slow", slow)
    app.router.add_route("*", "/", quick)
    sock = socket.create_server(("127.0.0.1", 0), backlog=512)
    server = AdminServer(app, sock)
    await server.start()
    yield sock.getsockname(), gate
    await server.close()


@pytest.fixture
async def hurried(monkeypatch):
    """Where a server with little patience listens."""
    monkeypatch.setattr(admin, "IDLE_MAX_S", 0.2)

    async def large(request):
        del request
        return web.Response(body=bytes(16 << 20))

    app = web.Application()
    app.router.add_get("/large", large)
    sock = socket.create_server(("127.0.0.1", 0))
    server = AdminServer(app, sock)
    await server.start()
    yield sock.getsockname()
    await server.close()


async def connected(address, data=b"", **options):
    reader, writer = await asyncio.open_connection(*address, **options)
    writer.write(data)
    return reader, writer


async def answered(address):
    reader, writer = await connected(address, WHOLE)
    line = await asyncio.wait_for(reader.readline(), 60)
    writer.close()
    return line == b"HTTP/1.1 200 OK\r\n"


async def left(connections):
    """A task for each connection that is still open, after a moment for the others to end. It ends with it."""

    async def read(reader):
        with contextlib.suppress(ConnectionError):
            await reader.read()

    return (
        await asyncio.wait(
            [asyncio.create_task(read(reader)) for reader, _ in connections], timeout=0.3
        )
    )[1]


@pytest.mark.parametrize(
    "data", [b"", HALF, NO_BODY, WHOLE], ids=["silent", "half a head", "no body", "keep-alive"]
)
async def test_who_holds_many_connections_keeps_nobody_out(served, data, monkeypatch):
    monkeypatch.setattr(admin, "GRACE_S", 0)  # a quick machine opens more than the limit within it
    address, _ = served
    connections = [await connected(address, data) for _ in range(3 * admin.CONNECTIONS_MAX)]
    assert await answered(address)
    assert len(await left(connections)) <= admin.CONNECTIONS_MAX
    for _, writer in connections:
        writer.close()


async def test_who_holds_the_most_connections_loses_them_first(served):
    """The request of a distant operator takes longer than an attacker needs for many connections."""
    address, _ = served
    reader, writer = await connected(address, HALF, local_addr=("127.0.0.2", 0))
    connections = [await connected(address) for _ in range(3 * admin.CONNECTIONS_MAX)]
    await left(connections)
    assert await answered(address)
    writer.write(b"\r\n")
    assert (await asyncio.wait_for(reader.readline(), 60)) == b"HTTP/1.1 200 OK\r\n"
    for _, open_writer in [*connections, (reader, writer)]:
        open_writer.close()


@contextlib.asynccontextmanager
async def burst(count):
    """`count` requests from one address and then one from another, all sent before the server accepts any.

    Gives the sockets, and the addresses in the order in which their requests are served.
    """
    order = []

    async def record(request):
        order.append(request.remote)
        return web.Response(headers={"Connection": "close"})

    app = web.Application()
    app.router.add_get("/", record)
    listening = socket.create_server(("127.0.0.1", 0))
    server = AdminServer(app, listening)
    await server.start()
    with contextlib.ExitStack() as stack:
        clients = []
        for source in ["127.0.0.66"] * count + ["127.0.0.2"]:
            client = stack.enter_context(
                socket.create_connection(listening.getsockname(), 10, (source, 0))
            )
            client.sendall(WHOLE)
            client.setblocking(False)
            clients.append(client)
        try:
            yield clients, order
        finally:
            await server.close()


async def statuses(clients):
    loop = asyncio.get_running_loop()
    return [int((await loop.sock_recv(client, 4_096)).split()[1]) for client in clients]


async def test_a_burst_of_connections_is_served_and_does_not_delay_another_client(monkeypatch):
    monkeypatch.setattr(admin, "default_capacity", lambda: 4_096)
    async with burst(300) as (clients, order):
        assert await statuses(clients) == [200] * 301
    assert order.index("127.0.0.2") < 50


async def test_a_burst_beyond_the_accept_queue_gets_503_and_leaves_room_for_another_client(
    monkeypatch, caplog
):
    monkeypatch.setattr(admin, "default_capacity", lambda: 90)
    async with burst(300) as (clients, _):
        *of_burst, of_other = await statuses(clients)
    assert (set(of_burst), of_other) == ({200, 503}, 200)
    assert [(record.limit, record.client) for record in caplog.records] == [
        ("admin_accept_queue", "127.0.0.66")
    ]


async def test_a_request_that_is_served_is_not_closed_for_a_new_one(served):
    address, gate = served
    reader, writer = await connected(address, WHOLE.replace(b"/", b"/slow", 1))
    connections = [await connected(address) for _ in range(100)]
    assert await answered(address)
    gate.set()
    assert (await asyncio.wait_for(reader.readline(), 60)) == b"HTTP/1.1 200 OK\r\n"
    for _, open_writer in [*connections, (reader, writer)]:
        open_writer.close()


async def test_slow_requests_at_the_connection_limit_do_not_block_a_new_client(served):
    address, gate = served
    slow = WHOLE.replace(b"/", b"/slow", 1)
    connections = [await connected(address, slow) for _ in range(admin.CONNECTIONS_MAX)]
    assert await answered(address)
    gate.set()
    for reader, writer in connections:
        assert (await asyncio.wait_for(reader.readline(), 60)) == b"HTTP/1.1 200 OK\r\n"
        writer.close()


async def test_many_open_pages_close_no_connection_of_a_new_one(served):
    """Each of them has a stream. A browser loads the files of a new page on several connections."""
    address, gate = served
    slow = WHOLE.replace(b"/", b"/slow", 1)
    connections = [await connected(address, slow) for _ in range(2 * admin.CONNECTIONS_MAX)]
    new = [await connected(address) for _ in range(6)]
    for _ in range(2):
        await asyncio.sleep(2 * admin.GRACE_S)
        assert await answered(address)
        for reader, writer in new:
            writer.write(WHOLE)
            assert (await asyncio.wait_for(reader.readuntil(b"quick"), 60)).startswith(
                b"HTTP/1.1 200 OK\r\n"
            )
    gate.set()
    for _, writer in [*connections, *new]:
        writer.close()


@pytest.mark.parametrize("data", [HALF, WHOLE], ids=["half a head", "keep-alive"])
async def test_an_idle_connection_ends_by_itself(hurried, data):
    reader, writer = await connected(hurried, data)
    await asyncio.wait_for(reader.read(), 60)
    assert reader.at_eof()
    writer.close()


async def test_who_does_not_read_the_response_is_disconnected(hurried):
    def sockets():
        return sum(descriptor.is_socket() for descriptor in Path("/proc/self/fd").iterdir())

    with socket.create_connection(hurried) as client:
        before = sockets()
        client.sendall(WHOLE.replace(b"/", b"/large", 1))
        async with asyncio.timeout(60):
            # it is accepted: the response has begun
            await asyncio.to_thread(client.recv, 1, socket.MSG_PEEK)
            while sockets() > before:
                await asyncio.sleep(0.05)


async def test_a_connection_that_is_still_opening_ends_with_the_server():
    sock = socket.create_server(("127.0.0.1", 0))
    server = AdminServer(web.Application(), sock, lambda: ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER))
    await server.start()
    silent, writer = await connected(sock.getsockname())
    with contextlib.closing(writer):
        # so the first one is accepted, too
        assert (await said(sock.getsockname())).startswith(b"HTTP/1.1 404 ")
        await server.close()
        assert await asyncio.wait_for(silent.read(), admin.IDLE_MAX_S / 2) == b""


# Work in each turn of the event loop


@pytest.fixture(params=["http", "https"])
async def serve(request, tmp_path):
    """Starts a server with one handler. Returns a function that connects to it and sends data."""
    context = None
    options = {}
    if request.param == "https":
        authority = Authority(tmp_path)
        issued = authority.issue("127.0.0.1")
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(issued.certificate, issued.key)
        options = {"ssl": ssl.create_default_context(cafile=str(authority.file))}

    async with contextlib.AsyncExitStack() as stack:

        async def start(handler):
            app = web.Application()
            app.router.add_route("*", "/", handler)
            sock = socket.create_server(("127.0.0.1", 0))
            server = AdminServer(app, sock, lambda: context)
            await server.start()
            stack.push_async_callback(server.close)

            async def connect(data):
                reader, writer = await connected(sock.getsockname(), data, **options)
                # keeps it: a dropped writer closes its connection
                stack.callback(writer.close)
                stack.callback(writer.transport.abort)
                return reader, writer

            return connect

        yield start


async def test_a_large_body_of_tiny_chunks_arrives_whole_but_little_of_it_in_each_turn(serve):
    sizes = []

    async def count(request):
        # what was parsed since the last turn
        sizes.extend([len(data) async for data in request.content.iter_any()])
        return web.Response(text="counted")

    connect = await serve(count)
    reader, _ = await connect(CHUNKED + TINY_CHUNK * 50_000 + b"0\r\n\r\n")
    await asyncio.wait_for(reader.readuntil(b"counted"), 60)
    assert sum(sizes) == 50_000
    assert max(sizes) < 1_000


async def test_the_rest_of_a_body_is_not_parsed_after_the_response(serve):
    bodies = []

    async def refuse(request):
        bodies.append(request.content)
        raise web.HTTPUnauthorized

    connect = await serve(refuse)
    reader, writer = await connect(CHUNKED)
    head = await asyncio.wait_for(reader.readuntil(b"\r\n\r\n"), 60)
    writer.write(
        TINY_CHUNK * 100
        + b"0\r\n\r\n"
        + WHOLE.replace(b"\r\n\r\n", b"\r\nConnection: close\r\n\r\n")
    )
    with contextlib.suppress(ConnectionError):
        await asyncio.wait_for(reader.read(), 60)
    assert [body.total_bytes for body in bodies] == [0]
    assert head.startswith(b"HTTP/1.1 401 ")
    assert b"\r\nConnection: close\r\n" in head


async def test_a_connection_with_pipelined_requests_is_closed(serve):
    """Each of many such connections would cost control a request in every turn."""

    async def echo(request):
        return web.Response(text=f"<{request.query_string}>")

    connect = await serve(echo)
    reader, _ = await connect(
        b"".join(WHOLE.replace(b"/", b"/?%d" % number, 1) for number in range(10))
    )
    first = await asyncio.wait_for(reader.readuntil(b"<0>"), 60)
    second = await asyncio.wait_for(reader.readuntil(b"<1>"), 60)
    assert b"Connection: close" not in first
    assert b"Connection: close" in second
    assert await asyncio.wait_for(reader.read(), 60) == b""


async def test_a_connection_serves_one_request_after_another(serve):
    async def echo(request):
        return web.Response(text=f"<{request.query_string}>")

    reader, writer = await (await serve(echo))(b"")
    for number in range(500):
        writer.write(WHOLE.replace(b"/", b"/?%d" % number, 1))
        assert (await asyncio.wait_for(reader.readuntil(b">"), 60)).endswith(b"<%d>" % number)


async def test_further_requests_do_not_renew_the_grace_of_a_new_connection(serve, monkeypatch):
    monkeypatch.setattr(admin, "CONNECTIONS_MAX", 2)
    monkeypatch.setattr(admin, "GRACE_S", 0.2)
    loop = asyncio.get_running_loop()
    handlers = set()

    async def note(request):
        handlers.add(request.protocol)
        return web.Response()

    connect = await serve(note)
    connections = [await connect(b"") for _ in range(2)]

    async def ask_all():
        for reader, writer in connections:
            writer.write(WHOLE)
            await asyncio.wait_for(reader.readuntil(b"\r\n\r\n"), 60)

    await ask_all()
    grace_ends_at = loop.time() + 1.1 * admin.GRACE_S
    while loop.time() < grace_ends_at:
        await ask_all()
    connections = [await connect(b"")]
    await ask_all()
    assert sum(handler.transport is not None for handler in handlers) == admin.CONNECTIONS_MAX


# TLS


@pytest.fixture
async def secure(tmp_path, monkeypatch):
    """Where a server with TLS and little patience listens, and the context of its clients.

    Clients from 127.0.0.2 seem to be on another host.
    """
    monkeypatch.setattr(admin, "is_loopback", lambda _: False)
    monkeypatch.setattr(admin, "IDLE_MAX_S", 4.0)
    authority = Authority(tmp_path)
    issued = authority.issue("127.0.0.1")
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(issued.certificate, issued.key)

    async def quick(request):
        return web.Response(text=request.scheme)

    app = web.Application()
    app.router.add_get("/", quick)
    sock = socket.create_server(("127.0.0.1", 0), backlog=512)
    server = AdminServer(app, sock, lambda: context)
    await server.start()
    yield sock.getsockname(), ssl.create_default_context(cafile=str(authority.file))
    await server.close()


ELSEWHERE = {"local_addr": ("127.0.0.2", 0)}


async def said(address, **options):
    reader, writer = await connected(
        address, WHOLE.replace(b"\r\n\r\n", b"\r\nConnection: close\r\n\r\n"), **options
    )
    answer = await asyncio.wait_for(reader.read(), 60)
    writer.close()
    return answer


async def test_from_elsewhere_only_https_is_served_and_http_gets_an_error_that_says_so(secure):
    address, trusting = secure
    assert (await said(address, ssl=trusting, **ELSEWHERE)).endswith(b"\r\n\r\nhttps")
    assert (await said(address, ssl=trusting)).endswith(b"\r\n\r\nhttps")
    assert (await said(address)).endswith(b"\r\n\r\nhttp")
    answer = await said(address, **ELSEWHERE)
    assert answer.startswith(b"HTTP/1.1 400 ") and b"write https://" in answer


@pytest.mark.parametrize(
    "data", [b"", b"\x16", b"\x16\x03\x01\x02\x00\x01", b"\x16" * 20_000, b"\0"], ids=len
)
@pytest.mark.quick_clock
async def test_a_handshake_that_never_ends_keeps_nobody_out_and_is_closed(secure, data):
    address, trusting = secure
    connections = [
        await connected(address, data, **ELSEWHERE) for _ in range(2 * admin.CONNECTIONS_MAX + 10)
    ]
    assert (await said(address, ssl=trusting, **ELSEWHERE)).endswith(b"https")
    reading = await left(connections)
    assert len(reading) <= admin.CONNECTIONS_MAX
    await asyncio.wait_for(asyncio.gather(*reading), 60)
    for _, writer in connections:
        writer.close()
