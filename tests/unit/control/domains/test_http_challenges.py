"""Which HTTP challenges a node answers, when it confirms them, and whom a failure blames."""

import asyncio
import contextlib
import time
from dataclasses import replace

import pytest

from gslb.control.certificates.acme.models import OrderError
from gslb.control.cluster.members import Members
from gslb.control.domains.http_challenges import HttpChallenges, NodesNotReady
from gslb.control.domains.store.component import DomainStore
from gslb.model import RegionStatus, State, Status
from gslb.runtime.shared_memory import HTTP, STATUS_NUMBER
from tests.support.clocks.async_wait import until
from tests.support.config.config_files import EAST
from tests.support.control.members import hear

APP, SHOP = "app.example.com", "shop.test"
TOKEN = "t" * 43
RESPONSE = f"{TOKEN}.{'k' * 43}"
LISTEN = '["0.0.0.0:80", {address: "0.0.0.0:443", tls: {certificates: auto}}]'
REGION = EAST.replace('["0.0.0.0:80"]', LISTEN).replace("http://", "https://")
FILES = {
    "gslb.yaml": """
        cluster: test
        zones: {example.com: {nameservers: {ns1: [192.0.2.53]}}}
        acme: {agree_to_terms: true}
        state: {redis: ["redis://127.0.0.1:6379"]}
        secrets: {cluster: {file: cluster.key}}
    """,
    "east.yaml": REGION,
    "west.yaml": REGION.replace("east", "west").replace("198.51.100.", "192.0.2."),
    "cluster.key": "k" * 64,
}


class ChallengedEdge:
    """An edge with the domain SHOP, and a front door whose worker the test plays."""

    def __init__(self, node):
        scoreboard = node.context.scoreboard
        self.worker = replace(scoreboard.rows[-1], serves=HTTP)
        scoreboard.rows = (*scoreboard.rows[:-1], self.worker)
        self.publisher = node.publisher
        self.members = Members("edge-1", has_store=False)
        self.regions = {"west": RegionStatus(State.DOWN)}
        self.store = DomainStore(node.context, node.plans, self.members, is_new_start=False)
        self.challenges = HttpChallenges(
            node.context, node.plans, node.publisher, self.members, self.store, self.evaluate
        )

    def evaluate(self):
        self.publisher.publish(Status(regions=self.regions, challenges=self.challenges.responses))

    def let_worker_follow(self):
        self.worker.header[STATUS_NUMBER] = self.publisher.number

    @property
    def confirmed(self):
        return self.challenges.report().get("answered_challenges")


@pytest.fixture
async def edge(new_node):
    node = new_node(
        services={APP: {"regions": ["east", "west"], "customer_domains": True}}, files=FILES
    )
    edge = ChallengedEdge(node)
    await edge.store.prepare()
    for component in (edge.store, edge.challenges):
        component.configure(node.plans.plan)
    await edge.store.add(SHOP, APP)
    edge.evaluate()
    edge.let_worker_follow()
    task = asyncio.create_task(edge.challenges.run())
    await until(lambda: edge.confirmed == [])
    yield edge
    task.cancel()
    with contextlib.suppress(asyncio.CancelledError):
        await task
    await edge.store.stop()


async def test_a_node_confirms_only_what_an_edge_asks_for_a_domain_and_its_workers_have(edge):
    def send(node, *rows, **options):
        report = {"http_challenges": [[*row, RESPONSE] for row in rows]}
        hear(edge.members, node, report, time.monotonic(), **options)

    send("east/a", ["region", SHOP, APP])
    send("edge-3", ["unsigned", SHOP, APP], is_signed=False)
    send("edge-2", ["unknown", APP, APP], ["other", SHOP, "www.example.com"], ["good", SHOP, APP])
    await until(lambda: edge.publisher.status.challenges)
    assert edge.publisher.status.challenges == {f"{SHOP}/{TOKEN}": RESPONSE}
    assert edge.confirmed == []
    edge.let_worker_follow()
    await until(lambda: edge.confirmed)
    assert edge.confirmed == ["good"]

    await edge.store.remove(SHOP, APP)
    await until(lambda: not edge.publisher.status.challenges)


@pytest.mark.parametrize(
    ("kind", "region_returns", "is_ours"),
    [("unauthorized", True, True), ("unauthorized", False, False), ("caa", True, False)],
)
async def test_a_failed_validation_is_our_fault_if_a_silent_region_has_returned(
    edge, kind, region_returns, is_ours
):
    async def order():
        async with edge.challenges.answered(edge.store.domains[SHOP], TOKEN, RESPONSE):
            if region_returns:
                edge.regions = {}
                edge.evaluate()
            raise OrderError("the CA refuses", kind=kind)

    task = asyncio.create_task(order())
    await until(lambda: edge.publisher.status.challenges)
    [challenge] = edge.challenges.report()["http_challenges"]
    hear(edge.members, "east/a", {"answered_challenges": [challenge.id]}, time.monotonic())
    edge.let_worker_follow()
    with pytest.raises(OrderError) as caught:
        await task
    assert (isinstance(caught.value, NodesNotReady), caught.value.kind) == (is_ours, kind)
    assert "http_challenges" not in edge.challenges.report()
