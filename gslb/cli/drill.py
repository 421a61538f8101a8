"""``gslb drill``: single drills, series of drills, and their history."""

from __future__ import annotations

import os
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import click

from gslb.cli import render
from gslb.cli.answers import EXIT_FAILURE, EXIT_OK, show
from gslb.cli.options import (
    FILE,
    config_option,
    duration,
    exit_on_signals,
    json_option,
    node_option,
    state_option,
)
from gslb.cli.terminal import escape, new_console
from gslb.config.load import load
from gslb.tools.drill.history import DrillHistory, DrillResult
from gslb.tools.drill.html_report import html_report
from gslb.tools.drill.report import (
    BALANCER_RUNNING_KINDS,
    DEMO_KINDS,
    FAILOVER_KINDS,
    LAST_WRONG_MAX_S,
    LIVE_KINDS,
    DrillReport,
    DrillSeries,
    DrillSpec,
    Percentiles,
    measurement_rows,
    summarize_series,
)
from gslb.tools.drill.run import LiveTarget, PreCheckFailed, demo_drills, run_drill

DURATION_MIN_S = 3.0
DURATION_MAX_S = 3600.0
HISTORY_ROWS = 20  # how many results --history shows


@click.command()
@click.argument("region", required=False)
@click.option(
    "--kind",
    type=click.Choice((*DEMO_KINDS, *LIVE_KINDS)),
    help="The fault to inject [default: kill; down with --node].",
)
@click.option(
    "--for",
    "duration_s",
    default="15s",
    show_default=True,
    callback=duration,
    metavar="TIME",
    help="How long the fault lasts.",
)
@click.option(
    "--service",
    metavar="HOST",
    help="The service that the clients use [default: the first one in REGION].",
)
@click.option("--html", type=FILE, help="Also write the report as an HTML page.")
@click.option(
    "--min-capacity",
    type=click.FloatRange(0, 100),
    default=50,
    show_default=True,
    metavar="PERCENT",
    help="Refuse the drill if less capacity would be left.",
)
@click.option(
    "--abort-below",
    type=click.FloatRange(0, 100),
    default=90,
    show_default=True,
    metavar="PERCENT",
    help="The success rate below which no drill starts, and a drill with --node is aborted.",
)
@click.option("--history", is_flag=True, help="Show the results of earlier drills.")
@click.option(
    "--runs",
    type=click.IntRange(1, 1000),
    metavar="N",
    help="Run N drills of each kind, and print percentiles.",
)
@click.option(
    "--kinds",
    default="all",
    show_default=True,
    metavar="KINDS",
    help="With --runs: a comma-separated list of kinds.",
)
@state_option
@config_option
@node_option
@json_option
@exit_on_signals()
def drill(
    region: str | None,
    node: str | None,
    directory: Path,
    state_directory: Path | None,
    as_json: bool,
    **options: Any,
) -> int:
    """Simulate the loss of REGION and measure what clients see.

    Without --node, starts its own cluster on this host, and kills processes or drops packets. With
    --node, drains a region of a real cluster or forces it down, using an override that expires.

    Exits with 0 if all limits were met.
    """
    drills = _Drills(directory, state_directory, as_json=as_json)
    if options["history"]:
        return drills.show_history()
    if region is None:
        raise click.UsageError("REGION is missing: name the region to take out")
    duration_s = options["duration_s"]
    if not DURATION_MIN_S <= duration_s <= DURATION_MAX_S:
        raise click.UsageError(
            f"--for {duration_s:g}s: a drill lasts from {DURATION_MIN_S:g} s to an hour"
        )
    if options["runs"] is not None:
        return drills.run_series(
            region, _parse_kinds(options["kinds"]), options["runs"], duration_s
        )
    kind = options["kind"] or ("down" if node else "kill")
    min_capacity = options["min_capacity"] / 100
    min_success = options["abort_below"] / 100
    spec = DrillSpec(region, kind, duration_s, min_capacity, min_success, options["service"])
    return drills.run(spec, node, options["html"])


class _Drills:
    """The modes of ``gslb drill``. Each method returns the exit code.

    Args:
        directory: The configuration directory.
        state_directory: Where results are stored, or None for the configured state directory.
        as_json: Whether to print JSON.
    """

    def __init__(self, directory: Path, state_directory: Path | None, *, as_json: bool) -> None:
        self._directory = directory
        self._as_json = as_json
        self._config = load(directory, environment=dict(os.environ))
        self._history = DrillHistory(state_directory or Path(self._config.state.directory))

    def run(self, spec: DrillSpec, node: str | None, html: Path | None) -> int:
        """Run one drill. Return 0 if it passed, 1 if it failed or the cluster wasn't ready."""
        try:
            with self._history.lock(), _progress() as progress:
                if node is None:
                    report, observations = next(demo_drills(self._directory, spec, progress))
                else:
                    report, observations = run_drill(
                        LiveTarget(self._config, node, spec), spec, progress
                    )
        except PreCheckFailed as error:
            return _show_refusal(error)
        when = time.time()
        self._history.add(report, when, node or "demo")
        if html is not None:
            html.write_text(html_report(report, observations))
        return _show_report(report, as_json=self._as_json)

    def run_series(self, region: str, kinds: tuple[str, ...], runs: int, duration_s: float) -> int:
        """Run several drills of each kind and print percentiles. Return 0 if all passed."""
        table: list[DrillSeries] = []
        with _progress() as progress:
            for kind in kinds:
                spec = DrillSpec(region, kind, duration_s)
                reports = []
                results = demo_drills(self._directory, spec, progress, runs)
                for number, (report, _) in enumerate(results, 1):
                    verdict = "passed" if report.ok else "; ".join(report.violations)
                    progress(f"{kind}: {number} of {runs}, {verdict}")
                    reports.append(report)
                table.append(summarize_series(kind, reports))
        show(table, _print_table, as_json=self._as_json)
        return EXIT_OK if all(series.passed == series.runs for series in table) else EXIT_FAILURE

    def show_history(self) -> int:
        show(self._history.results()[-HISTORY_ROWS:], _print_results, as_json=self._as_json)
        return EXIT_OK


def run_demo_drill(
    directory: Path, spec: DrillSpec, redis_url: str | None, *, as_json: bool
) -> int:
    """Run the drill of ``gslb demo --once``. It stores no result: the sample may be read-only."""
    try:
        with _progress() as progress:
            [(report, _)] = demo_drills(directory, spec, progress, redis_url=redis_url)
    except PreCheckFailed as error:
        return _show_refusal(error)
    return _show_report(report, as_json=as_json)


def _show_refusal(error: PreCheckFailed) -> int:
    click.echo(f"the drill can't start now: {error}", err=True)
    return EXIT_FAILURE


def _show_report(report: DrillReport, *, as_json: bool) -> int:
    show(report, _print_report, as_json=as_json)
    return EXIT_OK if report.ok else EXIT_FAILURE


@contextmanager
def _progress() -> Iterator[Callable[[str], None]]:
    """Yield a function that shows progress: as a spinner on a terminal, otherwise as lines."""
    console = new_console(stderr=True)
    if not console.is_terminal:
        yield lambda text: click.echo(text, err=True)
        return
    with console.status("") as spinner:
        yield lambda text: spinner.update(escape(text))


def _print_report(report: DrillReport) -> None:
    console = render.console
    title = f"{report.kind} of {escape(report.region)}"
    console.print(f"[bold]{title}[/]: {escape(report.description)}, for {report.duration_s:.1f} s")
    for name, value in measurement_rows(report):
        console.print(f"  {name:<40} {escape(value)}")
    for violation in report.violations:
        console.print(f"[red]{escape(violation)}[/]")
    if report.aborted:
        console.print(f"[red]{escape(report.aborted)}[/]")
    if report.ok:
        console.print("[green]passed[/]")
    if report.dashboard_url:
        console.print(f"Timeline on the node's dashboard: {escape(report.dashboard_url)}")


def _print_results(results: Sequence[DrillResult]) -> None:
    rows = render.table("time", "region", "kind", "cluster", "result", "last wrong answer")
    for result in results:
        last_wrong_s = result.measurements.last_wrong_dns_s
        failure = "; ".join(result.violations) or result.aborted
        rows.add_row(
            datetime.fromtimestamp(result.at, UTC).strftime("%Y-%m-%d %H:%M"),
            result.region,
            result.kind,
            result.cluster,
            "passed" if result.ok else escape(failure),
            "never" if last_wrong_s is None else f"{last_wrong_s:.2f} s",
        )
    render.console.print(rows if results else "no drill has been run yet")


def _format_percentiles(times: Percentiles | None) -> str:
    return "-" if times is None else f"{times.p50:.2f} / {times.p99:.2f} s"


def _print_table(table: Sequence[DrillSeries]) -> None:
    rows = render.table(
        "kind",
        "passed",
        "detected",
        "last wrong DNS",
        "last wrong front door",
        "recovered",
        "lowest success",
    )
    for series in table:
        failover = (series.detect_s, series.last_wrong_dns_s, series.last_wrong_front_door_s)
        has_failover = series.kind in FAILOVER_KINDS
        rows.add_row(
            series.kind,
            f"{series.passed} of {series.runs}",
            *(_format_percentiles(times) if has_failover else "-" for times in failover),
            _format_percentiles(series.recovered_s),
            "-" if series.success_min is None else f"{series.success_min:.2%}",
        )
    console = new_console(width=140)
    console.print(rows)
    kinds = ", ".join(sorted(BALANCER_RUNNING_KINDS))
    console.print(
        f"Times are p50 / p99. Limits: last wrong answer within {LAST_WRONG_MAX_S:g} s; 99.9 % "
        f"success for {kinds}."
    )
    for series in table:
        for violation in series.violations:
            console.print(f"[red]{series.kind}: {escape(violation)}[/]")


def _parse_kinds(text: str) -> tuple[str, ...]:
    """Parse ``all`` or a comma-separated list of kinds, or raise `click.UsageError`."""
    kinds = DEMO_KINDS if text == "all" else tuple(text.split(","))
    for kind in kinds:
        if kind not in DEMO_KINDS:
            raise click.UsageError(
                f"{kind!r} is not a kind of drill; known: {', '.join(DEMO_KINDS)}"
            )
    return kinds
