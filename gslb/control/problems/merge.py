"""Merges the problems that all nodes see into one list for the whole cluster.

Each node reports its own problems, the worst first. A region node may report problems of its own
region, and those that belong to no region. An edge may report any problem.

A compromised host can invent any number of nodes of its region. Limits and majorities therefore
count sites, which are edges and regions, and not nodes.
"""

from __future__ import annotations

import json
import re
from collections import Counter
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Annotated

from gslb.common.text import some_names
from gslb.control.problems.reports import ROWS_MAX, ProblemRow
from gslb.model.alerts import AlertLevel
from gslb.model.identifiers import NodeId, is_region_node
from gslb.model.keys import doc

BYTES_MAX = 4096  # of the problems in one report
REGION_PROBLEMS_MAX = 100  # from all nodes of one region together
# Only edges detect these problems, because they concern steering.
EDGE_RULES = frozenset(
    {
        "region_down",
        "region_held",
        "address_down",
        "service_down",
        "fence_down",
        "no_leader",
        "several_leaders",
        "failback_pending",
        "frontdoor_full",
    }
)
OLDEST_S = 30 * 86_400.0
LEVELS = ("page", "ticket")
Key = tuple[str, str]  # a rule and a component
_SEPARATORS = re.compile(r"[ /@]+")


@dataclass(frozen=True, slots=True)
class ClusterProblem:
    """A problem of the cluster, merged from the reports of all nodes that see it."""

    rule: Annotated[str, doc("the name of its alert rule")]
    component: Annotated[str, doc("the affected region, pool, server, service or node")]
    level: AlertLevel
    since_unix_s: float
    text: Annotated[str, doc("what is wrong, with the evidence")]
    command: Annotated[str, doc("the command to run next; empty if there is none")] = ""
    nodes: Annotated[tuple[str, ...], doc("the nodes that report it")] = ()
    stale: Annotated[bool, doc("all of these nodes are unreachable, so it may be resolved")] = False
    symptom_of: Annotated[Key | None, doc("the rule and the component of its root cause")] = None
    symptoms: Annotated[tuple[Key, ...], doc("the problems that this one causes")] = ()

    @property
    def key(self) -> Key:
        return self.rule, self.component

    @property
    def sites(self) -> frozenset[str]:
        """The edges and regions whose nodes report it."""
        return frozenset(NodeId.parse(node).name for node in self.nodes)

    @property
    def is_from_edge(self) -> bool:
        return not all(map(is_region_node, self.nodes))


@dataclass(frozen=True, slots=True)
class NodeProblems:
    """The problems that one node reports.

    Attributes:
        region: The node's region; "" for an edge.
        is_recent: Whether its last report is recent.
    """

    region: str
    is_recent: bool
    problems: Sequence[ClusterProblem]


def worst_level(levels: Iterable[AlertLevel]) -> AlertLevel:
    """Return the most severe of one or more levels."""
    return min(levels, key=LEVELS.index)


def worst_first(problems: Iterable[ClusterProblem]) -> list[ClusterProblem]:
    """Sort problems: first those that page, then by age.

    Within a level, sites take turns, so that the many problems of one don't hide those of another.
    """
    turns = Counter[object]()
    ranked = []
    for problem in sorted(problems, key=lambda problem: (problem.since_unix_s, problem.key)):
        is_from_regions = problem.nodes and not problem.is_from_edge
        group = problem.level, problem.sites if is_from_regions else site_of(problem.component)
        turns[group] += 1
        ranked.append(((problem.level != "page", turns[group]), problem))
    return [problem for _, problem in sorted(ranked, key=lambda pair: pair[0])]


# In reports


def to_rows(problems: Iterable[ClusterProblem]) -> list[ProblemRow]:
    """Return as many problems as fit into this node's report."""
    rows: list[ProblemRow] = []
    size = 0
    for problem in worst_first(problems)[:ROWS_MAX]:
        row = ProblemRow(
            problem.rule,
            problem.component,
            problem.level,
            round(problem.since_unix_s),
            problem.text,
        )
        size += len(json.dumps(row))
        if size > BYTES_MAX:
            break
        rows.append(row)
    return rows


def from_rows(rows: Iterable[ProblemRow], unix_s: float) -> list[ClusterProblem]:
    """Return the problems in another node's report. `unix_s` is the present time."""
    problems = []
    for row in rows:
        since_unix_s = min(max(row.since_unix_s, unix_s - OLDEST_S), unix_s)
        problems.append(ClusterProblem(row.rule, row.component, row.level, since_unix_s, row.text))
    return problems


# The list of the cluster


def names_in(component: str) -> frozenset[str]:
    """Return the names in a component, such as `api` and `eu-west` for `api@eu-west`."""
    return frozenset(_SEPARATORS.split(component)) - {""}


def site_of(component: str) -> str:
    """Return the edge or region of a component: `eu-west` for `eu-west/web` or `api@eu-west`.

    For a component that belongs to neither, such as `cluster`, the result is its first word.
    """
    # A node chooses the rest of its name, and `eu-west/a@us-east` must not pass for `us-east`.
    before_slash = component.lstrip(" /").partition("/")[0]
    return _SEPARATORS.split(before_slash.rpartition("@")[2].lstrip())[0]


def merge(
    own_node: str, reports: Mapping[str, NodeProblems], regions: Collection[str]
) -> dict[Key, ClusterProblem]:
    """Merge the problems of all nodes.

    Args:
        own_node: This node. It must be one of the `reports`, and its texts are preferred.
        reports: By node.
        regions: The names of all regions.
    """
    all_regions = frozenset(regions)
    reporting_regions = {report.region for report in reports.values() if report.is_recent}
    reporting_edges = {
        node for node, report in reports.items() if report.is_recent and not report.region
    }
    credible: list[tuple[str, ClusterProblem]] = []
    from_regions: list[tuple[NodeProblems, ClusterProblem]] = []
    for node in sorted(
        reports,
        key=lambda name: (
            name != own_node,
            not reports[name].is_recent,
            is_region_node(name),
            name,
        ),
    ):
        report = reports[node]
        others = all_regions - {report.region}
        for problem in report.problems:
            if node != own_node and not _is_current(node, report, problem, reporting_regions):
                continue
            if node != own_node and report.region:
                if _concerns_others(node, problem, others, reporting_edges):
                    continue
                from_regions.append((report, problem))
            credible.append((node, problem))

    admitted = _admit(from_regions)
    by_key: dict[Key, dict[str, ClusterProblem]] = {}
    for node, problem in credible:
        region = reports[node].region
        if node == own_node or not region or problem.key in admitted[region]:
            by_key.setdefault(problem.key, {})[node] = problem
    return {key: _merged(by_node, reports) for key, by_node in by_key.items()}


def _admit(reported: Iterable[tuple[NodeProblems, ClusterProblem]]) -> dict[str, set[Key]]:
    """Return the problems of each region that fit into its limit: pages first, then the oldest.

    The alert of a problem that is displaced would be resolved, although the problem continues.
    """

    def rank(pair: tuple[NodeProblems, ClusterProblem]) -> tuple[bool, bool, float]:
        report, problem = pair
        return not report.is_recent, problem.level != "page", problem.since_unix_s

    by_region: dict[str, set[Key]] = {}
    for report, problem in sorted(reported, key=rank):
        keys = by_region.setdefault(report.region, set())
        if len(keys) < REGION_PROBLEMS_MAX:
            keys.add(problem.key)
    return by_region


def _is_current(
    node: str, report: NodeProblems, problem: ClusterProblem, reporting_regions: Collection[str]
) -> bool:
    """Return whether a problem in the last report of another node still counts.

    Once a node stops reporting, only its problems about itself count, because other nodes have
    newer data. If it was the last node of its region, or the last edge, all of them still count.
    """
    is_about_itself = f"{problem.component} ".startswith(f"{node} ")
    return report.is_recent or is_about_itself or report.region not in reporting_regions


def _concerns_others(
    node: str, problem: ClusterProblem, regions: frozenset[str], edges: Collection[str]
) -> bool:
    """Return whether a region node reports a problem that is for others to report.

    Args:
        node: The region node.
        problem: Its problem.
        regions: All regions except that of the node.
        edges: The edges that report, and so can speak for themselves.
    """
    site = site_of(problem.component)
    is_other_edge = site in edges and site != NodeId.parse(node).name
    names = names_in(f"{problem.component} ".removeprefix(f"{node} "))
    return problem.rule in EDGE_RULES or is_other_edge or bool(names & regions)


def _merged(
    by_node: Mapping[str, ClusterProblem], reports: Mapping[str, NodeProblems]
) -> ClusterProblem:
    first = next(iter(by_node.values()))
    nodes = sorted(by_node)
    # The edges' median, or else the earliest start: no single node can make a problem seem new,
    # which would keep its alert pending.
    start_times = sorted(by_node[node].since_unix_s for node in nodes if not reports[node].region)
    start_times = start_times or [min(problem.since_unix_s for problem in by_node.values())]
    return replace(
        first,
        # Only once, or a hostile text would grow a hundredfold.
        text=first.text.replace("{nodes}", some_names(nodes), 1),
        level=worst_level(problem.level for problem in by_node.values()),
        since_unix_s=start_times[(len(start_times) - 1) // 2],
        nodes=tuple(nodes),
        stale=not any(reports[node].is_recent for node in nodes),
    )
