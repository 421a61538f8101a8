"""Writes the results of a whole run into docs/concepts/performance.md, with a chart."""

from __future__ import annotations

import os
import platform
import re
import statistics
import subprocess
import textwrap
import time
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path

from tests.lab.bench.comparison import Row
from tests.lab.bench.proxy.scenarios import SCENARIOS

PROXIES = ("gslb", "nginx", "HAProxy", "Caddy")
NAME_SERVERS = ("gslb", "gdnsd", "Knot")
VERSION_COMMANDS = {
    "nginx": ("nginx", "-v"),
    "HAProxy": ("haproxy", "-v"),
    "Caddy": ("caddy", "version"),
    "gdnsd": ("gdnsd",),
    "Knot": ("knotd", "--version"),
}
# The chart, in pixels
WIDTH = 720
BARS_LEFT = 90
BAR_WIDTH_MAX = 420
LINE = 20


def describe_machine(programs: Iterable[str] = VERSION_COMMANDS) -> str:
    versions = [f"Python {platform.python_version()}"]
    for name in programs:
        done = subprocess.run(VERSION_COMMANDS[name], capture_output=True, text=True, check=False)
        version = re.search(r"\d+\.\d+\.\d+", done.stdout + done.stderr)
        versions.append(f"{name} {version[0]}" if version else name)
    load = os.getloadavg()[1]
    return f"{os.cpu_count()} cores (load average {load:.1f}) with {', '.join(versions)}"


def write(root: Path, results: Mapping[str, Sequence[Row]], machine: str) -> None:
    """Replaces the results in the documents of the checkout at `root`."""
    date = time.strftime("%Y-%m-%d")
    cpu = results["cpu"]
    edge, region = results["footprint"]

    (root / "docs/concepts/performance.svg").write_text(chart(cpu))
    _replace_results(
        root / "docs/concepts/performance.md",
        _wrap(f"Measured on {date}, on {machine}. {_legend(cpu[0])}"),
        "![The CPU time of a request, as in the table below](performance.svg)",
        _table("CPU time of a request", [*cpu, *results["memory"]], PROXIES),
        _table("CPU time of a DNS answer", results["dns"], NAME_SERVERS),
        _counts_table(results["instructions"]),
        _wrap(
            f"With the sample configuration, {edge.what} uses {edge.figure('gslb')} of memory, and "
            f"{region.what} {region.figure('gslb')}."
        ),
    )
    write_latency(root, results["latency"], machine)
    write_idle(root, results["idle"], machine)


def write_latency(root: Path, rows: Sequence[Row], machine: str) -> None:
    rounds = len(rows[0].samples["gslb"])
    _replace_results(
        root / "docs/concepts/performance.md",
        _wrap(
            f"Measured on {time.strftime('%Y-%m-%d')}, on {machine}. "
            f"Times are medians of {rounds} runs, with their range."
        ),
        _table("latency of a request", rows, PROXIES[:2]),
        start="<!-- latencies written by make bench -->",
    )


def write_idle(root: Path, rows: Sequence[Row], machine: str) -> None:
    lines = [["share of a core", *(row.what for row in rows)], ["---"] + ["---:"] * len(rows)]
    lines += [[name, *(row.figure(name) for row in rows)] for name in ("gslb", "HAProxy")]
    _replace_results(
        root / "docs/concepts/performance.md",
        _wrap(f"Measured on {time.strftime('%Y-%m-%d')}, on {machine}."),
        _markdown(lines),
        start="<!-- idle costs written by make bench -->",
    )


def summary(results: Mapping[str, Sequence[Row]]) -> str:
    """The main results, which --publish also prints."""
    cpu = dict(zip(SCENARIOS, results["cpu"], strict=True))
    rows = [cpu["full-h1"], cpu["full-h2"], *results["memory"]]
    edge, region = results["footprint"]
    _, resolver_mix, _ = results["dns"]
    table = _table(f"CPU time of a request, {time.strftime('%Y-%m-%d')}", rows, PROXIES)
    text = _wrap(
        f"{_legend(rows[0])} A steered DNS answer takes {resolver_mix.figure('gslb')} with the "
        f"optional C module; {_listed(resolver_mix, NAME_SERVERS[1:])}. An edge uses "
        f"{edge.figure('gslb')} of memory (PSS), and {region.what} {region.figure('gslb')}."
    )
    return f"{table}\n\n{text}"


def _legend(row: Row) -> str:
    return f"Times are medians of {len(row.samples['gslb'])} interleaved runs, with their range."


def _replace_results(
    path: Path, *paragraphs: str, start: str = "<!-- written by make bench -->"
) -> None:
    end = "<!-- end of results -->"
    before, rest = path.read_text().split(start)
    _, after = rest.split(end, 1)
    path.write_text(before + "\n\n".join([start, *paragraphs, end]) + after)


def _wrap(text: str) -> str:
    return textwrap.fill(text, 120, break_on_hyphens=False)


def _listed(row: Row, names: Sequence[str]) -> str:
    return ", ".join(f"{name} {row.figure(name)}" for name in names)


def _table(title: str, rows: Sequence[Row], names: Sequence[str]) -> str:
    """A column for each name, and one for the ratio to the first peer."""
    peer = names[1]
    lines = [[title, *names, f"gslb / {peer}"], ["---"] + ["---:"] * (len(names) + 1)]
    lines += [[row.what, *map(row.figure, names), row.ratio(peer)] for row in rows]
    return _markdown(lines)


def _counts_table(rows: Sequence[Row]) -> str:
    lines = [
        ["Python's work for a request", "calls", "bytecode instructions"],
        ["---", "---:", "---:"],
    ]
    for calls, instructions in zip(rows[::2], rows[1::2], strict=True):
        counts = calls.figures["gslb"], round(instructions.figures["gslb"], -1)
        lines.append([calls.what, *(f"{count:,.0f}" for count in counts)])
    return _markdown(lines)


def _markdown(lines: Sequence[Sequence[str]]) -> str:
    return "\n".join(f"| {' | '.join(cells)} |" for cells in lines)


def chart(rows: Sequence[Row]) -> str:
    """An SVG with a group of bars for each row. All bars have one scale: multiples of nginx's time."""
    longest = max(statistics.median(row.ratios(name, "nginx")) for row in rows for name in PROXIES)
    y = 28
    title = "CPU time of a request, relative to nginx (shorter is better)"
    shapes = [f'<text x="16" y="{y}" font-size="16">{title}</text>']
    for row in rows:
        y += LINE + 12
        shapes.append(f'<text x="16" y="{y}" font-weight="bold">{row.what}</text>')
        for name in PROXIES:
            y += LINE
            ratio = statistics.median(row.ratios(name, "nginx"))
            width = round(BAR_WIDTH_MAX * ratio / longest)
            colour = "#2563eb" if name == "gslb" else "#a8b1bd"
            shapes += [
                f'<text x="16" y="{y}">{name}</text>',
                f'<rect x="{BARS_LEFT}" y="{y - 12}" width="{width}" height="15" fill="{colour}"/>',
                f'<text x="{BARS_LEFT + width + 6}" y="{y}">{ratio:.1f}: {row.figure(name)}</text>',
            ]
    opening = (
        f'<svg xmlns="http://www.w3.org/2000/svg" width="{WIDTH}" viewBox="0 0 {WIDTH} {y + LINE}" '
        'font-family="sans-serif" font-size="13" fill="#1f2328">'
    )
    background = '<rect width="100%" height="100%" rx="6" fill="#fff"/>'  # for dark pages
    return "\n".join([opening, background, *shapes, "</svg>\n"])
