"""Bursts and overload: everybody is served in turn, probes first, and our own delays are not blamed on servers."""

import asyncio
import contextlib
import math
import resource
import socket
import ssl
from dataclasses import replace

import pytest

from gslb.balancer.proxy.phases import CONNECTING, WAITING
from gslb.balancer.proxy.proxy import BACKLOG_S
from gslb.health.probing.prober import Prober
from gslb.health.probing.probes import ProbeTarget
from gslb.health.regions.region_check import RegionCheck
from gslb.http.http2 import multiplexer
from gslb.http.listeners.acceptor import ProtocolServer
from gslb.http.listeners.client_connections import ClientConnections
from gslb.http.listeners.handshakes import BEGUN_MAX, Handshakes
from gslb.http.listeners.http2_connection import TURN_LOST_TRANSPORTS_MAX
from gslb.http.listeners.tls_handshake import READ_BYTES
from gslb.http.scheduler import READS_PER_CHECK, RunQueue, get_scheduler
from gslb.http.socket_reader import closed_by_peer
from gslb.model import Connections, ServerTls, Timeouts
from tests.support.clocks.async_wait import until
from tests.support.http.http2_client import Http2Client
from tests.support.proxy.proxy_harness import (
    OK,
    one_response,
    parsed,
    plan_of,
    pool_of,
    read_head,
    talk,
)

pytestmark = pytest.mark.slow

GET = b"GET / HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n"
TOKEN = "gslb-0123456789abcdef"
CHECK = GET.replace(b"Host", b"X-Gslb-Probe: %b\r\nHost" % TOKEN.encode())
OTHER_CLIENT = bytes((127, 0, 0, 2))
UNVERIFIED = ServerTls(verify=False)


@pytest.fixture(scope="module", autouse=True)
def many_descriptors():
    before = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (before[1], before[1]))
    yield
    resource.setrlimit(resource.RLIMIT_NOFILE, before)


@pytest.fixture
async def listen():
    """Opens a listener as a worker does; returns its port."""
    servers = []

    async def open_listener(running, context=None, head_s=60.0, in_progress=None):
        clients = running.proxy.runtime.clients
        clients.probe_tokens = (TOKEN.encode(),)
        scheme = b"http" if context is None else b"https"
        handshakes = Handshakes(
            running.proxy.protocol,
            clients,
            scheme=scheme,
            context=context,
            head_s=head_s,
            in_progress=in_progress,
        )
        sock = socket.create_server(("127.0.0.1", 0))
        servers.append(ProtocolServer(handshakes.protocol, handshakes.take_accepted))
        await servers[-1].start(sock, 4096)
        return sock.getsockname()[1]

    yield open_listener
    for server in servers:
        server.close()


@contextlib.contextmanager
def stopped(*queues: RunQueue):
    """These queues get no CPU time, as behind an endless burst."""
    for queue in queues:
        assert not queue
        queue._is_scheduled = True
    yield
    for queue in queues:
        queue._is_scheduled = False
        if queue:
            queue._schedule(0.0)


def answering_after(event: asyncio.Event):
    """Return the handler of a server that holds back its responses until `event` is set."""

    async def answer(backend, reader, writer):
        while head := await read_head(reader):
            backend.heads.append(head)
            await event.wait()
            writer.write(OK)

    return answer


def congest(running):
    running.proxy._congested_until = float("inf")
    running.proxy.runtime.is_congested = True


async def probe(port, *, has_tls, token=TOKEN):
    url = f"{'https' if has_tls else 'http'}://127.0.0.1:{port}"
    return await Prober().probe(
        ProbeTarget(RegionCheck(region="eu-west"), url, 1, 1, 60, tls=UNVERIFIED, token=token)
    )


async def get_over_tls(port, source="127.0.0.1", name="a"):
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    reader, writer = await asyncio.open_connection(
        "127.0.0.1", port, ssl=context, server_hostname=name, local_addr=(source, 0)
    )
    writer.write(GET)
    try:
        return (await one_response(reader))[0]
    finally:
        writer.transport.abort()


# Clients


async def test_stalled_handshakes_delay_no_other(start, backend, listen, context):
    running = await start(plan_of(pool_of([await backend()])))
    port = await listen(running, context)
    with contextlib.ExitStack() as stack:
        for _ in range(1000):
            stack.enter_context(socket.create_connection(("127.0.0.1", port))).sendall(
                b"\x16\x03\x01\x02\x00"
            )
        await until(
            lambda: (
                len(running.proxy.runtime.clients) == 1000
                and not get_scheduler().client_hellos.queue
            )
        )
        assert await get_over_tls(port) == 200
    await until(lambda: not running.proxy.runtime.clients)


async def test_an_incomplete_hello_is_stalled_also_while_handshakes_are_queued(
    start, backend, listen, context
):
    running = await start(plan_of(pool_of([await backend()])))
    port = await listen(running, context)
    clients = running.proxy.runtime.clients
    with (
        stopped(get_scheduler().client_hellos.queue),
        socket.create_connection(("127.0.0.1", port)) as sock,
    ):
        sock.sendall(b"\x16\x03\x01")
        await until(lambda: any(connection._received for connection in clients))
        assert [connection.waits_since is None for connection in clients] == [False]


async def test_stalled_handshakes_get_limited_memory_and_others_are_served(
    start, backend, listen, context
):
    running = await start(plan_of(pool_of([await backend()])))
    closed = []
    in_progress = ClientConnections(10, on_limit=lambda *_: closed.append(1))
    port = await listen(running, context, in_progress=in_progress)
    with contextlib.ExitStack() as stack:
        for _ in range(50):
            sock = stack.enter_context(
                socket.create_connection(("127.0.0.1", port), source_address=("127.0.0.3", 0))
            )
            sock.sendall(b"\x16\x03\x01\x00\x04\x01\x02\x00\x00")  # announces a hello of 128 KiB
        await until(lambda: len(closed) == 41 and len(running.proxy.runtime.clients) == 9)
        assert [await get_over_tls(port, "127.0.0.2") for _ in range(20)] == [200] * 20
    await until(lambda: not in_progress)


@contextlib.asynccontextmanager
async def far_away(port, count):
    """A relay to `port` with a round trip of 150 ms. It holds answers back until `count` connections have got one."""
    loop = asyncio.get_running_loop()
    all_answered = asyncio.Event()
    answered = set()
    writers = []

    async def copy(reader, writer, *, is_answer):
        while data := await reader.read(65_536):
            if is_answer:
                answered.add(reader)
                if len(answered) >= count:
                    all_answered.set()
                await all_answered.wait()
            await asyncio.sleep(0.075)
            if not writer.is_closing():
                writer.write(data)

    async def relay(client_reader, client_writer):
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        writers.extend((client_writer, writer))
        copies = (
            copy(client_reader, writer, is_answer=False),
            copy(reader, client_writer, is_answer=True),
        )
        await asyncio.gather(*copies, return_exceptions=True)

    relays = set()
    server = await asyncio.start_server(
        lambda *ends: relays.add(loop.create_task(relay(*ends))), "127.0.0.1", 0, backlog=count
    )
    yield server.sockets[0].getsockname()[1]
    server.close()
    for writer in writers:
        writer.transport.abort()
    await asyncio.gather(*relays)


async def test_handshakes_with_distant_clients_run_at_the_same_time(
    start, backend, listen, context
):
    running = await start(plan_of(pool_of([await backend()])))
    async with far_away(await listen(running, context), 100) as port:
        assert await asyncio.gather(*(get_over_tls(port) for _ in range(100))) == [200] * 100


async def test_handshakes_with_a_distant_server_run_at_the_same_time(start, backend, context):
    async with far_away((await backend(tls=context)).port, 100) as port:
        running = await start(plan_of(replace(pool_of([port]), tls=UNVERIFIED)))
        replies = await asyncio.gather(*(talk(running.port, GET) for _ in range(100)))
    assert {parsed(reply).status for reply in replies} == {200}


async def test_a_flood_of_hellos_delays_only_its_own_client(
    start, backend, listen, context, monkeypatch
):
    running = await start(plan_of(pool_of([await backend()])))
    clients = running.proxy.runtime.clients
    hellos = get_scheduler().client_hellos
    begun = []
    port = await listen(running, context)
    monkeypatch.setattr(context, "sni_callback", lambda _, name, __: begun.append(name))
    # each socket gets its transport at once
    monkeypatch.setattr("gslb.http.listeners.acceptor.LONG_TURN_S", math.inf)
    with stopped(hellos.queue):
        flood = [asyncio.ensure_future(get_over_tls(port, "127.0.0.3")) for _ in range(20)]
        await until(lambda: sum(connection.waits_since is None for connection in clients) == 20)
        other = asyncio.ensure_future(get_over_tls(port, "127.0.0.2", "other"))
        await until(lambda: hellos.delay_s(OTHER_CLIENT) > 0)
    assert await asyncio.gather(other, *flood) == [200] * 21
    assert begun.index("other") == 1


async def test_the_sockets_of_a_burst_from_one_client_wait_without_a_transport(
    start, backend, monkeypatch
):
    running = await start(plan_of(pool_of([await backend()])))
    proxy = running.proxy
    clients = running.proxy.runtime.clients
    handshakes = Handshakes(proxy.protocol, clients, scheme=b"http", context=None, head_s=60.0)
    with contextlib.ExitStack() as stack:

        def accept(peer):
            ours, theirs = socket.socketpair()
            stack.enter_context(theirs)
            handshakes.take_accepted(ours, peer)
            return ours

        with stopped(get_scheduler().client_hellos.queue):
            for _ in range(100):
                accept("192.0.2.1")
            accept("192.0.2.2")
            await until(lambda: proxy.active == BEGUN_MAX + 1)
            assert len(clients) == 101
            with monkeypatch.context() as patch:
                patch.setattr("gslb.http.listeners.handshakes.OVERLOADED_S", 0.0)
                assert accept("192.0.2.1").fileno() == -1
                handshakes.add_prober(bytes((192, 0, 2, 1)))
                accept("192.0.2.1")
                await until(lambda: proxy.active == BEGUN_MAX + 2)
        await until(lambda: proxy.active == len(clients) == 102)


async def test_a_queued_handshake_holds_little_memory(start, backend, listen, context):
    running = await start(plan_of(pool_of([await backend()])))
    port = await listen(running, context)
    with (
        stopped(get_scheduler().client_hellos.queue),
        socket.create_connection(("127.0.0.1", port)) as sock,
    ):
        sock.sendall(b"\x16\x03\x01\x00\x01" + bytes(60_000))
        await until(lambda: get_scheduler().client_hellos.queue)
        [handshake] = running.proxy.runtime.clients
        assert len(handshake._received) <= READ_BYTES
        handshake.abort()
        await until(lambda: not handshake._received)


async def test_a_client_that_has_left_the_queue_costs_no_handshake(
    start, backend, listen, context, monkeypatch
):
    running = await start(plan_of(pool_of([await backend()])))
    port = await listen(running, context)
    hellos = []
    monkeypatch.setattr(context, "sni_callback", lambda *_: hellos.append(1))
    with stopped(get_scheduler().client_hellos.queue):
        client = asyncio.ensure_future(get_over_tls(port))
        await until(lambda: get_scheduler().client_hellos.queue)
        [handshake] = running.proxy.runtime.clients
        client.cancel()
        await until(lambda: closed_by_peer([handshake.transport]))
    await until(lambda: not running.proxy.runtime.clients)
    assert not hellos


@pytest.mark.quick_clock
async def test_the_wait_for_our_queue_does_not_count_against_a_handshake(
    start, backend, listen, context
):
    running = await start(plan_of(pool_of([await backend()])))
    port = await listen(running, context, head_s=1.0)
    with stopped(get_scheduler().client_hellos.queue):
        status = asyncio.ensure_future(get_over_tls(port))
        await until(lambda: get_scheduler().client_hellos.queue)
        await asyncio.sleep(2.1)
    assert await status == 200


@pytest.mark.parametrize("has_tls", [False, True])
@pytest.mark.rule(15)
async def test_a_probe_overtakes_clients_and_an_imitation_does_not(
    has_tls, start, backend, listen, context
):
    running = await start(plan_of(pool_of([await backend()])))
    port = await listen(running, context if has_tls else None)
    congest(running)
    scheduler = get_scheduler()
    with stopped(
        scheduler.client_hellos.queue, scheduler.client_handshakes.queue, scheduler.requests
    ):
        imitation = asyncio.ensure_future(probe(port, has_tls=has_tls, token="gslb-0"))
        await until(lambda: scheduler.client_hellos.queue or scheduler.requests)
        real = asyncio.ensure_future(probe(port, has_tls=has_tls))
        await until(
            lambda: real.done() or len(scheduler.client_hellos.queue) + len(scheduler.requests) > 1
        )
        assert (real.done(), imitation.done()) == (True, False)
    assert real.result().ok
    assert (await imitation).ok


@pytest.mark.parametrize("has_tls", [False, True])
async def test_a_full_worker_answers_probes_and_gives_clients_503(
    has_tls, start, backend, listen, context
):
    server = await backend(lambda _, reader, __: reader.read())
    running = await start(plan_of(pool_of([server])))
    running.proxy.runtime.clients.capacity = 8
    port = await listen(running, context if has_tls else None)
    with contextlib.ExitStack() as stack:
        for _ in range(8):
            stack.enter_context(socket.create_connection(("127.0.0.1", running.port))).sendall(GET)
        await until(lambda: server.connections == 8)
        assert (await probe(port, has_tls=has_tls)).ok
        assert "503" in (await probe(port, has_tls=has_tls, token="")).reason


async def test_servers_do_not_get_the_token(start, backend):
    server = await backend()
    running = await start(plan_of(pool_of([server])))
    await talk(running.port, CHECK)
    assert TOKEN.encode() not in server.heads[0]


async def test_a_congested_worker_serves_requests_with_bodies_and_pipelined_ones(start, backend):
    server = await backend()
    running = await start(plan_of(pool_of([server])))
    congest(running)
    post = b"POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 3000000\r\n\r\n" + bytes(3_000_000)
    replies = await asyncio.gather(*(talk(running.port, post + GET) for _ in range(5)))
    assert [reply.count(b"200 OK") for reply in replies] == [2] * 5
    assert sorted(map(len, server.bodies)) == [0] * 5 + [3_000_000] * 5


@pytest.mark.quick_clock
@pytest.mark.parametrize(("wait_s", "status"), [(1.0, 200), (5.5, 503)])
@pytest.mark.rule(15)
async def test_overload_makes_us_slower_and_then_we_shed_load(
    wait_s, status, start, backend, monkeypatch
):
    monkeypatch.setattr("gslb.balancer.proxy.connection.OVERLOADED_S", 5.0)
    running = await start(plan_of(pool_of([await backend()]), timeouts=Timeouts(head_s=0.5)))
    congest(running)
    with stopped(get_scheduler().requests):
        reply = asyncio.ensure_future(talk(running.port, GET))
        await until(lambda: get_scheduler().requests)
        await asyncio.sleep(wait_s)
    assert parsed(await reply).status == status
    assert running.count(
        "gslb_limit_reached_total", limit="worker_cpu", key="balancer.workers"
    ) == (status == 503)


async def test_responses_that_all_come_at_once_are_read_in_several_turns(start, monkeypatch):
    monkeypatch.setattr("gslb.http.scheduler.TRANSFERS_S", -1.0)  # the second check is too late
    read_at_once = 2 * READS_PER_CHECK
    count = 100
    loop = asyncio.get_running_loop()
    body = bytes(20_000)
    with (
        socket.create_server(("127.0.0.1", 0), backlog=count) as listening,
        contextlib.ExitStack() as stack,
    ):
        listening.setblocking(False)
        running = await start(plan_of(pool_of([listening.getsockname()[1]])))
        replies = [asyncio.ensure_future(talk(running.port, GET)) for _ in range(count)]
        accepted = [
            stack.enter_context((await loop.sock_accept(listening))[0]) for _ in range(count)
        ]
        await until(
            lambda: all(
                connection.request.phase == WAITING for connection in running.proxy.connections
            )
        )
        transfers = get_scheduler().transfers
        with stopped(transfers):
            for sock in accepted:
                sock.sendall(b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n%b" % (len(body), body))
            await until(lambda: len(transfers) >= count - read_at_once)
            assert (
                sum(connection.request.phase == WAITING for connection in running.proxy.connections)
                == count - read_at_once
            )
        assert all(reply.endswith(body) for reply in await asyncio.gather(*replies))


async def test_two_late_sweeps_make_the_worker_congested_for_a_while(start, backend):
    proxy = (await start(plan_of(pool_of([await backend()])))).proxy
    proxy._congested_until = 0.0
    states = []
    for late_s, now in ((0.0, 10.0), (0.5, 11.0), (0.5, 12.0), (0.0, 12.5), (0.0, 20.0)):
        proxy._measure_load(late_s, now)
        states.append(proxy.runtime.is_congested)
    assert states == [False, False, True, True, False]


@pytest.mark.parametrize(("delay_s", "stays"), [(BACKLOG_S / 2, False), (2 * BACKLOG_S, True)])
async def test_congestion_ends_unless_requests_wait_for_long(
    start, backend, monkeypatch, delay_s, stays
):
    proxy = (await start(plan_of(pool_of([await backend()])))).proxy
    requests = get_scheduler().requests
    monkeypatch.setattr(RunQueue, "delay_s", property(lambda queue: delay_s * (queue is requests)))
    proxy.runtime.is_congested = True
    proxy._congested_until = 10.0
    proxy._measure_load(0.0, 11.0)
    assert proxy.runtime.is_congested == stays


async def test_queued_requests_start_at_once_when_congestion_ends(start, backend, monkeypatch):
    running = await start(plan_of(pool_of([await backend()])))
    requests = get_scheduler().requests
    monkeypatch.setattr(RunQueue, "delay_s", 0.0)
    congest(running)
    with stopped(requests):
        reply = asyncio.create_task(talk(running.port, GET))
        await until(lambda: bool(requests))
        running.proxy._congested_until = 0.0
        running.proxy._measure_load(0.0, 1.0)
        assert not requests
        assert parsed(await reply).status == 200


async def test_one_connecting_request_causes_one_wakeup_however_many_responses_end(start, backend):
    """With a task for each response, the run queue grew until the worker seemed congested."""
    may_answer = asyncio.Event()
    server = await backend(answering_after(may_answer))
    running = await start(plan_of(pool_of([server])))
    running.proxy._timer.cancel()  # no sweep may find congestion on a busy machine
    scheduler = get_scheduler()
    request = GET.replace(b"Connection: close\r\n", b"")
    reader, writer = await asyncio.open_connection("127.0.0.1", running.port)
    writer.write(request)
    await until(lambda: bool(server.heads) and not scheduler.connects)

    with stopped(scheduler.connects, scheduler.transfers):
        waiting = asyncio.create_task(talk(running.port, GET))
        await until(lambda: bool(scheduler.connects))
        may_answer.set()
        for _ in range(10):
            assert (await one_response(reader))[0] == 200
            writer.write(request)
        assert len(scheduler.transfers) == 1
    assert parsed(await waiting).status == 200
    writer.close()


@pytest.mark.quick_clock
async def test_a_client_that_stops_sending_while_its_request_waits_gets_the_response(
    start, backend
):
    running = await start(plan_of(pool_of([await backend()])))
    congest(running)
    reader, writer = await asyncio.open_connection("127.0.0.1", running.port)
    with stopped(get_scheduler().requests):
        writer.write(GET.replace(b"Connection: close\r\n", b""))
        writer.write_eof()
        await until(
            lambda: any(connection.socket.paused for connection in running.proxy.connections)
        )
    assert (await one_response(reader))[0] == 200
    await until(lambda: not running.proxy.active)
    writer.close()


# Servers


async def test_a_burst_to_a_tls_server_is_served(start, backend, context):
    """Each request needs a connection of its own, and `idle` keeps all for the next burst."""
    count = 300
    all_there = asyncio.Event()

    async def waits_for_all(backend, reader, writer):
        backend.heads.append(await read_head(reader))
        if len(backend.heads) == count:
            all_there.set()
        await all_there.wait()
        writer.write(OK)
        await reader.read()

    pool = pool_of([await backend(waits_for_all, tls=context)])
    running = await start(plan_of(replace(pool, tls=UNVERIFIED, connections=Connections(count))))
    replies = await asyncio.gather(*(talk(running.port, GET) for _ in range(count)))
    assert {parsed(reply).status for reply in replies} == {200}
    assert len(running.proxy.pools["web"].connections["web-1"].idle) == count


async def test_a_request_takes_a_connection_that_is_free_before_its_own_is_open(start, backend):
    server = await backend()
    running = await start(plan_of(pool_of([server])))
    await talk(running.port, GET)
    with stopped(get_scheduler().connects):
        replies = await asyncio.gather(*(talk(running.port, GET) for _ in range(50)))
    assert {parsed(reply).status for reply in replies} == {200}
    await until(lambda: not get_scheduler().connects)
    connections = running.proxy.pools["web"].connections["web-1"]
    assert (server.connections, connections.open, len(connections.waiting)) == (1, 1, 0)


async def test_handshakes_that_a_burst_no_longer_needs_are_given_up(
    start, backend, context, caplog
):
    """They would take the CPU time of the next requests, here and at the server."""
    count = 20
    handshakes = get_scheduler().server_handshakes
    release = asyncio.Event()
    server = await backend(answering_after(release), tls=context)
    pool = replace(pool_of([server]), tls=UNVERIFIED, connections=Connections(slow_s=60.0))
    running = await start(plan_of(pool))
    connections = running.proxy.pools["web"].connections["web-1"]
    first = asyncio.create_task(talk(running.port, GET))
    await until(lambda: server.heads and not handshakes._is_scheduled)
    with stopped(handshakes):
        burst = asyncio.gather(*(talk(running.port, GET) for _ in range(count)))
        await until(lambda: len(handshakes) == count)
        release.set()
        assert {parsed(reply).status for reply in (await first, *await burst)} == {200}
    await until(lambda: not running.proxy.connector._tasks)
    assert (connections.open, len(connections.idle)) == (1, 1)
    assert "no TLS connection" not in caplog.text


@pytest.mark.quick_clock
async def test_requests_stay_at_a_server_that_works_through_their_handshakes(
    start, backend, context
):
    """It needs 0.1 s for each, so the last one waits longer than the time for a failover."""
    count = 30
    loop = asyncio.get_running_loop()
    other = await backend(tls=context)
    with slow_tls_server() as sock:
        sock.setblocking(False)
        pool = replace(
            pool_of([sock.getsockname()[1], other]),
            tls=UNVERIFIED,
            connections=Connections(slow_s=1.5),
        )
        running = await start(plan_of(pool))
        state = running.proxy.pools["web"].state
        running.proxy.pools["web"].pick = lambda *_: state.only("web-1")
        replies = [asyncio.ensure_future(talk(running.port, GET)) for _ in range(count)]
        transports = []
        for _ in range(count):
            accepted, _ = await loop.sock_accept(sock)
            await asyncio.sleep(0.1)
            transports.append(
                (await loop.connect_accepted_socket(asyncio.Protocol, accepted, ssl=context))[0]
            )
        await until(
            lambda: all(
                connection.request.phase == WAITING for connection in running.proxy.connections
            )
        )
        assert other.connections == 0
        running.proxy.close()
        for transport in transports:
            transport.abort()
        await asyncio.gather(*replies, return_exceptions=True)


@pytest.mark.quick_clock
async def test_the_wait_for_our_queue_does_not_count_against_a_connect(start, backend):
    running = await start(plan_of(pool_of([await backend()]), timeouts=Timeouts(connect_s=0.5)))
    with stopped(get_scheduler().connects):
        reply = asyncio.ensure_future(talk(running.port, GET))
        await until(lambda: get_scheduler().connects)
        await asyncio.sleep(2.0)
    assert parsed(await reply).status == 200


@contextlib.contextmanager
def slow_tls_server():
    """A server that is too busy to accept: the kernel completes connections, and nobody answers the ClientHello."""
    with socket.create_server(("127.0.0.1", 0)) as sock:
        yield sock


@pytest.mark.quick_clock
async def test_a_request_waits_for_a_busy_server_if_no_other_can_take_it(start, context):
    async def answer(reader, writer):
        await read_head(reader)
        writer.write(OK)
        writer.close()

    with slow_tls_server() as sock:
        running = await start(plan_of(replace(pool_of([sock.getsockname()[1]]), tls=UNVERIFIED)))
        reply = asyncio.ensure_future(talk(running.port, GET))
        await asyncio.sleep(5.0)
        assert [connection.request.phase for connection in running.proxy.connections] == [
            CONNECTING
        ]
        async with await asyncio.start_server(answer, sock=sock, ssl=context):
            assert parsed(await reply).status == 200
            running.proxy.close()


@pytest.mark.quick_clock
async def test_a_configured_connect_timeout_always_applies(start, caplog):
    with slow_tls_server() as sock:
        pool = replace(pool_of([sock.getsockname()[1]], attempts=1), tls=UNVERIFIED)
        running = await start(plan_of(pool, timeouts=Timeouts(connect_s=3.0)))
        assert parsed(await talk(running.port, GET)).getheader("X-Gslb-Error") == "connect_timeout"
    assert [record.key for record in caplog.records] == ["balancer.timeouts.connect"]


async def test_a_failed_tls_connection_is_logged_once_with_its_reason(
    start, backend, context, caplog
):
    running = await start(plan_of(replace(pool_of([await backend(tls=context)]), tls=ServerTls())))
    for _ in range(2):
        assert parsed(await talk(running.port, GET)).getheader("X-Gslb-Error") == "tls_failed"
    [record] = [record for record in caplog.records if record.name == "gslb.worker"]
    assert "no TLS connection" in record.getMessage()
    assert "signed by an unknown CA" in record.reason


# HTTP/2


async def test_http2_opens_streams_no_faster_than_their_connects_start(http2, backend):
    """Otherwise the connects for other clients wait behind thousands."""
    running = await http2(await backend())
    connects = get_scheduler().connects
    async with Http2Client(running.port) as client:
        with stopped(connects):
            streams = [client.request() for _ in range(100)]
            await until(lambda: len(connects) >= multiplexer.TURN_NEW_TRANSPORTS_MAX)
            for _ in range(100):
                await asyncio.sleep(0)  # one turn of the loop
            assert len(connects) < 50
        assert [(await client.reply(stream)).status for stream in streams] == [200] * 100


async def test_the_requests_of_a_lost_http2_connection_end_over_several_turns(http2, backend):
    async def wait(origin, reader, _):
        origin.heads.append(await read_head(reader))
        origin.bodies.append(await reader.read())  # until the proxy closes

    count = 2 * TURN_LOST_TRANSPORTS_MAX + 1
    server = await backend(wait)
    running = await http2(server)
    async with Http2Client(running.port) as client:
        for _ in range(count):
            client.request()
        await until(lambda: len(server.heads) == count)
        connection = next(iter(running.proxy.connections)).transport.connection
        with stopped(get_scheduler().transfers):
            connection.abort()
            await until(lambda: connection.is_closed)
            assert running.proxy.active == count - TURN_LOST_TRANSPORTS_MAX
        await until(lambda: len(server.bodies) == count)
        assert not running.proxy.active


async def test_connections_of_http2_are_served_a_few_in_each_turn(http2, backend, monkeypatch):
    running = await http2(await backend())
    batches = []
    run_each = multiplexer._each

    def count_each(step, connections):
        due = list(connections)
        batches.append(len(due))
        run_each(step, due)

    monkeypatch.setattr(multiplexer, "TURN_CONNECTIONS_MAX", 3)
    monkeypatch.setattr(multiplexer, "_each", count_each)
    async with contextlib.AsyncExitStack() as stack:
        clients = [await stack.enter_async_context(Http2Client(running.port)) for _ in range(20)]
        replies = await asyncio.gather(*(client.get() for client in clients))
    assert [reply.status for reply in replies] == [200] * 20
    assert max(batches) == 3
