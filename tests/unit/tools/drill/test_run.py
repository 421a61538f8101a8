"""A drill on a real cluster removes its own override, and never replaces or removes an operator's."""

import pytest

from gslb.admin import client
from gslb.errors import NodeError
from gslb.tools.drill import run
from gslb.tools.drill.report import DrillSpec
from tests.support.config_files import loaded

SPEC = DrillSpec("west", "down", 5.0)
DRAIN = {"target": "west", "action": "drain", "author": "ada", "reason": "new disks"}


class Edge:
    """Stands in for the admin API. Like a node, it has one override for each target."""

    def __init__(self):
        self.overrides = []
        self.refusal = None
        self.loses_response = False
        self.actions = []
        self.dead = set()

    def request_json(self, node, path, *, body=None, **_):
        if node in self.dead:
            raise client.NodeUnreachable("timed out")
        if path == "/status":
            ready = {"regions": {}, "stale": False, "isolated": False, "alerts": []}
            return ready | {"overrides": self.overrides}
        assert path == "/overrides"
        self.actions.append(body["action"])
        if body["action"] == "auto":
            self.overrides = []
        elif self.refusal:
            raise client.NodeRefused(self.refusal, 409, {})
        else:
            self.overrides = [body]
            if self.loses_response:
                raise client.NodeUnreachable("timed out")
        return {}


@pytest.fixture
def edge(monkeypatch):
    edge = Edge()
    monkeypatch.setattr(client, "request_json", edge.request_json)
    return edge


@pytest.fixture
def target(tmp_path, edge):
    return run.LiveTarget(loaded(tmp_path, {}), "edge-1", ["http://one", "http://two"], SPEC)


def test_the_override_of_the_drill_is_removed(target, edge):
    target.inject()
    target.heal()
    assert edge.actions == ["down", "auto"]


def test_it_is_also_removed_if_the_response_was_lost(target, edge):
    edge.loses_response = True
    with pytest.raises(client.NodeUnreachable):
        target.inject()
    target.heal()
    assert edge.overrides == []


def test_a_refused_drill_removes_nothing(target, edge):
    edge.refusal = "west is the leader of db; --break-glass ignores this rule, and is recorded"
    with pytest.raises(
        run.PreCheckFailed, match=r"west is the leader of db.* A drill has no --break-glass$"
    ):
        target.inject()
    edge.overrides = [DRAIN]
    target.heal()
    assert edge.overrides == [DRAIN]


def test_an_override_that_an_operator_sets_during_the_drill_stays(target, edge):
    target.inject()
    edge.overrides = [DRAIN]
    target.heal()
    assert edge.overrides == [DRAIN]


def test_an_override_that_was_set_after_the_pre_checks_is_not_replaced(target, edge):
    edge.overrides = [DRAIN]
    with pytest.raises(run.PreCheckFailed, match="an override is active: drain west by ada"):
        target.inject()
    target.heal()
    assert edge.actions == []


def test_another_edge_removes_the_override_if_the_first_one_fails(target, edge):
    target.inject()
    edge.dead = {"http://one"}
    target.heal()
    assert edge.overrides == []


def test_an_override_that_no_edge_can_remove_is_reported_and_expires(target, edge):
    target.inject()
    edge.dead = {"http://one", "http://two"}
    with pytest.raises(NodeError, match="west may still be out of service"):
        target.heal()
    assert edge.overrides[0]["for"] == "65s"
