"""A scenario: the size of a cluster, and the faults and operations that it goes through."""

from __future__ import annotations

import json
import random
from collections.abc import Iterator
from dataclasses import asdict, dataclass, replace
from enum import StrEnum

from tests.simulation.topology import STORE, Topology

WARM_UP_S = 20.0  # no random step begins earlier, so that all nodes have seen each other
LARGE_SHARE = 0.03  # of random scenarios have 6 edges and 12 regions


class Action(StrEnum):
    """What a step does to its host. It is undone at the end of the step."""

    KILL = "kill"  # SIGKILL; the process is started again afterwards
    FREEZE = "freeze"  # SIGSTOP; the kernel still accepts connections
    ISOLATE = "isolate"  # no packet reaches or leaves the host
    PARTITION = "partition"  # no packet passes between the host and its peer
    BLOCK = "block"  # the same, but only from the host to its peer
    LOSE = "lose"  # the share `amount` of the host's packets is lost
    DELAY = "delay"  # the host's packets take `amount` seconds longer
    SET_CLOCK = "set_clock"  # the host's time of day jumps by `amount` seconds
    DRAIN = "drain"  # an operator drains the region
    RESTART = "restart"  # SIGTERM; the node is started again as soon as it has stopped


PLANNED = frozenset({Action.DRAIN, Action.RESTART})
FATAL = frozenset({Action.KILL, Action.FREEZE, Action.ISOLATE})


@dataclass(frozen=True, slots=True)
class Step:
    """A fault or an operation. Times are virtual seconds since the start of the cluster."""

    action: Action
    host: str
    at_s: float
    for_s: float
    peer: str = ""
    amount: float = 0.0

    @property
    def until_s(self) -> float:
        return self.at_s + self.for_s

    @property
    def hosts(self) -> set[str]:
        return {self.host, self.peer} - {""}

    def overlaps(self, from_s: float, to_s: float) -> bool:
        return self.at_s <= to_s and from_s <= self.until_s

    def __str__(self) -> str:
        peer = f" and {self.peer}" if self.peer else ""
        amount = f" by {self.amount:g}" if self.amount else ""
        return f"{self.at_s:g} s to {self.until_s:g} s: {self.action} {self.host}{peer}{amount}"


@dataclass(frozen=True, slots=True)
class Scenario:
    """Everything that determines a run.

    Attributes:
        seed: Determines all random numbers of the nodes and of the network.
    """

    seed: int
    topology: Topology
    steps: tuple[Step, ...] = ()

    @property
    def last_step_ends_s(self) -> float:
        return max((step.until_s for step in self.steps), default=WARM_UP_S)

    def to_json(self) -> str:
        return json.dumps(asdict(self))

    @classmethod
    def from_json(cls, text: str) -> Scenario:
        fields = json.loads(text)
        steps = [Step(**step | {"action": Action(step["action"])}) for step in fields["steps"]]
        return cls(fields["seed"], Topology(**fields["topology"]), tuple(steps))

    def simplifications(self) -> Iterator[Scenario]:
        """Yield the scenarios that have one step, one edge or one region less."""
        for step in self.steps:
            yield replace(self, steps=tuple(other for other in self.steps if other is not step))
        topology = self.topology
        smaller = []
        if topology.edge_count > 1:
            smaller.append(replace(topology, edge_count=topology.edge_count - 1))
        if topology.region_count > 2:
            smaller.append(replace(topology, region_count=topology.region_count - 1))
        for candidate in smaller:
            if all(step.hosts <= {*candidate.hosts, *candidate.regions} for step in self.steps):
                yield replace(self, topology=candidate)


def generate(seed: int) -> Scenario:
    """Return the random scenario of a seed. A host has at most one step at a time."""
    chance = random.Random(seed)
    if chance.random() < LARGE_SHARE:
        cluster = Topology(edge_count=6, region_count=12)
    else:
        cluster = Topology(chance.randint(1, 3), chance.randint(2, 4))
    steps: list[Step] = []
    for _ in range(chance.randint(1, 5)):
        step = _random_step(chance, cluster)
        same_host = (other for other in steps if other.host == step.host)
        if not any(other.overlaps(step.at_s, step.until_s) for other in same_host):
            steps.append(step)
    return Scenario(seed, cluster, tuple(sorted(steps, key=lambda step: step.at_s)))


def _random_step(chance: random.Random, cluster: Topology) -> Step:
    action = chance.choice([*Action, *sorted(FATAL)])
    at_s = round(WARM_UP_S + chance.uniform(0, 60), 1)
    for_s = round(chance.choice((2, 10, 60)) * chance.uniform(0.5, 1.5), 1)
    nodes = [*cluster.edges, *cluster.regions]
    host = chance.choice([*nodes, *cluster.regions, STORE, chance.choice(cluster.servers)])
    match action:
        case Action.PARTITION | Action.BLOCK:
            peer = chance.choice([other for other in (*nodes, STORE) if other != host])
            return Step(action, host, at_s, for_s, peer=peer)
        case Action.LOSE:
            return Step(action, host, at_s, for_s, amount=chance.choice((0.01, 0.1, 0.5)))
        case Action.DELAY:
            return Step(action, host, at_s, for_s, amount=chance.choice((0.05, 0.2, 1.0)))
        case Action.SET_CLOCK:
            return Step(action, host, at_s, for_s, amount=chance.choice((-86_400, -30, 30, 3600)))
        case Action.DRAIN:
            return Step(action, chance.choice(cluster.regions), at_s, for_s)
        case Action.RESTART:
            return Step(action, chance.choice(cluster.edges), at_s, for_s=10.0)
        case _:
            return Step(action, host, at_s, for_s)
