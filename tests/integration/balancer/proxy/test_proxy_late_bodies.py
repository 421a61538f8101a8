"""A request whose body is late is its client's failure, never its server's."""

import asyncio
import contextlib
from dataclasses import replace

import pytest

from gslb.model import BreakerRule, Retries, Timeouts
from tests.support.clocks.async_wait import until
from tests.support.measuring.counters import server_stats
from tests.support.proxy.proxy_harness import (
    OK,
    one_response,
    parsed,
    plan_of,
    pool_of,
    read_head,
    talk,
)

pytestmark = pytest.mark.quick_clock

HEAD = b"POST / HTTP/1.1\r\nHost: a\r\nContent-Length: %d\r\n\r\n"
CLOSING = HEAD.replace(b"Host: a", b"Host: a\r\nConnection: close")


async def drip(port: int, pieces: int, pause_s: float = 0.1) -> tuple[int, str]:
    """Sends a body of 20 bytes one by one, but only so many; returns the status and the error's code."""
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    writer.write(HEAD % 20)
    answer = asyncio.ensure_future(one_response(reader))
    for _ in range(pieces):
        if answer.done():
            break
        writer.write(b"x")
        await asyncio.sleep(pause_s)
    status, fields, _ = await answer
    writer.close()
    return status, fields.get("x-gslb-error", "")


async def waits_for_the_body(backend, reader, writer):
    """A server that would answer at once, if the body were whole."""
    await read_head(reader)
    await reader.readexactly(20)
    writer.write(OK)


async def answers_late(backend, reader, writer):
    await read_head(reader)
    await reader.read()


async def loses_patience(backend, reader, writer):
    """As gunicorn's workers do: it closes the connection when a body takes too long."""
    await read_head(reader)
    with contextlib.suppress(TimeoutError):
        await asyncio.wait_for(reader.readexactly(20), 1.5)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("handler", "pieces"), [(waits_for_the_body, 100), (answers_late, 20), (loses_patience, 3)]
)
@pytest.mark.parametrize("buffer", [True, False])
async def test_dripping_clients_open_no_breaker(handler, pieces, buffer, start, backend):
    server = await backend(handler)
    pool = replace(pool_of([server]), breaker=BreakerRule(failures=3), buffer=buffer)
    pause_s = 0.2 if handler is not answers_late else 0.075  # complete after 1.5 of 2 seconds
    running = await start(plan_of(pool, timeouts=Timeouts(total_s=2.0)))
    answers = await asyncio.gather(*(drip(running.port, pieces, pause_s) for _ in range(4)))
    assert answers == [(408, "request_timeout")] * 4
    assert server_stats(running.counters, "web/web-1").lost == 0
    assert running.count("gslb_http_refused_total", code="408") == 4
    assert running.proxy.pools["web"].state.usable


@pytest.mark.slow
async def test_a_server_that_reads_or_answers_too_slowly_is_to_blame(start, backend):
    async def reads_nothing(backend, reader, writer):
        writer.transport.pause_reading()
        await asyncio.sleep(10)

    for handler, size in ((reads_nothing, 20_000_000), (answers_late, 20)):
        # The client is to blame if its upload takes half of the total time.
        running = await start(
            plan_of(pool_of([await backend(handler)]), timeouts=Timeouts(total_s=6.0))
        )
        reply = await talk(running.port, CLOSING % size + bytes(size))
        assert parsed(reply).status == 504
        assert server_stats(running.counters, "web/web-1").lost == 1


async def test_per_try_timeout_excludes_request_body_upload_time(start, backend):
    server = await backend(waits_for_the_body)
    running = await start(
        plan_of(replace(pool_of([server], retries=Retries(2, per_try_s=0.3)), buffer=False))
    )
    reader, writer = await asyncio.open_connection("127.0.0.1", running.port)
    writer.write(HEAD % 20)
    await asyncio.sleep(0.9)  # more than a try may take, and a sweep
    writer.write(bytes(20))
    assert (await one_response(reader))[0] == 200
    writer.close()


async def test_a_server_that_answers_before_it_reads_does_not_block_the_next_request(
    start, backend
):
    async def answers_first(backend, reader, writer):
        while True:
            await read_head(reader)
            await until(
                lambda: any(connection.request.upstream for connection in running.proxy.connections)
            )
            (client,) = running.proxy.connections
            await until(lambda client=client: not client.request.body_left)
            # as if much of the last part had to wait for this server
            client.request.upstream.pause_writing()
            writer.write(OK)
            await reader.readexactly(20)

    running = await start(plan_of(pool_of([await backend(answers_first)])))
    reader, writer = await asyncio.open_connection("127.0.0.1", running.port)
    for _ in range(2):
        writer.write(HEAD % 20 + bytes(20))
        assert (await one_response(reader))[0] == 200
    writer.close()
