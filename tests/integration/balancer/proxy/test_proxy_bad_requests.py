"""Invalid requests: each has the rule that it breaks and the answer; none reaches the backend."""

import asyncio
import contextlib
import re
from dataclasses import replace

import pytest

from tests.integration.balancer.proxy.malformed.allowed import ALLOWED, BODIES
from tests.integration.balancer.proxy.malformed.builders import CHUNKED, get, post
from tests.integration.balancer.proxy.malformed.chunks import CHUNKS
from tests.integration.balancer.proxy.malformed.framing import FRAMING
from tests.integration.balancer.proxy.malformed.heads import HOSTS, LIMITS, LINES, REQUEST_LINES
from tests.integration.balancer.proxy.malformed.responses import BAD_HEADS, TRUNCATED
from tests.support.clocks.async_wait import until
from tests.support.proxy.proxy_harness import FAST, one_response, parsed, plan_of, pool_of, talk

pytestmark = pytest.mark.quick_clock

REFUSED = {**FRAMING, **LINES, **HOSTS, **REQUEST_LINES, **LIMITS, **CHUNKS}


async def in_pieces(port: int, request: bytes) -> bytes:
    """Sends a request byte by byte; returns the reply."""
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    with contextlib.closing(writer):
        with contextlib.suppress(ConnectionError):
            for byte in request:
                writer.write(bytes((byte,)))
                await asyncio.sleep(0)
        return await asyncio.wait_for(reader.read(), 60)


@pytest.mark.parametrize("name", REFUSED)
async def test_a_refused_request_is_answered_and_not_forwarded(name, start, backend):
    request, status, reason, _source = REFUSED[name]
    server = await backend()
    running = await start(plan_of(pool_of([server])))
    reply = await talk(running.port, request + get(b"X-Smuggled: 1\r\n"))
    response = parsed(reply, "GET")
    assert (response.status, response.getheader("X-Gslb-Error")) == (status, reason)
    assert response.getheader("Connection") == "close"
    assert response.getheader("Content-Type") == "application/json"
    assert reply.count(b"\r\nDate: ") == 1  # what follows it is not read as a request
    assert server.connections == 0
    assert server.heads == []
    assert running.count("gslb_http_refused_total", code=str(status)) == 1
    if len(request) < 2_000:  # the same status byte by byte; then the server may get a part of it
        assert parsed(await in_pieces(running.port, request)).status == status
        assert server.bodies == []


async def test_an_invalid_chunk_after_valid_ones_aborts_the_request(start, backend):
    server = await backend()
    running = await start(plan_of(replace(pool_of([server]), buffer=False)))
    reader, writer = await asyncio.open_connection("127.0.0.1", running.port)
    writer.write(post(CHUNKED, b"5\r\nhello\r\n"))
    await until(lambda: server.heads != [])
    writer.write(b"zz\r\nhello\r\n0\r\n\r\n" + get())
    status, fields, _ = await one_response(reader)
    assert (status, fields["x-gslb-error"]) == (400, "bad_chunk")
    assert await reader.read() == b""
    writer.close()
    await until(lambda: not server.writers)
    assert (len(server.heads), server.bodies) == (1, [])


async def test_a_slow_head_is_408_and_an_idle_connection_just_closes(start, backend):
    server = await backend()
    running = await start(plan_of(pool_of([server]), timeouts=FAST))
    slow, idle = await asyncio.gather(
        talk(running.port, b"GET / HTTP/1.1\r\nHost: a"), talk(running.port, b"")
    )
    assert parsed(slow).status == 408
    assert parsed(slow).getheader("X-Gslb-Error") == "request_timeout"
    assert idle == b""


async def test_a_slow_body_is_408(start, backend):
    server = await backend()
    running = await start(plan_of(pool_of([server]), timeouts=FAST))
    reply = await talk(running.port, post(b"Content-Length: 10\r\n", b"hello"))
    assert parsed(reply).status == 408
    assert server.bodies == []


async def test_a_slow_head_does_not_extend_its_deadline(start, backend):
    running = await start(plan_of(pool_of([await backend()]), timeouts=FAST))
    reader, writer = await asyncio.open_connection("127.0.0.1", running.port)
    writer.write(b"GET / HTTP/1.1\r\n")

    async def drip() -> None:
        while True:
            writer.write(b"X: a\r\n")
            await asyncio.sleep(0.05)

    dripping = asyncio.create_task(drip())
    try:
        status, _, _ = await one_response(reader)
        assert status == 408
    finally:
        dripping.cancel()
        writer.close()


@pytest.mark.parametrize("name", ALLOWED)
async def test_a_request_that_is_just_valid_is_served(name, start, backend):
    request, line = ALLOWED[name]
    server = await backend()
    running = await start(plan_of(pool_of([server])))
    reader, writer = await asyncio.open_connection("127.0.0.1", running.port)
    writer.write(request)
    status, _, body = await one_response(reader)
    if status == 100:
        status, _, body = await one_response(reader)
    writer.close()
    assert (status, body) == (200, b"ok")
    assert server.heads[0].decode("latin-1").split("\r\n")[0] == line
    assert server.bodies == [BODIES.get(name, b"")]
    assert b"h2c" not in server.heads[0]
    assert b"HTTP2" not in server.heads[0]
    if b"other.example" in request:
        expected = (
            b"Host: other.example:81\r\n" if b":81" in request else b"Host: other.example\r\n"
        )
        assert expected in server.heads[0]
        assert server.heads[0].count(b"\nHost:") == 1


def test_the_suite_is_as_large_as_it_says():
    """Rows differ in rule or position, and no two tables use one name; each names its source."""
    refused = (FRAMING, LINES, HOSTS, REQUEST_LINES, LIMITS, CHUNKS)
    assert len(REFUSED) == sum(map(len, refused))
    assert len(REFUSED) + len(BAD_HEADS) + len(TRUNCATED) >= 330
    sources = [row[-1] for row in (*REFUSED.values(), *BAD_HEADS.values(), *TRUNCATED.values())]
    assert [source for source in sources if not re.search(r"\d{4} §\d|smuggling", source)] == []


async def test_an_invalid_chunk_after_the_response_has_begun_aborts_both_sides(start, backend):
    async def answer_early(_server, reader, writer):
        await reader.readuntil(b"first\r\n")
        writer.write(b"HTTP/1.1 200 OK\r\nContent-Length: 1000\r\n\r\nbegun")
        await reader.read()

    server = await backend(answer_early)
    running = await start(plan_of(replace(pool_of([server]), buffer=False)))
    reader, writer = await asyncio.open_connection("127.0.0.1", running.port)
    writer.write(b"PUT / HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n")
    writer.write(b"5\r\nfirst\r\n")
    await reader.readuntil(b"begun")
    writer.write(b"no size\r\n")
    with contextlib.suppress(ConnectionResetError):
        assert await asyncio.wait_for(reader.read(), 600) == b"", "no 400 within the body"
    await until(lambda: not server.writers)
    writer.close()
