"""Rule 35: no write is begun for a client that has given up. One that never waits gets its delivered.

Each test holds a write back in one way, lets its client close, and then frees the way to the server.
"""

import asyncio
import contextlib
import math
import socket
import ssl
import time
from dataclasses import replace
from functools import partial

import pytest

from gslb.balancer.proxy.departure import DELIVERY_S
from gslb.balancer.proxy.phases import CONNECTING, QUEUED
from gslb.http.listeners.client_socket import RESET_ON_CLOSE
from gslb.http.listeners.http_server import BUSY, DEFERRED
from gslb.http.scheduler import get_scheduler
from gslb.http.socket_reader import arrivals, closed_by_peer
from gslb.model import Queue, Retries
from tests.integration.balancer.proxy.frontdoor_cluster import WWW
from tests.support.clocks.async_wait import until
from tests.support.http.http2_client import Http2Client
from tests.support.proxy.proxy_harness import OK, answer_ok, open_listener, plan_of, pool_of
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
async def test_it_is_not_delivered_much_later(name, how, block, connect):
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
