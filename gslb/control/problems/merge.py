"""Merges the problems that all nodes see into one list for the whole cluster.

Each node reports its own problems, the worst first. A region node may report problems of its own
region, and those that belong to no region. An edge may report any problem.

A compromised host can invent any number of nodes of its region. Limits and majorities therefore
count sites, which are edges and regions, and not nodes.
"""

from __future__ import annotations

import json
import re
import zlib
from collections import Counter
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass
from operator import attrgetter
from statistics import median_low
from typing import Annotated

from gslb.common.text import quoted, some_names
from gslb.control.problems.reports import ROWS_MAX, TEXT_MAX, ProblemRow
from gslb.model.alerts import AlertLevel
from gslb.model.identifiers import NodeId, OverrideTarget, is_region_node, region_of_node
from gslb.model.keys import doc

BYTES_MAX = 4096  # of the problems in one report
REGION_PROBLEMS_MAX = 100  # from all nodes of one region together
QUOTATIONS_MAX = 2  # in one text; if one region lies, the other quotation is true
COMPLETE_MAX = 8  # a report with more problems may have had no room for all of them
# Only edges detect these problems, because they concern steering or DNS.
EDGE_RULES = frozenset(
    {
        "region_down",
        "address_down",
        "service_down",
        "watcher_down",
        "claims_unready",
        "claims_refused",
        "claims_conflict",
        "no_leader",
        "several_leaders",
        "edge_overloaded",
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
    """The problems in the last report of a node. `region` is "" for an edge."""

    region: str
    is_recent: bool
    problems: Sequence[ClusterProblem]


def worst_level(*levels: AlertLevel) -> AlertLevel:
    """Return the most severe of one or more levels."""
    return min(levels, key=LEVELS.index)


def worst_first(problems: Iterable[ClusterProblem]) -> list[ClusterProblem]:
    """Sort problems: first those that page, then by age.

    Within a level, sites take turns, and within a site its rules. So the many problems of one don't
    hide those of another.
    """
    turns = Counter[object]()

    def rank(problem: ClusterProblem, rule: str = "") -> tuple[bool, int]:
        is_from_regions = problem.nodes and not problem.is_from_edge
        site = problem.sites if is_from_regions else site_of(problem.component)
        turns[problem.level, site, rule] += 1
        return problem.level != "page", turns[problem.level, site, rule]

    by_age = sorted(problems, key=attrgetter("since_unix_s", "rule", "component"))
    return sorted(sorted(by_age, key=lambda problem: rank(problem, problem.rule)), key=rank)


# In reports


def digest(key: Key) -> int:
    """Return a number that stands for a problem in a report."""
    return zlib.crc32(" ".join(key).encode())


def to_rows(problems: Iterable[ClusterProblem]) -> list[ProblemRow]:
    """Return as many problems as fit into this node's report."""
    rows: list[ProblemRow] = []
    size = 0
    for problem in worst_first(problems)[:ROWS_MAX]:
        since_unix_s = round(problem.since_unix_s)
        row = ProblemRow(*problem.key, problem.level, since_unix_s, problem.text[:TEXT_MAX])
        size += len(json.dumps(row))
        if size > BYTES_MAX:
            break
        rows.append(row)
    return rows


def from_rows(rows: Iterable[ProblemRow], unix_s: float) -> list[ClusterProblem]:
    """Return the problems in another node's report. `unix_s` is the present time."""
    return [
        ClusterProblem(rule, component, level, min(max(since, unix_s - OLDEST_S), unix_s), text)
        for rule, component, level, since, text in rows
    ]


# The list of the cluster


def site_of(component: str) -> str:
    """Return the edge or region of a component: `eu-west` for `eu-west/web` or `api@eu-west`.

    For a component that belongs to neither, such as `cluster`, the result is its first word.
    """
    # A node chooses the rest of its name, and `eu-west/a@us-east` must not pass for `us-east`.
    before_slash = component.lstrip(" /").partition("/")[0]
    return _SEPARATORS.split(before_slash.rpartition("@")[2].lstrip())[0]


def merge(
    own_node: str,
    reports: Mapping[str, NodeProblems],
    regions: Collection[str],
    on_limit: Callable[[str], None],
) -> dict[Key, ClusterProblem]:
    """Merge the problems of all nodes.

    Args:
        own_node: This node. It must be one of the `reports`, and its texts are preferred.
        reports: By node.
        regions: The names of all regions.
        on_limit: Is called with the region of each problem beyond REGION_PROBLEMS_MAX.
    """
    recent = {node: report.region for node, report in reports.items() if report.is_recent}
    reporting_regions = set(recent.values())
    reporting_edges = {node for node, region in recent.items() if not region}
    by_key = {problem.key: {own_node: problem} for problem in reports[own_node].problems}
    claims = []
    for node in sorted(reports.keys() - {own_node}):
        report = reports[node]
        others = frozenset(regions) - {report.region}
        for problem in report.problems:
            is_forged = report.region and _concerns_others(node, problem, others, reporting_edges)
            if not is_forged and _is_current(node, report, problem, reporting_regions):
                claims.append((node, problem))

    def rank(claim: tuple[str, ClusterProblem]) -> tuple[bool, bool, float]:
        node, problem = claim
        return node not in recent, problem.level != "page", problem.since_unix_s

    admitted: dict[str, set[Key]] = {}  # by region
    for node, problem in sorted(claims, key=rank):
        region = reports[node].region
        keys = admitted.setdefault(region, set())
        if region and len(keys) >= REGION_PROBLEMS_MAX and problem.key not in keys:
            on_limit(region)
            continue
        keys.add(problem.key)
        by_key.setdefault(problem.key, {})[node] = problem

    complete: dict[str, list[str]] = {}  # by region, the nodes that report all their problems
    for node, region in recent.items():
        if len(reports[node].problems) <= COMPLETE_MAX:
            complete.setdefault(region, []).append(node)

    merged = {}
    for key, by_node in by_key.items():
        nodes = sorted(by_node)
        merged[key] = ClusterProblem(
            *key,
            level=worst_level(*(problem.level for problem in by_node.values())),
            since_unix_s=_start(by_node),
            text=_cut_off_text(by_node, complete) or _text(own_node, by_node, recent),
            nodes=tuple(nodes),
            stale=recent.keys().isdisjoint(nodes),
        )
    return merged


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
    names = _SEPARATORS.split(f"{problem.component} ".removeprefix(f"{node} "))
    return problem.rule in EDGE_RULES or is_other_edge or not regions.isdisjoint(names)


def _start(by_node: Mapping[str, ClusterProblem]) -> float:
    """Return the median of the edges' start times, or else the earliest one.

    So no single node can make a problem seem new, which would keep its alert pending.
    """
    times = [problem.since_unix_s for node, problem in by_node.items() if not is_region_node(node)]
    return median_low(times) if times else min(one.since_unix_s for one in by_node.values())


def _text(own_node: str, by_node: Mapping[str, ClusterProblem], recent: Collection[str]) -> str:
    """Return the text of this node or of an edge, or else quote those of the regions."""
    if trusted := [node for node in by_node if node == own_node or not is_region_node(node)]:
        node = min(trusted, key=lambda node: (node != own_node, node not in recent, node))
        return by_node[node].text.replace("{nodes}", some_names(by_node), 1)

    # The first node of a region speaks for it, and for other regions only if they say the same.
    texts: dict[str, str] = {}  # by region
    nodes_by_text: dict[str, list[str]] = {}
    for node, problem in by_node.items():
        text = texts.setdefault(region_of_node(node), problem.text)
        nodes_by_text.setdefault(text, []).append(node)
    # Replaced only once, or a hostile text would grow a hundredfold.
    return "; ".join(
        f"{nodes[0]} reports: {quoted(text.replace('{nodes}', some_names(nodes), 1))}"
        for text, nodes in list(nodes_by_text.items())[:QUOTATIONS_MAX]
    )


def _cut_off_text(
    by_node: Mapping[str, ClusterProblem], complete: Mapping[str, Sequence[str]]
) -> str:
    """Blame the reporting nodes for `servers_down` if the checks of their peers pass, else ""."""
    first = next(iter(by_node.values()))
    if first.rule != "servers_down":
        return ""
    target = OverrideTarget.parse(first.component)
    peers = [node for node in complete.get(target.region, ()) if node not in by_node]
    if not peers:
        return ""
    _, _, errors = first.text.partition(": ")
    return (
        f"{some_names(by_node)} can't reach servers of {quoted(target.pool)}; "
        f"{some_names(peers)} can: {quoted(errors)}"
    )
