"""Connections to servers: the limit of idle ones, their timeout and lifetime."""

import asyncio
import contextlib
import os
import resource
import socket
from dataclasses import replace

import pytest

from gslb.balancer.proxy.proxy import SWEEP_INTERVAL_S
from gslb.common.distance import ROUND_TRIP_MAX_S
from gslb.http.socket_reader import unacknowledged_bytes
from gslb.model import Buffers, Connections, ServerTls, World
from tests.support.clocks.async_wait import until
from tests.support.http.http2_server import serving
from tests.support.proxy.proxy_harness import (
    OK,
    one_response,
    plan_of,
    pool_of,
    read_head,
    timing_out_status,
)

pytestmark = pytest.mark.quick_clock

GET = b"GET / HTTP/1.1\r\nHost: a\r\n\r\n"
POST = b"POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 0\r\n\r\n"


def pool_with(backends, **options):
    return replace(pool_of(backends), connections=Connections(**options))


async def test_idle_connections_are_limited(start, backend):
    server = await backend()
    running = await start(plan_of(pool_with([server], idle=2)))
    connections = running.proxy.pools["web"].connections["web-1"]
    clients = [await asyncio.open_connection("127.0.0.1", running.port) for _ in range(4)]
    for _, writer in clients:
        writer.write(GET)
    for reader, writer in clients:
        assert (await one_response(reader))[0] == 200
        writer.close()
    await until(lambda: connections.open == len(connections.idle) <= 2)


@pytest.mark.parametrize(("lifetime_s", "connections"), [(3600.0, 1), (1e-6, 2)])
async def test_a_connection_is_closed_after_its_lifetime(start, backend, lifetime_s, connections):
    server = await backend()
    running = await start(plan_of(pool_with([server], lifetime_s=lifetime_s)))
    reader, writer = await asyncio.open_connection("127.0.0.1", running.port)
    clock = running.proxy.runtime.clock
    for step in range(3):
        # the sweep's deadlines move with it
        running.proxy.runtime.clock = lambda step=step: clock() + step
        running.proxy._tick()
        writer.write(GET)
        assert (await one_response(reader))[0] == 200
    assert server.connections == connections
    writer.close()


def announcing(keep_alive: bytes) -> bytes:
    return OK.replace(b"\r\n\r\n", b"\r\nKeep-Alive: %b\r\n\r\n" % keep_alive)


def sweep_at(proxy, now: float) -> None:
    """Stops the proxy's clock at `now`."""
    proxy.runtime.clock = lambda: now
    proxy._timer.cancel()
    proxy._sweep()


@pytest.mark.parametrize(
    ("options", "reply", "kept_s", "closed_s"),
    [
        ({}, OK, 59.9, 60.1),
        ({"idle_timeout_s": 2.0}, OK, 1.9, 2.1),
        ({"server_idle_timeout_s": 5.0}, OK, 3.9, 4.1),
        ({"server_idle_timeout_s": 75.0}, announcing(b"timeout=5"), 3.9, 4.1),
        ({"idle_timeout_s": 600.0}, OK, 599.9, 600.1),
        ({"idle_timeout_s": 2.0}, announcing(b"timeout=5"), 1.9, 2.1),
        ({}, announcing(b"timeout=5"), 3.9, 5 - ROUND_TRIP_MAX_S - SWEEP_INTERVAL_S),
        ({}, announcing(b"max=100, Timeout=15"), 13.9, 14.1),
        ({}, announcing(b"timeout=1"), 0.0, 1 - ROUND_TRIP_MAX_S - SWEEP_INTERVAL_S),
        ({}, announcing(b"timeout=soon, max=5"), 59.9, 60.1),
    ],
)
async def test_idle_timeout(start, backend, options, reply, kept_s, closed_s):
    server = await backend(reply=reply)
    running = await start(plan_of(pool_with([server], **options)))
    now = running.proxy.runtime.now
    for idle_s, connections in ((0.0, 1), (kept_s, 1), (kept_s, 1), (closed_s, 2)):
        now += idle_s
        sweep_at(running.proxy, now)
        reader, writer = await asyncio.open_connection("127.0.0.1", running.port)
        writer.write(GET)
        assert (await one_response(reader))[0] == 200
        writer.close()
        assert server.connections == connections


async def status_of(running, request: bytes) -> int:
    reader, writer = await asyncio.open_connection("127.0.0.1", running.port)
    writer.write(request)
    status, _, _ = await one_response(reader)
    writer.close()
    return status


@pytest.mark.parametrize(
    ("options", "reply", "message", "idle_s", "opened"),
    [
        ({}, OK, POST, 0.9, 1),
        ({}, OK, POST, 1.1, 4),
        ({}, OK, GET, 1.1, 1),
        ({}, announcing(b"timeout=5"), POST, 3.0, 1),
        ({}, announcing(b"timeout=75"), POST, 30.0, 1),
        ({"idle_timeout_s": 60.0}, OK, POST, 30.0, 4),
        ({"idle_timeout_s": 5.0}, OK, POST, 3.0, 4),
        ({"server_idle_timeout_s": 75.0}, OK, POST, 30.0, 1),
        ({"between_sites": True}, OK, POST, 30.0, 1),
    ],
)
async def test_a_post_replaces_an_old_connection_unless_its_timeout_is_known(
    start, backend, options, reply, message, idle_s, opened
):
    server = await backend(reply=reply)
    running = await start(plan_of(pool_with([server], **options)))
    for _ in range(4):
        sweep_at(running.proxy, running.proxy.runtime.now + idle_s)
        assert await status_of(running, message) == 200
    assert server.connections == opened
    assert len(running.proxy.pools["web"].connections["web-1"].idle) == 1


async def close_all(running, server) -> None:
    """Let the server close its connections without notice, and wait until the proxy has seen that."""
    for writer in tuple(server.writers):
        writer.close()
    await until(lambda: not running.proxy.pools["web"].connections["web-1"].open)


async def answer_once(backend, reader, writer):
    """Like uWSGI, read no second request. The close comes a moment too late to prevent one."""
    backend.heads.append(await read_head(reader))
    writer.write(OK)
    await reader.read(1)


@pytest.mark.parametrize("quiet_s", [0, 3600])
@pytest.mark.parametrize("options", [{}, {"server_idle_timeout_s": 75.0}])
async def test_posts_get_new_connections_once_a_server_closes_right_after_a_response(
    start, backend, options, quiet_s
):
    server = await backend(answer_once)
    running = await start(plan_of(pool_with([server], **options)))
    sweep_at(running.proxy, running.proxy.runtime.now)
    await status_of(running, GET)
    await close_all(running, server)

    sweep_at(running.proxy, running.proxy.runtime.now + quiet_s)
    assert [await status_of(running, POST) for _ in range(5)] == 5 * [200]
    assert len(server.heads) == 6
    assert len(running.proxy.pools["web"].connections["web-1"].idle) <= 2


@pytest.mark.parametrize("proof", ["stays open", "is reused", "is closed as surplus"])
async def test_posts_reuse_connections_again_when_the_server_keeps_one(start, backend, proof):
    server = await backend()
    running = await start(plan_of(pool_with([server])))
    sweep_at(running.proxy, running.proxy.runtime.now)
    await status_of(running, GET)
    await close_all(running, server)  # as in a restart

    for _ in range(3):
        await status_of(running, POST)
    assert server.connections == 4
    if proof == "is reused":
        await status_of(running, GET)
    sweep_at(running.proxy, running.proxy.runtime.now + 0.25)
    if proof == "is closed as surplus":
        await status_of(running, POST)
    if proof != "is reused":
        sweep_at(running.proxy, running.proxy.runtime.now + 0.25)

    before = server.connections
    for _ in range(3):
        await status_of(running, POST)
    assert server.connections == before


@pytest.mark.parametrize(("requests", "idle_s"), [(2, 0), (1, 2)])
async def test_the_close_of_a_connection_that_was_kept_changes_nothing(
    start, backend, requests, idle_s
):
    server = await backend()
    running = await start(plan_of(pool_with([server])))
    for _ in range(requests):
        await status_of(running, GET)
    sweep_at(running.proxy, running.proxy.runtime.now + idle_s)
    await close_all(running, server)
    for _ in range(3):
        await status_of(running, POST)
    assert server.connections == 2


async def fill_idle(running, server, count: int) -> None:
    """Leaves `count` idle connections to the server, each of which has served a request."""
    usual_handler = server.handler
    all_connected = asyncio.Barrier(count)

    async def answers_together(backend, reader, writer):
        await all_connected.wait()
        await usual_handler(backend, reader, writer)

    server.handler = answers_together
    await asyncio.gather(*(status_of(running, GET) for _ in range(count)))
    server.handler = usual_handler


async def test_a_streamed_put_replaces_one_old_connection_and_leaves_the_others(start, backend):
    server = await backend()
    running = await start(plan_of(replace(pool_with([server], idle=3), buffer=False)))
    connections = running.proxy.pools["web"].connections["web-1"]
    await fill_idle(running, server, 3)
    sweep_at(running.proxy, running.proxy.runtime.now + 2)

    reader, writer = await asyncio.open_connection("127.0.0.1", running.port)
    writer.write(b"PUT / HTTP/1.1\r\nHost: a\r\nContent-Length: 1\r\n\r\n")
    await until(lambda: server.connections == 4)
    writer.write(b"x")
    assert (await one_response(reader))[0] == 200
    writer.close()
    assert len(connections.idle) == 3


async def test_an_announced_timeout_applies_only_to_its_connection(start, backend):
    server = await backend()
    running = await start(plan_of(pool_with([server], idle=2)))
    connections = running.proxy.pools["web"].connections["web-1"]
    await fill_idle(running, server, 2)
    other = connections.idle[0]
    server.reply = announcing(b"timeout=5")
    await status_of(running, GET)
    sweep_at(running.proxy, running.proxy.runtime.now + 5)
    assert connections.idle == [other]


async def test_an_unused_connection_does_not_block_a_synchronous_server(start, backend):
    """Like a worker of gunicorn, this server reads no other connection until the first has ended."""
    worker = asyncio.Lock()

    async def answers_one_at_a_time(_backend, reader, writer):
        async with worker:
            await read_head(reader)
            writer.write(OK)

    server = await backend(answers_one_at_a_time)
    plan = plan_of(pool_with([server]))
    first = await start(plan)
    second = await start(plan)

    # As after a failed connect, the first proxy tests the server with a connection.
    first.proxy.pools["web"].state.suspect("web-1", first.proxy.runtime.now)
    await until(lambda: server.connections == 1)
    async with asyncio.timeout(5):
        assert await status_of(second, GET) == 200


@pytest.mark.parametrize(("kind", "kept"), [("http1", 0), ("http2", 1), ("region", 1)])
async def test_an_unused_connection_is_kept_if_it_blocks_no_worker(start, backend, kind, kept):
    server = await backend(serving()) if kind == "http2" else await backend()
    pool = replace(pool_with([server], between_sites=kind == "region"), http2=kind == "http2")
    running = await start(plan_of(pool))
    connections = running.proxy.pools["web"].connections["web-1"]
    opened = asyncio.Event()
    running.proxy.connector.connect(connections, None, opened.set)
    await opened.wait()
    sweep_at(running.proxy, running.proxy.runtime.now + SWEEP_INTERVAL_S)
    assert len(connections.idle) == kept


@pytest.mark.parametrize("timing_out", [[], ["web/web-1"]], ids=["surplus", "timing out"])
@pytest.mark.parametrize(
    ("earlier", "pause_s", "is_reset"), [(1, 1, False), (2, 1, True), (2, 61, False)]
)
async def test_a_connection_is_closed_early_with_a_reset_only_if_ports_could_run_out(
    start, backend, monkeypatch, timing_out, earlier, pause_s, is_reset
):
    monkeypatch.setattr("gslb.balancer.proxy.servers.upstream.PORTS_MAX", 3)
    server = await backend()
    running = await start(plan_of(pool_with([server])))
    sweep_at(running.proxy, running.proxy.runtime.now)
    await fill_idle(running, server, earlier)
    running.proxy.pools["web"].connections["web-1"].close_idle()
    sweep_at(running.proxy, running.proxy.runtime.now + pause_s)
    await fill_idle(running, server, 2)
    oldest = running.proxy.pools["web"].connections["web-1"].idle[0]
    address = oldest.transport.get_extra_info("sockname")
    [peer] = [one for one in server.writers if one.get_extra_info("peername") == address]

    running.proxy.swap(World(running.plan, timing_out_status(*timing_out)))
    sweep_at(running.proxy, running.proxy.runtime.now + 2 * SWEEP_INTERVAL_S)
    with pytest.raises(ConnectionResetError) if is_reset else contextlib.nullcontext():
        await peer.wait_closed()


async def test_closing_an_idle_stream_never_resets_its_connection(start, backend, monkeypatch):
    monkeypatch.setattr("gslb.balancer.proxy.servers.upstream.PORTS_MAX", 0)
    server = await backend(serving())
    running = await start(plan_of(replace(pool_with([server]), http2=True)))
    connections = running.proxy.pools["web"].connections["web-1"]
    assert await status_of(running, GET) == 200
    await until(lambda: connections.idle)
    transport = connections.idle[0].transport
    sock = transport.get_extra_info("socket")
    await until(lambda: not unacknowledged_bytes(transport))

    connections.close_idle()
    assert not connections.idle
    assert not sock.getsockopt(socket.SOL_SOCKET, socket.SO_LINGER)


async def test_a_server_that_answers_early_gets_the_rest_of_the_body(start, backend):
    size_bytes = 1 << 24  # more than the kernel buffers
    may_read = asyncio.Event()

    async def answers_early(server, reader, writer):
        await read_head(reader)
        writer.write(OK)
        await may_read.wait()
        try:
            server.bodies.append(await reader.readexactly(size_bytes))
        except asyncio.IncompleteReadError as error:
            server.bodies.append(error.partial)

    server = await backend(answers_early)
    running = await start(plan_of(pool_with([server]), buffers=Buffers(body_bytes=2 * size_bytes)))
    sweep_at(running.proxy, running.proxy.runtime.now)
    head = b"PUT / HTTP/1.1\r\nHost: a\r\nContent-Length: %d\r\n\r\n" % size_bytes
    assert await status_of(running, head + bytes(size_bytes)) == 200

    running.proxy.swap(World(running.plan, timing_out_status("web/web-1")))
    sweep_at(running.proxy, running.proxy.runtime.now + 2 * SWEEP_INTERVAL_S)
    may_read.set()
    await until(lambda: server.bodies)
    assert len(server.bodies[0]) == size_bytes


def idle_after(running, idle_s: float) -> int:
    """Return how many connections are left when the first has been idle for this long."""
    idle = running.proxy.pools["web"].connections["web-1"].idle
    sweep_at(running.proxy, idle[0].idle_since + idle_s)
    return len(idle)


@pytest.mark.parametrize(
    ("timing_out", "idle_s", "kept"), [([], 19.9, 3), ([], 20.1, 1), (["web/web-1"], 0.5, 0)]
)
async def test_the_surplus_connections_to_a_distant_server_stay_longer(
    start, backend, timing_out, idle_s, kept
):
    server = await backend()
    running = await start(plan_of(pool_with([server])))
    sweep_at(running.proxy, running.proxy.runtime.now)
    await fill_idle(running, server, 3)
    running.proxy.pools["web"].connections["web-1"].quickest_handshake_s = 0.2
    running.proxy.swap(World(running.plan, timing_out_status(*timing_out)))
    assert idle_after(running, idle_s) == kept


@pytest.mark.parametrize(("handshakes_s", "kept"), [((1, 1), 3), ((1, 0), 1), ((0, 1), 1)], ids=str)
async def test_only_the_quickest_handshake_shows_the_distance(
    start, backend, context, monkeypatch, handshakes_s, kept
):
    """A server that is full is slow to accept, too, and needs its connections back."""
    server = await backend(tls=context)
    running = await start(plan_of(replace(pool_with([server]), tls=ServerTls(verify=False))))
    runtime = running.proxy.runtime
    sweep_at(running.proxy, runtime.now)

    durations_s = iter(handshakes_s)

    def take_time(*_):
        done_at = runtime.clock() + next(durations_s, 1)
        runtime.clock = lambda: done_at

    monkeypatch.setattr(context, "sni_callback", take_time)
    for _ in handshakes_s:
        assert await status_of(running, GET) == 200
        running.proxy.pools["web"].connections["web-1"].close_idle()
    await fill_idle(running, server, 3)
    assert idle_after(running, 0.5) == kept


async def test_the_surplus_connections_to_a_region_are_kept(start, backend):
    """It has room for them, and a new one takes several long round trips."""
    server = await backend()
    running = await start(plan_of(pool_with([server], between_sites=True)))
    sweep_at(running.proxy, running.proxy.runtime.now)
    await fill_idle(running, server, 3)
    sweep_at(running.proxy, running.proxy.runtime.now + 30)
    assert len(running.proxy.pools["web"].connections["web-1"].idle) == 3


@pytest.mark.parametrize(
    ("options", "timing_out", "kept"),
    [({}, "web/web-1", 0), ({}, "web/web-2", 1), ({"idle": 1}, "web/web-1", 1)],
)
async def test_the_last_idle_connection_is_closed_while_checks_time_out(
    start, backend, options, timing_out, kept
):
    running = await start(plan_of(pool_with([await backend()], **options)))
    sweep_at(running.proxy, running.proxy.runtime.now)
    assert await status_of(running, GET) == 200
    running.proxy.swap(World(running.plan, timing_out_status(timing_out)))
    idle = running.proxy.pools["web"].connections["web-1"].idle
    sweep_at(running.proxy, running.proxy.runtime.now + SWEEP_INTERVAL_S)
    assert len(idle) == 1, "a steady load needs no new connections"
    sweep_at(running.proxy, running.proxy.runtime.now + SWEEP_INTERVAL_S)
    assert len(idle) == kept


async def test_pools_with_the_same_settings_share_connections(start, backend):
    server = await backend()
    same = [pool_with([server], idle=9), replace(pool_with([server], idle=9), name="other")]
    unlike = replace(pool_with([server], idle=8), name="third")
    running = await start(
        plan_of(unlike, *(replace(pool, servers=same[0].servers) for pool in same))
    )
    connections = [pool.connections["web-1"] for pool in running.proxy.pools.values()]
    assert connections[1] is connections[2] is not connections[0]


async def test_without_a_free_descriptor_idle_connections_make_room(start, backend):
    first = await backend()
    second = await backend()
    keeps_all = replace(pool_of([first], "first"), connections=Connections(idle=8))
    running = await start(plan_of(keeps_all, pool_of([second, second])))
    clients = [await asyncio.open_connection("127.0.0.1", running.port) for _ in range(8)]
    for _, writer in clients:
        writer.write(GET.replace(b"/ ", b"/first/ ", 1))
    for reader, _ in clients:
        assert (await one_response(reader))[0] == 200
    before = resource.getrlimit(resource.RLIMIT_NOFILE)
    lowest_free = os.dup(0)
    os.close(lowest_free)
    resource.setrlimit(resource.RLIMIT_NOFILE, (lowest_free, before[1]))
    try:
        clients[0][1].write(GET)
        assert (await one_response(clients[0][0]))[0] == 200
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, before)
    for _, writer in clients:
        writer.close()
