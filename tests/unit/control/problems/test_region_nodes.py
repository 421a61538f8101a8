"""A node is blamed for its failing checks only if a peer is known to have none."""

import pytest

from gslb.control.problems.merge import ClusterProblem, NodeProblems
from gslb.control.problems.region_nodes import COMPLETE_MAX, name_cut_off_nodes

DOWN = ClusterProblem("servers_down", "eu/web", "page", 0.0, "1 is down: a: lost", nodes=("eu/b",))
OTHER = ClusterProblem("latency", "eu/web", "page", 0.0, "")


@pytest.mark.parametrize(
    ("peer", "text"),
    [
        (NodeProblems("eu", True, []), "eu/b can't reach servers of web; eu/a can: a: lost"),
        (NodeProblems("eu", False, []), DOWN.text),
        (NodeProblems("us", True, []), DOWN.text),
        (NodeProblems("eu", True, [OTHER] * (COMPLETE_MAX + 1)), DOWN.text),
    ],
)
def test_only_a_recent_and_complete_report_of_the_same_region_counts(peer, text):
    reports = {"eu/a": peer, "eu/b": NodeProblems("eu", True, [DOWN])}
    assert name_cut_off_nodes(DOWN, reports).text == text
