"""Reports the tunnels that a region node keeps although servers are down. Edges show their number."""

from collections.abc import Mapping

from gslb.common.telemetry import total
from gslb.control.health.models import TUNNELS_LEFT
from gslb.control.plans.component import Plans
from gslb.model import ServerKey, State
from gslb.runtime.component import Component
from gslb.runtime.context import NodeContext
from gslb.runtime.publisher import Publisher


class TunnelMonitor(Component):
    """Counts all tunnels if some may be at servers that are down. A drain counts them itself."""

    def __init__(self, context: NodeContext, plans: Plans, publisher: Publisher) -> None:
        self._scoreboard = context.scoreboard
        self._plans = plans
        self._publisher = publisher

    def report(self) -> Mapping[str, object]:
        plan, status = self._plans.plan, self._publisher.status
        if plan.balancer is None or status.draining:
            return {}
        tunnels = total(self._scoreboard.counters, plan.counters, "gslb_http_tunnels")
        may_stay = tunnels and any(
            status.servers.get(str(ServerKey(pool.name, server.id))) is State.DOWN
            for pool in plan.balancer.pools.values()
            if not pool.close_on_down
            for server in pool.servers
        )
        return {TUNNELS_LEFT.name: tunnels} if may_stay else {}
