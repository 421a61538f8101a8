"""Slow or unfinished bodies keep no server busy: they are collected first, and one client holds only a part."""

from __future__ import annotations

import asyncio
import contextlib
from dataclasses import replace

import pytest

from gslb.model import Timeouts
from gslb.proxy.upstream_request import COLLECTING
from tests.support.proxy_harness import (
    FAST,
    OK,
    fields_of,
    one_response,
    plan_of,
    pool_of,
    read_body,
    read_head,
    talk,
    until,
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
async def test_unfinished_uploads_take_no_places(head, start, backend):
    server = await backend()
    running = await start(plan_of(pool_of([server], max_connections=10)))
    async with clients(running.port, [head + b"x"] * 110):
        await until(lambda: sum(one.request.phase == COLLECTING for one in running.proxy.connections) == 110)
        assert b" 200 OK" in await talk(running.port, GET)
        assert server.connections == 1
    await until(lambda: not running.proxy.active)
    uploads = running.proxy._shared.uploads
    assert (uploads.bytes, uploads.bytes_of, uploads.held) == (0, {}, {})


async def test_a_client_holds_a_part_of_the_places_and_the_rest_waits(start, backend):
    """Requests that can't be collected: the next one starts when one has ended."""

    async def waits(backend, reader, writer):
        head = await read_head(reader)
        backend.heads.append(head)
        if b"100-continue" in head:
            await read_body(reader, head)
        writer.write(OK)

    server = await backend(waits)
    options = {"timeouts": Timeouts(first_byte_s=3.0), "trusted_proxies": ("127.0.0.1",)}
    running = await start(plan_of(pool_of([server], max_connections=10), **options))
    request = b"POST / HTTP/1.1\r\nHost: a\r\nX-Forwarded-For: %b\r\nExpect: 100-continue\r\nContent-Length: 2\r\n\r\n"
    async with clients(running.port, [request % b"192.0.2.1"] * 8) as opened:
        await until(lambda: len(server.heads) == 5)
        async with clients(running.port, [request % b"192.0.2.2"]) as other:
            await until(lambda: len(server.heads) == 6)
            other[0][1].write(b"ok")
            assert (await one_response(other[0][0]))[0] == 200
        assert [fields_of(head)["x-forwarded-for"][:9] for head in server.heads].count("192.0.2.1") == 5
        holding = [one for one in running.proxy.connections if one.request.server is not None]
        assert len(holding) == 5
        for _, writer in opened:
            writer.write(b"ok")
        answers = await asyncio.gather(*(one_response(reader) for reader, _ in opened))
        assert [status for status, _, _ in answers] == [200] * 8


async def test_who_waits_too_long_gets_503(start, backend, caplog):
    async def silent(backend, reader, writer):
        await reader.read()

    server = await backend(silent)
    running = await start(plan_of(pool_of([server], max_connections=2), timeouts=Timeouts(first_byte_s=1.0)))
    request = (POST % 5).replace(b"Host", b"Expect: 100-continue\r\nHost")
    async with clients(running.port, [request]):
        await until(lambda: any(one.request.server for one in running.proxy.connections))
        async with clients(running.port, [request]) as opened:
            status, fields, _ = await one_response(opened[0][0])
    assert (status, fields["x-gslb-error"], fields["retry-after"]) == (503, "too_many_uploads", "1")
    assert "trusted_proxies" in caplog.text


async def test_tunnels_count_too(start, backend):
    async def switch(backend, reader, writer):
        await read_head(reader)
        writer.write(b"HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n")
        await reader.read()

    running = await start(plan_of(pool_of([await backend(switch)], max_connections=4)))
    request = b"GET / HTTP/1.1\r\nHost: a\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n"
    async with clients(running.port, [request] * 2) as opened:
        for reader, _ in opened:
            assert (await one_response(reader))[0] == 101
        async with clients(running.port, [request]) as third:
            answer = asyncio.ensure_future(one_response(third[0][0]))
            await until(lambda: any(one.request.phase == COLLECTING for one in running.proxy.connections))
            opened[0][1].close()
            assert (await answer)[0] == 101


@pytest.mark.parametrize("framing", ["length", "chunked"])
async def test_a_body_in_parts_arrives_whole_and_can_be_sent_again(framing, start, backend):
    """A server dies with a PUT: another one gets it, although its body came later than its head."""

    async def dies(backend, reader, writer):
        backend.heads.append(await read_head(reader))

    dying, server = await backend(dies), await backend()
    running = await start(plan_of(pool_of([dying, server])))
    head = (POST % 10 if framing == "length" else CHUNKED).replace(b"POST", b"PUT")
    parts = [b"01234", b"56789"] if framing == "length" else [b"5\r\n01", b"234\r\n5\r\n56789\r\n0\r", b"\n\r\n"]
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


async def test_a_stream_reaches_the_server_before_its_end(start, backend):
    server = await backend()
    running = await start(plan_of(pool_of([server])))
    async with clients(running.port, [CHUNKED + b"5\r\nhello\r\n"]) as [(reader, writer)]:
        await until(lambda: server.connections == 1)
        writer.write(b"0\r\n\r\n")
        assert (await one_response(reader))[0] == 200
    assert server.bodies == [b"hello"]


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
