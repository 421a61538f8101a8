"""Applies the overrides of `gslb pause` at one node, and reports its progress to the edges."""

import logging
from collections.abc import Mapping

from gslb.balancer.availability import of_pool
from gslb.balancer.routing.pool_services import PoolServices
from gslb.common.events import emit
from gslb.common.json_documents import json_fields
from gslb.control.cluster.members import Members
from gslb.control.cluster.nodes.old_worker_feed import OldWorkerFeed
from gslb.control.health.servers.monitor import ServerMonitor
from gslb.control.health.service_monitor import ServiceMonitor
from gslb.control.overrides.pauses.models import PAUSES
from gslb.control.overrides.pauses.node_pause import NodePause
from gslb.health.overrides.kinds import ServicePause
from gslb.health.overrides.override_map import OVERRIDES_MAX, Overrides
from gslb.health.primaries import Primaries
from gslb.model import Plan, Pool, State, Status
from gslb.model.pauses import Pause
from gslb.runtime.component import Component
from gslb.runtime.context import NodeContext
from gslb.runtime.messages import PauseProgress
from gslb.runtime.publisher import Publisher
from gslb.steering.restrictions import follows_leader

# Failed checks are expected for this time after a pause, while the old primary restarts as a standby.
GRACE_MS = 10_000
REPORTED_S = 60.0  # how long after its expiry a pause stays in the node's report

log = logging.getLogger("gslb.overrides")


class PauseControl(Component):
    """Decides which services are paused at this node, and tells the monitors to expect failures."""

    def __init__(
        self,
        context: NodeContext,
        publisher: Publisher,
        members: Members,
        overrides: Overrides,
        servers: ServerMonitor,
        services: ServiceMonitor,
        old_workers: OldWorkerFeed,
    ) -> None:
        self._context = context
        self._members = members
        self._overrides = overrides
        self._servers = servers
        self._services = services
        self._old_workers = old_workers
        self._plan: Plan
        self._pauses: dict[str, NodePause] = {}  # by id, the oldest first
        publisher.on(PauseProgress, self._record_progress)
        publisher.on_lost(self._forget_worker)

    def configure(self, plan: Plan) -> None:
        self._plan = plan

    def _pools_of(self, service: str) -> list[Pool]:
        """Return the pools of a service's routes, and the primaries that it may reach over TCP."""
        balancer = self._plan.balancer
        if balancer is None or service not in PoolServices.of(self._plan).local:
            return []
        return [
            pool
            for name, pool in balancer.pools.items()
            if service in PoolServices.of(self._plan).by_pool[name]
            or (pool.role and name in balancer.tcp_pools)
        ]

    def _running(self) -> dict[str, NodePause]:
        return {key: pause for key, pause in self._pauses.items() if pause.outcome is None}

    # Evaluation

    def evaluate(self, status: Status, now: float) -> dict[str, Pause]:
        """Return `Status.paused` for a Status that already has its servers and leaders."""
        now_ms = self._context.now_ms()
        overrides = self._overrides.pauses(now_ms)
        disturbed = {
            override.parsed_target.service
            for override in overrides.values()
            if override.is_active(now_ms)
            or (override.is_resuming and now_ms - override.since_ms < GRACE_MS)
        }
        self._services.paused = disturbed
        self._servers.paused = {pool.name for name in disturbed for pool in self._pools_of(name)}

        for key, override in overrides.items():
            if override.is_active(now_ms) and key not in self._pauses:
                self._begin(key, override, now)
        paused = {pause.service for pause in self._running().values()}
        for pause in self._running().values():
            pause.unpaused_services -= paused
            self._advance(pause, status, now)
        self._pauses = {
            key: pause
            for key, pause in list(self._pauses.items())[-OVERRIDES_MAX:]
            if now < pause.expires_at + REPORTED_S
        }
        return {one.service: Pause(key, one.expires_at) for key, one in self._running().items()}

    def _begin(self, key: str, override: ServicePause, now: float) -> None:
        service = override.parsed_target.service
        balancer = self._plan.balancer
        if balancer is None or service not in PoolServices.of(self._plan).local:
            return
        # Two edges may each have accepted a pause. Confirming one at a time lets one command run.
        if any(other.service == service for other in self._running().values()):
            return

        # A TCP pool that has no primary now may well belong to another application.
        pools = [
            pool.name
            for pool in self._pools_of(service)
            if pool.role
            if pool.name not in balancer.tcp_pools
            or self._servers.roles.primaries(pool) is not Primaries.NONE
        ]
        now_ms = self._context.now_ms()
        expires_at = now + (override.expires_ms - now_ms) / 1000
        by_pool = PoolServices.of(self._plan).by_pool
        sharing = {other for pool in self._pools_of(service) for other in by_pool[pool.name]}
        self._pauses[key] = NodePause(
            override, now_ms, expires_at, pools, unpaused_services=sharing
        )
        log.info("new requests for %s wait: %s", service, override.text)

    def _advance(self, pause: NodePause, status: Status, now: float) -> None:
        pause.observe_primaries(self._primaries(pause, status))
        current = self._overrides.entries.get(pause.override.key)
        pause.follow(current if isinstance(current, ServicePause) else None, now)
        if pause.outcome is None and self._may_resume(pause, status, now):
            pause.outcome = "resumed"
        if pause.outcome is not None:
            text = f"the pause of {pause.service} has ended: {pause.outcome.replace('_', ' ')}"
            level = logging.WARNING if now >= pause.expires_at else logging.INFO
            emit(log, "pause", pause.service, pause.outcome, text, level=level)
            self._members.own_changed.send()

    def _primaries(self, pause: NodePause, status: Status) -> dict[str, set[str]]:
        """Return the servers in use of each pool with a role, and the leader of the service."""
        primaries = {}
        for pool in self._pools_of(pause.service):
            if pool.name in pause.primary_pools:
                states = of_pool(pool.name, status.servers)
                in_use = {one.id for one in pool.servers if states.get(one.id) is not State.DOWN}
                primaries[pool.name] = in_use
        if leader := status.leaders.get(pause.service):
            primaries[pause.override.target] = {leader.region} if leader.region else set()
        return primaries

    def _may_resume(self, pause: NodePause, status: Status, now: float) -> bool:
        """Whether `status` routes to exactly the primaries that checks found after the command.

        Neither is enough alone. Because of `rise`, `fall` and the votes of other nodes, the Status
        keeps the old primary for some time after the first check has found the new one.
        """
        since = pause.command_ended_at
        if since is None:
            return False
        leader = status.leaders.get(pause.service)
        service = self._plan.services.get(pause.service)
        if leader is None and service is not None and follows_leader(service.chain):
            return False  # no check passes, and this node can't check all regions
        pools = self._pools_of(pause.service)
        results = [
            self._servers.recheck_primary(pool, since)
            for pool in pools
            if pool.name in pause.primary_pools
        ]
        if leader is not None:
            results.append(self._services.recheck_leader(pause.service, leader, since))

        # Local servers may read from the old primary, which is still restarting as a standby.
        serves_here = leader is None or leader.region == self._context.region
        if results and serves_here and pause.has_time_for_servers(now):
            results += [self._servers.recheck_servers(one, since) for one in pools if not one.role]
        return all(results)

    # Progress

    def _record_progress(self, slot: int, progress: PauseProgress) -> None:
        if pause := self._pauses.get(progress.id):
            pause.counts[slot] = progress.counts
            if pause.outcome is None:
                self._members.own_changed.send()

    def _forget_worker(self, slot: int) -> None:
        for pause in self._running().values():
            pause.counts.pop(slot, None)
            pause.since_ms = self._context.now_ms()

    def report(self) -> Mapping[str, object]:
        if not self._pauses:
            return {}
        workers = len(self._context.scoreboard.workers)
        old_reports = self._old_workers.reports()
        following = {pid: report.pauses for pid, report in old_reports.items() if report}
        for key, pause in self._pauses.items():
            pause.record_old_workers({pid: pauses.get(key) for pid, pauses in following.items()})
        old_workers = len(old_reports) - len(following)
        reports = {
            key: json_fields(pause.report(workers, old_workers))
            for key, pause in self._pauses.items()
        }
        return {PAUSES.name: reports}
