"""The results of the comparison: medians of several runs, their table, and whether gslb passes."""

from __future__ import annotations

import json
import statistics
from collections import Counter
from dataclasses import dataclass

from tests.lab.bench.failures.situation import Result, Situation

RATIO_MAX = 1.1  # to the better of the two others
HEAD = (
    "situation",
    "",
    "requests",
    "failures",
    "worst client",
    "slowest",
    "steady after",
    "shares",
    "",
)
# What a figure may differ in any case. POSTs in flight at a dead server are lost with any balancer: they don't count.
SLACK = {
    "get_failures": 0.5,
    "posts_lost_late": 0.5,
    "unserved": 0.1,
    "slowest_ms": 50,
    "steady_s": 0.1,
    "misplaced": 0.03,
}


@dataclass(frozen=True, slots=True)
class Row:
    """The runs of one situation before one balancer; none if it lacks the feature."""

    situation: Situation
    balancer: str
    runs: tuple[Result, ...]

    def median(self, figure: str) -> float:
        return statistics.median(getattr(run, figure) for run in self.runs)

    def failures(self) -> str:
        """The median, and the most where that is another number."""
        middle = self.median("failures")
        maximum = max(run.failures for run in self.runs)
        return f"{middle:,.0f}" + (f" (max {maximum:,})" if maximum != middle else "")

    def shares(self) -> str:
        """Of each server; if there are many, of all servers of each weight."""
        weights = self.situation.weights
        shares = [
            statistics.median(run.shares[at] for run in self.runs) for at in range(len(weights))
        ]
        if len(weights) > 5:
            groups: Counter[int] = Counter()
            for weight, share in zip(weights, shares, strict=True):
                groups[weight] += share
            idle = sum(not share for share in shares)
            listed = " : ".join(
                f"{100 * groups[weight] / sum(shares):.0f}"
                for weight in sorted(groups, reverse=True)
            )
            return f"{listed} %" + (f", {idle} servers got nothing" if idle else "")
        return " : ".join(f"{100 * share:.0f}" for share in shares) + " %"

    def worst_client(self) -> str:
        """How many of its requests failed; if all servers are full, its responses to those of the best client."""
        if self.situation.max_connections:
            return f"{100 * (1 - self.median('unserved')):.0f} % of the best"
        return f"{self.median('worst_client'):,.0f}"

    def cells(self) -> tuple[str, ...]:
        if not self.runs:
            return (self.situation.name, self.balancer, *["–"] * 6)
        return (
            self.situation.name,
            self.balancer,
            f"{self.median('requests'):,.0f}",
            self.failures(),
            self.worst_client(),
            f"{self.median('slowest_ms'):,.0f} ms",
            f"{self.median('steady_s'):.1f} s",
            self.shares(),
        )


def worse(rows: list[Row]) -> list[str]:
    """The figures of gslb, the first row, that are worse than the better one of the others."""
    ours = rows[0]
    others = [row for row in rows[1:] if row.runs]
    if not others:
        return []
    best = {figure: min(row.median(figure) for row in others) for figure in SLACK}
    return [
        figure
        for figure, best_value in best.items()
        if ours.median(figure) > max(best_value * RATIO_MAX, best_value + SLACK[figure])
    ]


def as_markdown(groups: list[list[Row]]) -> str:
    """A table for a terminal and for docs/concepts/performance.md."""
    lines = [HEAD]
    for rows in groups:
        verdict = worse(rows) if rows[0].balancer == "gslb" else []
        for row in rows:
            first = row is rows[0]
            lines.append(
                (*row.cells(), f"worse: {', '.join(verdict)}" if first and verdict else "")
            )
    if not any(line[-1] for line in lines):
        lines = [line[:-1] for line in lines]
    widths = [max(map(len, column)) for column in zip(*lines, strict=True)]
    text = ["| " + " | ".join(map(str.ljust, line, widths)) + " |" for line in lines]
    return "\n".join(
        [text[0], "|" + "|".join("-" * (width + 2) for width in widths) + "|", *text[1:]]
    )


def as_json(groups: list[list[Row]]) -> str:
    """Every run."""
    return json.dumps(
        [
            {
                "situation": row.situation.name,
                "balancer": row.balancer,
                "runs": [run.as_dict() for run in row.runs],
            }
            for rows in groups
            for row in rows
        ],
        indent=1,
    )
