"""Which queued request gets a free server, in two workers: greedy and impatient clients, sessions."""

import asyncio
from dataclasses import replace

import pytest

from gslb.balancer.proxy.servers import request_queue
from gslb.model import Queue, State, Status, Sticky, World
from tests.integration.balancer.proxy.sticky_sessions import SECRET
from tests.support.clocks.async_wait import until
from tests.support.proxy.proxy_harness import OK, one_response, plan_of, pool_of, read_head

pytestmark = pytest.mark.quick_clock

GREEDY = "127.0.1.1"


class Client:
    """One request, on a connection of its own."""

    def __init__(self, reader, writer) -> None:
        self.reader, self.writer = reader, writer

    async def fields(self) -> dict[str, str]:
        return (await one_response(self.reader))[1]


class Node:
    """Two workers in front of servers with one slot each. Only the test advances their clock."""

    def __init__(self) -> None:
        self.workers = []
        self.servers = []
        self.clients: list[Client] = []
        self.now = 0.0
        self._writers = {}

    async def stay_silent(self, server, reader, writer):
        while True:
            server.heads.append(await read_head(reader))
            self._writers[server.port] = writer

    @property
    def queued(self) -> int:
        return sum(len(worker.proxy.pools["web"].queue or ()) for worker in self.workers)

    def paths(self, server=0) -> str:
        return "".join(head.split()[1][1:].decode() for head in self.servers[server].heads)

    async def start(self, path: str, worker=0, cookie="a=b", source=None) -> Client:
        """Send a request, by default from a new address in the same network."""
        local = source or f"127.0.0.{len(self.clients) + 1}", 0
        port = self.workers[worker].port
        client = Client(*await asyncio.open_connection("127.0.0.1", port, local_addr=local))
        client.writer.write(f"GET /{path} HTTP/1.1\r\nHost: a\r\nCookie: {cookie}\r\n\r\n".encode())
        self.clients.append(client)
        return client

    async def send(self, path: str, worker=0, cookie="a=b", source=None) -> Client:
        def accepted() -> int:
            return self.queued + sum(len(server.heads) for server in self.servers)

        before = accepted()
        client = await self.start(path, worker, cookie, source)
        await until(lambda: accepted() > before)
        self.now += 0.01
        return client

    def answer(self, server=0) -> None:
        self._writers[self.servers[server].port].write(OK)

    async def serve(self, count: int, server=0) -> str:
        """Let a server go on to further requests, and return their paths."""
        heads = self.servers[server].heads
        for before in range(len(heads), len(heads) + count):
            self.answer(server)
            self.now += 0.01
            await until(lambda before=before: len(heads) > before)
        return self.paths(server)[-count:]

    async def give_up(self, client: Client, after_s: float) -> None:
        self.now += after_s
        client.writer.write_eof()
        assert await client.reader.read() == b""

    async def log_in(self) -> str:
        """Return the cookie of a session at the first server."""
        client = await self.send("")
        self.answer()
        return (await client.fields())["set-cookie"].partition(";")[0]

    def sees_down(self, server_id: str) -> None:
        for worker in self.workers:
            worker.proxy.swap(World(worker.plan, Status(servers={f"web/{server_id}": State.DOWN})))


@pytest.fixture
async def node_with(start, backend, monkeypatch):
    monkeypatch.setattr(request_queue, "YIELD_S", 600.0)
    node = Node()

    async def run(servers=1, **settings):
        node.servers = [await backend(node.stay_silent) for _ in range(servers)]
        pool = replace(pool_of(node.servers, max_connections=1), **{"queue": Queue()} | settings)
        plan = plan_of(pool, session_secret=SECRET)
        plan = replace(plan, balancer=replace(plan.balancer, region="eu-west"))
        node.workers = [await start(plan) for _ in range(2)]
        node.now = node.workers[0].proxy.runtime.clock()
        for worker, other in (node.workers, node.workers[::-1]):
            runtime = worker.proxy.runtime
            worker.proxy.pools["web"].inflight._others = (other.counters.cells,)
            runtime.clock = lambda: node.now
            runtime.wake = lambda _, to=other.proxy: to.runtime.loop.call_soon(to.serve_queues)
        return node

    yield run
    for client in node.clients:
        client.writer.close()


# Greedy clients


@pytest.mark.parametrize("worker", [0, 1])
async def test_a_greedy_client_delays_others_by_one_turn(node_with, worker):
    node = await node_with()
    for path in "ABCDE":
        await node.send(path, source=GREEDY)
    for path in "ab":
        await node.send(path, worker)
    assert await node.serve(6) == "BabCDE"


@pytest.mark.parametrize("worker", [0, 1])
async def test_a_full_queue_refuses_the_greedy_client(node_with, worker, caplog):
    node = await node_with(queue=Queue(size=3))
    *_, newest = [await node.send(path, source=GREEDY) for path in "ABCD"]
    await node.start("a", worker)
    await until(lambda: caplog.records)
    assert [(record.limit, record.client) for record in caplog.records] == [("queue_size", GREEDY)]
    for refused in (newest, await node.start("E", source=GREEDY)):
        assert (await refused.fields())["x-gslb-error"] == "queue_full"
    assert await node.serve(3) == "BaC"


async def test_a_full_queue_of_equal_clients_refuses_the_new_one(node_with):
    node = await node_with(queue=Queue(size=2))
    for path in "abc":
        await node.send(path)
    refused = await node.start("d", worker=1)
    assert (await refused.fields())["x-gslb-error"] == "queue_full"
    assert await node.serve(2) == "bc"


async def test_one_address_is_served_newest_first_too(node_with):
    node = await node_with()
    await node.send("A", source=GREEDY)
    await node.give_up(await node.send("B", source=GREEDY), after_s=10)
    for path in "CDE":
        await node.send(path, source=GREEDY)
    assert await node.serve(3) == "EDC"


# Clients that give up


async def test_an_abandoned_request_is_dropped_at_once_and_counts_as_failed(node_with):
    node = await node_with()
    await node.send("a")
    node.workers[0].proxy._loads_due = float("inf")  # the test takes the samples
    await node.give_up(await node.send("b"), after_s=0.5)
    await node.send("c")
    assert await node.serve(1) == "c"
    assert sum(sample.counts.failed for sample in node.workers[0].proxy.meter.take()) == 1


async def test_a_client_that_sends_and_closes_is_still_served(node_with):
    node = await node_with()
    await node.send("a")
    (await node.send("b")).writer.write_eof()
    await until(lambda: any(one.socket.paused for one in node.workers[0].proxy.connections))
    assert await node.serve(1) == "b"


async def test_the_newest_request_of_all_workers_goes_first_while_clients_give_up(node_with):
    node = await node_with()
    await node.send("a")
    await node.give_up(await node.send("b"), after_s=10)
    for path, worker in zip("cdefgh", (0, 1, 1, 0, 1, 1), strict=True):
        await node.send(path, worker)
    assert await node.serve(3) == "hgf"

    node.now += 4
    for worker in node.workers * 2:
        worker.proxy.serve_queues()
    assert await node.serve(3) == "cde"


async def test_a_client_that_outlasts_the_others_goes_first(node_with):
    node = await node_with()
    await node.send("a")
    await node.send("b", worker=1)
    node.now += 2
    await node.give_up(await node.send("c"), after_s=2)
    await node.send("d")
    await node.send("e")
    assert await node.serve(3) == "bed"


@pytest.mark.parametrize(("queued_s", "served_s", "first"), [(8, 2, "d"), (1, 25, "c")])
async def test_leaving_a_running_request_counts_only_after_a_long_queue(
    node_with, queued_s, served_s, first
):
    node = await node_with()
    await node.send("a")
    client = await node.send("b")
    node.now += queued_s
    await node.serve(1)
    node.now += served_s
    client.writer.write_eof()
    await until(lambda: any(one.socket.paused for one in node.workers[0].proxy.connections))
    await node.send("c")
    await node.send("d")
    assert await node.serve(1) == first


async def test_timeouts_reverse_the_order_too(node_with):
    node = await node_with()
    await node.send("a")
    client = await node.send("b")
    node.now += 31
    assert (await client.fields())["x-gslb-error"] == "queue_timeout"
    await node.send("c")
    await node.send("d")
    assert await node.serve(2) == "dc"


async def test_a_patient_client_outlasts_a_backlog_of_almost_30_seconds(node_with):
    node = await node_with()
    for path in "abc":
        await node.send(path)
    node.now += 29
    await until(lambda: node.workers[0].proxy.runtime.now == node.now)
    assert await node.serve(2) == "bc"


async def test_the_wait_ends_when_the_last_server_goes_down(node_with):
    node = await node_with()
    await node.send("a")
    client = await node.send("b")
    node.sees_down("web-1")
    assert (await client.fields())["x-gslb-error"] == "no_healthy_server"


@pytest.mark.parametrize("is_moving", [False, True])
async def test_a_long_wait_suggests_a_hang_only_if_the_queue_stands_still(node_with, is_moving):
    node = await node_with()
    proxy = node.workers[0].proxy
    proxy._loads_due = float("inf")
    proxy.meter._clock = proxy.runtime.clock
    for path in "abc":
        await node.send(path)
    node.now += 6
    await until(lambda: proxy.runtime.now == node.now)
    if is_moving:
        await node.serve(1)
    node.now += 6
    await until(lambda: proxy.runtime.now == node.now)
    overdue = sum(vote.failed for sample in proxy.meter.take() for vote in sample.overdue)
    assert overdue == (0 if is_moving else 3)


@pytest.mark.parametrize("workers", [(0, 0), (0, 0, 1)], ids=["empty", "behind the other"])
async def test_a_wake_up_for_another_pool_is_not_passed_on(node_with, workers):
    node = await node_with()
    for worker in workers:
        await node.send("a", worker)
    woken = []
    node.workers[1].proxy.runtime.wake = woken.append
    node.workers[1].proxy.serve_queues()
    assert woken == []


# Sticky sessions


async def test_a_session_waits_for_its_server_and_holds_up_nobody_else(node_with):
    node = await node_with(2, sticky=Sticky())
    cookie = await node.log_in()
    await node.send("a", 0, cookie)
    await node.send("b", 1, cookie)
    await node.send("c", 0)
    await node.send("d", 1)
    assert node.paths(1) == "c"
    assert await node.serve(1, server=1) == "d"
    assert await node.serve(1) == "b"


async def test_a_session_in_a_stick_table_waits_too(node_with):
    node = await node_with(2, sticky=Sticky(by="cookie:a"))
    await node.send("a")
    await node.send("b")
    assert await node.serve(1, server=0 if node.paths(0) else 1) == "b"


async def test_sessions_and_new_clients_keep_their_order(node_with):
    node = await node_with(sticky=Sticky())
    cookie = await node.log_in()
    for path, worker in zip("aBcDeFGh", (0, 1, 0, 0, 1, 0, 1, 1), strict=True):
        await node.send(path, worker, cookie if path.isupper() else "a=b")
    assert await node.serve(7) == "BcDeFGh"


async def test_a_session_stops_waiting_for_a_server_that_goes_down(node_with):
    node = await node_with(2, sticky=Sticky())
    cookie = await node.log_in()
    await node.send("a", 0, cookie)
    await node.send("b", 0, cookie)
    node.sees_down("web-1")
    await until(lambda: node.paths(1) == "b")


async def test_without_a_queue_another_server_takes_the_request(node_with):
    node = await node_with(2, sticky=Sticky(), queue=None)
    cookie = await node.log_in()
    await node.send("a", 0, cookie)
    await node.send("b", 0, cookie)
    assert node.paths(1) == "b"
