"""How connections are ended for `Status.reconnects`, and which are exempt."""

import asyncio
import contextlib
import math

import pytest

from gslb.balancer.proxy import reconnects
from gslb.model import RegionStatus, State, Status, World
from gslb.model.drills import DrillStep
from tests.integration.balancer.proxy.connection_logins import authenticate_connections, negotiate
from tests.integration.balancer.proxy.frontdoor_cluster import WWW, Cluster
from tests.support.clocks.async_wait import until
from tests.support.http.http2_client import Http2Client
from tests.support.proxy.proxy_harness import OK, read_body, read_head, talk
from tests.support.proxy.region_failover_plans import GET, region_plan

pytestmark = pytest.mark.quick_clock

KEPT = GET.replace(b"Connection: close\r\n", b"")
ROUNDS_S = 4  # on the loop's clock, several rounds are over by then


@pytest.fixture(autouse=True)
def _short_rounds(monkeypatch):
    monkeypatch.setattr(reconnects, "RECONNECT_ROUND_S", 1.0)


async def end_connections(running, service=WWW, since=-math.inf):
    running.proxy.swap(World(running.plan, Status(reconnects={service: since})))
    await asyncio.sleep(ROUNDS_S)


@contextlib.asynccontextmanager
async def connected(running):
    reader, writer = await asyncio.open_connection("127.0.0.1", running.port)

    async def is_last(request=KEPT):
        writer.write(request)
        head = await read_head(reader)
        await read_body(reader, head)
        assert head.startswith(b"HTTP/1.1 200")
        return b"Connection: close" in head

    with contextlib.closing(writer):
        yield is_last


@pytest.mark.parametrize("service", [WWW, "shop.example.com"])
async def test_the_connections_of_the_service_and_of_unknown_hosts_end(start, backend, service):
    running = await start(region_plan("eu-west", [await backend()], {"us-east": 1}))
    other = KEPT.replace(b"www.example.com", b"wiki.example.org")
    async with connected(running) as first, connected(running) as second:
        assert [await first(), await second(other)] == [False, False]
        await end_connections(running, service)
        assert [await first(), await second(other)] == [service == WWW, True]


@pytest.mark.parametrize("host", [b"www.example.com", b"wiki.example.org"])
async def test_a_connection_that_is_older_than_the_loss_stays(start, backend, host):
    running = await start(region_plan("eu-west", [await backend()], {"us-east": 1}))
    request = KEPT.replace(b"www.example.com", host)
    async with connected(running) as own:
        await own(request)
        lost_at = await a_moment_later(running)
        async with connected(running) as guest:
            await guest(request)
            await end_connections(running, since=lost_at)
            assert [await own(request), await guest(request)] == [False, True]


async def a_moment_later(running):
    before = running.proxy.runtime.now
    await until(lambda: running.proxy.runtime.now > before)
    return running.proxy.runtime.now


async def test_a_new_call_on_an_old_channel_brings_no_goaway(http2, backend):
    may_finish = asyncio.Event()
    running = await http2(await backend(streaming(may_finish)))
    async with Http2Client(running.port) as client:

        async def call():
            headers = [("content-type", "application/grpc")]
            stream = client.request(method="POST", headers=headers, end=False)
            await client.send(stream, b"call")
            await until(lambda: client.replies[stream].body)

        await call()
        lost_at = await a_moment_later(running)
        await call()
        await end_connections(running, since=lost_at)
        assert not client.goaway
        may_finish.set()


async def test_a_connection_with_a_login_stays(start, backend):
    server = await backend(authenticate_connections)
    running = await start(region_plan("eu-west", [server], {"us-east": 1}))
    async with connected(running) as is_last:
        await is_last(KEPT[:-2] + negotiate("ann") + b"\r\n")
        await end_connections(running)
        assert not await is_last()


async def test_a_connection_from_another_region_stays(start, backend):
    there = await start(region_plan("us-east", [await backend()], {"eu-west": 1}))
    drains = Status(draining=True, regions={"us-east": RegionStatus(State.UP)})
    here = await start(region_plan("eu-west", [await backend()], {"us-east": there.port}), drains)
    await talk(here.port, GET)
    [connection] = there.proxy.connections
    await end_connections(there)
    assert not connection.writer.closing


async def test_a_connection_from_an_edge_stays(tmp_path, backend):
    cluster = Cluster(tmp_path, backend)
    await cluster.run(
        clock=asyncio.get_running_loop().time, service={"frontdoor": {"mode": "proxy"}}
    )
    with contextlib.ExitStack() as stack:
        stack.callback(lambda: [stop() for stop in cluster.stops])
        assert await cluster.who() == "eu"
        proxy, _ = cluster.regions["eu"]
        [connection] = proxy.connections
        cluster.region_sees("eu", reconnects={WWW: -math.inf})
        await asyncio.sleep(ROUNDS_S)
        assert connection in proxy.connections
        assert not connection.writer.closing


def streaming(may_finish):
    async def answer(_backend, reader, writer):
        await read_head(reader)
        writer.write(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\na")
        await may_finish.wait()
        writer.write(b"b")
        await read_head(reader)
        writer.write(OK)

    return answer


async def test_a_response_that_has_begun_is_finished_and_the_next_one_is_the_last(start, backend):
    may_finish = asyncio.Event()
    server = await backend(streaming(may_finish))
    running = await start(region_plan("eu-west", [server], {"us-east": 1}))
    async with connected(running) as is_last:
        download = asyncio.create_task(is_last())
        await until(lambda: server.connections)
        await end_connections(running)
        may_finish.set()
        assert not await download
        await asyncio.sleep(ROUNDS_S)
        assert await is_last()


@pytest.mark.parametrize("follows_drill", [False, True])
async def test_an_http2_client_without_grpc_gets_goaway_only_after_a_drill(
    http2, backend, monkeypatch, follows_drill
):
    monkeypatch.setattr(reconnects, "RECONNECT_ROUND_S", ROUNDS_S)
    running = await http2(await backend())
    if follows_drill:
        step = DrillStep("1" * 16, "us-east", 100, changes_dns=True)
        running.proxy.swap(World(running.plan, Status(drill=step)))
        await asyncio.sleep(ROUNDS_S)
    async with Http2Client(running.port) as client:
        await client.reply(client.request())
        running.proxy.swap(World(running.plan, Status(reconnects={WWW: -math.inf})))
        await asyncio.sleep(2 * ROUNDS_S)
        assert bool(client.goaway) == follows_drill


async def test_a_grpc_client_gets_goaway_and_keeps_its_stream(http2, backend):
    may_finish = asyncio.Event()
    running = await http2(await backend(streaming(may_finish)))
    async with Http2Client(running.port) as client:
        headers = [("content-type", "application/grpc")]
        stream = client.request(method="POST", headers=headers, end=False)
        await client.send(stream, b"call")
        await until(lambda: client.replies[stream].body)
        await end_connections(running)
        assert client.goaway
        assert [one.request.server is not None for one in running.proxy.connections] == [True]
        may_finish.set()
