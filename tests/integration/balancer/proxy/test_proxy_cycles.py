"""No way of ending a request or a connection leaves a reference cycle.

Each ending is a kind of server, and what a client does with it. It is played for each way into the proxy.
"""

import asyncio
import contextlib
import socket
import ssl
from collections.abc import Callable
from dataclasses import dataclass, field, replace
from functools import partial

import pytest

from gslb.balancer.proxy.tcp.forwarder import Forwarder
from gslb.http.listeners.client_socket import RESET_ON_CLOSE
from gslb.http.listeners.http2_connection import Http2Connection
from gslb.model import (
    Limits,
    Listener,
    Queue,
    RateLimit,
    Retries,
    ServerTls,
    Spillover,
    Status,
    Timeouts,
)
from gslb.runtime.sockets import open_socket
from tests.integration.balancer.proxy.frontdoor_cluster import request
from tests.support.clocks.async_wait import until
from tests.support.http.http2_client import Http2Client
from tests.support.http.http2_server import serving
from tests.support.measuring.cycles import no_cycles
from tests.support.proxy.proxy_harness import (
    OK,
    answer_ok,
    open_listener,
    plan_of,
    pool_of,
    read_head,
    talk,
    unresponsive_port,
)
from tests.support.proxy.region_failover_plans import BOTH_UP, GET, region_plan

pytestmark = pytest.mark.quick_clock

TIMEOUTS = Timeouts(connect_s=0.3, first_byte_s=0.6, idle_s=0.6, head_s=0.4, tunnel_s=0.6)
LARGE = bytes(3 << 20)  # goes to a temporary file
BEGUN = b"HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\npart"
ERROR = b"HTTP/1.1 503 -\r\nContent-Length: 0\r\n\r\n"
SWITCHED = b"HTTP/1.1 101 -\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\r\n"
UPGRADE = ("Connection: upgrade", "Upgrade: websocket")
UNVERIFIED = ServerTls(verify=False)


# Servers


async def hang(_server, reader, _writer):
    while await reader.read(65_536):
        pass


async def close(_server, reader, _writer):
    await reader.read(1)


async def reset(_server, reader, writer):
    await reader.read(1)
    writer.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, RESET_ON_CLOSE)
    writer.transport.abort()


async def answer_and_close(server, reader, writer):
    await read_head(reader)
    writer.write(server.reply)


async def refuse_stream(call):
    call.refuse(7)


async def begin_stream(call):
    call.head()


@dataclass(frozen=True)
class Ending:
    """A server, the settings of its pool, and a request.

    Attributes:
        status: What at least one of the `requests` gets; 0 for nothing.
        server: A handler, or "refuses", or "silent" for a host that drops packets.
        leaves_s: The client resets its connection at the latest when this time has passed.
        missing: The client announces this many bytes more than it sends.
        has_tls: Whether the server speaks TLS, whatever the pool expects.
    """

    status: int
    server: Callable | str = answer_ok
    reply: bytes = OK
    body: bytes = b""
    missing: int = 0
    leaves_s: float | None = None
    has_tls: bool = False
    pool: dict = field(default_factory=dict)
    balancer: dict = field(default_factory=dict)
    requests: int = 1


TLS = {"tls": UNVERIFIED}
HTTP2 = {"http2": True}
LIMITS = Limits({"r": RateLimit("r", "all", 1, 3600.0, 1)}, for_all=("r",))
ENDINGS = {
    "response": Ending(200),
    "large response": Ending(
        200, reply=OK.replace(b"2\r\n\r\nok", b"%d\r\n\r\n" % len(LARGE)) + LARGE
    ),
    "upload": Ending(200, body=b"small"),
    "spooled upload": Ending(200, body=LARGE),
    "spooled upload fails": Ending(502, "refuses", body=LARGE),
    "upload stalls": Ending(408, body=LARGE, missing=1),
    "connect refused": Ending(502, "refuses"),
    "connect times out": Ending(504, "silent"),
    "server closes": Ending(502, close),
    "server resets": Ending(502, reset),
    "server hangs": Ending(504, hang),
    "bad response": Ending(502, reply=b"nonsense\r\n\r\n"),
    "response is cut off": Ending(200, answer_and_close, BEGUN),
    "response stalls": Ending(200, reply=BEGUN),
    "status is retried": Ending(503, reply=ERROR, pool={"retries": Retries(3, statuses=(503,))}),
    "queue times out": Ending(503, hang, pool={"queue": Queue(9, 0.1)}, requests=3),
    "queue is full": Ending(503, hang, pool={"queue": Queue(1, 9.0)}, requests=4),
    "rate limit": Ending(429, balancer={"limits": LIMITS}, requests=2),
    "client leaves in its upload": Ending(0, body=LARGE, missing=1, leaves_s=0.2),
    "client leaves in the queue": Ending(
        0, hang, pool={"queue": Queue(9, 9.0)}, requests=3, leaves_s=0.2
    ),
    "client leaves in the connect": Ending(0, "silent", leaves_s=0.1),
    "client leaves in the handshake": Ending(0, hang, pool=TLS, leaves_s=0.1),
    "client leaves before the response": Ending(0, hang, leaves_s=0.2),
    "client leaves in the response": Ending(200, reply=BEGUN, leaves_s=0.3),
    "TLS": Ending(200, has_tls=True, pool=TLS),
    "TLS is refused": Ending(502, "refuses", pool=TLS),
    "TLS is closed": Ending(502, close, pool=TLS),
    "TLS times out": Ending(504, hang, pool=TLS),
    "TLS is not trusted": Ending(502, has_tls=True, pool={"tls": ServerTls()}),
    "HTTP/2": Ending(200, serving(), pool=HTTP2),
    "HTTP/2 is refused": Ending(502, "refuses", pool=HTTP2, requests=2),
    "HTTP/2 is closed": Ending(502, close, pool=HTTP2, requests=2),
    "HTTP/2 times out": Ending(504, "silent", pool=HTTP2, requests=2),
    "HTTP/2 has no settings": Ending(504, hang, pool=HTTP2, requests=2),
    "HTTP/2 is not trusted": Ending(502, has_tls=True, pool=HTTP2 | {"tls": ServerTls()}),
    "HTTP/2 refuses the stream": Ending(502, serving(refuse_stream), pool=HTTP2),
    "HTTP/2 stalls": Ending(200, serving(begin_stream), pool=HTTP2),
}


@pytest.fixture
async def serve(backend, context, refusing_port):
    """Starts the server of an ending, and gives its port. `serve.stop` closes its connections."""
    started = []

    async def run(ending: Ending) -> int:
        if ending.server == "refuses":
            return refusing_port
        if ending.server == "silent":
            return stack.enter_context(unresponsive_port())
        tls = context if ending.has_tls else None
        started.append(await backend(ending.server, ending.reply, tls))
        return started[-1].port

    async def stop() -> None:
        for server in started:
            await server.stop()

    run.stop = stop
    with contextlib.ExitStack() as stack:
        yield run


# Clients


def client_context() -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    return context


async def send(port, data, leaves_s=None, tls=None) -> bytes:
    """Returns what arrives until the proxy closes the connection, or the client resets it."""
    reader, writer = await asyncio.open_connection("127.0.0.1", port, ssl=tls)
    writer.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, RESET_ON_CLOSE)
    writer.write(data)
    received = bytearray()
    with contextlib.suppress(OSError):  # including the timeout
        async with asyncio.timeout(leaves_s):
            while part := await reader.read(1 << 20):
                received += part
    writer.transport.abort()
    return bytes(received)


async def ask_http1(port, ending, tls=None) -> int:
    message = request("PUT" if ending.body else "GET", "Connection: close", body=ending.body)
    received = await send(port, message[: len(message) - ending.missing], ending.leaves_s, tls)
    return int(received[9:12] or 0)


async def ask_http2(port, ending) -> int:
    async with Http2Client(port) as client:
        stream = client.request(method="PUT" if ending.body else "GET", end=not ending.body)
        if ending.body:
            await client.send(stream, ending.body, end=not ending.missing)
        with contextlib.suppress(TimeoutError):
            await asyncio.wait_for(client.reply(stream), ending.leaves_s)
        return client.replies[stream].status


async def all_has_ended(*proxies) -> None:
    """Waits for the clients' connections, and then for the connects and timers that outlive them."""
    await until(lambda: not any(proxy.active for proxy in proxies))
    await asyncio.sleep(1.0)


@pytest.mark.slow
@pytest.mark.parametrize("client", ["HTTP/1.1", "TLS", "HTTP/2"])
@pytest.mark.parametrize("name", ENDINGS)
async def test_a_request_leaves_no_cycle(start, serve, context, name, client):
    ending = ENDINGS[name]
    options = {"max_connections": 1} if "queue" in ending.pool else {}
    options |= {"protocol": "https"} if "tls" in ending.pool else {}
    pool = replace(pool_of([await serve(ending)], **options), **ending.pool)
    running = await start(plan_of(pool, timeouts=TIMEOUTS, **ending.balancer))
    proxy = running.proxy
    if client == "HTTP/2":
        ask = ask_http2
        listener = await asyncio.get_running_loop().create_server(
            lambda: Http2Connection(partial(proxy.protocol, b"https", "")), "127.0.0.1", 0
        )
    else:
        ask = partial(ask_http1, tls=client_context() if client == "TLS" else None)
        listener = await open_listener(proxy.protocol, context if client == "TLS" else None)
    port = listener.sockets[0].getsockname()[1]

    with contextlib.closing(listener), no_cycles():
        statuses = await asyncio.gather(*(ask(port, ending) for _ in range(ending.requests)))
        assert ending.status in statuses
        await serve.stop()
        await all_has_ended(proxy)


@pytest.mark.slow
@pytest.mark.parametrize("has_tls", [False, True], ids=["plain", "TLS"])
@pytest.mark.parametrize(
    ("data", "ending"),
    [
        pytest.param(b"", Ending(0), id="no request"),
        pytest.param(b"GET / HT", Ending(408), id="head times out"),
        pytest.param(b"GET / HT", Ending(0, leaves_s=0.1), id="client leaves in the head"),
        pytest.param(b"GET  /\r\n\r\n", Ending(400), id="bad request"),
        pytest.param(request(), Ending(200, leaves_s=0.3), id="client leaves when idle"),
        pytest.param(request("GET", *UPGRADE), Ending(101, reply=SWITCHED), id="tunnel times out"),
        pytest.param(
            request("GET", *UPGRADE),
            Ending(101, reply=SWITCHED, leaves_s=0.3),
            id="client leaves a tunnel",
        ),
        pytest.param(
            request("GET", *UPGRADE),
            Ending(101, answer_and_close, SWITCHED),
            id="server leaves a tunnel",
        ),
    ],
)
async def test_a_connection_leaves_no_cycle(start, serve, context, data, ending, has_tls):
    proxy = (await start(plan_of(pool_of([await serve(ending)]), timeouts=TIMEOUTS))).proxy
    listener = await open_listener(proxy.protocol, context if has_tls else None)
    port = listener.sockets[0].getsockname()[1]
    with contextlib.closing(listener), no_cycles():
        received = await send(port, data, ending.leaves_s, client_context() if has_tls else None)
        assert int(received[9:12] or 0) == ending.status
        await serve.stop()
        await all_has_ended(proxy)


@pytest.mark.parametrize("data", [b"", b"\x16\x03\x01\x01\x00", b"\x16\x03\x01\x00\x04junk", GET])
async def test_a_failed_handshake_of_a_client_leaves_no_cycle(start, refusing_port, context, data):
    proxy = (await start(plan_of(pool_of([refusing_port])))).proxy
    listener = await open_listener(proxy.protocol, context)
    with contextlib.closing(listener), no_cycles():
        await send(listener.sockets[0].getsockname()[1], data, leaves_s=0.2)
        await all_has_ended(proxy)


async def test_a_handshake_that_is_no_longer_needed_leaves_no_cycle(start, backend, context):
    """In a burst, requests take the first connections as these become idle."""
    server = await backend(tls=context)
    running = await start(plan_of(replace(pool_of([server], protocol="https"), **TLS)))
    with no_cycles():
        statuses = await asyncio.gather(*(ask_http1(running.port, Ending(200)) for _ in range(100)))
        assert set(statuses) == {200}
        await server.stop()
        await all_has_ended(running.proxy)


@pytest.mark.slow
@pytest.mark.parametrize(
    "own",
    [Ending(0, reply=ERROR), Ending(0, answer_and_close, ERROR), Ending(0, hang)],
    ids=["error", "error and close", "slow"],
)
@pytest.mark.parametrize(
    "name", ["response", "connect refused", "server closes", "server hangs", "bad response"]
)
async def test_a_copy_for_another_region_leaves_no_cycle(start, serve, own, name):
    other = {"us-east": await serve(ENDINGS[name])}
    options = {"spillover": Spillover.ALWAYS, "timeouts": replace(TIMEOUTS, slow_s=0.2)}
    plan = region_plan("eu-west", [await serve(own)], other, **options)
    running = await start(plan, Status(regions=BOTH_UP))
    with no_cycles():
        await talk(running.port, GET)
        await serve.stop()
        await all_has_ended(running.proxy)


@pytest.mark.slow
@pytest.mark.parametrize("is_region_dead", [False, True], ids=["first region", "second region"])
@pytest.mark.parametrize(
    "name",
    [
        "response",
        "spooled upload",
        "server closes",
        "client leaves in its upload",
        "client leaves before the response",
    ],
)
async def test_the_front_door_leaves_no_cycle(cluster, name, is_region_dead):
    ending = ENDINGS[name]
    handlers = dict.fromkeys(("eu", "ap", "us"), ending.server)
    await cluster.run(handlers=handlers, door={"mode": "proxy"})
    if is_region_dead:
        cluster.kill("eu")
    with no_cycles():
        assert await ask_http1(cluster.ports["edge"], ending) == ending.status
        await all_has_ended(cluster.door)
        for region in cluster.regions:  # the front door keeps idle connections to them
            cluster.kill(region)
        await all_has_ended(*(proxy for proxy, _ in cluster.regions.values()))


@pytest.mark.parametrize(
    "ending",
    [
        pytest.param(Ending(200, answer_and_close), id="server closes"),
        pytest.param(Ending(0, reset), id="server resets"),
        pytest.param(Ending(200, leaves_s=0.3), id="client resets"),
        pytest.param(Ending(200), id="idle timeout"),
        pytest.param(Ending(0, "refuses"), id="connect refused"),
        pytest.param(Ending(0, "silent"), id="connect times out"),
        pytest.param(Ending(0, "silent", leaves_s=0.1), id="aborted in the connect"),
    ],
)
async def test_a_tcp_session_leaves_no_cycle(start, serve, ending):
    sock = open_socket("127.0.0.1", 0, socket.SOCK_STREAM)
    port = sock.getsockname()[1]
    listener = Listener(f"127.0.0.1:{port}", pool="web")
    plan = plan_of(pool_of([await serve(ending)]), timeouts=TIMEOUTS)
    running = await start(replace(plan, listeners=(listener,)))
    proxy = running.proxy
    forwarder = Forwarder(lambda: proxy.pools, proxy.runtime.clients, proxy.meter)
    forwarder.swap(running.plan, running.counters)
    with contextlib.closing(forwarder.open(sock, listener, 1.0)), no_cycles():
        received = await send(port, request(), ending.leaves_s)
        assert int(received[9:12] or 0) == ending.status
        forwarder.close()
        await all_has_ended(forwarder)
