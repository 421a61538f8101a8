"""Rule 35: no write is begun for a client that has given up. One that never waits gets its delivered.

Each test holds a write back in one way, lets its client close, and then frees the way to the server.
"""

import asyncio
import contextlib
import math
import socket
import ssl
import struct
import time
from dataclasses import replace
from functools import partial

import pytest

from gslb.balancer.proxy.departure import DELIVERY_S
from gslb.balancer.proxy.phases import CONNECTING, QUEUED
from gslb.http.listeners.client_socket import RESET_ON_CLOSE
from gslb.http.listeners.http_server import BUSY, DEFERRED
from gslb.http.scheduler import get_scheduler
from gslb.http.socket_reader import arrivals, closed_by_peer, tcp_path, unacknowledged_bytes
from gslb.model import Connections, Queue, Retries, ServerTls
from tests.integration.balancer.proxy.frontdoor_cluster import WWW
from tests.support.clocks.async_wait import until
from tests.support.http.http2_client import Http2Client
from tests.support.http.http2_server import serving
from tests.support.needs import attach_filter
from tests.support.proxy.proxy_harness import (
    OK,
    answer_ok,
    open_listener,
    parsed,
    plan_of,
    pool_of,
    read_head,
    talk,
)
from tests.support.proxy.region_failover_plans import region_plan
from tests.support.tls.tls_client import TlsClient

pytestmark = pytest.mark.quick_clock

HEAD = f"POST /order HTTP/1.1\r\nHost: {WWW}\r\nContent-Length: 5\r\n\r\n".encode()
BODY = b"order"
# What is left of a timeout of 1 s after the handshakes of TCP and TLS, with a round trip of 400 ms.
PATIENCE_S = 0.2
# aiohttp sends only a close_notify, and curl a FIN after it.
CLOSES = ["fin", "reset", "tls close_notify", "tls close_notify fin", "tls fin"]


@pytest.fixture(autouse=True)
def _kernel_times():
    """Replaces the fixture in conftest.py, so that these tests use the kernel's times."""


class Client:
    """Sends and closes with single system calls, so that the proxy reads nothing in between."""

    def __init__(self, port, how):
        self.how = how.split()
        self.sock = socket.create_connection(("127.0.0.1", port))
        self.sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.sock.setblocking(False)
        self.tls = None

    async def shake_hands(self):
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname = False
        context.verify_mode = ssl.CERT_NONE
        self.tls = TlsClient(self.sock, context)
        await self.tls.complete(self.tls.tls.do_handshake)
        await self.tls.send(self.tls.outgoing.read())

    def send(self, data):
        self.sock.sendall(self.tls.encrypt(data) if self.tls else data)

    def close(self, last=b""):
        """Send `last` and the close in one packet, whose parts a busy machine can't separate."""
        if self.tls:
            last = self.tls.encrypt(last) if last else b""
        if "close_notify" in self.how:
            last += self.tls.close_notify()
        self.sock.sendall(last, socket.MSG_MORE if "fin" in self.how else 0)
        if "reset" in self.how:
            self.sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, RESET_ON_CLOSE)
        if {"fin", "reset"} & {*self.how}:
            self.sock.close()


@pytest.fixture
async def connect(context):
    with contextlib.ExitStack() as stack:

        async def run(node, how):
            listener = await open_listener(node.protocol, context if "tls" in how else None)
            stack.callback(listener.close)
            client = Client(listener.sockets[0].getsockname()[1], how)
            stack.enter_context(client.sock)
            if "tls" in how:
                await client.shake_hands()
            return client

        yield run


def hold_connects(proxy, monkeypatch):
    """Let connects hang, as if SYNs were dropped, until the returned function is called."""
    held = []
    begin = proxy.connector._start
    monkeypatch.setattr(proxy.connector, "_start", lambda *args: held.append(args))

    def release():
        monkeypatch.setattr(proxy.connector, "_start", begin)
        for args in held:
            begin(*args)

    return release


def holds_write(proxy):
    return any(
        one.phase == DEFERRED or (one.phase == BUSY and one.request.phase in (QUEUED, CONNECTING))
        for one in proxy.connections
    )


class Way:
    """A way to a server that is blocked. Clients connect to `entry`, and requests wait at `holder`."""

    def __init__(self, server, holder, unblock, entry=None):
        self.server = server
        self.holder = holder
        self.entry = entry or holder
        self._unblock = unblock

    async def orders_after_unblocking(self):
        if (result := self._unblock()) is not None:
            await result
        await until(
            lambda: not any(one.phase in (BUSY, DEFERRED) for one in self.holder.connections)
        )
        return sum(b"/order" in head for head in self.server.heads)


@pytest.fixture
async def block(start, backend, cluster, refusing_port, monkeypatch):
    async def connecting(**settings):
        server = await backend()
        proxy = (await start(plan_of(replace(pool_of([server]), **settings)))).proxy
        return Way(server, proxy, hold_connects(proxy, monkeypatch))

    async def refusing(**settings):
        server = await backend()
        proxy = (await start(plan_of(replace(pool_of([server]), **settings)))).proxy
        proxy.runtime.random = lambda: 0.5
        await server.stop()
        return Way(server, proxy, partial(server.start, server.port))

    async def queue():
        is_free = asyncio.Event()

        async def answer_later(server, reader, writer):
            await is_free.wait()
            await answer_ok(server, reader, writer)

        server = await backend(answer_later)
        running = await start(plan_of(replace(pool_of([server], max_connections=1), queue=Queue())))
        _, writer = await asyncio.open_connection("127.0.0.1", running.port)
        cluster.stops.append(writer.close)
        writer.write(b"GET / HTTP/1.1\r\nHost: a\r\n\r\n")
        await until(lambda: server.connections)
        return Way(server, running.proxy, is_free.set)

    async def congestion():
        server = await backend()
        proxy = (await start(plan_of(pool_of([server])))).proxy
        proxy._congested_until = math.inf
        proxy.runtime.is_congested = True
        monkeypatch.setattr("gslb.balancer.proxy.connection.OVERLOADED_S", math.inf)
        requests = get_scheduler().requests
        requests._is_scheduled = True  # so it gets no turn
        cluster.stops.append(partial(setattr, requests, "_is_scheduled", False))
        return Way(server, proxy, partial(requests._schedule, 0.0))

    async def failover():
        """The first region has no server, and the second one is slow to connect to its own."""
        server = await backend()
        second = await start(region_plan("us-east", [server], {"eu-west": 1}))
        pool = replace(pool_of([refusing_port]), restart_timeout_s=0)
        first = await start(region_plan("eu-west", [], {"us-east": second.port}, pool=pool))
        return Way(server, second.proxy, hold_connects(second.proxy, monkeypatch), first.proxy)

    async def front_door():
        await cluster.run(service={"frontdoor": {"mode": "proxy"}})
        region = cluster.regions["eu"][0]
        return Way(cluster.servers["eu"], region, hold_connects(region, monkeypatch), cluster.door)

    ways = {
        "connecting": connecting,
        "streamed": partial(connecting, buffer=False),
        "backoff": partial(refusing, retries=Retries(10, backoff_s=0.1)),
        "restart": partial(refusing, restart_timeout_s=60.0),
        "queue": queue,
        "congestion": congestion,
        "failover": failover,
        "front door": front_door,
    }
    return lambda name: ways[name]()


WAYS = ["connecting", "backoff", "restart", "queue", "congestion", "failover", "front door"]


@pytest.mark.slow
@pytest.mark.parametrize("how", CLOSES)
@pytest.mark.parametrize("name", WAYS)
async def test_the_write_of_a_client_that_gives_up_is_not_sent(name, how, block, connect):
    way = await block(name)
    client = await connect(way.entry, how)
    client.send(HEAD)
    await until(lambda: name != "congestion" or holds_write(way.holder))
    client.send(BODY)
    await until(lambda: holds_write(way.holder))
    await asyncio.sleep(1.5)
    client.close()
    await asyncio.sleep(0.1)  # the close needs some turns of the loop to reach another node
    assert await way.orders_after_unblocking() == 0


@pytest.mark.slow
@pytest.mark.parametrize("how", CLOSES)
@pytest.mark.parametrize("name", WAYS)
async def test_the_write_of_a_client_that_does_not_wait_is_delivered(name, how, block, connect):
    way = await block(name)
    (await connect(way.entry, how)).close(HEAD + BODY)
    await until(lambda: holds_write(way.holder))
    await asyncio.sleep(DELIVERY_S - 1)
    assert await way.orders_after_unblocking() == 1


@pytest.mark.slow
@pytest.mark.parametrize("how", ["fin", "tls close_notify"])
@pytest.mark.parametrize("name", ["connecting", "restart", "congestion", "front door"])
async def test_an_abandoned_write_is_not_delivered_much_later(name, how, block, connect):
    way = await block(name)
    (await connect(way.entry, how)).close(HEAD + BODY)
    await until(lambda: holds_write(way.holder))
    await asyncio.sleep(DELIVERY_S + 0.5)
    if name == "front door" and "fin" not in how:  # its client may still be reading
        assert holds_write(way.holder)
    else:
        assert await way.orders_after_unblocking() == 0


async def silence(proxy):
    """Wait until the kernel, whose clock isn't the loop's, has had no data for PATIENCE_S."""
    [connection] = proxy.connections
    await until(lambda: arrivals(connection.transport).data_age_s >= PATIENCE_S)
    return connection


@pytest.mark.rule(35)
@pytest.mark.parametrize("how", ["fin", "reset", "tls close_notify fin"])
async def test_a_close_behind_an_unread_body_is_found_before_the_first_byte(how, block, connect):
    way = await block("streamed")
    client = await connect(way.entry, how)
    client.send(HEAD)
    await until(lambda: holds_write(way.holder))
    client.send(BODY)
    connection = await silence(way.holder)
    await asyncio.sleep(0.3)  # for one sweep
    way.holder._timer.cancel()  # and no further one
    client.close()
    await until(lambda: closed_by_peer([connection.transport]))
    assert await way.orders_after_unblocking() == 0


@pytest.mark.parametrize("how", ["fin", "tls close_notify fin"])
async def test_a_client_that_pauses_in_an_unread_body_has_not_waited(how, block, connect):
    way = await block("streamed")
    client = await connect(way.entry, how)
    client.send(HEAD)
    await until(lambda: holds_write(way.holder))
    await silence(way.holder)
    await asyncio.sleep(0.3)  # for one sweep
    client.close(BODY)
    await asyncio.sleep(0.3)
    assert await way.orders_after_unblocking() == 1
    await until(lambda: way.server.bodies == [BODY])


@pytest.mark.rule(35)
@pytest.mark.parametrize(("wait_s", "orders"), [(0.0, 1), (PATIENCE_S, 0)])
async def test_a_worker_that_stands_still_judges_by_the_kernel(wait_s, orders, start, backend):
    """It reads the request and the FIN at the same moment, and has an idle connection."""
    server = await backend()
    running = await start(plan_of(pool_of([server])))
    client = Client(running.port, "fin")
    client.send(b"GET / HTTP/1.1\r\nHost: a\r\n\r\n")
    assert await asyncio.get_running_loop().sock_recv(client.sock, 4096) == OK
    if wait_s:
        client.send(HEAD + BODY)
        time.sleep(wait_s)  # this is what stops the worker
    client.close(b"" if wait_s else HEAD + BODY)
    await until(lambda: not running.proxy.active)
    assert server.bodies.count(BODY) == orders


async def test_a_reset_that_a_busy_worker_finds_late_is_no_sign_of_waiting(start, backend):
    """A client that never reads its responses resets the connection when it closes."""
    server = await backend()
    running = await start(plan_of(pool_of([server])))
    client = Client(running.port, "reset")
    client.send(b"GET / HTTP/1.1\r\nHost: a\r\n\r\n")
    assert await asyncio.get_running_loop().sock_recv(client.sock, 4096) == OK
    client.close(HEAD + BODY)
    time.sleep(PATIENCE_S)  # this is what stops the worker
    await until(lambda: not running.proxy.connections)
    await until(lambda: BODY in server.bodies)


async def test_an_acknowledgement_after_the_fin_is_no_sign_of_waiting(start, backend):
    """A late worker sends something, such as TLS's session tickets, before it reads the FIN."""
    server = await backend()
    running = await start(plan_of(pool_of([server])))
    client = Client(running.port, "half")
    await until(lambda: running.proxy.connections)
    [connection] = running.proxy.connections
    with client.sock:
        client.sock.sendall(HEAD + BODY, socket.MSG_MORE)
        client.sock.shutdown(socket.SHUT_WR)
        time.sleep(PATIENCE_S)  # this is what stops the worker
        connection.transport.write(b"ticket")
        time.sleep(PATIENCE_S)  # for a delayed acknowledgement
        await until(lambda: BODY in server.bodies)


@pytest.mark.parametrize("how", ["fin", "tls close_notify fin"])
async def test_a_pipelined_write_is_not_sent_after_its_client_has_given_up(how, block, connect):
    way = await block("connecting")
    client = await connect(way.entry, how)
    client.send(b"GET / HTTP/1.1\r\nHost: a\r\n\r\n" + HEAD + BODY)
    await until(lambda: holds_write(way.holder))
    await silence(way.holder)
    await asyncio.sleep(0.3)  # for one sweep
    client.close()
    await way.orders_after_unblocking()
    await until(lambda: not way.holder.active)
    assert way.server.bodies == [b""]


async def test_an_http2_write_that_is_reset_at_once_is_not_sent(http2, backend, monkeypatch):
    server = await backend()
    running = await http2(server)
    way = Way(server, running.proxy, hold_connects(running.proxy, monkeypatch))
    async with Http2Client(running.port) as client:
        stream = client.request("/order", method="POST")
        await until(lambda: holds_write(way.holder))
        client.h2.reset_stream(stream, 8)
        client.flush()
        assert await way.orders_after_unblocking() == 0


# A kept connection to a host that has fallen silent

SO_DETACH_FILTER = 27
# Classic BPF: load the segment's length, and drop it if that exceeds the longest header of TCP.
DROP_DATA = struct.pack(
    "HBBI" * 4, *(0x80, 0, 0, 0), *(0x25, 0, 1, 60), *(6, 0, 0, 0), *(6, 0, 0, 60)
)
GET = b"GET / HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n"


class SilentHost:
    """Drops the data on a server's only connection. A reset passes, so that its end shows at once."""

    def __init__(self, server, running, calls):
        self.server, self.running, self.calls = server, running, calls
        [writer] = server.writers
        self._sock = writer.get_extra_info("socket")
        attach_filter(self._sock, DROP_DATA)

    async def has_missed_write(self):
        """Wait until both the kernel and the loop have seen a client's patience run out."""

        def silent_s():
            upstreams = (one.request.upstream for one in self.running.proxy.connections)
            return max((tcp_path(one.transport).silent_s for one in upstreams if one), default=0)

        await until(lambda: silent_s() >= PATIENCE_S)
        await asyncio.sleep(PATIENCE_S)

    @property
    def orders(self):
        in_calls = sum(call.fields[":path"] == "/order" for call in self.calls)
        return in_calls + sum(b"/order" in head for head in self.server.heads)

    async def orders_after_return(self):
        if self.server.writers:
            self._sock.setsockopt(socket.SOL_SOCKET, SO_DETACH_FILTER, 0)
        await until(lambda: self.orders or not self.server.writers)
        return self.orders


@pytest.fixture
async def silent_host(start, backend, context):
    async def run(kind):
        calls = []
        handler = serving(calls=calls) if "http2" in kind else answer_ok
        context.set_alpn_protocols(["h2"] if "http2" in kind else [])
        server = await backend(handler, tls=context if "tls" in kind else None)
        pool = replace(
            pool_of([server], max_connections=5 if kind == "slots" else 0),
            tls=ServerTls(verify=False) if "tls" in kind else None,
            http2="http2" in kind,
            connections=Connections(
                idle_timeout_s=600.0, server_idle_timeout_s=601.0, between_sites=kind == "region"
            ),
        )
        running = await start(plan_of(pool))
        assert parsed(await talk(running.port, GET)).status == 200
        await until(lambda: not running.proxy.connections)
        return SilentHost(server, running, calls)

    yield run
    context.set_alpn_protocols([])


KINDS = ["plain", "slots", "tls", "http2", "http2 tls", "region"]


@pytest.mark.rule(35)
@pytest.mark.parametrize(
    ("kind", "how"),
    [(kind, "fin") for kind in KINDS] + [("plain", "reset"), ("plain", "tls close_notify")],
)
@pytest.mark.needs("tcp-filters")
async def test_a_silent_host_gets_no_write_whose_client_has_given_up(
    kind, how, silent_host, connect
):
    host = await silent_host(kind)
    client = await connect(host.running.proxy, how)
    client.send(HEAD + BODY)
    await host.has_missed_write()
    await silence(host.running.proxy)
    client.close()
    await asyncio.sleep(0.1)  # much less than LEAVE_S
    assert await host.orders_after_return() == 0


@pytest.mark.needs("tcp-filters")
async def test_a_silent_host_gets_no_write_that_has_timed_out(silent_host, connect):
    host = await silent_host("plain")
    client = await connect(host.running.proxy, "fin")
    client.send(HEAD + BODY)
    await host.has_missed_write()
    [connection] = host.running.proxy.connections
    connection.request.deadline = 0.0
    reply = await asyncio.get_running_loop().sock_recv(client.sock, 4096)
    assert reply.startswith(b"HTTP/1.1 504")
    assert await host.orders_after_return() == 0


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["plain", "tls", "http2"])
@pytest.mark.needs("tcp-filters")
async def test_a_silent_host_still_gets_the_write_of_a_client_that_does_not_wait(
    kind, silent_host, connect
):
    host = await silent_host(kind)
    (await connect(host.running.proxy, "fin")).close(HEAD + BODY)
    await until(lambda: host.running.proxy.connections)
    await until(lambda: not host.running.proxy.connections)
    assert await host.orders_after_return() == 1


@pytest.mark.needs("tcp-filters")
async def test_a_client_that_gives_up_ends_no_other_stream(silent_host, connect):
    host = await silent_host("http2")
    other = asyncio.create_task(talk(host.running.port, GET))
    await host.has_missed_write()
    client = await connect(host.running.proxy, "fin")
    client.send(HEAD + BODY)
    await until(lambda: len(host.running.proxy.connections) == 2)
    await until(
        lambda: all(
            arrivals(one.transport).data_age_s >= PATIENCE_S
            for one in host.running.proxy.connections
        )
    )
    client.close()
    await until(lambda: len(host.running.proxy.connections) == 1)
    await host.orders_after_return()
    assert parsed(await other).status == 200
    assert host.server.connections == 1


async def test_a_server_that_reads_slowly_is_not_silent(start, backend, connect):
    """Its client lingers, and so seems to have given up."""
    body = bytes(400_000)
    may_read = asyncio.Event()

    async def reads_late(server, reader, _writer):
        await read_head(reader)
        await may_read.wait()
        with contextlib.suppress(ConnectionError, asyncio.IncompleteReadError):
            server.bodies.append(await reader.readexactly(len(body)))

    server = await backend(reads_late)
    server.server.sockets[0].setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
    proxy = (await start(plan_of(pool_of([server])))).proxy
    client = await connect(proxy, "fin")
    message = HEAD.replace(b": 5", b": %d" % len(body)) + body
    await asyncio.get_running_loop().sock_sendall(client.sock, message)
    await until(lambda: server.connections)
    connection = await silence(proxy)
    transport = connection.request.upstream.transport
    await until(lambda: unacknowledged_bytes(transport) and not tcp_path(transport).silent_s)
    client.close()
    await asyncio.sleep(0.5)
    may_read.set()
    await until(lambda: not server.writers)
    assert server.bodies == [body]
