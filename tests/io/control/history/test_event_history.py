"""Nodes share their events through real Redis servers, which are away, lose their data, or hold junk."""

import asyncio
import contextlib
import re
import time
from collections import deque
from pathlib import Path
from types import SimpleNamespace

import pytest
from redis import Redis
from yarl import URL

from gslb.admin.request_schema import read_query
from gslb.common.events import Event
from gslb.control.history import event_history, shared_history
from gslb.control.history.entries import KEEP_S, Entry, newest_changes
from gslb.control.history.event_history import EventHistory
from gslb.control.history.models import EventsQuery
from gslb.control.history.redis_messages import RedisMessages
from gslb.errors import StoreUnavailable
from gslb.store.redis import RedisStore
from gslb.store.store import Report
from tests.support.redis_server import SIGNER, RedisServer
from tests.support.redis_topologies import cluster
from tests.support.sandbox import patience

pytestmark = pytest.mark.usefixtures("patient_redis")


@pytest.fixture(autouse=True)
def fast(monkeypatch):
    monkeypatch.setattr(event_history, "PEER_DISCOVERY_S", 0.0)
    monkeypatch.setattr(shared_history, "PEER_DISCOVERY_S", 0.0)
    monkeypatch.setattr(shared_history, "UNREACHABLE_S", 0.5)
    monkeypatch.setattr(shared_history, "RESEND_STAGGER_S", 0.1)
    monkeypatch.setattr(shared_history, "POLL_S", 0.05)
    monkeypatch.setattr(shared_history, "RETRY_S", 0.1)


class Node:
    """The history of one node."""

    last_s = 0.0

    def __init__(self, folder, name, *urls):
        folder.mkdir(exist_ok=True)
        context = SimpleNamespace(
            node=name, directory=SimpleNamespace(path=folder), unix_s=time.time
        )
        self.events = deque(maxlen=1000)
        self.part = EventHistory(context, SIGNER, urls, self.events)

    async def __aenter__(self):
        self.task = asyncio.create_task(self.part.run())
        return self

    async def __aexit__(self, *_):
        self.task.cancel()
        with contextlib.suppress(asyncio.CancelledError):
            await self.task
        await self.part.stop()

    def drain(self, *subjects):
        # within a millisecond, no node is the first
        Node.last_s = begin_s = max(time.monotonic(), Node.last_s + 0.002)
        for number, subject in enumerate(subjects):
            at_s = begin_s + number * 1e-5  # two events of one node never have the same microsecond
            self.events.append(Event("override", subject, "drain", "", "ada", {}, at_s))

    async def answer(self, query=""):
        return await self.part._get_events(read_query(EventsQuery, URL(query).query))

    async def shows(self, *subjects, query=""):
        """Waits until it shows exactly these, the newest first."""
        found = None
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(20 * patience()):
                while (found := [one.subject for one in (await self.answer(query)).events]) != list(
                    subjects
                ):
                    await asyncio.sleep(0.02)
        assert found == list(subjects)


@pytest.mark.needs("redis-server")
async def test_a_redis_that_was_away_or_lost_its_data_gets_all_events(tmp_path):
    with RedisServer() as one, RedisServer() as other:
        other.stop()
        async with Node(tmp_path / "a", "edge-1", one.url, other.url) as first:
            first.drain("eu-west", "us-east")
            async with Node(tmp_path / "b", "edge-2", one.url) as second:
                await second.shows("us-east", "eu-west")  # by the Redis that was there
            other.start()
            async with Node(tmp_path / "c", "edge-3", other.url) as third:
                await third.shows("us-east", "eu-west")  # by the one that was away
                other.stop()
                other.start()  # empty
                first.drain("ap-south")
                await third.shows("ap-south", "us-east", "eu-west")
            async with Node(tmp_path / "d", "edge-4", other.url) as fourth:
                # the older ones were sent again
                await fourth.shows("ap-south", "us-east", "eu-west")
        # the node that saw them and all Redis are gone
        async with Node(tmp_path / "c", "edge-3") as third:
            await third.shows("ap-south", "us-east", "eu-west")
            kept = await third.answer("?subject=us-east")
            assert [(row.node, row.author) for row in kept.events] == [("edge-1", "ada")]
            assert kept.is_shared is False


@pytest.mark.needs("redis-server")
async def test_the_events_of_a_node_that_is_down_come_back_from_the_others(tmp_path):
    with RedisServer() as server:
        second, third = (Node(tmp_path / name, name, server.url) for name in ("edge-2", "edge-3"))
        async with second, third:
            async with Node(tmp_path / "a", "edge-1", server.url) as first:
                first.drain(*(f"r{number}" for number in range(150)))  # more than one message
                await second.shows("r149", query="?limit=1")
                await third.shows("r149", query="?limit=1")
            server.stop()
            server.start()  # empty
            second.drain("eu-west")
            async with Node(tmp_path / "d", "edge-4", server.url) as new:
                await new.shows("eu-west", *(f"r{number}" for number in range(149, -1, -1)))
                assert {one.node for one in (await new.answer()).events} == {
                    "edge-1",
                    "edge-2",
                }


@pytest.mark.needs("redis-server")
async def test_they_come_back_in_a_large_cluster_and_if_redis_restarts_with_older_data(
    tmp_path, monkeypatch
):
    monkeypatch.setattr(shared_history, "RESEND_NODES_MAX", 1)
    with RedisServer() as server, Redis(port=server.port) as raw:
        async with Node(tmp_path / "b", "edge-2", server.url) as second:
            second.drain("eu-west")
            await second.shows("eu-west")
            async with Node(tmp_path / "a", "edge-1", server.url) as first:
                first.drain("one")
                await second.shows("one", "eu-west")
                kept = {key: raw.dump(key) for key in raw.keys("gslb:test:events*")}
                first.drain("two")
                await second.shows("two", "one", "eu-west")
            second.drain("us-east")  # the last row is that of a living node
            await second.shows("us-east", "two", "one", "eu-west")
            raw.flushall()
            for key, value in kept.items():
                raw.restore(key, 0, value)
            async with Node(tmp_path / "d", "edge-4", server.url) as new:
                await new.shows("us-east", "two", "one", "eu-west")


@pytest.mark.needs("redis-server")
async def test_a_clock_that_is_wrong_until_others_report_dates_nothing_wrongly(
    tmp_path, monkeypatch
):
    monkeypatch.setattr(shared_history, "PEER_DISCOVERY_S", 2.0)
    with RedisServer() as server, Redis(port=server.port) as raw:
        first, second = (
            Node(tmp_path / "a", "edge-1", server.url),
            Node(tmp_path / "b", "edge-2", server.url),
        )
        second.part._context.unix_s = lambda: time.time() - 3600
        async with first, second, asyncio.timeout(20 * patience()):
            first.drain("eu-west")
            while not (raw.exists("gslb:test:events:edge-1") and second.part._table.is_open):
                await asyncio.sleep(0.02)
            second.drain("us-east")
            while not raw.exists("gslb:test:events:edge-2"):  # a node reads before it writes
                await asyncio.sleep(0.02)
            second.part._context.unix_s = time.time
            await second.shows("eu-west", "us-east")
            found = [(await one.answer("?subject=eu-west")).events[0].at for one in (first, second)]
            assert found[0] == found[1]


@pytest.mark.needs("redis-server")
async def test_nothing_is_added_after_events_that_redis_has_lost():
    with RedisServer() as server:
        events = RedisMessages(server.url, "test", "events", 100)
        await events.add("edge-1", ("edge-1", b"one"), "1-1", "")
        server.stop()
        server.start()  # between a node's question and its answer
        with contextlib.suppress(StoreUnavailable):
            await events.add("edge-1", ("edge-1", b"two"), "1-2", "1-1")
        await events.add("edge-1", ("edge-1", b"two"), "1-2", "1-1")
        assert await events.read("edge-1", 0) == ("", False, [])
        await events.close()


@pytest.mark.needs("redis-server")
@pytest.mark.parametrize("ahead_ms", [5000, 5000.5, 5001.5, 59_000, 61_000, 3_600_000])
async def test_no_score_of_others_hides_the_next_message(ahead_ms):
    with RedisServer() as server, Redis(port=server.port) as raw:
        events = RedisMessages(server.url, "test", "events", 100)
        await events.add("edge-1", ("edge-1", b"one"), "1-1", "")
        raw.zadd("gslb:test:events", {b"junk": int(time.time() * 1000) + ahead_ms})
        (*_, (score, _, _)) = (await events.read("edge-1", 0)).messages
        await events.add("edge-1", ("edge-1", b"two"), "1-2", "1-1")
        page = await events.read("edge-1", score)
        if page.is_lost:
            page = await events.read("edge-1", 0)
        assert b"two" in [data for _, _, data in page.messages]
        await events.close()


@pytest.mark.needs("redis-server")
async def test_junk_in_redis_harms_nothing(tmp_path):
    with RedisServer() as server, Redis(port=server.port) as raw:
        key = "gslb:test:events"
        junk = [b"", b"x", b"edge-1\n{", b"\xff\n" + b"x" * 1_000_000]
        raw.zadd(key, dict(zip(junk, (-1e300, 1.5, 1e15, float("inf")), strict=True)))
        raw.lpush(f"{key}:edge-1", "a list")
        async with (
            Node(tmp_path / "a", "edge-1", server.url) as first,
            Node(tmp_path / "b", "edge-2", server.url) as second,
        ):
            first.drain("eu-west")
            await second.shows("eu-west")
            raw.set(key, "a string")
            first.drain("us-east")
            await second.shows("us-east", "eu-west")
        assert raw.type(key) == b"zset"
        assert 0 < raw.ttl(key) <= KEEP_S


@pytest.mark.needs("redis-server")
async def test_a_disk_that_takes_nothing_costs_old_events_only_and_others_hear_of_it(
    tmp_path, caplog, monkeypatch
):
    monkeypatch.setattr(shared_history, "PENDING_MAX", 2)
    with RedisServer() as server:
        first, file = Node(tmp_path / "a", "edge-1", server.url), tmp_path / "a" / "history.db"
        file.mkdir()  # nobody can write this file, not even root
        async with first, Node(tmp_path / "b", "edge-2", server.url) as second:
            first.drain("one", "two", "three")
            await first.shows("three", "two")
            await second.shows("three", "two")
            while not (await first.answer()).storage_error:
                await asyncio.sleep(0.02)
            assert first.part.dropped == 1
            said = [one.message for one in caplog.records if one.name == "gslb.history"]
            assert said == ["the history can't be written; the node continues without it"]
            file.rmdir()
            first.drain("four")
            await first.shows("four", "three", "two")
            await second.shows("four", "three", "two")


async def test_a_problem_is_over_when_the_file_can_be_opened(tmp_path):
    file = tmp_path / "a" / "history.db"
    file.mkdir(parents=True)
    async with Node(tmp_path / "a", "edge-1") as node, asyncio.timeout(20 * patience()):
        while not node.part.storage_error:
            await asyncio.sleep(0.02)
        file.rmdir()
        while node.part.storage_error:
            await asyncio.sleep(0.02)


@pytest.mark.needs("redis-server")
async def test_a_damaged_file_is_replaced_and_filled_from_redis(tmp_path):
    with RedisServer() as server:
        async with Node(tmp_path / "a", "edge-1", server.url) as first:
            first.drain("one")
            async with Node(tmp_path / "b", "edge-2", server.url) as second:
                await second.shows("one")
            (tmp_path / "b" / "history.db").write_bytes(b"not a database" * 900)
            async with Node(tmp_path / "b", "edge-2", server.url) as second:
                await second.shows("one")


@pytest.mark.needs("redis-cli", "redis-server")
async def test_a_redis_cluster_has_them_too(tmp_path):
    with cluster(tmp_path) as (_, url):
        async with (
            Node(tmp_path / "a", "edge-1", url) as first,
            Node(tmp_path / "b", "edge-2", url) as second,
        ):
            first.drain("eu-west", "us-east")
            await second.shows("us-east", "eu-west")


@pytest.mark.needs("redis-server")
async def test_the_redis_user_of_the_documents_may_do_all_of_it(tmp_path):
    page = (Path(__file__).parents[4] / "docs/state.md").read_text()
    rules = (
        re.search(r"user gslb (on >PASSWORD .*?)\n *\n", page, re.DOTALL)[1]
        .replace("```", "")
        .split()
    )
    with RedisServer() as server:
        assert server.ask("ACL", "SETUSER", "gslb", *rules) == "OK"
        url = server.url.replace("//", "//gslb:PASSWORD@")
        async with (
            Node(tmp_path / "a", "edge-1", url) as first,
            Node(tmp_path / "b", "edge-2", url) as second,
        ):
            first.drain("eu-west", "us-east")
            await second.shows("us-east", "eu-west")


@pytest.mark.needs("redis-server")
async def test_a_redis_that_is_full_of_events_has_room_for_health():
    with RedisServer("--maxmemory", "4mb") as full:
        events, store = (
            RedisMessages(full.url, "test", "events", 10_000),
            RedisStore(full.url, SIGNER, timeout_s=10),
        )
        full_at = ""
        for number in range(1000):
            with contextlib.suppress(StoreUnavailable):
                await events.add(
                    "edge-1", ("edge-1", b"%d" % number * 2000), f"{number}", f"{full_at}"
                )
                full_at = number
        assert 100 < full_at < 999
        assert await store.publish(Report("view", "edge-1", 1, 1, {"regions": {}}), 30) == (1, 1)
        await events.close()
        await store.close()


async def test_the_events_of_one_region_leave_room_for_those_of_others(tmp_path):
    node = Node(tmp_path, "edge-1")
    now_ms = int(time.time() * 1000)

    def entry(name, ago_ms):
        return Entry(name, 1, ago_ms, now_ms - ago_ms, 0, "server", "web-1", "down", "", "", {})

    forged = [entry(f"eu-west/x{number}", number) for number in range(2000)]
    await node.part._add([*forged, entry("edge-2", 9000), entry("us-east/a", 9001)])
    listed = await node.answer("?limit=100")
    recent = newest_changes(await node.part.newest(1000), 10)
    await node.part.stop()
    assert (len(listed.events), listed.has_more, len(recent)) == (100, True, 10)
    for events in (listed.events, recent):
        assert [event.node for event in events[-2:]] == ["edge-2", "us-east/a"]
