"""Merges the problems that all nodes see into one list for the whole cluster.

Each node reports its own problems, the worst first.
"""

import re
import shlex
from collections import Counter
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, fields, replace
from operator import attrgetter
from statistics import median_low
from typing import Annotated, Literal

from gslb.common.text import one_line, some_names
from gslb.control.problems.reports import PARTS_MAX, ROWS_MAX, TEXT_MAX, ProblemRow
from gslb.model.alerts import AlertLevel, RuleName
from gslb.model.identifiers import is_region_node
from gslb.model.keys import doc
from gslb.model.problems import ProblemState, Subject, format_text
lazy from gslb.config.schema.alerts import traits_of

OLDEST_S = 30 * 86_400.0
LEVELS = ("page", "ticket")
Key = tuple[RuleName, str]  # a rule and a component
_SUBJECT_FIELDS = frozenset(one.name for one in fields(Subject))
_SEPARATORS = re.compile(r"[ /@]+")


@dataclass(frozen=True, slots=True)
class SuggestedOverride:
    """A change of the overrides that ends a problem, or moves its clients away."""

    target: str
    action: Literal["drain", "auto", "weight:auto"]
    moves_sessions: Annotated[bool, doc("instead of a drain, the target is forced down")] = False

    @property
    def command(self) -> str:
        """The command that makes it, quoted for a shell."""
        match self.action:
            case "drain" if self.moves_sessions:
                arguments = ["override", "force", "down", self.target]
            case "drain":
                arguments = ["drain", self.target]
            case "auto":
                arguments = ["undrain", self.target]
            case "weight:auto":
                arguments = ["override", "weight", self.target, "auto"]
        return shlex.join(["gslb", *arguments])


@dataclass(frozen=True, slots=True)
class ClusterProblem:
    """A problem of the cluster, merged from the reports of all nodes that see it."""

    rule: Annotated[RuleName, doc("the name of its alert rule")]
    subject: Subject
    level: AlertLevel
    since_unix_s: float
    headline: Annotated[str, doc("what is wrong, in a short statement")]
    details: Annotated[tuple[str, ...], doc("the evidence, and the remedy")] = ()
    state: ProblemState = ProblemState.ACTIVE
    command: Annotated[str, doc("the command to run next; empty if there is none")] = ""
    nodes: Annotated[tuple[str, ...], doc("the nodes that report it")] = ()
    symptom_of: Annotated[Key | None, doc("the rule and the component of its root cause")] = None
    symptoms: Annotated[tuple[Key, ...], doc("the problems that this one causes")] = ()
    override: Annotated[SuggestedOverride | None, doc("what `command` changes, if anything")] = None
    # These follow from the above. They are fields so that the API has them.
    component: Annotated[str, doc("the name of the subject")] = field(init=False, default="")
    text: Annotated[str, doc("the headline and the details")] = field(init=False, default="")
    stale: Annotated[bool, doc("the state is `stale`")] = field(init=False, default=False)

    def __post_init__(self) -> None:
        text = format_text(self.subject, self.headline, self.details, self.state)
        object.__setattr__(self, "component", component_of(self.subject))
        object.__setattr__(self, "text", text)
        object.__setattr__(self, "stale", self.state is ProblemState.STALE)

    @property
    def key(self) -> Key:
        return self.rule, self.component

    @property
    def is_reason(self) -> bool:
        """Whether it says why its region is down, if that is."""
        traits, aspect = traits_of(self.rule), self.subject.aspect
        has_reason_aspect = aspect is not None and aspect == traits.reason_aspect
        return traits.in_down_region == "reason" or has_reason_aspect


@dataclass(frozen=True, slots=True)
class NodeProblems:
    """The problems in the last report of a node. `region` is "" for an edge."""

    region: str
    is_recent: bool
    problems: Sequence[ClusterProblem]


def component_of(subject: Subject) -> str:
    """Return the name of a subject as keys and reports have it."""
    return one_line(subject.name)[:TEXT_MAX]


def shortened(parts: Iterable[str], limit: int) -> list[str]:
    """Cut a headline and its details to `limit` printable characters, including separators."""
    headline, *details = parts
    kept = [one_line(headline[:limit])]
    for detail in filter(None, details):
        limit -= len(kept[-1]) + len("; ")
        if limit <= 0:
            break
        kept.append(one_line(detail[:limit]))
    return kept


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
        site = problem.subject.site or problem.subject.service
        turns[problem.level, site, rule] += 1
        return problem.level != "page", turns[problem.level, site, rule]

    by_age = sorted(problems, key=attrgetter("since_unix_s", "rule", "component"))
    return sorted(sorted(by_age, key=lambda problem: rank(problem, problem.rule)), key=rank)


# In reports


def to_rows(problems: Iterable[ClusterProblem]) -> list[ProblemRow]:
    """Return problems as other nodes get them."""
    return [_to_row(problem) for problem in worst_first(problems)[:ROWS_MAX]]


def _to_row(problem: ClusterProblem) -> ProblemRow:
    headline, *details = shortened((problem.headline, *problem.details[:PARTS_MAX]), TEXT_MAX)
    return ProblemRow(
        *problem.key,
        problem.level,
        round(problem.since_unix_s),
        headline,
        {name: one_line(part)[:TEXT_MAX] for name, part in problem.subject.parts().items()},
        tuple(details),
        problem.state,
    )


def from_rows(rows: Iterable[ProblemRow], unix_s: float) -> list[ClusterProblem]:
    """Return the problems in another node's report. `unix_s` is the present time."""
    problems = []
    for row in rows:
        parts = row.subject or {}
        subject = Subject(**{name: parts[name] for name in _SUBJECT_FIELDS if parts.get(name)})
        if component_of(subject) != row.component:
            subject = Subject(aspect=row.component)  # a faulty subject must not lose a page
        headline, *details = shortened((row.headline, *row.details), TEXT_MAX)
        since_unix_s = min(max(row.since_unix_s, unix_s - OLDEST_S), unix_s)
        # Whether it is stale is for this node to say.
        state = ProblemState.ACTIVE if row.state is ProblemState.STALE else row.state
        problems.append(
            ClusterProblem(
                row.rule, subject, row.level, since_unix_s, headline, tuple(details), state
            )
        )
    return problems


def _site_in_name(component: str) -> str:
    """Return the site for which a name from another node could pass, whatever its subject says.

    `Subject(zone="us-east")` has no site, but it would be merged with the problems of that region.
    """
    # A node chooses the rest of its name, and `eu-west/a@us-east` must not pass for `us-east`.
    before_slash = component.lstrip(" /").partition("/")[0]
    return _SEPARATORS.split(before_slash.rpartition("@")[2].lstrip())[0]


# The list of the cluster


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
            sites = (problem.subject.site, _site_in_name(problem.component))
            if report.region and not other_sites.isdisjoint(sites):
                continue
            if _is_current(node, report, problem, reporting_regions):
                by_key.setdefault(problem.key, {})[node] = problem

    by_region: dict[str, list[str]] = {}
    for node, region in recent.items():
        by_region.setdefault(region, []).append(node)

    merged = {}
    for key, by_node in by_key.items():
        nodes = sorted(by_node)
        shown = _best_report(own_node, by_node, recent)
        headline, *details = _with_nodes((shown.headline, *shown.details), nodes)
        level = worst_level(*(problem.level for problem in by_node.values()))
        at_level = {node: problem for node, problem in by_node.items() if problem.level == level}
        merged[key] = replace(
            shown,
            level=level,
            since_unix_s=_start(at_level),
            headline=_cut_off_headline(shown, nodes, by_region) or headline,
            details=tuple(details),
            state=ProblemState.STALE if recent.keys().isdisjoint(nodes) else shown.state,
            nodes=tuple(nodes),
        )
    return merged


def _is_current(
    node: str, report: NodeProblems, problem: ClusterProblem, reporting_regions: Collection[str]
) -> bool:
    """Return whether a problem in the last report of another node still counts.

    Once a node stops reporting, only its problems about itself count, because other nodes have
    newer data. If it was the last node of its region, or the last edge, all of them still count.
    """
    is_about_itself = problem.subject.node == node
    return report.is_recent or is_about_itself or report.region not in reporting_regions


def _start(by_node: Mapping[str, ClusterProblem]) -> float:
    """Return the median of the edges' start times, or else the earliest one.

    So a node that has just started doesn't make a problem seem new, and keep its alert pending.
    """
    times = [problem.since_unix_s for node, problem in by_node.items() if not is_region_node(node)]
    return median_low(times) if times else min(one.since_unix_s for one in by_node.values())


def _best_report(
    own_node: str, by_node: Mapping[str, ClusterProblem], recent: Collection[str]
) -> ClusterProblem:
    """Return the report of a node that still sees the problem: this one, or preferably an edge."""

    def rank(node: str) -> tuple[bool, ...]:
        has_recovered = by_node[node].state is not ProblemState.ACTIVE
        return node not in recent, has_recovered, node != own_node, is_region_node(node)

    return by_node[min(by_node, key=rank)]


def _with_nodes(parts: Sequence[str], nodes: Collection[str]) -> list[str]:
    """Fill in `{nodes}`. Only the first counts, so that a report can't multiply its size."""
    filled = list(parts)
    for index, part in enumerate(parts):
        if "{nodes}" in part:
            filled[index] = part.replace("{nodes}", some_names(nodes), 1)
            break
    return filled


def _cut_off_headline(
    problem: ClusterProblem, nodes: Collection[str], by_region: Mapping[str, Sequence[str]]
) -> str | None:
    """Blame the reporting nodes for `servers_down` if the checks of their peers pass."""
    subject = problem.subject
    if problem.rule != "servers_down" or subject.region is None:
        return None
    peers = [node for node in by_region.get(subject.region, ()) if node not in nodes]
    if not peers:
        return None
    return f"{some_names(nodes)} can't reach servers of {subject.pool}; {some_names(peers)} can"
