"""Finds the incidents and the drills of a report in the history, and what each incident has cost."""

import math
from bisect import bisect
from collections import Counter, defaultdict
from collections.abc import Iterable, Sequence
from itertools import groupby
from operator import itemgetter

from gslb.common.json_documents import json_fields
from gslb.config.schema.alerts import traits_of
from gslb.control.availability.models import ReportedDrill, ReportedIncident
from gslb.control.availability.report import Minutes
from gslb.control.availability.sums import MINUTE_S, Estimate, Period, extend, start_of
from gslb.control.status.history.drill_verdicts import past_drill, recovery_of
from gslb.control.status.history.incidents import Incidents
from gslb.control.status.history.models import EventResponse, Incident, PastOverride, PastProblem
from gslb.model.identifiers import region_of_node

LEAD_S = 30  # requests fail for up to this long before their problem is listed
RELATED_S = 600  # `Incidents` joins no problems that are further apart


def find_incidents(
    all_problems: Iterable[PastProblem],
    overrides: Sequence[PastOverride],
    from_s: float,
    to_s: float,
    now_s: float,
) -> list[Incident]:
    """Return those that have paged or concerned clients, oldest first."""
    problems = [
        problem
        for problem in all_problems
        if problem.level == "page"
        or traits_of(problem.rule).moves_clients
        or traits_of(problem.rule).measures_requests
    ]
    # `Incidents` compares all its problems with each other, so it gets those that may be related:
    # they follow each other closely, or an override lies between them.
    periods: list[Period] = []
    both: list[PastProblem | PastOverride] = [*problems, *overrides]
    spans = ((one.from_unix_s, one.to_unix_s or math.inf) for one in both)
    for begin_s, end_s in sorted(spans):
        extend(periods, begin_s, end_s + RELATED_S)
    groups = groupby(problems, lambda one: bisect(periods, one.from_unix_s, key=itemgetter(0)))
    return [
        incident
        for _, group in groups
        for incident in Incidents(group, from_s, to_s, overrides, limit=None).tell([], [], now_s)[0]
    ]


def minutes_of(incident: Incident, from_s: float, to_s: float) -> range:
    """Return the minutes of a period whose losses an incident may have caused."""
    first_s = start_of(max(from_s, incident.from_unix_s - LEAD_S), MINUTE_S)
    return range(first_s, math.ceil(min(to_s, incident.to_unix_s or to_s)), MINUTE_S)


def with_costs(
    incidents: Sequence[Incident],
    minutes: Minutes,
    estimates: Sequence[Estimate],
    period: tuple[float, float],
) -> list[ReportedIncident]:
    """A region's losses in one minute count once.

    Among several incidents, that region's own comes first, then a page, and then the newest.
    """
    owners: dict[tuple[int, str | None], int] = {}  # by minute, and by region or None for any
    for index, incident in sorted(enumerate(incidents), key=lambda item: item[1].level == "page"):
        for minute_s in minutes_of(incident, *period):
            owners[minute_s, None] = owners[minute_s, incident.region] = index

    def owner(minute_s: int, region: str) -> int | None:
        return owners.get((minute_s, region), owners.get((minute_s, None)))

    failed = Counter[int | None]()
    for key, (_, count) in minutes.items():
        failed[owner(*key)] += count
    missing = defaultdict[int | None, float](float)
    for estimate in estimates:
        missing[owner(estimate.minute_s, estimate.region)] += sum(estimate.missing.values())
    known = {minute_s for minute_s, _ in minutes} | {one.minute_s for one in estimates}
    doubtful = {owner(one.minute_s, one.region) for one in estimates if not one.is_complete}
    has_data = [not known.isdisjoint(minutes_of(one, *period)) for one in incidents]
    return [
        ReportedIncident(
            text=incident.text,
            level=incident.level,
            from_unix_s=incident.from_unix_s,
            to_unix_s=incident.to_unix_s,
            failed=failed[index] if has_data[index] else None,
            estimated_missing=round(missing[index])
            if has_data[index] and index not in doubtful
            else None,
        )
        for index, incident in enumerate(incidents)
    ]


def drills_of(events: Iterable[EventResponse]) -> list[ReportedDrill]:
    """Return the drills of these verdicts, oldest first. Only an edge can record one."""
    return [
        ReportedDrill(**json_fields(past_drill(event)), recovery_s=recovery_of(event))
        for event in sorted(events, key=lambda event: event.at)
        if not region_of_node(event.node)
    ]
