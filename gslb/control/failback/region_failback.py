"""What a region node does for a manual failback: it reports its lost pools, and waits for a hold.

A region forwards requests to the standby only once it is held (rule 34), with one exception. Without
Redis and witnesses, a region's only node can't learn of the hold. So it assumes one when the edges'
probes have found it without servers for the whole `failover_delay`.
"""

import math
from collections.abc import Sequence
from itertools import islice

from gslb.balancer.self_report import has_servers
from gslb.control.cluster.members import Members
from gslb.control.failback.lost_pools import find_lost_pools
from gslb.control.failback.models import FAILING_MAX, LostPool
from gslb.control.failback.witnesses import Witnesses
from gslb.control.health.servers.monitor import ServerMonitor
from gslb.control.plans.component import Plans
from gslb.health.regions.region_view import RegionHealth
from gslb.model import Service, Status
from gslb.runtime.context import NodeContext

PROBE_LAG_S = 2.0  # an edge reads a self-report within `probe.interval` and this time


class RegionFailback:
    """Call `evaluate` with each Status.

    Attributes:
        lost_pools: The node's report.
        unheld_forwards: `Status.forwards_without_hold`.
    """

    def __init__(
        self,
        context: NodeContext,
        plans: Plans,
        members: Members,
        regions: RegionHealth,
        servers: ServerMonitor,
        witnesses: Witnesses,
    ) -> None:
        self._context = context
        self._plans = plans
        self._members = members
        self._regions = regions
        self._servers = servers
        self._witnesses = witnesses
        self._failing_probes_since = math.inf  # those of the edges, for lack of servers here
        self._edge_probes = 0
        self._edge_probed_at = -math.inf
        self.lost_pools: tuple[LostPool, ...] = ()
        self.unheld_forwards: frozenset[str] = frozenset()

    def evaluate(self, services: Sequence[Service], status: Status, now: float) -> None:
        """`services` are those with a manual failback."""
        self._report_lost_pools(services, status, now)
        self.unheld_forwards = self._find_unheld_forwards(services, status, now)
        is_held = any(self._context.region in regions for regions in status.held.values())
        # A hold may then begin or end at any moment.
        self._witnesses.is_urgent = is_held or bool(self.lost_pools)

    def _report_lost_pools(self, services: Sequence[Service], status: Status, now: float) -> None:
        reported_ms = {row.pool: row.since_ms for row in self.lost_pools}

        def since_ms(pool: str) -> int:
            if pool in reported_ms:
                return reported_ms[pool]
            failing_s = self._servers.health.failing_for_s(pool, now)
            return self._context.now_ms() - round(1000 * failing_s)

        rows = find_lost_pools(self._plans.plan, services, status, since_ms)
        lost = tuple(islice(rows, FAILING_MAX)) if services else ()
        if lost != self.lost_pools:
            self.lost_pools = lost
            self._members.own_changed.send()

    def _find_unheld_forwards(
        self, services: Sequence[Service], status: Status, now: float
    ) -> frozenset[str]:
        """Return `Status.forwards_without_hold`.

        Without Redis and witnesses, a node never learns of a hold. But the edges must have set one if
        each of their probes has found it without servers for the whole delay, and it has no sibling.
        """
        balancer = self._plans.plan.balancer
        if balancer is None or not services:
            return frozenset()
        here = balancer.region
        probe_gap_max_s = self._regions.options.interval_s + PROBE_LAG_S
        is_probed = now - self._last_edge_probe(now) <= probe_gap_max_s
        if is_probed and not has_servers(balancer, status):
            self._failing_probes_since = min(now, self._failing_probes_since)
        else:
            self._failing_probes_since = math.inf

        has_sibling = (self._plans.config.balancers[here].nodes or 1) > 1 or any(
            member.region == here for member in self._members.known.values()
        )
        is_alone = not (has_sibling or self._members.is_connected or self._witnesses.peers(now))
        seen_s = now - self._failing_probes_since - probe_gap_max_s
        return frozenset(
            service.name for service in services if is_alone and seen_s >= service.failover_delay_s
        )

    def _last_edge_probe(self, now: float) -> float:
        """Return when the workers were last seen to answer the probe of an edge."""
        counters = self._context.scoreboard.counters
        count = self._plans.series.total(counters, "gslb_http_edge_probes_total")
        if count != self._edge_probes:
            self._edge_probes = count
            self._edge_probed_at = now
        return self._edge_probed_at
