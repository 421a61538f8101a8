"""power_of_two: of two random servers, picks the one with fewer active requests per weight.

The candidates are drawn by weight, and the first wins a tie, so the shares follow the weights even
while most servers are idle. If they were drawn uniformly, a server with a hundred times the weight
of a thousand others would hardly ever be a candidate.

References:
    Mitzenmacher: The power of two choices in randomized load balancing, IEEE TPDS 12(10), 2001.
"""

from collections.abc import Container
from dataclasses import dataclass

from gslb.balancer.selection.algorithm import ALGORITHMS, SharingPicker
from gslb.balancer.selection.inflight import ALONE, InflightCounters
from gslb.balancer.selection.weighted_sampler import WeightedSampler
from gslb.model import Algorithm, Server

CHOICES = 2
DRAWS_PER_CHOICE = 4  # a server may be drawn twice, or be in `skip`


class PowerOfTwoPicker(SharingPicker):
    """Picks the less loaded of two servers that are drawn by weight."""

    __slots__ = ("_active", "_candidate_count", "_inflight", "_sampler", "_servers")

    def __init__(self, servers: tuple[Server, ...]) -> None:
        self._inflight = ALONE
        self._active: dict[str, int] = {}  # running requests of all servers, usable or not
        self._servers: tuple[Server, ...] = ()
        self._sampler = WeightedSampler()
        self._candidate_count = 0
        self.update(servers)

    def pick(self, key: bytes | int | None, now: float, skip: Container[str]) -> Server | None:
        servers = self._servers
        sampler = self._sampler
        active = self._active
        if not servers:
            return None
        if not sampler.seeded:
            sampler.seed(servers, now)
        best = None
        lowest_load = 0.0
        choices_left = self._candidate_count
        for _ in range(choices_left * DRAWS_PER_CHOICE):
            server = servers[sampler.sample()]
            if server is best or server.id in skip:
                continue
            load = (active.get(server.id, 0) + self._inflight.others(server.id)) / server.weight
            if best is None or load < lowest_load:
                best = server
                lowest_load = load
            choices_left -= 1
            if not choices_left:
                break
        return best

    def share_inflight(self, counters: InflightCounters) -> None:
        """See SharingPicker."""
        self._inflight = counters

    def started(self, server: Server) -> None:
        self._active[server.id] = self._active.get(server.id, 0) + 1

    def ended(self, server: Server) -> None:
        active = self._active.get(server.id, 0)
        if active > 1:
            self._active[server.id] = active - 1
        elif active:
            del self._active[server.id]

    def update(self, servers: tuple[Server, ...]) -> None:
        if servers != self._servers:
            self._servers = servers
            self._candidate_count = min(CHOICES, len(servers))
            self._sampler.set_weights([server.weight for server in servers])


@ALGORITHMS.register("power_of_two", "least_request", "p2c")
@dataclass(frozen=True, slots=True)
class PowerOfTwo(Algorithm):
    """Of two random servers, the one with the least running requests / weight."""

    def build(self, servers: tuple[Server, ...]) -> PowerOfTwoPicker:
        return PowerOfTwoPicker(servers)
