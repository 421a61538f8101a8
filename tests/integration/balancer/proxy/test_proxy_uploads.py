"""Slow or unfinished bodies keep no server busy: they are buffered first, or streamed."""

import asyncio
import contextlib
import os
import random
from dataclasses import replace

import pytest

from gslb.balancer.proxy.phases import COLLECTING
from gslb.model import Buffers, Route, Timeouts
from tests.support.clocks.async_wait import until
from tests.support.proxy.proxy_harness import (
    FAST,
    OK,
    fields_of,
    one_response,
    plan_of,
    pool_of,
    read_head,
    talk,
)

pytestmark = pytest.mark.quick_clock

GET = b"GET / HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n"
POST = b"POST / HTTP/1.1\r\nHost: a\r\nContent-Length: %d\r\n\r\n"
CHUNKED = b"POST / HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n"


@contextlib.asynccontextmanager
async def clients(port: int, requests: list[bytes]):
    """One connection for each request, which is sent as it is."""
    opened = [await asyncio.open_connection("127.0.0.1", port) for _ in requests]
    for (_, writer), request in zip(opened, requests, strict=True):
        writer.write(request)
    yield opened
    for _, writer in opened:
        writer.close()


@pytest.mark.parametrize("head", [POST % 20, POST % 10_000_000, CHUNKED + b"5\r\n"])
async def test_unfinished_uploads_take_no_slots(head, start, backend):
    server = await backend()
    running = await start(plan_of(pool_of([server], max_connections=10)))
    async with clients(running.port, [head + b"x"] * 110):
        await until(
            lambda: (
                sum(
                    connection.request.phase == COLLECTING
                    for connection in running.proxy.connections
                )
                == 110
            )
        )
        assert b" 200 OK" in await talk(running.port, GET)
        assert server.connections == 1
    await until(lambda: not running.proxy.active)
    assert running.proxy.guard.memory.buffered_bytes == 0


async def test_an_idle_connection_keeps_no_body(start, backend):
    running = await start(plan_of(pool_of([await backend()])))
    async with clients(running.port, [POST % 300_000 + bytes(300_000)]) as [(reader, _)]:
        assert b" 200 OK" in await read_head(reader)
        [connection] = running.proxy.connections
        assert not connection.request.message


@pytest.mark.parametrize(
    ("memory_bytes", "size"), [(0, 300_000), (0, 1_500_000), (4 << 20, 300_000)]
)
async def test_many_parallel_uploads_of_one_client_all_arrive(memory_bytes, size, start, backend):
    """Also if they are too large for memory, or if memory is scarce: no request waits for memory."""
    server = await backend()
    running = await start(plan_of(pool_of([server]), buffers=Buffers(memory_bytes=memory_bytes)))
    # the server in this process is slow; that is another test
    running.proxy.guard.sweep = lambda *_: None
    body = os.urandom(size)
    async with clients(running.port, [POST % size + body] * 40) as opened:
        answers = await asyncio.gather(*(one_response(reader) for reader, _ in opened))
    assert [status for status, _, _ in answers] == [200] * 40
    assert server.bodies == [body] * 40
    await until(lambda: not running.proxy.guard.memory.buffered_bytes)


async def test_small_bodies_go_to_the_disk_before_memory_is_scarce(start, backend):
    server = await backend()
    running = await start(plan_of(pool_of([server]), buffers=Buffers(memory_bytes=8 << 20)))
    running.proxy.guard.sweep = lambda *_: None  # the uploads pause for the test
    async with clients(running.port, [POST % 900_000 + bytes(800_000)] * 5):
        await until(lambda: running.proxy.spools.quota.used_bytes)
    await until(lambda: not running.proxy.spools.quota.used_bytes)


async def test_a_client_that_exhausts_the_memory_gets_no_server(start, backend, caplog):
    server = await backend()
    running = await start(plan_of(pool_of([server]), buffers=Buffers(memory_bytes=4 << 20)))
    async with clients(running.port, [POST % 900_000 + bytes(100_000)] * 45):
        await until(lambda: running.proxy.guard.restricts_clients)
        assert b"client_limited" in await talk(running.port, POST % 900_000)
        assert not server.connections
    assert caplog.records[0].key == "balancer.buffers.memory"


FIELDS = (
    b"Content-Range: x",
    b"Upload-Offset: 0",
    b"X-Accel-Buffering: no",
    b"Content-Type: application/grpc\r\nTE: trailers",
    b"Accept: text/event-stream",
    b"Expect: 100-continue",
    b"Connection: upgrade\r\nUpgrade: websocket",
    b"X-Gslb-Hop: check",
)


@pytest.mark.rule(29)
async def test_no_header_framing_or_timing_gets_a_server_before_the_end(start, backend):
    server = await backend()
    running = await start(plan_of(pool_of([server]), timeouts=Timeouts(idle_s=1e6)))
    rng = random.Random(1)
    heads = []
    for _ in range(100):
        method = rng.choice([b"POST", b"PUT", b"PATCH", b"GET"])
        head = rng.choice([CHUNKED, CHUNKED, POST % 900_000, POST % 2_000_000_000])
        fields = b"".join(field + b"\r\n" for field in rng.sample(FIELDS, rng.randrange(4)))
        heads.append(head.replace(b"POST", method).replace(b"Host", fields + b"Host"))

    async with clients(running.port, heads) as opened:
        for pause_s in (0.0, 0.02, 0.5, 1.6, 5.0):
            for _, writer in rng.sample(opened, 50):
                size = rng.choice([1, 500, 70_000])
                writer.write(b"%x\r\n%b\r\n" % (size, bytes(size)))
            await asyncio.sleep(pause_s)  # on the loop's quick clock
        await until(lambda: running.count("gslb_http_active_requests") == 100)  # a drain waits
        assert not server.connections


async def test_the_proxy_answers_100_continue_itself(start, backend):
    """Many servers never send it."""
    server = await backend()
    running = await start(plan_of(pool_of([server])))
    head = (POST % 5).replace(b"Host", b"Expect: 100-continue\r\nHost")
    async with clients(running.port, [head]) as [(reader, writer)]:
        assert (await one_response(reader))[0] == 100
        assert server.connections == 0
        writer.write(b"hello")
        assert (await one_response(reader))[0] == 200
    assert "expect" not in fields_of(server.heads[0])
    assert server.bodies == [b"hello"]


@pytest.mark.parametrize("parts", [1, 2])
async def test_a_buffered_chunked_body_gets_a_content_length(parts, start, backend):
    server = await backend()
    running = await start(plan_of(pool_of([server])))
    message = CHUNKED + b"5;a=b\r\nhello\r\n1\r\n \r\n05\r\nworld\r\n0\r\n\r\n"
    first = len(message) if parts == 1 else len(CHUNKED) + 9
    async with clients(running.port, [message[:first]]) as [(reader, writer)]:
        await until(
            lambda: any(connection.request.method for connection in running.proxy.connections)
        )
        writer.write(message[first:])
        assert (await one_response(reader))[0] == 200
    fields = fields_of(server.heads[0])
    assert (fields["content-length"], "transfer-encoding" in fields) == ("11", False)
    assert server.bodies == [b"hello world"]


async def test_the_log_names_the_key_if_a_chunked_body_is_too_large_to_be_buffered(
    start, backend, caplog
):
    server = await backend()
    running = await start(
        plan_of(pool_of([server]), buffers=Buffers(body_bytes=1024, file_bytes=0))
    )
    async with clients(running.port, [CHUNKED + b"50000\r\n" + bytes(0x50000)]):
        await until(lambda: server.heads)
    assert [record.key for record in caplog.records] == ["balancer.buffers.file"]


@pytest.mark.parametrize("framing", ["length", "chunked"])
async def test_a_body_in_parts_arrives_whole_and_can_be_sent_again(framing, start, backend):
    """A server dies with a PUT: another one gets it, although its body came later than its head."""

    async def dies(backend, reader, writer):
        backend.heads.append(await read_head(reader))

    dying = await backend(dies)
    server = await backend()
    running = await start(plan_of(pool_of([dying, server])))
    head = (POST % 10 if framing == "length" else CHUNKED).replace(b"POST", b"PUT")
    parts = (
        [b"01234", b"56789"]
        if framing == "length"
        else [b"5\r\n01", b"234\r\n5\r\n56789\r\n0\r", b"\n\r\n"]
    )
    for _ in range(2):
        async with clients(running.port, [head]) as [(reader, writer)]:
            for part in parts:
                await asyncio.sleep(0.02)
                writer.write(part)
            writer.write(GET)  # pipelined
            assert (await one_response(reader))[0] == 200
            assert (await one_response(reader))[0] == 200
    assert server.bodies.count(b"0123456789") == 2
    assert dying.heads


@pytest.mark.parametrize("of_pool", [None, True, False])
async def test_a_route_overrides_the_buffer_of_its_pool(of_pool, start, backend):
    server = await backend()
    plan = plan_of(replace(pool_of([server]), buffer=of_pool))
    routes = Route("web", path="/live", buffer=False), Route("web", buffer=True)
    running = await start(replace(plan, balancer=replace(plan.balancer, routes=routes)))
    begun = CHUNKED + b"5\r\nhello\r\n"
    async with clients(running.port, [begun, begun.replace(b"/", b"/live", 1)]) as opened:
        await until(lambda: server.heads)
        for reader, writer in opened:
            writer.write(b"0\r\n\r\n")
            assert (await one_response(reader))[0] == 200
    lengths = [(head.split()[1], fields_of(head).get("content-length")) for head in server.heads]
    assert lengths == [(b"/live", None), (b"/", "5")]


async def test_a_pool_without_buffer_gets_the_head_at_once(start, backend):
    async def eager(backend, reader, writer):
        await read_head(reader)
        writer.write(OK)

    running = await start(plan_of(replace(pool_of([await backend(eager)]), buffer=False)))
    async with clients(running.port, [POST % 5]) as [(reader, _)]:
        status, fields, _ = await one_response(reader)
    assert (status, fields["connection"]) == (200, "close")


@pytest.mark.parametrize("head", [POST % 5 + b"hel", CHUNKED + b"5\r\nhel"])
async def test_a_body_that_does_not_go_on_is_late(head, start, backend):
    server = await backend()
    running = await start(plan_of(pool_of([server]), timeouts=FAST))
    began = asyncio.get_running_loop().time()
    async with clients(running.port, [head]) as [(reader, _)]:
        status, fields, _ = await one_response(reader)
    assert (status, fields["x-gslb-error"]) == (408, "request_timeout")
    assert asyncio.get_running_loop().time() - began < 4
    assert running.proxy.pools["web"].state.usable
