"""Invariants about firewalls, which matter most if an edge shares a region's host (rule 5)."""

from collections.abc import Iterator

from tests.simulation.distances import travel_s
from tests.simulation.invariant_alerts import NOTIFICATION_S
from tests.simulation.invariant_steering import (
    GRADUAL_RETURN_S,
    REGION_RECOVERY_S,
    WEAKENING,
    Faults,
    failover_s,
)
from tests.simulation.scenario import WARM_UP_S, Action, Scenario, Step
from tests.simulation.trace import NEAREST, Trace

# The vote of the other hosts must last for a round of probes: their interval and their timeout.
# Then the edge on the region's host waits for one more response of another region.
CONFIRMATION_S = 3.5
HOMES = {"berlin": ("dublin",), "new-york": ("virginia",)}


def answers_leave_blocked_regions(scenario: Scenario, trace: Trace) -> Iterator[str]:
    """Clients leave a region behind a firewall, even if its own host still reaches it."""
    faults = Faults(scenario)
    topology = scenario.topology
    allowed_s = failover_s(topology, Action.FIREWALL) + CONFIRMATION_S
    allowed_s += travel_s(topology, round_trips=3)
    for step in faults.during({Action.FIREWALL}, 0.0, trace.duration_s):
        for answer in trace.answers:
            if (
                step.at_s + allowed_s < answer.at_s < step.until_s
                and answer.service == NEAREST
                and step.host in answer.regions
                and _are_alone(faults, [step], answer.at_s)
            ):
                yield f"{answer.at_s - step.at_s:.2f} s after '{step}': {answer}"


def two_blocked_hosts_page_and_move_nobody(scenario: Scenario, trace: Trace) -> Iterator[str]:
    """If each of two hosts sees only the other's region down, clients stay, and a page is sent."""
    faults = Faults(scenario)
    topology = scenario.topology
    steps = faults.during({Action.FIREWALL}, 0.0, trace.duration_s)
    is_two_hosts = topology.shares_hosts and (topology.edge_count, topology.region_count) == (2, 2)
    if not is_two_hosts or len(steps) != 2 or steps[0].at_s != steps[1].at_s:
        return
    until_s = min(step.until_s for step in steps)
    for answer in trace.answers:
        if (
            WARM_UP_S < answer.at_s < until_s
            and answer.service == NEAREST
            and answer.regions != HOMES[answer.client]
            and _are_alone(faults, steps, answer.at_s)
        ):
            yield f"moved: {answer}"
    due_s = steps[0].at_s + NOTIFICATION_S
    is_paged = any(
        (alert.rule, alert.level) == ("mass_failure", "page") and alert.at_s <= due_s
        for alert in trace.notifications
    )
    if due_s < until_s and _are_alone(faults, steps, due_s) and not is_paged:
        yield f"no page {NOTIFICATION_S:g} s after '{steps[0]}' and '{steps[1]}'"


def _are_alone(faults: Faults, steps: list[Step], at_s: float) -> bool:
    """Return whether no other step may still change what the observers see, or overrule them."""
    since_s = steps[0].at_s - REGION_RECOVERY_S - GRADUAL_RETURN_S
    return faults.during(WEAKENING | {Action.FORCE_UP}, since_s, at_s) == steps


INVARIANTS = (answers_leave_blocked_regions, two_blocked_hosts_page_and_move_nobody)
