"""Merges the problems that all nodes see into one list for the whole cluster.

Each node reports its own problems, the worst first.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass
from operator import attrgetter
from statistics import median_low
from typing import Annotated

from gslb.common.text import some_names
from gslb.control.problems.reports import ROWS_MAX, TEXT_MAX, ProblemRow
from gslb.model.alerts import AlertLevel
from gslb.model.identifiers import OverrideTarget, is_region_node
from gslb.model.keys import doc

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
        site = site_of(problem.component)
        turns[problem.level, site, rule] += 1
        return problem.level != "page", turns[problem.level, site, rule]

    by_age = sorted(problems, key=attrgetter("since_unix_s", "rule", "component"))
    return sorted(sorted(by_age, key=lambda problem: rank(problem, problem.rule)), key=rank)


# In reports


def to_rows(problems: Iterable[ClusterProblem]) -> list[ProblemRow]:
    """Return problems as other nodes get them."""
    return [
        ProblemRow(*one.key, one.level, round(one.since_unix_s), one.text[:TEXT_MAX])
        for one in worst_first(problems)[:ROWS_MAX]
    ]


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
) -> dict[Key, ClusterProblem]:
    """Merge the problems of all nodes.

    Args:
        own_node: This node. It must be one of the `reports`, and its texts are preferred.
        reports: By node.
        regions: The names of all regions.
    """
    recent = {node: report.region for node, report in reports.items() if report.is_recent}
    reporting_regions = set(recent.values())
    reporting_edges = {node for node, region in recent.items() if not region}
    by_key = {problem.key: {own_node: problem} for problem in reports[own_node].problems}
    for node in sorted(reports.keys() - {own_node}):
        report = reports[node]
        if not report.problems:
            continue
        # A region that has lost its link to another site must not make all nodes blame that site.
        other_sites = {*regions, *reporting_edges} - {report.region}
        for problem in report.problems:
            if report.region and site_of(problem.component) in other_sites:
                continue
            if _is_current(node, report, problem, reporting_regions):
                by_key.setdefault(problem.key, {})[node] = problem

    by_region: dict[str, list[str]] = {}
    for node, region in recent.items():
        by_region.setdefault(region, []).append(node)

    merged = {}
    for key, by_node in by_key.items():
        nodes = sorted(by_node)
        merged[key] = ClusterProblem(
            *key,
            level=worst_level(*(problem.level for problem in by_node.values())),
            since_unix_s=_start(by_node),
            text=_cut_off_text(by_node, by_region) or _text(own_node, by_node, recent),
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


def _start(by_node: Mapping[str, ClusterProblem]) -> float:
    """Return the median of the edges' start times, or else the earliest one.

    So a node that has just started doesn't make a problem seem new, and keep its alert pending.
    """
    times = [problem.since_unix_s for node, problem in by_node.items() if not is_region_node(node)]
    return median_low(times) if times else min(one.since_unix_s for one in by_node.values())


def _text(own_node: str, by_node: Mapping[str, ClusterProblem], recent: Collection[str]) -> str:
    """Return the text of this node, or else of one that still reports, preferably an edge."""

    def rank(node: str) -> tuple[bool, bool, bool]:
        return node != own_node, node not in recent, is_region_node(node)

    return by_node[min(by_node, key=rank)].text.replace("{nodes}", some_names(by_node), 1)


def _cut_off_text(
    by_node: Mapping[str, ClusterProblem], by_region: Mapping[str, Sequence[str]]
) -> str:
    """Blame the reporting nodes for `servers_down` if the checks of their peers pass, else ""."""
    first = next(iter(by_node.values()))
    if first.rule != "servers_down":
        return ""
    target = OverrideTarget.parse(first.component)
    peers = [node for node in by_region.get(target.region, ()) if node not in by_node]
    if not peers:
        return ""
    _, _, errors = first.text.partition(": ")
    return (
        f"{some_names(by_node)} can't reach servers of {target.pool}; "
        f"{some_names(peers)} can: {errors}"
    )
