"""Repeated heads on one connection take the hot path, with the same result as on a new connection."""

import asyncio
import re

import pytest

from tests.support.proxy.proxy_harness import one_response, plan_of, pool_of, read_head, talk

FIELDS = b"\r\nHost: a.example\r\nAccept: */*\r\nUser-Agent: x\r\n\r\n"
OTHER = FIELDS.replace(b"a.example", b"b.example")
ID = re.compile(rb"X-Request-Id: \S+")


async def forwarded(running, server, connections):
    """What the server got of these requests, one after another on each connection."""
    server.heads.clear()
    for requests in connections:
        reader, writer = await asyncio.open_connection("127.0.0.1", running.port)
        for request in requests:
            writer.write(request)
            assert (await one_response(reader))[0] == 200
        writer.close()
    return list(server.heads)


async def test_repeated_fields_are_forwarded_as_on_a_fresh_connection(start, backend):
    requests = [
        b"GET /1 HTTP/1.1" + FIELDS,
        b"GET /2?q HTTP/1.1" + FIELDS,
        b"DELETE /3 HTTP/1.1" + FIELDS,
        b"GET /4 HTTP/1.1" + OTHER,
        b"GET /5 HTTP/1.1" + OTHER,
        b"POST /6 HTTP/1.1" + FIELDS[:-2] + b"Content-Length: 2\r\n\r\nhi",
        b"GET /7 HTTP/1.1" + FIELDS,
        b"GET /8 HTTP/1.1" + FIELDS,
        b"GET /9 HTTP/1.1" + FIELDS[:-2] + b"Connection: Upgrade\r\nUpgrade: x\r\n\r\n",
        b"GET /10 HTTP/1.1" + FIELDS,
    ]
    server = await backend()
    running = await start(plan_of(pool_of([server])))
    alone = await forwarded(running, server, [[request] for request in requests])
    together = await forwarded(running, server, [requests])
    assert [ID.sub(b"", head) for head in together] == [ID.sub(b"", head) for head in alone]
    assert len({ID.search(head)[0] for head in together}) == len(requests)


@pytest.mark.parametrize(
    ("line", "status"),
    [
        (b"GET /a b HTTP/1.1", b"400"),
        (b"GET /\r\nX: y HTTP/1.1", b"400"),
        (b"get / HTTP/1.1", b"501"),
        (b"GET / HTTP/1.1\r\nX y: z", b"400"),
        (b"GET / HTTP/1.1\r\nHost: c.example", b"400"),
        (b"GET /" + b"a" * 9000 + b" HTTP/1.1", b"414"),
        (b"GET / HTTP/2.0", b"505"),
    ],
)
async def test_a_bad_first_line_before_repeated_fields_is_refused(start, backend, line, status):
    server = await backend()
    running = await start(plan_of(pool_of([server])))
    alone = await talk(running.port, line + FIELDS)
    reader, writer = await asyncio.open_connection("127.0.0.1", running.port)
    for _ in range(2):
        writer.write(b"GET / HTTP/1.1" + FIELDS)
        assert (await one_response(reader))[0] == 200
    writer.write(line + FIELDS)
    assert (await reader.read()).split(b" ", 2)[1] == alone.split(b" ", 2)[1] == status
    writer.close()
    assert len(server.heads) == 2


async def test_responses_whose_heads_repeat_and_change(start, backend):
    bodies = [b"one", b"two", b"three", b"four!", b"", b"", b"one"]

    async def serve(backend, reader, writer):
        for body in bodies:
            await read_head(reader)
            head = b"HTTP/1.1 200 OK\r\nDate: x\r\nContent-Length: %d\r\n\r\n" % len(body)
            writer.write(head + body[:1])
            await asyncio.sleep(0)
            writer.write(body[1:])

    running = await start(plan_of(pool_of([await backend(serve)])))
    reader, writer = await asyncio.open_connection("127.0.0.1", running.port)
    for body in bodies:
        writer.write(b"GET / HTTP/1.1" + FIELDS)
        assert (await one_response(reader))[2] == body
    writer.close()
