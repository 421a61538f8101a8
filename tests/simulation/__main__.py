"""Runs whole clusters on a virtual clock through random faults: `make simulate`.

A scenario that violates an invariant is shrunk and printed, and the exit code is 1.
See docs/simulation.md.
"""

from __future__ import annotations

import argparse
import itertools
import json
import random
import sys
import time
from collections.abc import Iterator
from dataclasses import asdict
from functools import partial

from tests.simulation.invariants import Violation, violations
from tests.simulation.launcher import SimulationCrashed, load_simulator, run_forked
from tests.simulation.scenario import Scenario, generate
from tests.simulation.trace import Trace

real_clock = time.perf_counter  # the simulation doesn't replace this one


def run(scenario: Scenario) -> Trace:
    """Play a scenario in a child process."""
    from tests.simulation.simulation import simulate  # only after `load_simulator`

    try:
        return run_forked(partial(simulate, scenario))
    except SimulationCrashed:
        sys.exit(f"the simulation has crashed: {scenario.to_json()}")


def shrink(scenario: Scenario, invariant: str) -> Scenario:
    """Return a scenario that still violates this invariant, and can't be simplified further."""
    for simpler in scenario.simplifications():
        if any(violation.invariant == invariant for violation in violations(simpler, run(simpler))):
            return shrink(simpler, invariant)
    return scenario


def scenarios(options: argparse.Namespace) -> Iterator[Scenario]:
    if options.scenario:
        return map(Scenario.from_json, options.scenario)
    if options.seed is not None and options.minutes is None:
        return iter([generate(options.seed)])
    first_seed = random.SystemRandom().randrange(10**9) if options.seed is None else options.seed
    deadline = real_clock() + 60 * (options.minutes or 1)
    seeds = itertools.takewhile(lambda _: real_clock() < deadline, itertools.count(first_seed))
    return map(generate, seeds)


def print_result(scenario: Scenario, trace: Trace, violated: list[Violation]) -> None:
    print(
        f"seed {scenario.seed}: {scenario.topology.edge_count} edges, "
        f"{scenario.topology.region_count} regions, "
        f"{len(scenario.steps)} steps, {trace.duration_s:.0f} s, digest {trace.digest}: "
        + ("FAILED" if violated else "ok")
    )
    if violated:
        for step in scenario.steps:
            print(f"    {step}")
    for violation in violated:
        print(f"    {violation.invariant}, {violation.count} times: {violation.example}")


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--minutes", type=float, help="start random scenarios for this long")
    parser.add_argument("--seed", type=int, help="replay this seed; with --minutes, begin with it")
    parser.add_argument("--scenario", action="append", metavar="JSON", help="play this scenario")
    parser.add_argument("--log", action="store_true", help="print the logs of all nodes")
    parser.add_argument("--no-shrink", action="store_true", help="only report failed scenarios")
    parser.add_argument("--json", action="store_true", help="print a JSON object for each run")
    return parser.parse_args()


def main() -> int:
    options = parse_arguments()
    to_play = scenarios(options)  # before the sources of randomness are replaced
    load_simulator()
    count = 0
    failed = 0
    steps = 0
    simulated_s = 0.0
    for scenario in to_play:
        trace = run(scenario)
        violated = violations(scenario, trace)
        count += 1
        failed += bool(violated)
        steps += len(scenario.steps)
        simulated_s += trace.duration_s
        if options.json:
            result = {"digest": trace.digest, "violations": [*map(asdict, violated)]}
            print(json.dumps(result | asdict(trace)))
            continue
        if options.log:
            print("\n".join(trace.log))
        print_result(scenario, trace, violated)
        if violated and not options.no_shrink:
            shortest = shrink(scenario, violated[0].invariant)
            print(f"    shrunk to: --scenario '{shortest.to_json()}'")
    if not options.json:
        print(f"{failed} of {count} scenarios failed; {steps} steps in {simulated_s / 3600:.2f} h")
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
