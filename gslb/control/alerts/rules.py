"""The states of alerts: pending, firing, resolved. Each change gives one event.

                 the problem holds           for `for_s`
     (nothing) ───────────────> pending ─────────────────> firing
         ^                         │                         │  ^
         └── the problem is gone ──┘                         │  │ the problem is back
                                                             v  │
     (nothing) <──────────────── resolved <──────────── ending ─┘
                                            for `keep_s`

A problem has a rule and a component, which is the alert's subject (a region, a pool, a
certificate). Each such pair has its own state.

A symptom stays pending as long as the problem that explains it holds. When the symptom would have
fired, that problem fires instead, with the symptom's level. If the symptom outlives the problem, it
fires after another `for_s`.

A problem is also missing if nobody can see it. An alert therefore ends only while this node hears
from those that have reported its problem. Alerts that were firing when the node stopped are still
firing when it starts.
"""

from __future__ import annotations

import hashlib
import math
from collections import Counter
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass
from typing import Annotated

from gslb.common.report_fields import Displayed, Entries, OrDefault, Quantity, ReportType
from gslb.common.text import one_line, quoted
from gslb.control.alerts.models import (
    AlertEvent,
    AlertProblem,
    AlertState,
    AlertSummary,
    EventStatus,
)
from gslb.control.problems.merge import ClusterProblem, Key, worst_level
from gslb.model.alerts import AlertLevel, AlertRule
from gslb.model.identifiers import region_of_node
from gslb.model.units import iso_time, rough_duration

ALERTS_MAX = 1000  # alerts at the same time; further problems are ignored
PAGES_MAX = 200  # the part of ALERTS_MAX that is reserved for pages
RULE_PAGES_MAX = 50  # a rule with so many pages leaves that part to the other rules
# The default `for` of a ticket may be many minutes. A problem that pages instead waits this long.
PAGE_FOR_MAX_S = 60.0
UNOBSERVED_MAX_S = 3600.0  # after this time, an alert is resolved although nobody can confirm it
# By rule, the rule that reports the same fault of the same component once the first no longer does.
SUCCESSORS = {"region_down": "override_stale", "node_unreachable": "node_missing"}
STARTUP_GRACE_S = 10.0  # a node that starts receives the reports of the others within this time
TEXT_MAX = 1000
# A problem that starts this much later than its pending alert is a new one: a rolling deployment
# restarts one server after another.
START_TOLERANCE_S = 2.0
_HEADLINE_MAX = 160


@dataclass(frozen=True, slots=True)
class SavedAlert:
    """A firing alert in the state directory.

    It has an age instead of a time, because the monotonic clock restarts with the machine.
    """

    rule: str
    subject: str
    text: Annotated[str, Displayed(TEXT_MAX)]
    level: AlertLevel
    age_s: Quantity
    observers: tuple[str, ...] = ()
    problem: OrDefault[AlertProblem | None] = None


_SAVED_ALERTS = ReportType[tuple[SavedAlert, ...]](
    Annotated[tuple[SavedAlert, ...], Entries(ALERTS_MAX)], default=()
)


@dataclass(slots=True)
class _Alert:
    """The state of one alert. Its times are on the monotonic clock.

    Attributes:
        since: When this state began.
        began: When the problem began.
        seen_at: When a reachable node last reported the problem.
        level: The worst level with which it has fired.
        observers: The regions whose nodes reported the problem last; "" stands for the edges.
        is_own: Whether this process was among them.
        pending_unix_s: `since` of a pending alert, as Unix time.
        paging_since: Since when its problem has the level of a page.
        was_ticket: Whether it has had a lower level.
        explained_at: When it was last a symptom of another problem.
        explained_by: That other problem.
    """

    state: AlertState
    since: float
    began: float
    seen_at: float
    text: str = ""
    problem: AlertProblem | None = None
    level: AlertLevel = "ticket"
    observers: frozenset[str] = frozenset()
    is_own: bool = False
    command: str = ""
    pending_unix_s: float = 0.0
    paging_since: float = math.inf
    was_ticket: bool = False
    explained_at: float = -math.inf
    explained_by: Key = ("", "")

    def has_waited(self, rule: AlertRule, now: float, not_before: float = -math.inf) -> bool:
        """Return whether a pending alert has waited long enough, counting from `not_before`."""
        if rule.level != "page" and now - max(self.paging_since, not_before) >= PAGE_FOR_MAX_S:
            return True
        return now - max(self.since, not_before) >= rule.for_s

    def due_level(self, problem: ClusterProblem, rule: AlertRule, now: float) -> AlertLevel:
        """Return the level with which it may fire.

        A rule that pages may report a harmless form of its problem as a ticket, such as the errors of
        one client. That must not use up its `for`, or a short deployment would then page at once.
        """
        is_too_early = rule.level == "page" and now - self.paging_since < rule.for_s
        return "ticket" if is_too_early and self.was_ticket else problem.level


class Alerts:
    """The alerts of the cluster, as one node sees them. `now` is seconds on a monotonic clock.

    Attributes:
        ignored: The number of problems in the last update for which there was no room.
    """

    def __init__(self, cluster: str, node: str = "") -> None:
        self._cluster = cluster
        self._node = node
        self._alerts: dict[Key, _Alert] = {}
        self._resolves_after = -math.inf
        self._updated_at = -math.inf
        self.ignored = 0

    def __contains__(self, key: Key) -> bool:
        """Return whether this rule and subject have an alert, even if it is only pending."""
        return key in self._alerts

    def update(
        self,
        problems: Iterable[ClusterProblem],
        rules: Mapping[str, AlertRule],
        now: float,
        unix_s: float = 0.0,
        silent: Collection[str] = (),
    ) -> list[AlertEvent]:
        """Update the alerts, and return an event for each change.

        Args:
            problems: All current problems. Those without a rule are ignored.
            rules: The rules by name.
            now: The time on the monotonic clock.
            unix_s: The same moment as Unix time.
            silent: The regions from which this node gets no reports; "" stands for the edges.
        """
        self._updated_at = now
        for key in [key for key in self._alerts if key[0] not in rules]:
            del self._alerts[key]
        active = self._admit([one for one in problems if one.rule in rules], now, unix_s)

        # The problems with symptoms that would fire, and the worst level of those symptoms.
        urgent: dict[Key, AlertLevel] = {}
        for key, problem in active.items():
            alert = self._track(problem, now, unix_s)
            root = problem.symptom_of
            if root is None or root not in active:
                continue
            alert.explained_at = now
            alert.explained_by = root
            is_due = alert.state is AlertState.PENDING and alert.has_waited(rules[key[0]], now)
            # The name server of an edge that was stopped is silent on purpose.
            is_expected = root[0] == "node_missing" and problem.level != "page"
            if is_due and not problem.stale and not is_expected:
                level = alert.due_level(problem, rules[key[0]], now)
                urgent[root] = worst_level(level, urgent.get(root, "ticket"))

        events = []
        for key, problem in active.items():
            alert = self._alerts[key]
            level = worst_level(
                alert.due_level(problem, rules[key[0]], now), urgent.get(key, "ticket")
            )
            if alert.state is AlertState.PENDING:
                is_due = alert.explained_at != now and alert.has_waited(
                    rules[key[0]], now, not_before=alert.explained_at
                )
                # A stale problem was reported only by unreachable nodes, and may have ended.
                if problem.stale or not (is_due or key in urgent):
                    continue
                alert.state = AlertState.FIRING
                alert.since = now
            elif worst_level(level, alert.level) == alert.level:
                continue
            alert.level = level
            events.append(self._event("firing", key, alert, now, unix_s))
        return events + self._resolve(active, rules, silent, now, unix_s)

    def _admit(
        self, problems: Collection[ClusterProblem], now: float, unix_s: float
    ) -> dict[Key, ClusterProblem]:
        """Add pending alerts as far as there is room, and return the problems that have alerts."""
        pages = Counter(rule for (rule, _), alert in self._alerts.items() if alert.level == "page")
        for problem in problems:
            if problem.key in self._alerts:
                continue
            is_page = problem.level == "page"
            has_reserve = is_page and pages[problem.rule] < RULE_PAGES_MAX
            limit = ALERTS_MAX if has_reserve else ALERTS_MAX - PAGES_MAX
            if len(self._alerts) < limit:
                pages[problem.rule] += is_page
                began = now - max(0.0, unix_s - problem.since_unix_s)
                self._alerts[problem.key] = _Alert(
                    AlertState.PENDING, now, began, now, pending_unix_s=unix_s
                )
        admitted = {problem.key: problem for problem in problems if problem.key in self._alerts}
        self.ignored = len(problems) - len(admitted)
        return admitted

    def _track(self, problem: ClusterProblem, now: float, unix_s: float) -> _Alert:
        """Update the alert of an active problem, and return it."""
        alert = self._alerts[problem.key]
        alert.text = one_line(problem.text)[:TEXT_MAX]
        alert.problem = AlertProblem(
            problem.subject, problem.headline, problem.details, problem.state
        )
        alert.command = problem.command
        alert.observers = frozenset(map(region_of_node, problem.nodes))
        alert.is_own = self._node in problem.nodes
        if not problem.stale:
            alert.seen_at = now
        if alert.state is AlertState.PENDING:
            alert.level = problem.level
            if problem.since_unix_s > alert.pending_unix_s + START_TOLERANCE_S:
                alert.since = alert.paging_since = now
                alert.pending_unix_s = unix_s
        else:
            alert.state = AlertState.FIRING
        alert.paging_since = min(alert.paging_since, now) if problem.level == "page" else math.inf
        alert.was_ticket |= problem.level != "page"
        return alert

    def _resolve(
        self,
        active: Collection[Key],
        rules: Mapping[str, AlertRule],
        silent: Collection[str],
        now: float,
        unix_s: float,
    ) -> list[AlertEvent]:
        """Resolve the alerts whose problems are known to have been gone for `keep_s`."""
        events = []
        for key in [key for key in self._alerts if key not in active]:
            alert = self._alerts[key]
            rule, subject = key
            if alert.state is AlertState.PENDING:
                del self._alerts[key]
                continue
            if (SUCCESSORS.get(rule), subject) in active:
                alert.state = AlertState.FIRING
                continue
            if now < self._resolves_after or _is_unobserved(alert, silent, now):
                continue
            if alert.state is AlertState.FIRING:
                alert.state = AlertState.ENDING
                alert.since = now
            if now - alert.since >= rules[rule].keep_s:
                events.append(self._event("resolved", key, alert, now, unix_s))
                del self._alerts[key]
        return events

    def end_times(self, now: float, unix_s: float) -> dict[Key, float | None]:
        """Return the alerts that have fired, each with the Unix time of its end, or None."""
        return {
            key: unix_s - (now - alert.since) if alert.state is AlertState.ENDING else None
            for key, alert in self._alerts.items()
            if alert.state is not AlertState.PENDING
        }

    def firing(self, now: float, unix_s: float) -> list[AlertEvent]:
        """Return an event for each firing alert, except for current symptoms of other problems.

        If no reachable node reports its problem now, it is marked as `repeated`: it may remind a
        receiver, but it is no news. Another node may have resolved it already.
        """
        return [
            self._event("firing", key, alert, now, unix_s)
            for key, alert in self._alerts.items()
            if alert.state is not AlertState.PENDING and alert.explained_at != now
        ]

    def _event(
        self, status: EventStatus, key: Key, alert: _Alert, now: float, unix_s: float
    ) -> AlertEvent:
        is_resolved = status == "resolved"
        duration_s = (alert.since if is_resolved else now) - alert.began
        ended_unix_s = 0.0
        if alert.state is AlertState.ENDING:
            ended_unix_s = round(unix_s - (now - alert.since), 1)
        text = alert.text
        if is_resolved:  # the last error would read as if the problem continued
            clock = iso_time(ended_unix_s)[11:16]
            text = f"{_title(*key)}: ended at {clock} UTC, after {rough_duration(duration_s)}"
        return AlertEvent(
            status,
            *key,
            text,
            alert.level,
            self.fingerprint(*key),
            round(duration_s, 1),
            repeated=not is_resolved and alert.seen_at != now,
            started_unix_s=round(unix_s - (now - alert.began), 1),
            ended_unix_s=ended_unix_s,
            command="" if is_resolved else alert.command,
            problem=alert.problem,
        )

    def fingerprint(self, rule: str, subject: str) -> str:
        """Return the alert's identity, which is the same on every node."""
        return hashlib.blake2b(
            f"{self._cluster}\n{rule}\n{subject}".encode(), digest_size=8
        ).hexdigest()

    def describe(self, now: float) -> list[AlertSummary]:
        """Return every alert for display: firing, ending, then pending, each oldest first."""
        rank = {AlertState.FIRING: 0, AlertState.ENDING: 1, AlertState.PENDING: 2}
        alerts = sorted(self._alerts.items(), key=lambda item: (rank[item[1].state], item[1].began))
        summaries = []
        for (rule, subject), alert in alerts:
            text = alert.text
            if alert.state is AlertState.ENDING:
                text = f"ended {now - alert.since:.0f} s ago: {text}"
            if alert.explained_at == self._updated_at:
                text += f" (inhibited by {_title(*alert.explained_by)})"
            summaries.append(
                AlertSummary(
                    state=alert.state,
                    rule=rule,
                    subject=subject,
                    text=text,
                    level=alert.level,
                    duration_s=round(now - alert.began, 1),
                    command=alert.command,
                    problem=alert.problem,
                    fingerprint=self.fingerprint(rule, subject),
                )
            )
        return summaries

    # Persistence

    def dump(self, now: float) -> list[SavedAlert]:
        """Return the alerts that have fired, for `restore` after a restart."""
        return [
            SavedAlert(
                *key,
                alert.text,
                alert.level,
                now - alert.began,
                (*sorted(alert.observers),),
                alert.problem,
            )
            for key, alert in self._alerts.items()
            if alert.state is not AlertState.PENDING
        ]

    def restore(self, rows: object, now: float) -> None:
        """Restore the rows of `dump` after a restart. Invalid rows are skipped.

        No alert is resolved until this node has had time to receive the reports of the others.
        """
        self._resolves_after = now + STARTUP_GRACE_S
        for saved in _SAVED_ALERTS.parse(rows):
            self._alerts[saved.rule, saved.subject] = _Alert(
                AlertState.FIRING,
                since=now,
                began=now - saved.age_s,
                seen_at=now - STARTUP_GRACE_S,
                text=saved.text,
                problem=saved.problem,
                level=saved.level,
                observers=frozenset(saved.observers),
            )


def _is_unobserved(alert: _Alert, silent: Collection[str], now: float) -> bool:
    """Return whether this node would not learn of it if the alert's problem continued."""
    if alert.is_own or not alert.observers or now - alert.seen_at > UNOBSERVED_MAX_S:
        return False
    return all(observer in silent for observer in alert.observers)


def _title(rule: str, subject: str) -> str:
    """Name an alert. Its subject may have several words."""
    return f"{rule} {quoted(subject)}"


def headline(events: Collection[AlertEvent]) -> str:
    """Summarize events in one line, such as the subject of an email."""
    status = "firing" if any(event.status == "firing" for event in events) else "resolved"
    names = ", ".join(dict.fromkeys(_title(event.rule, event.subject) for event in events))
    return f"{status}: {names}"[:_HEADLINE_MAX]
