"""Runs spillover. docs/concepts/outcomes.md has the design.

At a region node, this component collects the samples from the workers, and runs the controllers of
balancer/node_spillover.py. At every node, it applies the weights that other regions report.
"""

import asyncio
import logging
import time
from collections.abc import Callable, Iterator, Mapping
from dataclasses import replace
from functools import partial
from itertools import islice

from gslb.balancer.node_spillover import ClusterEvidence, NodeSpillover
from gslb.balancer.passive_health import PassiveHealth
from gslb.balancer.pool_outcomes import has_hanging_pages, seems_repaired, serves_most_clients
from gslb.common.events import emit
from gslb.common.logs import is_repeat
from gslb.common.text import counted, some_names
from gslb.control.cluster.members import Members
from gslb.control.health.problems.pools import HANG_HINT
from gslb.control.health.problems.spillover import moving_pools
from gslb.control.health.region_monitor import RegionMonitor
from gslb.control.health.responses import SpilloverRow, SpilloverSection
from gslb.control.health.servers.monitor import ServerMonitor
from gslb.control.plans.component import Plans
from gslb.control.problems.stays import STAYS, STAYS_MAX, FindSpares, StayNote, StayRow, stay_notes
from gslb.health.passive.client_errors import DeliveredVotes
from gslb.health.passive.spillover_controller import Phase
from gslb.health.regions.region_reports import FRESH_S, POOLS, SERVED_PER_S, pool_reports
from gslb.model import Plan, PoolSpillover, Service, ServicePool, State, Status
from gslb.model.problems import Problem
from gslb.runtime.component import Component, NodeSnapshot
from gslb.runtime.context import NodeContext
from gslb.runtime.messages import RequestSamples
from gslb.runtime.publisher import Publisher

INTERVAL_S = 0.9  # evaluations come every 0.25 s or sooner, so this gives about a second
EXPIRE_S = 5.0
LOGGED_MAX = 20  # changes that are logged at a time; one line counts the rest

log = logging.getLogger("gslb.control")


class SpilloverMonitor(Component):
    """The evaluator calls `evaluate` for each new Status.

    Args:
        is_standby: Returns whether steering sends none of a service's clients to a region.

    Attributes:
        passive_health: The measurement. It stays empty at an edge.
        node_spillover: The spillover that follows from it.
        delivered: What the node has delivered itself, for the canary of a revision.
    """

    def __init__(
        self,
        context: NodeContext,
        plans: Plans,
        publisher: Publisher,
        regions: RegionMonitor,
        servers: ServerMonitor,
        members: Members,
        is_standby: Callable[[str, Status, Service], bool],
    ) -> None:
        self._context = context
        self._region = context.region
        self._plans = plans
        self._regions = regions
        self._servers = servers
        self._members = members
        self._is_standby = is_standby
        self.passive_health = PassiveHealth()
        self.node_spillover = NodeSpillover(self.passive_health)
        self.delivered = DeliveredVotes()
        self._pool_spillover: Mapping[ServicePool, PoolSpillover] = {}
        self._updated_at = 0.0
        self._served_per_s = 0.0  # it stays 0 at a region's only node, to save traffic
        # The phase and the share for DNS that were last logged, unless all clients are kept.
        self._logged: dict[ServicePool, tuple[Phase, float]] = {}
        self._has_spillover = False
        self._returning_fast: set[str] = set()  # the pools for which that was logged
        self._publisher = publisher
        publisher.on(RequestSamples, self._receive)

    def configure(self, plan: Plan) -> None:
        if plan.balancer is not None:
            config = self._plans.config
            pools = {region: balancer.pools.keys() for region, balancer in config.balancers.items()}
            self.node_spillover.configure(plan, pools)

    def _receive(self, slot: int, message: RequestSamples) -> None:
        now = time.monotonic()
        self.delivered.add(message.samples, now)
        if self._region:
            self.passive_health.add(slot, message.samples, message.duration_s, now)

    async def run(self) -> None:
        while True:
            await asyncio.sleep(EXPIRE_S)
            self.delivered.expire(time.monotonic())

    def evaluate(self, status: Status, now: float) -> Status:
        """Add the spillover of this node's pools to an almost complete Status."""
        if self._region and now - self._updated_at >= INTERVAL_S:
            self._updated_at = now
            rates = self._sibling_rates(now)
            self._served_per_s = round(self.passive_health.served_per_s(now), 1) if rates else 0.0
            reports = self._regions.health.pool_reports
            round_trips_s = self._regions.round_trips_s()
            saturated = self._servers.saturated_pools(status)
            is_standby = partial(self._is_standby, self._region, status)
            cluster = ClusterEvidence(status, reports, round_trips_s, rates, saturated, is_standby)
            old = pool_reports(self._pool_spillover)
            self._pool_spillover = self.node_spillover.update(cluster, now)
            slow_pools = self._servers.health.slow_pools()
            self._servers.serving_most_clients = {
                pool for pool in slow_pools if serves_most_clients(self.passive_health, pool, now)
            }
            self._servers.with_hanging_pages = {
                pool for pool in slow_pools if has_hanging_pages(self.passive_health, pool, now)
            }
            self._log_changes()
            self._log_spillover()
            self._log_full_pools()
            self._log_fast_returns()
            if pool_reports(self._pool_spillover) != old:
                self._members.own_changed.send()
        return replace(
            status,
            pool_spillover=self._pool_spillover,
            full_regions=self.node_spillover.full_regions,
            failing_regions=self.node_spillover.failing_regions,
        )

    def _sibling_rates(self, now: float) -> list[float | None]:
        """Leave out the nodes that have just stopped or failed, or their clients would count twice."""
        return [
            node.get(SERVED_PER_S) if node.has_values else 0.0
            for node in self._members.of_region(self._region, now)
            if not node.has_left and now - node.current_at(SERVED_PER_S) <= FRESH_S
        ]

    def report(self) -> Mapping[str, object]:
        values: dict[str, object] = {SERVED_PER_S.name: self._served_per_s} if self._region else {}
        if reports := pool_reports(self._pool_spillover):
            values[POOLS.name] = [list(report) for report in reports]
        if rows := self._stay_rows():
            values[STAYS.name] = [list(row) for row in rows]
        return values

    def _stay_rows(self) -> list[StayRow]:
        offset_s = self._context.unix_s() - time.monotonic()
        rows = []
        for key, stay in islice(self.node_spillover.stays.items(), STAYS_MAX):
            at = stay.next_trial_at
            unix_s = None if at is None else round(at + offset_s)
            rows.append(StayRow(*key, stay.reason, stay.other, round(stay.error_rate, 2), unix_s))
        return rows

    # For operators

    def stays(self, spare_finder: Callable[[], FindSpares]) -> list[StayNote]:
        """Return why clients stay in failing regions, once for each service and pool of these."""
        reports = {node.node: node.get(STAYS) for node in self._members.alive(time.monotonic())}
        reports[self._context.node] = tuple(self._stay_rows())
        if not any(reports.values()):  # the usual case, which needs none of the finder's facts
            return []
        find_spares = spare_finder()
        # A region doesn't check itself, and so doesn't know that a service has left it.
        return [
            note
            for note in stay_notes(reports, self._plans.config, self._context.unix_s(), find_spares)
            if (health := self._publisher.status.of(note.service, note.region)) is None
            or health.state is not State.DOWN
        ]

    def _log_spillover(self) -> None:
        """Emit one event when the first service spills over, and one when the last has returned."""
        region = self._region
        moving = [
            one for one in self.node_spillover.controllers.values() if one.phase is Phase.MOVING
        ]
        if moving and not self._has_spillover:
            text = f"{region} {moving[0].cause.predicate}, so spillover to other regions begins"
            emit(log, "spillover", region, "active", text, level=logging.INFO)
        elif self._has_spillover and not moving:
            text = f"spillover from {region} has ended"
            emit(log, "spillover", region, "ended", text, level=logging.INFO)
        self._has_spillover = bool(moving)

    def _log_full_pools(self) -> None:
        full = {key.pool for key, own in self._pool_spillover.items() if own.is_full}
        for pool in sorted(full - {key.pool for key in self.node_spillover.lost}):
            if not is_repeat("full_pool", pool):
                text = f"pool {pool}: full, so it gets no spillover from other regions"
                reason = "all its servers are occupied, and requests are slow or fail"
                emit(log, "pool", pool, "full", text, reason=reason)

    def _log_fast_returns(self) -> None:
        controllers = self.node_spillover.controllers
        reasons = {key.pool: one.reason for key, one in controllers.items() if one.returns_fast}
        for pool in sorted(reasons.keys() - self._returning_fast):
            text = f"pool {pool}: its clients return quickly"
            emit(log, "pool", pool, "returning", text, level=logging.INFO, reason=reasons[pool])
        self._returning_fast = set(reasons)

    def _log_changes(self) -> None:
        """Emit an event when a trial or a move begins or ends, and when DNS follows."""
        old = self._logged
        self._logged = {
            key: (controller.phase, self._pool_spillover[key].dns_weight)
            for key, controller in self.node_spillover.controllers.items()
            if controller.phase is not Phase.KEEPING
        }
        changed = sorted({key for key, _ in old.items() ^ self._logged.items()})
        for key in changed[:LOGGED_MAX]:
            previous_phase, _ = old.get(key, (Phase.KEEPING, 1.0))
            self._log_change(key, previous_phase)
        if len(changed) > LOGGED_MAX:
            log.warning("spillover has changed for %d more services", len(changed) - LOGGED_MAX)

    def _log_change(self, key: ServicePool, previous_phase: Phase) -> None:
        clients = f"clients of {key.label}"
        controller = self.node_spillover.controllers.get(key)
        reason = controller.reason if controller is not None else "it has no requests any more"
        if key in self.passive_health.hanging():
            reason += f"; {HANG_HINT}"
        level = logging.INFO
        if controller is None or controller.phase is Phase.KEEPING:
            state = "kept"
            text = f"{self._region} serves all {clients} again"
        elif controller.phase is Phase.TRYING:
            state = "trial"
            text = (
                f"spillover trial: forwarding about {counted(controller.trial_size, 'client network')} "
                f"of {key.label} from {self._region} to {some_names(controller.destinations)}"
            )
        elif previous_phase is not Phase.MOVING:
            state = "moved"
            text = f"{self._region} {controller.cause.predicate}: {clients} spill over to other regions"
            level = logging.WARNING
        else:
            state = f"{self._pool_spillover[key].dns_weight:.2f}"
            text = f"DNS sends {self._pool_spillover[key].dns_weight:.0%} of the {clients} to {self._region}"
        details = {"reason": reason, "pool": key.pool, "service": key.service}
        emit(log, "weight", self._region, state, text, level=level, **details)

    def _rows(self) -> list[SpilloverRow]:
        return [
            SpilloverRow(service=key.service, pool=key.pool, **spill._asdict())
            for key, spill in self.node_spillover.spills.items()
        ]

    def find_problems(self, snapshot: NodeSnapshot) -> Iterator[Problem]:
        health = self.passive_health
        repaired = {
            key for key in self.node_spillover.spills if seems_repaired(health, key, snapshot.now)
        }
        return moving_pools(self._region, self._rows(), repaired)

    def describe(self) -> SpilloverSection:
        return SpilloverSection(self._rows())

    def gauge(self, put: Callable[..., None]) -> None:
        balancer = self._plans.plan.balancer
        lowest = dict.fromkeys(balancer.pools if balancer is not None else (), 1.0)
        for row in self._rows():
            lowest[row.pool] = min(lowest.get(row.pool, 1.0), row.share)
        for pool, share in lowest.items():
            put("gslb_pool_kept_ratio", share, pool=pool)
