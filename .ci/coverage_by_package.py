"""Prints the share of the lines and branches that the tests cover, for each package of gslb/.

`make coverage` passes it the output of `coverage json`.
"""

import json
import sys
from collections import Counter, defaultdict
from pathlib import PurePath

import click

# These get a row of their own, and also count for the package that contains them.
PARTS = ("balancer/proxy", "control/rollout")


def share(covered: int, total: int) -> str:
    """Format a cell of the table."""
    return f"{covered / total:.1%} of {total:,}" if total else "none"


def main() -> None:
    """Read the report from standard input, and print the table."""
    totals = defaultdict[str, Counter[str]](Counter)
    for name, file in json.load(sys.stdin)["files"].items():
        path = PurePath(name).relative_to("gslb")
        counts = {key: value for key, value in file["summary"].items() if isinstance(value, int)}
        packages = path.parent.parts[:1]
        for row in (*packages, *filter(path.is_relative_to, PARTS), "total"):
            totals[row].update(counts)

    click.echo(f"{'package':16} {'lines':>18} {'branches':>18}")
    for row in sorted(totals, key=lambda row: (row == "total", row)):
        lines = share(totals[row]["covered_lines"], totals[row]["num_statements"])
        branches = share(totals[row]["covered_branches"], totals[row]["num_branches"])
        click.echo(f"{row:16} {lines:>18} {branches:>18}")


if __name__ == "__main__":
    main()
