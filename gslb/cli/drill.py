"""``gslb drill``: takes a region out of service, and reports what clients see."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import click

from gslb.cli import render
from gslb.cli.answers import EXIT_FAILURE, EXIT_OK, show
from gslb.cli.cluster import active_config, current_texts, edge_urls, texts_of
from gslb.cli.layout import echo
from gslb.cli.options import (
    config_option,
    duration,
    exit_on_signals,
    json_option,
    node_option,
)
from gslb.cli.preflight import print_preflight
from gslb.cli.terminal import Table, escape, new_console
from gslb.common.linux import require_linux
from gslb.config.load import load_settings
from gslb.model.findings import parse_names
from gslb.tools.drill.admin import DrilledEdge
from gslb.tools.drill.live import LiveDrill
from gslb.tools.drill.live_report import STEP_COLUMNS, LiveReport, report_lines, step_rows
from gslb.tools.drill.preflight import run_preflight
from gslb.tools.drill.report import (
    LIVE_KINDS,
    LOCAL_KINDS,
    SERVER_FAULT_MIN_S,
    DrillReport,
    DrillSpec,
    failure_lines,
    measurement_rows,
    verdict_basis,
)
from gslb.tools.drill.run import PreCheckFailed, local_drill
from gslb.tools.drill.stand_in import StandIn
from gslb.tools.drill.steps import DURATION_MAX_S, STEP_S

EXIT_INCONCLUSIVE = 3
EXIT_CODES = {"passed": EXIT_OK, "failed": EXIT_FAILURE, "inconclusive": EXIT_INCONCLUSIVE}
COLORS = {"passed": "green", "failed": "red", "inconclusive": "yellow"}

LOCAL_S = 15.0
DURATION_MIN_S = 3.0


@click.command()
@click.argument("region")
@click.option("--live", is_flag=True, help="Take the region out of the running cluster.")
@click.option(
    "--kind",
    type=click.Choice((*LOCAL_KINDS, *LIVE_KINDS)),
    metavar="KIND",
    help=f"The fault: {', '.join(LOCAL_KINDS)}; with --live: {', '.join(LIVE_KINDS)} "
    "[default: kill; down with --live].",
)
@click.option(
    "--for",
    "duration_s",
    callback=duration,
    metavar="TIME",
    help=f"How long the fault lasts [default: {LOCAL_S:g}s; at least {SERVER_FAULT_MIN_S:g}s for slow "
    f"and errors], or with --live each step [default: {STEP_S:g}s].",
)
@click.option(
    "--service",
    metavar="HOST",
    help="The service that a local drill uses [default: the first one in REGION].",
)
@click.option(
    "--min-capacity",
    type=click.FloatRange(0, 100),
    default=50,
    show_default=True,
    metavar="PERCENT",
    help="Refuse the drill if less capacity would be left.",
)
@click.option("--dry-run", is_flag=True, help="Only run the checks that precede a live drill.")
@click.option(
    "--accept",
    multiple=True,
    metavar="NAME",
    help="Go on despite this finding of a live drill, such as redirects; repeatable.",
)
@config_option
@node_option
@json_option
@exit_on_signals()
def drill(region: str, node: str | None, directory: Path, as_json: bool, **options: Any) -> int:
    """Simulate the loss of REGION and measure what clients see.

    By default, this is a rehearsal: it starts a stand-in for the cluster on this host, kills its
    processes, breaks its servers or drops its packets, and contacts nothing else. With --live, it
    moves the real clients of REGION to other regions in steps, and stops if they fare worse there.

    Exits with 0 if the drill has passed, 1 if it has failed or was refused, and 3 if it is
    inconclusive.
    """
    duration_s = LOCAL_S if options["duration_s"] is None else options["duration_s"]
    if not DURATION_MIN_S <= duration_s <= DURATION_MAX_S:
        raise click.UsageError(
            f"--for {duration_s:g}s: a drill lasts from {DURATION_MIN_S:g} s to an hour"
        )
    live = options["live"] or options["dry_run"]
    if node and not live:
        raise click.UsageError("--node selects the edge for a live drill: add --live")
    if options["service"] and live:
        raise click.UsageError("a live drill moves all services of the region: remove --service")
    if not live:
        require_linux()
    kind = _choose_kind(options["kind"], live=live)
    min_capacity = options["min_capacity"] / 100
    spec = DrillSpec(region, kind, duration_s, min_capacity, options["service"])
    try:
        if live:
            accepted = parse_names(",".join(options["accept"]))
            return _run_live(
                directory,
                spec,
                node,
                accepted,
                step_s=options["duration_s"],
                dry_run=options["dry_run"],
                as_json=as_json,
            )
        return _show_report(_run_local(directory, spec), as_json=as_json)
    except PreCheckFailed as error:
        echo(f"the drill can't start now: {error}", err=True)
        return EXIT_FAILURE


def _show_report(report: DrillReport, *, as_json: bool) -> int:
    show(report, _print_report, as_json=as_json)
    if not as_json:
        echo("This was a rehearsal on this host: it has contacted none of your servers.")
        echo(f"To check the running cluster, run: gslb drill {report.region} --live --dry-run")
    return EXIT_OK if report.ok else EXIT_FAILURE


def _run_local(directory: Path, spec: DrillSpec) -> DrillReport:
    texts = current_texts(directory)
    config = load_settings(texts)
    if spec.region in config.mirrors:
        raise click.UsageError(
            f"{spec.region} is a download mirror, but the clients of a local drill use DNS. To check that "
            "other regions can replace it, add --live --dry-run"
        )
    with _progress() as progress:
        return local_drill(StandIn(config, texts), spec, progress)


def _run_live(
    directory: Path,
    spec: DrillSpec,
    node: str | None,
    accepted: frozenset[str],
    *,
    step_s: float | None,
    dry_run: bool,
    as_json: bool,
) -> int:
    urls = edge_urls(directory, node)
    responding, active = active_config(urls)
    urls.sort(key=lambda url: url != responding)
    config = load_settings(texts_of(active, directory))
    preflight = run_preflight(config, responding, spec, accepted, is_dry_run=dry_run)
    if dry_run or not preflight.ok:
        show(preflight, print_preflight, as_json=as_json)
        if not dry_run:  # otherwise the history would still show an earlier success
            reason = next(one.text for one in preflight.findings if not one.is_accepted)
            DrilledEdge(responding).record_verdict(
                spec.region, "inconclusive", f"refused: {reason}"
            )
        return EXIT_OK if preflight.ok else EXIT_FAILURE
    print_preflight(preflight, err=True)
    live = LiveDrill(config, urls, spec, preflight, step_s=step_s, accepted=accepted)
    report = live.run(active.version, lambda text: echo(text, err=True))
    show(report, _print_live_report, as_json=as_json)
    return EXIT_CODES[report.verdict]


def _print_live_report(report: LiveReport) -> None:
    echo(click.style(report.headline, fg=COLORS[report.verdict]))
    for line in report_lines(report):
        echo(line)
    if rows := [*step_rows(report)]:
        echo()
        render.console.print(Table(STEP_COLUMNS, rows=rows))


@contextmanager
def _progress() -> Iterator[Callable[[str], None]]:
    """Yield a function that shows progress: as a spinner on a terminal, otherwise as lines."""
    console = new_console(stderr=True)
    if not console.is_terminal:
        yield lambda text: echo(text, err=True)
        return
    with console.status("") as spinner:
        yield lambda text: spinner.update(escape(text))


def _print_report(report: DrillReport) -> None:
    verdict = "passed" if report.ok else "failed"
    echo(f"{click.style(verdict, fg=COLORS[verdict])}: {verdict_basis(report)}")
    echo(f"The fault: {report.description}, for {report.duration_s:.0f} s\n")
    for line in failure_lines(report):
        echo(line)
    rows = Table(("measurement", "result"))
    for name, value in measurement_rows(report):
        rows.add_row(escape(name), escape(value))
    render.console.print(rows)
    echo()


def _choose_kind(given: str | None, *, live: bool) -> str:
    """Return the kind of drill to run, or raise `click.UsageError`."""
    possible = LIVE_KINDS if live else LOCAL_KINDS
    if given and given not in possible:
        mode = "with --live" if live else "without --live"
        raise click.UsageError(f"{mode}, --kind is one of {', '.join(possible)}")
    return given or possible[0]
