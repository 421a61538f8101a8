"""What a client does must never count against a server."""

import asyncio
import contextlib
import socket
import struct
from collections import Counter
from dataclasses import replace
from operator import itemgetter

import pytest

from gslb.balancer.algorithms.peak_ewma import PeakEwma, PeakEwmaPicker
from gslb.model import BreakerRule, Buffers, Timeouts
from tests.support.clocks.async_wait import until
from tests.support.measuring.counters import server_stats
from tests.support.proxy.proxy_harness import OK, one_response, plan_of, pool_of, read_head

pytestmark = [pytest.mark.quick_clock, pytest.mark.slow]

GET = b"GET / HTTP/1.1\r\nHost: a\r\n\r\n"
POST = b"POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 3000000\r\n\r\n"
CHUNKED = b"POST / HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n"
EXPECT = POST.replace(b"Host", b"Expect: 100-continue\r\nHost")
UPGRADE = GET[:-2] + b"Connection: Upgrade\r\nUpgrade: websocket\r\n\r\n"
LARGE_HEAD = GET[:-2] + b"Cookie: a=%b\r\n\r\n" % (b"x" * 5_000)
UNKNOWN = GET.replace(b"GET", b"BREW")
TIMEOUTS = Timeouts(first_byte_s=2.5, idle_s=1.0, total_s=3.0)


# Servers


async def waits(reader, writer):
    """Reads all, and never answers."""
    while await reader.read(65_536):
        pass


async def closes(reader, writer):
    """As uWSGI does with a head that is too large, and others with a body."""


async def loses_patience(reader, writer):
    """As a worker of gunicorn that is killed after its timeout."""
    with contextlib.suppress(TimeoutError):
        await asyncio.wait_for(waits(reader, writer), 0.5)


async def refuses(reader, writer):
    """Reads no more, so that its system resets the connection."""
    writer.write(
        b"HTTP/1.1 413 Content Too Large\r\nContent-Length: 2\r\nConnection: close\r\n\r\nno"
    )


async def sends_much(reader, writer):
    writer.write(b"HTTP/1.1 200 OK\r\nContent-Length: 50000000\r\n\r\n")
    for _ in range(200):  # in parts: one large write would stop the proxy, which shares this thread
        if writer.is_closing():
            return
        writer.write(bytes(100_000))
        await writer.drain()
    await waits(reader, writer)


async def gives_up(reader, writer):
    """Sends much, and resets the connection when the client has stopped it."""
    sending = asyncio.ensure_future(sends_much(reader, writer))
    await until(lambda: writer.is_held_up() or sending.done())
    await asyncio.wait([sending], timeout=0.5)
    writer.transport.abort()
    with contextlib.suppress(ConnectionError):
        await sending


async def is_quiet(reader, writer):
    """A stream of events, and nothing happens."""
    writer.write(
        b"HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\nTransfer-Encoding: chunked\r\n\r\n"
    )
    await waits(reader, writer)


async def switches(reader, writer):
    writer.write(
        b"HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n"
    )
    await waits(reader, writer)


def answers(status):
    async def answer(reader, writer):
        writer.write(OK.replace(b"200 OK", status + b"\r\nConnection: close"))

    return answer


# Clients


async def stays(reader, writer):
    """Reads until the proxy closes, or has answered."""
    with contextlib.suppress(ConnectionError):
        while (data := await reader.read(1_000_000)) and not data.endswith((b"ok", b"no", b"}\n")):
            pass


async def leaves(reader, writer):
    writer.close()


async def resets(reader, writer):
    linger = struct.pack("ii", 1, 0)
    writer.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, linger)
    writer.transport.abort()


async def reads_late(reader, writer):
    """Only after the server has given up."""
    writer.transport.pause_reading()
    await until(writer.server_is_gone)
    writer.transport.resume_reading()
    await stays(reader, writer)


async def reads_nothing(reader, writer):
    writer.transport.pause_reading()


async def drips(reader, writer):
    """Takes most of the time for a request that is small."""
    answer = asyncio.ensure_future(stays(reader, writer))
    for _ in range(14):
        writer.write(b"1\r\nx\r\n")
        await asyncio.sleep(0.1)
    writer.write(b"0\r\n\r\n")
    await answer


async def breaks_a_chunk(reader, writer):
    writer.write(b"x\r\n")
    await stays(reader, writer)


CASES = [
    ("leaves while it waits", waits, GET, leaves),
    ("resets while it waits", waits, GET, resets),
    ("leaves within the response", sends_much, GET, leaves),
    ("resets within the response", sends_much, GET, resets),
    ("reads slowly, and the server gives up", gives_up, GET, reads_late),
    ("reads nothing", gives_up, GET, reads_nothing),
    ("asks for a stream without events", is_quiet, GET, stays),
    ("uploads too much, which is refused", refuses, POST + bytes(3_000_000), stays),
    ("uploads too much, and the server closes", closes, POST + bytes(3_000_000), stays),
    ("leaves within its upload", waits, POST + bytes(300_000), leaves),
    ("resets within its upload", waits, POST + bytes(300_000), resets),
    ("does not go on with its upload", waits, POST + bytes(300_000), stays),
    ("uploads too slowly for the server", loses_patience, POST + bytes(300_000), stays),
    ("uploads so slowly that no time is left", waits, CHUNKED, drips),
    ("expects 100, and sends nothing", waits, EXPECT, stays),
    ("expects 100, and is refused", refuses, EXPECT, stays),
    ("expects 100, and the server closes", closes, EXPECT, stays),
    ("sends a bad chunk", waits, CHUNKED + b"1\r\nx\r\n", breaks_a_chunk),
    ("sends too large a head", closes, LARGE_HEAD, stays),
    ("sends too large a body", closes, POST.replace(b"3000000", b"30000") + bytes(30_000), stays),
    ("sends an unknown method", answers(b"501 Not Implemented"), UNKNOWN, stays),
    ("asks too often", answers(b"429 Too Many Requests"), GET, stays),
    ("sends nonsense after its request", waits, GET + b"\0" * 100, leaves),
    ("leaves a WebSocket", switches, UPGRADE, leaves),
    ("resets a WebSocket", switches, UPGRADE, resets),
]
FAILURES = [
    ("the server closes", closes, GET, stays),
    ("the server never answers", waits, GET, stays),
    ("the server has an error", answers(b"500 Internal Server Error"), GET, stays),
]


async def failures_of(server, request, client, start, backend, buffer):
    """What is counted for the server after two such clients."""

    async def handler(backend, reader, writer):
        backend.heads.append(await read_head(reader))
        writer.is_held_up = lambda: any(
            connection.write_paused for connection in running.proxy.connections
        )
        await server(reader, writer)

    behind = await backend(handler)
    rule = BreakerRule(failures=100)
    pool = replace(pool_of([behind], attempts=1), breaker=rule, buffer=buffer)
    # Without a disk, the server notices what the client of a large body does.
    buffers = Buffers(body_bytes=65_536, file_bytes=0)
    running = await start(plan_of(pool, timeouts=TIMEOUTS, buffers=buffers))
    outcomes = []
    running.proxy.reporter.report = outcomes.extend
    for count in (1, 2):
        reader, writer = await asyncio.open_connection("127.0.0.1", running.port)
        writer.server_is_gone = lambda: not behind.writers
        writer.write(request)
        if not (buffer and request.startswith(CHUNKED)):  # that small body is awaited first
            await until(lambda count=count: len(behind.heads) == count)
        await client(reader, writer)
        await until(
            lambda: all(
                connection.request.server is None for connection in running.proxy.connections
            )
        )
        writer.transport.abort()
        await until(lambda: not running.proxy.active)
    running.proxy.reporter._report()
    counted = Counter()
    for outcome in outcomes:
        counted.update({outcome.pool: outcome.failures})
    return +counted, server_stats(running.counters, "web/web-1").lost


@pytest.mark.parametrize("buffer", [True, False], ids=["buffered", "streamed"])
@pytest.mark.parametrize("case", CASES, ids=itemgetter(0))
async def test_no_failure_is_counted_if_a_client(case, buffer, start, backend):
    # the proxy answers it, and the server gets the request with the body
    if buffer and case[2] is EXPECT:
        case = (*case[:2], EXPECT + bytes(300_000), case[3])
    assert await failures_of(*case[1:], start, backend, buffer) == (Counter(), 0)


@pytest.mark.parametrize("case", FAILURES, ids=itemgetter(0))
async def test_failures_are_counted_if(case, start, backend):
    counted, _ = await failures_of(*case[1:], start, backend, True)
    assert counted == {"web": 2}


async def test_slow_client_is_not_measured_as_server_latency(start, backend, monkeypatch):
    """It would keep requests from this server (`peak_ewma`)."""
    size = 20_000_000
    measured = []
    monkeypatch.setattr(PeakEwmaPicker, "observe", lambda *_: measured.append("server"))
    server = await backend(
        reply=b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n" % size + bytes(size)
    )
    running = await start(plan_of(replace(pool_of([server]), algorithm=PeakEwma())))
    reader, writer = await asyncio.open_connection("127.0.0.1", running.port)
    writer.transport.pause_reading()
    writer.write(GET)
    await until(lambda: any(connection.write_paused for connection in running.proxy.connections))
    writer.transport.resume_reading()
    assert len((await one_response(reader))[2]) == size
    assert measured == []
    server.reply = OK
    writer.write(GET)
    assert (await one_response(reader))[0] == 200
    assert measured == ["server"]
    writer.close()
