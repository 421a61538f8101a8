"""Scenarios in which crowds load servers of finite capacity: some with names, and random ones."""

from __future__ import annotations

import random
from dataclasses import dataclass, fields, replace

from tests.simulation.crowds import Crowd
from tests.simulation.programs import BROKEN_PATH, COST_S, POLL_PATH
from tests.simulation.scenario import LOSSES, ROUND_TRIPS_S, WARM_UP_S
from tests.simulation.topology import LOCATIONS, Topology

WORKERS_PER_REGION = 8
CAPACITY_PER_S = WORKERS_PER_REGION / COST_S  # of each region: 50
FAULT_S = WARM_UP_S + 15.0
REACTION_S = 20.0  # the aims leave out this much after a fault


@dataclass(frozen=True, slots=True)
class Condition:
    """What is wrong with a region. See FiniteServer for the last three.

    Attributes:
        is_dead: Its load balancer is killed.
        has_no_servers: Its servers are killed.
        fails_checks: Its servers respond to health checks with 503.
    """

    is_dead: bool = False
    has_no_servers: bool = False
    fails_checks: bool = False
    error_share: float = 0.0
    delay_s: float = 0.0
    is_cold: bool = False

    def __str__(self) -> str:
        values = {field.name: getattr(self, field.name) for field in fields(self)}
        return " ".join(f"{name}={value}" for name, value in values.items() if value) or "healthy"


# What a change adds to the route of a region. All but the first break every request, but no check.
ROUTE_EDITS = {
    "harmless": {"response_headers": {"set": {"X-Release": "2"}}},
    "500": {"rewrite": {"path": BROKEN_PATH}},
    "403": {"allow": ["172.16.0.0/12"]},
    "timeout": {"rewrite": {"path": POLL_PATH}},
}


@dataclass(frozen=True, slots=True)
class Change:
    """A `gslb apply` that makes one of the ROUTE_EDITS in some regions."""

    edit: str
    regions: tuple[str, ...]

    @property
    def is_harmless(self) -> bool:
        return self.edit == "harmless"


@dataclass(frozen=True, slots=True)
class Phase:
    """A period in which neither the load nor the condition of a region changes.

    Attributes:
        conditions: By region. All others are healthy.
        aim: The share of the requests that may fail; by default, a little above the unavoidable.
        reaction_s: How much of the beginning the aim leaves out.
        change: It is applied at the beginning. Only the last phase can have one.
    """

    name: str
    from_s: float
    until_s: float
    conditions: dict[str, Condition]
    aim: float | None = None
    reaction_s: float = REACTION_S
    change: Change | None = None

    def condition_of(self, region: str) -> Condition:
        return self.conditions.get(region, Condition())


@dataclass(frozen=True, slots=True)
class LoadScenario:
    """Everything that determines a run. Times are virtual seconds since the start of the cluster.

    Attributes:
        phases: One follows the other. Before the first, the cluster is healthy.
        is_external: Whether each region's only server plays a load balancer other than gslb.
            Such a region declares its `capacity`.
    """

    topology: Topology
    crowds: tuple[Crowd, ...]
    phases: tuple[Phase, ...]
    steering: str = "nearest"
    has_redis: bool = False
    is_external: bool = False
    seed: int = 1

    def __str__(self) -> str:
        topology = self.topology
        nodes = "external" if self.is_external else f"of {topology.nodes_per_region}"
        parts = [
            f"{topology.region_count} regions {nodes}",
            "Redis" if self.has_redis else "no Redis",
            f"{topology.round_trip_s * 1000:g} ms" if topology.round_trip_s else "",
            f"{topology.loss:.0%} loss" if topology.loss else "",
            " + ".join(f"{crowd.requests_per_s:g}" for crowd in self.crowds) + " requests/s",
        ]
        return ", ".join(filter(None, parts))


# Named scenarios. A and B are neighbours, and C is on another continent.

A, B, C = "madrid", "dublin", "virginia"
TWO = Topology(region_count=2, servers_per_region=4, region_sites=(A, B, C))
THREE = replace(TWO, region_count=3)
DEAD = Condition(is_dead=True)


def _in_both(condition: Condition) -> dict[str, Condition]:
    return {A: condition, B: condition}


_NEIGHBOURS = Crowd(A, 35), Crowd(B, 35), Crowd(C, 10)

NAMED = {
    "slow": LoadScenario(
        TWO,
        (Crowd(A, 25), Crowd(B, 5, is_measured=False)),
        (Phase("responses take 8 s", 30, 120, {A: Condition(delay_s=8)}, aim=0.03),),
    ),
    "errors": LoadScenario(
        TWO,
        (Crowd(A, 25), Crowd(B, 5, is_measured=False)),
        (
            Phase("30 % errors", 30, 90, {A: Condition(error_share=0.3)}, aim=0.03),
            Phase("100 % errors", 90, 170, {A: Condition(error_share=1)}, aim=0.03),
        ),
    ),
    "shared-dependency": LoadScenario(
        TWO,
        (Crowd(A, 30), Crowd(B, 30)),
        (Phase("all checks fail", 30, 80, _in_both(Condition(fails_checks=True)), aim=0.01),),
    ),
    "neighbour": LoadScenario(
        THREE, _NEIGHBOURS, (Phase("a third has room", 35, 155, {A: DEAD}, aim=0.03),)
    ),
    "neighbour-external": LoadScenario(
        replace(THREE, servers_per_region=1),
        _NEIGHBOURS,
        (Phase("a third has room", 35, 155, {A: DEAD}, aim=0.05),),
        is_external=True,
    ),
    "cascade": LoadScenario(
        THREE,
        (Crowd(A, 38), Crowd(B, 38), Crowd(C, 39)),
        (Phase("survivors are short", 35, 130, {A: DEAD}, aim=0.17),),
    ),
    "cold": LoadScenario(
        TWO,
        (Crowd(A, 38),),
        (
            Phase("no servers", 25, 55, {A: Condition(has_no_servers=True)}),
            # gslb chooses when clients return, so it needs no time to react.
            Phase("cold caches", 55, 170, {A: Condition(is_cold=True)}, aim=0.01, reaction_s=0),
        ),
        steering="failover",
    ),
    "flood": LoadScenario(
        TWO,
        (Crowd(A, 30, is_measured=False), Crowd(B, 30), Crowd(A, 90, 30, is_measured=False)),
        (Phase("beside a flood", 30, 120, {}, aim=0.15),),
    ),
    "bad-change": LoadScenario(
        THREE,
        (Crowd(A, 10), Crowd(B, 10), Crowd(C, 10)),
        (Phase("a route breaks", 30, 75, {}, aim=0, change=Change("500", (B, C))),),
        has_redis=True,
    ),
    "no-harm": LoadScenario(
        TWO,
        (
            Crowd(A, 20),
            Crowd(B, 20),
            Crowd(A, 10, 90, 125, paths=(POLL_PATH,), is_measured=False),
            Crowd(B, 10, 90, 125, paths=(POLL_PATH,), is_measured=False),
            Crowd(A, 15, 125, 155, networks=1, paths=(BROKEN_PATH,), is_measured=False),
            Crowd(A, 30, 155, networks=20, paths=(BROKEN_PATH,), is_measured=False),
        ),
        (
            Phase("5 % errors in all", 25, 55, _in_both(Condition(error_share=0.05))),
            Phase("30 % errors in all", 55, 90, _in_both(Condition(error_share=0.3))),
            Phase("long polls", 90, 125, {}),
            Phase("bad URL, 1 network", 125, 155, {}),
            Phase("bad URL, 20 networks", 155, 225, {}),
        ),
    ),
}


# Random scenarios


def generate_load(seed: int) -> LoadScenario:
    """Return the load scenario of a seed: one fault or none, in one region or in all."""
    chance = random.Random(seed)
    region_count = chance.randint(2, 4)
    topology = Topology(
        region_count=region_count,
        region_sites=tuple(chance.sample(list(LOCATIONS), region_count)),
        nodes_per_region=chance.choice((1, 1, 2)),
        round_trip_s=chance.choice(ROUND_TRIPS_S),
        loss=chance.choice(LOSSES),
    )
    regions = topology.regions
    resolvers = chance.choice((0, 0, 3))
    crowds = [Crowd(region, chance.randint(10, 35), resolvers=resolvers) for region in regions]
    region = chance.choice(regions)
    errors = Condition(error_share=chance.choice((0.2, 0.5, 1.0)))
    slow = Condition(delay_s=chance.choice((3.0, 8.0)))
    conditions = {}
    match name := chance.choice(("healthy", "one", "one", "one", "all", "surge")):
        case "one":
            conditions = {region: chance.choice((DEAD, errors, slow))}
            name = f"{region} {conditions[region]}"
        case "all":
            conditions = dict.fromkeys(regions, chance.choice((errors, slow)))
            name = f"all {conditions[region]}"
        case "surge":
            crowds.append(Crowd(region, chance.randint(30, 60), FAULT_S, resolvers=resolvers))
            name = f"{region} surge"
    phase = Phase(name, FAULT_S, FAULT_S + 100, conditions)
    has_redis = chance.choice((False, True))
    if has_redis and not name.endswith("surge") and set(conditions) in (set(), set(regions)):
        # During an incident, a change must go through. Otherwise it breaks some of the regions.
        edit = "harmless" if conditions else chance.choice(list(ROUTE_EDITS))
        changed = tuple(chance.sample(regions, chance.randint(2, region_count)))
        phase = replace(phase, name=f"{name}, {edit} change", change=Change(edit, changed))
    return LoadScenario(topology, tuple(crowds), (phase,), has_redis=has_redis, seed=seed)
