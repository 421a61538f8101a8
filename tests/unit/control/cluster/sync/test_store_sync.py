"""The loop that keeps a node in touch, over stores that do what the test says."""

import asyncio
import contextlib
import itertools

import pytest
from hypothesis import given
from hypothesis import strategies as st

from gslb.control.cluster.sync import store_sync as sync
from gslb.control.cluster.sync.store_sync import (
    FAREWELL_TTL_S,
    REPORT_TTL_S,
    LocalNode,
    StoreSync,
    open_store,
)
from gslb.errors import StateError, StoreUnavailable
from gslb.store.memory import MemoryStore
from gslb.store.signatures import Signer
from gslb.store.store import Report
from tests.support.redis_server import SIGNER, reports_in

VIEW = {"regions": {}}


class Doubtful(MemoryStore):
    """A MemoryStore that fails or hangs when told to, and notes when it was asked."""

    def __init__(self, name):
        super().__init__(lambda: self.now)
        self.now = 0.0
        self.endpoint, self.mood, self.asked = name, "well", []

    async def publish(self, report, ttl_s, **options):
        self.asked.append((asyncio.get_running_loop().time(), report.order))
        if self.mood == "away":
            raise StoreUnavailable("it is away")
        if self.mood == "hangs":
            await asyncio.sleep(3600)
        return await super().publish(report, ttl_s, **options)


def simulate_time(patch):
    """The loop's clock jumps to the next timer, and else goes a microsecond a turn: a busy machine changes nothing."""
    loop, now = asyncio.get_running_loop(), 0.0
    select = loop._selector.select

    def jump(timeout_s):
        nonlocal now
        now += (timeout_s or 0.0) + 1e-6
        return select(0)

    patch.setattr(loop, "time", lambda: now)
    patch.setattr(loop._selector, "select", jump)


def local_node(**options):
    defaults = {
        "name": "edge-1",
        "report_kind": "view",
        "incarnation": 1,
        "build_payload": lambda: VIEW,
        "on_reports": None,
    }
    return LocalNode(**defaults | options)


class Running:
    def __init__(self, *stores, interval_s=0.01, **options):
        self.heard = []
        self.stores = stores
        self.interval_s = interval_s
        self.node = local_node(on_reports=lambda *words: self.heard.append(words), **options)

    async def __aenter__(self):
        self.patch = pytest.MonkeyPatch()
        simulate_time(self.patch)
        self.sync = StoreSync(
            self.stores,
            Signer("c"),
            self.node,
            clock=asyncio.get_running_loop().time,
            interval_s=self.interval_s,
        )
        self.task = asyncio.create_task(self.sync.run())
        return self

    async def __aexit__(self, *_):
        self.task.cancel()
        with contextlib.suppress(asyncio.CancelledError):
            await self.task
        await self.sync.close()
        self.patch.undo()

    async def rounds(self, store, count):
        wanted = len(store.asked) + count
        async with asyncio.timeout(60):
            while len(store.asked) < wanted:
                await asyncio.sleep(0.002)


async def test_each_round_publishes_a_greater_sequence_and_reads_every_kind():
    store = Doubtful("one")
    async with Running(store) as running:
        await running.rounds(store, 4)
    orders = [order for _, order in store.asked]
    assert orders[:-1] == [(1, number) for number in range(1, len(orders))]
    assert {kind for kind, _, _ in running.heard} == {"region", "view"}
    # its last one, which others must have the time to read
    assert len(await reports_in(store, "view")) == 1
    store.now = FAREWELL_TTL_S
    assert await reports_in(store, "view") == ()
    assert FAREWELL_TTL_S < REPORT_TTL_S / 2, (
        "else UnreachableNodes takes it for a node that has died"
    )


async def test_all_endpoints_get_the_same_report_until_something_changes():
    """So others verify one signature for all of them."""
    stores, regions = [Doubtful(str(number)) for number in range(4)], {}
    async with Running(
        *stores, interval_s=0.2, build_payload=lambda: {"regions": dict(regions)}
    ) as running:
        await running.rounds(stores[0], 3)
        await running.rounds(stores[3], 1)
        regions["eu"] = "down"
        running.sync.hurry()
        await running.rounds(stores[0], 1)
        assert (await reports_in(stores[0], "view"))[0].payload["regions"] == regions
    asked = [order for store in stores for _, order in store.asked]
    assert len(set(asked)) <= len(asked) / 2


@given(
    st.lists(st.tuples(st.sampled_from("ab"), st.integers(0, 3), st.integers(0, 9)), max_size=40)
)
def test_4_a_report_comes_once_and_never_after_a_newer_one(reports):
    """Several endpoints have it. A node that has restarted counts from 1 again, in a higher incarnation."""
    store, newest = MemoryStore(lambda: 0.0), {}
    one = StoreSync((store,), Signer("c"), local_node(), clock=lambda: 0.0)
    for node, *order in reports:
        is_newer = order > newest.get(node, [-1])
        assert (
            len(one._accept_reports([sync.Report("view", node, *order, VIEW)], store)) == is_newer
        )
        newest[node] = max(order, newest.get(node, order))


def test_a_forged_report_does_not_keep_out_those_that_are_signed():
    store, signer = MemoryStore(lambda: 0.0), Signer("c", ["secret"], required=False)
    one = StoreSync((store,), signer, local_node(), clock=lambda: 0.0)
    forged = sync.Report("view", "edge-2", sync.NUMBER_MAX, 1, VIEW)
    signed = sync.Report("view", "edge-2", 5, 1, VIEW, signed=True)
    assert [len(one._accept_reports([report], store)) for report in (forged, signed, signed)] == [
        1,
        1,
        0,
    ]


def test_senders_are_bounded(monkeypatch):
    monkeypatch.setattr(sync, "SENDERS_MAX", 3)
    store = MemoryStore(lambda: 0.0)
    one = StoreSync((store,), Signer("c"), local_node(), clock=lambda: 0.0)
    one._accept_reports([sync.Report("view", node, 1, 1, VIEW) for node in "abcd"], store)
    assert [node for _, node, _ in one._last_orders] == ["b", "c", "d"]


async def test_a_store_that_is_away_is_asked_less_often_but_always_again(monkeypatch, caplog):
    monkeypatch.setattr(sync, "BACKOFF_MAX_S", 0.05)
    store = Doubtful("one")
    store.mood = "away"
    async with Running(store, interval_s=0.01) as running:
        await running.rounds(store, 8)
        times = [at for at, _ in store.asked]
        gaps = [later - earlier for earlier, later in itertools.pairwise(times)]
        assert min(gaps[2:]) > 0.04
        (endpoint,) = running.sync.endpoints()
        assert (endpoint.up, endpoint.reason, endpoint.age_s) == (
            False,
            "it is away",
            None,
        )
        assert endpoint.failures >= 7
        store.mood = "well"
        await running.rounds(store, 5)
        (endpoint,) = running.sync.endpoints()
        assert (endpoint.up, endpoint.reason) == (True, "")
    assert [line for line in caplog.messages if "shared store" in line] == [
        "the shared store one can't be used; continuing without it",
        "the shared store one is available again",
    ]


async def test_a_changed_payload_is_published_at_once_but_not_in_every_moment():
    store, regions = Doubtful("one"), {}
    async with Running(
        store, interval_s=60.0, build_payload=lambda: {"regions": dict(regions)}
    ) as running:
        await running.rounds(store, 1)
        for number in range(20):
            regions["eu"] = str(number)
            async with asyncio.timeout(60):
                while (
                    not (held := await reports_in(store, "view"))
                    or held[0].payload["regions"] != regions
                ):
                    running.sync.hurry()
                    await asyncio.sleep(0.001)
        times = [at for at, _ in store.asked]
        assert (
            min(later - earlier for earlier, later in itertools.pairwise(times))
            >= sync.ROUND_GAP_MIN_S
        )


async def test_a_store_that_hangs_does_not_delay_the_other():
    hanging, well = Doubtful("hanging"), Doubtful("well")
    hanging.mood = "hangs"
    async with Running(hanging, well) as running:
        await running.rounds(well, 3)
        assert len(hanging.asked) == 1
        assert [endpoint.up for endpoint in running.sync.endpoints()] == [False, True]


async def test_a_payload_that_cannot_be_stored_is_told_and_survived():
    store = Doubtful("one")
    payloads = iter([{"regions": 1}] * 3 + [VIEW] * 1000)
    async with Running(store, build_payload=lambda: next(payloads)) as running:
        await running.rounds(store, 8)
        assert running.sync.endpoints()[0].up
        assert running.sync.endpoints()[0].failures == 3


async def test_newer_stored_report_of_own_node_raises_the_incarnation():
    asked = []
    first, second = Doubtful("one"), Doubtful("two")
    for store in first, second:
        await MemoryStore.publish(store, sync.Report("view", "edge-1", 41, 9, VIEW), 60)
    raised = {"raise_incarnation": lambda at_least: asked.append(at_least) or at_least + 1}
    async with Running(first, second, **raised) as running:
        await running.rounds(first, 4)
        await running.rounds(second, 4)
        assert asked == [41]
        assert running.sync.incarnation == 42
        assert running.sync.duplicate_at < 0
        await MemoryStore.publish(first, sync.Report("view", "edge-1", 43, 1, VIEW), 60)
        await running.rounds(first, 4)
        assert running.sync.duplicate_at > 0, "another node has this name"


def test_no_url_is_memory_and_the_same_url_twice_is_one_endpoint():
    assert [store.endpoint for store in open_store([], SIGNER)] == ["memory"]
    urls = ["redis://127.0.0.1:1/0", "unix:///run/redis.sock", "redis://127.0.0.1:1/0"]
    assert [store.endpoint for store in open_store(urls, SIGNER)] == urls[:2]
    with pytest.raises(StateError, match="limit of"):
        open_store([f"redis://127.0.0.1:{port}" for port in range(1, 100)], SIGNER)


async def test_a_read_that_continues_in_the_next_round_forgets_no_node():
    class Distant(Doubtful):
        """Its reports of a kind come late, and the next read has only the rest: nothing."""

        has_rest = False

        async def read(self, kind):
            if kind != "region":
                return
            self.has_rest = not self.has_rest
            if self.has_rest:
                await asyncio.sleep(2 * sync.READ_MAX_S)
                yield (Report("region", "eu/a", 1, len(self.asked), {}),)

    async with Running(Distant("redis")) as running:
        running.sync.replays.accept = lambda *_: True
        await asyncio.sleep(1.0)
        for _ in range(100):
            await asyncio.sleep(0.02)
            assert running.sync.lost.present() == {"eu/a"}
