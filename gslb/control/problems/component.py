"""Keeps the list of the cluster's problems. Each node shares its own in its report."""

from __future__ import annotations

import logging
import time
from collections import Counter
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import replace
from typing import NamedTuple

from gslb.common.json_documents import from_json
from gslb.common.logs import is_repeat
from gslb.common.tasks import Contained
from gslb.common.text import one_line
from gslb.config.compile.plan import alert_rules
from gslb.control.plans.component import Plans
from gslb.control.problems.commands import CommandBuilder
from gslb.control.problems.merge import (
    ClusterProblem,
    Key,
    NodeProblems,
    digest,
    from_rows,
    merge,
    site_of,
    to_rows,
)
from gslb.control.problems.reports import DISPLACED, DISPLACED_MAX, PROBLEMS, TEXT_MAX, ProblemRow
from gslb.control.problems.symptoms import link_symptoms, without_symptoms
from gslb.health.overrides import Override
from gslb.model.alerts import AlertLevel, AlertRule
from gslb.model.identifiers import region_of_node
from gslb.model.problems import Problem
from gslb.runtime.component import Component, NodeSnapshot
from gslb.runtime.context import NodeContext
from gslb.runtime.publisher import Publisher
from gslb.store.store import Report
from gslb.store.unreachable_nodes import UnreachableNodes

REPORT_TIMEOUT_S = 10.0  # a node without a new report for this time counts as unreachable
KEPT_S = 3600.0  # how long the problems of an unreachable node are kept
# Texts with numbers change all the time, and each change of a report wakes all nodes.
RENEW_S = 30.0
FRESH_S = 0.1
GAP_MAX_S = 30.0  # a problem that returns within this time keeps its start time
START_S = 10.0  # see NodeSnapshot.is_starting
SHOWN_MAX = 200
RULE_PROBLEMS_MAX = 1000  # own problems of one rule and level; no node has more alerts than that
OWN_TEXT_MAX = 600  # has room for the remedy at the end of an error with long paths
NODES_MAX = 4096

log = logging.getLogger("gslb.alerts")


class _Received(NamedTuple):
    """The last report of another node."""

    at: float
    rows: Sequence[ProblemRow]
    problems: Sequence[ClusterProblem]
    digests: Collection[int]  # of its problems, including the displaced ones


class _Seen(NamedTuple):
    """When a problem of this node began, and when it was last detected (monotonic clock)."""

    since_unix_s: float
    last_at: float


class ProblemStart(NamedTuple):
    """When a problem of this node began, as the state directory stores it."""

    rule: str
    component: str
    since_unix_s: float


def _log_omission(text: str, site: str) -> None:
    if not is_repeat(text, site):
        log.warning(text, site)


class ProblemList(Component):
    """The problems of the cluster. docs/reference/problems.md describes their rules.

    Attributes:
        problems: The worst that are not symptoms of others. Only these get a command.
    """

    def __init__(
        self,
        context: NodeContext,
        plans: Plans,
        publisher: Publisher,
        components: Sequence[Component],
        lost: UnreachableNodes,
        out_of_service: Callable[[], Collection[str]],
        overrides: Callable[[], Sequence[Override]] = tuple,
        being_installed: Callable[[], Collection[str]] = tuple,
    ) -> None:
        """Create an empty list.

        Args:
            context: This node.
            plans: Provides the configuration and the Plan.
            publisher: Provides the Status.
            components: Detect the problems of this node. The list may grow until `run`.
            lost: Tracks the nodes whose reports have ended.
            out_of_service: Returns the regions that an operator has drained, forced down or
                stopped. Their problems never page.
            overrides: Returns the active overrides, for the commands that end them.
            being_installed: Returns the regions that have never served, as far as this node knows.
                It reports their problems as tickets; another node may know better, and page.
        """
        self._context = context
        self._plans = plans
        self._publisher = publisher
        self._components = components
        self._started_at = time.monotonic()
        self._lost = lost
        self._out_of_service = out_of_service
        self._overrides = overrides
        self._being_installed = being_installed
        self._own: list[ClusterProblem] = []
        self._seen: dict[Key, _Seen] = {}
        self._received: dict[str, _Received] = {}  # by node
        # The fields of this node's report, when they were made, and from which keys and levels.
        self._report: dict[str, object] = {}
        self._report_made_at = 0.0
        self._report_made_from: dict[Key, AlertLevel] = {}
        self._reported: list[Key] = []  # in this or in an earlier report, the latest first
        self.problems: list[ClusterProblem] = []
        self._updated_at = 0.0

    def refresh(self) -> None:
        """Update `problems` for a request, which may follow a change immediately."""
        if (now := time.monotonic()) - self._updated_at > FRESH_S:
            self.update(now)

    def update(self, now: float) -> list[ClusterProblem]:
        """Detect and merge all problems, and return them including symptoms.

        `now` is on the monotonic clock.
        """
        self._updated_at = now
        rules = alert_rules(self._plans.config)
        regions = self._plans.config.regions
        self._own = self._detect(rules, now, self._context.unix_s())

        def may_inhibit(problem: str, symptom: str) -> bool:
            receivers = rules[problem].receivers
            needed = rules[symptom].receivers
            return not receivers or (bool(needed) and set(needed) <= set(receivers))

        merged = merge(self._context.node, self._problems_by_node(now), regions)
        out_of_service = self._out_of_service()
        problems = {key: problem for key, problem in merged.items() if problem.rule in rules}
        for key, problem in problems.items():
            if problem.level == "page" and site_of(problem.component) in out_of_service:
                problems[key] = replace(problem, level="ticket")
        problems = link_symptoms(problems, regions, may_inhibit)
        roots = without_symptoms(problems)
        if len(roots) > SHOWN_MAX:
            _log_omission("the status of %s lists only the worst problems", self._context.node)
        commands = CommandBuilder(self._context.node, self._plans.config, self._overrides())
        self.problems = [
            replace(root, command=commands.command_for(root)) for root in roots[:SHOWN_MAX]
        ]
        for root in self.problems:
            problems[root.key] = replace(problems[root.key], command=root.command)
        return list(problems.values())

    def digests_by_region(self, now: float) -> dict[str, set[int]]:
        """Return the problems of each region with recent reports. "" stands for the edges."""
        digests: dict[str, set[int]] = {region_of_node(self._context.node): set()}
        for node, received in self._received.items():
            if now - received.at <= REPORT_TIMEOUT_S:
                digests.setdefault(region_of_node(node), set()).update(received.digests)
        return digests

    def _problems_by_node(self, now: float) -> dict[str, NodeProblems]:
        """Return the problems of each node, and forget nodes that have stopped or expired."""
        own_node = self._context.node
        by_node = {own_node: NodeProblems(region_of_node(own_node), True, self._own)}
        may_run = self._lost.may_run(now)
        for node, received in list(self._received.items()):
            is_recent = now - received.at <= REPORT_TIMEOUT_S
            if is_recent or (now - received.at <= KEPT_S and node in may_run):
                by_node[node] = NodeProblems(region_of_node(node), is_recent, received.problems)
            else:
                del self._received[node]
        return by_node

    def _query_components(self, now: float) -> dict[Key, Problem]:
        snapshot = NodeSnapshot(
            plan=self._plans.plan,
            status=self._publisher.status,
            rules=self._plans.config.alerts.rules,
            now=now,
            is_starting=now < self._started_at + START_S,
        )
        problems: list[Problem] = []
        for component in self._components:
            with Contained(f"problems in {type(component).__name__}"):
                problems += component.find_problems(snapshot)
        return {(one.rule, one_line(one.component)[:TEXT_MAX]): one for one in problems}

    def _detect(
        self, rules: Mapping[str, AlertRule], now: float, unix_s: float
    ) -> list[ClusterProblem]:
        """Return the problems that this node sees. The limit keeps those that it knows already."""
        found = self._query_components(now)
        being_installed = self._being_installed()
        counts = Counter[object]()
        detected = []
        for key in sorted(found, key=lambda key: key not in self._seen):
            problem = found[key]
            if problem.rule not in rules:
                continue
            level = problem.level or rules[problem.rule].level
            if being_installed and site_of(problem.component) in being_installed:
                level = "ticket"
            counts[problem.rule, level] += 1
            if counts[problem.rule, level] > RULE_PROBLEMS_MAX and key not in self._seen:
                _log_omission("too many problems of the rule %s: ignoring the newest", problem.rule)
                continue
            if problem.since:
                since_unix_s = unix_s - (now - problem.since)
            elif key in self._seen:
                since_unix_s = self._seen[key].since_unix_s
            else:
                since_unix_s = unix_s
            self._seen[key] = _Seen(since_unix_s, now)
            text = one_line(problem.text)[:OWN_TEXT_MAX]
            detected.append(ClusterProblem(*key, level, since_unix_s, text))
        self._seen = {
            key: seen for key, seen in self._seen.items() if now - seen.last_at <= GAP_MAX_S
        }
        return detected

    # Persistence

    def dump(self) -> list[ProblemStart]:
        """Return when this node's problems began, for `restore` after a restart."""
        return [ProblemStart(*key, seen.since_unix_s) for key, seen in self._seen.items()]

    def restore(self, rows: object, now: float) -> None:
        """Restore the rows of `dump`.

        Raises:
            ValueError: They are invalid.
        """
        self._seen = {
            (row.rule, row.component): _Seen(row.since_unix_s, now)
            for row in from_json(list[ProblemStart], rows or [])
        }
        self._reported = list(self._seen)

    # Among nodes

    def report(self) -> Mapping[str, object]:
        now = time.monotonic()
        levels = {problem.key: problem.level for problem in self._own}
        newest_unix_s = max((problem.since_unix_s for problem in self._own), default=0.0)
        # The text of a new problem soon gains detail, and that is when people read it.
        renew_s = min(RENEW_S, (self._context.unix_s() - newest_unix_s) / 2)
        if levels != self._report_made_from or now - self._report_made_at > renew_s:
            rows = to_rows(self._own)
            if len(rows) < len(self._own):
                _log_omission("%s tells other nodes only of its worst problems", self._context.node)
            listed = [(row.rule, row.component) for row in rows]
            earlier = [key for key in self._reported if key in self._seen and key not in listed]
            self._reported = listed + earlier[:DISPLACED_MAX]
            displaced = [digest(key) for key in earlier[:DISPLACED_MAX] if key in levels]
            self._report = {PROBLEMS.name: rows, DISPLACED.name: displaced}
            self._report_made_at = now
            self._report_made_from = levels
        return {name: field for name, field in self._report.items() if field}

    def receive(self, kind: str, reports: Sequence[Report], now: float) -> None:
        unix_s = self._context.unix_s()
        for report in reports:
            last = self._received.get(report.node)
            if report.node == self._context.node or (not last and len(self._received) >= NODES_MAX):
                continue
            rows = report.get(PROBLEMS)
            problems = last.problems if last and last.rows == rows else from_rows(rows, unix_s)
            digests = [*report.get(DISPLACED), *(digest(problem.key) for problem in problems)]
            self._received[report.node] = _Received(now, rows, problems, digests)
