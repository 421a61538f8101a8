"""Tells an incident in a few lines: its cause, its detection, the move, the impact and the end.

`gslb history` and the dashboard both show these lines as they are. Their texts have no time of
day without its zone, because the one uses the local time zone, and the other UTC.
"""

from bisect import bisect
from collections.abc import Iterator, Sequence
from dataclasses import replace
from datetime import UTC, datetime

from gslb.common.text import counted, percent, some_names
from gslb.control.status.history.models import (
    EventResponse,
    Incident,
    Milestone,
    PastOverride,
    PastProblem,
    ServiceImpact,
)
from gslb.control.status.history.steps import SAME_STEP_S, ClientFlow, Direction
from gslb.control.status.history.timeline import GAP_S, KEPT_S, Moment, period_traffic
from gslb.control.traffic.models import REPORTED_S
from gslb.model.units import rough_duration

FAILURES_MAX = 3  # services that get a line
OVERRIDES_MAX = 5  # likewise
MOVE_LAG_S = 15.0  # an edge reports a move this late at most: see client_move_events.py
# The states in which the events of a region's parts show a fault.
_FAULTS = frozenset({"down", "open", "began", "trial", "moved", "full", "unreachable", "withdrawn"})


def milestones(
    incident: Incident,
    detected: Sequence[PastProblem],
    events: Sequence[EventResponse],
    moments: Sequence[Moment],
    now_s: float,
    *,
    is_hidden: bool = False,
) -> list[Milestone]:
    """Return the lines for an incident, in the order of their phases.

    Args:
        incident: Its times and its overrides.
        detected: Its first page, or else its first problem. Then each that ended a quiet time.
        events: All its grouped events, oldest first.
        moments: The traffic during it, oldest first. They may cover more, or less.
        now_s: The current Unix time.
        is_hidden: Whether an override kept clients away when its problems ended.
    """
    first, *relapses = _as_it_began(detected[0], events), *detected[1:]
    flow = ClientFlow(first.region)
    last_s = (incident.to_unix_s or now_s) + MOVE_LAG_S
    moves = [
        (event, direction)
        for event in events
        if (direction := flow.follow(event))
        if direction is Direction.BACK or event.at <= last_s
    ]
    departures = [event for event, way in moves if way is Direction.AWAY]
    rules = {first.rule, *(event.details.get("rule") for event in events)}
    is_lost = "region_down" in rules
    return [
        _cause(incident, first, events),
        _detection(first, events),
        *map(_relapse, relapses[-OVERRIDES_MAX:]),
        *_moves(departures, incident, first.region, now_s),
        *_impact(incident, first.region, moments, now_s, is_lost=is_lost),
        *_end(incident, moves, is_hidden=is_hidden),
    ]


def _as_it_began(problem: PastProblem, events: Sequence[EventResponse]) -> PastProblem:
    """Return a problem with its first figures. While it lasts, it has the current ones."""
    wanted = "began", problem.component, problem.rule, problem.level
    for event in events:
        rule, level = event.details.get("rule"), event.details.get("alert_level")
        if (event.state, event.subject, rule, level) == wanted and event.details.get("headline"):
            return replace(problem, text=event.text, headline=event.details["headline"])
    return problem


def _cause(incident: Incident, problem: PastProblem, events: Sequence[EventResponse]) -> Milestone:
    """Take the first fault that was recorded with its evidence, or else the problem itself."""
    for event in events:
        reason = event.details.get("reason")
        if reason and event.state in _FAULTS and event.at <= problem.from_unix_s + SAME_STEP_S:
            # The text of a spillover says what gslb did about the fault.
            fault = event.subject if event.kind == "weight" else event.text
            return Milestone("cause", f"{fault}: {reason}", min(event.at, problem.from_unix_s))
    return Milestone("cause", problem.text, incident.from_unix_s)


def _detection(problem: PastProblem, events: Sequence[EventResponse]) -> Milestone:
    text = f"{problem.level}: {problem.headline or problem.text}"
    alerts = (event for event in events if (event.kind, event.state) == ("alert", "firing"))
    if alert := next((one for one in alerts if one.at >= problem.from_unix_s), None):
        text += f"; the alert fired {rough_duration(alert.at - problem.from_unix_s)} later"
    return Milestone("detection", text, problem.from_unix_s)


def _relapse(problem: PastProblem) -> Milestone:
    text = f"{problem.level}: it returned when the override had ended"
    return Milestone("detection", text, problem.from_unix_s)


def _moves(
    departures: Sequence[EventResponse], incident: Incident, region: str | None, now_s: float
) -> list[Milestone]:
    """Take the overrides, and the first move by spillover and by DNS."""
    first: dict[str, Milestone] = {}
    for event in departures:
        if event.kind in {"spillover", "clients"}:
            first.setdefault(event.kind, Milestone("move", event.text, event.at))
    overrides = [_override(one, now_s) for one in incident.overrides[:OVERRIDES_MAX]]
    lines = _by_time([*first.values(), *overrides])
    if omitted := incident.overrides[OVERRIDES_MAX:]:
        lines.append(Milestone("move", f"and {counted(len(omitted), 'more override')}"))
    if region and not lines:  # each move is a step of a region's incident
        return [Milestone("move", "no move of clients was recorded")]
    return lines


def _override(override: PastOverride, now_s: float) -> Milestone:
    text = f"override: {override.action} {override.target} by {override.author}"
    if override.to_unix_s is None or override.to_unix_s > now_s:
        text += ", still active"
    elif lasted_s := override.to_unix_s - override.from_unix_s:  # 0 if its end is unknown
        text += f", for {rough_duration(lasted_s)}"
    return Milestone("move", text, override.from_unix_s)


def _impact(
    incident: Incident,
    region: str | None,
    moments: Sequence[Moment],
    now_s: float,
    *,
    is_lost: bool,
) -> Iterator[Milestone]:
    from_s, to_s = incident.from_unix_s, incident.to_unix_s or now_s
    if is_lost:
        yield _never_arrived(region, from_s, to_s)
    # A sample has the requests of the seconds before it.
    first, last = (
        bisect(moments, at_s, key=lambda moment: moment.at_s)
        for at_s in (from_s - REPORTED_S, to_s + REPORTED_S)
    )
    during = moments[first:last]
    traffic = period_traffic(during, region)
    rates = (one.regions.get(region) if region else one.requests_per_s for one in during)
    if not during and now_s - to_s > KEPT_S:
        yield Milestone("impact", "unknown: this history keeps the traffic for only a day")
        return
    if not traffic.counted or not (traffic.failures or any(rates)):
        yield Milestone("impact", f"unknown: no requests were counted in {region or 'this time'}")
        return
    failures = _by_service(traffic.failures)
    for failure in failures[:FAILURES_MAX]:
        text = (
            f"{failure.service} in {failure.where}: {percent(failure.failed / failure.requests)} "
            f"errors seen by clients, about {failure.failed:,} of {failure.requests:,} requests"
        )
        yield Milestone("impact", text, failure.from_unix_s)
    if omitted := failures[FAILURES_MAX:]:
        yield Milestone("impact", f"also {some_names({one.service for one in omitted})}")
    elsewhere = {failure.region for one in during for failure in one.failures}
    if not traffic.failures and (elsewhere or not is_lost):
        text = "the measured error rate was normal"
        if elsewhere:
            text = f"errors were measured only in {some_names(elsewhere)}"
        yield Milestone("impact", f"{text}; failed connections and delays aren't counted")
    (first_s, last_s), *later = traffic.counted
    if later or first_s - from_s > GAP_S or to_s - last_s > GAP_S:
        counted_s = sum(end - start for start, end in traffic.counted)
        yield Milestone("impact", f"this covers only {rough_duration(counted_s)} of the incident")


def _never_arrived(region: str | None, from_s: float, to_s: float) -> Milestone:
    begin, end = (
        f"{datetime.fromtimestamp(at_s, UTC):%Y-%m-%dT%H:%MZ}" for at_s in (from_s, to_s + 60)
    )
    text = f"requests that never reached {region or 'the region'} aren't counted here"
    return Milestone("impact", f"{text}; `gslb report --from {begin} --to {end}` estimates them")


def _by_service(failures: Sequence[ServiceImpact]) -> list[ServiceImpact]:
    """Add up the periods in which a service has failed in one place, the most failures first."""
    sums: dict[tuple[str, str], ServiceImpact] = {}
    for one in sorted(failures, key=lambda one: one.from_unix_s):
        first = sums.setdefault((one.service, one.where), one)
        if first is not one:
            sums[one.service, one.where] = replace(
                first, requests=first.requests + one.requests, failed=first.failed + one.failed
            )
    return sorted(sums.values(), key=lambda one: -one.failed)


def _end(
    incident: Incident, moves: Sequence[tuple[EventResponse, Direction]], *, is_hidden: bool
) -> list[Milestone]:
    lines = []
    returned_at = None
    for event, direction in moves:
        returned_at = (returned_at or event.at) if direction is Direction.BACK else None
    if returned_at:
        lines.append(Milestone("end", "clients began to return", returned_at))
    if incident.ticket_from_unix_s:
        lines.append(Milestone("end", "the page became a ticket", incident.ticket_from_unix_s))
    if incident.to_unix_s is None:
        return [*_by_time(lines), Milestone("end", "it has not ended yet")]
    text = f"it ended after {rough_duration(incident.to_unix_s - incident.from_unix_s)}"
    if is_hidden:
        text += ", while an override kept clients away"
    return _by_time([Milestone("end", text, incident.to_unix_s), *lines])


def _by_time(lines: list[Milestone]) -> list[Milestone]:
    return sorted(lines, key=lambda line: line.at_unix_s or 0.0)
