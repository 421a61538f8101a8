"""Every store keeps the same promises: in memory, in a real Redis, in fakeredis."""

import asyncio
import itertools
import time

import hypothesis.strategies as st
import pytest
from hypothesis import HealthCheck, settings
from hypothesis.stateful import (
    RuleBasedStateMachine,
    invariant,
    precondition,
    rule,
    run_state_machine_as_test,
)

from gslb.errors import StateError
from gslb.store.memory import MemoryStore
from gslb.store.redis import RedisStore
from gslb.store.signatures import Signer
from gslb.store.store import KINDS, NODES_MAX, NUMBER_MAX, REPORT_MAX_BYTES, Report
from tests.support.redis_server import SIGNER, RedisServer, reports_in

PAYLOADS = {
    "region": {"region": "eu", "state": "up"},
    "view": {"regions": {"eu": "up", "us": "down"}},
}
PATIENT_S = (
    30.0  # the time limit is no promise of a store: tests/integration/store/test_redis.py is for it
)
NEEDS_REDIS = pytest.mark.needs("redis-server")
_clusters = itertools.count()


@pytest.fixture(scope="module")
def server():
    with RedisServer() as running:
        yield running


@pytest.fixture(
    params=[
        "memory",
        "fakeredis",
        *(pytest.param(transport, marks=NEEDS_REDIS) for transport in ("redis", "unix")),
    ]
)
def make(request):
    """Makes a new, empty store."""
    if request.param == "memory":
        return lambda: MemoryStore(time.monotonic)
    if request.param == "fakeredis":
        import fakeredis  # takes half a second, in each process that collects the tests

        return lambda: RedisStore(
            "redis://fake",
            SIGNER,
            timeout_s=PATIENT_S,
            client=fakeredis.FakeAsyncRedis(server=fakeredis.FakeServer()),
        )
    server = request.getfixturevalue("server")
    url = server.url if request.param == "redis" else server.unix_url
    return lambda: RedisStore(url, Signer(f"c{next(_clusters)}", ["secret"]), timeout_s=PATIENT_S)


@pytest.fixture
async def store(make):
    store = make()
    yield store
    await store.close()


def report(kind="view", node="edge-1", incarnation=1, sequence=1, payload=None):
    return Report(kind, node, incarnation, sequence, payload or PAYLOADS[kind])


# Against a model


class Promises(RuleBasedStateMachine):
    """Whatever is published in whatever order: per node and kind the greatest is there, whole, and nothing else."""

    make = None

    def __init__(self):
        super().__init__()
        self.runner = asyncio.Runner()
        self.store = self.runner.run(self._made())
        self.model = {}

    async def _made(self):
        return type(self).make()

    nodes = st.sampled_from(["edge-1", "eu-west/host.a", "x:1@h", "n" * 255])
    numbers = st.one_of(st.integers(0, 3), st.sampled_from([NUMBER_MAX - 1, NUMBER_MAX]))
    texts = st.text(max_size=6)

    @rule(
        kind=st.sampled_from(KINDS), node=nodes, incarnation=numbers, sequence=numbers, extra=texts
    )
    def publish(self, kind, node, incarnation, sequence, extra):
        new = report(
            kind,
            node,
            incarnation,
            sequence,
            {**PAYLOADS[kind], "extra": extra, "é\n": [None, 1.5, True]},
        )
        stored = self.runner.run(self.store.publish(new, 60))
        old = self.model.get((kind, node))
        if old is None or old.order <= new.order:
            self.model[kind, node] = new
        assert stored == self.model[kind, node].order

    @precondition(lambda self: self.model)
    @rule(data=st.data())
    def remove(self, data):
        kind, node = data.draw(st.sampled_from(sorted(self.model)))
        self.runner.run(self.store.remove(kind, node))
        del self.model[kind, node]

    @rule(kind=st.sampled_from(KINDS), node=nodes)
    def remove_anything(self, kind, node):
        self.runner.run(self.store.remove(kind, node))
        self.model.pop((kind, node), None)

    @invariant()
    def read(self):
        for kind in KINDS:
            expected = tuple(self.model[key] for key in sorted(self.model) if key[0] == kind)
            assert self.runner.run(reports_in(self.store, kind)) == expected
        assert not self.store.ignored

    def teardown(self):
        self.runner.run(self.store.close())
        self.runner.close()


def test_store_keeps_the_newest_report_of_each_node(make):
    machine = type("Made", (Promises,), {"make": staticmethod(make)})
    checks = [HealthCheck.too_slow, HealthCheck.function_scoped_fixture]
    run_state_machine_as_test(
        machine,
        settings=settings(
            max_examples=10, stateful_step_count=20, deadline=None, suppress_health_check=checks
        ),
    )


# One by one


async def test_each_report_expires_by_its_own_ttl(store):
    await store.publish(report(node="short"), 0.15)
    await store.publish(report(node="long"), 60)
    await store.publish(report("region", node="short"), 0.15)
    assert {stored.node for stored in await reports_in(store, "view")} <= {"short", "long"}
    deadline = time.monotonic() + 60
    while len(await reports_in(store, "view")) > 1 or await reports_in(store, "region"):
        assert time.monotonic() < deadline
        await asyncio.sleep(0.02)
    assert [stored.node for stored in await reports_in(store, "view")] == ["long"]
    assert await store.publish(report(node="short", incarnation=0, sequence=0), 60) == (0, 0)


async def test_publishing_again_prolongs_the_life(store):
    await store.publish(report(sequence=1), 0.2)
    await store.publish(report(sequence=2), 60)
    await asyncio.sleep(0.3)
    assert [stored.sequence for stored in await reports_in(store, "view")] == [2]


@pytest.mark.parametrize(
    "bad",
    [
        report(node=""),
        report(node="a b"),
        report(node="n" * 256),
        report(node="é"),
        report(incarnation=-1),
        report(sequence=NUMBER_MAX + 1),
        report(sequence=1.0),
        report(incarnation=True),
        report(payload={"regions": 3}),
        report(payload={"regions": {}, "x": "x" * REPORT_MAX_BYTES}),
        report(payload={"regions": {}, "x": float("nan")}),
        report(payload={"regions": {}, "x": object()}),
        Report("region", "n", 1, 1, {"region": "eu"}),
        Report("gossip", "n", 1, 1, {}),
        Report("view", "n", 1, 1, {"regions": {}}, schema=2),
    ],
    ids=lambda value: repr(value)[:60],
)
async def test_publishing_an_invalid_report_raises_state_error(store, bad):
    with pytest.raises(StateError):
        await store.publish(bad, 60)
    assert await reports_in(store, "view") == ()


# The others run the same script.
@pytest.mark.parametrize(
    "make", ["memory", pytest.param("redis", marks=NEEDS_REDIS)], indirect=True
)
async def test_the_number_of_nodes_is_bounded(store):
    for number in range(NODES_MAX + 3):
        await store.publish(report(node=f"n{number}"), 60 + number)
    nodes = {stored.node for stored in await reports_in(store, "view")}
    assert len(nodes) == NODES_MAX
    assert f"n{NODES_MAX + 2}" in nodes


async def test_a_reader_cannot_change_what_is_kept(store):
    await store.publish(report(), 60)
    (stored,) = await reports_in(store, "view")
    stored.payload["regions"]["eu"] = "down"
    assert (await reports_in(store, "view"))[0].payload == PAYLOADS["view"]


async def test_an_unknown_kind_is_empty(store):
    assert await reports_in(store, "gossip") == ()
    await store.remove("view", "nobody")
