"""Edges and regions of the files without a running node."""

import pytest

from gslb.control.cluster.nodes.problems import LOST_SHOWN_MAX, Absence, absent_nodes, lost_nodes


def test_an_edge_that_was_stopped_says_by_whom_and_how_many_are_left():
    stopped = Absence("edge-1", True, True, "ada", 7.0)
    (problem,) = absent_nodes([stopped], ["edge-2"])
    assert (problem.text, problem.level, problem.since) == (
        "edge-1 was stopped by ada: only edge-2 is left",
        None,
        7.0,
    )
    (problem,) = absent_nodes([stopped._replace(author="")], ["edge-2", "edge-3"])
    assert (problem.text, problem.level) == ("edge-1 was stopped", None)
    (problem,) = absent_nodes([stopped], [])
    assert problem.level == "page", "nobody orders that"


@pytest.mark.parametrize("is_edge", [True, False])
def test_a_node_that_has_never_reported_may_run_outside_the_cluster(is_edge):
    (problem,) = absent_nodes([Absence("west", is_edge, False)], ["edge-2"])
    assert (
        problem.text
        == "no reports from west have reached {nodes}: it isn't running, or doesn't use the same Redis"
    )
    assert problem.level is None


@pytest.mark.parametrize(
    ("lost", "left", "regions", "level"),
    [
        ("edge-2", ["eu/a"], 3, "page"),
        ("edge-2", ["edge-3"], 3, None),
        ("eu/a", ["eu/b", "eu/c"], 3, None),
        ("eu/a", ["eu/b"], 3, None),
        ("eu/a", ["eu/b"], 1, "page"),
        ("eu/a", ["eu/b", "eu/c"], 1, None),
    ],
)
def test_a_lost_node_pages_if_the_next_loss_would_hurt_clients(lost, left, regions, level):
    """As `edge-1` sees it."""
    running = ["edge-1", *left]
    facts = {"region_count": regions, "now": 20.0, "unix_s": 80.0}
    [problem] = lost_nodes({lost: 0.0}, running, has_store=True, **facts)
    assert (problem.subject.name, problem.level) == (lost, level)
    assert "last seen at 00:01:00 UTC" in problem.text
    [problem] = lost_nodes({lost: 0.0}, running, has_store=False, **facts)
    assert "can't detect whether it is running again" in problem.text
    assert problem.level is None


@pytest.mark.parametrize("count", [LOST_SHOWN_MAX, 20])
def test_the_lost_nodes_of_a_region_are_counted_if_they_are_too_many_to_list(count):
    lost = dict.fromkeys((*(f"eu/{number}" for number in range(count)), "us/a"), 0.0)
    facts = {"region_count": 2, "has_store": True, "now": 20.0, "unix_s": 80.0}
    *of_eu, of_us = lost_nodes(lost, ["edge-1"], **facts)
    assert (len(of_eu), of_us.subject.name) == (LOST_SHOWN_MAX, "us/a")
    assert (f"{count} nodes of eu are unreachable" in of_eu[0].text) == (count > LOST_SHOWN_MAX)
    assert "are unreachable" not in of_us.text
