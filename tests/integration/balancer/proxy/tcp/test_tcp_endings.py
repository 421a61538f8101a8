"""However a connection ends, its last bytes and its end reach the other side, as behind HAProxy."""

import asyncio
import contextlib
import random
import socket
import time
from dataclasses import replace

import pytest

from gslb.balancer.proxy.tcp.forwarder import Forwarder
from gslb.balancer.proxy.tcp.relay import RESET_LINGER_S, RelayDirection
from gslb.common.tasks import watch
from gslb.http.listeners.client_socket import RESET_ON_CLOSE
from gslb.http.socket_reader import send_queue_bytes
from gslb.model import Listener
from gslb.runtime.sockets import open_socket
from tests.support.clocks.async_wait import until
from tests.support.clusters.sandbox import free_port
from tests.support.proxy.proxy_harness import plan_of, pool_of
from tests.support.proxy.reference_proxies import haproxy_at

pytestmark = pytest.mark.quick_clock

SEEDS = range(150)
DATA = memoryview(random.Random(0).randbytes(1_000_003))  # each side sends this over and over
UPGRADE = b"Connection: Upgrade\r\nUpgrade: websocket\r\n"
KEY = b"Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n"
ACCEPT = b"Sec-WebSocket-Accept: s3pPLMBiTxaQ9kYGzzhZRbK+xOo=\r\n"
HAPROXY = """
global
  nbthread 1
listen relay
  mode {mode}
  bind 127.0.0.1:{port}
  option splice-auto
  timeout connect 1m
  timeout client 10m
  timeout server 10m
  server s 127.0.0.1:{server}
"""


class Peer:
    """A client or a server, which sends a known stream, and checks what it receives."""

    def __init__(self, sock: socket.socket) -> None:
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.sock = sock
        self.sent = 0
        self.acknowledged = 0  # of `sent`, when it closed
        self.received = 0
        self.end = None  # how the stream that it receives has ended

    @property
    def is_closed(self) -> bool:
        return self.sock.fileno() < 0

    def send(self, size: int = len(DATA)) -> int:
        count = 0
        try:
            count = self.sock.send(DATA[self.sent % len(DATA) :][:size])
        except ConnectionError:
            self.end = self.end or "reset"
        except BlockingIOError:
            pass
        self.sent += count
        return count

    async def fill(self) -> None:
        """Sends until the buffers on the way are full."""
        refusals = 0
        while refusals < 3:
            refusals = 0 if self.send() else refusals + 1
            await asyncio.sleep(0.01 if refusals else 0)

    def read(self) -> None:
        """Reads all that has arrived."""
        try:
            while data := self.sock.recv(len(DATA) - self.received % len(DATA)):
                is_intact = data == bytes(DATA[self.received % len(DATA) :][: len(data)])
                assert is_intact
                self.received += len(data)
            self.end = self.end or "eof"
        except ConnectionError:
            self.end = self.end or "reset"
        except BlockingIOError:
            pass

    def half_close(self) -> None:
        with contextlib.suppress(OSError):
            self.sock.shutdown(socket.SHUT_WR)

    def close(self) -> None:
        if not self.is_closed:
            self.acknowledged = self.sent - send_queue_bytes(self.sock)
            self.sock.close()

    def reset(self) -> None:
        self.sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, RESET_ON_CLOSE)
        self.close()


async def read_to_the_end(*peers: Peer) -> None:
    def have_ended():
        for peer in peers:
            peer.read()
        return all(peer.end for peer in peers)

    await until(have_ended, 20, "the end", poll_s=0.001)
    have_ended()  # a failed send may have found the end before the last bytes were read


@pytest.fixture
def listening():
    with socket.create_server(("127.0.0.1", 0)) as sock:
        sock.setblocking(False)
        yield sock


@pytest.fixture
async def proxy(start, listening):
    """The HTTP proxy in front of `listening`. An exception in a callback fails the test."""
    watch(asyncio.get_running_loop())
    return await start(plan_of(pool_of([listening.getsockname()[1]])))


@pytest.fixture
async def forwarder(proxy):
    """A TCP listener for the same pool. Its port is `forwarder.port`."""
    sock = open_socket("127.0.0.1", 0, socket.SOCK_STREAM)
    forwarder = Forwarder(lambda: proxy.proxy.pools, proxy.proxy.runtime.clients, proxy.proxy.meter)
    forwarder.port = sock.getsockname()[1]
    listener = Listener(f"127.0.0.1:{forwarder.port}", pool="web")
    forwarder.swap(replace(proxy.plan, listeners=(listener,)), proxy.counters)
    with contextlib.closing(forwarder), contextlib.closing(forwarder.open(sock, listener, 1.0)):
        yield forwarder


@pytest.fixture
def connect(listening):
    """Returns the client and the server of a new connection through a proxy."""
    sockets = contextlib.ExitStack()

    async def run(port: int) -> tuple[Peer, Peer]:
        loop = asyncio.get_running_loop()
        client = sockets.enter_context(socket.create_connection(("127.0.0.1", port)))
        client.setblocking(False)
        client.send(b"GET / HTTP/1.1\r\nHost: a\r\n%b%b\r\n" % (UPGRADE, KEY))
        request = b""
        while not request:  # the test's wait for HAProxy leaves an empty connection
            server = sockets.enter_context((await loop.sock_accept(listening))[0])
            with contextlib.suppress(ConnectionError):
                request = await loop.sock_recv(server, 4096)
        server.send(b"HTTP/1.1 101 Switching Protocols\r\n%b%b\r\n" % (UPGRADE, ACCEPT))
        assert (await loop.sock_recv(client, 4096)).startswith(b"HTTP/1.1 101")
        return Peer(client), Peer(server)

    with sockets:
        yield run


async def play(seed: int, peers: tuple[Peer, Peer]) -> list[Peer]:
    """Takes random steps, and returns the peers that were still open, after they have read all."""
    chance = random.Random(seed)
    senders = list(peers)
    for _ in range(chance.randrange(8)):
        peer = chance.choice(peers)
        step = chance.choice(("send", "send", "fill", "read", "half_close"))
        if step == "read":
            peer.read()
        elif peer in senders and step == "half_close":
            peer.half_close()
            senders.remove(peer)
        elif peer in senders and step == "fill":
            await peer.fill()
        elif peer in senders:
            peer.send(chance.choice((1, 1000, 70_000, len(DATA))))
        # Without a pause, the proxy finds several steps at once.
        if chance.random() < 0.5:
            await asyncio.sleep(0.01)

    for peer in chance.sample(peers, 2):
        if peer in senders and chance.random() < 0.5:
            peer.send(4)
        ending = chance.choice((peer.half_close, peer.close, peer.reset, None))
        if ending is None and not any(each.is_closed for each in peers):
            ending = peer.half_close
        if ending is not None:
            ending()

    remaining = [peer for peer in peers if not peer.is_closed]
    await read_to_the_end(*remaining)
    return remaining


@pytest.mark.slow
@pytest.mark.needs("haproxy")
@pytest.mark.parametrize("mode", ["tcp", "http"], ids=["TCP", "WebSocket"])
async def test_random_endings_compare_with_haproxy(
    proxy, forwarder, listening, connect, tmp_path, monkeypatch, mode
):
    """With a reset, what HAProxy delivers depends on timing. The relay must deliver all it got."""
    splices = []
    splice = RelayDirection._splice
    monkeypatch.setattr(RelayDirection, "_splice", lambda *a: (splices.append(1), splice(*a)))
    ours, port = (forwarder, forwarder.port) if mode == "tcp" else (proxy.proxy, proxy.port)
    haproxy_port = free_port()
    config = HAPROXY.format(mode=mode, port=haproxy_port, server=listening.getsockname()[1])
    if mode == "http":
        config += "  timeout tunnel 5s\n"  # it misses an end now and then

    with haproxy_at(tmp_path, config, "127.0.0.1", haproxy_port):
        for seed in SEEDS:
            for each_port in (haproxy_port, port):
                print("seed", seed, "HAProxy" if each_port == haproxy_port else "gslb")
                client, server = peers = await connect(each_port)
                remaining = await play(seed, peers)
                # In a tunnel, HAProxy closes both directions after a half-close.
                if len(remaining) == 2 and (mode == "tcp" or each_port == port):
                    assert (client.received, client.end) == (server.sent, "eof")
                    assert (server.received, server.end) == (client.sent, "eof")
                elif remaining and each_port == forwarder.port:
                    (peer,) = remaining
                    assert peer.received >= (server if peer is client else client).acknowledged
                client.close()
                server.close()
            await until(lambda: not ours.active, 20, "the end of the session", poll_s=0.001)
    assert bool(splices) == (mode == "tcp")


@pytest.mark.parametrize("is_tunnel", [False, True], ids=["TCP", "WebSocket"])
@pytest.mark.parametrize("is_sending", [False, True], ids=["silent", "sending"])
@pytest.mark.parametrize("order", [1, -1], ids=["client resets", "server resets"])
async def test_the_bytes_before_a_reset_arrive(
    proxy, forwarder, connect, order, is_sending, is_tunnel
):
    """If the other side is sending, a failed write finds the reset before those bytes are read."""
    resetting, other = (await connect(proxy.port if is_tunnel else forwarder.port))[::order]
    if is_sending:
        other.send(4)
    resetting.send(4)
    resetting.reset()
    await read_to_the_end(other)
    assert other.received == 4
    assert is_tunnel or other.end == "reset"


async def test_a_reset_after_a_half_close_ends_the_session(forwarder, connect):
    client, server = await connect(forwarder.port)
    client.half_close()
    await read_to_the_end(server)
    (session,) = forwarder.sessions
    for later_s in (0, 2 * RESET_LINGER_S):
        session.sweep(time.monotonic() + later_s)
    assert forwarder.active
    client.reset()
    await until(lambda: not forwarder.active, 20)


@pytest.mark.parametrize("is_reading", [True, False])
async def test_after_a_reset_a_slow_peer_is_waited_for_while_it_reads(
    forwarder, connect, is_reading
):
    client, server = await connect(forwarder.port)
    await server.fill()
    server.reset()
    (session,) = forwarder.sessions
    now = time.monotonic()
    forwarder.clock = lambda: now
    session.sweep(now)
    session.sweep(now + RESET_LINGER_S - 1)
    assert forwarder.active

    if is_reading:
        await read_to_the_end(client)
        assert (client.received >= server.acknowledged, client.end) == (True, "reset")
    else:
        while forwarder.active:  # the kernel may still find room for a little
            now += RESET_LINGER_S + 1
            assert now < time.monotonic() + 100
            session.sweep(now)
        await read_to_the_end(client)
        assert client.end == "reset"


@pytest.mark.parametrize("order", [1, -1], ids=["client resets", "server resets"])
async def test_a_tunnel_ends_after_a_reset_if_the_other_side_only_writes(
    proxy, connect, monkeypatch, order
):
    monkeypatch.setattr("gslb.http.socket_reader.UNREAD_S", 2.0)
    resetting, other = (await connect(proxy.port))[::order]
    await resetting.fill()
    await other.fill()
    resetting.reset()
    await until(lambda: not other.send() and other.end == "reset", 20)
    await until(lambda: not proxy.proxy.active, 20)
