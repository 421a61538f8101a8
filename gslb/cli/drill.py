"""``gslb drill``: single drills, series of drills, and their history."""

from __future__ import annotations

import os
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import click

from gslb.cli import render
from gslb.cli.answers import EXIT_FAILURE, EXIT_OK, show
from gslb.cli.cluster import active_config, current_texts, edge_urls, load_settings, texts_of
from gslb.cli.options import (
    DIRECTORY,
    config_option,
    duration,
    exit_on_signals,
    json_option,
    node_option,
)
from gslb.cli.terminal import escape, new_console
from gslb.common.linux import require_linux
from gslb.errors import NodeError
from gslb.tools.drill.history import DrillHistory, DrillResult
from gslb.tools.drill.report import (
    BALANCER_RUNNING_KINDS,
    FAILOVER_KINDS,
    LAST_WRONG_MAX_S,
    LIVE_KINDS,
    LOCAL_KINDS,
    SERVER_FAULT_MIN_S,
    DrillReport,
    DrillSeries,
    DrillSpec,
    Percentiles,
    measurement_rows,
    summarize_series,
)
from gslb.tools.drill.run import LiveTarget, PreCheckFailed, local_drills, run_drill
from gslb.tools.drill.stand_in import StandIn

DURATION_MIN_S = 3.0
DURATION_MAX_S = 3600.0
HISTORY_ROWS = 20  # how many results --history shows


def _default_state_directory() -> Path:
    try:
        return Path(os.environ.get("XDG_STATE_HOME") or Path.home() / ".local/state", "gslb")
    except RuntimeError:
        raise NodeError("this user has no home directory: use --state-directory") from None


@click.command()
@click.argument("region", required=False)
@click.option("--live", is_flag=True, help="Take the region out of the running cluster.")
@click.option(
    "--kind",
    "kinds",
    type=click.Choice((*LOCAL_KINDS, *LIVE_KINDS)),
    multiple=True,
    help="The fault; repeatable with --runs [default: kill; down with --live; all with --runs].",
)
@click.option(
    "--for",
    "duration_s",
    default="15s",
    show_default=True,
    callback=duration,
    metavar="TIME",
    help=f"How long the fault lasts; at least {SERVER_FAULT_MIN_S:g}s for slow and errors.",
)
@click.option(
    "--service",
    metavar="HOST",
    help="The service that the clients use [default: the first one in REGION].",
)
@click.option(
    "--min-capacity",
    type=click.FloatRange(0, 100),
    default=50,
    show_default=True,
    metavar="PERCENT",
    help="Refuse the drill if less capacity would be left.",
)
@click.option("--history", is_flag=True, help="Show the results of earlier drills.")
@click.option(
    "--runs",
    type=click.IntRange(1, 1000),
    metavar="N",
    help="Run N local drills of each kind, and print percentiles.",
)
@click.option(
    "--state-directory",
    type=DIRECTORY,
    default=_default_state_directory,
    help="Where the results are kept [default: ~/.local/state/gslb].",
)
@config_option
@node_option
@json_option
@exit_on_signals()
def drill(
    region: str | None,
    node: str | None,
    directory: Path,
    state_directory: Path,
    as_json: bool,
    **options: Any,
) -> int:
    """Simulate the loss of REGION and measure what clients see.

    By default, this is a rehearsal: it starts a stand-in for the cluster on this host, kills its
    processes, breaks its servers or drops its packets, and contacts nothing else. With --live, it
    forces a region of the running cluster down or drains it, using an override that expires.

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
    live = options["live"]
    runs = options["runs"]
    if node and not live:
        raise click.UsageError("--node selects the edge for a live drill: add --live")
    if not live:
        require_linux()
    kinds = _choose_kinds(options["kinds"], live=live, is_series=bool(runs))
    min_capacity = options["min_capacity"] / 100
    spec = DrillSpec(region, kinds[0], duration_s, min_capacity, options["service"])
    try:
        if runs:
            return drills.run_series(spec, kinds, runs)
        if live:
            return drills.run_live(spec, node)
        return drills.run_local(spec)
    except PreCheckFailed as error:
        click.echo(f"the drill can't start now: {error}", err=True)
        return EXIT_FAILURE


class _Drills:
    """The modes of ``gslb drill``. Each method returns the exit code.

    Args:
        directory: The configuration directory.
        state_directory: Where results are stored.
        as_json: Whether to print JSON.
    """

    def __init__(self, directory: Path, state_directory: Path, *, as_json: bool) -> None:
        self._directory = directory
        self._as_json = as_json
        self._history = DrillHistory(state_directory)

    def run_local(self, spec: DrillSpec) -> int:
        texts = current_texts(self._directory)
        config = load_settings(texts)
        with _progress() as progress:
            [report] = local_drills(StandIn(config, texts), spec, progress)
        return self._finish(report, f"{config.cluster} (local)")

    def run_live(self, spec: DrillSpec, node: str | None) -> int:
        urls = edge_urls(self._directory, node)
        responding, active = active_config(urls)
        urls.sort(key=lambda url: url != responding)
        config = load_settings(texts_of(active, self._directory))
        target = LiveTarget(config, active.node, urls, spec)
        with self._history.lock(), _progress() as progress:
            report = run_drill(target, spec, progress)
        return self._finish(report, f"{config.cluster} (live)")

    def _finish(self, report: DrillReport, cluster: str) -> int:
        show(report, _print_report, as_json=self._as_json)
        try:
            self._history.add(report, time.time(), cluster)
        except NodeError as error:  # the drill has its result anyway
            click.echo(f"warning: {error}", err=True)
        return EXIT_OK if report.ok else EXIT_FAILURE

    def run_series(self, spec: DrillSpec, kinds: Sequence[str], runs: int) -> int:
        """Run several drills of each kind and print percentiles. Return 0 if all passed."""
        texts = current_texts(self._directory)
        config = load_settings(texts)
        table: list[DrillSeries] = []
        with _progress() as progress:
            for kind in kinds:
                stand_in = StandIn(config, texts)
                reports = []
                results = local_drills(stand_in, replace(spec, kind=kind), progress, runs)
                for number, report in enumerate(results, 1):
                    verdict = "passed" if report.ok else "; ".join(report.violations)
                    progress(f"{kind}: {number} of {runs}, {verdict}")
                    reports.append(report)
                table.append(summarize_series(kind, reports))
        show(table, _print_table, as_json=self._as_json)
        return EXIT_OK if all(series.passed == series.runs for series in table) else EXIT_FAILURE

    def show_history(self) -> int:
        show(self._history.results()[-HISTORY_ROWS:], _print_results, as_json=self._as_json)
        return EXIT_OK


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
        console.print("[green]passed[/]: all limits were met")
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


def _choose_kinds(given: Sequence[str], *, live: bool, is_series: bool) -> Sequence[str]:
    """Return the kinds of drills to run, or raise `click.UsageError`."""
    if live and is_series:
        raise click.UsageError("--runs can't be combined with --live")
    if len(given) > 1 and not is_series:
        raise click.UsageError("several kinds need --runs")
    possible = LIVE_KINDS if live else LOCAL_KINDS
    if not set(given).issubset(possible):
        mode = "with --live" if live else "without --live"
        raise click.UsageError(f"{mode}, --kind is one of {', '.join(possible)}")
    return given or possible
