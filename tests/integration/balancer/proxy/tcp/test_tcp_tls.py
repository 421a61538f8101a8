"""TCP listeners with TLS: what precedes the handshake, both directions' ends, and slow peers."""

import asyncio
import contextlib
import os
import socket
import ssl
from dataclasses import dataclass, replace

import pytest

from gslb.balancer.proxy.tcp.forwarder import Forwarder
from gslb.balancer.proxy.tcp.tls_socket import TlsSocket
from gslb.common.tasks import watch
from gslb.common.telemetry import Counters
from gslb.http.listeners.client_socket import RESET_ON_CLOSE
from gslb.http.listeners.handshakes import Handshakes
from gslb.http.tls.contexts import TlsTerminator, alpn_protocols
from gslb.http.tls.loader import read_pair
from gslb.http.tls.material import TlsSecrets
from gslb.model import AccessRule, KeyPair, Listener, ListenTls, NetworkSet
from gslb.runtime.sockets import open_socket
from tests.support.clocks.async_wait import until
from tests.support.measuring.cycles import no_cycles
from tests.support.proxy.proxy_harness import plan_of, pool_of
from tests.support.tls.certificates import Authority
from tests.support.tls.tls_client import TlsClient

VERSIONS = pytest.mark.parametrize(
    "version", [ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3], ids=["1.2", "1.3"]
)


@dataclass
class Site:
    """A TCP listener with TLS in front of `listening`."""

    forwarder: Forwarder
    counters: Counters
    port: int
    listening: socket.socket
    context: ssl.SSLContext  # of clients
    cleanup: contextlib.ExitStack

    def dial(self) -> socket.socket:
        sock = self.cleanup.enter_context(socket.create_connection(("127.0.0.1", self.port)))
        sock.setblocking(False)
        return sock

    async def handshake(self, first_data: bytes = b"", header: bytes = b"") -> TlsClient:
        """`first_data` leaves in one segment with the end of the handshake."""
        client = TlsClient(self.dial(), self.context)
        await client.send(header)
        await client.complete(client.tls.do_handshake)
        await client.send(client.encrypt(first_data) if first_data else client.outgoing.read())
        return client

    async def accept(self) -> socket.socket:
        sock, _ = await asyncio.get_running_loop().sock_accept(self.listening)
        return self.cleanup.enter_context(sock)

    async def connect(self) -> tuple[TlsClient, socket.socket]:
        return await self.handshake(), await self.accept()

    def failures(self, reason: str) -> int:
        return self.counters.read("gslb_client_handshake_failures_total", reason=reason)

    def assert_no_server_was_asked(self) -> None:
        assert not self.forwarder.sessions
        with pytest.raises(BlockingIOError):
            self.listening.accept()


@pytest.fixture
def authority(tmp_path):
    return Authority(tmp_path)


@pytest.fixture
async def open_site(start, authority):
    watch(asyncio.get_running_loop())
    issued = authority.issue("127.0.0.1")
    pair = KeyPair(str(issued.certificate), str(issued.key))
    keys = TlsSecrets({pair: read_pair(pair)}, {"ca": authority.file.read_bytes()})
    cleanup = contextlib.ExitStack()

    async def run(client_ca="", proxy_networks=(), head_s=60.0, send_proxy="", **balancer) -> Site:
        listening = cleanup.enter_context(socket.create_server(("127.0.0.1", 0)))
        listening.setblocking(False)
        sock = open_socket("127.0.0.1", 0, socket.SOCK_STREAM)
        port = sock.getsockname()[1]
        tls = ListenTls((pair,), client_ca=client_ca)
        listener = Listener(f"127.0.0.1:{port}", tls, proxy_networks, pool="web")
        pool = pool_of([listening.getsockname()[1]])
        pool = replace(pool, proxy_protocol=send_proxy) if send_proxy else pool
        running = await start(replace(plan_of(pool, **balancer), listeners=(listener,)))
        proxy = running.proxy
        forwarder = Forwarder(lambda: proxy.pools, proxy.runtime.clients, proxy.meter)
        forwarder.swap(running.plan, running.counters)
        terminator = TlsTerminator()
        terminator.update(tls, keys, alpn=alpn_protocols(listener))

        def new_handshakes(serve):
            return Handshakes(
                serve,
                forwarder.clients,
                scheme=listener.scheme,
                context=terminator.context,
                head_s=head_s,
                limit_log=forwarder.limit_log,
                is_http=False,
            )

        cleanup.callback(forwarder.close)
        cleanup.callback(forwarder.open(sock, listener, head_s, new_handshakes).close)
        context = ssl.create_default_context(cafile=authority.file)
        context.verify_flags &= ~ssl.VERIFY_X509_STRICT
        return Site(forwarder, running.counters, port, listening, context, cleanup)

    with cleanup:
        yield run


@pytest.fixture
async def site(open_site):
    return await open_site()


async def read_all(sock: socket.socket) -> tuple[bytes, str]:
    """Returns what arrives on a socket, and how that ends."""
    data = bytearray()
    try:
        while piece := await asyncio.get_running_loop().sock_recv(sock, 1 << 20):
            data += piece
    except ConnectionResetError:
        return bytes(data), "reset"
    return bytes(data), "eof"


def reset(sock: socket.socket) -> None:
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, RESET_ON_CLOSE)
    sock.close()


# Before the handshake


@pytest.mark.parametrize("data", [b"EHLO client.example\r\n", b"\x10\x0c\0\x04MQTT\x04\x02\0<\0\0"])
async def test_a_client_without_tls_reaches_no_server(site, data):
    sock = site.dial()
    sock.send(data)
    answer, _ = await read_all(sock)
    assert b"HTTP" not in answer
    assert (site.failures("tls_error"), site.failures("plain_http")) == (1, 0)
    site.assert_no_server_was_asked()


@pytest.mark.parametrize(("data", "failures"), [(b"", 0), (b"\x16\x03\x01", 1)])
async def test_a_handshake_has_a_timeout(open_site, data, failures):
    """A check that only connects is no failure."""
    site = await open_site(head_s=0.05)
    sock = site.dial()
    sock.send(data)
    await read_all(sock)
    assert site.failures("tls_timeout") == failures
    site.assert_no_server_was_asked()


@VERSIONS
@pytest.mark.parametrize("issuer", ["nobody", "another CA"])
async def test_a_client_without_a_valid_certificate_reaches_no_server(
    open_site, tmp_path, version, issuer
):
    site = await open_site(client_ca="ca")
    site.context.maximum_version = version
    if issuer == "another CA":
        (tmp_path / "other").mkdir()
        issued = Authority(tmp_path / "other", issuer).issue("device")
        site.context.load_cert_chain(issued.certificate, issued.key)
    with contextlib.suppress(ssl.SSLError, ConnectionError, AssertionError):
        await site.handshake(b"hello" if version == ssl.TLSVersion.TLSv1_3 else b"")
    await until(lambda: site.failures("tls_error") == 1)
    site.assert_no_server_was_asked()


async def test_the_proxy_header_and_the_access_rules_precede_the_handshake(open_site):
    access = AccessRule(deny=NetworkSet.of(["192.0.2.66/32"]))
    site = await open_site(proxy_networks=("127.0.0.0/8",), send_proxy="v1", access=access)
    denied = site.dial()
    denied.send(b"PROXY TCP4 192.0.2.66 192.0.2.1 50000 8883\r\n")
    assert await read_all(denied) == (b"", "eof")
    site.assert_no_server_was_asked()

    client = await site.handshake(b"hello", b"PROXY TCP4 192.0.2.7 192.0.2.1 50000 8883\r\n")
    await client.send(client.close_notify())
    data, _ = await read_all(await site.accept())
    assert data == b"PROXY TCP4 192.0.2.7 127.0.0.1 0 %d\r\nhello" % site.port


async def test_a_full_worker_makes_no_handshake(site):
    site.forwarder.clients.capacity = 1
    client, server = await site.connect()
    assert await read_all(site.dial()) == (b"", "eof")
    server.send(b"still here")
    assert await client.read(10) == b"still here"


@pytest.mark.parametrize(
    ("offered", "selected"),
    [
        (["mqtt"], "mqtt"),
        (["postgresql"], "postgresql"),
        (["h2", "http/1.1"], None),
        (["imap"], None),
    ],
)
async def test_alpn(site, offered, selected):
    site.context.set_alpn_protocols(offered)
    client, server = await site.connect()
    server.send(b"hello")
    assert (await client.read(5), client.tls.selected_alpn_protocol()) == (b"hello", selected)


# Data and ends


@VERSIONS
async def test_the_server_speaks_first_and_ends_first(site, version):
    site.context.maximum_version = version
    client, server = await site.connect()
    server.send(b"220 ready\r\n")
    server.shutdown(socket.SHUT_WR)
    assert await client.read(100) == b"220 ready\r\n"  # up to a close_notify

    await client.send(client.encrypt(b"QUIT\r\n") + client.close_notify())
    assert await read_all(server) == (b"QUIT\r\n", "eof")
    await until(lambda: not site.forwarder.active)
    assert site.counters.read("gslb_tcp_received_bytes_total", pool="web") == 6
    assert site.counters.read("gslb_tcp_sent_bytes_total", pool="web") == 11


@VERSIONS
@pytest.mark.parametrize("end", ["close_notify", "FIN"])
async def test_a_client_that_has_ended_gets_its_response(site, version, end):
    site.context.maximum_version = version
    client = await site.handshake(b"request")
    if end == "FIN":
        client.sock.shutdown(socket.SHUT_WR)
    else:
        await client.send(client.close_notify())
    server = await site.accept()
    assert await read_all(server) == (b"request", "eof")
    server.send(b"response")
    server.close()
    assert await client.read(100) == b"response"
    await until(lambda: not site.forwarder.active)


async def test_the_server_may_end_in_the_middle_of_a_clients_record(site):
    client, server = await site.connect()
    first, second = client.encrypt(b"first"), client.encrypt(b"second")
    await client.send(first + second[:10])
    assert await asyncio.get_running_loop().sock_recv(server, 100) == b"first"
    server.shutdown(socket.SHUT_WR)
    assert await client.read(1) == b""
    await client.send(second[10:] + client.close_notify())
    assert await read_all(server) == (b"second", "eof")


@pytest.mark.parametrize("fault", ["reset", "cut off", "damaged"])
async def test_a_broken_connection_is_a_reset_after_its_data(site, fault):
    client, server = await site.connect()
    good, last = client.encrypt(b"good"), client.encrypt(b"last")
    if fault == "reset":
        server.send(b"a write finds the reset first")
        client.sock.send(good)
        reset(client.sock)
    else:
        client.sock.send(good + last[:-1] + (bytes([last[-1] ^ 1]) if fault == "damaged" else b""))
        client.sock.shutdown(socket.SHUT_WR)
    assert await read_all(server) == (b"good", "reset")
    await until(lambda: not site.forwarder.active)


async def test_a_servers_reset_gets_no_close_notify(site):
    client, server = await site.connect()
    await until(lambda: site.counters.read("gslb_tcp_connections_total", pool="web", result="ok"))
    server.send(b"why")
    reset(server)
    assert await client.read(3) == b"why"
    with pytest.raises(ConnectionResetError):
        await client.read(1)


async def test_records_that_take_several_turns_arrive_in_order(site, monkeypatch):
    monkeypatch.setattr("gslb.http.tls.transport.STEP_S", -1.0)  # one record in each turn
    client, server = await site.connect()
    data = os.urandom(300)
    records = [client.encrypt(bytes([byte])) for byte in data]
    await client.send(b"".join(records) + client.close_notify())
    assert await read_all(server) == (data, "eof")


@pytest.mark.parametrize("sender", ["client", "server"])
async def test_a_side_that_reads_nothing_stops_the_other(site, sender):
    client, server = await site.connect()
    loop = asyncio.get_running_loop()
    (session,) = site.forwarder.sessions
    await until(lambda: session._relay)
    relay = session._relay
    for sock in (relay.client, relay.server):
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 65_536)
    data = os.urandom(3_000_000)

    async def send():
        if sender == "client":
            await client.send(client.encrypt(data) + client.close_notify())
        else:
            await loop.sock_sendall(server, data)
            server.shutdown(socket.SHUT_WR)

    sending = asyncio.create_task(send())
    direction = relay.received if sender == "client" else relay.sent
    await until(lambda: not direction.is_reading)
    assert direction.bytes_moved < len(data) / 2
    received = (await read_all(server))[0] if sender == "client" else await client.read(1 << 30)
    await sending
    is_intact = received == data
    assert is_intact


async def test_a_close_notify_waits_for_a_full_socket(site, monkeypatch):
    client, server = await site.connect()
    flush = TlsSocket._flush

    def full_once(_sock):
        monkeypatch.setattr(TlsSocket, "_flush", flush)
        raise BlockingIOError

    monkeypatch.setattr(TlsSocket, "_flush", full_once)
    server.shutdown(socket.SHUT_WR)
    assert await client.read(1) == b""
    assert TlsSocket._flush is flush


async def test_connections_leave_no_reference_cycles(site):
    with no_cycles():
        for end in ("close_notify", "reset", "damaged", "no handshake"):
            if end == "no handshake":
                sock = site.dial()
                sock.send(b"EHLO client.example\r\n")
                await read_all(sock)
                continue
            client, server = await site.connect()
            if end == "reset":
                reset(client.sock)
            else:
                await client.send(client.close_notify() if end == "close_notify" else bytes(50))
            await read_all(server)
            server.close()
        await until(lambda: not site.forwarder.active and not len(site.forwarder.clients))
        await asyncio.sleep(0)  # the relay breaks its cycles in the next turn
