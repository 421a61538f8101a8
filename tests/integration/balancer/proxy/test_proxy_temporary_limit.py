"""Two workers keep the temporary limit of a server that has no `max_connections`."""

import asyncio
from dataclasses import replace

import pytest

from gslb.balancer.server_stats import stats_of
from gslb.control.cluster.nodes.worker_monitor import LIMIT_REACHED
from gslb.model import (
    BuiltinLimit,
    LimitShare,
    Queue,
    ServerFlags,
    Status,
    Sticky,
    TemporaryLimit,
    World,
)
from tests.integration.balancer.proxy.sticky_sessions import SECRET
from tests.support.clocks.async_wait import until
from tests.support.proxy.proxy_harness import (
    OK,
    fields_of,
    plan_of,
    pool_of,
    read_head,
    two_workers,
)

pytestmark = pytest.mark.quick_clock

HEADS = {
    b"/events": b"HTTP/1.1 200 OK\r\nDate: x\r\nContent-Type: text/event-stream\r\n"
    b"Transfer-Encoding: chunked\r\n\r\n",
    b"/socket": b"HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n",
    b"/": OK,
}
UPGRADE = "Connection: Upgrade\r\nUpgrade: websocket\r\n"


class Node:
    """Its workers get the connections in turn. Its servers answer `/held` on `answers.release()`."""

    def __init__(self):
        self.workers = []
        self.servers = []
        self.clients = []
        self.answers = asyncio.Semaphore(0)

    async def serve(self, server, reader, writer):
        while True:
            head = await read_head(reader)
            server.heads.append(head)
            if (path := head.split()[1]) == b"/held":
                await self.answers.acquire()
            writer.write(HEADS.get(path, OK))

    def limit(self, requests, *, is_overloaded=False, **status):
        """Give the first server a temporary limit, or none."""
        now = self.workers[0].proxy.runtime.clock()
        limit = TemporaryLimit(requests, now) if requests else None
        flags = {"web/web-1": ServerFlags(is_overloaded=is_overloaded, temporary_limit=limit)}
        for worker in self.workers:
            worker.proxy.swap(World(worker.plan, Status(server_flags=flags, **status)))

    async def send(self, path="/held", fields=""):
        port = self.workers[len(self.clients) % 2].port
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        self.clients.append(writer)
        writer.write(f"GET {path} HTTP/1.1\r\nHost: a\r\n{fields}\r\n".encode())
        return reader

    async def hold(self, count, fields=""):
        """Send requests, each once the one before it is at a server or in the queue."""
        readers = []
        for _ in range(count):
            before = sum(self.heard) + self.queued
            readers.append(await self.send(fields=fields))
            await until(lambda before=before: sum(self.heard) + self.queued > before)
        return readers

    async def answer(self, readers):
        for _ in readers:
            self.answers.release()
        return [await outcome(reader) for reader in readers]

    @property
    def heard(self):
        return [len(server.heads) for server in self.servers]

    @property
    def queued(self):
        return sum(one.count("gslb_http_queue_waiting", pool="web") for one in self.workers)

    @property
    def load(self):
        """The active requests of the first server, and the slots that they hold."""
        rows = [worker.counters.cells for worker in self.workers]
        stats = stats_of(rows, self.workers[0].counters.slots["web/web-1"])
        return stats.active, stats.slots_in_use


async def outcome(reader):
    """Return the code of gslb's error, or else the status."""
    head = await read_head(reader)
    return fields_of(head).get("x-gslb-error", int(head[9:12]))


@pytest.fixture
async def node_with(start, backend):
    node = Node()

    async def run(servers=1, max_connections=0, **settings):
        node.servers = [await backend(node.serve) for _ in range(servers)]
        pool = pool_of(node.servers, max_connections=max_connections)
        pool = replace(pool, **{"queue": Queue(), "buffer": False, **settings})
        node.workers = await two_workers(start, plan_of(pool, session_secret=SECRET))
        return node

    yield run
    for writer in node.clients:
        writer.close()


async def test_the_requests_of_all_workers_count_also_those_from_before_the_limit(node_with):
    node = await node_with()
    readers = await node.hold(2)
    node.limit(3)
    readers += await node.hold(5)
    assert (node.heard, node.queued) == ([3], 4)
    limit = BuiltinLimit.TEMPORARY_LIMIT
    labels = {"limit": limit.label, "key": limit.region_key}
    assert sum(worker.count(LIMIT_REACHED, **labels) for worker in node.workers) == 4
    assert await node.answer(readers) == [200] * 7


@pytest.mark.parametrize("new_limit", [5, None])
async def test_waiting_requests_go_on_when_the_limit_rises_or_ends(node_with, new_limit):
    node = await node_with()
    node.limit(1)
    readers = await node.hold(5)
    node.limit(new_limit)
    await until(lambda: node.heard == [5])
    assert await node.answer(readers) == [200] * 5


async def test_requests_bypass_the_queue_again_after_the_limit(node_with):
    node = await node_with()
    node.limit(1)
    await node.hold(3)
    node.limit(None)
    await until(lambda: all(worker.proxy.pools["web"].queue is None for worker in node.workers))


async def test_other_servers_take_the_excess(node_with):
    node = await node_with(servers=2)
    node.limit(1)
    await node.hold(8)
    assert (node.heard, node.queued) == ([1, 7], 0)


async def test_a_written_limit_wins(node_with):
    node = await node_with(max_connections=3)
    node.limit(1)
    await node.hold(4)
    assert (node.heard, node.queued) == ([3], 1)


async def test_the_limit_is_not_divided_among_the_nodes_again(node_with):
    node = await node_with()
    node.limit(4, limit_shares={"web": LimitShare(50)})
    await node.hold(5)
    assert (node.heard, node.queued) == ([4], 1)


async def test_a_request_whose_client_has_left_counts_until_the_server_answers(node_with):
    node = await node_with()
    await node.hold(1)
    node.limit(1)
    node.clients[0].close()
    await until(lambda: not node.workers[0].proxy.connections)
    readers = await node.hold(1)
    assert (node.heard, node.queued) == ([1], 1)
    node.answers.release()
    assert await node.answer(readers) == [200]


async def begin_session(node):
    """Return the Cookie field of a session at the first server."""
    cookie = fields_of(await read_head(await node.send("/")))["set-cookie"].partition(";")[0]
    assert node.heard == [1, 0]
    return f"Cookie: {cookie}\r\n"


async def test_a_session_waits_for_its_own_server(node_with):
    node = await node_with(servers=2, sticky=Sticky("cookie"))
    cookie = await begin_session(node)
    node.limit(1)
    readers = await node.hold(3, cookie)
    assert (node.heard, node.queued) == ([2, 0], 2)
    assert await outcome(await node.send("/")) == 200
    assert await node.answer(readers) == [200] * 3
    assert node.heard == [4, 1]


async def test_without_a_queue_a_session_gets_an_error_and_keeps_its_server(node_with):
    node = await node_with(servers=2, sticky=Sticky("cookie"), queue=None)
    cookie = await begin_session(node)
    node.limit(1)
    await node.hold(1, cookie)
    assert await outcome(await node.send("/", cookie)) == "servers_overloaded"
    assert node.heard == [2, 0]


async def test_nothing_waits_during_load_shedding(node_with):
    node = await node_with()
    node.limit(5, is_overloaded=True)
    assert await outcome(await node.send("/")) == "servers_overloaded"


@pytest.mark.parametrize(
    ("path", "fields", "status"), [("/events", "", 200), ("/socket", UPGRADE, 101)]
)
async def test_new_streams_do_not_use_up_the_limit(node_with, path, fields, status):
    node = await node_with(stream_slots="all")
    for _ in range(3):
        assert await outcome(await node.send(path, fields)) == status
    node.limit(3 + 2)
    # The clock may stand still, and a stream from the moment of the check counts as an old one.
    clock = node.workers[0].proxy.runtime.clock
    passed_at = clock()
    await until(lambda: clock() > passed_at)
    for _ in range(6):
        assert await outcome(await node.send(path, fields)) == status
    await until(lambda: node.load == (9, 3))

    readers = await node.hold(3)
    assert node.queued == 1
    assert await node.answer(readers) == [200] * 3
    for writer in node.clients:
        writer.transport.abort()
    for server in node.servers:
        await server.stop()
    await until(lambda: node.load == (0, 0))


async def test_requests_that_end_after_the_limit_are_no_longer_counted(node_with):
    node = await node_with()
    for worker in node.workers:
        list(worker.proxy.pools["web"].publish_loads(0.0))
    node.limit(5)
    readers = await node.hold(2)
    node.limit(None)
    assert await node.answer(readers) == [200] * 2
    await until(lambda: node.load == (0, 0))
