"""The round trips between the sites of a cluster."""

from __future__ import annotations

import itertools

from gslb.model import Location
from gslb.steering.distance import distance_km
from tests.simulation.topology import LOCATIONS

# Light in fiber needs 10 µs for a kilometer and back, and cables make detours. From Dublin, this
# gives 98 ms to Virginia and 310 ms to Sydney. No two places on Earth get more than 360 ms.
ROUND_TRIP_PER_KM_S = 18e-6


def round_trips_s(uniform_s: float | None) -> dict[tuple[str, str], float]:
    """Return the round trip for each pair of sites: `uniform_s`, or else a realistic one."""
    pairs = itertools.permutations(LOCATIONS, 2)
    return {pair: uniform_s or _realistic_round_trip_s(*pair) for pair in pairs}


def _realistic_round_trip_s(site: str, other: str) -> float:
    start = Location(*LOCATIONS[site])
    end = Location(*LOCATIONS[other])
    return distance_km(start, end) * ROUND_TRIP_PER_KM_S
