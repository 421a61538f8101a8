"""Plays scenarios one after another, and shrinks those that violate an invariant."""

import argparse
import itertools
import json
import os
import time
from collections.abc import Iterator
from dataclasses import asdict, replace
from functools import partial

from tests.simulation import disturbance_player, disturbances, situations, situations_page
from tests.simulation.invariant_outcomes import incident_violations, load_violations
from tests.simulation.invariants import Violation, violations
from tests.simulation.launcher import SimulationCrashed, run_forked
from tests.simulation.load import simulate_load
from tests.simulation.load_scenarios import (
    NAMED,
    SPILLOVERS,
    LoadScenario,
    generate_factors,
    generate_incident,
    generate_load,
    generate_outage,
    generate_untidy,
)
from tests.simulation.mistakes import (
    MistakeScenario,
    generate_mistake,
    mistake_violations,
    simulate_mistake,
)
from tests.simulation.outcomes import summary, table
from tests.simulation.recoveries import KNOWN_FAILURES, compare, generate_recovery
from tests.simulation.scenario import FAULTS, LARGE, Action, Scenario, generate
from tests.simulation.simulation import simulate
from tests.simulation.trace import Trace

LOAD_EVERY = 5  # in a search, seeds that are multiples of this also play a load and a mistake
OUTAGE_EVERY = 2  # the same for a total outage
GENERATORS = {
    "": lambda seed: [generate_load(seed)],
    "untidy": lambda seed: [generate_untidy(seed)],
    "incident": generate_incident,
    "factors": lambda seed: [generate_factors(seed)],
    "outage": lambda seed: [generate_outage(seed)],
}
LOADS_IN_TURN = ("", "untidy:", "incident:", "factors:")
PLAYERS = {
    Scenario: simulate,
    LoadScenario: simulate_load,
    MistakeScenario: simulate_mistake,
    disturbances.Disturbance: disturbance_player.simulate,
}

real_clock = time.perf_counter  # the simulation doesn't replace this one


def run(scenario: Scenario | LoadScenario | MistakeScenario | disturbances.Disturbance) -> Trace:
    """Play a scenario in a child process. If a node ends by itself, so does that process."""
    play = PLAYERS[type(scenario)]
    try:
        return run_forked(partial(play, scenario))
    except SimulationCrashed:
        return Trace(exceptions=["the simulation has crashed; see the traceback above"])


def shrink(scenario: Scenario, invariant: str) -> Scenario:
    """Return a scenario that still violates this invariant, and can't be simplified further."""
    for simpler in scenario.simplifications():
        if any(violation.invariant == invariant for violation in violations(simpler, run(simpler))):
            return shrink(simpler, invariant)
    return scenario


def scenarios(options: argparse.Namespace) -> Iterator[Scenario]:
    if options.scenario:
        return map(Scenario.from_json, options.scenario)
    if options.minutes is None:
        return iter([generate(options.seed)])
    deadline = real_clock() + 60 * options.minutes
    seeds = itertools.takewhile(lambda _: real_clock() < deadline, itertools.count(options.seed))
    return map(generate, seeds)


def print_result(scenario: Scenario, trace: Trace, violated: list[Violation]) -> None:
    topology = scenario.topology
    distance = f"{topology.round_trip_s * 1000:g} ms" if topology.round_trip_s else "real distances"
    print(
        f"seed {scenario.seed}: {topology.edge_count} edges, "
        f"{topology.region_count} regions of {topology.nodes_per_region}, "
        f"{topology.store_count} Redis, {distance}, {topology.loss:.0%} loss, "
        f"{''.join(f'{feature}, ' for feature in scenario.features)}"
        f"{len(scenario.steps)} steps, {trace.duration_s:.0f} s, digest {trace.digest}: "
        + ("FAILED" if violated else "ok")
    )
    if violated:
        for step in sorted(trace.steps or scenario.steps, key=lambda step: step.at_s):
            print(f"    {step}")
    print_violations(violated)


def print_violations(violated: list[Violation]) -> None:
    for violation in violated:
        print(f"    {violation.invariant}, {violation.count} times: {violation.example}")


def load_scenarios(name: str, spillover: str | None) -> list[LoadScenario]:
    """Return the runs for an argument of `--load`. Only an incident has several."""
    kind, _, seed = name.rpartition(":")
    if name in NAMED:
        runs = [NAMED[name]]
    elif seed.isdigit() and kind in GENERATORS:
        runs = GENERATORS[kind](int(seed))
    else:
        known = *(f"{kind}:SEED" for kind in GENERATORS if kind), *NAMED
        raise SystemExit(f"{name!r} is not SEED, or one of {', '.join(known)}")
    if spillover is None or spillover == runs[0].spillover or len(runs) > 1:
        return runs
    # The aims are those of the scenario's own setting.
    phases = tuple(replace(phase, aim=1) for phase in runs[0].phases)
    return [replace(runs[0], spillover=spillover, phases=phases, is_healthy=False)]


def print_details(trace: Trace, options: argparse.Namespace) -> None:
    if options.log:
        print("\n".join(trace.log))
    if options.table:
        print("\n".join(table(trace.requests)))


def report_load(name: str, options: argparse.Namespace) -> bool:
    """Play the runs of a load scenario, print their figures, and return whether one has failed."""
    traces = {}
    has_failed = False
    for scenario in load_scenarios(name, options.spillover):
        started_s = real_clock()
        trace = traces[scenario.spillover] = run(scenario)
        violated = load_violations(scenario, trace)
        if len(traces) == len(SPILLOVERS):
            violated += incident_violations(scenario, traces)
        print_details(trace, options)
        verdict = "FAILED" if violated else "ok"
        print(f"--load {name}: {scenario}, played in {real_clock() - started_s:.0f} s: {verdict}")
        for phase in scenario.phases:
            print(f"    {summary(scenario, phase, trace.requests)}")
        print_violations(violated)
        has_failed |= bool(violated)
    return has_failed


def report_recovery(seed: int, options: argparse.Namespace) -> bool:
    """Compare the two runs of an incident, and return whether the default has missed its aim."""
    off, default = generate_recovery(seed)
    traces = {scenario.spillover: run(scenario) for scenario in (off, default)}
    for trace in traces.values():
        print_details(trace, options)
    exceptions = [text for trace in traces.values() for text in trace.exceptions[:1]]
    failures = compare(traces)
    requests, writes = failures
    # A read-only standby saves the reads at the cost of some writes.
    is_within_aim = requests.is_within_aim and (writes.is_within_aim or bool(default.read_only))
    verdict = "ok" if is_within_aim else "FAILED"
    has_failed = not is_within_aim
    if ceiling := KNOWN_FAILURES.get(seed):
        has_failed = is_within_aim or requests.default > ceiling
        verdict = "FAILED: KNOWN_FAILURES expects another result" if has_failed else "known failure"
    print(f"--recovery {seed}: {default.phases[0].name}, {default}")
    print(
        f"    {', '.join(map(str, failures))}: {'FAILED' if exceptions else verdict}", *exceptions
    )
    return has_failed or bool(exceptions)


def report_mistake(seed: int, options: argparse.Namespace) -> bool:
    """Play the apply of a seed, and return whether it has violated an invariant."""
    scenario = generate_mistake(seed)
    trace = run(scenario)
    violated = mistake_violations(scenario, trace)
    print_details(trace, options)
    print(f"--mistake {seed}: {scenario}: {'FAILED' if violated else 'ok'}")
    for command in trace.commands:
        print(f"    exit code {command.exit_code}: {command.output.splitlines()[-1].strip()}")
    print_violations(violated)
    return bool(violated)


def report_disturbance(name: str, options: argparse.Namespace) -> bool:
    """Play an argument of `--disturbance`, and return whether it has violated an invariant."""
    scenario = situations.parse(name)
    started_s = os.times().children_user
    trace = run(scenario)
    violated = disturbances.violations(scenario, trace)
    print_details(trace, options)
    cpu_s = os.times().children_user - started_s
    print(f"--disturbance {scenario} ({cpu_s:.0f} s of CPU time): {'FAILED' if violated else 'ok'}")
    print(f"    {situations_page.summary(scenario, trace)}")
    print_violations(violated)
    return bool(violated)


def report_other_kinds(seed: int, options: argparse.Namespace) -> dict[str, bool]:
    """Play what a search adds to a seed. Return whether each has failed, by its option."""
    names = str(seed), f"situation:{seed}"
    results = {f"--disturbance {name}": report_disturbance(name, options) for name in names}
    loads = [f"outage:{seed}"] if seed % OUTAGE_EVERY == 0 else []
    if seed % LOAD_EVERY == 0:
        results[f"--mistake {seed // LOAD_EVERY}"] = report_mistake(seed // LOAD_EVERY, options)
        loads.append(f"{LOADS_IN_TURN[seed % len(LOADS_IN_TURN)]}{seed}")
    return results | {f"--load {name}": report_load(name, options) for name in loads}


def search(options: argparse.Namespace) -> int:
    """Play the scenarios that the options ask for, and return the exit code."""
    if options.disturbance:
        return max(report_disturbance(name, options) for name in options.disturbance)
    if options.mistake:
        return max(report_mistake(seed, options) for seed in options.mistake)
    if options.recovery:
        return max(report_recovery(seed, options) for seed in options.recovery)
    if options.load is not None:
        return max(report_load(name, options) for name in options.load or NAMED)
    count = 0
    large = 0
    replays: list[str] = []  # the option that replays each failure
    actions: list[Action] = []
    simulated_s = 0.0
    for scenario in scenarios(options):
        trace = run(scenario)
        violated = violations(scenario, trace)
        count += 1
        large += scenario.topology == LARGE
        if violated:
            given = f"--scenario '{scenario.to_json()}'"
            replays.append(given if options.scenario else f"--seed {scenario.seed}")
        actions += [step.action for step in trace.steps]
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
        if options.minutes and not options.scenario:
            results = report_other_kinds(scenario.seed, options)
            count += len(results)
            replays += [option for option, has_failed in results.items() if has_failed]
    if not options.json:
        faults = sum(action in FAULTS for action in actions)
        cpu_s = sum(os.times()[:4])  # of this process and its children
        print(
            f"{len(replays)} of {count} scenarios failed; {large} of the {count} had "
            f"{LARGE.edge_count} edges and {LARGE.region_count} regions; "
            f"{simulated_s / 3600:.2f} simulated hours, {faults} faults, "
            f"{len(actions) - faults} operations, {cpu_s / 60:.1f} minutes of CPU time"
        )
        for option in replays:
            print(f"To replay: .venv/bin/python -m tests.simulation {option} --log")
    return 1 if replays else 0
