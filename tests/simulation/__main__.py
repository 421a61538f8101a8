"""Runs whole clusters on a virtual clock through random faults: `make simulate`.

A scenario that violates an invariant is shrunk and printed, and the exit code is 1.
See tests/simulation/README.md.
"""

import argparse
import random
import sys

from tests.simulation.launcher import load_simulator, run_forked


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--minutes", type=float, help="start random scenarios for this long")
    parser.add_argument("--seed", type=int, help="replay this seed; with --minutes, begin with it")
    parser.add_argument("--scenario", action="append", metavar="JSON", help="play this scenario")
    parser.add_argument(
        "--load",
        nargs="*",
        metavar="NAME",
        help="play load scenarios by name, SEED or KIND:SEED (see the README); or all named",
    )
    parser.add_argument(
        "--recovery", nargs="+", type=int, metavar="SEED", help="compare the default with `off`"
    )
    parser.add_argument(
        "--mistake", nargs="+", type=int, metavar="SEED", help="apply a wrong or a harmless change"
    )
    parser.add_argument(
        "--disturbance",
        nargs="+",
        metavar="NAME",
        help="play a SEED, a situation, situation:SEED or FAULT:SECONDS[:OPTION]... (see the README)",
    )
    parser.add_argument(
        "--situations",
        nargs="*",
        metavar="PATTERN",
        help="play rows of the table of situations, or all, and update their page",
    )
    parser.add_argument(
        "--control", action="store_true", help="play those rows as if gslb did nothing"
    )
    parser.add_argument(
        "--drill", nargs="+", type=int, metavar="SEED", help="drill an untidy but healthy cluster"
    )
    parser.add_argument(
        "--spillover", choices=("off", "outage", "always"), help="replace a load's own setting"
    )
    parser.add_argument("--table", action="store_true", help="print a load's requests over time")
    parser.add_argument("--log", action="store_true", help="print the logs of all nodes")
    parser.add_argument("--no-shrink", action="store_true", help="only report failed scenarios")
    parser.add_argument("--json", action="store_true", help="print a JSON object for each run")
    parser.add_argument("--record", action="store_true", help="add a folder to tests/recordings")
    options = parser.parse_args()
    if options.control and options.situations is None:
        parser.error("--control needs --situations")
    return options


def main() -> int:
    options = parse_arguments()
    if options.seed is None:  # before the sources of randomness are replaced
        options.seed = random.SystemRandom().randrange(10**9)
        options.minutes = options.minutes or 1
    load_simulator()
    # These import gslb, so only now.
    from tests.simulation.drills import sweep
    from tests.simulation.recorder import write_recording
    from tests.simulation.search import search
    from tests.simulation.situations_page import play_table

    if options.record:
        run_forked(write_recording)
        return 0
    if options.situations is not None:
        return play_table(options)
    return sweep(options.drill) if options.drill else search(options)


if __name__ == "__main__":
    sys.exit(main())
