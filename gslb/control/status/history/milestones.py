"""Tells an incident in a few lines: its cause, its detection, the move, the impact and the end.

`gslb history` and the dashboard both show these lines as they are. They have no times of day in
their texts, because the one uses the local time zone, and the other UTC.
"""

from bisect import bisect
from collections.abc import Iterator, Sequence

from gslb.common.text import percent, some_names
from gslb.control.status.history.models import EventResponse, Incident, Milestone, PastProblem
from gslb.control.status.history.steps import SAME_STEP_S, ClientFlow, Direction
from gslb.control.status.history.timeline import GAP_S, Moment, period_traffic
from gslb.control.traffic.models import REPORTED_S

FAILURES_MAX = 3  # services that get a line
# The states in which the events of a region's parts show a fault.
_FAULTS = frozenset({"down", "open", "began", "trial", "moved", "full", "unreachable", "withdrawn"})


def milestones(
    incident: Incident,
    worst: PastProblem,
    events: Sequence[EventResponse],
    moments: Sequence[Moment],
    now_s: float,
) -> list[Milestone]:
    """Return the lines for an incident, in the order of their phases.

    Args:
        incident: Its times.
        worst: Its most serious problem.
        events: All its grouped events, oldest first.
        moments: The traffic during it, oldest first. They may cover more, or less.
        now_s: The current Unix time.
    """
    flow = ClientFlow(worst.region)
    moves = [(event, direction) for event in events if (direction := flow.follow(event))]
    return [
        _cause(incident, worst, events),
        _detection(worst, events),
        *_moves([event for event, direction in moves if direction is Direction.AWAY]),
        *_impact(incident, worst.region, moments, now_s),
        *_end(incident, moves),
    ]


def _cause(incident: Incident, worst: PastProblem, events: Sequence[EventResponse]) -> Milestone:
    """Take the first fault that was recorded with its evidence, or else the problem itself."""
    for event in events:
        reason = event.details.get("reason")
        if reason and event.state in _FAULTS and event.at <= worst.from_unix_s + SAME_STEP_S:
            # The text of a spillover says what gslb did about the fault.
            fault = event.subject if event.kind == "weight" else event.text
            return Milestone("cause", f"{fault}: {reason}", min(event.at, worst.from_unix_s))
    return Milestone("cause", worst.text, incident.from_unix_s)


def _detection(worst: PastProblem, events: Sequence[EventResponse]) -> Milestone:
    text = f"{worst.level}: {worst.headline or worst.text}"
    alerts = (event for event in events if (event.kind, event.state) == ("alert", "firing"))
    if alert := next((one for one in alerts if one.at >= worst.from_unix_s), None):
        text += f"; the alert fired {_duration(alert.at - worst.from_unix_s)} later"
    return Milestone("detection", text, worst.from_unix_s)


def _moves(departures: Sequence[EventResponse]) -> list[Milestone]:
    """Take the first move by each means: an override, spillover, and DNS."""
    first: dict[str, Milestone] = {}
    for event in departures:
        takes_out = event.kind == "override" and event.state in {"drain", "down"}
        if takes_out or event.kind in {"spillover", "clients"}:
            text = f"{event.text} by {event.author}" if event.author else event.text
            first.setdefault(event.kind, Milestone("move", text, event.at))
    return list(first.values()) or [Milestone("move", "no move of clients was recorded")]


def _impact(
    incident: Incident, region: str | None, moments: Sequence[Moment], now_s: float
) -> Iterator[Milestone]:
    from_s, to_s = incident.from_unix_s, incident.to_unix_s or now_s
    # A sample has the requests of the seconds before it.
    first, last = (
        bisect(moments, at_s, key=lambda moment: moment.at_s)
        for at_s in (from_s - REPORTED_S, to_s + REPORTED_S)
    )
    during = moments[first:last]
    traffic = period_traffic(during, region)
    rates = (one.regions.get(region) if region else one.requests_per_s for one in during)
    if not traffic.counted or not (traffic.failures or any(rates)):
        yield Milestone("impact", f"unknown: no requests were counted in {region or 'this time'}")
        return
    for failure in traffic.failures[:FAILURES_MAX]:
        text = (
            f"{failure.service} in {failure.where}: {percent(failure.failed / failure.requests)} "
            f"errors seen by clients, about {failure.failed:,} of {failure.requests:,} requests"
        )
        yield Milestone("impact", text, failure.from_unix_s)
    if omitted := traffic.failures[FAILURES_MAX:]:
        yield Milestone("impact", f"also {some_names({one.service for one in omitted})}")
    if not traffic.failures:
        text = "the measured error rate was normal"
        if elsewhere := {failure.region for one in during for failure in one.failures}:
            text = f"errors were measured only in {some_names(elsewhere)}"
        yield Milestone("impact", f"{text}; failed connections and delays aren't counted")
    (first_s, last_s), *later = traffic.counted
    if later or first_s - from_s > GAP_S or to_s - last_s > GAP_S:
        counted_s = sum(end - start for start, end in traffic.counted)
        yield Milestone("impact", f"this covers only {_duration(counted_s)} of the incident")


def _end(incident: Incident, moves: Sequence[tuple[EventResponse, Direction]]) -> list[Milestone]:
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
    text = f"it ended after {_duration(incident.to_unix_s - incident.from_unix_s)}"
    return _by_time([Milestone("end", text, incident.to_unix_s), *lines])


def _by_time(lines: list[Milestone]) -> list[Milestone]:
    return sorted(lines, key=lambda line: line.at_unix_s or 0.0)


def _duration(seconds: float) -> str:
    return f"{seconds:.0f} s" if seconds < 120 else f"{seconds / 60:,.0f} min"
