"""The states of alerts: pending, firing, resolved. Each change gives one event.

                 the problem holds           for `for_s`
     (nothing) ───────────────> pending ─────────────────> firing
         ^                         │                         │  ^
         └── the problem is gone ──┘                         │  │ the problem is back
                                                             v  │
     (nothing) <──────────────── resolved <──────────── ending ─┘
                                            for `keep_s`

An alert has the level and the start of its problem. This module only decides when to notify.

For example, a server has been slow since 03:00, which fires as a ticket at 03:05. From 03:10, it
makes its pool slow. That symptom has no notification of its own: after the symptom's `for_s`, the
server's alert fires again, as a page that began at 03:10. When the pool has been quick for the
symptom's `keep_s`, the page is resolved. If the server is still slow, that is a new ticket.
A symptom that outlives its cause fires after another `for_s`.

A problem is also missing if nobody can see it. An alert therefore ends only while this node hears
from those that have reported its problem. Alerts that were firing when the node stopped are still
firing when it starts. For pages about requests, see also control/health/problems/pool_pages.py.
"""

import hashlib
import math
from collections import Counter
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field
from typing import Annotated

from gslb.common.report_fields import Displayed, Entries, Quantity, ReportType
from gslb.common.text import one_line, quoted
from gslb.config.schema.alerts import traits_of
from gslb.control.alerts.models import (
    AlertEvent,
    AlertProblem,
    AlertState,
    AlertSummary,
    EventStatus,
)
from gslb.control.problems.merge import ClusterProblem, Key, worst_level
from gslb.control.problems.symptoms import escalated, paging_parts
from gslb.model.alerts import AlertLevel, AlertRule, RuleName
from gslb.model.identifiers import region_of_node
from gslb.model.problems import ProblemState, Subject
from gslb.model.units import iso_time, rough_duration

ALERTS_MAX = 1000  # alerts at the same time; further problems are ignored
PAGES_MAX = 200  # the part of ALERTS_MAX that is reserved for pages
RULE_PAGES_MAX = 50  # a rule with so many pages leaves that part to the other rules
# The default `for` of a ticket may be many minutes. A problem that pages instead waits this long.
PAGE_FOR_MAX_S = 60.0
# A page that returns within this time resumes its wait, so a region that flaps can't avoid it.
PAGE_GAP_MAX_S = 15.0
# The same if it is a ticket meanwhile. The errors of deployments that are 20 s apart don't add up.
TICKET_GAP_MAX_S = 8.0
# Pages with longer gaps add up, too, but fade in between, as in BGP's route flap damping. They must
# reach this multiple of `for`. Errors for 6 s in every 28 s page, but not the first three times.
RECURRING_FACTOR = 2.5
RECURRING_HALF_LIFE_S = 120.0
# A short fault stays listed as recovered for a minute. Only one that keeps returning stays this long.
# The clients of a recovering pool are back within this time, too, unless something holds them up.
RECOVERED_FOR_S = 180.0
UNOBSERVED_MAX_S = 3600.0  # after this time, an alert is resolved although nobody can confirm it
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

    rule: RuleName
    subject: str
    text: Annotated[str, Displayed(TEXT_MAX)]
    level: AlertLevel
    age_s: Quantity
    observers: tuple[str, ...]
    problem: AlertProblem


_SAVED_ALERTS = ReportType[tuple[SavedAlert, ...]](
    Annotated[tuple[SavedAlert, ...], Entries(ALERTS_MAX)], default=()
)


@dataclass(slots=True)
class _Wait:
    """For how long a problem has held, at any level and as a page, and since it was last a page."""

    total_s: float = 0.0
    page_s: float = 0.0
    gap_s: float = 0.0
    recurring_s: float = 0.0  # like `page_s`, but a gap only makes it fade

    def add(self, level: AlertLevel | None, elapsed_s: float) -> None:
        """Count a time in which the problem had this level, or was absent."""
        self.total_s = self.total_s + elapsed_s if level else 0.0
        self.gap_s = 0.0 if level == "page" else self.gap_s + elapsed_s
        if level == "page":
            self.page_s += elapsed_s
            self.recurring_s += elapsed_s
        else:
            self.recurring_s *= 0.5 ** (elapsed_s / RECURRING_HALF_LIFE_S)
        if self.gap_s > (TICKET_GAP_MAX_S if level else PAGE_GAP_MAX_S):
            self.page_s = 0.0

    def at(self, level: AlertLevel) -> float:
        if level == "page":
            return max(self.page_s, self.recurring_s / RECURRING_FACTOR)
        return self.total_s


@dataclass(slots=True)
class _Alert:
    """The state of one alert. Its times are on the monotonic clock.

    Attributes:
        ended_at: When it became ENDING.
        began: When the problem began.
        seen_at: When a reachable node last reported the problem.
        level: The level with which it has fired, or would fire.
        shown_level: The level that its problem has, or had last.
        keep_s: That of the rules that give it this level; None after a restart.
        observers: The regions whose nodes reported the problem last; "" stands for the edges.
        is_own: Whether this process was among them.
        explained_at: When it was last a symptom of another problem.
    """

    state: AlertState
    problem: AlertProblem
    began: float
    seen_at: float
    ended_at: float = 0.0
    text: str = ""
    level: AlertLevel = "ticket"
    shown_level: AlertLevel = "ticket"
    keep_s: float | None = None
    observers: frozenset[str] = frozenset()
    is_own: bool = False
    command: str = ""
    explained_at: float = -math.inf
    wait: _Wait = field(default_factory=_Wait)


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
        self._problems: dict[Key, ClusterProblem] = {}  # those of the last update
        self._shown: dict[Key, ClusterProblem] = {}  # the same, as the status shows them
        self._updated_at = 0.0
        self._updated_unix_s = 0.0
        self.ignored = 0

    def has_returned(self, resolved: AlertEvent) -> bool:
        """Return whether a resolved alert is pending or firing again, with at least its level."""
        alert = self._alerts.get((resolved.rule, resolved.subject))
        return alert is not None and worst_level(alert.level, resolved.level) == alert.level

    def update(
        self,
        problems: Iterable[ClusterProblem],
        rules: Mapping[str, AlertRule],
        now: float,
        unix_s: float = 0.0,
        silent: Collection[str] = (),
        roots: Iterable[ClusterProblem] = (),
    ) -> list[AlertEvent]:
        """Update the alerts, and return an event for each change.

        Args:
            problems: All current problems. Those without a rule are ignored.
            rules: The rules by name.
            now: The time on the monotonic clock.
            unix_s: The same moment as Unix time.
            silent: The regions from which this node gets no reports; "" stands for the edges.
            roots: `ProblemList.roots`, which remembers when a ticket became a page.
        """
        self._alerts = {key: alert for key, alert in self._alerts.items() if key[0] in rules}
        current = {problem.key: problem for problem in problems if problem.rule in rules}
        self._count_waits(current, now)
        self._problems = current
        listed = {root.key: root for root in roots}
        self._shown = {
            key: escalated(one, current, listed.get(key)) for key, one in current.items()
        }
        self._updated_at = now
        self._updated_unix_s = unix_s
        self._admit(current.values(), now)

        events = []
        for key, alert in list(self._alerts.items()):
            problem = self._shown.get(key)
            if problem:
                alert.shown_level = problem.level
            if problem and not _is_downgraded(alert, problem):
                if self._follow(alert, problem, rules, now):
                    events.append(self._event("firing", key, alert, now, unix_s))
            elif alert.state is AlertState.PENDING:
                if not alert.wait.page_s:
                    del self._alerts[key]
            elif self._wind_down(key, rules[key[0]], silent, now):
                events.append(self._event("resolved", key, alert, now, unix_s))
                del self._alerts[key]
        return events

    def _cause_of(self, key: Key) -> Key | None:
        """Return the problem of which this one is a symptom, if there is room for its alert."""
        cause = self._problems[key].symptom_of if key in self._problems else None
        return cause if cause in self._problems and cause in self._alerts else None

    def _has_cause_fired(self, key: Key) -> bool:
        """Return whether this is a symptom of an alert that has fired with at least its level."""
        cause_key = self._cause_of(key)
        if cause_key is None:
            return False
        cause = self._alerts[cause_key]
        is_as_urgent = worst_level(cause.level, self._alerts[key].level) == cause.level
        return is_as_urgent and cause.state is not AlertState.PENDING

    def _count_waits(self, current: Mapping[Key, ClusterProblem], now: float) -> None:
        """Add the time since the last update to the wait of each alert."""
        for key, alert in self._alerts.items():
            old = self._problems.get(key)
            alert.wait.add(old.level if old else None, now - self._updated_at)
            new = current.get(key)
            if old is None or new is None:
                continue
            waits_from_s = max(old.since_unix_s, self._updated_unix_s - alert.wait.at(new.level))
            if new.since_unix_s > waits_from_s + START_TOLERANCE_S:
                alert.wait = _Wait()

    def _admit(self, problems: Collection[ClusterProblem], now: float) -> None:
        """Add pending alerts as far as there is room."""
        pages = Counter(rule for (rule, _), alert in self._alerts.items() if alert.level == "page")
        for problem in problems:
            if problem.key in self._alerts:
                continue
            is_page = problem.level == "page"
            has_reserve = is_page and pages[problem.rule] < RULE_PAGES_MAX
            limit = ALERTS_MAX if has_reserve else ALERTS_MAX - PAGES_MAX
            if len(self._alerts) < limit:
                pages[problem.rule] += is_page
                self._alerts[problem.key] = _Alert(
                    AlertState.PENDING, _fields_of(problem), began=now, seen_at=now
                )
        self.ignored = sum(problem.key not in self._alerts for problem in problems)

    def _follow(
        self, alert: _Alert, problem: ClusterProblem, rules: Mapping[str, AlertRule], now: float
    ) -> bool:
        """Update an alert from its problem, and return whether it fires or becomes a page now."""
        parts = paging_parts(self._problems[problem.key], self._problems) or [problem]
        if self._cause_of(problem.key):
            alert.explained_at = now
        is_pending = alert.state is AlertState.PENDING
        fires = (
            (is_pending or problem.level != alert.level)
            and not problem.stale  # only unreachable nodes have reported it, so it may have ended
            and now - alert.explained_at > _delay_s(problem, rules[problem.rule])
            and any(self._is_due(part, rules[part.rule]) for part in parts)
        )
        if fires or not is_pending:
            alert.state = AlertState.FIRING
        if fires or is_pending:
            alert.level = problem.level
        if alert.level == problem.level:
            alert.began = self._began(problem)
        if not problem.stale:
            alert.seen_at = now
        alert.keep_s = max(rules[part.rule].keep_s for part in parts)
        alert.text = one_line(problem.text)[:TEXT_MAX]
        alert.problem = _fields_of(problem)
        alert.command = problem.command
        alert.observers = frozenset(map(region_of_node, problem.nodes))
        alert.is_own = self._node in problem.nodes
        return fires

    def _is_due(self, problem: ClusterProblem, rule: AlertRule) -> bool:
        """Return whether a problem or a symptom has lasted long enough, and hasn't fired yet."""
        alert = self._alerts.get(problem.key)
        if alert is None or problem.stale:
            return False
        has_fired = alert.state is not AlertState.PENDING and alert.level == problem.level
        return not has_fired and alert.wait.at(problem.level) >= _delay_s(problem, rule)

    def _began(self, problem: ClusterProblem) -> float:
        """Return the start of a problem on the monotonic clock."""
        return self._updated_at - max(0.0, self._updated_unix_s - problem.since_unix_s)

    def _wind_down(self, key: Key, rule: AlertRule, silent: Collection[str], now: float) -> bool:
        """Let an alert end, and return whether its problem is known to be gone for `keep_s`."""
        alert = self._alerts[key]
        if (traits_of(key[0]).successor, key[1]) in self._problems:
            alert.state = AlertState.FIRING
            return False
        if now < self._resolves_after or _is_unobserved(alert, silent, now):
            return False
        if alert.state is AlertState.FIRING:
            alert.state = AlertState.ENDING
            alert.ended_at = now
        return now - alert.ended_at >= (rule.keep_s if alert.keep_s is None else alert.keep_s)

    def firing(self, now: float, unix_s: float) -> list[AlertEvent]:
        """Return an event for each alert that has fired.

        One whose cause has fired, too, or that no reachable node reports now, is `repeated`: it may
        remind a receiver, but it is no news. Another node may have resolved it already.
        """
        return [
            self._event("firing", key, alert, now, unix_s)
            for key, alert in self._alerts.items()
            if alert.state is not AlertState.PENDING
        ]

    def pages(self) -> list[tuple[str, Subject]]:
        """Return the rule and the subject of each alert that has fired as a page."""
        return [
            (rule, alert.problem.subject)
            for (rule, _), alert in self._alerts.items()
            if alert.state is not AlertState.PENDING and alert.level == "page"
        ]

    def _event(
        self, status: EventStatus, key: Key, alert: _Alert, now: float, unix_s: float
    ) -> AlertEvent:
        is_resolved = status == "resolved"
        duration_s = (alert.ended_at if is_resolved else now) - alert.began
        ended_unix_s = 0.0
        if alert.state is AlertState.ENDING:
            ended_unix_s = round(unix_s - (now - alert.ended_at), 1)
        text = alert.text
        if is_resolved:  # the last error would read as if the problem continued
            clock = iso_time(ended_unix_s)[11:16]
            text = f"{_title(*key)}: ended at {clock} UTC, after {rough_duration(duration_s)}"
            if key in self._problems and self._problems[key].state is not ProblemState.RECOVERED:
                text += "; the problem remains as a ticket"
        is_news = is_resolved or (alert.seen_at == now and not self._has_cause_fired(key))
        return AlertEvent(
            status,
            *key,
            text,
            alert.level,
            self.fingerprint(*key),
            round(duration_s, 1),
            repeated=not is_news,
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
            problem = self._shown.get((rule, subject))
            if alert.state is AlertState.PENDING and problem is None:
                continue
            text = one_line(problem.text)[:TEXT_MAX] if problem else alert.text
            if alert.state is AlertState.ENDING:
                text = f"the {alert.level} ended {now - alert.ended_at:.0f} s ago: {text}"
            elif (alert.level, alert.shown_level) == ("ticket", "page"):
                text = f"the page is pending: {text}"
            if cause := self._cause_of((rule, subject)):
                text += f" (inhibited by {_title(*cause)})"
            began = self._began(problem) if problem else alert.began
            summaries.append(
                AlertSummary(
                    state=alert.state,
                    rule=rule,
                    subject=subject,
                    text=text,
                    level=alert.shown_level,
                    duration_s=round(now - began, 1),
                    command=alert.command,
                    problem=_fields_of(problem) if problem else alert.problem,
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
                began=now - saved.age_s,
                seen_at=now - STARTUP_GRACE_S,
                text=saved.text,
                problem=saved.problem,
                level=saved.level,
                shown_level=saved.level,
                observers=frozenset(saved.observers),
            )


def _delay_s(problem: ClusterProblem, rule: AlertRule) -> float:
    """Return how long a problem must last before its alert fires."""
    if problem.state in {ProblemState.RECOVERING, ProblemState.RECOVERED}:
        return max(rule.for_s, RECOVERED_FOR_S)
    is_escalated = problem.level == "page" and rule.level == "ticket"
    return min(rule.for_s, PAGE_FOR_MAX_S) if is_escalated else rule.for_s


def _fields_of(problem: ClusterProblem) -> AlertProblem:
    return AlertProblem(problem.subject, problem.headline, problem.details, problem.state)


def _is_downgraded(alert: _Alert, problem: ClusterProblem) -> bool:
    """Return whether a page has fired for a problem that is now a ticket."""
    has_paged = alert.state is not AlertState.PENDING and alert.level == "page"
    return has_paged and problem.level != "page"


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
