"""What real clients send and RFC 9112 doesn't forbid to accept: empty lines, odd queries, an empty port."""

import asyncio
import subprocess

import pytest

from gslb.model import Condition, Redirect, Rewrite, Route
from tests.support.proxy.proxy_harness import (
    FAST,
    fields_of,
    one_response,
    parsed,
    plan_of,
    pool_of,
    read_head,
    talk,
)

ODD_QUERIES = [
    b"q=100%",
    b"q=%zz&r=%u20AC",
    b"q=%00",
    "q=Zürich".encode(),
    b"q=\xff\xfe",
    b"a=b?c=d",
]


def get(target: bytes, host: bytes = b"a") -> bytes:
    return b"GET " + target + b" HTTP/1.1\r\nHost: " + host + b"\r\nConnection: close\r\n\r\n"


async def test_odd_queries_are_forwarded_as_they_came(start, backend):
    server = await backend()
    running = await start(plan_of(pool_of([server])))
    reader, writer = await asyncio.open_connection("127.0.0.1", running.port)
    for query in ODD_QUERIES:
        target = b"/x?" + query
        writer.write(b"GET " + target + b" HTTP/1.1\r\nHost: a\r\n\r\n")  # plain, and the long way
        assert (await one_response(reader))[0] == 200
        assert parsed(await talk(running.port, get(target))).status == 200
        assert [head.split(b" ")[1] for head in server.heads[-2:]] == [target, target]
    writer.close()
    for target in (b"/100%", "/Zürich".encode(), b"/x?a#b", b"/x?a\x7f"):
        assert parsed(await talk(running.port, get(target))).status == 400


async def test_rules_take_odd_queries(start, backend):
    """Rewrites, redirects and conditions see the bytes as they are."""
    server = await backend()
    routes = (
        Route("web", path="/old/*", rewrite=Rewrite(prefix="/new")),
        Route("", path="/moved", action=Redirect("https://b.example{path}?{query}")),
        Route("web", conditions=(Condition("query", "q", "exact", "Z\xc3\xbcrich"),)),
    )
    running = await start(plan_of(pool_of([server]), routes=routes))
    query = "?q=Zürich".encode()
    for path in (b"/old/x", b"/any"):
        assert parsed(await talk(running.port, get(path + query))).status == 200
    assert [head.split(b" ")[1] for head in server.heads] == [b"/new/x" + query, b"/any" + query]
    assert b"Location: https://b.example/moved" + query + b"\r\n" in await talk(
        running.port, get(b"/moved" + query)
    )


@pytest.mark.parametrize("conditional", [False, True])
async def test_an_empty_port_is_none(conditional, start, backend):
    routes = (Route("web", hosts=("www.example.com",), methods=("GET",) if conditional else ()),)
    running = await start(plan_of(pool_of([await backend()]), routes=routes))
    for host, status in (
        (b"www.example.com:", 200),
        (b"WWW.example.com.:", 200),
        (b"example.com:", 404),
    ):
        assert parsed(await talk(running.port, get(b"/", host))).status == status


async def test_empty_lines_are_ignored_but_buy_no_time(start, backend):
    server = await backend()
    running = await start(plan_of(pool_of([server]), timeouts=FAST))
    assert parsed(await talk(running.port, b"\r\n\r\n" + get(b"/"))).status == 200
    for lines in ((b"\r\n",), (b"\r", b"\n")):
        reader, writer = await asyncio.open_connection("127.0.0.1", running.port)
        end = asyncio.ensure_future(reader.read())
        async with asyncio.timeout(60):
            while not end.done():
                for line in lines:
                    if not writer.is_closing():
                        writer.write(line)
                    await asyncio.sleep(0.02)
        writer.close()
        if not isinstance(end.exception(), ConnectionResetError):  # a line came after the end
            assert end.result() == b"" or parsed(end.result()).status == 408


async def test_a_connection_that_got_an_empty_line_is_idle(start, backend):
    """Some clients send an empty line after a body (RFC 9112 §2.2)."""
    running = await start(plan_of(pool_of([await backend()]), timeouts=FAST))
    reader, writer = await asyncio.open_connection("127.0.0.1", running.port)
    writer.write(b"POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 2\r\n\r\nab\r\n")
    assert (await one_response(reader))[0] == 200
    assert await asyncio.wait_for(reader.read(), 60) == b""  # no 408
    writer.close()


async def test_a_426_names_the_protocols(start, backend):
    async def requires(backend, reader, writer):
        while True:
            await read_head(reader)
            writer.write(
                b"HTTP/1.1 426 Upgrade Required\r\nUpgrade: HTTP/3.0, TLS/1.3\r\nConnection: Upgrade\r\n"
                b"Content-Length: 0\r\n\r\n"
            )

    running = await start(plan_of(pool_of([await backend(requires)])))
    reader, writer = await asyncio.open_connection("127.0.0.1", running.port)
    for closing, connection in ((b"", "Upgrade"), (b"Connection: close\r\n", "close, Upgrade")):
        writer.write(b"GET / HTTP/1.1\r\nHost: a\r\n" + closing + b"\r\n")
        head = fields_of(await read_head(reader))
        assert (head["upgrade"], head["connection"]) == ("HTTP/3.0, TLS/1.3", connection)
    writer.close()


@pytest.mark.needs("curl")
async def test_curl_sends_raw_queries_through(start, backend):
    server = await backend()
    running = await start(plan_of(pool_of([server])))
    url = f"http://127.0.0.1:{running.port}/suche?ort=Zürich&rabatt=10%"
    done = await asyncio.to_thread(
        subprocess.run, ["curl", "-sS", "--max-time", "5", url], capture_output=True
    )
    assert done.stdout == b"ok", done.stderr
    assert server.heads[0].startswith("GET /suche?ort=Zürich&rabatt=10% ".encode())
