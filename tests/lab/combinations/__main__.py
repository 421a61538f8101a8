"""Tests all pairs of settings with real nodes: `make -C tests/lab combinations`.

A row has a value for each setting in settings/, and few rows hold every pair of values. For each row, an edge and two
regions start with the defaults, are changed to the row, and get all kinds of request (kinds.py). The invariants must
hold (invariants.py), and each setting must keep its promises. Exits with 1 if a row fails.
"""

import argparse
import multiprocessing
import os
import sys
import tempfile
import time
from functools import partial

from gslb.cli.options import exit_on_signals
from tests.lab.combinations.rows import all_rows, described, parsed, share_of, shrink
from tests.lab.combinations.run import Failure, run
from tests.lab.combinations.setting import Row
from tests.lab.combinations.settings import SETTINGS
from tests.support.clusters.fork_server import shared_server

COMMAND = ".venv/bin/python -m tests.lab.combinations"
DETAILS_MAX = 3  # lines for each failed check


def _options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument(
        "rows",
        nargs="*",
        metavar="ROW",
        help="only these rows: a number, or settings such as tls=yes,drain=region",
    )
    parser.add_argument("--share", action="store_true", help="only a few rows, always the same")
    parser.add_argument(
        "--jobs", type=int, default=min(8, 2 * len(os.sched_getaffinity(0))), help="rows at once"
    )
    parser.add_argument(
        "--no-shrink", action="store_true", help="don't look for the settings that cause a failure"
    )
    return parser.parse_args()


def _chosen(options: argparse.Namespace) -> dict[str, Row]:
    rows = {str(number): row for number, row in enumerate(all_rows())}
    print(f"{len(SETTINGS)} settings in {len(rows)} rows")
    names = options.rows or list(rows)
    if options.share:
        names = [str(number) for number in share_of(len(rows))]
    try:
        return {name: rows.get(name) or parsed(name) for name in names}
    except ValueError as error:
        sys.exit(str(error))


def _report(name: str, row: Row, failures: list[Failure]) -> None:
    print(f"row {name} FAILED: {described(row)}" if failures else f"row {name} passed", flush=True)
    for failure in failures:
        print(f"  {failure.check} ({len(failure.details)})")
        for line in failure.details[:DETAILS_MAX]:
            print(f"    {line}", flush=True)


def _print_cause(folder: str, row: Row, check: str) -> None:
    print(f"Looking for the settings that make this fail: {check}", flush=True)
    smallest = shrink(row, lambda smaller: check in {one.check for one in run(folder, smaller)})
    print(f"The smallest set is: {described(smallest)}")
    print(f"To replay it: {COMMAND} --no-shrink {described(smallest)}")


def main() -> int:
    """Run the rows, and return the exit status."""
    options = _options()
    rows = _chosen(options)
    began = time.monotonic()
    failed: list[tuple[Row, str]] = []
    context = multiprocessing.get_context("forkserver")
    context.set_forkserver_preload([run.__module__])  # or each process would import it
    with tempfile.TemporaryDirectory(prefix="gslb-") as folder, shared_server():
        # Leaving the block sends SIGTERM to the processes, which then kill their nodes.
        with context.Pool(min(options.jobs, len(rows))) as processes:
            results = processes.imap(partial(run, folder), rows.values())
            for (name, row), failures in zip(rows.items(), results, strict=True):
                _report(name, row, failures)
                failed += [(row, failure.check) for failure in failures[:1]]
        print(f"{len(failed)} of {len(rows)} rows failed, in {time.monotonic() - began:.0f} s")
        if failed and not options.no_shrink:
            _print_cause(folder, *failed[0])
    return int(bool(failed))


if __name__ == "__main__":
    with exit_on_signals():
        sys.exit(main())
