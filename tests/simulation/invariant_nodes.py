"""The invariant about regions with several nodes (rule 33)."""

from collections.abc import Iterator
from dataclasses import replace

from tests.simulation.invariant_steering import LINKS, Faults
from tests.simulation.scenario import FATAL, WARM_UP_S, Action, Scenario, Step
from tests.simulation.trace import LEADER, MANUAL, Trace


def one_lost_node_moves_no_client(scenario: Scenario, trace: Trace) -> Iterator[str]:
    """Clients keep their region when one of its nodes fails, or can't reach the servers.

    The steps of that node excuse nothing. Any other reason to leave the region still does, and so
    does the loss of Redis, through which the observers hear the other nodes.
    """
    topology = scenario.topology
    usual = {
        (one.service, one.client): one.regions for one in trace.answers if one.at_s < WARM_UP_S
    }
    for node in topology.nodes if topology.nodes_per_region > 1 else ():
        region = topology.region_of(node)
        others = tuple(step for step in scenario.steps if not _loses(scenario, step, node))
        if not region or others == scenario.steps:
            continue
        faults = Faults(replace(scenario, steps=others))
        first_other_s = min((step.at_s for step in others), default=trace.duration_s)
        for answer in trace.answers:
            if answer.service == LEADER or answer.at_s < WARM_UP_S:
                continue
            if usual.get((answer.service, answer.client)) != (region,) or region in answer.regions:
                continue
            # A hold for manual failback outlasts its cause.
            if answer.service == MANUAL and answer.at_s > first_other_s:
                continue
            is_heard = faults.can_share(answer.edge, region, WARM_UP_S, answer.at_s)
            if is_heard and faults.is_healthy(region, answer.edge, answer.at_s):
                yield f"only {node} was lost: {answer}"


def _loses(scenario: Scenario, step: Step, node: str) -> bool:
    is_cut_off = step.action in LINKS and step.peer in scenario.topology.servers
    return step.host == node and (is_cut_off or step.action in {*FATAL, Action.RESTART})
