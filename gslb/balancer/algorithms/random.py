"""random: picks a random server, with a probability in proportion to its weight.

It keeps no state, and workers need not agree. The shares are accurate over many requests, but not
over a few. The random numbers come from balancer/selection/weighted_sampler.py.
"""

from collections.abc import Container
from dataclasses import dataclass
from typing import ClassVar

from gslb.balancer.selection.algorithm import ALGORITHMS, PICK_TRIES_MAX
from gslb.balancer.selection.weighted_sampler import WeightedSampler
from gslb.model import Algorithm, Server


class RandomPicker:
    """Draws a server by weight."""

    __slots__ = ("_sampler", "_servers")

    def __init__(self, servers: tuple[Server, ...]) -> None:
        self._servers: tuple[Server, ...] = ()
        self._sampler = WeightedSampler()
        self.update(servers)

    def pick(self, key: bytes | int | None, now: float, skip: Container[str]) -> Server | None:
        servers = self._servers
        sampler = self._sampler
        if not servers:
            return None
        if not sampler.seeded:
            sampler.seed(servers, now)
        for _ in range(PICK_TRIES_MAX):
            server = servers[sampler.sample()]
            if server.id not in skip:
                return server
        return None

    def started(self, server: Server) -> None:
        """Not used: the choice does not depend on running requests."""

    def ended(self, server: Server) -> None:
        """Not used: the choice does not depend on running requests."""

    def update(self, servers: tuple[Server, ...]) -> None:
        if servers != self._servers:
            self._servers = servers
            self._sampler.set_weights([server.weight for server in servers])


@ALGORITHMS.register("random")
@dataclass(frozen=True, slots=True)
class Random(Algorithm):
    """A random server, by weight. No options."""

    ignores_load: ClassVar[bool] = True

    def build(self, servers: tuple[Server, ...]) -> RandomPicker:
        return RandomPicker(servers)
