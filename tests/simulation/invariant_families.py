"""Invariants about AAAA answers. Those about A answers give broken IPv6 no excuse."""

from collections.abc import Iterator
from dataclasses import replace

from tests.simulation.distances import travel_s
from tests.simulation.invariant_hosts import CONFIRMATION_S
from tests.simulation.invariant_steering import (
    Faults,
    answers_have_addresses,
    answers_leave_dead_regions,
    failover_s,
    fences_hold,
    healthy_regions_stay,
)
from tests.simulation.scenario import INBOUND, Action, Scenario, Step
from tests.simulation.topology import Topology
from tests.simulation.trace import NEAREST, Trace


def ipv6_answers_follow_the_rules(scenario: Scenario, trace: Trace) -> Iterator[str]:
    """Rules 1, 2, 5, 6 and 16 hold for IPv6, for which a host without it is as if isolated."""
    steps = []
    for step in scenario.steps:
        if step.action is Action.BREAK_IPV6:
            hosts = sorted(scenario.topology.machines_of(step.host) & {*scenario.topology.nodes})
            steps += [replace(step, action=Action.ISOLATE, host=host) for host in hosts]
        else:
            steps.append(step)
    of_ipv6 = replace(trace, answers=trace.ipv6_answers, visits=[])
    for invariant in (answers_have_addresses, fences_hold, healthy_regions_stay):
        yield from invariant(replace(scenario, steps=tuple(steps)), of_ipv6)
    if steps == list(scenario.steps):
        yield from answers_leave_dead_regions(scenario, of_ipv6)


def ipv6_answers_leave_broken_regions(scenario: Scenario, trace: Trace) -> Iterator[str]:
    """If the only fault is that a region has lost IPv6, its IPv6 clients go elsewhere."""
    topology = scenario.topology
    faults = Faults(scenario)
    allowed_s = failover_s(topology, Action.BREAK_IPV6) + CONFIRMATION_S
    allowed_s += travel_s(topology, round_trips=3)
    for step in faults.during({Action.BREAK_IPV6}, 0.0, trace.duration_s):
        if not _can_be_located(topology, step):
            continue
        for answer in trace.ipv6_answers:
            if (
                step.at_s + allowed_s < answer.at_s < step.until_s
                and answer.service == NEAREST
                and step.host in answer.regions
                and faults.during(frozenset(Action), 0.0, answer.at_s) == [step]
            ):
                yield f"{answer.at_s - step.at_s:.2f} s after '{step}': {answer}"


def _can_be_located(topology: Topology, step: Step) -> bool:
    """Return whether the observers can tell which side of a broken link is at fault."""
    outside = {*topology.nodes} - topology.machines_of(step.host)
    sites = {topology.region_of(min(topology.machines_of(host))) or host for host in outside}
    return step.variant == INBOUND or len(sites) > 1


INVARIANTS = (ipv6_answers_follow_the_rules, ipv6_answers_leave_broken_regions)
