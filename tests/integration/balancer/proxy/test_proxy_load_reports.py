"""Algorithms that learn from responses: `peak_ewma` from their duration, `resource` from load reports."""

import asyncio
import socket
from collections import Counter
from dataclasses import replace

import pytest

from gslb.balancer.proxy.servers.pool import LOADS_MAX_S
from gslb.balancer.selection.algorithm import ALGORITHMS
from gslb.http.listeners.client_socket import RESET_ON_CLOSE
from gslb.model import Hook, ScalingRule, Status, Thresholds, World
from tests.support.clocks.async_wait import until
from tests.support.measuring.counters import server_stats
from tests.support.proxy.proxy_harness import (
    FAST,
    OK,
    one_response,
    plan_of,
    pool_of,
    read_head,
    talk,
)

pytestmark = pytest.mark.quick_clock

GET = b"GET / HTTP/1.1\r\nHost: a\r\n\r\n"
CLOSING = b"GET / HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n"
REPORT = b"endpoint-load-metrics"


def pool_by(algorithm: str, backends, name: str = "web", attempts: int = 2):
    return replace(pool_of(backends, name, attempts), algorithm=ALGORITHMS.get(algorithm)())


def saying(report: bytes, reply: bytes = OK) -> bytes:
    """`reply` with a load report."""
    return reply.replace(b"\r\n", b"\r\nEndpoint-Load-Metrics: " + report + b"\r\n", 1)


async def ask(port: int, count: int) -> Counter[int]:
    """Statuses of requests one after the other on one connection."""
    seen: Counter[int] = Counter()
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    for _ in range(count):
        writer.write(GET)
        seen[(await one_response(reader))[0]] += 1
    writer.close()
    return seen


# Response times


async def test_peak_ewma_avoids_a_slow_server(start, backend):
    async def slow(backend, reader, writer):
        while True:
            backend.heads.append(await read_head(reader))
            await asyncio.sleep(0.5)
            writer.write(OK)

    servers = [await backend(slow), await backend(), await backend()]
    running = await start(plan_of(pool_by("peak_ewma", servers)))
    assert await ask(running.port, 60) == {200: 60}
    slow_ones, *others = (len(server.heads) for server in servers)
    assert slow_ones <= 3  # round robin gives it 20
    assert min(others) >= 5


async def test_peak_ewma_avoids_a_server_that_refuses(start, backend):
    gone = await backend()
    running = await start(plan_of(pool_by("peak_ewma", [gone, await backend(), await backend()])))
    await gone.stop()
    assert await ask(running.port, 60) == {200: 60}
    assert 1 <= running.count("gslb_http_retries_total", pool="web") <= 3


async def closes(backend, reader, writer):
    await read_head(reader)


async def hangs(backend, reader, writer):
    await read_head(reader)
    await reader.read()


async def babbles(backend, reader, writer):
    await read_head(reader)
    writer.write(b"nonsense\r\n\r\n")


async def breaks_off(backend, reader, writer):
    await read_head(reader)
    writer.write(b"HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\nhalf")


@pytest.mark.parametrize("handler", [closes, hangs, babbles, breaks_off])
async def test_a_try_that_failed_counts_as_the_penalty(handler, start, backend, monkeypatch):
    monkeypatch.setattr("gslb.balancer.algorithms.peak_ewma.PENALTY_S", 30.0)
    running = await start(
        plan_of(pool_by("peak_ewma", [await backend(handler)], attempts=1), timeouts=FAST)
    )
    await talk(running.port, CLOSING)
    picker = running.proxy.pools["web"].state._picker
    assert (picker._states["web-1"].cost, picker._pending) == (30.0, {})


async def test_a_client_that_disconnects_is_no_failure_of_the_server(start, backend):
    server = await backend(hangs)
    running = await start(plan_of(pool_by("peak_ewma", [server])))
    picker = running.proxy.pools["web"].state._picker
    _, writer = await asyncio.open_connection("127.0.0.1", running.port)
    writer.write(GET)
    await until(lambda: picker._pending == {"web-1": 1})
    sock = writer.get_extra_info("socket")
    # a mere end would still want the answer
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, RESET_ON_CLOSE)
    writer.transport.abort()
    await until(lambda: picker._pending == {})
    assert picker._states["web-1"].cost is None


# Load reports


async def test_resource_uses_load_reports(start, backend, monkeypatch):
    monkeypatch.setattr("gslb.balancer.algorithms.resource.BLACKOUT_S", 0.0)
    servers = [
        await backend(reply=saying(b"TEXT cpu_utilization=0.2, rps_fractional=100")),
        await backend(reply=saying(b'JSON {"cpu_utilization": 0.4, "rps_fractional": 100}')),
    ]
    running = await start(plan_of(pool_by("resource", servers)))
    assert await ask(running.port, 210) == {200: 210}
    assert len(servers[0].heads) == pytest.approx(140, abs=6)  # 2 : 1
    assert running.count("gslb_http_load_reports_total", pool="web", result="ok") == 210
    for server in servers:
        server.reply = saying(b"TEXT cpu_utilization=high")
    await ask(running.port, 5)
    assert running.count("gslb_http_load_reports_total", pool="web", result="invalid") == 5


CHUNKED = (
    b"HTTP/1.1 200 OK\r\nDate: Thu, 01 Jan 1970 00:00:00 GMT\r\nTransfer-Encoding: chunked\r\n\r\n"
    b"19\r\nendpoint-load-metrics: x\n\r\n0\r\n\r\n"
)


@pytest.mark.parametrize(
    "reply", [OK, OK.replace(b"\r\nDate", b"\r\nConnection: close\r\nDate"), CHUNKED]
)
@pytest.mark.parametrize("pieces", [1, 2, 20])
async def test_load_reports_are_not_forwarded(reply, pieces, start, backend):
    """The client sees what it would see without it, however the head comes in."""
    response = saying(
        b"TEXT cpu_utilization=0.4, rps_fractional=9", saying(b"TEXT cpu_utilization=0.1", reply)
    )

    async def in_pieces(backend, reader, writer):
        while True:
            await read_head(reader)
            head = response.index(b"\r\n\r\n") + 4
            size = -(-head // pieces)
            for at in range(0, head, size):
                writer.write(response[at : min(at + size, head)])
                await writer.drain()
                await asyncio.sleep(0.002)
            writer.write(response[head:])

    plain = await backend(reply=reply)
    running = await start(
        plan_of(pool_by("resource", [await backend(in_pieces)], "loud"), pool_of([plain]))
    )
    loud = await talk(running.port, CLOSING.replace(b"GET /", b"GET /loud/"))
    quiet = await talk(running.port, CLOSING)
    assert loud == quiet
    assert REPORT not in loud.lower().split(b"\r\n\r\n")[0]
    server_state = running.proxy.pools["loud"].state._picker._states["loud-1"]
    assert server_state.capacity == 9 / 0.4  # of two fields the first counts


async def test_other_pools_forward_the_field_of_the_same_server(start, backend):
    server = await backend(reply=saying(b"TEXT cpu_utilization=0.2"))
    running = await start(plan_of(pool_by("resource", [server], "loud"), pool_of([server])))
    for _ in range(2):
        assert (
            REPORT
            not in (await talk(running.port, CLOSING.replace(b"GET /", b"GET /loud/"))).lower()
        )
        assert REPORT in (await talk(running.port, CLOSING)).lower()
    assert server.connections == 2


async def test_a_new_plan_starts_or_stops_using_reports(start, backend):
    server = await backend(reply=saying(b"TEXT cpu_utilization=0.2"))
    quiet = plan_of(pool_of([server]))
    running = await start(quiet)
    reader, writer = await asyncio.open_connection("127.0.0.1", running.port)
    for generation, pool in enumerate(
        (pool_of([server]), pool_by("resource", [server]), pool_by("peak_ewma", [server])), 2
    ):
        running.proxy.swap(World(plan_of(pool, generation=generation), Status()))
        pool_runtime = running.proxy.pools["web"]
        assert (pool_runtime.recorder is not None, pool_runtime.report is not None) == (
            generation == 4,
            generation == 3,
        )
        for _ in range(2):
            writer.write(GET)
            _, fields, body = await one_response(reader)
            assert (REPORT.decode() in fields, body) == (generation != 3, b"ok")
    writer.close()
    await until(lambda: len(server.writers) == 1)  # those of the plans before were closed


async def test_reports_reach_control_for_a_pool_that_scales_by_cpu(start, backend):
    servers = [
        await backend(reply=saying(b"TEXT cpu_utilization=0.25, mem_utilization=0.5")),
        await backend(),
    ]
    rule = ScalingRule(1, 2, Thresholds(cpu=0.7), Thresholds(), Hook())
    running = await start(plan_of(replace(pool_of(servers), scaling=rule)))
    assert await ask(running.port, 4) == {200: 4}
    await until(lambda: server_stats(running.counters, "web/web-1").cpu is not None)
    counts = [server_stats(running.counters, f"web/web-{number}") for number in (1, 2)]
    assert [(stats.cpu, stats.memory) for stats in counts] == [(0.25, 0.5), (None, None)]
    clock, running.proxy.runtime.clock = running.proxy.runtime.clock, lambda: clock() + LOADS_MAX_S
    await until(lambda: server_stats(running.counters, "web/web-1").cpu is None)  # too long ago
