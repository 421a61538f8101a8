"""round_robin: servers take turns by weight, in the same order as in nginx.

The picker is in balancer/selection/smooth_round_robin.py.
"""

from dataclasses import dataclass
from typing import ClassVar

from gslb.balancer.selection.algorithm import ALGORITHMS
from gslb.balancer.selection.smooth_round_robin import SmoothRoundRobinPicker
from gslb.model import Algorithm, Server


@ALGORITHMS.register("round_robin", "weighted_round_robin", "roundrobin", "wrr")
@dataclass(frozen=True, slots=True)
class RoundRobin(Algorithm):
    """Servers take turns by weight. No options."""

    ignores_load: ClassVar[bool] = True

    def build(self, servers: tuple[Server, ...]) -> SmoothRoundRobinPicker:
        return SmoothRoundRobinPicker(servers)
