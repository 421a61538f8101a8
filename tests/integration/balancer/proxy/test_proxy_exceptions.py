"""An unexpected exception ends its request at once, whichever callback has entered its code.

No timeout expires within these tests, unless it is that callback.
"""

import asyncio
import contextlib
from dataclasses import replace

import pytest

from gslb.balancer.pool import PoolState
from gslb.balancer.proxy.bodies import mirror
from gslb.balancer.proxy.bodies.uploads import UnfinishedRequest
from gslb.balancer.proxy.connection import Connection
from gslb.balancer.proxy.handler import RequestHandler
from gslb.balancer.proxy.request_meter import RequestMeter
from gslb.balancer.proxy.response_writer import ResponseWriter
from gslb.balancer.proxy.rules import Rules
from gslb.balancer.proxy.servers.connector import Connector, _Dial
from gslb.balancer.proxy.servers.pool import ProxyPool
from gslb.balancer.proxy.servers.server_connections import ServerConnections
from gslb.balancer.proxy.servers.upstream import COMPRESS_BYTES_MAX, Upstream
from gslb.balancer.proxy.servers.upstream_request import UpstreamRequest
from gslb.balancer.retry_policy import RetryState
from gslb.edge.frontdoor.forwarding import ForwardingHandler
from gslb.edge.frontdoor.frontdoor import FrontDoorConnection
from gslb.http.scheduler import WriteBatch
from gslb.http.tls.transport import TlsTransport
from gslb.model import (
    CompressionRule,
    ConcurrencyLimit,
    Limits,
    Mirror,
    Queue,
    Retries,
    Route,
    ServerTls,
    Sticky,
    Timeouts,
)
from tests.support.clocks.async_wait import until
from tests.support.http.http2_client import Http2Client
from tests.support.http.http2_server import serving
from tests.support.proxy.proxy_harness import (
    OK,
    one_response,
    parsed,
    plan_of,
    pool_of,
    read_head,
    talk,
    unresponsive_port,
)

pytestmark = pytest.mark.quick_clock

GET = b"GET / HTTP/1.1\r\nHost: a\r\n\r\n"
LAST_GET = b"GET / HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n"
UPLOAD = b"POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 2\r\n\r\nx"
PATIENT = Timeouts(connect_s=600, first_byte_s=600, idle_s=600, head_s=600, keepalive_s=600)
LIMITS = Limits(concurrency={"all": ConcurrencyLimit("all", 9)}, for_all=("all",))


async def hang(server, reader, _writer):
    server.heads.append(await read_head(reader))
    await reader.read()


async def crash(_server, reader, _writer):
    await read_head(reader)


@pytest.fixture
def run(start):
    """Starts a proxy for a pool."""
    return lambda *pools, **options: start(
        plan_of(*pools, **{"timeouts": PATIENT, "limits": LIMITS} | options)
    )


async def all_is_released(running):
    proxy = running.proxy
    await until(lambda: not proxy.active)
    assert proxy.limiter.concurrency["all"].running == 0
    for pool in proxy.pools.values():
        assert not any(pool.state.running.values())
        for connections in pool.connections.values():
            await until(lambda own=connections: own.open == len(own.idle))


async def gets_the_error(running, request=GET):
    """The connection must close after it."""
    reply = parsed(await talk(running.port, request))
    assert (reply.status, reply.getheader("X-Gslb-Error")) == (500, "internal_error")


@pytest.mark.parametrize(
    ("owner", "name"),
    [
        (Connection, "_accept"),
        (Rules, "find"),
        (Connector, "connect"),
        (Connector, "_create_upstream"),
        (_Dial, "tcp_connected"),
        (_Dial, "succeeded"),
        (PoolState, "trust"),
        (WriteBatch, "flush"),
        (RequestMeter, "responded"),
    ],
)
async def test_before_the_response_the_client_gets_an_error(run, backend, bug, owner, name):
    running = await run(pool_of([await backend()]))
    bug(owner, name)
    await gets_the_error(running)
    await all_is_released(running)
    in_pool = running.count("gslb_http_requests_total", pool="web", code="5xx")
    assert in_pool + running.count("gslb_http_refused_total", code="500") == 1
    assert parsed(await talk(running.port, LAST_GET)).status == 200


@pytest.mark.parametrize(
    ("owner", "name", "reply"),
    [
        (ResponseWriter, "body", OK[:-1]),
        (ServerConnections, "add_idle", OK),
        (ProxyPool, "answered", OK),
        (RequestHandler, "response_done", OK),
    ],
)
async def test_after_its_head_no_error_follows(run, backend, bug, owner, name, reply):
    running = await run(pool_of([await backend(reply=reply)]))
    bug(owner, name)
    with contextlib.suppress(ConnectionResetError):
        assert OK.startswith(await talk(running.port, GET))
    await all_is_released(running)


async def test_in_the_part_of_a_body_that_waits_for_the_next_turn(run, backend, bug):
    size = 2 * COMPRESS_BYTES_MAX
    head = b"HTTP/1.1 200 OK\r\nContent-Type: text/html\r\nContent-Length: %d\r\n\r\n" % size
    server = await backend(reply=head + bytes(size))
    running = await run(pool_of([server]), routes=(Route("web", compression=CompressionRule()),))
    bug(ResponseWriter, "body", after=1)
    reply = await talk(running.port, GET[:-2] + b"Accept-Encoding: gzip\r\n\r\n")
    assert not reply.endswith(b"\r\n0\r\n\r\n")
    await all_is_released(running)


async def test_while_a_failed_connect_is_evaluated(run, refusing_port, bug):
    running = await run(pool_of([refusing_port]))
    bug(Connector, "_to_http_error")
    await gets_the_error(running)
    await all_is_released(running)


async def test_in_the_timer_of_a_slow_connect(run, bug):
    with unresponsive_port() as port:
        running = await run(pool_of([port]))
        bug(UpstreamRequest, "connect_is_slow")
        await gets_the_error(running)
        await all_is_released(running)


async def test_in_the_handshake_with_a_server(run, backend, context, bug):
    running = await run(replace(pool_of([await backend(tls=context)]), tls=ServerTls(verify=False)))
    bug(TlsTransport, "do_handshake")
    await gets_the_error(running)
    await all_is_released(running)


@pytest.mark.parametrize(
    ("owner", "name"),
    [
        (UpstreamRequest, "upstream_lost"),
        (RetryState, "next_server"),
        (UpstreamRequest, "try_next"),
    ],
)
async def test_on_the_way_to_a_retry(run, backend, bug, owner, name):
    servers = await backend(crash), await backend(crash)
    running = await run(pool_of(servers, retries=Retries(2, frozenset({"reset"}))))
    bug(owner, name)
    await gets_the_error(running)
    await all_is_released(running)


async def test_at_the_next_server_after_a_refused_connect(run, backend, refusing_port, bug):
    running = await run(pool_of([refusing_port, await backend()]))
    bug(UpstreamRequest, "try_next")
    await gets_the_error(running)
    await all_is_released(running)


async def test_the_sweep_goes_on_with_the_other_requests(run, backend, bug):
    running = await run(pool_of([await backend(hang)]), timeouts=replace(PATIENT, first_byte_s=1))
    bug(UpstreamRequest, "expire")
    replies = await asyncio.gather(*(talk(running.port, LAST_GET) for _ in range(3)))
    assert sorted(parsed(reply).status for reply in replies) == [500, 504, 504]
    await all_is_released(running)


async def test_while_the_sweep_looks_for_slow_requests(run, backend, bug):
    running = await run(pool_of([await backend(hang)]))
    bug(RequestMeter, "count_if_slow")
    await gets_the_error(running)
    await all_is_released(running)


@pytest.mark.parametrize("name", ["pause", "resume"])
async def test_in_the_flow_control_for_a_slow_client(run, backend, bug, name):
    size = 32 << 20
    head = b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n" % size
    running = await run(pool_of([await backend(reply=head + bytes(size))]))
    bug(Upstream, name)
    reader, writer = await asyncio.open_connection("127.0.0.1", running.port)
    writer.write(GET)
    await read_head(reader)
    await until(lambda: all(own.write_paused for own in running.proxy.connections))
    with contextlib.suppress(ConnectionResetError):
        assert len(await asyncio.wait_for(reader.read(), 60)) < size
    writer.close()
    await all_is_released(running)


async def test_the_queue_goes_on_with_the_next_request(run, backend, bug):
    async def answer_when_two_wait(_server, reader, writer):
        await read_head(reader)
        await until(lambda: len(running.proxy.pools["web"].queue) == 2)
        writer.write(OK)
        await read_head(reader)
        writer.write(OK)

    pool = pool_of([await backend(answer_when_two_wait)], max_connections=1)
    running = await run(replace(pool, queue=Queue(timeout_s=600)))
    bug(UpstreamRequest, "leave_queue")
    replies = await asyncio.gather(*(talk(running.port, LAST_GET) for _ in range(3)))
    assert sorted(parsed(reply).status for reply in replies) == [200, 200, 500]
    await all_is_released(running)


async def test_after_the_lookup_of_a_session(start, backend, bug):
    pool = replace(pool_of([await backend()]), sticky=Sticky(by="header:X-User"))
    plan = plan_of(pool, session_secret=b"s", timeouts=PATIENT, limits=LIMITS)
    running = await start(replace(plan, session_records=True))
    bug(UpstreamRequest, "try_next")
    await gets_the_error(running, GET[:-2] + b"X-User: ada\r\n\r\n")
    await all_is_released(running)


async def test_an_upload_returns_its_memory(run, backend, bug):
    running = await run(pool_of([await backend()]))
    reader, writer = await asyncio.open_connection("127.0.0.1", running.port)
    writer.write(UPLOAD)
    await until(lambda: running.proxy.guard.memory.used_bytes)
    bug(UnfinishedRequest, "collect")
    writer.write(b"x")
    assert (await one_response(reader))[0] == 500
    assert not running.proxy.guard.memory.used_bytes
    writer.close()
    await all_is_released(running)


async def test_in_a_pipelined_request(run, backend, bug):
    running = await run(pool_of([await backend()]))
    bug(Connection, "_accept", after=1)
    replies = await talk(running.port, GET * 2)
    assert replies.startswith(OK + b"HTTP/1.1 500 ")
    await all_is_released(running)


async def test_in_a_request_that_was_deferred(run, backend, bug, monkeypatch):
    running = await run(pool_of([await backend()]))
    monkeypatch.setattr(running.proxy, "_measure_load", lambda *_: None)
    running.proxy.runtime.is_congested = True
    bug(Rules, "find")
    await gets_the_error(running)
    await all_is_released(running)


async def test_if_the_error_fails_too_the_connection_is_closed(run, backend, bug):
    running = await run(pool_of([await backend()]))
    bug(WriteBatch, "flush")
    bug(ResponseWriter, "respond")
    assert await talk(running.port, GET) == b""
    await all_is_released(running)


async def test_the_copy_for_a_mirror_fails_alone(run, backend, bug, failures):
    pools = pool_of([await backend()]), pool_of([await backend()], "shadow")
    running = await run(*pools, routes=(Route("web", mirror=Mirror("shadow")),))
    bug(mirror, "open_connection")
    assert parsed(await talk(running.port, LAST_GET)).status == 200
    await until(lambda: failures)
    await all_is_released(running)


# HTTP/2


@pytest.mark.parametrize(("owner", "name"), [(Rules, "find"), (RequestMeter, "responded")])
async def test_the_other_streams_of_both_connections_go_on(http2, backend, bug, owner, name):
    async def answer(call):
        call.head(200)
        await call.send(b"ok")

    server = await backend(serving(answer))
    running = await http2(replace(pool_of([server]), http2=True), timeouts=PATIENT, limits=LIMITS)
    bug(owner, name)
    async with Http2Client(running.port) as client:
        replies = await asyncio.gather(*(client.get() for _ in range(3)))
    assert sorted(reply.status for reply in replies) == [200, 200, 500]
    assert server.connections == 1
    await all_is_released(running)


async def test_a_stream_is_reset_after_its_head(http2, backend, bug):
    running = await http2(await backend(reply=OK[:-1]), timeouts=PATIENT, limits=LIMITS)
    bug(ResponseWriter, "body")
    async with Http2Client(running.port) as client:
        assert (await client.get()).reset is not None
    await all_is_released(running)


async def test_all_streams_of_a_lost_connection_are_ended(http2, backend, bug):
    server = await backend(hang)
    running = await http2(server, timeouts=PATIENT, limits=LIMITS)
    async with Http2Client(running.port) as client:
        for _ in range(3):
            client.request()
        await until(lambda: len(server.heads) == 3)
        bug(RequestMeter, "closed")
    await all_is_released(running)


# The front door


@pytest.mark.parametrize(
    ("mode", "owner", "name"),
    [
        ("redirect", FrontDoorConnection, "_redirect"),
        ("proxy", FrontDoorConnection, "_accept"),
        ("proxy", ForwardingHandler, "_send"),
    ],
)
async def test_at_the_front_door(cluster, bug, mode, owner, name):
    await cluster.run(service={"frontdoor": {"mode": mode}})
    bug(owner, name)
    status, fields, _ = await cluster.ask()
    assert (status, fields["x-gslb-error"]) == (500, "internal_error")
