"""The round trips between the sites of a cluster."""

import itertools
from functools import cache

from gslb.model import Location
from gslb.steering.distance import distance_km
from tests.simulation.network import SYN_RTO_S
from tests.simulation.topology import LOCATIONS, Topology

# Light in fiber needs 10 µs for a kilometer and back, and cables make detours. From Dublin, this
# gives 98 ms to Virginia and 310 ms to Sydney. No two places on Earth get more than 360 ms.
ROUND_TRIP_PER_KM_S = 18e-6
# On lossy links, a packet is sometimes lost twice, and the second timeout is twice as long.
RETRANSMISSION_S = 3 * SYN_RTO_S


def round_trips_s(uniform_s: float | None) -> dict[tuple[str, str], float]:
    """Return the round trip for each pair of sites: `uniform_s`, or else a realistic one."""
    pairs = itertools.permutations(LOCATIONS, 2)
    return {pair: uniform_s or _realistic_round_trip_s(*pair) for pair in pairs}


def travel_s(topology: Topology, *, round_trips: int) -> float:
    """Return how much longer than on a local network an exchange may take in a cluster."""
    retransmission_s = RETRANSMISSION_S if topology.loss else 0.0
    return round_trips * _longest_round_trip_s(topology) + retransmission_s


@cache
def _longest_round_trip_s(topology: Topology) -> float:
    sites = set(map(topology.site_of, topology.hosts))
    by_pair = round_trips_s(topology.round_trip_s)
    return max((by_pair[pair] for pair in itertools.permutations(sites, 2)), default=0.0)


def _realistic_round_trip_s(site: str, other: str) -> float:
    start = Location(*LOCATIONS[site])
    end = Location(*LOCATIONS[other])
    return distance_km(start, end) * ROUND_TRIP_PER_KM_S
