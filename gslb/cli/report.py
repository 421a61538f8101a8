"""``gslb report``: the availability of a month or any period, as text, JSON or CSV."""

import csv
import io
import math
import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import fields
from datetime import UTC, datetime
from pathlib import Path

import click

from gslb.admin import client
from gslb.cli.answers import EXIT_FAILURE, EXIT_OK, show
from gslb.cli.cluster import edge_urls
from gslb.cli.layout import columns, echo, table, verbatim
from gslb.cli.options import node_options
from gslb.common.text import counted, some_names
from gslb.control.availability.models import (
    AvailabilityReport,
    Figures,
    ReportedIncident,
    ReportQuery,
)
from gslb.errors import GslbError
from gslb.model.units import iso_time, rough_duration

TIMEOUT_S = 120.0  # 13 months of 1,000 services in 24 regions take several seconds
GAPS_MAX = 20  # in the text
FORMULA_STARTS = ("=", "+", "-", "@", "\t", "\r")  # a spreadsheet would evaluate such a cell


@click.command()
@click.option("--month", metavar="YYYY-MM", help="The month, in UTC [default: this one].")
@click.option("--from", "begin", metavar="TIME", help="Instead of a month, the start of a period.")
@click.option("--to", "end", metavar="TIME", help="Its end, which isn't included [default: now].")
@click.option("--service", metavar="HOST", help="Show only this service.")
@click.option("--csv", "as_csv", is_flag=True, help="Print the figures as CSV.")
@node_options
def report(
    directory: Path, node: str | None, as_csv: bool, as_json: bool, **options: str | None
) -> int:
    """Show the availability of each service and region, with incidents and drills.

    TIME is a date (2027-01-15), a date and time (2027-01-15T03:00), or a duration before now (7d).
    Times are in UTC, and a period is extended to whole hours. Requests that never arrived because
    a region was unreachable are estimated, and shown apart from the measured ones.
    """
    if as_csv and as_json:
        raise click.UsageError("choose either --csv or --json")
    query = {
        {"begin": "from", "end": "to"}.get(name, name): value
        for name, value in options.items()
        if value
    }
    ReportQuery.model_validate(query).period(time.time())  # a mistake needs no edge to be found

    # Edges copy each other's sums, but not the incidents from before they were installed.
    reports: list[AvailabilityReport] = []
    errors: list[client.RequestFailed] = []
    for url in edge_urls(directory, node):
        try:
            found = client.request(url, "/report", AvailabilityReport, timeout_s=TIMEOUT_S, **query)
        except client.RequestFailed as error:
            errors.append(error)
            continue
        reports.append(found)
        if found.history_from_unix_s is None:
            break
    if not reports:
        refusals = [error for error in errors if not isinstance(error, client.NodeUnreachable)]
        if refusals or not errors:
            raise refusals[0] if refusals else GslbError("no edge is configured: use --node")
        echo(f"gslb: {errors[0]}", err=True)
        return EXIT_FAILURE
    best = min(reports, key=lambda one: (one.history_from_unix_s or 0.0) // 3600)
    if as_csv:
        verbatim(_csv(best), nl=False)
    else:
        show(best, lambda one: echo("\n".join(_lines(one))), as_json=as_json)
    return EXIT_OK


def _csv(report: AvailabilityReport) -> str:
    """Return a row for each total, and for each service in each region (RFC 4180)."""
    names = [field.name for field in fields(Figures)]
    period = iso_time(report.from_unix_s), iso_time(report.to_unix_s)
    output = io.StringIO()
    writer = csv.writer(output)
    writer.writerow(["from", "to", *names])
    for row in (report.total, *report.regions, *report.services):
        cells = (getattr(row, name) for name in names)
        writer.writerow([*period, *map(_as_text, cells)])
    return output.getvalue()


def _as_text(cell: object) -> object:
    return f"'{cell}" if isinstance(cell, str) and cell.startswith(FORMULA_STARTS) else cell


# Text


def availability(share: float | None) -> str:
    """Format a share with three decimals. It is rounded down, so that one failure is never 100 %."""
    return "-" if share is None else f"{math.floor(share * 100_000 + 1e-9) / 1000:.3f} %"


def _time(unix_s: float) -> str:
    return f"{datetime.fromtimestamp(unix_s, UTC):%Y-%m-%d %H:%M:%S}"


def _span(from_s: float, to_s: float | None) -> str:
    return f"{_time(from_s)}  {'ongoing' if to_s is None else rough_duration(to_s - from_s)}"


def _latency(row: Figures, seconds: float | None) -> str:
    if seconds is None:
        return "slow" if row.slow else "-"
    return f"{1000 * seconds:.0f} ms"


def _lines(report: AvailabilityReport) -> Iterator[str]:
    total = report.total
    yield f"{report.cluster}, from {_time(report.from_unix_s)} to {_time(report.to_unix_s)} UTC:"
    if total.estimated_availability is None:
        yield "No requests are known, so the availability is unknown."
    else:
        yield (
            f"{availability(total.estimated_availability)} available"
            f"{' (estimated)' if total.estimated_missing else ''}"
            f"{', as far as there is data' if total.no_data_s else ''}. Of "
            f"{counted(total.requests, 'measured request')}, {total.failed:,} failed, and an "
            f"estimated {total.estimated_missing:,} more never arrived."
        )
    if total.no_data_s:
        yield _coverage(report)
    if total.maintenance:
        yield f"Not included: {counted(total.maintenance, 'request')} during maintenance."
    if total.unanswered:
        yield f"Not included: {counted(total.unanswered, 'request')} that clients cancelled early."
    yield from (f"{note}." for note in report.notes)

    for title, lines in {
        "Error budgets": list(map(_budget, filter(lambda row: row.objective, report.services))),
        "Maintenance, which spends no error budget": [
            f"{row.service}: {counted(row.maintenance, 'request')}"
            for row in report.services
            if row.maintenance and row.region is None
        ],
    }.items():
        if lines:
            yield from _section(title, lines)
    yield from _tables(report)
    yield from _events(report)


def _coverage(report: AvailabilityReport) -> str:
    missing_s = report.total.no_data_s
    complete = rough_duration(max(0, report.to_unix_s - report.from_unix_s - missing_s))
    return f"The data is complete for {complete}, and missing for {rough_duration(missing_s)}."


def _budget(row: Figures) -> str:
    objective = f"{row.service}: objective {100 * (row.objective or 0):g} %"
    if row.budget_left is None:
        return f"{objective}, no requests"
    state = f"met, {100 * row.budget_left:.0f} % of the budget left"
    if row.budget_left < 0:
        state = f"missed, {100 * (1 - row.budget_left):,.0f} % of the budget spent"
    return f"{objective}, {state}{', as far as there is data' if row.no_data_s else ''}"


def _tables(report: AvailabilityReport) -> Iterator[str]:
    """Yield two tables, since one would be too wide for a terminal or a page."""
    tables: Sequence[dict[str, Callable[[Figures], str]]] = (
        {
            "measured\nrequests": lambda row: f"{row.requests:,}",
            "measured\nfailed": lambda row: f"{row.failed:,}",
            "measured\navailable": lambda row: availability(row.availability),
            "estimated\nmissing": lambda row: f"{row.estimated_missing:,}",
            "estimated\navailable": lambda row: availability(row.estimated_availability),
        },
        {
            "share": lambda row: "-" if row.share is None else f"{100 * row.share:.1f} %",
            "median": lambda row: _latency(row, row.median_s),
            "p95": lambda row: _latency(row, row.p95_s),
            "slow": lambda row: f"{row.slow:,}",
            "no data": lambda row: rough_duration(row.no_data_s) if row.no_data_s else "-",
        },
    )
    figures = [*report.services]
    if sum(row.region is None for row in figures) > 1:
        figures += report.total, *report.regions
    for cells in tables:
        rows = [
            [
                f"\N{NO-BREAK SPACE}\N{NO-BREAK SPACE}{row.region}"
                if row.region
                else row.service or "all services",
                *(cell(row) for cell in cells.values()),
            ]
            for row in figures
        ]
        yield ""
        for lines in table(["service, region", *cells], rows, columns()):
            yield from (line.replace("\N{NO-BREAK SPACE}", " ") for line in lines)


def _events(report: AvailabilityReport) -> Iterator[str]:
    unknown = []
    if report.history_from_unix_s is not None:
        unknown = [f"unknown before {_time(report.history_from_unix_s)}"]
    incidents = [
        f"{_span(one.from_unix_s, one.to_unix_s)}  {one.text}: {_cost(one)}"
        for one in report.incidents
    ]
    yield from _section("Incidents", unknown + (incidents or ["none"]))
    outages = [
        f"{_span(one.from_unix_s, one.to_unix_s)}  {one.region}: "
        + _missing(one.estimated_missing if one.is_complete else None)
        for one in report.outages
    ]
    if outages:
        yield from _section("Unreachable regions", outages)
    drills = [
        f"{_time(one.at_unix_s)}  {one.region} {one.verdict}, by {one.author}; recovery "
        f"{'not measured' if one.recovery_s is None else f'in {one.recovery_s:.0f} s'}: {one.reason}"
        for one in report.drills
    ]
    yield from _section("Drills", unknown + (drills or ["none"]))
    longest = sorted(report.gaps, key=lambda gap: gap.from_unix_s - gap.to_unix_s)[:GAPS_MAX]
    gaps = [
        f"{_span(gap.from_unix_s, gap.to_unix_s)}  {some_names(gap.regions) or 'all edges'}"
        for gap in sorted(longest, key=lambda gap: gap.from_unix_s)
    ]
    if len(report.gaps) > GAPS_MAX:
        gaps.append(f"and {len(report.gaps) - GAPS_MAX:,} shorter ones, which --json lists")
    if gaps:
        yield from _section("Periods without data", gaps)


def _cost(incident: ReportedIncident) -> str:
    if incident.failed is None:
        return "its cost is unknown"
    return f"{incident.failed:,} failed, {_missing(incident.estimated_missing)}"


def _missing(requests: int | None) -> str:
    if requests is None:
        return "an unknown number of requests never arrived"
    return f"an estimated {counted(requests, 'request')} never arrived"


def _section(title: str, lines: Sequence[str]) -> list[str]:
    return ["", f"{title}:", *(f"  {line}" for line in lines)]
