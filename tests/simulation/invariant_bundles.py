"""Invariants about `gslb apply`. `cluster_converges` checks that all nodes end with one bundle."""

from __future__ import annotations

import json
from collections.abc import Iterator

from tests.simulation.invariant_steering import Faults
from tests.simulation.scenario import FAULTS, WITH_BUNDLES, Action, Scenario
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


def versions_only_rise(scenario: Scenario, trace: Trace) -> Iterator[str]:
    """A node goes back only to the version that the newest bundle replaces, and for a reason.

    With a fault, it may have missed that version, and first returns to its own previous one.
    """
    history: dict[str, list[str]] = {}
    for use in trace.used_bundles:
        versions = history.setdefault(use.node, [""])
        last = versions[-1]
        is_rolled_back = any(
            command.arguments[0] == "rollback" and command.at_s <= use.at_s
            for command in trace.commands
        )
        has_fault = any(step.action in FAULTS and step.at_s <= use.at_s for step in scenario.steps)
        replaced_by = [new for new, old in trace.signed_bundles.items() if old == use.version]
        if is_rolled_back or has_fault:
            is_allowed = use.version in versions or any(new >= last for new in replaced_by)
        else:  # of two applies at once, it has used the loser and refused the winner
            is_allowed = any(new > last for new in replaced_by)
        if use.version < last and not is_allowed and not _may_forget(scenario, use.node):
            yield f"after {last}: {use}"
        versions.append(use.version)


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


INVARIANTS = (only_signed_bundles_are_used, versions_only_rise, exit_codes_are_true)
