"""Summarizes a time range: its failed requests, traffic, problems and overrides."""

from __future__ import annotations

import math
from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from datetime import datetime
from statistics import median_high
from typing import TypeVar

from gslb.control.history.entries import Entry
from gslb.control.history.models import PastOverride, PastProblem, ServiceImpact, ServiceTotals
from gslb.control.history.sums import HOUR_S, MINUTE_S, Sums, sum_by_service
from gslb.control.problems.merge import Key
from gslb.control.traffic.latency import from_counts, p95_of
from gslb.model.identifiers import NodeId, OverrideTarget, is_region_node, region_of_node
from gslb.store.senders import Senders

Interval = TypeVar("Interval", PastProblem, PastOverride)

# Clients notice failures if they reach both this share and this number in a minute or an hour.
FAILED_SHARE = 0.01
FAILED_MIN = 5


def failures(rows: Iterable[Sums], minutes_from_s: int) -> list[ServiceImpact]:
    """Return when the requests of each service failed in each region, worst first.

    Regions aren't added up, so that the numbers of one can't hide the failures of another.

    Args:
        rows: The sums of region nodes.
        minutes_from_s: The rows from this time on cover a minute, and the older ones an hour.
    """
    # By region and service, and then by time.
    requests = defaultdict[tuple[str, str], Counter[int]](Counter)
    failed = defaultdict[tuple[str, str], Counter[int]](Counter)
    for row in rows:
        region = region_of_node(row.node)
        for name, count, failed_count, _ in zip(row.services, *row.counts, strict=True):
            if count:
                requests[region, name][row.at_s] += count
                failed[region, name][row.at_s] += min(failed_count, count)
    impacts = []
    for key, by_time in failed.items():
        noticed = [
            at_s
            for at_s, count in by_time.items()
            if count >= max(FAILED_MIN, FAILED_SHARE * requests[key][at_s])
        ]
        if not noticed:
            continue
        first_s, last_s = min(noticed), max(noticed)
        within = [at_s for at_s in by_time if first_s <= at_s <= last_s]
        impacts.append(
            ServiceImpact(
                region=key[0],
                service=key[1],
                from_unix_s=first_s,
                to_unix_s=last_s + (MINUTE_S if last_s >= minutes_from_s else HOUR_S),
                requests=sum(requests[key][at_s] for at_s in within),
                failed=sum(by_time[at_s] for at_s in within),
            )
        )
    return sorted(impacts, key=lambda impact: -impact.failed)


def totals(rows: Iterable[Sums]) -> list[ServiceTotals]:
    """Return the total traffic by region and service."""
    by_region = defaultdict[str, list[Sums]](list)
    for row in rows:
        by_region[region_of_node(row.node)].append(row)
    return [
        ServiceTotals(
            region=region,
            service=name,
            requests=total.requests,
            failed=total.failed,
            p95_s=p95_of(from_counts(total.buckets)) or 0.0,
        )
        for region in sorted(by_region)
        for name, total in sorted(sum_by_service(by_region[region]).items())
    ]


@dataclass(slots=True)
class _Episode:
    """The events of all nodes for one occurrence of an alert.

    Attributes:
        firing: The events with which it has fired, oldest first.
        ends_s: When the problem has ended, by the node that has resolved the alert.
    """

    firing: list[Entry] = field(default_factory=list)
    ends_s: dict[str, float] = field(default_factory=dict)

    def prefer_edges(self) -> None:
        """If an edge has fired, ignore region nodes: a compromised host can invent any number."""
        if of_edges := [event for event in self.firing if not is_region_node(event.node)]:
            self.firing = of_edges
            ends_s = {node: at_s for node, at_s in self.ends_s.items() if not is_region_node(node)}
            self.ends_s = ends_s or self.ends_s


def past_problems(
    alerts: Iterable[Entry], from_s: float, to_s: float, unresolved: Mapping[Key, float | None]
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
            episode.prefer_edges()
            first, newest = episode.firing[0], episode.firing[-1]
            started_s = _unix_s(first.details.get("started_at", "")) or math.inf
            # The median, so that neither a node that was stopped nor a compromised one decides.
            end_s = median_high(episode.ends_s.values() or [newest.at_ms / 1000])
            levels = {event.details.get("alert_level") for event in episode.firing}
            problems.append(
                PastProblem(
                    rule=key[0],
                    component=key[1],
                    text=newest.text.replace("alert firing: ", "", 1),
                    level="page" if "page" in levels else "ticket",
                    from_unix_s=min(started_s, first.at_ms / 1000),
                    to_unix_s=unresolved.get(key, end_s) if episode is episodes[-1] else end_s,
                )
            )
    problems.sort(key=lambda problem: problem.from_unix_s)
    return _overlapping(problems, from_s, to_s)


def _episodes(alerts: Iterable[Entry]) -> dict[Key, list[_Episode]]:
    """Group the events of each alert. One that fires after it was resolved has a new episode."""
    by_key: dict[Key, list[_Episode]] = {}
    fired_in: dict[tuple[Key, str], _Episode] = {}  # by alert and node, until the node resolves it
    for event in sorted(alerts, key=lambda event: (event.at_ms, event.count)):
        key = (event.details.get("rule", ""), event.subject)
        if event.state != "resolved":
            episodes = by_key.setdefault(key, [])
            if not episodes or episodes[-1].ends_s:
                episodes.append(_Episode())
            episodes[-1].firing.append(event)
            fired_in[key, event.node] = episodes[-1]
        elif episode := fired_in.pop((key, event.node), None):
            ended_s = _unix_s(event.details.get("ended_at", ""))
            resolved_s = event.at_ms / 1000
            fired_s = episode.firing[0].at_ms / 1000
            episode.ends_s[event.node] = min(max(ended_s or resolved_s, fired_s), resolved_s)
    return by_key


def past_overrides(
    events: Iterable[Entry], from_s: float, to_s: float, senders: Senders | None = None
) -> list[PastOverride]:
    """Return the overrides that were active in a time range, oldest first.

    A command sends an override to several nodes, and each records an event. It is listed once.

    Args:
        events: The events of overrides, including those before and after the range.
        from_s: The start of the range, in Unix time.
        to_s: Its end.
        senders: If they have their own keys, a region node's overrides count only in its region.
    """
    overrides: list[PastOverride] = []
    latest: dict[tuple[str, bool], int] = {}  # the index of each target's last state or weight
    recorded_by: dict[tuple[str, bool], set[str]] = {}  # the nodes that have an event for it
    for event in sorted(events, key=lambda event: (event.at_ms, event.count)):
        at_s = event.at_ms / 1000
        key = (event.subject, event.state.startswith("weight"))
        if (
            senders
            and senders.keys
            and is_region_node(event.node)
            and OverrideTarget.parse(event.subject).region != NodeId.parse(event.node).name
        ):
            continue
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


def concerning(rows: Sequence[Sums], name: str) -> list[Sums]:
    """Restrict rows to one region or one service. Return all rows if `name` is neither."""
    if region_rows := [row for row in rows if region_of_node(row.node) == name]:
        return region_rows
    service_rows = []
    for row in rows:
        if name in row.services:
            index = row.services.index(name)
            counts = [[column[index]] for column in row.counts]
            times = {name: row.times[name]} if name in row.times else {}
            service_rows.append(row._replace(services=(name,), counts=counts, times=times))
    return service_rows or list(rows)
