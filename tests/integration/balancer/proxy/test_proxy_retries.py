"""Retries after other failures than a failed connect: which requests, how often, until when."""

import asyncio
import json
import os
import socket
import struct
from dataclasses import replace

import pytest

from gslb.balancer import retry_policy
from gslb.balancer.retry_policy import BUDGET_MIN
from gslb.balancer.server_stats import stats_of
from gslb.config.schema.pool import PoolSection
from gslb.model import BreakerRule, Queue, Retries, Timeouts
from tests.support.clocks.async_wait import until
from tests.support.clocks.steady_loop import now_s
from tests.support.proxy.proxy_harness import (
    OK,
    Backend,
    one_response,
    parsed,
    plan_of,
    pool_of,
    read_body,
    read_head,
    talk,
    unresponsive_port,
)

pytestmark = pytest.mark.quick_clock

END = b"Host: a\r\nConnection: close\r\n"
GET = b"GET / HTTP/1.1\r\n" + END + b"\r\n"
POST = b"POST / HTTP/1.1\r\n" + END + b"Content-Length: 3\r\n\r\nabc"
BUSY = b"HTTP/1.1 503 Busy\r\nDate: x\r\nContent-Length: 4\r\n\r\nbusy"
ON_503 = Retries(3, frozenset({"status"}), frozenset({503}))
ALL = Retries(
    3, frozenset({"connect", "reset", "timeout", "status"}), frozenset({503}), per_try_s=0.4
)
WITH_POSTS = replace(ALL, statuses=frozenset({429, 500, 503}), non_idempotent=True, per_try_s=0)


def refusal(status):
    return b"HTTP/1.1 %d -\r\nRetry-After: 20\r\nContent-Length: 4\r\n\r\nbusy" % status


async def breaks_off(backend, reader, writer):
    backend.heads.append(await read_head(reader))


async def hangs(backend, reader, writer):
    backend.heads.append(await read_head(reader))
    await reader.read()


async def busy(backend, reader, writer):
    while True:
        head = await read_head(reader)
        await read_body(reader, head)
        backend.heads.append(head)
        writer.write(BUSY)


BAD = {"reset": (breaks_off, 502), "timeout": (hangs, 504), "status": (busy, 503)}


@pytest.mark.parametrize("kind", BAD)
async def test_an_idempotent_request_is_tried_on_another_server(kind, start, backend):
    bad = await backend(BAD[kind][0])
    good = await backend()
    running = await start(plan_of(pool_of([bad, good], retries=ALL)))
    for _ in range(4):
        assert parsed(await talk(running.port, GET)).status == 200
    assert len(good.heads) == 4
    assert len(bad.heads) >= 1
    assert running.count("gslb_http_retries_total", pool="web") == len(bad.heads)
    assert running.count("gslb_http_requests_total", pool="web", code="2xx") == 4
    counted = {"reset": "reset", "timeout": "first_byte_timeout", "status": "status"}[kind]
    assert running.count("gslb_http_upstream_errors_total", pool="web", reason=counted) == len(
        bad.heads
    )


@pytest.mark.parametrize("kind", BAD)
async def test_a_request_that_may_not_be_repeated_is_not(kind, start, backend):
    bad = await backend(BAD[kind][0])
    good = await backend()
    running = await start(plan_of(pool_of([bad, good], retries=ALL)))
    statuses = [parsed(await talk(running.port, POST)).status for _ in range(2)]
    assert sorted(statuses) == [200, BAD[kind][1]]
    assert running.count("gslb_http_retries_total", pool="web") == 0


@pytest.mark.parametrize("kind", BAD)
async def test_only_configured_failures_are_retried(kind, start, backend):
    retries = Retries(on=frozenset({"connect"}))
    pool = pool_of([await backend(BAD[kind][0]), await backend()], retries=retries)
    running = await start(plan_of(pool, timeouts=Timeouts(first_byte_s=0.4)))
    assert sorted([parsed(await talk(running.port, GET)).status for _ in range(2)]) == [
        200,
        BAD[kind][1],
    ]


async def test_the_last_response_goes_to_the_client_whatever_its_status(start, backend):
    servers = [await backend(busy) for _ in range(4)]
    running = await start(plan_of(pool_of(servers, retries=ALL)))
    reader, writer = await asyncio.open_connection("127.0.0.1", running.port)
    for number in range(1, 4):  # the connection stays open
        writer.write(b"GET / HTTP/1.1\r\nHost: a\r\n\r\n")
        status, _, body = await one_response(reader)
        assert (status, body) == (503, b"busy")
        assert sum(len(server.heads) for server in servers) == 3 * number
    writer.close()


async def test_all_tries_share_one_deadline(start, backend):
    servers = [await backend(hangs) for _ in range(3)]
    plan = plan_of(pool_of(servers, retries=ALL), timeouts=Timeouts(first_byte_s=0.6))
    running = await start(plan)
    began = now_s()
    assert parsed(await talk(running.port, GET)).status == 504
    assert now_s() - began < 1.15  # three tries of 0.4 s would take 1.2 s
    await until(
        lambda: all(running.proxy.pools["web"].state.active(f"web-{n}") == 0 for n in (1, 2, 3))
    )


@pytest.mark.parametrize(("sent", "status", "rule"), [(GET, 503, ON_503), (POST, 429, WITH_POSTS)])
async def test_the_budget_limits_the_retries_of_a_failing_pool(
    sent, status, rule, start, backend, caplog, monkeypatch
):
    monkeypatch.setattr("gslb.balancer.retry_policy.REFILL_PER_S", 0.0)
    servers = [await backend(reply=refusal(status)) for _ in range(3)]
    running = await start(plan_of(pool_of(servers, retries=rule)))
    for _ in range(10):
        replies = await asyncio.gather(*(talk(running.port, sent) for _ in range(30)))
        assert {parsed(reply).status for reply in replies} == {status}
    retries = running.count("gslb_http_retries_total", pool="web")
    assert BUDGET_MIN < retries <= BUDGET_MIN + 0.2 * 300
    assert "retry_budget" in [getattr(record, "limit", "") for record in caplog.records]


@pytest.mark.slow
@pytest.mark.parametrize(("fault", "retries"), [(busy, ON_503), (breaks_off, Retries(budget=0.0))])
async def test_the_budget_allows_all_retries_while_one_server_fails(start, backend, fault, retries):
    servers = [await backend(fault), await backend()]
    running = await start(plan_of(pool_of(servers, retries=retries)))

    async def browse():
        reader, writer = await asyncio.open_connection("127.0.0.1", running.port)
        for _ in range(6):
            writer.write(b"GET / HTTP/1.1\r\nHost: a\r\n\r\n")
            assert (await one_response(reader))[0] == 200
        writer.close()

    await asyncio.gather(*(browse() for _ in range(100)))


async def test_no_retry_for_a_client_that_disconnects_during_the_pause(
    start, backend, refusing_port
):
    running = await start(plan_of(pool_of([refusing_port], retries=Retries(3, backoff_s=0.5))))
    running.proxy.runtime.random = lambda: 1.0
    _, writer = await asyncio.open_connection("127.0.0.1", running.port)
    writer.write(GET)
    await until(lambda: running.count("gslb_http_retries_total", pool="web") == 1)
    # a reset: after a mere end it might still want its answer
    sock = writer.get_extra_info("socket")
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    writer.transport.abort()
    await until(lambda: running.proxy.active == 0)
    await asyncio.sleep(0.6)  # longer than the pause
    assert running.count("gslb_http_upstream_connections_total", pool="web") == 1


async def test_the_total_timeout_limits_all_tries(start, backend):
    async def trickle(backend, reader, writer):
        await read_head(reader)
        writer.write(b"HTTP/1.1 200 OK\r\nContent-Length: 1000\r\n\r\n")
        for _ in range(1000):
            writer.write(b"x")
            await writer.drain()
            await asyncio.sleep(0.05)

    bounds = Timeouts(total_s=0.5)
    for handler in (trickle, hangs):
        running = await start(plan_of(pool_of([await backend(handler)]), timeouts=bounds))
        reply = await talk(running.port, GET)
        assert (b"total_timeout" in reply) == (handler is hangs)
        assert len(reply) < 1000
        await until(lambda running=running: running.proxy.pools["web"].state.active("web-1") == 0)


async def test_a_server_that_dies_costs_no_get_and_no_post_is_sent_twice(start, backend):
    async def answer_later(backend, reader, writer):
        while True:
            head = await read_head(reader)
            backend.bodies.append(await read_body(reader, head))
            await asyncio.sleep(0.005)
            writer.write(OK)

    servers = [await backend(answer_later) for _ in range(3)]
    running = await start(plan_of(pool_of(servers)))
    statuses: dict[str, list[int]] = {"GET": [], "POST": []}

    async def client(number: int) -> None:
        reader, writer = await asyncio.open_connection("127.0.0.1", running.port)
        for count in range(10):
            method = ("GET", "POST")[count % 2]
            body = b"%d-%d" % (number, count) if method == "POST" else b""
            head = b"%s / HTTP/1.1\r\nHost: a\r\nContent-Length: %d\r\n\r\n" % (
                method.encode(),
                len(body),
            )
            writer.write(head + body)
            statuses[method].append((await one_response(reader))[0])
        writer.close()

    async def kill() -> None:
        await until(lambda: len(statuses["GET"]) > 100)
        await servers[0].stop()

    await asyncio.gather(kill(), *(client(number) for number in range(60)))
    assert set(statuses["GET"]) == {200}
    assert set(statuses["POST"]) <= {200, 502}
    assert statuses["POST"].count(502) <= 60  # only those that the server had when it died
    sent = [body for server in servers for body in server.bodies if body]
    assert len(sent) == len(set(sent))


async def test_a_post_is_not_sent_on_a_connection_that_its_server_has_closed(start, backend):
    """The proxy has a request and the end of an idle connection at the same moment, as on a busy machine."""
    server = await backend()
    running = await start(plan_of(pool_of([server])))
    reader, writer = await asyncio.open_connection("127.0.0.1", running.port)
    message = POST.replace(b"Connection: close\r\n", b"")
    writer.write(message)
    assert (await one_response(reader))[0] == 200
    [idle] = server.writers
    [client] = running.proxy.connections
    with socket.socket(fileno=os.dup(idle.get_extra_info("socket").fileno())) as sock:
        sock.shutdown(socket.SHUT_RDWR)
    client.data_received(message)
    assert (await one_response(reader))[0] == 200
    assert server.connections == 2
    writer.close()


async def test_no_client_waits_long_for_a_server_that_drops_packets(start, backend):
    server = await backend()
    with unresponsive_port() as dead:
        running = await start(plan_of(pool_of([dead, server]), timeouts=Timeouts(connect_s=2.0)))
        reader, writer = await asyncio.open_connection("127.0.0.1", running.port)
        began = now_s()
        slowest_s = 0.0
        while now_s() < began + 4.5:  # the server is tested several times meanwhile
            sent = now_s()
            writer.write(b"GET / HTTP/1.1\r\nHost: a\r\n\r\n")
            assert (await one_response(reader))[0] == 200
            slowest_s = max(slowest_s, now_s() - sent)
            await asyncio.sleep(0.02)
        writer.close()
    assert 0.2 < slowest_s < 1.5  # once, until another server is tried


async def test_a_server_that_could_not_be_reached_gets_requests_again_when_it_listens(
    start, backend
):
    away = await backend()
    await away.stop()
    server = await backend()
    running = await start(plan_of(pool_of([away, server])))
    for _ in range(3):
        assert parsed(await talk(running.port, GET)).status == 200
    back = await Backend().start(away.port)
    await until(lambda: back.connections == 1)  # the test, without a request
    await until(lambda: not running.proxy.pools["web"].state.suspects)
    for _ in range(4):
        assert parsed(await talk(running.port, GET)).status == 200
    assert len(back.heads) == 2
    await back.stop()


async def test_servers_that_are_far_away_are_given_more_time(start, backend, monkeypatch):
    running = await start(plan_of(pool_of([await backend(), await backend()])))
    pool = running.proxy.pools["web"]
    connect = running.proxy.connector._open

    async def connect_far(*args):
        await asyncio.sleep(0.4)
        await connect(*args)

    monkeypatch.setattr(running.proxy.connector, "_open", connect_far)
    assert parsed(await talk(running.port, GET)).status == 200
    await until(
        lambda: all(connections.slow_connect_s > 0.7 for connections in pool.connections.values())
    )
    before = running.count("gslb_http_retries_total", pool="web")
    replies = await asyncio.gather(*(talk(running.port, GET) for _ in range(6)))
    assert {parsed(reply).status for reply in replies} == {200}
    assert running.count("gslb_http_retries_total", pool="web") == before == 1


async def test_all_first_requests_on_new_connections_survive_their_server(start, backend):
    """The proxy has not counted them yet: it does that four times a second."""
    released = asyncio.Event()

    async def answer_when_released(backend, reader, writer):
        while True:
            backend.heads.append(await read_head(reader))
            await released.wait()
            writer.write(OK)

    servers = [await backend(answer_when_released) for _ in range(3)]
    running = await start(plan_of(pool_of(servers)))
    replies = [asyncio.create_task(talk(running.port, GET)) for _ in range(30)]
    await until(lambda: sum(len(server.heads) for server in servers) == 30)
    running.proxy.pools["web"].active = 0
    await servers[0].stop()
    released.set()
    responses = [parsed(reply) for reply in await asyncio.gather(*replies)]
    assert {(reply.status, reply.getheader("X-Gslb-Error")) for reply in responses} == {(200, None)}


async def test_no_try_starts_if_the_deadline_passes_during_the_backoff(start, backend, monkeypatch):
    server = await backend(busy)
    timeouts = Timeouts(first_byte_s=600)
    running = await start(plan_of(pool_of([server], retries=ON_503), timeouts=timeouts))
    runtime = running.proxy.runtime
    clock = runtime.clock

    def stall(*_):
        runtime.clock = lambda: clock() + timeouts.first_byte_s + 1
        return 0.0

    monkeypatch.setattr(retry_policy.RetryState, "delay_s", stall)
    assert parsed(await talk(running.port, GET)).status == 504
    assert len(server.heads) == 1


async def test_a_retry_waits_for_the_configured_backoff(start, backend):
    server = await backend(busy)
    pool = {
        "servers": [{"host": "127.0.0.1", "port": server.port}],
        "retries": {"attempts": 4, "on": [503], "backoff": "1s"},
    }
    retries = PoolSection.model_validate_json(json.dumps(pool)).retries
    running = await start(plan_of(pool_of([server], retries=retries)))
    running.proxy.runtime.random = lambda: 0.5
    started = now_s()
    assert parsed(await talk(running.port, GET)).status == 503
    assert len(server.heads) == 4
    assert now_s() - started > 3.4  # half of 1 s, 2 s and 4 s


async def test_a_retry_that_waits_in_the_queue_counts_as_an_attempt(start, backend):
    async def busy_once_all_wait(server, reader, writer):
        await until(lambda: server.heads or len(running.proxy.pools["web"].queue) == 4)
        await busy(server, reader, writer)

    server = await backend(busy_once_all_wait)
    pool = pool_of([server], retries=ON_503, max_connections=1)
    running = await start(plan_of(replace(pool, queue=Queue(timeout_s=600))))
    running.proxy.runtime.random = lambda: 0.0  # the backoff ends while the server is full
    await asyncio.gather(*(talk(running.port, GET) for _ in range(5)))
    assert len(server.heads) == 5 * ON_503.attempts


# 429 and `non_idempotent`


@pytest.mark.parametrize(("status", "size"), [(429, 3), (503, 3), (429, 3_000_000)])
async def test_a_declined_post_reaches_another_server_whole(status, size, start, backend):
    body = os.urandom(size)
    good = await backend()
    servers = [await backend(reply=refusal(status)), good]
    running = await start(plan_of(replace(pool_of(servers, retries=WITH_POSTS), buffer=True)))
    post = POST.replace(b"3\r\n\r\nabc", b"%d\r\n\r\n%b" % (size, body))
    assert parsed(await talk(running.port, post)).status == 200
    assert (len(servers[0].heads), good.bodies == [body]) == (1, True)


@pytest.mark.parametrize(
    ("fault", "status"),
    [({"handler": breaks_off}, 502), ({"handler": hangs}, 504), ({"reply": refusal(500)}, 500)],
)
async def test_no_other_failure_repeats_a_declined_post(fault, status, start, backend):
    servers = [await backend(busy), await backend(**fault), await backend(**fault)]
    running = await start(plan_of(pool_of(servers, retries=replace(WITH_POSTS, per_try_s=0.4))))
    assert parsed(await talk(running.port, POST)).status == status
    assert sum(len(server.heads) for server in servers) == 2


async def test_a_post_whose_body_was_streamed_is_not_repeated(start, backend):
    first = await backend(busy)
    pool = replace(pool_of([first, await backend()], retries=WITH_POSTS), buffer=False)
    running = await start(plan_of(pool))
    reader, writer = await asyncio.open_connection("127.0.0.1", running.port)
    writer.write(POST[:-1])
    await until(lambda: first.writers)
    writer.write(POST[-1:])
    assert (await one_response(reader))[0] == 503
    writer.close()


@pytest.mark.parametrize(("non_idempotent", "tries"), [(True, 3), (False, 1)])
async def test_the_client_gets_the_last_429_with_its_retry_after(
    non_idempotent, tries, start, backend
):
    servers = [await backend(reply=refusal(429)) for _ in range(2)]
    retries = replace(WITH_POSTS, non_idempotent=non_idempotent)
    running = await start(plan_of(pool_of(servers, retries=retries)))
    reply = parsed(raw := await talk(running.port, POST))
    assert (reply.status, reply.whole) == (429, b"busy")
    assert b"\r\nRetry-After: 20\r\n" in raw
    assert sum(len(server.heads) for server in servers) == tries


@pytest.mark.parametrize(("status", "is_failure"), [(429, False), (503, True)])
async def test_a_429_is_no_failure_of_its_server(status, is_failure, start, backend):
    refusing = await backend(reply=refusal(status))
    pool = pool_of([refusing, await backend()], retries=WITH_POSTS)
    running = await start(plan_of(replace(pool, breaker=BreakerRule(failures=2, max_open=1.0))))
    for sent in [GET, POST] * 4:
        assert parsed(await talk(running.port, sent)).status == 200
    stats = stats_of([running.counters.cells], running.counters.slots["web/web-1"])
    assert bool(stats.failed) is is_failure
    assert (len(refusing.heads) == 2) is is_failure
