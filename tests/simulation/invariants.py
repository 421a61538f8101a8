"""What must be true of every run. Each invariant yields a description of each violation."""

from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, replace

from tests.simulation import (
    invariant_alerts,
    invariant_bundles,
    invariant_claims,
    invariant_failback,
    invariant_families,
    invariant_hosts,
    invariant_problems,
)
from tests.simulation.invariant_figures import figures_are_true
from tests.simulation.invariant_leader import standbys_get_no_requests
from tests.simulation.invariant_limits import limits_spare_legitimate_clients
from tests.simulation.invariant_nodes import one_lost_node_moves_no_client
from tests.simulation.invariant_steering import RESTARTS, STEERING_INVARIANTS, Faults
from tests.simulation.invariant_verdict import verdicts_are_true
from tests.simulation.scenario import PLANNED, WARM_UP_S, WITH_BUNDLES, Scenario
from tests.simulation.trace import Trace

Invariant = Callable[[Scenario, Trace], Iterator[str]]


def cluster_converges(_: Scenario, trace: Trace) -> Iterator[str]:
    """When the steps end, all nodes see all regions up and use the same configuration.

    No override, problem or alert is left, and no tasks, sockets, files or keys have leaked.
    """
    yield from trace.unsettled


def planned_work_is_unnoticed(scenario: Scenario, trace: Trace) -> Iterator[str]:
    """Until the first fault, no alert is sent and no request fails."""
    faults = [step for step in scenario.steps if step.action not in PLANNED]
    # Other nodes can't tell whether the canary was restarted, or the bundle has made it crash.
    faults += [
        step
        for step in scenario.steps
        if step.action in WITH_BUNDLES
        and Faults(scenario).during(RESTARTS, step.at_s, trace.duration_s)
    ]
    first_fault_s = min((step.at_s for step in faults), default=trace.duration_s)
    for notification in trace.notifications:
        if notification.at_s < first_fault_s:
            yield f"an alert without a fault: {notification}"
    for visit in trace.visits:
        if WARM_UP_S < visit.at_s < first_fault_s and visit.status != 200:
            yield f"a failed request without a fault: {visit}"


def no_exceptions(_: object, trace: Trace) -> Iterator[str]:
    """No node logs a traceback."""
    yield from trace.exceptions


# An invariant that needs more than the trace has also has an observer: see simulation.py.
INVARIANTS: tuple[Invariant, ...] = (
    no_exceptions,
    *STEERING_INVARIANTS,
    standbys_get_no_requests,
    one_lost_node_moves_no_client,
    limits_spare_legitimate_clients,
    cluster_converges,
    verdicts_are_true,
    figures_are_true,
    *invariant_alerts.INVARIANTS,
    *invariant_problems.INVARIANTS,
    *invariant_bundles.INVARIANTS,
    *invariant_claims.INVARIANTS,
    *invariant_failback.INVARIANTS,
    *invariant_families.INVARIANTS,
    *invariant_hosts.INVARIANTS,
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
    return check(INVARIANTS, scenario, trace)


def check[S](
    invariants: Iterable[Callable[[S, Trace], Iterator[str]]], scenario: S, trace: Trace
) -> list[Violation]:
    examples = {invariant.__name__: list(invariant(scenario, trace)) for invariant in invariants}
    return [Violation(name, texts[0], len(texts)) for name, texts in examples.items() if texts]
