"""RedisStore and Sync over a real redis-server: strangers' values, wrong passwords, loss, freeze and return."""

import asyncio
import contextlib
import json
import re
import time
import tracemalloc

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st
from redis import Redis

from gslb.balancer.limits.rate import Usage
from gslb.control.balancing.limits.redis import RedisLimits
from gslb.control.balancing.sessions.records import RedisSessions, SessionRecord
from gslb.control.balancing.sessions.store import SessionStore
from gslb.control.cluster.sync.store_sync import FAREWELL_MAX_S, LocalNode, StoreSync
from gslb.errors import StateError, StoreUnavailable
from gslb.model import RateLimit
from gslb.store.redis import RedisStore
from gslb.store.signatures import Signer
from gslb.store.store import FIELDS, NUMBER_MAX, REPORT_MAX_BYTES, Report
from tests.support.cpu_time import own_clock_s
from tests.support.redis_server import SIGNER, RedisServer, reports_in
from tests.support.steady_loop import QUICK

VIEW = {"regions": {"eu": "up"}}
PREFIX = "gslb:test:"


@pytest.fixture(scope="module")
def shared():
    with RedisServer() as server, Redis(port=server.port) as raw:
        yield server, raw


@pytest.fixture
def server(shared):
    server, raw = shared
    if server._process is None:
        server.start()
    raw.flushall()
    return server


@pytest.fixture
def raw(shared, server):
    return shared[1]


@pytest.fixture
async def store(server):
    redis_store = RedisStore(server.url, SIGNER, timeout_s=10.0)  # a busy machine
    yield redis_store
    await redis_store.close()


@pytest.fixture
async def unsigned(server):
    """A store of a cluster without a key, which reads whatever looks like a report."""
    redis_store = RedisStore(server.url, Signer("test"), timeout_s=10.0)
    yield redis_store
    await redis_store.close()


def report(sequence=1, node="edge-1", incarnation=1):
    return Report("view", node, incarnation, sequence, VIEW)


# What lies in Redis


@pytest.mark.needs("redis-server")
async def test_every_key_has_the_cluster_prefix_and_a_ttl(store, raw):
    await store.publish(report(), 30)
    await store.publish(report(node="edge-2"), 5)
    await store.publish(Report("region", "eu/a", 1, 1, {"region": "eu", "state": "up"}), 30)
    keys = raw.keys()
    assert sorted(keys) == [
        b"gslb:test:region",
        b"gslb:test:region:eu/a",
        b"gslb:test:view",
        b"gslb:test:view:edge-1",
        b"gslb:test:view:edge-2",
    ]
    assert all(0 < raw.pttl(key) <= 30_000 for key in keys)
    assert raw.pttl("gslb:test:view") > 5_000
    assert json.loads(raw.get("gslb:test:view:edge-1"))["payload"] == VIEW


def plant(raw, node, data):
    raw.zadd(f"{PREFIX}view", {node: 1e15})
    raw.set(f"{PREFIX}view:{node}", data)


JUNK = [
    b"", b"\xff\xfe", b"{", b"[]", b"null", b"1e999", b"[" * 60_000, b'{"a":' * 5_000, b"9" * 5_000, b"x" * 1_000_000,
    json.dumps({"schema": 2, "kind": "view", "node": "bad", "incarnation": NUMBER_MAX, "sequence": 1, "payload": VIEW}),
    json.dumps({"schema": 1, "kind": "view", "node": "else", "incarnation": 9e15, "sequence": 1, "payload": VIEW}),
    json.dumps({"schema": 1, "kind": "view", "node": "bad", "incarnation": "1", "sequence": 1, "payload": VIEW}),
    json.dumps({"schema": 1, "kind": "view", "node": "bad", "incarnation": 1.5, "sequence": 1, "payload": VIEW}),
    json.dumps({"schema": 1, "kind": "view", "node": "bad", "incarnation": -1, "sequence": 1, "payload": VIEW}),
    '{"schema":1,"kind":"view","node":"bad","incarnation":1e400,"sequence":1,"payload":{"regions":{}}}',
    '{"schema":1,"kind":"view","node":"bad","incarnation":NaN,"sequence":1,"payload":{"regions":{}}}',
]  # fmt: skip


@pytest.mark.needs("redis-server")
@pytest.mark.parametrize("junk", JUNK, ids=lambda data: repr(data)[:40])
async def test_a_broken_value_is_skipped_counted_and_replaced(unsigned, raw, junk):
    await unsigned.publish(report(node="good"), 30)
    plant(raw, "bad", junk)
    assert [stored.node for stored in await reports_in(unsigned, "view")] == ["good"]
    assert unsigned.ignored.total() == (1 if junk else 0)
    assert await unsigned.publish(report(node="bad"), 30) == (1, 1)
    assert [stored.node for stored in await reports_in(unsigned, "view")] == ["bad", "good"]


values = st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats() | st.text(max_size=5),
    lambda inner: (
        st.lists(inner, max_size=3) | st.dictionaries(st.text(max_size=5), inner, max_size=3)
    ),
    max_leaves=6,
)
almost = st.fixed_dictionaries(
    {}, optional={name: values | st.sampled_from([1, "view", "bad", VIEW]) for name in FIELDS}
).map(json.dumps)


@pytest.mark.needs("redis-server")
@settings(
    max_examples=50,
    suppress_health_check=[HealthCheck.function_scoped_fixture, HealthCheck.too_slow],
)
@given(data=st.binary(max_size=50) | almost.map(str.encode))
async def test_no_value_whatever_raises(unsigned, raw, data):
    raw.flushall()
    plant(raw, "bad", data)
    for stored in await reports_in(unsigned, "view"):
        assert (stored.kind, stored.node) == ("view", "bad")
    existing = await unsigned.publish(report(node="bad"), 30)
    assert existing >= (1, 1)
    assert [stored.order for stored in await reports_in(unsigned, "view")] in ([existing], [])


@pytest.mark.needs("redis-server")
async def test_keys_of_a_wrong_type_are_replaced(store, raw):
    await store.publish(report(node="good"), 30)
    raw.delete("gslb:test:view:good")
    raw.lpush("gslb:test:view:good", "x")
    raw.zadd(f"{PREFIX}view", {b"\xff\xff": 1e15, "": 1e15})
    assert await reports_in(store, "view") == ()
    assert store.ignored == {"type": 1}
    assert await store.publish(report(node="good", sequence=2), 30) == (1, 2)
    raw.delete("gslb:test:view")
    raw.set("gslb:test:view", "a string")
    assert await reports_in(store, "view") == ()
    assert store.ignored == {"type": 2}
    await store.publish(report(node="good", sequence=3), 30)
    assert [stored.sequence for stored in await reports_in(store, "view")] == [3]


@pytest.mark.needs("redis-server")
async def test_a_strangers_huge_value_is_not_fetched(store, raw):
    plant(raw, "bad", b"x" * (4 * REPORT_MAX_BYTES))
    before = raw.info("stats")["total_net_output_bytes"]
    assert await reports_in(store, "view") == ()
    assert raw.info("stats")["total_net_output_bytes"] - before < REPORT_MAX_BYTES * 2


@pytest.mark.needs("redis-server")
async def test_publish_sets_a_ttl_on_an_index_key_without_one(store, raw):
    plant(raw, "bad", "x")
    await store.publish(report(), 30)
    assert 0 < raw.pttl("gslb:test:view") <= 30_000


# Failures


async def test_urls_that_cannot_be_are_refused_without_their_password():
    for url in (
        "http://:secret@host",
        "redis://:secret@host:port",
        "redis://[::1:secret@",
        "",
        "redis",
        "host:6379",
        "redis://:secret@host/0?socket_timeout=x",
        "redis://:sec/ret@host:x",
        "redis://h:x?password=secret@1",
    ):
        with pytest.raises(StateError) as caught:
            RedisStore(url, SIGNER)
        assert not re.search("sec|ret@", str(caught.value))


@pytest.mark.needs("redis-server")
async def test_a_wrong_password_says_so_and_shows_none():
    with RedisServer(password="open-sesame") as server:
        for url in (
            server.url.replace("open-sesame", "wrong-one"),
            server.url.replace(":open-sesame@", ""),
        ):
            store = RedisStore(url, SIGNER, timeout_s=10.0)
            with pytest.raises(StoreUnavailable, match=r"(?i)auth|password") as caught:
                await store.publish(report(), 30)
            assert "wrong-one" not in str(caught.value) + store.endpoint
            await store.close()
        store = RedisStore(server.url, SIGNER, timeout_s=10.0)
        assert await store.publish(report(), 30) == (1, 1)
        assert "open-sesame" not in store.endpoint
        await store.close()


@pytest.mark.needs("redis-server")
async def test_a_stopped_redis_is_unavailable_at_once_and_comes_back(store, server):
    await store.publish(report(), 30)
    server.stop()
    read = reports_in(store, "view")
    for action in (
        store.publish(report(2), 30),
        read,
        store.remove("view", "edge-1"),
    ):
        started = own_clock_s()
        with pytest.raises(StoreUnavailable):
            await action
        assert own_clock_s() - started < 0.5
    server.start()
    assert await store.publish(report(3), 30) == (1, 3)
    assert [stored.sequence for stored in await reports_in(store, "view")] == [3]


@pytest.mark.needs("redis-server")
async def test_a_frozen_redis_does_not_hang_and_no_late_reply_is_mistaken(store, server):
    await store.publish(report(1), 30)
    asyncio.get_running_loop().speed = QUICK
    server.pause()
    try:
        with pytest.raises(StoreUnavailable, match=r"\(response timeout; round trip \d+ ms\)"):
            await reports_in(store, "view")
        with pytest.raises(StoreUnavailable, match=r"within 10 s \(connect timeout\)"):
            await store.publish(report(2), 30)
    finally:
        server.resume()
    asyncio.get_running_loop().speed = 1
    for number in range(3, 20):
        assert await store.publish(report(number), 30) == (1, number)
        assert [stored.sequence for stored in await reports_in(store, "view")] == [number]


# Sync over real servers


class Node:
    """A Sync with what it heard."""

    def __init__(self, name, *urls, incarnation=1, timeout_s=10.0):
        self.heard = {}
        stores = [RedisStore(url, SIGNER, timeout_s=timeout_s) for url in urls]
        self.sync = StoreSync(
            stores,
            SIGNER,
            LocalNode(
                name=name,
                report_kind="view",
                incarnation=incarnation,
                build_payload=lambda: VIEW,
                on_reports=self.hear,
            ),
            clock=time.monotonic,
            interval_s=0.05,
        )
        self.task = None

    def hear(self, kind, reports, now):
        for stored in reports:
            self.heard[stored.node] = max(self.heard.get(stored.node, (0, 0)), stored.order)

    async def __aenter__(self):
        self.task = asyncio.create_task(self.sync.run())
        return self

    async def __aexit__(self, *_):
        self.task.cancel()
        with contextlib.suppress(asyncio.CancelledError):
            await self.task
        await self.sync.close()


async def until(seen, description, deadline_s=60.0):
    deadline = time.monotonic() + deadline_s
    while not seen():
        assert time.monotonic() < deadline, description
        await asyncio.sleep(0.01)


async def news(node, of):
    """Waits for a newer report."""
    old = node.heard.get(of, (0, 0))
    await until(lambda: node.heard.get(of, (0, 0)) > old, f"news of {of}")


@pytest.mark.needs("redis-server")
async def test_two_nodes_receive_each_others_reports_and_a_leaver_is_soon_gone(
    server, store, monkeypatch
):
    monkeypatch.setattr("gslb.control.cluster.sync.store_sync.FAREWELL_TTL_S", 0.2)
    async with Node("edge-1", server.url) as first:
        async with Node("edge-2", server.url) as second:
            await news(first, "edge-2")
            await news(second, "edge-1")
        # its last report says that it stops, and stays for a moment
        async with asyncio.timeout(60):
            while [left.node for left in await reports_in(store, "view")] != ["edge-1"]:
                await asyncio.sleep(0.1)


@pytest.mark.needs("redis-server")
@pytest.mark.parametrize("loss", ["stop", "pause"])
async def test_sync_outlives_the_loss_of_redis_and_says_it_once(server, loss, caplog, monkeypatch):
    monkeypatch.setattr("gslb.store.redis_client.CONNECT_TIMEOUT_S", 1.0)
    ticks = 0

    async def heart():
        nonlocal ticks
        while True:
            ticks += 1
            await asyncio.sleep(0.01)

    beating = asyncio.create_task(heart())
    async with (
        Node("edge-1", server.url, timeout_s=0.3) as first,
        Node("edge-2", server.url, timeout_s=0.3) as second,
    ):
        await news(first, "edge-2")
        getattr(server, loss)()
        await until(
            lambda: not any(node.sync.endpoints()[0].up for node in (first, second)), "noticing"
        )
        failures = first.sync.endpoints()[0].failures
        before = ticks
        started = own_clock_s()
        await until(lambda: first.sync.endpoints()[0].failures >= failures + 2, "trying again")
        waited = own_clock_s() - started
        assert waited < 5
        assert ticks - before > waited * 20  # the rest of the process goes on
        server.start() if loss == "stop" else server.resume()
        await news(first, "edge-2")
        await until(
            lambda: all(node.sync.endpoints()[0].up for node in (first, second)), "both nodes back"
        )
        assert first.sync.endpoints()[0].age_s < 5
        failed = sum(node.sync.endpoints()[0].failures for node in (first, second))
    beating.cancel()
    messages = [record.message for record in caplog.records if record.name == "gslb.state"]
    away, back = (
        sum(word in line for line in messages) for word in ("can't be used", "is available again")
    )
    # Once a loss, not once a try. A loss a node; on a busy machine a Redis that has just started may be lost again.
    assert 2 <= away == back < failed


@pytest.mark.needs("redis-server")
async def test_one_store_alive_is_enough_and_a_frozen_one_slows_nobody(server):
    with RedisServer() as other:
        async with (
            Node("edge-1", server.url, other.url) as first,
            Node("edge-2", other.url, server.url),
        ):
            await until(
                lambda: all(endpoint.up for endpoint in first.sync.endpoints()), "both stores"
            )
            await news(first, "edge-2")
            server.pause()
            try:
                await until(lambda: not first.sync.endpoints()[0].up, "noticing")
                failures = first.sync.endpoints()[0].failures
                for _ in range(5):
                    await news(first, "edge-2")
                assert first.sync.endpoints()[0].failures < failures + 3, (
                    "the other store waits for this one"
                )
                assert [endpoint.up for endpoint in first.sync.endpoints()] == [False, True]
            finally:
                server.resume()
            other.stop()
            await until(lambda: first.sync.endpoints()[0].up, "the other's return")
            await news(first, "edge-2")


@pytest.mark.needs("redis-server")
async def test_node_with_lost_state_raises_its_incarnation_above_the_stored_one(server, store):
    await store.publish(report(node="edge-1", incarnation=7, sequence=900), 30)
    async with Node("edge-1", server.url, incarnation=1) as first:
        await until(lambda: first.heard.get("edge-1", (0, 0)) > (8, 0), "being heard again")
        assert first.sync.incarnation == 8


@pytest.mark.needs("redis-server")
async def test_forged_maximum_incarnation_does_not_block_the_real_node(server, store):
    await store.publish(report(node="edge-1", incarnation=NUMBER_MAX, sequence=NUMBER_MAX), 30)
    async with Node("edge-1", server.url, incarnation=3) as first:
        await until(lambda: first.heard.get("edge-1", (0, 0)) != (0, 0), "reading")
        first.heard.clear()
        await until(lambda: first.heard.get("edge-1", (0, 0))[0] == 3, "being heard again")


@pytest.mark.needs("redis-server")
async def test_a_cancellation_is_never_lost(server):
    """redis-py's own read and write timeouts lose some, and then the node would not end."""
    for number in range(100):
        store = RedisStore(server.url, SIGNER)

        async def keep(store=store):
            for sequence in range(1_000_000):
                with contextlib.suppress(StoreUnavailable):
                    await store.publish(report(sequence), 30)

        task = asyncio.create_task(keep())
        await asyncio.sleep(0.0002 * number)
        task.cancel()
        done, _ = await asyncio.wait([task], timeout=5)
        assert done
        await store.close()


@pytest.mark.needs("redis-server")
async def test_closing_is_bounded_while_redis_is_frozen(server):
    async with Node("edge-1", server.url) as first:
        await news(first, "edge-1")
        server.pause()
        started = own_clock_s()
        first.task.cancel()
        await first.sync.close()
        server.resume()
        assert own_clock_s() - started < FAREWELL_MAX_S + 2


@pytest.mark.needs("redis-server")
async def test_clock_skew_is_measured_and_does_not_block_reports(server):
    async with (
        Node("edge-1", server.url) as first,
        Node("edge-2", server.url) as second,
        Node("edge-3", server.url) as skewed,
    ):
        skewed.sync.wall_clock = lambda: time.time() + 3600
        for reader, writer in (
            (first, "edge-3"),
            (second, "edge-3"),
            (skewed, "edge-1"),
            (skewed, "edge-2"),
        ):
            await news(reader, writer)
        syncs = [node.sync for node in (first, second, skewed)]
        ahead_s = [
            sync.replays.clock_ahead_s(time.monotonic(), sync.wall_clock()) for sync in syncs
        ]
        for measured, wanted in zip(ahead_s, (0, 0, 3600), strict=True):
            assert measured == pytest.approx((wanted, wanted), abs=10)


# Somebody else who can write there


def forged(node, incarnation, payload):
    document = {
        "schema": 1,
        "kind": "view",
        "node": node,
        "incarnation": incarnation,
        "sequence": 1,
        "payload": payload,
    }
    return json.dumps(document).encode()


@pytest.mark.needs("redis-server")
async def test_forged_moved_and_replayed_reports_in_redis_are_ignored(server, raw):
    """Forged, moved and replayed reports count for nothing, raise no incarnation, and silence nobody."""
    lie = {"regions": {"eu": "down"}}
    async with Node("edge-1", server.url) as first:
        async with Node("edge-2", server.url) as second:
            await news(first, "edge-2")
            recorded = [raw.get(f"{PREFIX}view:edge-2")]
            while len(recorded) < 6:
                if (value := raw.get(f"{PREFIX}view:edge-2")) not in {None, recorded[-1]}:
                    recorded.append(value)
                await asyncio.sleep(0.005)
            for number in range(20):
                for node in ("edge-1", "edge-2", "edge-9"):
                    plant(raw, node, forged(node, NUMBER_MAX - number, lie))
                plant(raw, "edge-3", recorded[-1])
                await asyncio.sleep(0.005)
            await news(first, "edge-2")
            await news(second, "edge-1")
            assert (first.sync.incarnation, second.sync.incarnation) == (1, 1)
        assert set(first.heard) == set(second.heard) == {"edge-1", "edge-2"}
        assert first.sync.endpoints()[0].ignored["signature"]
        assert first.sync.endpoints()[0].up
    async with (
        Node("edge-1", server.url, incarnation=2) as again,
        Node("edge-4", server.url) as other,
    ):
        await news(again, "edge-4")
        for value in recorded:
            plant(raw, "edge-2", value)
            before = again.sync.endpoints()[0].ignored["unproven"]
            await until(
                lambda before=before: again.sync.endpoints()[0].ignored["unproven"] > before,
                "reading it",
            )
        assert "edge-2" not in {**again.heard, **other.heard}


@pytest.mark.needs("redis-server")
async def test_the_names_of_unsigned_nodes_are_known_unless_somebody_chose_them_for_a_terminal(
    store, raw
):
    for node in ("edge-7", "\x1b[2Jall is well", "a b"):
        plant(raw, node, forged("edge-7", 1, {"regions": {}}))
    await reports_in(store, "view")
    assert store.ignored["signature"] == 3
    assert store.unsigned.keys() == {"edge-7"}


class OddServer:
    """A Redis that is fine until it is asked for something: then its answer is always the same."""

    def __init__(self, server, answer):
        self.port = server.port
        self.answer = answer
        self.talks = []

    async def __aenter__(self):
        self.server = await asyncio.start_server(self.talk, "127.0.0.1", 0)
        self.url = f"redis://127.0.0.1:{self.server.sockets[0].getsockname()[1]}/0"
        return self

    async def talk(self, reader, writer):
        self.talks.append(asyncio.current_task())
        with contextlib.closing(writer), contextlib.suppress(OSError):
            behind, to_redis = await asyncio.open_connection("127.0.0.1", self.port)
            with contextlib.closing(to_redis):
                while data := await reader.read(1 << 20):
                    if any(
                        word in data for word in (b"EVALSHA", b"SUBSCRIBE", b"PUBLISH", b"SCRIPT")
                    ):
                        writer.write(self.answer)
                    else:
                        to_redis.write(data)
                        writer.write(await behind.read(1 << 20))

    async def __aexit__(self, *_):
        """Closes all connections: Python would warn of them in a later test."""
        await asyncio.sleep(0.01)  # the last client may not be accepted yet
        self.server.close()
        await asyncio.sleep(0.01)
        await asyncio.wait(self.talks, timeout=5)  # their clients have left


ODD = [
    b"+OK\r\n", b":7\r\n", b":-1\r\n", b"$-1\r\n", b"*-1\r\n", b"*0\r\n", b"*1\r\n*0\r\n", b"*2\r\n:1\r\n*0\r\n",
    b"*2\r\n:0\r\n*1\r\n$1\r\nx\r\n", b"*2\r\n:0\r\n*2\r\n:5\r\n:5\r\n", b"*2\r\n:1\r\n*2\r\n$1\r\nx\r\n:9\r\n",
    b"$3\r\n\xff\xfe\xfd\r\n", b"-ERR no\r\n", b"-LOADING x\r\n", b"-MOVED 1 127.0.0.1:1\r\n", b"-NOSCRIPT x\r\n",
    b"-OOM x\r\n", b"-\xff\r\n", b"$99999999999\r\n", b"*99999999\r\n", b"*1\r\n" * 2000, b"HTTP/1.1 400 Bad\r\n\r\n",
    b"\0" * 100, b"%1\r\n+a\r\n+b\r\n", b"_\r\n", b",nan\r\n", b"(99999999999999999999\r\n",
]  # fmt: skip


@pytest.mark.needs("redis-server")
@pytest.mark.parametrize("answer", ODD, ids=lambda data: repr(data)[:30])
async def test_an_odd_answer_makes_that_redis_unavailable_and_nothing_else(
    server, answer, monkeypatch
):
    monkeypatch.setattr("gslb.store.redis_client.CONNECT_TIMEOUT_S", 0.3)
    limit = RateLimit("api", "client_ip", 10, 1.0, 10)
    async with (
        OddServer(server, answer) as odd,
        Node("edge-1", odd.url, server.url, timeout_s=0.3) as first,
    ):
        await news(first, "edge-1")
        await until(
            lambda: first.sync.endpoints()[0].failures > 1 or first.sync.endpoints()[0].up,
            "an exchange",
        )
        assert not first.task.done()
        limits = RedisLimits(odd.url, "test", "eu")
        sessions = RedisSessions(odd.url, SIGNER)
        with pytest.raises(StoreUnavailable):
            await limits.add([(limit, Usage("api", b"x", 0.0, 1))], 1, 0.0)
        with contextlib.suppress(StoreUnavailable):
            await sessions.write([session(1)])
        with contextlib.suppress(StoreUnavailable):
            assert await sessions.read([("web", "a")], 1) == [None]
        await limits.close()
        await sessions.close()


@pytest.mark.needs("redis-server")
async def test_a_reply_gets_no_memory_for_the_length_that_it_claims(server, monkeypatch):
    """To free 800 MB would stop the process for half a second."""
    monkeypatch.setattr("gslb.store.redis_client.CONNECT_TIMEOUT_S", 0.5)
    async with OddServer(server, b"*99999999\r\n") as odd:
        limits = RedisLimits(odd.url, "test", "eu")
        limit = RateLimit("api", "client_ip", 10, 1.0, 10)
        tracemalloc.start()
        try:
            with pytest.raises(StoreUnavailable):
                await limits.add([(limit, Usage("api", b"x", 0.0, 1))], 1, 0.0)
            assert tracemalloc.get_traced_memory()[1] < 50_000_000, "run: pip uninstall hiredis"
        finally:
            tracemalloc.stop()
            await limits.close()


@pytest.mark.needs("redis-server")
async def test_a_number_in_place_of_a_name_is_not_taken_for_a_length(server):
    async with OddServer(server, b"*2\r\n:0\r\n*2\r\n:1000000\r\n:0\r\n") as odd:
        store = RedisStore(odd.url, SIGNER)
        with pytest.raises(StoreUnavailable, match="not what the script returns"):
            await reports_in(store, "view")
        await store.close()


# Sessions and health in one Redis


def session(number, size=0):
    return SessionRecord("web", f"{number}", "eu", "web-1" + "x" * size, 1, 3601)


@pytest.mark.needs("redis-server")
async def test_session_records_are_limited_and_signed_for_their_key(server, raw, patient_redis):
    sessions = RedisSessions(server.url, SIGNER, records_max=100)
    for first in range(0, 300, 50):
        await sessions.write([session(number) for number in range(first, first + 50)])
        assert len(raw.keys(f"{PREFIX}session:web:*")) <= 100
    assert raw.zcard(f"{PREFIX}session") == 100
    assert all(0 < raw.ttl(key) <= 3600 for key in raw.scan_iter())
    record = raw.get(f"{PREFIX}session:web:299")
    assert (
        json.loads(record).items()
        >= {"region": "eu", "server": "web-1", "at": 1, "expires": 3601}.items()
    )
    assert SIGNER.is_signed("session:web:299", record)
    assert not SIGNER.is_signed("session:web:1", record)
    assert not SIGNER.is_signed("session:api:299", record)
    await sessions.close()


@pytest.mark.needs("redis-server")
async def test_sessions_of_an_outage_are_recorded_after_it(server, raw, patient_redis):
    store = SessionStore([RedisSessions(server.url, SIGNER)], list)
    server.stop()
    store.write([session(number) for number in range(10)])
    [endpoint] = store._endpoints
    async with asyncio.timeout(60):
        while endpoint._up:
            await asyncio.sleep(0.01)
        server.start()
        while len(raw.keys(f"{PREFIX}session:web:*")) < 10:
            await asyncio.sleep(0.05)
    await store.close()


@pytest.mark.needs("redis-server")
async def test_an_older_session_record_never_replaces_a_newer_one(server, raw, patient_redis):
    sessions = RedisSessions(server.url, SIGNER)
    new = session(1)._replace(at=20, expires=3620)
    raw.set(f"{PREFIX}session:web:1", b'{"at": "tomorrow"}')
    for record in (new, session(1), new._replace(region="us", at=19)):
        await sessions.write([record, session(2)])
        assert await sessions.read([("web", "1"), ("web", "2")], 21) == [new, session(2)]
    await sessions.write([new._replace(region="us")])
    assert (await sessions.read([("web", "1")], 21))[0].region == "us"
    await sessions.close()


@pytest.mark.needs("redis-server")
async def test_only_valid_session_records_are_read(server, raw, patient_redis):
    sessions = RedisSessions(server.url, SIGNER)
    foreign = RedisSessions(server.url, Signer("test", ["another key"]))
    await sessions.write([session(1), session(2)])
    good = raw.get(f"{PREFIX}session:web:1")
    body = {"region": "eu", "server": "web-1", "at": 1, "expires": 3601}
    await foreign.write([session(3)])

    def put(key, value):
        raw.set(f"{PREFIX}session:web:{key}", value)

    put("replayed-4", good)
    for number, value in enumerate(
        ({}, {"server": 7}, {"region": None}, {"expires": True}, {"expires": "3601"}), 5
    ):
        document = {**body, **value} if value else ["web-1"]
        put(number, SIGNER.sign(f"session:web:{number}", json.dumps(document).encode()))
    put("unsigned", json.dumps(body))
    put("long", good + b" " * 1_000_000)
    put("nested", b"[" * 1000)
    raw.lpush(f"{PREFIX}session:web:list", good)
    keys = [
        "1",
        "2",
        "none",
        *(key.rpartition(b":")[2].decode() for key in raw.keys(f"{PREFIX}session:web:*")),
    ]
    records = await sessions.read([("web", key) for key in keys], 3600)
    assert records[:3] == [session(1), session(2), None]
    assert {record.key for record in records if record is not None} == {"1", "2"}
    # expired; of another pool
    assert await sessions.read([("web", "1"), ("api", "1")], 3601) == [None, None]
    unsigned = RedisSessions(server.url, Signer("test"))
    unsigned_record, nested_record = await unsigned.read(
        [("web", "unsigned"), ("web", "nested")], 1
    )
    assert unsigned_record is not None
    assert nested_record is None
    for session_store in (sessions, foreign, unsigned):
        await session_store.close()


@pytest.mark.needs("redis-server")
async def test_a_redis_that_is_full_of_sessions_has_room_for_health(patient_redis):
    with RedisServer("--maxmemory", "4mb") as full:
        sessions = RedisSessions(full.url, SIGNER)
        store = RedisStore(full.url, SIGNER, timeout_s=10.0)
        refused = []
        for number in range(1000):
            try:
                await sessions.write([session(number, 10_000)])
            except StoreUnavailable as error:
                refused.append(str(error))
            if len(refused) == 50:
                break
        assert len([reason for reason in refused if "memory" in reason]) == 50
        assert await store.publish(report(), 30) == (1, 1)
        assert [stored.node for stored in await reports_in(store, "view")] == ["edge-1"]
        await sessions.close()
        await store.close()
