"""What clients saw of the loss of a region: how soon they were served again, and the table of it."""

import itertools
import json
import math
import statistics
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import asdict, dataclass

LOSSES = {
    "killed": "the balancer is killed",
    "dark": "the region's network is gone",
    "503": "the application answers 503",
    "edge": "an edge's network is gone",
}
TITLES = {
    "python": "Python",
    "go": "Go",
    "java": "Java",
    "chromium": "Chromium",
    "firefox": "Firefox",
}
REPEATS_WITHIN = 0.2


@dataclass(frozen=True, slots=True)
class Visit:
    """A request, which ended at this time; `region`: the one that served it, "" if it failed."""

    kind: str
    client: str
    region: str
    at: float


@dataclass(frozen=True, slots=True)
class Cell:
    """The clients of one kind. For each: the seconds until it was served again, and its failed requests.

    The seconds are infinite if it was not served again while it was watched.
    """

    again_s: Sequence[float]
    failed: Sequence[int]

    @property
    def figures(self) -> dict[str, float]:
        """Those of the table; the failed requests are those of the average client."""
        failed = statistics.mean(self.failed)
        return {
            "median": statistics.median_low(self.again_s),
            "worst": max(self.again_s),
            "failed": failed,
        }

    def __str__(self) -> str:
        median, worst, failed = self.figures.values()
        return "never" if math.isinf(median) else f"{median:.0f}/{seconds(worst)} ({failed:.1f})"


@dataclass(frozen=True, slots=True)
class Row:
    """One product at one loss; `cells`: by the kind of client."""

    loss: str
    product: str
    cells: Mapping[str, Cell]


def seconds(value: float) -> str:
    return "never" if math.isinf(value) else f"{value:.0f}"


def cells(visits: Iterable[Visit], lost_at: float, survivor: str) -> dict[str, Cell]:
    """By kind. A client is served again from the request on after which the region `survivor` served all."""
    clients: dict[str, dict[str, list[Visit]]] = {}
    for visit in sorted(visits, key=lambda visit: visit.at):
        clients.setdefault(visit.kind, {}).setdefault(visit.client, []).append(visit)
    cell_by_kind = {}
    for kind, visits_by_client in clients.items():
        again_s = []
        failed = []
        for _, client_visits in sorted(visits_by_client.items()):
            after = [visit for visit in client_visits if lost_at < visit.at]
            served = list(
                itertools.takewhile(lambda visit: visit.region == survivor, reversed(after))
            )
            again_s.append(round(served[-1].at - lost_at, 2) if served else math.inf)
            failed.append(sum(not visit.region for visit in after))
        cell_by_kind[kind] = Cell(again_s, failed)
    return cell_by_kind


def table(lines: Sequence[Sequence[str]]) -> str:
    """Markdown that can be read in a terminal, too; the first line is the heading."""
    widths = [max(map(len, column)) for column in zip(*lines, strict=True)]
    text = ["| " + " | ".join(map(str.ljust, line, widths, strict=False)) + " |" for line in lines]
    return "\n".join(
        [text[0], "|" + "|".join("-" * (width + 2) for width in widths) + "|", *text[1:]]
    )


def as_markdown(rows: Sequence[Row], kinds: Sequence[str]) -> str:
    """A line for each loss and product, a column for each kind of client."""
    lines = [("", *(TITLES.get(kind, kind) for kind in kinds))]
    for loss, group in itertools.groupby(rows, lambda row: row.loss):
        lines.append((f"**{LOSSES[loss]}**", *[""] * len(kinds)))
        lines += [(row.product, *(str(row.cells[kind]) for kind in kinds)) for row in group]
    return table(lines)


def as_json(rows: Sequence[Row]) -> str:
    """Every figure; null stands for never."""
    return json.dumps([asdict(row) for row in rows]).replace("Infinity", "null")


def from_json(text: str) -> list[Row]:
    def cell(again_s: list[float | None], failed: list[int]) -> Cell:
        return Cell([math.inf if delay_s is None else delay_s for delay_s in again_s], failed)

    return [
        Row(**row | {"cells": {kind: cell(**fields) for kind, fields in row["cells"].items()}})
        for row in json.loads(text)
    ]


def pairs(first: Sequence[Row], second: Sequence[Row]) -> Iterator[tuple[str, float, float]]:
    """Each figure that both runs have, with its name."""
    before = {
        (row.loss, row.product, kind): cell for row in first for kind, cell in row.cells.items()
    }
    for row in second:
        for kind, cell in row.cells.items():
            if earlier := before.get((row.loss, row.product, kind)):
                for name, value in cell.figures.items():
                    yield f"{row.loss}, {row.product}, {kind}, {name}", earlier.figures[name], value


def comparison(first: Sequence[Row], second: Sequence[Row]) -> str:
    """How many figures repeat within a fifth of the larger one, and those that don't."""
    both = list(pairs(first, second))
    unequal = [
        (name, a, b) for name, a, b in both if not math.isclose(a, b, rel_tol=REPEATS_WITHIN)
    ]
    lines = [f"  {name}: {a:.1f}, then {b:.1f}" for name, a, b in unequal]
    return "\n".join(
        [
            f"{len(both) - len(lines)} of {len(both)} figures repeat within {REPEATS_WITHIN:.0%}",
            *lines,
        ]
    )
