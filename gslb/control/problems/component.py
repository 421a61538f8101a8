"""Keeps the list of the cluster's problems. Each node shares its own in its report."""

from __future__ import annotations

import time
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import asdict, replace
from typing import Any, NamedTuple

from gslb.common.tasks import Contained
from gslb.config.compile.plan import alert_rules
from gslb.control.plans.component import Plans
from gslb.control.problems.merge import (
    ClusterProblem,
    Key,
    Witness,
    from_rows,
    merge,
    to_rows,
    words,
)
from gslb.control.problems.reports import PROBLEMS, TEXT_MAX, ProblemRow
from gslb.control.problems.symptoms import joined, without_symptoms
from gslb.control.problems.text import one_line
from gslb.model.alerts import AlertRule
from gslb.model.identifiers import NodeId
from gslb.model.problems import Problem
from gslb.runtime.component import Component, NodeSnapshot
from gslb.runtime.context import NodeContext
from gslb.runtime.publisher import Publisher
from gslb.store.store import Report
from gslb.store.unreachable_nodes import UnreachableNodes

HEARD_S = 10.0  # a node that has sent no new report for this time is silent
KEPT_S = 3600.0  # how long a silent node's problems are kept, unless it has stopped cleanly
# Texts with numbers change all the time, and each change of a report wakes all nodes.
RENEW_S = 30.0
FRESH_S = 0.1
BRIEF_S = 30.0  # a problem that is gone for less has the same begin
START_S = 10.0  # see NodeSnapshot.is_starting
SHOWN_MAX = 200
NODES_MAX = 4096


class _Received(NamedTuple):
    """The last report of another node. `region` is "" for an edge."""

    at: float
    region: str
    rows: Sequence[ProblemRow]


class ProblemList(Component):
    """The problems of the cluster. docs/problems.md describes their rules.

    Attributes:
        problems: All that are not symptoms of others, the worst first. Each is a mapping with the
            fields of ClusterProblem.
    """

    def __init__(
        self,
        context: NodeContext,
        plans: Plans,
        publisher: Publisher,
        components: Sequence[Component],
        lost: UnreachableNodes,
        taken_out: Callable[[], Collection[str]],
    ) -> None:
        """`components` are queried for the problems that this node sees; the list may grow until `run`.

        `taken_out`: the regions that somebody has taken out, whose problems page nobody.
        """
        self._context = context
        self._plans = plans
        self._publisher = publisher
        self._components = components
        self._started_at = time.monotonic()
        self._lost, self._taken_out = lost, taken_out
        self._own: list[ClusterProblem] = []
        # when each own problem began (Unix time), and was last seen
        self._since: dict[Key, tuple[float, float]] = {}
        self._received: dict[str, _Received] = {}  # by node
        # By node: the rows that were last converted, and the result.
        self._converted: dict[str, tuple[Sequence[ProblemRow], list[ClusterProblem]]] = {}
        # The rows for this node's report, when they were made, and from which keys and levels.
        self._rows: list[list[Any]] = []
        self._rows_made_at = 0.0
        self._rows_made_from: list[tuple[Key, str]] = []
        self.problems: list[dict[str, Any]] = []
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
        unix_s = self._context.unix_s()
        self._own = self._found(rules, now, unix_s)

        def may_join(problem: str, symptom: str) -> bool:
            receivers = rules[problem].receivers
            needed = rules[symptom].receivers
            return not receivers or (bool(needed) and set(needed) <= set(receivers))

        merged = merge(self._context.node, self._witnesses(now, unix_s), regions)
        taken_out = frozenset(self._taken_out())
        problems = {
            key: replace(problem, level="ticket") if words(problem.place) & taken_out else problem
            for key, problem in merged.items()
            if problem.rule in rules
        }
        problems = joined(problems, regions, may_join)
        self.problems = [asdict(problem) for problem in without_symptoms(problems)[:SHOWN_MAX]]
        return list(problems.values())

    def _witnesses(self, now: float, unix_s: float) -> dict[str, Witness]:
        """Return the problems of each node, and forget nodes that are gone."""
        region = self._context.region if self._context.role == "region" else ""
        witnesses = {self._context.node: Witness(region, True, self._own)}
        may_run = self._lost.may_run(now)
        for node, received in list(self._received.items()):
            is_recent = now - received.at <= HEARD_S
            if not is_recent and (now - received.at > KEPT_S or node not in may_run):
                del self._received[node]
                self._converted.pop(node, None)
                continue
            if node not in self._converted or self._converted[node][0] != received.rows:
                self._converted[node] = received.rows, from_rows(received.rows, unix_s)
            witnesses[node] = Witness(received.region, is_recent, self._converted[node][1])
        return witnesses

    def _query_components(self, now: float) -> list[Problem]:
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
        return problems

    def _found(
        self, rules: Mapping[str, AlertRule], now: float, unix_s: float
    ) -> list[ClusterProblem]:
        """What this node sees."""
        found: dict[Key, ClusterProblem] = {}
        for one in self._query_components(now):
            if one.rule in rules:
                key = one.rule, one_line(one.place)[:TEXT_MAX]
                began = (
                    unix_s - (now - one.since)
                    if one.since
                    else self._since.get(key, (unix_s, now))[0]
                )
                self._since[key] = began, now
                level = one.level or rules[one.rule].level
                text, clients, command = (
                    one_line(it)[:TEXT_MAX] for it in (one.text, one.clients, one.command)
                )
                found[key] = ClusterProblem(*key, level, began, text, clients, command)
        for key in [key for key, (_, seen_at) in self._since.items() if now - seen_at > BRIEF_S]:
            del self._since[key]
        return list(found.values())

    # ------------------------------------------------------------ over a restart
    def begins(self) -> list[list[Any]]:
        """Return when this node's problems began, for `restore`."""
        return [[*key, began] for key, (began, _) in self._since.items()]

    def restore(self, begins: Any, now: float) -> None:
        """Restore the rows from `begins`. Raises TypeError or ValueError if they are invalid."""
        self._since = {
            (str(rule), str(place)): (float(began), now) for rule, place, began in begins or ()
        }

    # ------------------------------------------------------------ among nodes
    def report(self) -> Mapping[str, Any]:
        now = time.monotonic()
        keys = [(problem.key, problem.level) for problem in self._own]
        newest_unix_s = max((problem.since_unix_s for problem in self._own), default=0.0)
        # The text of a new problem soon gains detail, and that is when people read it.
        renew_s = min(RENEW_S, (self._context.unix_s() - newest_unix_s) / 2)
        if keys != self._rows_made_from or now - self._rows_made_at > renew_s:
            self._rows = to_rows(self._own)
            self._rows_made_at = now
            self._rows_made_from = keys
        return {PROBLEMS.name: self._rows} if self._rows else {}

    def receive(self, kind: str, reports: Sequence[Report], now: float) -> None:
        for report in reports:
            has_room = report.node in self._received or len(self._received) < NODES_MAX
            if report.node != self._context.node and has_room:
                region = NodeId.parse(report.node).name if kind == "region" else ""
                self._received[report.node] = _Received(now, region, report.get(PROBLEMS))
