"""The queue of requests while all servers are full: order, limits, and that everything is released."""

import asyncio
from array import array
from dataclasses import replace

import pytest

from gslb.balancer.proxy.servers import request_queue
from gslb.balancer.server_stats import ACTIVE
from gslb.model import BreakerRule, Limits, Queue, State, Status, World
from gslb.model.limits import ConcurrencyLimit
from tests.support.clocks.async_wait import until
from tests.support.clocks.steady_loop import now_s
from tests.support.proxy.proxy_harness import (
    one_response,
    parsed,
    plan_of,
    pool_of,
    read_body,
    read_head,
    talk,
    two_workers,
)

pytestmark = pytest.mark.quick_clock

GET = b"GET /%d HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n"


class Held:
    """A server whose responses wait until the test releases them."""

    def __init__(self) -> None:
        self.word = asyncio.Semaphore(0)
        self.running = self.most = 0

    async def __call__(self, backend, reader, writer):
        while True:
            head = await read_head(reader)
            backend.heads.append(head)
            backend.bodies.append(await read_body(reader, head))
            self.running += 1
            self.most = max(self.most, self.running)
            await self.word.acquire()
            self.running -= 1
            writer.write(b"HTTP/1.1 200 OK\r\nDate: x\r\nContent-Length: 2\r\n\r\nok")


async def queued_at(start, backend, size=10, timeout_s=5.0, **options):
    held = Held()
    server = await backend(held)
    pool = replace(pool_of([server], max_connections=1), queue=Queue(size, timeout_s))
    return held, server, await start(plan_of(pool, **options))


def waiting(running) -> int:
    queue = running.proxy.pools["web"].queue
    return len(queue) if queue is not None else 0


def counted(running) -> dict[str, int]:
    name = "gslb_http_queued_total"
    return {
        result: running.count(name, pool="web", result=result)
        for result in ("served", "timeout", "full")
    }


async def ask(running, held, server, count):
    """Sends requests, each after the one before it is at the server or in the queue."""
    tasks = []
    for number in range(count):
        tasks.append(asyncio.create_task(talk(running.port, GET % number)))
        await until(lambda number=number: len(server.heads) + waiting(running) == number + 1)
    return tasks


async def test_first_come_first_served(start, backend):
    held, server, running = await queued_at(start, backend)
    tasks = await ask(running, held, server, 6)
    for _ in tasks:
        held.word.release()
    assert [parsed(reply).status for reply in await asyncio.gather(*tasks)] == [200] * 6
    assert [head.split()[1] for head in server.heads] == [b"/%d" % number for number in range(6)]
    assert held.most == 1
    assert counted(running) == {"served": 5, "timeout": 0, "full": 0}
    assert running.proxy.pools["web"].state.active("web-1") == 0


async def test_a_new_request_does_not_overtake_waiting_ones(start, backend):
    held, server, running = await queued_at(start, backend)
    first, second = await ask(running, held, server, 2)
    held.word.release()
    late = asyncio.create_task(talk(running.port, GET % 9))
    await first
    await until(lambda: len(server.heads) == 2)
    held.word.release()
    held.word.release()
    await asyncio.gather(second, late)
    assert [head.split()[1] for head in server.heads] == [b"/0", b"/1", b"/9"]


async def test_a_full_queue_is_503_at_once(start, backend):
    held, server, running = await queued_at(start, backend, size=1)
    tasks = await ask(running, held, server, 2)
    refused = parsed(await talk(running.port, GET % 3, 1.0))
    assert (refused.status, refused.getheader("X-Gslb-Error")) == (503, "queue_full")
    assert refused.getheader("Retry-After") == "1"
    held.word.release()
    held.word.release()
    await asyncio.gather(*tasks)
    assert counted(running) == {"served": 1, "timeout": 0, "full": 1}
    assert running.count("gslb_http_upstream_errors_total", pool="web", reason="queue_full") == 1


async def test_a_wait_that_is_too_long_is_503_and_keeps_the_connection(start, backend):
    held, server, running = await queued_at(start, backend, timeout_s=0.3)
    (first,) = await ask(running, held, server, 1)
    reader, writer = await asyncio.open_connection("127.0.0.1", running.port)
    writer.write(b"GET /1 HTTP/1.1\r\nHost: a\r\n\r\n")
    status, fields, _ = await one_response(reader)
    assert (status, fields["x-gslb-error"]) == (503, "queue_timeout")
    held.word.release()
    await first
    held.word.release()
    writer.write(b"GET /2 HTTP/1.1\r\nHost: a\r\n\r\n")
    assert (await one_response(reader))[0] == 200
    writer.close()
    assert [head.split()[1] for head in server.heads] == [b"/0", b"/2"]
    assert counted(running) == {"served": 0, "timeout": 1, "full": 0}


async def test_a_client_that_disconnects_leaves_the_queue(start, backend):
    held, server, running = await queued_at(start, backend, size=2)
    (first,) = await ask(running, held, server, 1)
    _, gone = await asyncio.open_connection("127.0.0.1", running.port)
    gone.write(GET % 1)
    await until(lambda: waiting(running) == 1)
    gone.close()
    await until(lambda: running.proxy.active == 1)
    rest = [asyncio.create_task(talk(running.port, GET % number)) for number in (2, 3)]
    await until(lambda: running.proxy.active == 3)
    for _ in range(3):
        held.word.release()
    assert [parsed(reply).status for reply in await asyncio.gather(first, *rest)] == [200] * 3
    assert sorted(head.split()[1] for head in server.heads) == [b"/0", b"/2", b"/3"]


async def test_a_body_waits_with_its_request(start, backend):
    held, server, running = await queued_at(start, backend)
    (first,) = await ask(running, held, server, 1)
    body = b"x" * 300_000
    head = b"POST / HTTP/1.1\r\nHost: a\r\nConnection: close\r\nContent-Length: %d\r\n\r\n" % len(
        body
    )
    second = asyncio.create_task(talk(running.port, head + body))
    await until(lambda: waiting(running) == 1)
    held.word.release()
    held.word.release()
    await first
    assert parsed(await second).status == 200
    assert server.bodies[1] == body


async def test_limits_are_released_after_the_wait(start, backend):
    limits = Limits({}, {"c": ConcurrencyLimit("c", 2)}, for_all=("c",))
    held, server, running = await queued_at(start, backend, timeout_s=0.3, limits=limits)
    (first,) = await ask(running, held, server, 1)
    assert parsed(await talk(running.port, GET % 1)).getheader("X-Gslb-Error") == "queue_timeout"
    assert parsed(await talk(running.port, GET % 2)).getheader("X-Gslb-Error") == "queue_timeout"
    held.word.release()
    await first
    assert running.proxy.limiter.concurrency["c"].running == 0


async def test_a_server_that_another_worker_frees_is_used(start, backend):
    held, server, running = await queued_at(start, backend)
    pool = running.proxy.pools["web"]
    other = array("q", bytes(8 * len(running.counters.cells)))
    pool.inflight._others = (other,)
    cell = running.counters.slots["web/web-1"] + ACTIVE
    other[cell] = 1
    request = asyncio.create_task(talk(running.port, GET % 0))
    await until(lambda: waiting(running) == 1)
    assert server.heads == []
    other[cell] = 0
    held.word.release()
    assert parsed(await request).status == 200


@pytest.mark.parametrize(
    "breaker", [None, BreakerRule(failures=3)], ids=["plain", "with a breaker"]
)
async def test_a_new_request_does_not_overtake_when_another_worker_frees_the_server(
    start, backend, breaker
):
    held = Held()
    server = await backend(held)
    pool = replace(pool_of([server], max_connections=1), queue=Queue(10, 5.0), breaker=breaker)
    running = await start(plan_of(pool))
    pool = running.proxy.pools["web"]
    other = array("q", bytes(8 * len(running.counters.cells)))
    pool.inflight._others = (other,)
    cell = running.counters.slots["web/web-1"] + ACTIVE
    other[cell] = 1
    first = asyncio.create_task(talk(running.port, GET % 0))
    await until(lambda: waiting(running) == 1)
    other[cell] = 0  # the next sweep sees it, and by then another request has come
    newcomer = asyncio.create_task(talk(running.port, GET % 1))
    await until(lambda: len(server.heads) + waiting(running) == 2)
    held.word.release()
    held.word.release()
    await asyncio.gather(first, newcomer)
    assert [head.split()[1] for head in server.heads] == [b"/0", b"/1"]


async def test_first_come_first_served_over_two_workers(start, backend):
    held = Held()
    server = await backend(held)
    pair = await two_workers(
        start, plan_of(replace(pool_of([server], max_connections=1), queue=Queue(20, 5.0)))
    )
    tasks = []
    for number, worker in enumerate((0, 0, 0, 1, 1, 0, 1, 0)):  # the first one is at the server
        request = talk(pair[worker].port, GET % number, source=f"127.0.0.{number + 1}")
        tasks.append(asyncio.create_task(request))
        await until(lambda number=number: len(server.heads) + sum(map(waiting, pair)) == number + 1)
    for number in range(8):
        held.word.release()
        await until(lambda number=number: len(server.heads) >= min(number + 2, 8))
    assert [parsed(reply).status for reply in await asyncio.gather(*tasks)] == [200] * 8
    assert [head.split()[1] for head in server.heads] == [b"/%d" % number for number in range(8)]
    assert held.most == 1


async def test_a_new_request_does_not_overtake_those_of_another_worker(start, backend, monkeypatch):
    monkeypatch.setattr(request_queue, "ORDER_US", 0)
    monkeypatch.setattr(request_queue, "YIELD_S", 5.0)
    held = Held()
    server = await backend(held)
    pair = await two_workers(
        start, plan_of(replace(pool_of([server], max_connections=1), queue=Queue(20, 5.0)))
    )
    (first,) = await ask(pair[0], held, server, 1)
    second = asyncio.create_task(talk(pair[1].port, GET % 1))
    await until(lambda: waiting(pair[1]) == 1)
    woken = []
    pair[0].proxy.runtime.wake = woken.append  # the other worker is a little late
    held.word.release()
    await first
    late = asyncio.create_task(talk(pair[0].port, GET % 2))
    await until(lambda: len(server.heads) + waiting(pair[0]) == 2)
    assert woken
    pair[1].proxy.serve_queues()
    held.word.release()
    held.word.release()
    await asyncio.gather(second, late)
    assert [head.split()[1] for head in server.heads] == [b"/0", b"/1", b"/2"]


async def test_a_worker_that_hangs_does_not_keep_the_others_from_its_servers(start, backend):
    server = await backend()
    running = await start(
        plan_of(replace(pool_of([server], max_connections=1), queue=Queue(20, 5.0)))
    )
    hung = array("q", bytes(8 * len(running.counters.cells)))
    hung[running.counters.index("gslb_http_queue_rank", pool="web")] = 1  # µs: nothing is older
    running.proxy.pools["web"].inflight._others = (hung,)
    woken = []
    running.proxy.runtime.wake = woken.append
    began = now_s()
    for number in range(10):
        assert parsed(await talk(running.port, GET % number)).status == 200
    assert now_s() - began < 1.0  # 4 ms for each; the sweep alone would take 250 ms
    assert set(woken) == {0}
    assert counted(running) == {"served": 10, "timeout": 0, "full": 0}


async def test_requests_that_wait_in_other_workers_count(start, backend):
    held, server, running = await queued_at(start, backend)
    pool = running.proxy.pools["web"]
    other = array("q", bytes(8 * len(running.counters.cells)))
    pool.inflight._others = (other,)
    cell = running.counters.index("gslb_http_queue_waiting", pool="web")
    (first,) = await ask(running, held, server, 1)
    other[cell] = pool.state.pool.queue.size
    refused = parsed(await talk(running.port, GET % 1))
    assert (refused.status, refused.getheader("X-Gslb-Error")) == (503, "queue_full")
    other[cell] = pool.state.pool.queue.size - 1
    second = asyncio.create_task(talk(running.port, GET % 2))
    await until(lambda: running.counters.cells[cell] == 1)
    held.word.release()
    held.word.release()
    assert [parsed(reply).status for reply in await asyncio.gather(first, second)] == [200, 200]
    await until(lambda: running.counters.cells[cell] == 0)


async def test_without_a_usable_server_no_request_waits(start, backend):
    held, server, running = await queued_at(start, backend)
    running.proxy.swap(World(running.plan, Status(servers={"web/web-1": State.DOWN})))
    refused = parsed(await talk(running.port, GET % 0))
    assert (refused.status, refused.getheader("X-Gslb-Error")) == (503, "no_healthy_server")
    assert server.heads == []
    assert held.most == 0


async def test_a_new_plan_without_a_queue_serves_waiting_requests(start, backend):
    held, server, running = await queued_at(start, backend, timeout_s=1.0)
    tasks = await ask(running, held, server, 2)
    pool = replace(running.plan.balancer.pools["web"], queue=None)
    running.proxy.swap(World(plan_of(pool, generation=2), Status()))
    held.word.release()
    held.word.release()
    assert [parsed(reply).status for reply in await asyncio.gather(*tasks)] == [200, 200]
    running.proxy.swap(World(plan_of(pool, generation=3), Status()))
    assert running.proxy.pools["web"].queue is None


@pytest.mark.parametrize("method", [b"GET", b"POST"])
async def test_a_server_that_refuses_costs_no_request_while_others_are_full(
    method, start, backend, refusing_port
):
    held = Held()
    server = await backend(held)
    running = await start(
        plan_of(replace(pool_of([server, refusing_port], max_connections=1), queue=Queue(50, 5.0)))
    )
    for _ in range(40):
        held.word.release()
    request = GET.replace(b"GET", method).replace(b"Host", b"Content-Length: 0\r\nHost")
    replies = await asyncio.gather(*(talk(running.port, request % number) for number in range(40)))
    assert [parsed(reply).status for reply in replies] == [200] * 40
    assert sorted(int(head.split()[1][1:]) for head in server.heads) == list(range(40))
    assert held.most == 1
