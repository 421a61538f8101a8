"""Limits over real sockets: which requests are refused, the responses, and that limits are always released."""

import asyncio
import re
import socket
import struct
from dataclasses import replace

import pytest

from gslb.balancer.limits import table
from gslb.balancer.proxy.servers import pool as proxy_pool
from gslb.model import (
    ConcurrencyLimit,
    Limits,
    NetworkSet,
    RateLimit,
    Respond,
    Route,
    Split,
    Status,
    World,
)
from tests.support.clocks.async_wait import until
from tests.support.proxy.proxy_harness import (
    FAST,
    OK,
    one_response,
    parsed,
    plan_of,
    pool_of,
    read_head,
    talk,
)

pytestmark = pytest.mark.quick_clock

GET = b"GET / HTTP/1.1\r\nHost: a\r\nConnection: close\r\n%b\r\n"


def rate(name="r", key="all", count=2, period_s=60.0, burst=2, **options) -> Limits:
    return Limits({name: RateLimit(name, key, count, period_s, burst, **options)}, for_all=(name,))


async def statuses(port: int, *fields: bytes) -> list[int]:
    return [parsed(await talk(port, GET % field_lines)).status for field_lines in fields]


async def test_over_the_rate_is_429_with_the_fields(start, backend):
    server = await backend()
    running = await start(plan_of(pool_of([server]), limits=rate()))
    assert await statuses(running.port, b"", b"") == [200, 200]
    refused = parsed(await talk(running.port, GET % b""))
    assert (refused.status, refused.getheader("X-Gslb-Error")) == (429, "rate_limited")
    assert 25 <= int(refused.getheader("Retry-After")) <= 30
    assert refused.getheader("RateLimit-Policy") == '"r";q=2;w=60'
    assert refused.getheader("RateLimit").startswith('"r";r=0;t=')
    assert len(server.heads) == 2
    assert running.count("gslb_http_limited_total", limit="r", reason="rate_limited") == 1
    assert running.count("gslb_http_refused_total", code="429") == 1


async def test_a_refused_client_keeps_its_connection(start, backend):
    running = await start(plan_of(pool_of([await backend()]), limits=rate(burst=1)))
    reader, writer = await asyncio.open_connection("127.0.0.1", running.port)
    codes = []
    for _ in range(3):
        writer.write(b"GET / HTTP/1.1\r\nHost: a\r\n\r\n")
        codes.append((await one_response(reader))[0])
    writer.close()
    assert codes == [200, 429, 429]


@pytest.mark.parametrize(
    ("key", "first", "other"),
    [
        ("client_ip", b"X-Forwarded-For: 192.0.2.1\r\n", b"X-Forwarded-For: 192.0.2.2\r\n"),
        ("header:X-Key", b"X-Key: a\r\n", b"X-Key: b\r\n"),
        ("cookie:sid", b"Cookie: sid=a\r\n", b"Cookie: sid=b\r\n"),
    ],
)
@pytest.mark.parametrize("algorithm", ["token_bucket", "sliding_window"])
async def test_each_key_has_its_own(key, first, other, algorithm, start, backend):
    limits = rate(key=key, algorithm=algorithm, period_s=600.0)
    running = await start(
        plan_of(pool_of([await backend()]), limits=limits, trusted_proxies=("127.0.0.1",))
    )
    assert await statuses(running.port, first, other, first, other, first, other) == [
        200,
        200,
        200,
        200,
        429,
        429,
    ]


FIELDS = pytest.mark.parametrize(
    ("key", "line"), [("header:X-Key", b"X-Key: %b\r\n"), ("cookie:sid", b"Cookie: sid=%b\r\n")]
)


def lines(line: bytes, *requests: bytes) -> list[bytes]:
    """Return the fields of each request, with one line for each of its words."""
    return [b"".join(line % value for value in request.split()) for request in requests]


@FIELDS
@pytest.mark.parametrize("algorithm", ["token_bucket", "sliding_window"])
async def test_a_second_value_evades_no_limit(key, line, algorithm, start, backend):
    limits = rate(key=key, algorithm=algorithm, period_s=1e9)
    running = await start(plan_of(pool_of([await backend()]), limits=limits))
    repeated = lines(line, b"1 a", b"a 2", b"3 a", b"a 3", b"3 4 a 5")
    assert await statuses(running.port, *repeated) == [200, 200, 429, 429, 429]
    # The refused requests have cost their other values nothing.
    assert await statuses(running.port, *lines(line, b"3", b"3", b"3")) == [200, 200, 429]


@FIELDS
async def test_only_requests_with_more_than_four_values_share_a_count(key, line, start, backend):
    running = await start(plan_of(pool_of([await backend()]), limits=rate(key=key)))
    many = lines(line, b"a b c d e", b"f g h i j", b"k l m n o", b"")
    assert await statuses(running.port, *many) == [200, 200, 429, 429]
    few = lines(line, b"a b c d", b"a b c d", b"e e e e e", b"e e", b"e")
    assert await statuses(running.port, *few) == [200, 200, 200, 200, 429]


async def test_limits_apply_where_they_are_named(start, backend):
    limits = Limits(
        {name: RateLimit(name, "all", 1, 60.0, 1) for name in ("route", "pool", "split")}
    )
    web = replace(pool_of([await backend()], "web"), limits=("pool",))
    single = replace(pool_of([await backend()], "one"), limits=("split",))
    routes = (
        Route("web", path="/route", limits=("route",)),
        Route(path="/fixed", action=Respond(200), limits=("route",)),
        Route(path="/split", action=Split((("one", 1), ("free", 1)))),
        Route("free", path="/free"),
        Route("web"),
    )
    free = pool_of([await backend()], "free")
    running = await start(plan_of(web, single, free, limits=limits, routes=routes))

    async def ask(path: bytes) -> int:
        return parsed(await talk(running.port, GET.replace(b"GET /", b"GET " + path) % b"")).status

    assert [await ask(b"/route"), await ask(b"/route"), await ask(b"/fixed")] == [200, 429, 429]
    assert await ask(b"/") == 429  # the pool's one was spent by /route
    assert [await ask(b"/free") for _ in range(4)] == [200] * 4
    assert sorted([await ask(b"/split") for _ in range(4)]) == [200, 200, 200, 429]


async def hang(origin, reader, writer):
    origin.heads.append(await read_head(reader))
    await reader.read()


async def test_concurrency_limits_are_released_however_a_request_ends(start, backend):
    """Answered, refused by the server, timed out, aborted by the client: each request is released once."""
    limits = Limits(concurrency={"c": ConcurrencyLimit("c", 2)}, for_all=("c",))
    hanging = await backend(hang)
    pools = pool_of([await backend()], "ok"), pool_of([1], "refused", attempts=1)
    running = await start(
        plan_of(*pools, pool_of([hanging], "hang", attempts=1), limits=limits, timeouts=FAST)
    )
    for path in (b"/ok/", b"/refused/", b"/x", b"/ok/"):
        await talk(running.port, GET.replace(b"GET /", b"GET " + path) % b"")
        assert running.count("gslb_limit_active_requests", limit="c") == 0
    _, writer = await asyncio.open_connection("127.0.0.1", running.port)
    writer.write(b"GET /hang HTTP/1.1\r\nHost: a\r\n\r\n")
    await until(lambda: running.count("gslb_limit_active_requests", limit="c") == 1)
    sock = writer.get_extra_info("socket")
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    writer.transport.abort()
    await until(lambda: running.count("gslb_limit_active_requests", limit="c") == 0)


async def test_too_many_at_once_is_503(start, backend):
    limits = Limits(concurrency={"c": ConcurrencyLimit("c", 2)}, for_all=("c",))
    hanging = await backend(hang)
    running = await start(plan_of(pool_of([hanging]), limits=limits))
    writers = []
    for _ in range(2):
        _, writer = await asyncio.open_connection("127.0.0.1", running.port)
        writer.write(b"GET / HTTP/1.1\r\nHost: a\r\n\r\n")
        writers.append(writer)
    await until(lambda: running.count("gslb_limit_active_requests", limit="c") == 2)
    refused = parsed(await talk(running.port, GET % b""))
    assert (refused.status, refused.getheader("X-Gslb-Error")) == (503, "concurrency_limited")
    assert refused.getheader("Retry-After") == "1"
    for writer in writers:
        writer.close()


async def test_a_new_plan_keeps_the_state_of_limits(start, backend):
    plan = plan_of(pool_of([await backend()]), limits=rate(burst=1))
    running = await start(plan)
    assert await statuses(running.port, b"", b"") == [200, 429]
    running.proxy.swap(World(replace(plan, generation=2), Status()))
    assert await statuses(running.port, b"") == [429]
    other = replace(plan, generation=3, balancer=replace(plan.balancer, limits=rate(burst=3)))
    running.proxy.swap(World(other, Status()))
    assert await statuses(running.port, b"") == [200]


async def test_the_last_request_of_a_removed_pool_and_limit_writes_to_no_cell_of_theirs(
    start, backend
):
    """By then, the cells may have other owners."""
    may_answer = asyncio.Event()

    async def answer_late(server, reader, writer):
        server.heads.append(await read_head(reader))
        await may_answer.wait()
        writer.write(server.reply)

    slow = await backend(answer_late)
    limits = Limits(concurrency={"c": ConcurrencyLimit("c", 5)}, for_all=("c",))
    running = await start(plan_of(pool_of([slow], "old"), limits=limits))
    response = asyncio.create_task(statuses(running.port, b""))
    await until(lambda: slow.heads)
    running.proxy.swap(World(plan_of(pool_of([await backend()]), generation=2), Status()))

    slots = running.counters.slots.items()
    cells = [cell for key, cell in slots if {"old", "c"} & set(re.split("[\t/]", key))]
    before = [running.counters.cells[cell] for cell in cells]
    may_answer.set()
    assert await response == [200]
    assert [running.counters.cells[cell] for cell in cells] == before


async def test_a_limit_that_is_changed_still_counts_its_running_requests(start, backend):
    async def never_answer(server, reader, _):
        server.heads.append(await read_head(reader))
        await reader.read()

    def plan(limit_max):
        limits = Limits(concurrency={"c": ConcurrencyLimit("c", limit_max)}, for_all=("c",))
        return plan_of(pool_of([server]), limits=limits)

    server = await backend(never_answer)
    running = await start(plan(5))
    first = asyncio.create_task(statuses(running.port, b""))
    await until(lambda: server.heads)
    running.proxy.swap(World(plan(1), Status()))
    assert await statuses(running.port, b"") == [503]
    first.cancel()


async def test_exempt_networks_are_neither_counted_nor_refused(start, backend):
    limits = replace(rate(burst=1), exempt={"r": NetworkSet.of(["192.0.2.0/24", "127.0.0.0/8"])})
    running = await start(
        plan_of(pool_of([await backend()]), limits=limits, trusted_proxies=("127.0.0.1",))
    )
    exempt = b"X-Forwarded-For: 192.0.2.1\r\n"
    other = b"X-Forwarded-For: 192.0.2.1, 198.51.100.1\r\n"
    assert await statuses(running.port, exempt, other, exempt, other) == [200, 200, 200, 429]
    # An unknown client doesn't inherit the exemption of its proxy.
    assert await statuses(running.port, b"X-Forwarded-For: nonsense\r\n") == [429]


async def test_an_exempt_client_takes_no_part_of_a_concurrency_limit(start, backend):
    exempt = {"c": NetworkSet.of(["127.0.0.1"])}
    limits = Limits(concurrency={"c": ConcurrencyLimit("c", 1)}, for_all=("c",), exempt=exempt)
    hanging = await backend(hang)
    running = await start(plan_of(pool_of([hanging]), limits=limits))
    requests = [asyncio.create_task(talk(running.port, GET % b"")) for _ in range(3)]
    await until(lambda: len(hanging.heads) == 3)
    assert running.count("gslb_limit_active_requests", limit="c") == 0
    for request in requests:
        request.cancel()


async def test_the_log_says_when_keys_are_evicted(start, backend, monkeypatch, caplog):
    monkeypatch.setattr(table, "SIZE_BYTES", 40 * table.WAYS + table.SECRET_BYTES)
    limits = rate(key="header:X-Key", period_s=3600.0)
    running = await start(plan_of(pool_of([await backend()]), limits=limits))
    keys = [b"X-Key: %d\r\n" % number for number in range(table.WAYS + 1)]
    assert set(await statuses(running.port, *keys)) == {200}
    await until(lambda: "too many keys" in caplog.text)


async def test_the_backlogs_of_two_workers_take_turns_under_a_concurrency_limit(
    start, backend, monkeypatch
):
    monkeypatch.setattr(proxy_pool, "YIELD_S", 60.0)  # the other worker is never too late
    may_answer = asyncio.Semaphore(0)

    async def answers_when_told(server, reader, writer):
        while True:
            server.heads.append(await read_head(reader))
            await may_answer.acquire()
            writer.write(OK)

    server = await backend(answers_when_told)
    limits = Limits(concurrency={"one": ConcurrencyLimit("one", 1)}, for_all=("one",))
    workers = [await start(plan_of(pool_of([server]), limits=limits)) for _ in range(2)]
    for worker, other in (workers, workers[::-1]):
        proxy = worker.proxy
        proxy._timer.cancel()  # a sweep would take the room out of turn
        proxy.pools["web"].inflight._others = (other.counters.cells,)
        proxy.runtime.wake = lambda _, to=other.proxy: to.runtime.loop.call_soon(to.wake_up)
        proxy.limiter.concurrency["one"]._other_workers = (other.counters.cells,)
        proxy.limiter.concurrency["one"].backlog_arrived(600.0, proxy.runtime.clock())

    def arrived():
        waiting = (one.count("gslb_http_queue_waiting", pool="web") for one in workers)
        return len(server.heads) + sum(waiting)

    requests = []
    for number, index in enumerate((0, 1, 0, 1, 0)):
        message = (GET % b"").replace(b"/", b"/%d" % number, 1)
        requests.append(asyncio.create_task(talk(workers[index].port, message)))
        await until(lambda: arrived() == len(requests))
        await asyncio.sleep(0.01)  # so that each has its own time
    for _ in requests:
        may_answer.release()
    await until(lambda: len(server.heads) >= 3)
    assert [head.split()[1] for head in server.heads[:3]] == [b"/0", b"/1", b"/2"]
    assert [parsed(reply).status for reply in await asyncio.gather(*requests)] == [200] * 5
