"""Writes the results of a run into docs/concepts/performance.md, with a chart, and their means into the README."""

import os
import platform
import re
import statistics
import subprocess
import textwrap
import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from pathlib import Path

from tests.lab.bench.breadth import summary as breadth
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
WORST_ROWS = 10
# The chart, in pixels
WIDTH = 720
BARS_LEFT = 90
BAR_WIDTH_MAX = 420
LINE = 20


def describe_machine(programs: Iterable[str]) -> str:
    versions = [f"Python {platform.python_version()}"]
    for name in programs:
        done = subprocess.run(VERSION_COMMANDS[name], capture_output=True, text=True, check=False)
        version = re.search(r"\d+\.\d+\.\d+", done.stdout + done.stderr)
        versions.append(f"{name} {version[0]}" if version else name)
    load = os.getloadavg()[1]
    return f"{os.cpu_count()} cores (load average {load:.1f}) with {', '.join(versions)}"


def write(
    root: Path, results: Mapping[str, Sequence[Row]], describe: Callable[[Sequence[str]], str]
) -> None:
    """Replaces the results of these groups in the checkout at `root`. `describe` is like `describe_machine`."""

    def replace(start: str, rows: Sequence[Row], *paragraphs: str) -> None:
        peers = [name for name in VERSION_COMMANDS if any(name in row.figures for row in rows)]
        when = f"Measured on {time.strftime('%Y-%m-%d')}, on {describe(peers)}."
        opening = _wrap(f"{when} {_legend(rows[0])}" if rows[0].samples else when)
        _replace_results(root / "docs/concepts/performance.md", start, opening, *paragraphs)

    if "cpu" in results:
        (root / "docs/concepts/performance.svg").write_text(chart(results["cpu"]))
        replace("written", [*results["cpu"], *results["dns"]], *_main_results(results))
    for group, (name, write_section) in SECTIONS.items():
        if group in results:
            replace(f"{name} written", results[group], write_section(results[group]))
    if "breadth" in results:
        _replace_results(
            root / "README.md", "means written", _breadth_sentences(results["breadth"])
        )


def _main_results(results: Mapping[str, Sequence[Row]]) -> list[str]:
    edge, region = results["footprint"]
    return [
        "![The CPU time of a request, as in the table below](performance.svg)",
        _table("CPU time of a request", [*results["cpu"], *results["memory"]], PROXIES),
        _table("CPU time of a DNS answer", results["dns"], NAME_SERVERS),
        _wrap(
            f"With the sample configuration, {edge.what} uses {edge.figure('gslb')} of memory, and "
            f"{region.what} {region.figure('gslb')}."
        ),
    ]


def _latency_table(rows: Sequence[Row]) -> str:
    return _table("latency of a request", rows, PROXIES[:2])


def _idle_table(rows: Sequence[Row]) -> str:
    lines = [["share of a core", *(row.what for row in rows)], ["---"] + ["---:"] * len(rows)]
    lines += [[name, *(row.figure(name) for row in rows)] for name in ("gslb", "HAProxy")]
    return _markdown(lines)


def _breadth_tables(rows: Sequence[Row]) -> str:
    """The means, and the worst rows."""
    rows = breadth.with_peers(rows)
    means = breadth.means(rows)
    lines = [
        ["gslb's CPU time, as a multiple of that of", *means],
        ["---"] + ["---:"] * len(means),
        ["geometric mean", *(f"{mean:.2g}" for mean, _ in means.values())],
        ["kinds of work", *(str(count) for _, count in means.values())],
    ]
    high = sum(breadth.to_cheapest(row) > breadth.HIGH_RATIO for row in rows)
    sentence = f"Kinds of work that cost over {breadth.HIGH_RATIO} times the cheapest peer: {high}."
    names = "gslb", *breadth.PEERS
    worst = [["the worst", *names, "gslb / cheapest"], ["---"] + ["---:"] * (len(names) + 1)]
    worst += [
        [row.what, *_medians(row, names), f"{breadth.to_cheapest(row):.1f}"]
        for row in rows[:WORST_ROWS]
    ]
    return "\n\n".join([_markdown(lines), sentence, _markdown(worst)])


def _breadth_sentences(rows: Sequence[Row]) -> str:
    """The mean for each proxy, with the number of rows that this one has."""
    rows = breadth.with_peers(rows)
    means = breadth.means(rows)
    each = [
        f"{means[peer][0]:.2g} times that of {peer} over {means[peer][1]}"
        for peer in PROXIES[1:]
        if peer in means
    ]
    return _wrap(
        "Each peer can do only some of "
        "[the benchmark's kinds of work](docs/concepts/performance.md#many-kinds-of-work). As a "
        f"geometric mean, gslb's CPU time is {each[0]} kinds, {', and '.join(each[1:])}. The worst "
        f"kind costs {breadth.to_cheapest(rows[0]):.1f} times as much as with the cheapest peer."
    )


def _counts_table(rows: Sequence[Row]) -> str:
    lines = [
        ["Python's work for a request", "calls", "bytecode instructions"],
        ["---", "---:", "---:"],
    ]
    for calls, instructions in zip(rows[::2], rows[1::2], strict=True):
        counts = calls.figures["gslb"], round(instructions.figures["gslb"], -1)
        lines.append([calls.what, *(f"{count:,.0f}" for count in counts)])
    return _markdown(lines)


def _tracing_table(rows: Sequence[Row]) -> str:
    lines = [
        ["a request with", "CPU time of the worker", "of the whole node", "bytecode instructions"],
        ["---"] + ["---:"] * 3,
    ]
    for times, counts in zip(rows[::2], rows[1::2], strict=True):
        instructions = f"{round(counts.figures['gslb'], -1):,.0f}"
        lines.append([times.what, *_medians(times, ("gslb", "whole node")), instructions])
    return _markdown(lines)


def _commands_table(rows: Sequence[Row]) -> str:
    names = "gslb", "HAProxy"
    lines = [["CPU time", *names], ["---", "---:", "---:"]]
    return _markdown(lines + [[row.what, *_medians(row, names)] for row in rows])


def _medians(row: Row, names: Sequence[str]) -> list[str]:
    """Without their ranges, and empty for a program that has no such feature."""
    return [row.median(name) if name in row.figures else "" for name in names]


# The groups that can be published alone: the name in their mark on the page, and what follows it.
SECTIONS = {
    "breadth": ("breadth", _breadth_tables),
    "instructions": ("counts", _counts_table),
    "tracing": ("tracing costs", _tracing_table),
    "commands": ("commands", _commands_table),
    "latency": ("latencies", _latency_table),
    "idle": ("idle costs", _idle_table),
}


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
    return f"Times are medians of {len(row.samples['gslb'])} interleaved runs."


def _replace_results(path: Path, mark: str, *paragraphs: str) -> None:
    start = f"<!-- {mark} by make bench -->"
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
