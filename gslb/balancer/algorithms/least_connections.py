"""least_connections: the server with the fewest active requests per unit of weight.

The picker is in balancer/selection/least_loaded.py.
"""

from dataclasses import dataclass

from gslb.balancer.selection.algorithm import ALGORITHMS
from gslb.balancer.selection.least_loaded import LeastLoadedPicker
from gslb.model import Algorithm, Server


@ALGORITHMS.register("least_connections", "weighted_least_connections", "least_conn", "leastconn")
@dataclass(frozen=True, slots=True)
class LeastConnections(Algorithm):
    """The fewest active requests per unit of weight; ties rotate by weight. No options."""

    def build(self, servers: tuple[Server, ...]) -> LeastLoadedPicker:
        return LeastLoadedPicker(servers)
