"""Summarizes a time range: its problems and overrides."""

from __future__ import annotations

import math
from collections.abc import Container, Hashable, Iterable, Mapping
from dataclasses import dataclass, field, replace
from datetime import datetime
from statistics import median_high
from typing import TypeVar

from gslb.control.problems.merge import Key
from gslb.control.status.history.models import EventResponse, PastOverride, PastProblem

Interval = TypeVar("Interval", PastProblem, PastOverride)


@dataclass(slots=True)
class _Episode:
    """The events of all nodes for one occurrence of an alert.

    Attributes:
        firing: The events with which it has fired, oldest first.
        ends_s: When the problem has ended, by the node that has resolved the alert.
    """

    firing: list[EventResponse] = field(default_factory=list)
    ends_s: dict[str, float] = field(default_factory=dict)


def past_problems(
    alerts: Iterable[EventResponse],
    from_s: float,
    to_s: float,
    unresolved: Mapping[Key, float | None],
) -> list[PastProblem]:
    """Return the problems in a time range, oldest first.

    Args:
        alerts: The events of alerts, including those before and after the range.
        from_s: The start of the range, in Unix time.
        to_s: Its end.
        unresolved: The alerts that this node hasn't resolved, each with the time at which its
            problem has ended, or None if it lasts. A missing event doesn't show that a problem
            lasts, because a node may die before it resolves an alert.
    """
    problems = []
    for key, episodes in _episodes(alerts).items():
        for episode in episodes:
            first, newest = episode.firing[0], episode.firing[-1]
            started_s = _unix_s(first.details.get("started_at", "")) or math.inf
            # The median, so that a node that was stopped or cut off doesn't decide.
            end_s = median_high(episode.ends_s.values() or [newest.at])
            levels = {event.details.get("alert_level") for event in episode.firing}
            problems.append(
                PastProblem(
                    rule=key[0],
                    component=key[1],
                    text=first.text.removeprefix("alert firing: "),
                    level="page" if "page" in levels else "ticket",
                    from_unix_s=min(started_s, first.at),
                    to_unix_s=unresolved.get(key, end_s) if episode is episodes[-1] else end_s,
                )
            )
    problems.sort(key=lambda problem: problem.from_unix_s)
    return _overlapping(problems, from_s, to_s)


def _episodes(alerts: Iterable[EventResponse]) -> dict[Key, list[_Episode]]:
    """Group the events of each alert. One that fires after it was resolved has a new episode."""
    by_key: dict[Key, list[_Episode]] = {}
    fired_in: dict[tuple[Key, str], _Episode] = {}  # by alert and node, until the node resolves it
    for event in sorted(alerts, key=lambda event: event.at):
        key = (event.details.get("rule", ""), event.subject)
        if event.state != "resolved":
            episodes = by_key.setdefault(key, [])
            if not episodes or episodes[-1].ends_s:
                episodes.append(_Episode())
            episodes[-1].firing.append(event)
            fired_in[key, event.node] = episodes[-1]
        elif episode := fired_in.pop((key, event.node), None):
            ended_s = _unix_s(event.details.get("ended_at", ""))
            episode.ends_s[event.node] = ended_s or event.at
    return by_key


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
        key = (event.subject, event.state.startswith("weight"), event.state.startswith("pause"))
        override = PastOverride(
            target=event.subject,
            action=event.state,
            author=event.author,
            reason=event.details.get("reason", ""),
            from_unix_s=at_s,
            to_unix_s=_unix_s(event.details.get("until", "")),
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
    return _overlapping(overrides, from_s, to_s)


def _overlapping(intervals: Iterable[Interval], from_s: float, to_s: float) -> list[Interval]:
    return [
        interval
        for interval in intervals
        if interval.from_unix_s <= to_s and (interval.to_unix_s or math.inf) >= from_s
    ]


def _unix_s(date: str) -> float | None:
    """Parse an ISO 8601 time. Return None if it is invalid, or out of range in some time zone."""
    try:
        parsed = datetime.fromisoformat(date)
        return parsed.timestamp() if 1 < parsed.year < 9999 else None
    except (ValueError, OverflowError):
        return None
