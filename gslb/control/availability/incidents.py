"""Finds the incidents and the drills of a report in the history, and what each incident has cost."""

import math
from collections import Counter, defaultdict
from collections.abc import Iterable, Sequence

from gslb.config.schema.alerts import traits_of
from gslb.control.availability.models import ReportedDrill, ReportedIncident
from gslb.control.availability.report import Minutes
from gslb.control.availability.sums import DAY_S, MINUTE_S, Estimate, start_of
from gslb.control.status.history.drill_verdicts import recovery_of
from gslb.control.status.history.incidents import Incidents
from gslb.control.status.history.models import EventResponse, Incident, PastProblem
from gslb.control.status.history.summary import past_problems
from gslb.model.identifiers import region_of_node

LEAD_S = 30  # requests fail for up to this long before their problem is listed


def find_incidents(
    events: Iterable[EventResponse],
    unfinished: Iterable[PastProblem],
    from_s: float,
    to_s: float,
    now_s: float,
) -> list[Incident]:
    """Return those that have paged or concerned clients, oldest first. `events` are of problems."""
    problems = [
        problem
        for problem in past_problems(events, 0.0, math.inf, unfinished)
        if problem.level == "page"
        or traits_of(problem.rule).moves_clients
        or traits_of(problem.rule).measures_requests
    ]
    found: dict[tuple[float, str], Incident] = {}
    # `Incidents` tells only so many, so each day is told on its own, with the days around it.
    first_s = max(from_s, min((one.from_unix_s for one in problems), default=to_s))
    for day_s in range(start_of(first_s, DAY_S), math.ceil(to_s), DAY_S):
        near = [
            one
            for one in problems
            if one.from_unix_s < day_s + 2 * DAY_S and (one.to_unix_s or now_s) > day_s - DAY_S
        ]
        told, _ = Incidents(near, max(from_s, day_s), min(to_s, day_s + DAY_S)).tell([], [], now_s)
        for incident in told:
            if incident.from_unix_s >= day_s or day_s <= from_s:
                found[incident.from_unix_s, incident.text] = incident
    return [found[key] for key in sorted(found)]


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
    """A minute of several incidents counts once: for a page before a ticket, and then the newest."""
    owners: dict[int, int] = {}
    for index, incident in sorted(enumerate(incidents), key=lambda item: item[1].level == "page"):
        owners.update(dict.fromkeys(minutes_of(incident, *period), index))
    failed = Counter[int | None]()
    for (minute_s, _), (_, count) in minutes.items():
        failed[owners.get(minute_s)] += count
    missing = defaultdict[int | None, float](float)
    for estimate in estimates:
        missing[owners.get(estimate.minute_s)] += sum(estimate.missing.values())
    known = {minute_s for minute_s, _ in minutes} | {one.minute_s for one in estimates}
    has_data = [not known.isdisjoint(minutes_of(one, *period)) for one in incidents]
    return [
        ReportedIncident(
            text=incident.text,
            level=incident.level,
            from_unix_s=incident.from_unix_s,
            to_unix_s=incident.to_unix_s,
            failed=failed[index] if has_data[index] else None,
            estimated_missing=round(missing[index]) if has_data[index] else None,
        )
        for index, incident in enumerate(incidents)
    ]


def drills_of(events: Iterable[EventResponse]) -> list[ReportedDrill]:
    """Return the drills of these verdicts, oldest first. Only an edge can record one."""
    return [
        ReportedDrill(
            region=event.subject,
            verdict=event.state,
            reason=event.details.get("reason", ""),
            author=event.author,
            at_unix_s=event.at,
            recovery_s=recovery_of(event),
        )
        for event in sorted(events, key=lambda event: event.at)
        if not region_of_node(event.node)
    ]
