"""Looks for documented settings that defeat each other: `make -C tests/lab combinations`.

    python -m tests.lab.combinations [--seed N] [--only JSON [--despite-check]]

Every pair of the values in settings.py is either refused by `gslb check`, with file, line and remedy, or works with
real nodes: the regions are up, and requests are served directly, through the front door, and while a region drains.
Each feature also keeps its promise (promises.py). Exits with 1 if a combination does neither.
"""

from __future__ import annotations

import argparse
import json
import re
import sys
import tempfile
from collections import Counter
from pathlib import Path

from gslb.cli.options import exit_on_signals
from gslb.errors import ConfigError
from gslb.tools.demo import clients
from tests.lab.combinations.generator import generate, problems_of
from tests.lab.combinations.settings import Combination, Files, Site, described, is_knowable
from tests.lab.combinations.trial import Trial

NAMES = re.compile(r"\S*(127\.0\.|example\.com|\beu\b|\bus\b)\S*")  # in which equal refusals differ


def main() -> int:
    """Try the pairs of settings, and return the exit status."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument(
        "--seed",
        type=int,
        default=0,
        help="another seed puts the same pairs into other combinations",
    )
    parser.add_argument(
        "--only", type=json.loads, metavar="JSON", help="one combination, as a failure prints it"
    )
    parser.add_argument(
        "--despite-check", action="store_true", help="start that one even if it is refused"
    )
    options = parser.parse_args()
    clients.TIMEOUT_S = 5.0  # the machine may be busy
    refusals = Counter[str]()
    started = 0
    failed = 0
    with tempfile.TemporaryDirectory() as folder:
        site = Site(Path(folder))

        def is_accepted(combination: Combination) -> bool:
            problems = problems_of(Files(site, combination), Path(folder, "checked"))
            for problem in problems:
                assert problem.file and problem.line and problem.remedy, problem
            refusals.update({NAMES.sub("…", problem.message) for problem in problems})
            return not problems

        if options.only is None:
            combinations = generate(
                lambda combination: is_knowable(combination) and is_accepted(combination),
                options.seed,
            )
        else:
            combinations = (
                [options.only] if is_accepted(options.only) or options.despite_check else []
            )
        for combination in combinations:
            started += 1
            try:
                Trial(Files(site, combination)).run()
            except (AssertionError, ConfigError) as error:
                failed += 1
                print(f"FAILED {error}\n    --only '{described(combination)}'", flush=True)
    for message, count in refusals.most_common():
        print(f"{count:5} refused: {message}")
    print(f"{failed} of {started} combinations that were started don't work")
    return int(failed > 0)


if __name__ == "__main__":
    with exit_on_signals():
        sys.exit(main())
