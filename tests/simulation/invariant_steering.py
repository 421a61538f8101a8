"""Invariants about where clients are sent. The rules are those of gslb/RULES.md.

Most of them hold only while certain faults are absent. `Faults` answers such questions.
"""

import itertools
from collections.abc import Container, Iterator
from dataclasses import replace

from gslb.health.regions.probe_options import ACCEPTED_TIMEOUT_S
from tests.simulation.distances import travel_s
from tests.simulation.scenario import (
    FATAL,
    FAULTS,
    OF_DATABASE,
    OVERRIDES,
    WARM_UP_S,
    Action,
    Feature,
    Scenario,
    Step,
)
from tests.simulation.topology import Topology
from tests.simulation.trace import (
    FENCE_REGION,
    FENCED,
    FENCED_CLIENT,
    FIRST_LEADER,
    LEADER,
    MANUAL,
    Answer,
    Trace,
    Visit,
)

# These times are those of a local network. `travel_s` adds what the distance costs.
FAILOVER_S = 3.0
FRESH_S = 3.0  # the last view of an observer counts for this long
GRACE_PERIOD_S = 30.0  # the default of `probe.grace_period`
SPREAD_S = 2.0  # an override reaches all nodes, also those that wait for a retransmission
SWITCH_S = 5.0  # three failed checks of the old leader, and two good ones of the new one
ANSWER_MAX_S = 2.0  # a slow or frozen edge may answer this long after `Answer.at_s`
SILENCE_MAX_S = 1.0  # between two answers of an edge; it gets four queries a second
# After a fault of its own or of the store, a node needs this long to have fresh evidence again.
NODE_RECOVERY_S = 15.0
# After a fault, a region needs this long to be healthy again, also if it has been flapping.
REGION_RECOVERY_S = 120.0
GRADUAL_RETURN_S = 60.0  # from then until it has all its clients again

LINKS = frozenset({Action.PARTITION, Action.BLOCK})
# The steps that make a host an unreliable observer.
DEGRADING = frozenset({Action.LOSE, Action.DELAY, Action.SLOW})
RESTARTS = frozenset({Action.RESTART, Action.DEPLOY_NODES})
# The steps that keep a host from sending or receiving reports, or from answering probes.
DISCONNECTING = FATAL | LINKS | DEGRADING | RESTARTS | {Action.FIREWALL}
# The steps after which a region may rightly get fewer clients.
WEAKENING = (DISCONNECTING | OVERRIDES | {Action.BAD_DEPLOY, Action.DEPLOY_SERVERS}) - {
    Action.FORCE_UP
}


def failover_s(topology: Topology, action: Action) -> float:
    """Return the longest time in which answers must leave a region after a fatal step."""
    if action is Action.KILL:  # three probes are refused
        return FAILOVER_S + travel_s(topology, round_trips=3)
    # Probes must time out. This allows 5 s at 100 ms and 9 s at 300 ms, where the aims for the
    # median are 4 s and 7 s.
    return FAILOVER_S + stall_s(action) + travel_s(topology, round_trips=20)


def stall_s(action: Action) -> float:
    """Return how much later a fatal step is noticed because the host still accepts probes."""
    return ACCEPTED_TIMEOUT_S if action is Action.FREEZE else 0.0


class Faults:
    """Says which parts of the cluster the steps of a scenario have affected, and when."""

    def __init__(self, scenario: Scenario) -> None:
        self.topology = scenario.topology
        self.steps = scenario.steps  # a command that has timed out may still have had its effect
        # The sender and the receiver each finish an exchange with Redis, and then make another.
        self.spread_s = SPREAD_S + travel_s(self.topology, round_trips=4)

    def vantage(self, host: str) -> str:
        """Return the region of a host, or else the host itself."""
        return self.topology.region_of(host) or host

    def involves(self, step: Step, name: str) -> bool:
        """Return whether a step names this edge, the store, this region or one of its hosts."""
        return any(self.vantage(host) == name for host in step.hosts)

    def during(self, actions: Container[Action], from_s: float, to_s: float) -> list[Step]:
        return [
            step for step in self.steps if step.action in actions and step.overlaps(from_s, to_s)
        ]

    def is_connected(self, name: str, from_s: float, to_s: float) -> bool:
        """Return whether an edge, a region or the store was undisturbed, and had recovered."""
        steps = self.during(DISCONNECTING, from_s - NODE_RECOVERY_S, to_s)
        return not any(self.involves(step, name) for step in steps)

    def answers_probes(self, region: str, from_s: float, to_s: float) -> bool:
        """Return whether the nodes of a region were undisturbed. Its servers may all have failed."""
        servers = self.topology.servers
        steps = self.during(DISCONNECTING, from_s - NODE_RECOVERY_S, to_s)
        return not any(self.involves(s, region) and s.hosts.isdisjoint(servers) for s in steps)

    def is_forced(self, action: Action, region: str, at_s: float) -> bool:
        """Return whether an edge may have this override. One that was cut off learns its end late."""
        steps = self.during({action}, at_s - REGION_RECOVERY_S, at_s + ANSWER_MAX_S)
        return any(step.host == region for step in steps)

    def can_share(self, node: str, other: str, from_s: float, to_s: float) -> bool:
        """Return whether two nodes and at least one Redis were undisturbed."""
        return (
            self.is_connected(self.vantage(node), from_s, to_s)
            and self.is_connected(self.vantage(other), from_s, to_s)
            and any(self.is_connected(store, from_s, to_s) for store in self.topology.stores)
        )

    def is_healthy(self, region: str, edge: str, at_s: float) -> bool:
        """Return whether an edge has no reason to send fewer clients to a region."""
        doubters = set()  # the observers that may reach other regions, but not this one
        blind = set()
        for step in self.steps:
            if step.action not in WEAKENING:
                continue
            if not step.at_s - ANSWER_MAX_S <= at_s <= self._felt_until_s(step):
                continue
            vantages = set(map(self.vantage, step.hosts)) - set(self.topology.stores)
            is_of_server = step.host in self.topology.servers
            if step.action in LINKS and not is_of_server:
                if region in vantages:
                    doubters |= vantages - {region}
            elif region in vantages:
                return False
            elif step.action in DEGRADING and not is_of_server:
                doubters |= vantages
            elif step.action is Action.ISOLATE and not is_of_server:
                blind |= vantages
        if not doubters:
            return True
        if not self._is_seen_from_outside(region, doubters, at_s):
            return False
        # One observer is outvoted by the region's self-report, which needs the store (rule 5).
        return len(doubters | blind) == 1 and self._shares_store({edge, region}, at_s)

    def _is_seen_from_outside(self, region: str, doubters: set[str], at_s: float) -> bool:
        """Return whether a region that shares its host has a reliable observer on another one."""
        topology = self.topology
        on_its_host = {region, *topology.sharing_with(region)}
        if on_its_host.isdisjoint(topology.edges):
            return True
        others = {*topology.edges, *topology.regions} - on_its_host - doubters
        since_s = at_s - GRADUAL_RETURN_S - REGION_RECOVERY_S
        return any(self.is_connected(other, since_s, at_s + ANSWER_MAX_S) for other in others)

    def _shares_store(self, names: set[str], at_s: float) -> bool:
        stores = set(self.topology.stores)
        for step in self.during(DISCONNECTING, at_s - REGION_RECOVERY_S, at_s + ANSWER_MAX_S):
            vantages = set(map(self.vantage, step.hosts))
            if step.action in LINKS:
                if vantages & names:
                    stores -= vantages
            elif vantages & names:
                return False
            else:
                stores -= vantages
        return bool(stores)

    def _felt_until_s(self, step: Step) -> float:
        """Return until when a step may affect answers."""
        if step.action not in OVERRIDES or step.host not in self.topology.regions:
            return step.until_s + REGION_RECOVERY_S + GRADUAL_RETURN_S
        # A node that is disconnected learns only afterwards that the override was removed.
        until_s = step.until_s + self.spread_s
        for other in self.steps:
            recovered_s = other.until_s + NODE_RECOVERY_S
            if other.action in DISCONNECTING and other.at_s <= until_s < recovered_s:
                until_s = recovered_s
        # An override postpones the return after an outage, which any other step may have caused.
        since_s = step.at_s - REGION_RECOVERY_S - GRADUAL_RETURN_S
        if any(other is not step for other in self.during(WEAKENING, since_s, until_s)):
            return until_s + GRADUAL_RETURN_S
        return until_s

    def permitted(self, answer: Answer) -> list[str]:
        """Return the regions that the fences permit for the client of an answer."""
        return [FENCE_REGION] if _is_fenced(answer) else self.topology.regions

    def has_alternative(self, region: str, answer: Answer) -> bool:
        """Return whether another region is permitted for the client of an answer, and healthy."""
        others = (other for other in self.permitted(answer) if other != region)
        return any(self.is_healthy(other, answer.edge, answer.at_s) for other in others)


def _is_fenced(request: Answer | Visit) -> bool:
    return (request.service, request.client) == (FENCED, FENCED_CLIENT)


def _steered(trace: Trace) -> Iterator[Answer]:
    """Yield the answers that depend only on the health of regions."""
    return (answer for answer in trace.answers if answer.service not in {LEADER, MANUAL})


def answers_have_addresses(_: Scenario, trace: Trace) -> Iterator[str]:
    """Health never turns a name into an error or an empty answer (rules 1, 6 and 9)."""
    for answer in _steered(trace):
        if answer.rcode != "NOERROR" or not answer.regions:
            yield f"no address: {answer}"


def scopes_are_true(_: Scenario, trace: Trace) -> Iterator[str]:
    """All clients in the scope of an answer get it. A negative one has scope 0 (rule 11)."""
    for sample in trace.scopes:
        is_steady = sample.first == sample.again
        if is_steady and sample.neighbor.addresses != sample.first.addresses:
            yield f"another answer in the scope: {sample}"
        if sample.negative.scope:
            yield f"a negative answer depends on the client: {sample}"


def edges_keep_answering(scenario: Scenario, trace: Trace) -> Iterator[str]:
    """No fault of another host, no full disk and no reload stops an edge (rules 9 and 12)."""
    faults = Faults(scenario)
    for edge in scenario.topology.edges:
        times = sorted(answer.at_s for answer in trace.answers if answer.edge == edge)
        for before_s, after_s in itertools.pairwise(times):
            if after_s - before_s <= SILENCE_MAX_S or before_s < WARM_UP_S:
                continue
            # Each step of its own may have left it silent, and it waits for its first probes.
            own = faults.during(DISCONNECTING - LINKS, after_s - FAILOVER_S, after_s)
            if not any(step.host == edge for step in own):
                yield f"{edge} gave no answer from {before_s:.2f} s to {after_s:.2f} s"


def fences_hold(scenario: Scenario, trace: Trace) -> Iterator[str]:
    """A client inside a fence never gets a region outside it, or a server there (rule 16)."""
    for answer in trace.answers:
        if _is_fenced(answer) and set(answer.regions) - {FENCE_REGION}:
            yield f"outside the fence: {answer}"
    for visit in trace.visits:
        if _is_fenced(visit) and scenario.topology.region_of(visit.server) not in {
            "",
            FENCE_REGION,
        }:
            yield f"outside the fence: {visit}"


def answers_leave_dead_regions(scenario: Scenario, trace: Trace) -> Iterator[str]:
    """Promise 5: a connected edge names no silent region while an allowed one answers (rule 6).

    It leaves at once for a healthy region. For any other, such as a drained one or one without
    servers, it may wait for `probe.grace_period`. A forced state, a leader and a manual failback take
    precedence. So would `when_all_down: fallback`, but these scenarios have the default.
    """
    faults = Faults(scenario)
    for death in _deaths(faults):
        deadline_s = _failover_deadline_s(faults, death)
        for answer in _steered(trace):
            if (
                deadline_s < answer.at_s < death.until_s
                and death.host in answer.regions
                and not faults.is_forced(Action.FORCE_UP, death.host, answer.at_s)
                and (_can_fail_over(faults, death, answer) or _has_waited(faults, death, answer))
            ):
                yield f"{answer.at_s - death.at_s:.2f} s after '{death}': {answer}"


def _deaths(faults: Faults) -> Iterator[Step]:
    """Yield a step for each time in which all nodes of a region were dead."""
    topology = faults.topology
    fatal = [step for step in faults.steps if step.action in FATAL]
    for region in topology.regions:
        by_node = [
            [step for step in fatal if node in topology.expand(step.host)]
            for node in topology.nodes_of(region)
        ]
        for steps in itertools.product(*by_node):
            last = max(steps, key=lambda step: step.at_s)
            for_s = min(step.until_s for step in steps) - last.at_s
            if for_s > 0:
                action = max((step.action for step in (last, *steps)), key=stall_s)
                yield replace(last, action=action, host=region, for_s=for_s)


def _failover_deadline_s(faults: Faults, death: Step) -> float:
    """Return when answers must have left a region.

    An observer that fails before it has reported the death has voted "up" for the last time.
    """
    noticed_s = death.at_s + failover_s(faults.topology, death.action)
    deadline_s = noticed_s
    for step in faults.during(DISCONNECTING, death.at_s - FRESH_S, noticed_s):
        if step.at_s != death.at_s:
            # Maintenance stops its nodes at some time during the step.
            last_vote_s = noticed_s if step.action in RESTARTS else step.at_s
            deadline_s = max(deadline_s, last_vote_s + FRESH_S + SILENCE_MAX_S)
    return deadline_s


def _can_fail_over(faults: Faults, death: Step, answer: Answer) -> bool:
    """Return whether the edge has fresh evidence of a death, and a healthy alternative."""
    # The votes of a slow observer are late, and may keep the others from a majority.
    is_recent = answer.at_s < death.at_s + stall_s(death.action) + NODE_RECOVERY_S
    if is_recent and faults.during(DEGRADING, death.at_s - FRESH_S, answer.at_s):
        return False
    # If several regions fail together, `probe.grace_period` delays the failover on purpose.
    for other in _deaths(faults):
        if other.host != death.host and abs(other.at_s - death.at_s) < FAILOVER_S:
            return False
    is_connected = faults.is_connected(answer.edge, death.at_s, answer.at_s)
    return is_connected and faults.has_alternative(death.host, answer)


def _has_waited(faults: Faults, death: Step, answer: Answer) -> bool:
    """Return whether the edge has seen the death, and an allowed region answer, for the longest wait."""
    since_s = answer.at_s - GRACE_PERIOD_S - failover_s(faults.topology, death.action)
    until_s = answer.at_s + ANSWER_MAX_S
    if since_s < death.at_s or not faults.is_connected(answer.edge, since_s, until_s):
        return False
    return any(
        faults.answers_probes(region, since_s, until_s)
        and not faults.is_forced(Action.FORCE_DOWN, region, answer.at_s)
        for region in faults.permitted(answer)
    )


def healthy_regions_stay(scenario: Scenario, trace: Trace) -> Iterator[str]:
    """Clients get their usual region while it is healthy.

    So neither the loss of the store, nor that of an edge or its network, nor a single observer, nor
    a wrong clock, a full disk or a bad configuration moves them (rules 2, 3, 4, 5, 9 and 12).
    """
    faults = Faults(scenario)
    usual: dict[tuple[str, str], tuple[str, ...]] = {}
    for answer in _steered(trace):
        question = answer.service, answer.client
        if answer.at_s < WARM_UP_S:
            usual[question] = answer.regions
        elif answer.regions != usual.get(question, answer.regions):
            [region] = usual[question]
            if faults.is_healthy(region, answer.edge, answer.at_s):
                yield f"{region} was healthy: {answer}"


def overrides_hold(scenario: Scenario, trace: Trace) -> Iterator[str]:
    """An edge that has an override applies it until its end, whatever fails (rules 4 and 8)."""
    faults = Faults(scenario)
    for step in faults.steps:
        takes_out = step.action in {Action.DRAIN, Action.FORCE_DOWN, Action.DEPLOY_NODES} or (
            step.action is Action.WEIGHT and not step.amount
        )
        if not (takes_out and step.accepted) or step.host not in scenario.topology.regions:
            continue
        answers = [answer for answer in _steered(trace) if step.host in answer.regions]
        if not any(step.overlaps(answer.at_s, answer.at_s) for answer in answers):
            continue
        from_s, until_s = _active_time(step, trace)
        for answer in answers:
            if (
                from_s < answer.at_s < until_s - ANSWER_MAX_S
                and _has_override(faults, step, answer.edge, from_s, answer.at_s)
                and faults.has_alternative(step.host, answer)
            ):
                yield f"despite '{step}': {answer}"


def _active_time(step: Step, trace: Trace) -> tuple[float, float]:
    """Return when the command of an override ended, and when it expired or its removal began."""
    first, *later = (
        command
        for command in trace.commands
        if step.host in command.arguments
        and step.at_s <= command.at_s <= step.until_s
        and ("weight" in command.arguments) == (step.action is Action.WEIGHT)
    )
    expiry_s = step.until_s - (first.until_s - first.at_s)
    if "--for" in first.arguments:  # another command may have delayed the end of the step
        duration = first.arguments[first.arguments.index("--for") + 1]
        expiry_s = first.at_s + float(duration.removesuffix("s"))
    return first.until_s, min((command.at_s for command in later), default=expiry_s)


def _has_override(faults: Faults, step: Step, edge: str, set_s: float, at_s: float) -> bool:
    """Return whether an edge must have an override that was set at `set_s`."""
    own = {other.action for other in faults.steps if other.host == edge}
    if Action.FILL_DISK in own and own & {Action.KILL, Action.POWER_OFF, Action.RESTART}:
        return False  # it may not have been saved
    if edge == step.on:
        return True
    arrival_s = set_s + faults.spread_s
    return at_s > arrival_s and faults.can_share(step.on, edge, set_s, arrival_s)


def leaders_are_followed(scenario: Scenario, trace: Trace) -> Iterator[str]:
    """A `leader` service is answered only with its single leader (rule 17).

    An edge may keep a former leader while it has no evidence of the new one.
    """
    faults = Faults(scenario)
    switchovers = [step for step in faults.steps if step.action is Action.SWITCHOVER]
    for answer in trace.answers:
        if answer.service != LEADER or answer.at_s < WARM_UP_S:
            continue
        if answer.rcode == "SERVFAIL" and _may_be_cut_off(faults, answer):
            continue
        done = [step for step in switchovers if step.until_s <= answer.at_s + ANSWER_MAX_S]
        leaders = [FIRST_LEADER, *(step.host for step in done)]
        if done and _has_seen(faults, done[-1], answer):
            leaders = leaders[-1:]
        leaders += _apparent_leaders(faults, answer)
        if len(answer.regions) != 1 or answer.regions[0] not in leaders:
            yield f"the leader is {' or '.join(leaders)}: {answer}"


def _may_be_cut_off(faults: Faults, answer: Answer) -> bool:
    """Return whether a leader has stepped down, and an edge may hear none of the other edges."""
    others = set(faults.topology.edges) - {answer.edge}
    if not others or not faults.during(OF_DATABASE, 0.0, answer.at_s):
        return False
    return not any(
        faults.can_share(answer.edge, other, answer.at_s, answer.at_s) for other in others
    )


def _has_seen(faults: Faults, switchover: Step, answer: Answer) -> bool:
    """Return whether an edge must know the result of a switchover."""
    # Three checks take three round trips each: TCP, TLS and the request.
    seen_s = switchover.until_s + SWITCH_S + travel_s(faults.topology, round_trips=9)
    since_s = switchover.at_s - NODE_RECOVERY_S
    disturbing = DISCONNECTING | OF_DATABASE | {Action.DEPLOY_SERVERS}
    steps = faults.during(disturbing, since_s, seen_s)
    is_saved = not faults.during({Action.FILL_DISK}, since_s, answer.at_s)
    return answer.at_s > seen_s and steps == [switchover] and is_saved


def _apparent_leaders(faults: Faults, answer: Answer) -> Iterator[str]:
    """Yield each second primary that was the only reachable one, or that an override chose."""
    for split in faults.during({Action.SPLIT_BRAIN}, 0.0, answer.at_s + ANSWER_MAX_S):
        for step in faults.steps:
            is_of_database = step.action is Action.DEPLOY_SERVERS or (
                step.action in DISCONNECTING and step.host in faults.topology.servers
            )
            is_unreliable = step.action in DEGRADING
            is_chosen = step.action is Action.FORCE_DOWN
            is_switching = step.action is Action.SWITCHOVER
            if (is_of_database or is_unreliable or is_chosen or is_switching) and step.overlaps(
                split.at_s - SWITCH_S, split.until_s + SWITCH_S
            ):
                yield split.host
                break


def requests_succeed(scenario: Scenario, trace: Trace) -> Iterator[str]:
    """A request fails only after a fault of a region, or of the front door that it was sent to.

    So the store, other edges, clocks, disks and the operator's commands fail none (rule 12).
    """
    faults = Faults(scenario)
    harmful = (DISCONNECTING & FAULTS) | {Action.BAD_DEPLOY}
    for visit in trace.visits:
        if visit.status == 200 or visit.at_s < WARM_UP_S:
            continue
        is_front_door = visit.node in scenario.topology.edges
        if is_front_door and not faults.is_connected(visit.node, visit.at_s, visit.at_s):
            continue
        steps = faults.during(harmful, visit.at_s - REGION_RECOVERY_S, visit.at_s)
        if steps:  # the drain before a deploy may not have reached every edge
            steps += faults.during({Action.DEPLOY_NODES}, visit.at_s - ANSWER_MAX_S, visit.at_s)
        if not any(scenario.topology.region_of(host) for step in steps for host in step.hosts):
            yield f"failed: {visit}"


def sessions_stay(scenario: Scenario, trace: Trace) -> Iterator[str]:
    """A sticky session keeps its server while that is usable, also through drains and reloads."""
    if Feature.STICKY not in scenario.features:
        return
    faults = Faults(scenario)
    moving = (WEAKENING | {Action.SET_CLOCK}) - {Action.DRAIN, Action.WEIGHT}
    servers: dict[tuple[str, str, bool], str] = {}
    for visit in trace.visits:
        if not visit.server:
            continue
        visitor = visit.service, visit.client, visit.node in scenario.topology.edges
        previous = servers.get(visitor, visit.server)
        servers[visitor] = visit.server
        if previous == visit.server or visit.at_s < WARM_UP_S:
            continue
        steps = faults.during(moving, visit.at_s - REGION_RECOVERY_S, visit.at_s)
        # The region that forwards a request counts, too: it may not reach the session's region.
        if not any(scenario.topology.region_of(host) for step in steps for host in step.hosts):
            yield f"moved from {previous}: {visit}"


STEERING_INVARIANTS = (
    answers_have_addresses,
    scopes_are_true,
    edges_keep_answering,
    fences_hold,
    answers_leave_dead_regions,
    healthy_regions_stay,
    overrides_hold,
    leaders_are_followed,
    requests_succeed,
    sessions_stay,
)
