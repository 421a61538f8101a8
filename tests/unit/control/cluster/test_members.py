"""Who is alive, who has failed or left, and when a node can't tell."""

import pytest

from gslb.control.cluster.members import ALIVE_S, DISCOVERY_S, FORGET_S, STOPPED_BY, Members, ranked
from gslb.model.regions import MEMBERS_MAX
from tests.support.control.members import hear


class Node:
    """A node that has long been hearing `a` and `b`."""

    def __init__(self):
        self.members = Members("edge-1", has_store=True)
        self.now = 0.0
        self.run(60, "a", "b")

    def run(self, seconds, *heard, is_connected=True):
        """Return all members that count as failed at some time."""
        failed = set()
        for _ in range(int(seconds)):
            self.now += 1
            since = self.now - self.members.connected_s(self.now)
            self.members.connected_at = since if is_connected else None
            self.members.connected_until = self.now + 5
            for node in heard:
                hear(self.members, node, {}, self.now)
            failed |= {member.node for member in self.members.failed(self.now)}
        return failed


@pytest.fixture
def node():
    return Node()


def test_a_silent_member_has_failed_until_it_returns_or_is_forgotten(node):
    assert not node.run(ALIVE_S)
    assert node.run(1) == {"a", "b"}
    assert node.run(FORGET_S, "a") == {"b"}
    assert not node.run(1, "a")


def test_a_member_that_has_left_can_fail_only_after_its_next_start(node):
    assert hear(node.members, "b", {"stopped_by": ""}, node.now).has_left
    assert not node.run(60, "a")
    node.run(1, "b")
    assert node.run(60, "a") == {"b"}


def test_a_node_that_has_lost_or_just_regained_redis_blames_nobody(node):
    assert not node.run(60, is_connected=False)
    assert not node.members.knows_enough(node.now)
    assert not node.run(DISCOVERY_S)
    assert not node.members.knows_enough(node.now)
    assert not node.run(ALIVE_S - DISCOVERY_S)
    assert node.members.knows_enough(node.now)
    assert node.run(1, "a") == {"b"}


def test_the_loss_of_redis_ends_no_failure(node):
    node.run(60, "a")
    node.run(60, is_connected=False)
    assert node.run(1, is_connected=False) == node.run(1) == {"b"}


def test_a_node_that_was_frozen_blames_nobody(node):
    node.now += 60
    assert not node.members.knows_enough(node.now)
    assert not node.members.failed(node.now)
    assert not node.run(ALIVE_S)


def test_a_node_without_a_configured_redis_knows_enough():
    assert Members("edge-1", has_store=False).knows_enough(0.0)


def test_a_watch_gets_only_changes_although_another_one_fails(node):
    seen = []
    node.members.watch(lambda _: 1 / 0, STOPPED_BY)
    node.members.watch(lambda member: seen.append(member.get(STOPPED_BY)), STOPPED_BY)
    for report in ({}, {"stopped_by": "ada"}, {"stopped_by": "ada"}, {}):
        hear(node.members, "a", report, node.now)
    assert seen == ["ada", None]


def test_a_full_table_forgets_the_longest_silent_member(node):
    node.run(1, "a", *map(str, range(MEMBERS_MAX - 1)))
    assert node.members.known.keys() & {"a", "b"} == {"a"}


def test_nodes_rank_by_preference_then_edges_first_then_by_name():
    nodes = ["ap/a", "edge-2", "edge-1"]
    assert ranked(nodes) == ["edge-1", "edge-2", "ap/a"]
    assert ranked(nodes, lambda node: node == "edge-1") == ["edge-2", "ap/a", "edge-1"]


@pytest.mark.parametrize(("hears_all", "failed"), [(True, {"eu/a"}), (False, {"eu/a", "eu/b"})])
def test_a_new_node_replaces_one_silent_node_of_its_region(node, hears_all, failed):
    node.members.hears_all = hears_all
    for heard in (["eu/a", "eu/b", "eu/c", "us/a"], ["eu/c", "eu/new"], ["eu/c", "eu/new"]):
        node.run(2 * ALIVE_S, "a", "b", *heard)
        node.members.forget_retired(lambda _: True, node.now)
    assert node.run(1) == {"us/a", *failed}
