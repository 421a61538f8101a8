"""``gslb history``: a summary of a time range, followed by its events."""

from __future__ import annotations

import os
import shutil
import sys
import textwrap
import time
from collections.abc import Iterator, Mapping
from datetime import datetime
from pathlib import Path
from typing import Any

import click

from gslb.admin import client
from gslb.cli.answers import EXIT_FAILURE, EXIT_OK, node_urls, show
from gslb.cli.options import node_options
from gslb.cli.status_screen import cut
from gslb.control.history.entries import READ_MAX, grouped
from gslb.control.history.period import period

LINES_MAX = 100  # event lines shown without --from
NODE_WIDTH = 18
TIMEOUT_S = 30.0  # a query over many events and much traffic takes about a second
SUMMARY_MAX = 10  # lines in each part of the summary
DAY_S = 86_400


@click.command()
@click.option(
    "--from",
    "begin",
    default="",
    metavar="TIME",
    help="The start of the range [default: a day ago].",
)
@click.option(
    "--to", "end", default="", metavar="TIME", help="The end of the range [default: now]."
)
@click.option(
    "--of",
    "name",
    default="",
    metavar="NAME",
    help="Show only this region, service or server.",
)
@node_options
def history(
    begin: str, end: str, name: str, directory: Path, node: str | None, as_json: bool
) -> int:
    """Show past failures, problems, overrides and events of the cluster.

    TIME is a time of day (03:00, its most recent occurrence), a date and time (2026-12-24T03:00),
    or a duration before now (2h). Any node can answer for the whole cluster.
    """
    from_s, to_s = period(begin, end, time.time())
    query: dict[str, Any] = {"from": f"{from_s:.3f}", "most": str(READ_MAX), "of": name}
    if end:
        query["to"] = f"{to_s:.3f}"
    first_error: client.NodeUnreachable | None = None
    for url in node_urls(directory, node).values():
        try:
            answer = client.request_json(url, "/history", timeout_s=TIMEOUT_S, **query)
        except client.NodeUnreachable as error:
            first_error = first_error or error
        else:
            show(answer, lambda result: _print(result, 0 if begin else LINES_MAX), as_json=as_json)
            return EXIT_OK
    click.echo(f"gslb: {first_error}", err=True)
    return EXIT_FAILURE


def _print(answer: Mapping[str, Any], limit: int) -> None:
    """Print the summary and the newest ``limit`` event lines, or all of them if it is 0."""
    rows = grouped(answer["events"])
    width = 0  # unlimited
    if sys.stdout.isatty() or "COLUMNS" in os.environ:
        width = shutil.get_terminal_size().columns
    for line in _summary(answer):
        if width:
            indent = " " * 18 if line.startswith("  ") else ""
            click.echo("\n".join(textwrap.wrap(line, width, subsequent_indent=indent)))
        else:
            click.echo(line)
    for line in _event_lines(rows[-limit:], width):
        click.echo(line)
    if not rows:
        click.echo("No events in this time range.")
    if limit and len(rows) > limit:
        click.echo(
            f"These are the last {limit} of {len(rows)} lines; --from 24h shows all, --of NAME "
            "fewer."
        )
    elif answer["more"]:
        click.echo("There are older events: use an earlier --to.")
    if not answer["shared"]:
        click.echo(f"The nodes share no Redis, so these are only the events of {answer['node']}.")
    if answer["problem"]:
        click.echo(f"{answer['node']} can't store its history: {answer['problem']}")


def _summary(answer: Mapping[str, Any]) -> Iterator[str]:
    """Yield the lines about client impact, problems and overrides."""
    yield from _client_impact(answer)
    for title, entries in (("Problems:", answer["problems"]), ("Overrides:", answer["orders"])):
        if entries:
            yield title
        for entry in entries[:SUMMARY_MAX]:
            if "text" in entry:
                text = entry["text"]
            else:
                text = f"{entry['action']} {entry['target']} by {entry['by']}: {entry['reason']}"
            end = _format_time(entry["to"]) if entry["to"] else "now"
            yield f"  {_format_time(entry['from'])} to {end:5}  {text}"
        if len(entries) > SUMMARY_MAX:
            yield f"  … and {len(entries) - SUMMARY_MAX} more"
    yield ""


def _client_impact(answer: Mapping[str, Any]) -> Iterator[str]:
    failures = answer["failures"]
    for failure in failures[:SUMMARY_MAX]:
        share = failure["failed"] / failure["requests"]
        percentage = f"{share:.0%}" if share >= 0.01 else f"{share:.1%}"
        region = f", mostly in {failure['region']}" if failure["region"] else ""
        time_range = f"from {_format_time(failure['from'])} to {_format_time(failure['to'])}"
        yield f"{failure['service']}: {percentage} of the requests failed{region}, {time_range}"
    if len(failures) > SUMMARY_MAX:
        yield f"… and {len(failures) - SUMMARY_MAX} more services"
    if answer["counted_from"] is None:
        yield "Client impact is unknown: no requests were counted in this time range."
    elif not failures and any(problem["level"] == "page" for problem in answer["problems"]):
        yield (
            "No requests failed in a region. Requests that reached no region were not counted: "
            "see the problems."
        )
    elif not failures:
        yield (
            f"Clients noticed nothing from {_format_time(answer['counted_from'])} to "
            f"{_format_time(answer['counted_to'])}."
        )
    if answer["unseen"]:
        yield (
            f"Client impact is unknown for {', '.join(answer['unseen'])}: other balancers serve "
            "there."
        )


def _format_time(unix_s: float) -> str:
    """Format a time, with the date if it is more than a day ago."""
    at = datetime.fromtimestamp(unix_s).astimezone()
    return f"{at:%H:%M}" if time.time() - unix_s < DAY_S else f"{at:%m-%d %H:%M}"


def _event_lines(rows: list[tuple[Mapping[str, Any], int]], width: int) -> Iterator[str]:
    """Yield a line for each event, and a heading for each day.

    Args:
        rows: Each event, with the number of nodes that reported it.
        width: The width of the terminal, or 0 for no limit.
    """
    previous_day = ""
    nodes = [row["node"] + (f" +{count - 1}" if count > 1 else "") for row, count in rows]
    node_width = min(NODE_WIDTH, max(map(len, nodes), default=0))
    for (row, _), node in zip(rows, nodes, strict=True):
        at = datetime.fromtimestamp(row["at"]).astimezone()
        day = at.strftime("%A %Y-%m-%d, %Z")
        if day != previous_day:
            previous_day = day
            yield day
        start = f"{at:%H:%M:%S}  {cut(node, node_width):{node_width}}  "
        yield start + _describe(row, width - len(start) if width else 0)


def _describe(row: Mapping[str, Any], width: int) -> str:
    """Describe an event with its author and reason. The author is never truncated."""
    author = f" by {row['by']}" if row["by"] else ""
    text = row["text"].removesuffix(author)
    reason = row["details"].get("reason", "")
    if not width:
        return f"{text}{author}: {reason}" if reason else f"{text}{author}"
    text = cut(text, max(10, width - len(author))) + author
    if reason and len(text) + 6 < width:
        return cut(f"{text}: {reason}", width)
    return text
