"""Tells servers that are down from servers that only some nodes of their region can't reach."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace

from gslb.common.text import some_names
from gslb.control.problems.merge import ClusterProblem, NodeProblems
from gslb.model.identifiers import OverrideTarget

COMPLETE_MAX = 8  # a report with more problems may have had no room for all of them


def name_cut_off_nodes(
    problem: ClusterProblem, reports: Mapping[str, NodeProblems]
) -> ClusterProblem:
    """Blame the reporting nodes for `servers_down`, if the checks of their peers pass.

    Args:
        problem: A merged problem. Those of other rules are returned unchanged.
        reports: The problems of all nodes, by node.
    """
    if problem.rule != "servers_down":
        return problem
    target = OverrideTarget.parse(problem.component)
    peers = sorted(
        node
        for node, report in reports.items()
        if report.region == target.region
        and report.is_recent
        and len(report.problems) <= COMPLETE_MAX
        and node not in problem.nodes
    )
    if not peers:
        return problem
    _, _, errors = problem.text.partition(": ")
    text = (
        f"{some_names(problem.nodes)} can't reach servers of {target.pool}; "
        f"{some_names(peers)} can: {errors}"
    )
    return replace(problem, text=text)
