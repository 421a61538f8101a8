"""Keeps the list of the cluster's problems. Each node shares its own in its report."""

import logging
import math
import time
from collections import Counter
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import replace
from typing import NamedTuple

from gslb.balancer.self_report import idle_pools
from gslb.common.json_documents import from_json
from gslb.common.logs import is_repeat
from gslb.common.tasks import Contained
from gslb.config.compile.plan import alert_rules
from gslb.config.schema.alerts import traits_of
from gslb.control.cluster.members import Member, Members
from gslb.control.plans.component import Plans
from gslb.control.problems.commands import CommandBuilder
from gslb.control.problems.merge import (
    ClusterProblem,
    Key,
    NodeProblems,
    component_of,
    from_rows,
    merge,
    shortened,
    to_rows,
)
from gslb.control.problems.reports import PROBLEMS, ROWS_MAX, ProblemRow
from gslb.control.problems.stays import StayNote
from gslb.control.problems.symptoms import link_symptoms, without_symptoms
from gslb.health.overrides.kinds import Override
from gslb.model import Status
from gslb.model.alerts import AlertLevel, AlertRule, RuleName
from gslb.model.identifiers import region_of_node
from gslb.model.problems import Problem, ProblemState
from gslb.runtime.component import Component, NodeSnapshot
from gslb.runtime.context import NodeContext
from gslb.runtime.publisher import Publisher

# Texts with numbers change all the time, and all nodes fetch each change.
RENEW_S = 30.0
FRESH_S = 0.1
GAP_MAX_S = 30.0  # a problem that returns within this time keeps its start time
START_S = 10.0  # see NodeSnapshot.is_starting
SHOWN_MAX = 200
RULE_PROBLEMS_MAX = 1000  # own problems of one rule and level; no node has more alerts than that
OWN_TEXT_MAX = 600  # has room for the remedy at the end of an error with long paths

log = logging.getLogger("gslb.alerts")


class _Converted(NamedTuple):
    """The result of `from_rows`. It is reused, or a start time in the future would keep moving."""

    rows: Sequence[ProblemRow]
    problems: Sequence[ClusterProblem]


class _Seen(NamedTuple):
    """When a problem of this node began.

    Attributes:
        last_at: When it was last detected, on the monotonic clock.
        paged_at: When it was last detected as a page.
    """

    since_unix_s: float
    last_at: float
    paged_at: float


class ProblemStart(NamedTuple):
    """When a problem of this node began, as the state directory stores it."""

    rule: RuleName
    component: str
    since_unix_s: float


def _is_reporting(member: Member, now: float) -> bool:
    return member.is_alive(now) and (member.has_values or PROBLEMS.name in member.values)


def _are_clients_failing(problem: ClusterProblem) -> bool:
    """Return whether a page is about requests that fail or are slow now, which no drain excuses."""
    return traits_of(problem.rule).measures_requests and problem.state is ProblemState.ACTIVE


def _is_planned(problem: Problem, status: Status) -> bool:
    """Return whether a maintenance explains a problem. Two primaries corrupt data even then."""
    if problem.subject.pool in status.maintenance_pools:
        return problem.rule != "several_leaders"
    return problem.rule == "no_leader" and problem.subject.service in status.maintenance


def _log_omission(text: str, site: str) -> None:
    if not is_repeat(text, site):
        log.warning(text, site)


class ProblemList(Component):
    """The problems of the cluster. docs/reference/problems.md describes their rules.

    Attributes:
        roots: All that are not symptoms of others, `escalated`. The alerts take the start of a page
            from here, so that they agree with the status.
        problems: The worst of the roots. Only these get a command.
    """

    def __init__(
        self,
        context: NodeContext,
        plans: Plans,
        publisher: Publisher,
        components: Sequence[Component],
        members: Members,
        out_of_service: Callable[[], Collection[str]],
        overrides: Callable[[], Sequence[Override]] = tuple,
        being_installed: Callable[[], Collection[str]] = tuple,
        stays: Callable[[], Sequence[StayNote]] = tuple,
    ) -> None:
        """Create an empty list.

        Args:
            context: This node.
            plans: Provides the configuration and the Plan.
            publisher: Provides the Status.
            components: Detect the problems of this node. The list may grow until `run`.
            members: Provides the problems of the other nodes.
            out_of_service: Returns the regions that an operator has drained, forced down or
                stopped. Their problems page only if clients still fail there.
            overrides: Returns the active overrides, for the commands that end them.
            being_installed: Returns the regions that have never served, as far as this node knows.
                It reports their problems as tickets; another node may know better, and page.
            stays: Returns why the clients of failing pools aren't moved.
        """
        self._context = context
        self._plans = plans
        self._publisher = publisher
        self._components = components
        self._started_at = time.monotonic()
        self._members = members
        self._out_of_service = out_of_service
        self._overrides = overrides
        self._being_installed = being_installed
        self.stays = stays
        self._own: list[ClusterProblem] = []
        self._seen: dict[Key, _Seen] = {}
        self._converted: dict[str, _Converted] = {}  # by node
        # The fields of this node's report, when they were made, and from which keys and levels.
        self._report: dict[str, object] = {}
        self._report_made_at = 0.0
        self._report_made_from: dict[Key, tuple[AlertLevel, ProblemState]] = {}
        self.roots: list[ClusterProblem] = []
        self.problems: list[ClusterProblem] = []
        self._updated_at = 0.0
        self._updated_from: Status | None = None

    def refresh(self) -> None:
        """Update `problems` for a request, which may follow a change immediately."""
        now = time.monotonic()
        if now - self._updated_at > FRESH_S or self._publisher.status is not self._updated_from:
            self.update(now)

    def update(self, now: float) -> list[ClusterProblem]:
        """Detect and merge all problems, and return them including symptoms.

        `now` is on the monotonic clock.
        """
        self._updated_at = now
        self._updated_from = self._publisher.status
        rules = alert_rules(self._plans.config)
        regions = self._plans.config.regions
        self._own = self._detect(rules, now, self._context.unix_s())
        self._publish(now)

        merged = merge(self._context.node, self._problems_by_node(now), regions)
        out_of_service = self._out_of_service()
        problems = {key: problem for key, problem in merged.items() if problem.rule in rules}
        for key, problem in problems.items():
            if problem.subject.site in out_of_service and not _are_clients_failing(problem):
                problems[key] = replace(problem, level="ticket")
        problems = link_symptoms(problems, regions, self._context.unix_s())
        self.roots = without_symptoms(problems, self.roots)
        for root in self.roots:
            # A page by its symptoms keeps that start if it goes on as a page of its own.
            if root.level != problems[root.key].level and root.key in self._seen:
                self._seen[root.key] = _Seen(root.since_unix_s, now, paged_at=now)
        if len(self.roots) > SHOWN_MAX:
            _log_omission("the status of %s lists only the worst problems", self._context.node)
        commands = CommandBuilder(
            self._context.node, self._plans.config, self._overrides(), self.stays()
        )
        self.problems = [commands.with_command(root) for root in self.roots[:SHOWN_MAX]]
        for root in self.problems:
            problems[root.key] = replace(
                problems[root.key], command=root.command, details=root.details
            )
        return list(problems.values())

    def reporting_regions(self, now: float) -> set[str]:
        """Return the regions whose current problems this node knows. "" stands for the edges."""
        members = self._members.known.values()
        others = {member.region for member in members if _is_reporting(member, now)}
        return {region_of_node(self._context.node), *others}

    def _problems_by_node(self, now: float) -> dict[str, NodeProblems]:
        """Return the problems of each node that may be running."""
        own_node = self._context.node
        by_node = {own_node: NodeProblems(region_of_node(own_node), True, self._own)}
        previous = self._converted
        self._converted = {}
        for node, member in self._members.known.items():
            if member.has_left and not member.is_alive(now):
                continue
            rows = member.get(PROBLEMS)
            converted = previous.get(node)
            if converted is None or converted.rows is not rows:
                problems = from_rows(rows, self._context.unix_s())
                converted = _Converted(rows, problems)
            self._converted[node] = converted
            is_recent = _is_reporting(member, now)
            by_node[node] = NodeProblems(member.region, is_recent, converted.problems)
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
        return {(one.rule, component_of(one.subject)): one for one in problems}

    def _detect(
        self, rules: Mapping[str, AlertRule], now: float, unix_s: float
    ) -> list[ClusterProblem]:
        """Return the problems that this node sees. The limit keeps those that it knows already."""
        found = self._query_components(now)
        being_installed = self._being_installed()
        idle = idle_pools(self._plans.plan.balancer)
        counts = Counter[object]()
        detected = []
        for key in sorted(found, key=lambda key: key not in self._seen):
            problem = found[key]
            if problem.rule not in rules:
                continue
            level = problem.level or rules[problem.rule].level
            if being_installed and problem.subject.site in being_installed:
                level = "ticket"
            if problem.subject.pool in idle or _is_planned(problem, self._publisher.status):
                level = "ticket"
            counts[problem.rule, level] += 1
            if counts[problem.rule, level] > RULE_PROBLEMS_MAX and key not in self._seen:
                _log_omission("too many problems of the rule %s: ignoring the newest", problem.rule)
                continue
            reported_unix_s = unix_s - (now - problem.since) if problem.since else None
            since_unix_s = self._track_start(
                key, level, reported_unix_s, rules[problem.rule], now, unix_s
            )
            headline, *details = shortened((problem.headline, *problem.details), OWN_TEXT_MAX)
            detected.append(
                ClusterProblem(
                    problem.rule,
                    problem.subject,
                    level,
                    since_unix_s,
                    headline,
                    tuple(details),
                    problem.state,
                )
            )
        self._seen = {
            key: seen for key, seen in self._seen.items() if now - seen.last_at <= GAP_MAX_S
        }
        return detected

    def _track_start(
        self,
        key: Key,
        level: AlertLevel,
        reported_unix_s: float | None,
        rule: AlertRule,
        now: float,
        unix_s: float,
    ) -> float:
        """Note that a problem is detected, and return its start.

        If one server has been down since 03:00, and all fail at 03:05, the page begins at 03:05.
        """
        seen = self._seen.get(key)
        if seen is None:
            seen = _Seen(reported_unix_s or unix_s, now, paged_at=-math.inf)
            since_unix_s = seen.since_unix_s
        elif level != "page":
            since_unix_s = reported_unix_s or seen.since_unix_s
        elif seen.last_at - seen.paged_at > rule.keep_s:
            since_unix_s = unix_s
        else:
            since_unix_s = max(reported_unix_s or 0.0, seen.since_unix_s)
        self._seen[key] = _Seen(since_unix_s, now, now if level == "page" else seen.paged_at)
        return since_unix_s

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
            (row.rule, row.component): _Seen(row.since_unix_s, now, paged_at=now)
            for row in from_json(list[ProblemStart], rows or [])
        }

    # Among nodes

    def report(self) -> Mapping[str, object]:
        return self._report

    def _publish(self, now: float) -> None:
        """Share a new or ended problem at once, and a new text after a while."""
        region = region_of_node(self._context.node)
        # `merge` ignores what a region says about another one.
        ignored = self._plans.config.regions.keys() - {region} if region else set()
        problems = [problem for problem in self._own if problem.subject.site not in ignored]
        levels = {problem.key: (problem.level, problem.state) for problem in problems}
        has_changed = levels != self._report_made_from
        newest_unix_s = max((problem.since_unix_s for problem in problems), default=0.0)
        # The text of a new problem soon gains detail, and that is when people read it.
        renew_s = min(RENEW_S, (self._context.unix_s() - newest_unix_s) / 2)
        if not has_changed and now - self._report_made_at <= renew_s:
            return
        if len(problems) > ROWS_MAX:
            _log_omission("%s tells other nodes only of its worst problems", self._context.node)
        self._report = {PROBLEMS.name: to_rows(problems)} if problems else {}
        self._report_made_at = now
        self._report_made_from = levels
        if has_changed:
            self._members.own_changed.send()
