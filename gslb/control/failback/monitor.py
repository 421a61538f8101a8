"""The component of the manual failback. It joins the parts of edges and regions to the evaluation."""

import logging
import time
from collections.abc import Iterator, Mapping
from dataclasses import replace
from itertools import chain, islice

from gslb.common.events import emit
from gslb.common.text import some_names
from gslb.control.cluster.members import Members
from gslb.control.failback.catch_up import CatchUp
from gslb.control.failback.edge_holds import EdgeHolds
from gslb.control.failback.losses import Losses
from gslb.control.failback.lost_pools import lost_at_all_nodes, without_pools
from gslb.control.failback.missed_holds import Knowledge
from gslb.control.failback.models import FAILING_MAX, FAILOVERS, KNOWLEDGE, LOST_POOLS, LostPool
from gslb.control.failback.problems import (
    failback_pending,
    holds_unknown,
    new_holds,
    only_held_left,
    partly_served,
    unproven_losses,
)
from gslb.control.failback.record import KEPT
from gslb.control.failback.region_failback import RegionFailback
from gslb.control.failback.region_holds import RegionHolds
from gslb.control.failback.witnesses import Witnesses
from gslb.control.health.region_monitor import RegionMonitor
from gslb.control.health.servers.monitor import ServerMonitor
from gslb.control.overrides.component import OverrideControl
from gslb.control.overrides.holds import manual_services
from gslb.control.overrides.resolution import Facts, common_to_users
from gslb.control.plans.component import Plans
from gslb.health.overrides.display import without_covered_holds
from gslb.health.regions.region_reports import FRESH_S
from gslb.health.services.service_view import ServiceHealth
from gslb.model import OverrideTarget, Plan, RegionStatus, Service, Status
from gslb.model.problems import Problem
from gslb.runtime.component import Component, NodeSnapshot
from gslb.runtime.context import NodeContext
from gslb.steering.standbys import standbys_of

log = logging.getLogger("gslb.control")


class FailbackMonitor(Component):
    """Edges time the failover delays, and hold failed regions. Region nodes follow their reports.

    The evaluator calls `without_pools`, `evaluate`, `with_results` and `last_resort`, in this order.
    """

    def __init__(
        self,
        context: NodeContext,
        plans: Plans,
        members: Members,
        overrides: OverrideControl,
        *,
        regions: RegionMonitor,
        checks: ServiceHealth,
        servers: ServerMonitor,
        witnesses: Witnesses,
        is_cold_start: bool,
    ) -> None:
        self._context = context
        self._plans = plans
        self._members = members
        self._overrides = overrides
        self._monitor = regions
        self._regions = regions.health
        losses = Losses(context, plans, members, regions, checks, witnesses)
        self._edge = EdgeHolds(context, overrides, losses, witnesses)
        self._region = RegionFailback(context, plans, members, regions.health, servers, witnesses)
        self.catch_up = CatchUp(
            context, plans, members, overrides, witnesses, is_cold_start=is_cold_start
        )
        self._region_holds = RegionHolds(context, plans, members, overrides, self.catch_up)
        self._is_edge = context.role == "edge"
        self._services: list[Service] = []
        self._manual_regions: set[str] = set()  # those with gslb's balancer
        self._lost_pools: dict[tuple[str, str], LostPool] = {}  # by service and other region
        self._failovers_in_s: Mapping[str, int] = {}

    def configure(self, plan: Plan) -> None:
        self._services = manual_services(plan.services.values())
        names = {name for service in self._services for name in service.region_names}
        self._manual_regions = names & self._plans.config.balancers.keys()
        self.catch_up.configure(self._services)
        if self._is_edge:
            self._edge.configure(plan)

    async def stop(self) -> None:
        self.catch_up.save()

    # Evaluation

    def without_pools(self, health: Status, now: float) -> dict[str, RegionStatus]:
        """Return the health of the services that other regions report to have no pool left."""
        self._lost_pools = self._read_lost_pools(now) if self._services else {}
        return without_pools(health, self._lost_pools)

    def evaluate(self, facts: Facts, status: Status, now: float) -> Facts | None:
        """Time the failures in `status`, which was resolved from `facts`, and begin holds.

        Returns:
            The facts with any new holds, and with the failing regions that keep their clients for
            now. The caller must resolve them before it publishes a Status. None if there are neither.
        """
        self.catch_up.evaluate(status, now)
        at_edges = self._failovers_at_edges(status, now)
        if self._is_edge:
            self._edge.evaluate(
                status,
                self._lost_pools,
                at_edges,
                now,
                hears_edge=bool(self._members.of_region("", now)),
                is_isolated=self._regions.isolated,
            )
            self._failovers_in_s = self._edge.failovers_in_s()
            if self._failovers_in_s.keys() != status.failovers_in_s.keys():
                self._announce_delays(self._failovers_in_s.keys() - status.failovers_in_s.keys())
            kept = set(self._edge.keys_in(*KEPT))
        else:
            self._region.evaluate(self._services, status, now)
            self._region_holds.evaluate(self._services, status, now)
            self._failovers_in_s = at_edges
            kept = set(at_edges)
        overrides = self._overrides.active()
        if not kept and overrides == facts.overrides:
            return None
        doubts = {key: doubt.text for key, doubt in self._edge.doubts().items() if key in kept}
        return replace(facts, overrides=overrides, kept=kept, doubts=doubts)

    def _failovers_at_edges(self, status: Status, now: float) -> dict[str, int]:
        """Return `Status.failovers_in_s` from the other edges' reports: the soonest of each."""
        soonest: dict[str, int] = {}
        for edge in self._members.of_region("", now):
            if now - edge.current_at(FAILOVERS) > FRESH_S:
                continue
            for key, left_s in edge.get(FAILOVERS).items():
                target = OverrideTarget.parse(key)
                if target.region not in status.held.get(target.service, ()):
                    soonest[key] = min(left_s, soonest.get(key, left_s))
        return soonest

    def _announce_delays(self, keys: set[str]) -> None:
        self._members.own_changed.send()
        targets = [OverrideTarget.parse(key) for key in keys]
        for region in sorted({target.region for target in targets}):
            names = some_names(target.service for target in targets if target.region == region)
            text = f"{region} fails, but keeps the clients of {names} for `failover_delay`"
            emit(log, "failback", region, "delayed", text)

    def _read_lost_pools(self, now: float) -> dict[tuple[str, str], LostPool]:
        """Return what the other regions report, with times on this node's clock."""
        reports: dict[str, list[list[LostPool]]] = {}
        for node in self._members.alive(now):
            if node.region in self._regions.names:
                rows = node.get(LOST_POOLS) if now - node.current_at(LOST_POOLS) <= FRESH_S else ()
                shifted = [row._replace(since_ms=row.since_ms - node.ahead_ms) for row in rows]
                reports.setdefault(node.region, []).append(shifted)
        services = {service.name: service for service in self._services}
        return {
            (row.service, region): row
            for region, of_nodes in reports.items()
            for row in lost_at_all_nodes(of_nodes)
            if row.service in services and region in services[row.service].region_names
        }

    # Results

    def with_results(self, status: Status) -> Status:
        """Add the results of `evaluate`, and the standbys, to a Status with the final states."""
        if self._is_edge:
            held = set(chain.from_iterable(status.held.values()))
            told = self._manual_regions if self.catch_up.knowledge is Knowledge.SURE else ()
            self._monitor.tell_holds({region: region in held for region in told})
        return replace(
            status,
            failovers_in_s=self._failovers_in_s,
            may_be_held=frozenset(self.catch_up.possibly_held),
            start_wait=self.catch_up.start_wait or status.start_wait,
            forwards_without_hold=self._region.unheld_forwards,
            standbys={service.name: standbys_of(service, status) for service in self._services},
        )

    def last_resort(self) -> dict[str, tuple[str, ...]]:
        """Return the entries of `Status.last_resort` that keep clients where they were."""
        kept = self._edge.last_resort()
        return kept | common_to_users(self._plans.plan, kept)

    def report(self) -> Mapping[str, object]:
        report: dict[str, object] = {}
        if self._is_edge and self._failovers_in_s:
            report[FAILOVERS.name] = dict(islice(self._failovers_in_s.items(), FAILING_MAX))
        if (knowledge := self.catch_up.reported(time.monotonic())) is not Knowledge.SURE:
            report[KNOWLEDGE.name] = knowledge.value
        if self._region.lost_pools:
            report[LOST_POOLS.name] = [list(row) for row in self._region.lost_pools]
        return report

    def find_problems(self, snapshot: NodeSnapshot) -> Iterator[Problem]:
        if self.catch_up.start_wait is None:
            yield from holds_unknown(self.catch_up.possibly_held)
        if self._is_edge:
            active = without_covered_holds(self._overrides.active())
            yield from new_holds(active)
            pools = self._lost_pools
            staying = {pair: pools[pair] for pair in pools.keys() - self._edge.lost}
            yield from partly_served(staying, self._edge.with_clients(), self._services)
            yield from unproven_losses(self._edge.doubts(), snapshot.status)
            yield from failback_pending(active, snapshot.status, self._context.now_ms())
            yield from only_held_left(self._services, active, snapshot.status)
