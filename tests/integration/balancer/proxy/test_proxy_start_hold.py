"""A worker holds requests after a cold start, and times that wait itself."""

import asyncio
from dataclasses import replace

import pytest

from gslb.balancer.proxy.connection import Connection
from gslb.model import StartWait, Status, World
from tests.support.clocks.async_wait import until
from tests.support.http.http2_client import Http2Client
from tests.support.proxy.proxy_harness import FAST, one_response, parsed, plan_of, pool_of, talk

GET = b"GET /a HTTP/1.1\r\nHost: a\r\n\r\n"
LAST = b"GET /a HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n"
PROBE = b"GET /.well-known/gslb HTTP/1.1\r\nHost: a\r\n\r\n"


def follow(running, plan, for_s, generation=None):
    wait = StartWait(asyncio.get_running_loop().time() + for_s, generation)
    world = World(plan, Status(start_wait=wait))
    running.proxy.swap(world)
    running.proxy.runtime.start_hold.follow(world)


async def is_held(running, count=1):
    await until(lambda: len(running.proxy.runtime.start_hold._held) == count)


@pytest.mark.parametrize("parts", [[GET], [GET[:9], GET[9:]], [PROBE + GET]])
async def test_a_held_request_gets_the_routes_of_the_new_plan(start, backend, parts):
    old, new = await backend(), await backend()
    running = await start(plan_of(pool_of([old])))
    follow(running, running.plan, 600)
    reader, writer = await asyncio.open_connection("127.0.0.1", running.port)
    for part in parts:
        writer.write(part)
        await until(lambda: any(one.phase for one in running.proxy.connections))
    if parts[0].startswith(PROBE):
        assert (await one_response(reader))[0] == 200
    await is_held(running)

    follow(running, running.plan, 600, generation=2)  # the Status has overtaken its Plan
    assert running.proxy.runtime.start_hold.is_active
    follow(running, plan_of(pool_of([new]), generation=2), 600, generation=2)
    assert (await one_response(reader))[0] == 200
    assert (len(old.heads), len(new.heads)) == (0, 1)
    assert {type(one) for one in running.proxy.connections} == {Connection}
    writer.close()


async def test_the_wait_ends_without_control_and_counts_against_no_timeout(start, backend):
    server = await backend()
    running = await start(plan_of(pool_of([server]), timeouts=replace(FAST, total_s=0.5)))
    loop = asyncio.get_running_loop()
    began = loop.time()
    follow(running, running.plan, 1)
    upload = b"POST /a HTTP/1.1\r\nHost: a\r\nContent-Length: 300000\r\nConnection: close\r\n\r\n"
    responses = await asyncio.gather(
        talk(running.port, LAST), talk(running.port, upload + bytes(300_000))
    )
    assert [parsed(one).status for one in responses] == [200, 200]
    assert sorted(map(len, server.bodies)) == [0, 300_000]
    assert loop.time() - began >= 0.99


async def test_the_check_of_a_service_does_not_wait(start, backend):
    running = await start(plan_of(pool_of([await backend()])))
    running.proxy.runtime.clients.probe_tokens = (b"gslb-token",)
    follow(running, running.plan, 600)
    check = LAST.replace(b"Host:", b"X-Gslb-Probe: gslb-token\r\nHost:")
    assert parsed(await talk(running.port, check)).status == 200


async def test_each_stream_of_http_2_is_held(http2, backend):
    old, new = await backend(), await backend()
    running = await http2(old)
    follow(running, running.plan, 600)
    async with Http2Client(running.port) as client:
        streams = [client.request(), client.request(method="POST", end=False)]
        await client.send(streams[1], b"body")
        await is_held(running, 2)
        follow(running, plan_of(pool_of([new]), generation=2), 600, generation=2)
        assert [(await client.reply(one)).status for one in streams] == [200, 200]
    assert (old.heads, sorted(new.bodies)) == ([], [b"", b"body"])
