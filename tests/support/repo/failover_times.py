"""Copies the clients' failover times from docs/concepts/measurements.md to the README and a chart.

`make -C tests/lab clients` with `--docs` does this after it has measured them. To do it by hand, run
`python -m tests.support.repo.failover_times`.
"""

import math
import re
from pathlib import Path
from typing import NamedTuple

ROOT = Path(__file__).resolve().parents[3]
SOURCE = ROOT / "docs/concepts/measurements.md"

KILLED = "the balancer is killed"
SILENT = "the region's network is gone"
ERRORS = "the application answers 503"
PROXIES = "gslb, edges as proxies"
README_COLUMNS = ("gslb", PROXIES, "gdnsd and nginx")
README_ROWS = (
    ("The region's load balancer crashes", KILLED, ("curl",)),
    ("The region's load balancer crashes", KILLED, ("Chromium",)),
    ("The application answers 503", ERRORS, ("Chromium", "Go", "Java")),
    ("The region falls silent", SILENT, ("Chromium",)),
    ("The region falls silent", SILENT, ("Go", "Java")),
)

# The chart, in pixels
BARS_LEFT = 190
BAR_WIDTH_MAX = 340
LINE = 32
BLUE, GREY = "#2563eb", "#a8b1bd"


class Times(NamedTuple):
    """When clients were served again. Infinite if they weren't while the lab watched."""

    median_s: float
    slowest_s: float


Table = dict[tuple[str, str], dict[str, Times]]  # by the loss and the product, then by the client


def read_table() -> Table:
    text = SOURCE.read_text().split("<!-- measured -->")[1].split("<!-- end -->")[0]
    (_, *clients), _, *rows = (
        [cell.strip() for cell in line.split("|")]
        for line in re.findall(r"^\|(.*)\|$", text, re.MULTILINE)
    )
    table: Table = {}
    loss = ""
    for title, *cells in rows:
        if any(cells):
            table[loss, title] = dict(zip(clients, map(_times, cells), strict=True))
        else:
            loss = title.strip("*")
    return table


def _times(cell: str) -> Times:
    """Read `6/14 (1.8)`, `38/never (9.9)` or `never`."""
    figures = cell.split(maxsplit=1)[0].replace("never", "inf").split("/")
    return Times(float(figures[0]), float(figures[-1]))


def _seconds(time_s: float) -> str:
    return "no recovery" if math.isinf(time_s) else f"{time_s:g} s"


def readme_table(table: Table) -> str:
    """The medians. A row with several clients has that of the slowest kind."""
    lines = [
        ["what happens", "client", *README_COLUMNS],
        ["---", "---", *["---:"] * len(README_COLUMNS)],
    ]
    for title, loss, clients in README_ROWS:
        medians_s = (
            max(table[loss, product][client].median_s for client in clients)
            for product in README_COLUMNS
        )
        lines.append([title, ", ".join(clients), *map(_seconds, medians_s)])
    return "".join(f"| {' | '.join(cells)} |\n" for cells in lines)


def chart(table: Table) -> str:
    """An SVG with a bar for each client. Those of clients that didn't recover have the full width."""
    through_edges = Times(*map(max, zip(*table[SILENT, PROXIES].values(), strict=True)))
    bars = table[SILENT, "gslb"] | {"all, edges as proxies": through_edges}
    limit_s = 1.2 * max(one for times in bars.values() for one in times if math.isfinite(one))
    title = "Time until clients are served again, after a region has lost its network"
    y = 36
    shapes = [f'<text x="24" y="{y}" font-size="16" font-weight="bold">{title}</text>']
    for client, times in bars.items():
        y += LINE
        median, slowest = (round(BAR_WIDTH_MAX * min(1, one / limit_s)) for one in times)
        label = _seconds(times.median_s)
        if math.isfinite(times.median_s):
            label += f"; slowest: {_seconds(times.slowest_s)}"
        shapes += [
            f'<text x="24" y="{y}">{client}</text>',
            f'<rect x="{BARS_LEFT}" y="{y - 15}" width="{slowest}" height="20" fill="{GREY}"/>',
            f'<rect x="{BARS_LEFT}" y="{y - 15}" width="{median}" height="20" fill="{BLUE}"/>',
            f'<text x="{BARS_LEFT + slowest + 8}" y="{y}">{label}</text>',
        ]
    y += LINE + 4
    for x, colour, name in ((BARS_LEFT, BLUE, "median"), (BARS_LEFT + 90, GREY, "slowest")):
        shapes += [
            f'<rect x="{x}" y="{y - 12}" width="14" height="14" fill="{colour}"/>',
            f'<text x="{x + 20}" y="{y}">{name}</text>',
        ]
    opening = (
        f'<svg xmlns="http://www.w3.org/2000/svg" width="740" viewBox="0 0 740 {y + 22}" '
        'role="img" font-family="sans-serif" font-size="13" fill="#1f2328">'
    )
    background = '<rect width="100%" height="100%" rx="12" fill="#fff"/>'  # for dark pages
    return "\n".join([opening, f"<title>{title}</title>", background, *shapes, "</svg>\n"])


def copies() -> dict[Path, str]:
    """The text that each file must have."""
    table = read_table()
    readme = ROOT / "README.md"
    start, end = "<!-- copied by tests/support/repo/failover_times.py -->\n\n", "\n<!-- end -->"
    before, rest = readme.read_text().split(start)
    _, after = rest.split(end, 1)
    return {
        readme: before + start + readme_table(table) + end + after,
        ROOT / "docs/pictures/failover.svg": chart(table),
    }


def write_copies() -> None:
    for file, text in copies().items():
        file.write_text(text)


if __name__ == "__main__":
    write_copies()
