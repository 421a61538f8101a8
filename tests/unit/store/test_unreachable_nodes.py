"""Nodes that end without a farewell."""

from gslb.store.unreachable_nodes import (
    REMEMBERED_MAX,
    UnreachableNodes,
    remember,
)

TTL_S = 15.0


def with_reports_at(*at, node="edge-2"):
    nodes = UnreachableNodes(TTL_S)
    for now in at:
        nodes.record("view", node, now)
    return nodes


def test_a_node_whose_report_expires_is_lost_until_it_reports_again():
    nodes = with_reports_at(0.0, 1.0)
    nodes.compare("view", {"edge-2"}, 15.9)  # its last report is still there
    assert nodes.since(15.9) == {}
    nodes.compare("view", set(), 16.0)
    assert nodes.since(16.0) == {"edge-2": 1.0}
    nodes.record("view", "edge-2", 20.0)
    assert nodes.since(20.0) == {}


def test_a_node_that_removes_its_report_has_stopped():
    nodes = with_reports_at(1.0)
    nodes.compare("view", set(), 2.5)
    nodes.compare("view", set(), 60.0)
    assert nodes.since(60.0) == {}


def test_kinds_are_read_one_after_another():
    nodes = with_reports_at(1.0)
    nodes.compare("region", set(), 30.0)
    assert nodes.since(30.0) == {}


def test_a_lost_node_is_given_up_after_an_hour():
    nodes = with_reports_at(0.0)
    nodes.compare("view", set(), 16.0)
    assert nodes.since(3599.0)
    assert not nodes.since(3600.0)


def test_the_number_of_unreachable_nodes_is_limited():
    nodes = UnreachableNodes(15.0)
    for number in range(REMEMBERED_MAX + 1):
        nodes.record("region", f"eu/{number}", 0.0)
    nodes.compare("region", set(), 15.0)
    assert len(nodes.since(15.0)) == REMEMBERED_MAX


def test_all_running_nodes_of_a_large_region_are_remembered_up_to_the_limit():
    table = {}
    for number in range(REMEMBERED_MAX + 1):
        remember(table, f"eu/{number}", 0.0, None)
    assert len(table) == REMEMBERED_MAX


def test_a_report_that_is_kept_in_a_store_does_not_hide_a_crash():
    nodes = UnreachableNodes(15.0)
    nodes.record("view", "edge-2", 0.0)
    nodes.compare("view", {"edge-2"}, 16.0)
    assert nodes.since(16.0) == {"edge-2": 0.0}


def test_a_stopped_node_is_not_unreachable_if_its_farewell_misses_a_store():
    nodes = UnreachableNodes(15.0)
    nodes.record("view", "edge-2", 0.0)
    nodes.record_stop("edge-2")
    nodes.compare("view", set(), 15.0)
    assert nodes.may_run(15.0) == set()
