"""``gslb history``: a summary of a time range, with its incidents, and then the other events."""

import math
import time
from collections.abc import Iterator, Sequence
from datetime import datetime
from itertools import pairwise
from pathlib import Path

import click

from gslb.admin import client
from gslb.cli.answers import EXIT_FAILURE, EXIT_OK, show
from gslb.cli.cluster import node_urls
from gslb.cli.layout import echo
from gslb.cli.options import node_options
from gslb.common.text import percent, some_names
from gslb.control.status.history.models import (
    READ_MAX,
    EventResponse,
    HistoryResponse,
    Incident,
    PastOverride,
)
from gslb.control.status.history.period import period
from gslb.errors import GslbError
lazy from gslb.cli.status_screen import describe_event

LINES_MAX = 100  # event lines shown without --from
NODE_WIDTH = 18  # a longer name shifts only its own line
TIMEOUT_S = 30.0  # a query over many events and much traffic takes about a second
SUMMARY_MAX = 10  # lines in each part of the summary
STEPS_MAX = 30  # of each incident without --from
STEP_INDENT = "    "
DAY_S = 86_400


@click.command()
@click.option(
    "--from", "begin", metavar="TIME", help="The start of the range [default: a day ago]."
)
@click.option("--to", "end", metavar="TIME", help="The end of the range [default: now].")
@click.option(
    "--subject",
    default="",
    metavar="NAME",
    help="Show only this region, service, pool, server or node.",
)
@node_options
def history(
    begin: str | None,
    end: str | None,
    subject: str,
    directory: Path,
    node: str | None,
    as_json: bool,
) -> int:
    """Show past failures, incidents, overrides and events of the cluster.

    TIME is a time of day (03:00, its most recent occurrence), a date and time (2026-12-24T03:00),
    or a duration before now (2h). A node shows what it has seen of the whole cluster.
    """
    from_s, to_s = period(begin, end, time.time())
    query = {"from": f"{from_s:.3f}", "limit": str(READ_MAX), "subject": subject}
    if end:
        query["to"] = f"{to_s:.3f}"
    if not as_json:
        query["grouped"] = "yes"
    first_error: client.NodeUnreachable | None = None
    bad_response: GslbError | None = None
    for url in node_urls(directory, node).values():
        try:
            response = client.request(
                url, "/history", HistoryResponse, timeout_s=TIMEOUT_S, **query
            )
        except client.NodeUnreachable as error:
            first_error = first_error or error
        except (client.NodeRefused, client.InvalidResponse) as error:
            bad_response = bad_response or error
        else:
            show(
                response, lambda result: _print(result, 0 if begin else LINES_MAX), as_json=as_json
            )
            return EXIT_OK
    if bad_response is not None:
        raise bad_response
    echo(f"gslb: {first_error}", err=True)
    return EXIT_FAILURE


def _print(response: HistoryResponse, limit: int) -> None:
    """Print the summary and the newest ``limit`` event lines, or all of them if it is 0."""
    events = sorted(response.events, key=lambda event: event.at)
    for line in (*_summary(response, show_all=not limit), *_event_lines(events[-limit:])):
        echo(line)
    if not (events or response.incidents):
        echo("No events in this time range.")
    if limit and len(events) > limit:
        echo(
            f"These are the last {limit} of {len(events)} lines; add --from TIME to list all, "
            "or --subject NAME for fewer."
        )
    if response.has_more:
        echo("There are older events: use an earlier --to.")
    if not response.is_shared:
        echo(f"The nodes share no Redis, so these are only the events of {response.node}.")
    if response.storage_error:
        echo(f"{response.node} can't store its history: {response.storage_error}")


def _summary(response: HistoryResponse, *, show_all: bool = False) -> Iterator[str]:
    """Yield the lines about client impact, incidents, overrides and drills."""
    impact = _client_impact(response)
    incidents = _incidents(response.incidents, show_all=show_all)
    if response.traffic.failures:
        yield from impact
        yield from incidents
    else:  # a normal error rate is not the main thing about an outage
        yield from incidents
        yield from impact
    yield from _overrides(response.overrides)
    if response.drills:
        yield "Last drills:"
    for drill in response.drills:
        at = datetime.fromtimestamp(drill.at_unix_s).astimezone()
        text = f"{drill.verdict}: {drill.region} by {drill.author}: {drill.reason}"
        yield f"  {at:%Y-%m-%d %H:%M}  {text}"
    yield ""


def _incidents(incidents: Sequence[Incident], *, show_all: bool) -> Iterator[str]:
    """Yield the worst incidents with their summaries and steps, oldest first."""
    if incidents:
        yield "Incidents:"
    shown = incidents if show_all else _worst(incidents)
    for incident in shown:
        text = f"{incident.level:6}  {incident.text}"
        if incident.ticket_from_unix_s:
            text += f"; a ticket from {format_time(incident.ticket_from_unix_s)}"
        yield _interval_line(incident, text)
        yield from _milestone_lines(incident)
        steps, day = incident.steps, _day(incident.from_unix_s)
        if not show_all and (omitted := len(steps) - STEPS_MAX) > 1:
            # The first steps have the cause, and the last ones the end.
            yield from _event_lines(steps[: STEPS_MAX // 2], STEP_INDENT, day)
            yield f"{STEP_INDENT}… {omitted} more steps; add --from TIME to list all"
            steps = steps[STEPS_MAX // 2 + omitted :]
        yield from _event_lines(steps, STEP_INDENT, day)
    if omitted := len(incidents) - len(shown):
        yield f"  … and {omitted} more; add --from TIME to list all"


def _milestone_lines(incident: Incident) -> Iterator[str]:
    times = [one.at_unix_s for one in incident.summary if one.at_unix_s]
    has_one_day = len({*map(_day, [incident.from_unix_s, *times])}) == 1
    pattern, width = ("%H:%M:%S", 8) if has_one_day else ("%m-%d %H:%M:%S", 14)
    for milestone in incident.summary:
        at = ""
        if milestone.at_unix_s:
            at = datetime.fromtimestamp(milestone.at_unix_s).astimezone().strftime(pattern)
        yield f"{STEP_INDENT}{milestone.phase:9}  {at:{width}}  {milestone.text}"
    if incident.summary and incident.steps:
        yield f"{STEP_INDENT}Steps:"


def _overrides(overrides: Sequence[PastOverride]) -> Iterator[str]:
    if overrides:
        yield "Overrides:"
    for override in _worst(overrides):
        yield _interval_line(override, _describe_override(override))
    if len(overrides) > SUMMARY_MAX:
        yield f"  … and {len(overrides) - SUMMARY_MAX} more"


def _worst[Interval: (Incident, PastOverride)](intervals: Sequence[Interval]) -> list[Interval]:
    """Return the SUMMARY_MAX worst intervals, oldest first."""
    worst = sorted(intervals, key=_severity, reverse=True)[:SUMMARY_MAX]
    return sorted(worst, key=lambda interval: interval.from_unix_s)


def _interval_line(interval: Incident | PastOverride, text: str) -> str:
    during = _format_interval(interval.from_unix_s, interval.to_unix_s)
    return f"  {during}  {text}"


def _severity(interval: Incident | PastOverride) -> tuple[bool, float]:
    """Rank pages above all else, and then by duration. What hasn't ended counts as the longest."""
    is_page = isinstance(interval, Incident) and interval.level == "page"
    return is_page, (interval.to_unix_s or math.inf) - interval.from_unix_s


def _describe_override(override: PastOverride) -> str:
    return f"{override.action} {override.target} by {override.author}: {override.reason}"


def _client_impact(response: HistoryResponse) -> Iterator[str]:
    traffic = response.traffic
    failures = traffic.failures
    for failure in failures[:SUMMARY_MAX]:
        share = percent(failure.failed / failure.requests)
        during = _format_interval(failure.from_unix_s, failure.to_unix_s)
        yield f"{failure.service} in {failure.where}: {share} errors seen by clients, from {during}"
    if len(failures) > SUMMARY_MAX:
        yield f"… and {len(failures) - SUMMARY_MAX} more"
    if lost := {one.component for one in response.problems if one.rule == "region_down"}:
        yield f"Requests that never reached {some_names(lost)} aren't counted here: see `gslb report`."
    if not traffic.counted:
        yield "Client impact is unknown: no requests were counted in this time range."
    elif not (failures or lost) and response.problems:
        for from_s, to_s in traffic.counted[-SUMMARY_MAX:]:
            yield f"The measured error rate was normal from {_format_interval(from_s, to_s)}."
        yield "It excludes failed connections and delays."
    elif not (failures or lost):
        for from_s, to_s in traffic.counted[-SUMMARY_MAX:]:
            yield f"No client impact from {_format_interval(from_s, to_s)}."
    for (_, from_s), (to_s, _) in pairwise(traffic.counted[-SUMMARY_MAX:]):
        gap = _format_interval(from_s, to_s)
        yield f"This node has no data from {gap}: ask another one with --node."
    if response.external_regions:
        regions = ", ".join(response.external_regions)
        yield f"Client impact is unknown for {regions}: served by an external load balancer."


def _format_interval(from_s: float, to_s: float | None) -> str:
    """Format an interval, which hasn't ended if ``to_s`` is None or in the future."""
    end = format_time(to_s) if to_s and to_s <= time.time() else "now"
    return f"{format_time(from_s)} to {end:5}"


def format_time(unix_s: float) -> str:
    """Format a time, with the date if it is more than a day ago."""
    at = datetime.fromtimestamp(unix_s).astimezone()
    return f"{at:%H:%M}" if time.time() - unix_s < DAY_S else f"{at:%m-%d %H:%M}"


def _day(unix_s: float) -> str:
    return datetime.fromtimestamp(unix_s).astimezone().strftime("%A %Y-%m-%d, %Z")


def _event_lines(
    events: Sequence[EventResponse], indent: str = "", previous_day: str | None = None
) -> Iterator[str]:
    """Yield a line for each event, and a heading for each day.

    Args:
        events: The grouped events, oldest first.
        indent: What each line begins with.
        previous_day: A first day that needs no heading.
    """
    nodes = [event.node + (f" +{event.nodes - 1}" if event.nodes > 1 else "") for event in events]
    node_width = min(NODE_WIDTH, max(map(len, nodes), default=0))
    for event, node in zip(events, nodes, strict=True):
        at = datetime.fromtimestamp(event.at).astimezone()
        day = _day(event.at)
        if day != previous_day:
            previous_day = day
            yield indent + day
        yield f"{indent}{at:%H:%M:%S}  {node:{node_width}}  {describe_event(event)}"
