"""What must be true of every run. Each invariant yields a description of each violation."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace

from tests.simulation.scenario import FATAL, PLANNED, WARM_UP_S, Action, Scenario, Step
from tests.simulation.topology import STORE
from tests.simulation.trace import FENCE_REGION, FENCED, FENCED_CLIENT, LEADER, Answer, Trace

FAILOVER_S = 3.0
# After a fault of its own, an edge needs this long to have fresh evidence again.
EDGE_RECOVERY_S = 15.0
# After a fault, a region needs this long to be healthy again, also if it has been flapping.
REGION_RECOVERY_S = 120.0

Invariant = Callable[[Scenario, Trace], Iterator[str]]


def answers_have_addresses(_: Scenario, trace: Trace) -> Iterator[str]:
    """Health never turns a name into an error or an empty answer (rules 1, 6 and 9)."""
    for answer in trace.answers:
        if answer.service != LEADER and (answer.rcode != "NOERROR" or not answer.regions):
            yield f"no address: {answer}"


def fences_hold(scenario: Scenario, trace: Trace) -> Iterator[str]:
    """A client inside a fence never gets a region outside it (rule 16)."""
    for answer in trace.answers:
        if not set(answer.regions) <= set(_permitted_regions(scenario, answer)):
            yield f"outside the fence: {answer}"


def answers_leave_dead_regions(scenario: Scenario, trace: Trace) -> Iterator[str]:
    """An edge with fresh evidence stops answering a dead region, if another one is permitted."""
    for step in scenario.steps:
        if step.action not in FATAL or step.host not in scenario.topology.regions:
            continue
        for answer in trace.answers:
            if answer.service == LEADER:
                continue
            is_late = step.at_s + FAILOVER_S < answer.at_s < step.until_s
            if is_late and step.host in answer.regions and _can_fail_over(scenario, step, answer):
                yield f"{answer.at_s - step.at_s:.2f} s after '{step}': {answer}"


def healthy_regions_stay(scenario: Scenario, trace: Trace) -> Iterator[str]:
    """The loss of the store or of an edge changes no answer (rules 2, 3 and 9)."""
    harmless = {STORE, *scenario.topology.edges}
    first_harmful_s = min(
        (
            step.at_s
            for step in scenario.steps
            if not (step.hosts <= harmless and step.action in {*FATAL, Action.RESTART})
        ),
        default=trace.duration_s,
    )
    first_step_s = min((step.at_s for step in scenario.steps), default=trace.duration_s)
    usual: dict[tuple[str, str], tuple[str, ...]] = {}
    for answer in trace.answers:
        key = answer.service, answer.client
        if answer.at_s < first_step_s:
            usual[key] = answer.regions
        elif answer.at_s < first_harmful_s and answer.regions != usual.get(key, answer.regions):
            yield f"moved from {usual[key]} although all regions were healthy: {answer}"


def cluster_converges(_: Scenario, trace: Trace) -> Iterator[str]:
    """When faults end, all nodes see all regions up, and no problem or alert is left."""
    yield from trace.unsettled


def resolved_follows_firing(_: Scenario, trace: Trace) -> Iterator[str]:
    """A receiver never gets "resolved" for an alert that it hasn't heard of."""
    fired = set()
    for notification in trace.notifications:
        if notification.status == "firing":
            fired.add(notification.fingerprint)
        elif notification.fingerprint not in fired:
            yield f"never fired: {notification}"


def planned_work_is_unnoticed(scenario: Scenario, trace: Trace) -> Iterator[str]:
    """Until the first fault, no alert is sent and no request fails."""
    faults = (step for step in scenario.steps if step.action not in PLANNED)
    first_fault_s = min((step.at_s for step in faults), default=trace.duration_s)
    for notification in trace.notifications:
        if notification.at_s < first_fault_s:
            yield f"an alert without a fault: {notification}"
    for visit in trace.visits:
        if WARM_UP_S < visit.at_s < first_fault_s and visit.status != 200:
            yield f"a failed request without a fault: {visit}"


def no_exceptions(_: Scenario, trace: Trace) -> Iterator[str]:
    """No node logs a traceback."""
    yield from trace.exceptions


# An invariant that needs more than the trace has also has an observer: see simulation.py.
INVARIANTS: tuple[Invariant, ...] = (
    no_exceptions,
    answers_have_addresses,
    fences_hold,
    answers_leave_dead_regions,
    healthy_regions_stay,
    cluster_converges,
    resolved_follows_firing,
    planned_work_is_unnoticed,
)


@dataclass(frozen=True, slots=True)
class Violation:
    """The first violation of an invariant in a run, and how many there were."""

    invariant: str
    example: str
    count: int


def violations(scenario: Scenario, trace: Trace) -> list[Violation]:
    """Check all invariants. They get the scenario with its steps as they were really played."""
    if trace.steps:
        scenario = replace(scenario, steps=tuple(sorted(trace.steps, key=lambda step: step.at_s)))
    examples = {invariant.__name__: list(invariant(scenario, trace)) for invariant in INVARIANTS}
    return [Violation(name, texts[0], len(texts)) for name, texts in examples.items() if texts]


def _permitted_regions(scenario: Scenario, answer: Answer) -> list[str]:
    is_fenced = (answer.service, answer.client) == (FENCED, FENCED_CLIENT)
    return [FENCE_REGION] if is_fenced else scenario.topology.regions


def _can_fail_over(scenario: Scenario, death: Step, answer: Answer) -> bool:
    """Whether the edge has fresh evidence, and the other regions are permitted and healthy.

    If several regions fail together, `probe.hold` delays the failover on purpose.
    """
    for step in scenario.steps:
        if step is death or step.action is Action.SET_CLOCK:
            continue
        if answer.edge in step.hosts and step.overlaps(death.at_s - EDGE_RECOVERY_S, answer.at_s):
            return False
        affects_region = not step.hosts <= {STORE, *scenario.topology.edges}
        if affects_region and step.overlaps(death.at_s - REGION_RECOVERY_S, answer.at_s):
            return False
    return _permitted_regions(scenario, answer) != [death.host]
