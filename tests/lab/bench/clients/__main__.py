"""Measures how soon real clients are served again when a region is lost, with gslb and with gdnsd.

Run it with `make -C tests/lab clients`.

A cell such as `9/15 (6.2)` means: the median client was served again 9 s after the loss, the last one after 15 s, and
6.2 requests of each client failed. docs/concepts/measurements.md says more.
"""

import argparse
import os
import re
import subprocess
import sys
import textwrap
import time
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path

from gslb.cli.options import exit_on_signals
from tests.lab.bench.clients import report
from tests.lab.bench.clients.driver import products
from tests.lab.bench.clients.internet import KINDS, SERVERS, Plan, missing, say
from tests.lab.bench.clients.measure import measure
from tests.support.clusters.sandbox import ROOT
from tests.support.hosts.network import PATH
from tests.support.repo import failover_times

USUAL = "curl,python,go,java,chromium,firefox"
START = "<!-- measured -->"
END = "<!-- end -->"


def arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )

    def choice(name: str, choices: Iterable[str], text: str, default: str = "") -> None:
        def some(text: str) -> list[str]:
            if unknown := set(text.split(",")).difference(choices):
                raise argparse.ArgumentTypeError(
                    f"unknown: {', '.join(sorted(unknown))}; known: {', '.join(choices)}"
                )
            return text.split(",")

        text += f", comma-separated, of: {', '.join(choices)}"
        parser.add_argument(name, type=some, default=default or ",".join(choices), help=text)

    choice("--only", KINDS, "clients", USUAL)
    choice("--products", products(), "products")
    choice("--losses", report.LOSSES, "losses")
    parser.add_argument(
        "--ttl", type=int, default=10, help="of all answers, in seconds (%(default)s)"
    )
    parser.add_argument("--clients", type=int, default=12, help="for each cell (%(default)s)")
    parser.add_argument(
        "--limit", type=float, default=5.0, help="seconds after which a client gives up a request"
    )
    parser.add_argument(
        "--patience", type=float, help="seconds after the loss for which clients are watched"
    )
    parser.add_argument(
        "--save", type=Path, metavar="FILE", help="write every figure to this file, as JSON"
    )
    parser.add_argument(
        "--compare",
        type=Path,
        metavar="FILE",
        help="say which figures differ from those saved here",
    )
    parser.add_argument(
        "--docs", action="store_true", help="write the table into docs/ and the README"
    )
    return parser.parse_args()


def installed(wanted: Sequence[str], commands: Mapping[str, Sequence[str]]) -> list[str]:
    """Those whose program is there."""
    absent = [name for name in wanted if missing(commands[name][:1])]
    if absent:
        say(f"not installed, so left out: {', '.join(absent)}")
    return [name for name in wanted if name not in absent]


def versions(commands: Iterable[Sequence[str]]) -> str:
    """`curl 7.88.1, go 1.19.8`"""
    labels = {}
    for command in commands:
        done = subprocess.run(
            command, capture_output=True, text=True, check=False, env=os.environ | {"PATH": PATH}
        )
        number = re.search(r"\d+\.\d+(\.\d+)?", done.stdout + done.stderr)
        labels[f"{Path(command[0]).name} {number[0] if number else '?'}"] = None
    return ", ".join(labels)


def publish(table: str, facts: str, document: Path | None) -> None:
    """Prints both, and writes them between the marks in the document."""
    text = f"{table}\n\n" + textwrap.fill(f"Measured on {time.strftime('%Y-%m-%d')}: {facts}", 120)
    sys.stdout.write(text + "\n")
    if document:
        before, _, rest = document.read_text().partition(START)
        document.write_text(f"{before}{START}\n{text}\n{END}{rest.partition(END)[2]}")


def compare_products(args: argparse.Namespace, kinds: Sequence[str]) -> int:
    earlier = report.from_json(args.compare.read_text()) if args.compare else None
    commands = {name: product.version for name, product in products().items()}
    chosen = {name: products()[name] for name in installed(args.products, commands)}
    plan = Plan(kinds, args.clients, args.limit, patience_s=args.patience or args.ttl + 140.0)
    rows: list[report.Row] = []
    for loss in args.losses:
        rows += measure(plan, chosen, loss, args.ttl)
        if args.save:
            args.save.write_text(report.as_json(rows))
    programs = [
        *(commands[name] for name in chosen),
        ("nginx", "-v"),
        ("unbound", "-V"),
        *map(KINDS.get, kinds),
    ]
    facts = f"{plan.clients} clients for each cell, a TTL of {args.ttl} s. {versions(programs)}."
    publish(
        report.as_markdown(rows, kinds),
        facts,
        ROOT / "docs/concepts/measurements.md" if args.docs else None,
    )
    if args.docs:
        failover_times.write_copies()
    if earlier:
        sys.stdout.write(report.comparison(earlier, rows) + "\n")
    return 0


def main() -> int:
    """Runs, prints, and returns the exit code."""
    args = arguments()
    started = time.monotonic()
    if os.geteuid() != 0 or missing(SERVERS):
        sys.exit(
            f"this needs root, for network namespaces, and {', '.join(SERVERS)}: run `sudo make -C tests/lab clients`"
        )
    code = compare_products(args, installed(args.only, KINDS))
    say(f"took {time.monotonic() - started:.0f} s")
    return code


if __name__ == "__main__":
    with exit_on_signals():
        sys.exit(main())
