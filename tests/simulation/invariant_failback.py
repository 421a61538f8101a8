"""Invariants about the service with `failback: manual` (rule 6). Its regions are in their order."""

import math
from collections.abc import Iterator

from tests.simulation.invariant_steering import ANSWER_MAX_S, Faults
from tests.simulation.scenario import OVERRIDES, WARM_UP_S, Action, Scenario
from tests.simulation.trace import MANUAL, Answer, Trace

# These move clients on purpose, and bring them back.
BY_OPERATOR = OVERRIDES | {Action.DEPLOY_NODES}


def _answers(trace: Trace) -> list[Answer]:
    """Return the answers for the service until the operator begins the failback."""
    undrains = (each.at_s for each in trace.commands if MANUAL in each.arguments[-1])
    until_s = min(undrains, default=math.inf) - ANSWER_MAX_S
    answers = (answer for answer in trace.answers if answer.service == MANUAL)
    return [answer for answer in answers if WARM_UP_S < answer.at_s < until_s]


def clients_return_only_after_undrain(scenario: Scenario, trace: Trace) -> Iterator[str]:
    """Once a connected edge has left a region, no edge that hears it names that region again."""
    faults = Faults(scenario)
    last: dict[str, Answer] = {}  # by edge
    left: dict[tuple[str, ...], Answer] = {}  # by region, the first answer without it
    for answer in _answers(trace):
        before = last.get(answer.edge, answer)
        last[answer.edge] = answer
        by_operator = faults.during(BY_OPERATOR, 0.0, answer.at_s + ANSWER_MAX_S)
        if any(step.host in scenario.topology.regions for step in by_operator):
            return
        # An edge that hears nobody may have been cut off alone.
        is_heard = faults.can_share(answer.edge, answer.edge, answer.at_s, answer.at_s)
        if before.regions != answer.regions and is_heard:
            left.setdefault(before.regions, answer)

        if (move := left.get(answer.regions)) is not None:
            since_s = answer.at_s - faults.spread_s
            knows = since_s > move.at_s and faults.can_share(
                move.edge, answer.edge, since_s, answer.at_s
            )
            is_saved = not faults.during({Action.FILL_DISK}, 0.0, answer.at_s)
            if is_saved and (knows or answer.edge == move.edge):
                yield f"{move.edge} had left it at {move.at_s:.2f} s: {answer}"


def no_region_waits_without_a_loss(scenario: Scenario, trace: Trace) -> Iterator[str]:
    """Clients get the first region, unless some edge has had a reason to leave it."""
    faults = Faults(scenario)
    primary = scenario.topology.regions[0]
    doubts_s = (
        step.at_s
        for step in scenario.steps
        for edge in scenario.topology.edges
        if not faults.is_healthy(primary, edge, step.at_s)
    )
    healthy_until_s = min(doubts_s, default=math.inf) - ANSWER_MAX_S
    for answer in _answers(trace):
        if not answer.regions or (answer.at_s < healthy_until_s and answer.regions != (primary,)):
            yield f"{primary} has always been healthy, or there is no address: {answer}"


INVARIANTS = (clients_return_only_after_undrain, no_region_waits_without_a_loss)
