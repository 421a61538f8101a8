"""``gslb servers --since``: what each server did in a time range."""

import contextlib
import time
from collections.abc import Sequence
from itertools import groupby
from pathlib import Path

from gslb.admin.access_file import AdminUrl
from gslb.cli import render
from gslb.cli.answers import EXIT_FAILURE, EXIT_OK, is_local, request_any, show
from gslb.cli.cluster import node_urls, region_urls
from gslb.cli.history import DAY_S, TIMEOUT_S, format_time
from gslb.cli.terminal import Table, escape
from gslb.common.text import counted
from gslb.control.traffic.history.models import (
    AGE_MAX_S,
    INTERVAL_S,
    RegionSeries,
    ServerMetrics,
    ServerSample,
)
from gslb.errors import GslbError

FIGURES = ("health", "requests", "failed", "active", "cpu", "memory", "mean")


def history_urls(directory: Path, node: str | None, region: str | None) -> list[AdminUrl]:
    """Return the nodes to ask. A region on this host is preferred, because it needs no Redis."""
    if region:
        with contextlib.suppress(GslbError):  # as on a workstation
            urls = region_urls(directory, node, region).values()
            if local := [url for url in urls if is_local(url)]:
                return local
    return sorted(node_urls(directory, node).values(), key=lambda url: not is_local(url))


def show_history(
    urls: Sequence[AdminUrl],
    from_s: float,
    to_s: float | None,
    *,
    as_json: bool,
    **filters: str | None,
) -> int:
    """Print the history of the servers that match the filters, and return the exit code."""
    query = {name: value for name, value in filters.items() if value}
    # `gslb servers` prints pool/server, and `gslb drain` takes region/pool/server.
    if (server := query.get("server")) and "unix:" not in server:
        query.update(
            zip(("server", "pool", "region"), reversed(server.split("/", 2)), strict=False)
        )
    if to_s == from_s:
        to_s += INTERVAL_S  # "from 16:20 until 16:20" means that minute
    query["from"] = f"{from_s:.3f}"
    if to_s is not None:
        query["to"] = f"{to_s:.3f}"
    path = "/cluster/server-metrics"
    metrics = request_any(urls, path, ServerMetrics, timeout_s=TIMEOUT_S, **query)
    show(metrics, lambda _: _print(metrics, with_steps="server" in query), as_json=as_json)
    return EXIT_FAILURE if metrics.errors else EXIT_OK


def _print(metrics: ServerMetrics, *, with_steps: bool) -> None:
    console = render.console
    times = f"{format_time(metrics.from_unix_s)} to {format_time(metrics.to_unix_s)}"
    console.print(f"{times}, in steps of {counted(metrics.step_s // 60, 'minute')}")
    for pool, group in groupby(metrics.servers, lambda series: f"{series.region}/{series.pool}"):
        servers = list(group)
        console.print(f"[bold]{escape(pool)}[/]")
        console.print(_steps_table(servers[0]) if with_steps else _totals_table(servers, metrics))

    if metrics.from_unix_s + INTERVAL_S < time.time() - AGE_MAX_S:
        console.print(f"Samples are kept for at most {AGE_MAX_S // DAY_S} days.")
    if not metrics.servers and metrics.to_unix_s > time.time() - AGE_MAX_S:
        hint = "Check the id with `gslb servers`. " if with_steps else ""
        console.print(f"No samples match. {hint}An idle server has none.")
    if any(series.is_partial for series in metrics.servers):
        console.print("* Only the requests of some nodes; --server shows all.")
    if metrics.omitted:
        others = counted(metrics.omitted, "more server")
        console.print(f"{others} were less slow, and failed less; use --pool or --server.")
    for name, error in metrics.errors.items():
        console.print(f"[yellow]samples of {escape(name)} may be missing[/]: {escape(error)}")


def _totals_table(servers: Sequence[RegionSeries], metrics: ServerMetrics) -> Table:
    rows = render.table("server", *FIGURES, "slowest", indent="  ")
    for series in servers:
        name = f"{escape(series.server)}{'*' if series.is_partial else ''}"
        rows.add_row(name, *_figures(series.total), _slowest_step(series, metrics))
    return rows


def _steps_table(series: RegionSeries) -> Table:
    rows = render.table(escape(series.server), *FIGURES, indent="  ")
    for sample in series.samples:
        rows.add_row(format_time(sample.at_unix_s), *_figures(sample))
    return rows


def _slowest_step(series: RegionSeries, metrics: ServerMetrics) -> str:
    slowest = max(series.samples, key=lambda sample: sample.average_s or 0, default=series.total)
    if slowest.average_s is None:
        return ""
    start = format_time(slowest.at_unix_s)
    end = format_time(min(slowest.at_unix_s + metrics.step_s, metrics.to_unix_s))
    when = f"at {start}" if metrics.step_s == INTERVAL_S else f"from {start} to {end}"
    return f"{_duration(slowest.average_s)} {when}"


def _figures(sample: ServerSample) -> tuple[str, ...]:
    loads = sample.cpu_usage, sample.memory_usage
    return (
        render.state(sample.state),
        str(sample.requests),
        str(sample.failed_requests),
        str(sample.active_requests),
        *("" if share is None else f"{100 * share:.0f} %" for share in loads),
        "" if sample.average_s is None else _duration(sample.average_s),
    )


def _duration(seconds: float) -> str:
    return f"{seconds:.1f} s" if seconds >= 1 else f"{1000 * seconds:.0f} ms"
