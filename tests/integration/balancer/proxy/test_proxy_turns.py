"""Whatever one connection sends at full speed, the others have their turn every few milliseconds."""

import asyncio
import contextlib
import gc
import http.client
import itertools
import multiprocessing
import socket
import ssl
import threading
import time
from collections.abc import Iterator
from dataclasses import replace
from multiprocessing.connection import Connection

import pytest
import uvloop

from gslb.balancer.proxy.proxy import Proxy
from gslb.model import CompressionRule, Route, Status, World
from tests.support.measuring.counters import local_counters
from tests.support.measuring.cpu_time import slowness
from tests.support.proxy.proxy_harness import open_listener, plan_of, pool_of
from tests.support.tls.certificates import Authority, Issued

pytestmark = pytest.mark.timed

TURN_S = 0.04  # of CPU time; about 5 ms, but 21 ms were seen on a slow virtual machine
LONGEST_TURN_S = 0.08  # a single one may be slow by chance
POST = b"POST /%b HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n"
GET = b"GET /%b HTTP/1.1\r\nHost: a\r\n\r\n"
UPGRADE = b"GET / HTTP/1.1\r\nHost: a\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n"
CHUNKED = b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\nContent-Type: text/plain\r\n\r\n"
SWITCHED = b"HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n"


def serve(report: Connection, server: int, certificate: Issued | None) -> None:
    """A proxy in a process of its own; sends its port, and at the end the times of its ten longest turns."""
    gc.disable()  # it would copy all that this process shares with pytest
    tls = server_context(certificate) if certificate is not None else None

    async def run() -> None:
        pool = replace(pool_of([server]), buffer=False)
        gzip = CompressionRule(frozenset({"text/plain"}))
        routes = Route("web", path="/gzip", compression=gzip), Route("web", path="/")
        plan = plan_of(pool, routes=routes)
        proxy = Proxy(plan, local_counters(plan))
        proxy.swap(World(plan, Status()))
        loop = asyncio.get_running_loop()
        times = []

        def note() -> None:
            """Is called after each turn that takes longer than a millisecond."""
            times.append(time.thread_time())  # of the CPU: others use it, too
            loop.call_later(0.001, note)

        listener = await open_listener(proxy.protocol, tls)
        over = asyncio.Event()
        loop.add_reader(report, over.set)
        note()
        report.send(listener.sockets[0].getsockname()[1])
        await over.wait()
        note()
        report.send(sorted(after - before for before, after in itertools.pairwise(times))[-10:])

    uvloop.run(run())


@contextlib.contextmanager
def proxy_for(server: int, certificate: Issued | None = None) -> Iterator[tuple[int, list[float]]]:
    """The port of a proxy, and a list that afterwards has its ten longest turns, the longest last."""
    (here, there) = multiprocessing.Pipe()
    turns = []
    process = multiprocessing.get_context("fork").Process(
        target=serve, args=(there, server, certificate)
    )
    process.start()
    there.close()
    try:
        yield here.recv(), turns
        here.send("")
        turns += here.recv()
    finally:
        process.kill()
        process.join()


def flood(sock: socket.socket, unit: bytes) -> Iterator[int]:
    """Sends `unit` again and again until the connection ends; yields the numbers of bytes."""
    block = unit * (65_536 // len(unit))
    with contextlib.suppress(OSError):
        while True:
            sock.sendall(block)
            yield len(block)


@contextlib.contextmanager
def hostile_server(head: bytes, unit: bytes) -> Iterator[int]:
    """Answers each connection with `head`, then with `unit` at full speed; without a head, it discards all."""
    listener = socket.create_server(("127.0.0.1", 0))

    def handle(sock: socket.socket) -> None:
        with sock, contextlib.suppress(OSError):
            sock.recv(1_000_000)
            if head:
                sock.sendall(head)
                sum(flood(sock, unit))
            while sock.recv(1_000_000):
                pass

    def accept() -> None:
        with contextlib.suppress(OSError):
            while True:
                threading.Thread(target=handle, args=(listener.accept()[0],), daemon=True).start()

    threading.Thread(target=accept, daemon=True).start()
    with listener:
        yield listener.getsockname()[1]
        listener.shutdown(socket.SHUT_RDWR)  # ends its thread


CLIENTS = {
    "chunks of one byte": (POST % b"", b"1\r\nX\r\n"),
    "chunks with extensions": (POST % b"", b"1;a\r\nX\r\n"),
    "a large body": (
        b"POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 999999999999\r\n\r\n",
        b"x" * 4096,
    ),
    "empty lines": (b"", b"\r\n"),
    "pipelined requests that no route matches": (b"", GET % b"nowhere"),
}
SERVERS = {
    "chunks of one byte": (GET % b"", CHUNKED, b"1\r\nX\r\n"),
    "chunks with extensions": (GET % b"", CHUNKED, b"1;a\r\nX\r\n"),
    "chunks to compress": (
        GET.replace(b"\r\n\r\n", b"\r\nAccept-Encoding: gzip\r\n\r\n") % b"gzip",
        CHUNKED,
        b"4000\r\n" + b"0123456789 lorem" * 1024 + b"\r\n",
    ),
    "chunks of one byte to compress": (
        GET.replace(b"\r\n\r\n", b"\r\nAccept-Encoding: gzip\r\n\r\n") % b"gzip",
        CHUNKED,
        b"1\r\nX\r\n",
    ),
    "a large body": (
        GET % b"",
        CHUNKED.replace(b"Transfer-Encoding: chunked", b"X: y"),
        b"x" * 4096,
    ),
    "empty frames": (UPGRADE, SWITCHED, b"\x81\x00"),
}
CASES = {f"client: {name}": (head, b"", unit) for name, (head, unit) in CLIENTS.items()}
CASES |= {f"server: {name}": case for name, case in SERVERS.items()}


@pytest.mark.parametrize("case", CASES)
def test_flooding_peer_does_not_stall_the_event_loop(case):
    request_head, response_head, unit = CASES[case]
    begun = threading.Event()

    def attack(port: int) -> None:
        """Until the proxy ends."""
        with socket.create_connection(("127.0.0.1", port)) as sock, contextlib.suppress(OSError):
            sock.sendall(request_head)
            sizes = (
                iter(lambda: len(sock.recv(1_000_000)), 0) if response_head else flood(sock, unit)
            )
            for moved in itertools.accumulate(sizes):
                if moved > 1_000:
                    begun.set()

    with hostile_server(response_head, unit) as server, proxy_for(server) as (port, turns):
        threading.Thread(target=attack, args=(port,), daemon=True).start()
        assert begun.wait(60)
        with contextlib.closing(
            http.client.HTTPConnection("127.0.0.1", port, timeout=60)
        ) as client:
            for _ in range(30):  # each needs a turn
                client.request("GET", "/.well-known/gslb")
                assert client.getresponse().read()
    assert turns[0] < TURN_S * slowness(), turns


def server_context(files: Issued) -> ssl.SSLContext:
    """For a listener with this certificate."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(files.certificate, files.key)
    return context


def flood_by_records(
    sock: socket.socket, tls: ssl.SSLContext, head: bytes, *, after_end: bool
) -> int:
    """Sends `head`, then 200,000 TLS records of one byte; returns the number of bytes that were taken.

    `after_end`: only after the other side has closed its half of the connection.
    """
    received = ssl.MemoryBIO()
    to_send = ssl.MemoryBIO()
    client = tls.wrap_bio(received, to_send, server_hostname="localhost")
    sent = 0
    while not client.version():
        with contextlib.suppress(ssl.SSLWantReadError):
            client.do_handshake()
        sock.sendall(to_send.read())
        received.write(b"" if client.version() else sock.recv(65_536))
    client.write(head)
    with contextlib.suppress(ssl.SSLZeroReturnError):
        while after_end:
            sock.sendall(to_send.read())
            received.write(sock.recv(65_536))
            with contextlib.suppress(ssl.SSLWantReadError):
                while client.read():
                    pass
                break
    for _ in range(200_000):
        client.write(b"x")
    block = memoryview(to_send.read())
    sock.settimeout(1.0)
    with contextlib.suppress(OSError):
        while sent < len(block):
            sent += sock.send(block[sent:])
    return sent


LAST = b"GET /nowhere HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n"
RECORDS = {
    "a body": (CLIENTS["a large body"][0], False),
    "after the last response": (LAST, False),
    "after the end": (LAST, True),
}


@pytest.mark.parametrize("case", RECORDS)
def test_others_are_served_while_tls_records_have_one_byte(tmp_path, case):
    authority = Authority(tmp_path)
    tls = ssl.create_default_context(cafile=str(authority.file))
    head, after_end = RECORDS[case]
    with (
        hostile_server(b"", b"") as server,
        proxy_for(server, authority.issue("localhost")) as (port, turns),
        socket.create_connection(("127.0.0.1", port)) as attacker,
    ):
        assert flood_by_records(attacker, tls, head, after_end=after_end) > 100_000
    assert turns[0] < TURN_S * slowness(), turns
    assert turns[-1] < LONGEST_TURN_S * slowness(), turns
