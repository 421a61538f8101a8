"""`nearest`: the region at the shortest distance from the client.

The distance follows the cables, and is adjusted by the region's `bias`. Regions that are hardly
farther away than the nearest one (up to `tie` times its distance) share its clients, by their
weights and a hash of the client, so that each client keeps its region. If the nearest region is
down, the next one takes its role. For a client whose location is unknown, the order doesn't change:
if `nearest` is the first policy, it is the declared order.

The bias is that of Route 53's geoproximity routing: +b shortens a distance d to d·(1 − b/100), and
−b lengthens it to d / (1 − b/100). So +50 turns 150 km into 75 km, and −50 turns it into 300 km.
"""

from bisect import bisect_right
from collections.abc import Hashable, Sequence
from dataclasses import dataclass, field
from typing import Annotated, ClassVar, Literal, cast

from annotated_types import Ge, Le

from gslb.model import Candidate, Client, ClientNetwork, Location, Note, PolicyResult, Region
from gslb.steering.cables import cable_km
from gslb.steering.distance import distance_km
from gslb.steering.hashing import rendezvous
from gslb.steering.policy import POLICIES

# The names of all regions, nearest first, and for each of them the rank at which its tie ends. It
# contains no distances, so that whole countries can share one.
Order = tuple[tuple[str, ...], tuple[int, ...]]
Point = tuple[float, float, str]  # latitude, longitude and country: all that distances depend on

# Up to this many regions, a client's view is their Order. With more, most locations have an order
# of their own, so storing it merges few classes, and takes much memory: for 500 regions and the
# shipped database, about 250 MB in the prefix table, and more in each worker. The view is then the
# client's Point, and the regions are ordered for each decision.
STORED_ORDER_MAX = 50


@POLICIES.register("nearest")
@dataclass(frozen=True, slots=True)
class Nearest:
    """Ranks regions by their distance from the client.

    Attributes:
        bias: The bias of each region, in percent.
        tie: Regions within this multiple of the shortest distance share the clients.
        weights: The weights of regions in a tie; 1 by default.
        distance: How distances are measured.
    """

    name: ClassVar[str]
    bias: dict[str, Annotated[int, Ge(-99), Le(99)]] = field(default_factory=dict)
    tie: Annotated[float, Ge(1.0), Le(2.0)] = 1.05
    weights: dict[str, Annotated[float, Ge(0.0), Le(1e6)]] = field(default_factory=dict)
    distance: Literal["cable", "great_circle"] = "cable"

    def regions_named(self) -> frozenset[str]:
        return frozenset(self.bias) | frozenset(self.weights)

    def classify(self, network: ClientNetwork, regions: tuple[Region, ...]) -> Order | Point | None:
        """Return what determines the order of `regions`, or None if the location is unknown."""
        location = network.location
        if location is None:
            return None
        if len(regions) > STORED_ORDER_MAX:
            return location.latitude, location.longitude, location.country
        return self._order(location, regions)

    def _order(self, location: Location, regions: Sequence[Region]) -> Order:
        # Round to metres, so that all edges rank alike even if their sines differ in the last bit.
        biased = [
            round(self._biased_km(self.measure_km(location, region), region.name), 3)
            for region in regions
        ]
        ranks = sorted(range(len(regions)), key=biased.__getitem__)
        distances = [biased[rank] for rank in ranks]
        names = tuple(regions[rank].name for rank in ranks)
        return names, tuple(bisect_right(distances, distance * self.tie) for distance in distances)

    def apply(
        self, candidates: tuple[Candidate, ...], view: Hashable, client: Client
    ) -> PolicyResult:
        """Rank all candidates by distance, and those tied for nearest by the client's hash."""
        if view is None:
            reason = "client not located: the order is kept"
            return PolicyResult(
                candidates,
                tuple(
                    Note("nearest", candidate.region.name, kept=True, reason=reason)
                    for candidate in candidates
                ),
            )
        view = cast("Order | Point", view)
        if len(view) == 3:  # a Point
            view = self._order(Location(*view), [candidate.region for candidate in candidates])
        names, tie_ends = view
        by_name = {candidate.region.name: candidate for candidate in candidates}
        ranks = [rank for rank, name in enumerate(names) if name in by_name]
        ranked = tuple(by_name[names[rank]] for rank in ranks)
        tied = bisect_right(ranks, tie_ends[ranks[0]] - 1) if ranks else 0
        if tied > 1:
            weights = self.weights
            shared = rendezvous(ranked[:tied], client.unit, lambda name: weights.get(name, 1.0))
            ranked = shared + ranked[tied:]
        return PolicyResult(ranked, self._notes(ranked, tied, client.location), hashed=tied > 1)

    def measure_km(self, client: Location, region: Region) -> float:
        if self.distance == "cable":
            return cable_km(client, region.location)
        return distance_km(client, region.location)

    def _biased_km(self, distance: float, name: str) -> float:
        bias = self.bias.get(name, 0)
        if bias >= 0:
            return distance * (1 - bias / 100)
        return distance / (1 + bias / 100)

    def _notes(
        self, ranked: tuple[Candidate, ...], tied: int, location: Location | None
    ) -> tuple[Note, ...]:
        notes = []
        for rank, candidate in enumerate(ranked):
            name = candidate.region.name
            if rank >= tied:
                reason = f"behind {ranked[0].region.name}"
            elif tied == 1:
                reason = "nearest"
            else:
                position = "first" if rank == 0 else "next"
                reason = f"{position} by client hash of {tied} within {self.tie:g} × the nearest"
            if location is not None:
                distance = self.measure_km(location, candidate.region)
                path = " by cable" if self.distance == "cable" else ""
                biased = ""
                if self.bias.get(name):
                    biased_km = self._biased_km(distance, name)
                    biased = f" counted as {biased_km:,.0f} km (bias {self.bias[name]:+d})"
                reason = f"{distance:,.0f} km{path}{biased}, {reason}"
            notes.append(Note("nearest", name, kept=True, reason=reason))
        return tuple(notes)
