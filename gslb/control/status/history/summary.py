"""Summarizes a time range: turns the events of problems and overrides into intervals.

Every node records what it sees, so one fault has many events. Three nodes record that eu-west has
been down since 03:02. Two record its end at 03:04, and the third, which was cut off, at 03:30. The
summary has one problem, from 03:02 to 03:04.
"""

import math
from collections.abc import Container, Hashable, Iterable
from dataclasses import dataclass, field, replace
from datetime import datetime
from statistics import median_high, median_low
from typing import cast

from gslb.config.schema.alerts import traits_of
from gslb.control.status.history.models import EventResponse, PastOverride, PastProblem
from gslb.control.status.history.problem_periods import GAP_MAX_S, PeriodKey
from gslb.model.alerts import AlertLevel, RuleName


@dataclass(slots=True)
class _Episode:
    """The events of all nodes for one occurrence of a problem.

    Attributes:
        began: The events of its beginning, oldest first.
        ends_s: When it has ended, by the node that has recorded that.
    """

    began: list[EventResponse] = field(default_factory=list)
    ends_s: dict[str, float] = field(default_factory=dict)

    # These are medians, so that a node that was stopped or cut off doesn't decide.

    @property
    def start_s(self) -> float:
        return median_low(map(_start_s, self.began))

    @property
    def end_s(self) -> float:
        return median_high(self.ends_s.values() or [self.began[-1].at])

    def includes(self, start_s: float) -> bool:
        """Return whether a problem with this start is the same occurrence."""
        return start_s <= self.end_s + GAP_MAX_S


def past_problems(
    events: Iterable[EventResponse], from_s: float, to_s: float, unfinished: Iterable[PastProblem]
) -> list[PastProblem]:
    """Return the problems in a time range, oldest first.

    Args:
        events: The events of problems, including those before and after the range.
        from_s: The start of the range, in Unix time.
        to_s: Its end.
        unfinished: The problems whose end this node hasn't recorded. A missing event doesn't show
            that a problem lasts, because a node may die before it records the end.
    """
    own = {(problem.rule, problem.component, problem.level): problem for problem in unfinished}
    problems = []
    for key, episodes in _episodes(events).items():
        rule, component, level = key
        for episode in episodes:
            end_s: float | None = episode.end_s
            text, headline = episode.began[0].text, episode.began[0].details.get("headline", "")
            current = own.get(key) if episode is episodes[-1] else None
            if current and (not episode.ends_s or episode.includes(current.from_unix_s)):
                end_s = current.to_unix_s
                if end_s is None:
                    text, headline = current.text, current.headline
            if end_s is not None and headline and traits_of(rule).measures_requests:
                headline = f"at first, {headline}"  # its figure may have become far worse
            problems.append(
                PastProblem(
                    rule=rule,
                    component=component,
                    region=episode.began[0].details.get("problem_region"),
                    text=text,
                    headline=headline,
                    level=level,
                    from_unix_s=episode.start_s,
                    to_unix_s=end_s,
                )
            )
    problems.sort(key=lambda problem: problem.from_unix_s)
    return overlapping(problems, from_s, to_s)


def _episodes(events: Iterable[EventResponse]) -> dict[PeriodKey, list[_Episode]]:
    """Group the events of each problem by its occurrences."""
    by_key: dict[PeriodKey, list[_Episode]] = {}
    begun_in: dict[tuple[PeriodKey, str], _Episode] = {}  # by problem and node, until it ends there
    for event in sorted(events, key=lambda event: event.at):
        level: AlertLevel = "page" if event.details.get("alert_level") == "page" else "ticket"
        key = (cast("RuleName", event.details.get("rule", "")), event.subject, level)
        if event.state == "began":
            episodes = by_key.setdefault(key, [])
            if not episodes or not episodes[-1].includes(_start_s(event)):
                episodes.append(_Episode())
            episodes[-1].began.append(event)
            begun_in[key, event.node] = episodes[-1]
        elif episode := begun_in.pop((key, event.node), None):
            episode.ends_s[event.node] = detail_unix_s(event, "ended_at") or event.at
    return by_key


def _start_s(event: EventResponse) -> float:
    return min(detail_unix_s(event, "started_at") or math.inf, event.at)


def past_overrides(
    events: Iterable[EventResponse], from_s: float, to_s: float, active: Container[str]
) -> list[PastOverride]:
    """Return the overrides that were active in a time range, oldest first.

    A command sends an override to several nodes, and each records an event. It is listed once.

    Args:
        events: The events of overrides, including those before and after the range.
        from_s: The start of the range, in Unix time.
        to_s: Its end.
        active: The targets that have an override now.
    """
    overrides: list[PastOverride] = []
    latest: dict[Hashable, int] = {}  # the index of each target's last state, weight or pause
    recorded_by: dict[Hashable, set[str]] = {}  # the nodes that have an event for it
    for event in sorted(events, key=lambda event: event.at):
        at_s = event.at
        key = (event.subject, *map(event.state.startswith, ("weight", "pause", "maintenance")))
        override = PastOverride(
            target=event.subject,
            action=event.state,
            author=event.author,
            reason=event.details.get("reason", ""),
            from_unix_s=at_s,
            # A maintenance outlasts its planned end until its servers are back.
            to_unix_s=None if event.state == "maintenance" else detail_unix_s(event, "until"),
        )
        if key in latest:
            index = latest[key]
            previous = overrides[index]
            end_s = min(previous.to_unix_s or math.inf, at_s)
            extended = replace(previous, to_unix_s=override.to_unix_s)
            is_same = extended == replace(override, from_unix_s=previous.from_unix_s)
            if is_same and end_s == at_s and event.node not in recorded_by[key]:
                overrides[index] = extended
                recorded_by[key].add(event.node)
                continue
            overrides[index] = replace(previous, to_unix_s=end_s)
            del latest[key]
        if not event.state.endswith("auto"):
            latest[key] = len(overrides)
            recorded_by[key] = {event.node}
            overrides.append(override)

    # This node was away when these were removed, so it only knows their beginning.
    for index, override in enumerate(overrides):
        if override.to_unix_s is None and override.target not in active:
            overrides[index] = replace(override, to_unix_s=override.from_unix_s)
    return overlapping(overrides, from_s, to_s)


def overlapping[Interval: (PastProblem, PastOverride)](
    intervals: Iterable[Interval], from_s: float, to_s: float
) -> list[Interval]:
    """Return those that reach into a time range."""
    return [
        interval
        for interval in intervals
        if interval.from_unix_s <= to_s and (interval.to_unix_s or math.inf) >= from_s
    ]


def detail_unix_s(event: EventResponse, detail: str) -> float | None:
    """Return a time in an event's details; None if it is missing, invalid, or out of range."""
    try:
        parsed = datetime.fromisoformat(event.details.get(detail, ""))
        return parsed.timestamp() if 1 < parsed.year < 9999 else None
    except ValueError, OverflowError:
        return None
