"""Invariant 5: a problem names the component of a single fault, and its command works.

The first step of a scenario is a single fault until the next step begins. Just before that, a node
that the fault doesn't touch is asked for its problems, and runs their commands.
"""

import re
import shlex
from collections.abc import Iterator
from typing import TYPE_CHECKING

from tests.simulation.invariant_steering import failover_s
from tests.simulation.scenario import FATAL, FAULTS, Action, Scenario, Step
from tests.simulation.topology import Topology
from tests.simulation.trace import FIRST_LEADER, Diagnosis, ShownProblem, Trace

if TYPE_CHECKING:
    from tests.simulation.cluster import Cluster

MARGIN_S = 0.5  # the observer looks this long before the fault ends, or another step begins
# A report expires after 15 s. A name server is queried every 10 s, and must fail three times.
DETECTION_S = 22.0
PROBLEM_DELAY_S = 1.0  # from a failover until the status names the region
READ_ONLY = frozenset({"history", "servers"})
# These rules say that their component has failed.
BLAMING_RULES = frozenset(
    {"region_down", "address_down", "servers_down", "node_unreachable", "host_overloaded"}
)
OVERLOAD_S = 0.02  # a host with faster callbacks keeps up


def observe_first_fault(cluster: Cluster, scenario: Scenario) -> Iterator[float]:
    """Add the diagnosis of the first step to the trace, if that is a fault."""
    from tests.simulation.processes import clock

    steps = sorted(scenario.steps, key=lambda step: step.at_s)
    if not steps or steps[0].action not in FAULTS:
        return
    fault = steps[0]
    due_s = min([fault.until_s, *(step.at_s for step in steps[1:])]) - MARGIN_S
    if due_s <= fault.at_s:
        return
    yield due_s - clock.elapsed_s
    if clock.elapsed_s < due_s + MARGIN_S / 2:  # another observer may have blocked for too long
        cluster.trace.diagnoses.append(diagnose(cluster, fault, due_s - fault.at_s))


def diagnose(cluster: Cluster, fault: Step, after_s: float, on: str = "") -> Diagnosis:
    """Return the problems that a node shows, by default the first one without the fault.

    Commands that change something aren't run, so that the scenario stays the same.
    """
    faulty = cluster.topology.expand(*fault.hosts)
    nodes = cluster.topology.nodes
    node = on or next(name for name in nodes if name not in faulty)
    shown = []
    for problem in cluster.status(node).problems:
        failure = ""
        arguments = shlex.split(problem.command)[1:]
        if arguments and arguments[0] in READ_ONLY:
            result = cluster.gslb(*arguments, on=node)
            failure = result.output if result.exit_code else ""
        shown.append(ShownProblem(*problem.key, problem.text, problem.command, failure))
    addresses = {name: program.host.address for name, program in cluster.programs.items()}
    return Diagnosis(fault, after_s, node, tuple(shown), addresses)


def a_problem_names_the_fault(scenario: Scenario, trace: Trace) -> Iterator[str]:
    """A fault that gslb can detect is named after the time that this takes."""
    for diagnosis in trace.diagnoses:
        needed_s = _detection_s(scenario.topology, diagnosis.step)
        is_due = needed_s is not None and diagnosis.after_s >= needed_s
        if is_due and not naming_problems(scenario.topology, diagnosis):
            yield f"{diagnosis.node} doesn't name '{diagnosis.step}': {diagnosis.problems}"


def no_problem_blames_others(scenario: Scenario, trace: Trace) -> Iterator[str]:
    """No problem says that a region or a node has failed which the fault doesn't touch."""
    topology = scenario.topology
    for diagnosis in trace.diagnoses:
        fault = diagnosis.step
        if [fault.host] == topology.stores and fault.action in {Action.LOSE, Action.DELAY}:
            continue  # the reports of some nodes expire, and so these really are unreachable
        sites = {topology.region_of(host) or host for host in topology.expand(*fault.hosts)}
        for problem in diagnosis.problems:
            if (
                problem.rule in BLAMING_RULES
                and re.split("[/ ]", problem.component)[0] not in sites
            ):
                yield f"{diagnosis.node} after '{fault}': {problem.text}"


def commands_work_and_do_no_harm(scenario: Scenario, trace: Trace) -> Iterator[str]:
    """A suggested command succeeds, and changes nothing except to drain the faulty server, or to
    end the wait for a manual failback."""
    for diagnosis in trace.diagnoses:
        server = diagnosis.step.host
        remedy = f"gslb drain {scenario.topology.region_of(server)}/web/{server}"
        for problem in diagnosis.problems:
            if problem.failure:
                yield f"`{problem.command}` fails on {diagnosis.node}: {problem.failure}"
            elif problem.component.endswith(" failback"):
                continue
            elif (
                problem.command not in {"", remedy} and problem.command.split()[1] not in READ_ONLY
            ):
                yield f"{diagnosis.node} suggests `{problem.command}` for '{diagnosis.step}'"


INVARIANTS = (a_problem_names_the_fault, no_problem_blames_others, commands_work_and_do_no_harm)


def naming_problems(topology: Topology, diagnosis: Diagnosis) -> list[ShownProblem]:
    """Return the problems that name the host of the fault, or one end of a faulty link."""
    names = set()
    for name in diagnosis.step.hosts:
        region = topology.region_of(name)
        names.add(name)
        if topology.expand(region) == [name]:  # the only node of its region
            names.add(region)
        for host in topology.expand(name):
            names |= {diagnosis.addresses[host], host.replace(f"{region}-", f"{region}/")}
    pattern = "|".join(rf"(?<![\w-]){re.escape(name)}(?![\w-])" for name in sorted(names))
    return [problem for problem in diagnosis.problems if re.search(pattern, problem.text)]


def _detection_s(topology: Topology, fault: Step) -> float | None:
    """Return how soon a problem must name a fault; None if the fault may go unnoticed."""
    hosts = topology.expand(fault.host)
    is_node = hosts[0] in topology.nodes
    if fault.action in FATAL and fault.host in topology.regions:
        return failover_s(topology, fault.action) + PROBLEM_DELAY_S
    if fault.action in FATAL:
        return DETECTION_S
    match fault.action:
        case Action.PARTITION | Action.BLOCK:
            is_detectable = _is_used(topology, hosts, fault.peer)
        case Action.SET_CLOCK:
            is_detectable = is_node  # gslb doesn't use the clocks of servers
        case Action.SLOW:
            is_detectable = fault.amount >= OVERLOAD_S
        case Action.FILL_DISK | Action.FIREWALL:
            is_detectable = True
        case Action.SPLIT_BRAIN:
            is_detectable = fault.host != FIRST_LEADER
        case _:
            # Packet loss and delay may be harmless. A bad deploy is a problem only in a region with
            # enough requests, and never if all servers answer 404: see test_problems.py.
            is_detectable = False
    return DETECTION_S if is_detectable else None


def _is_used(topology: Topology, hosts: list[str], peer: str) -> bool:
    """Return whether gslb depends on the link between these hosts and a peer."""
    if hosts[0] in topology.servers:
        return topology.region_of(hosts[0]) == peer
    if peer in topology.regions and hosts[0] not in (*topology.edges, *topology.stores):
        # The nodes of a region share one vote, so a region needs only one node that gets through.
        return hosts == topology.nodes_of(topology.region_of(hosts[0]))
    return True
