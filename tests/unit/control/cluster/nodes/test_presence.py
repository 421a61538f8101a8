"""What a node knows of those that should run."""

from types import SimpleNamespace

import pytest

from gslb.config.load import load
from gslb.control.cluster.nodes import presence as node_presence
from gslb.control.cluster.nodes.presence import SETTLED_S, SURE_S, NodePresence
from gslb.store.store import Report
from gslb.store.unreachable_nodes import UnreachableNodes
from tests.support.sandbox import Sandbox
from tests.support.snapshots import snapshot

REGIONS = "ap-south", "eu-west", "us-east"


class Edge:
    """edge-1, which has reports of edge-2 and a node of each region at 0 s."""

    def __init__(self, folder, monkeypatch):
        box = Sandbox(folder)
        box.add_edge("edge-2")
        self.now, self.lost = 0.0, UnreachableNodes(15.0)
        self.sync = SimpleNamespace(
            lost=self.lost, is_shared=True, hurry=lambda: None, rejected_nodes=lambda _: set()
        )
        plans = SimpleNamespace(config=load(box.config, environment={}))
        self.presence = NodePresence(SimpleNamespace(node="edge-1"), plans, self.sync)
        monkeypatch.setattr(node_presence.time, "monotonic", lambda: self.now)
        self.receive("edge-2")
        for region in REGIONS:
            self.receive(f"{region}/a")

    def receive(self, node, **payload):
        kind = "region" if "/" in node else "view"
        self.lost.record(kind, node, self.now)
        self.presence.receive(kind, [Report(kind, node, 1, 1, payload)], self.now)

    def missing(self, now):
        self.now = now
        problems = self.presence.find_problems(snapshot(now=now))
        return {
            problem.component: problem.text.partition(";")[0]
            for problem in problems
            if problem.rule == "node_missing"
        }


@pytest.fixture
def edge(tmp_path, monkeypatch):
    return Edge(tmp_path, monkeypatch)


def test_a_node_that_says_that_it_stops_is_missing_at_once_until_it_starts(edge):
    assert edge.missing(1.0) == {}
    edge.receive("edge-2", stopped_by="ada\n")
    edge.receive("eu-west/a", stopped_by="")
    assert edge.missing(1.1) == {
        "edge-2": 'edge-2 was stopped by "ada "',
        "eu-west": "the nodes of eu-west were stopped",
    }
    assert edge.presence.stopped() == {"edge-2"}, "which pages nobody"
    edge.receive("edge-2")
    edge.receive("eu-west/b")
    assert edge.missing(1.2) == {}


def test_a_report_that_is_missing_for_a_moment_is_no_problem(edge):
    late = SETTLED_S + SURE_S
    assert edge.missing(1.0) == edge.missing(late) == {}
    edge.receive("edge-2")
    edge.lost.compare("view", set(), late)  # one of several Redis servers has lost it
    assert edge.missing(late) == edge.missing(late + SURE_S - 0.1) == {}
    assert edge.missing(late + SURE_S).keys() == {"edge-2"}


def test_without_redis_nobody_is_missing(edge):
    edge.receive("edge-2", stopped_by="")
    edge.sync.is_shared = False
    assert edge.missing(100.0) == {}
