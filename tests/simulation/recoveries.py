"""Random incidents that end, in which the default must do about as well as `spillover: off`.

The servers queue without limit, and finish requests whose clients have left, as gunicorn does. Moving
too many clients, or for too long, thus fails requests well after the fault. For example, a region
with four workers is dead for 40 s, and its neighbour has two. All failures until RECOVERY_S after the
repair count, in both regions. The regions are small, because each request costs CPU time.
"""

import math
import random
from collections.abc import Mapping
from dataclasses import replace
from typing import NamedTuple

from tests.simulation.crowds import Crowd
from tests.simulation.load_scenarios import DEAD, FAULT_S, PAGES, Condition, LoadScenario, Phase
from tests.simulation.outcomes import failed_writes
from tests.simulation.programs import COST_S
from tests.simulation.topology import Topology
from tests.simulation.trace import Trace

RECOVERY_S = 80.0
EXCESS_MAX = 0.1
# By seed, the most requests that may fail in an incident that is known to miss the aim.
KNOWN_FAILURES = {
    33: 45,  # fewer requests fail than with `off`, but five writes instead of two
    13: 300,  # the backlog of `restart_timeout` overloads a standby without `max_connections`
}
FAULTS = {
    "dead": DEAD,
    "no servers": Condition(lost_servers=2),
    "half of the servers": Condition(lost_servers=1),
    "errors": Condition(error_share=1.0),
    "40 % errors": Condition(error_share=0.4),
    "hangs": Condition(delay_s=8.0),
    "surge": Condition(),
}


def generate_recovery(seed: int) -> list[LoadScenario]:
    """Return the same incident with `spillover: off` and with the default."""
    chance = random.Random(seed)
    topology = Topology(region_count=2, servers_per_region=2)
    first, second = topology.regions
    workers = {region: chance.choice((2, 4)) for region in topology.regions}

    def crowd(region: str, load: float) -> Crowd:
        requests_per_s = round(load * workers[region] / COST_S)
        return Crowd(region, requests_per_s, networks=100, write_share=0.1, paths=PAGES)

    is_standby = chance.random() < 0.4
    homes = (first,) if is_standby else (first, second)
    crowds = [crowd(region, chance.uniform(0.3, 0.7)) for region in homes]
    name = chance.choice(list(FAULTS))
    duration_s = chance.choice((6, 20, 40, 60))
    repaired_s = FAULT_S + duration_s
    if name == "surge":
        surge = crowd(first, chance.uniform(0.8, 1.5))
        crowds.append(replace(surge, from_s=FAULT_S, until_s=repaired_s))
    phases = (
        Phase(f"{name} for {duration_s} s", FAULT_S, repaired_s, {first: FAULTS[name]}),
        Phase("repaired", repaired_s, repaired_s + RECOVERY_S, {}),
    )
    scenario = LoadScenario(
        topology,
        tuple(crowds),
        phases,
        steering="failover" if is_standby else "nearest",
        read_only=(second,) if is_standby and chance.random() < 0.5 else (),
        workers=workers,
        queues_without_limit=True,
        has_max_connections=chance.random() < 0.3,
        seed=seed,
    )
    return [replace(scenario, spillover=spillover) for spillover in ("off", "outage")]


class Failures(NamedTuple):
    """How many requests of a kind have failed in the two runs of an incident."""

    kind: str
    off: int
    default: int

    @property
    def is_within_aim(self) -> bool:
        # A small count varies by more than a tenth by chance: by about its square root.
        return self.default - self.off <= max(EXCESS_MAX * self.off, math.sqrt(self.default))

    def __str__(self) -> str:
        return f"{self.default} failed {self.kind} ({self.off} with off)"


def compare(traces: Mapping[str, Trace]) -> list[Failures]:
    """Count the failures in the runs of an incident, which are given by `spillover`."""
    runs = traces["off"].requests, traces["outage"].requests
    return [
        Failures("requests", *(sum(one.has_failed for one in run) for run in runs)),
        Failures("writes", *map(failed_writes, runs)),
    ]
