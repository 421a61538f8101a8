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

Alerts that were firing when the node stopped are still firing when it starts.
"""

from __future__ import annotations

import hashlib
import math
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass
from typing import Annotated

from gslb.common.report_fields import Displayed, Entries, Quantity, ReportType
from gslb.common.text import one_line
from gslb.control.alerts.models import AlertEvent, AlertState, AlertSummary, EventStatus
from gslb.control.problems.merge import ClusterProblem, Key, worst_level
from gslb.model.alerts import AlertLevel, AlertRule
from gslb.model.units import iso_time, rough_duration

ALERTS_MAX = 1000  # alerts at the same time; further problems are ignored
PAGES_MAX = 200  # the part of ALERTS_MAX that is reserved for pages
STARTUP_GRACE_S = 10.0  # a node that starts receives the reports of the others within this time
TEXT_MAX = 300
# A problem whose start moves forward by more than this is a new one: a rolling deployment restarts
# one server after another.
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


_SAVED_ALERTS = ReportType[tuple[SavedAlert, ...]](
    Annotated[tuple[SavedAlert, ...], Entries(ALERTS_MAX)], default=()
)


@dataclass(slots=True)
class _Alert:
    state: AlertState
    since: float  # when this state began
    began: float  # when the problem began
    text: str
    level: AlertLevel = "ticket"  # the worst one with which it has fired
    command: str = ""
    explained_at: float = -math.inf  # when it was last a symptom of another problem
    explained_by: Key = ("", "")  # that other problem
    since_unix_s: float = math.inf  # the start that the problem reported last


class Alerts:
    """The alerts of the cluster, as one node sees them. `now` is seconds on a monotonic clock."""

    def __init__(self, cluster: str) -> None:
        self._cluster = cluster
        self._alerts: dict[Key, _Alert] = {}
        self._resolves_after = -math.inf
        self._updated_at = -math.inf
        self.ignored = 0  # problems of the last update that exceeded ALERTS_MAX

    def update(
        self,
        problems: Iterable[ClusterProblem],
        rules: Mapping[str, AlertRule],
        now: float,
        unix_s: float = 0.0,
    ) -> list[AlertEvent]:
        """Update the alerts, and return an event for each change.

        Args:
            problems: All current problems. Those without a rule are ignored.
            rules: The rules by name.
            now: The time on the monotonic clock.
            unix_s: The same moment as Unix time.
        """
        self._updated_at = now
        active = self._within_limit(
            {problem.key: problem for problem in problems if problem.rule in rules}
        )
        for key in [key for key in self._alerts if key[0] not in rules]:
            del self._alerts[key]

        # The problems with symptoms that would fire, and the worst level of those symptoms.
        urgent: dict[Key, AlertLevel] = {}
        for key, problem in active.items():
            alert = self._track(key, problem, now, unix_s)
            if problem.symptom_of in active:
                alert.explained_at = now
                alert.explained_by = problem.symptom_of
                if (
                    alert.state is AlertState.PENDING
                    and now - alert.since >= rules[key[0]].for_s
                    and not problem.stale
                ):
                    urgent[problem.symptom_of] = _worst(
                        problem.level, urgent.get(problem.symptom_of)
                    )

        events = []
        for key, problem in active.items():
            alert = self._alerts[key]
            level = _worst(problem.level, urgent.get(key))
            if alert.state is AlertState.PENDING:
                must_wait = (
                    now - max(alert.since, alert.explained_at) < rules[key[0]].for_s
                    or alert.explained_at == now
                )
                # A stale problem was reported only by unreachable nodes, and may have ended.
                if problem.stale or (must_wait and key not in urgent):
                    continue
                alert.state = AlertState.FIRING
                alert.since = now
            elif _worst(level, alert.level) == alert.level:
                continue
            alert.level = level
            events.append(self._event("firing", key, alert, now, unix_s))
        return events + self._resolve(active, rules, now, unix_s)

    def _track(self, key: Key, problem: ClusterProblem, now: float, unix_s: float) -> _Alert:
        """Create or update the alert of an active problem, and return it."""
        if key not in self._alerts:
            self._alerts[key] = _Alert(
                AlertState.PENDING, now, now - max(0.0, unix_s - problem.since_unix_s), ""
            )
        alert = self._alerts[key]
        alert.text = one_line(problem.text)[:TEXT_MAX]
        alert.command = problem.command
        if alert.state is AlertState.PENDING:
            alert.level = problem.level
            if problem.since_unix_s > alert.since_unix_s + START_TOLERANCE_S:
                alert.since = now
            alert.since_unix_s = problem.since_unix_s
        elif alert.state is AlertState.ENDING:
            alert.state = AlertState.FIRING
            alert.since = now
        return alert

    def _resolve(
        self, active: Collection[Key], rules: Mapping[str, AlertRule], now: float, unix_s: float
    ) -> list[AlertEvent]:
        """Resolve the alerts whose problems have been gone for `keep_s`."""
        events = []
        for key in [key for key in self._alerts if key not in active]:
            alert = self._alerts[key]
            if alert.state is AlertState.PENDING:
                del self._alerts[key]
                continue
            if now < self._resolves_after:
                continue
            if alert.state is AlertState.FIRING:
                alert.state = AlertState.ENDING
                alert.since = now
            if now - alert.since >= rules[key[0]].keep_s:
                events.append(self._event("resolved", key, alert, now, unix_s))
                del self._alerts[key]
        return events

    def _within_limit(self, problems: Mapping[Key, ClusterProblem]) -> dict[Key, ClusterProblem]:
        """Return the problems that fit within ALERTS_MAX.

        Those of existing alerts come first, because these alerts would otherwise seem resolved.
        """
        admitted = {key: problem for key, problem in problems.items() if key in self._alerts}
        count = len(self._alerts)
        for key, problem in problems.items():
            limit = ALERTS_MAX if problem.level == "page" else ALERTS_MAX - PAGES_MAX
            if key not in admitted and count < limit:
                admitted[key] = problem
                count += 1
        self.ignored = len(problems) - len(admitted)
        return admitted

    def end_times(self, now: float, unix_s: float) -> dict[Key, float]:
        """Return when the problems of the ending alerts ended, in Unix time."""
        return {
            key: unix_s - (now - alert.since)
            for key, alert in self._alerts.items()
            if alert.state is AlertState.ENDING
        }

    def firing(self, now: float, unix_s: float) -> list[AlertEvent]:
        """Return an event for each firing alert, except for current symptoms of other problems."""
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
            text = one_line(
                f"{' '.join(key)}: ended at {clock} UTC, after {rough_duration(duration_s)}"
            )
        return AlertEvent(
            status,
            *key,
            text,
            alert.level,
            self.fingerprint(*key),
            round(duration_s, 1),
            started_unix_s=round(unix_s - (now - alert.began), 1),
            ended_unix_s=ended_unix_s,
            command="" if is_resolved else alert.command,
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
                text += f" (inhibited by {' '.join(alert.explained_by)})"
            summaries.append(
                AlertSummary(
                    state=alert.state,
                    rule=rule,
                    subject=subject,
                    text=text,
                    level=alert.level,
                    duration_s=round(now - alert.began, 1),
                    command=alert.command,
                    fingerprint=self.fingerprint(rule, subject),
                )
            )
        return summaries

    # Persistence

    def dump(self, now: float) -> list[SavedAlert]:
        """Return the alerts that have fired, for `restore` after a restart."""
        return [
            SavedAlert(rule, subject, alert.text, alert.level, age_s=now - alert.began)
            for (rule, subject), alert in self._alerts.items()
            if alert.state is not AlertState.PENDING
        ]

    def restore(self, rows: object, now: float) -> None:
        """Restore the rows of `dump` after a restart. Invalid rows are skipped.

        No alert is resolved until this node has had time to receive the reports of the others.
        """
        self._resolves_after = now + STARTUP_GRACE_S
        for saved in _SAVED_ALERTS.parse(rows):
            self._alerts[saved.rule, saved.subject] = _Alert(
                AlertState.FIRING, now, now - saved.age_s, saved.text, saved.level
            )


def _worst(level: AlertLevel, other: AlertLevel | None) -> AlertLevel:
    """Return the more severe of two levels."""
    return worst_level((level, other or level))


def headline(events: Iterable[AlertEvent]) -> str:
    """Summarize events in one line, such as the subject of an email."""
    all_events = list(events)
    status = "firing" if any(event.status == "firing" for event in all_events) else "resolved"
    names = ", ".join(dict.fromkeys(f"{event.rule} {event.subject}" for event in all_events))
    return one_line(f"{status}: {names}")[:_HEADLINE_MAX]
