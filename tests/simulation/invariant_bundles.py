"""Invariants about `gslb apply`. `cluster_converges` checks that all nodes end with one bundle."""

import json
import math
from collections.abc import Iterator

from tests.simulation.invariant_steering import Faults
from tests.simulation.scenario import WITH_BUNDLES, Action, Scenario
from tests.simulation.trace import Command, Trace


def only_signed_bundles_are_used(scenario: Scenario, trace: Trace) -> Iterator[str]:
    """A node uses only what the operator has signed, and accepts no forgery (rule 13)."""
    for use in trace.used_bundles:
        if not use.is_signed:
            yield f"not signed: {use}"
    for step in scenario.steps:
        is_excused = step.variant == "replayed" and _may_forget(scenario, step.on)
        if step.action is Action.FORGE and step.accepted and not is_excused:
            yield f"accepted: {step}"


def only_confirmed_bundles_stay(scenario: Scenario, trace: Trace) -> Iterator[str]:
    """Outside a trial, a node uses only what was confirmed, and never an older one (rule 23)."""
    newest: dict[str, str] = {}  # by node
    for use in trace.used_bundles:
        if use.is_on_trial:
            continue
        if use.version and trace.confirmed_at_s.get(use.version, math.inf) > use.at_s:
            yield f"not confirmed: {use}"
        if use.version < newest.get(use.node, "") and not _may_forget(scenario, use.node):
            yield f"after {newest[use.node]}: {use}"
        newest[use.node] = use.version


def _may_forget(scenario: Scenario, node: str) -> bool:
    """A node that couldn't save its state may take an old bundle: see docs/howto/apply.md."""
    return any(step.action is Action.FILL_DISK and step.host == node for step in scenario.steps)


def exit_codes_are_true(scenario: Scenario, trace: Trace) -> Iterator[str]:
    """After exit code 0 of `gslb apply`, each node that was connected has used the bundle.

    If nothing else happens, it does exit with 0.
    """
    faults = Faults(scenario)
    for command in trace.commands:
        if command.arguments[0] != "apply":
            continue
        if command.exit_code:
            if _is_undisturbed(scenario, command):
                yield f"failed without a cause: {command}"
            continue
        version = json.loads(command.output[command.output.index("{\n") :])["version"]
        users = {
            use.node
            for use in trace.used_bundles
            if use.version == version and use.at_s <= command.until_s
        }
        for node in sorted({*scenario.topology.nodes} - users):
            if faults.can_share(command.node, node, command.at_s, command.until_s):
                yield f"{node} hasn't used it: {command}"


def _is_undisturbed(scenario: Scenario, command: Command) -> bool:
    """Return whether a command is a step of its own, and only finished applies came before."""
    begun = [step for step in scenario.steps if step.at_s <= command.until_s]
    running = [step.action for step in begun if step.until_s >= command.at_s]
    return running == [Action.APPLY] and all(step.action in WITH_BUNDLES for step in begun)


INVARIANTS = (only_signed_bundles_are_used, only_confirmed_bundles_stay, exit_codes_are_true)
