"""The admin API's view of a node: `/status`, `/explain`, `/metrics`, `/healthz` and `/restart`."""

from __future__ import annotations

import logging
import platform
import time
from collections.abc import Mapping, Sequence
from dataclasses import is_dataclass, replace
from typing import Literal, get_type_hints

from gslb import __version__
from gslb.admin.explanation import Explanation
from gslb.admin.reload_responses import ReloadPreview, ReloadResult, RestartAccepted
from gslb.admin.responses import Readiness, Startup
from gslb.common.events import emit
from gslb.common.json_documents import JsonObject, json_fields
from gslb.common.metrics import Labels
from gslb.common.tasks import Contained
from gslb.common.telemetry import Collector, Gauges
from gslb.control.cluster.nodes.models import NodeStatus, ProcessStatus, ServiceStateSummary
from gslb.control.cluster.nodes.worker_monitor import WorkerMonitor
from gslb.control.health.region_monitor import RegionMonitor
from gslb.control.rollout.component import ReloadRequest, Rollout
from gslb.control.rollout.previews import ReloadPreviews
from gslb.control.status.component import ClusterMonitor
from gslb.control.status.explain import CompiledZones, ExplainInput, explain
from gslb.edge.dns import speedups
from gslb.errors import NodeError
from gslb.model import RegionStatus, State, World
from gslb.model.answer_sample import AnswersResponse
from gslb.runtime.component import Component
from gslb.runtime.context import NodeContext
from gslb.runtime.process_usage import usage
from gslb.runtime.publisher import Publisher
from gslb.runtime.shared_memory import (
    CPU_MS,
    EXITED,
    HUNG,
    PID,
    PLAN_GENERATION,
    PROBER,
    READY,
    REFUSED,
    Row,
    behind,
)

log = logging.getLogger("gslb.control")

TOTALS = "totals"  # the key under which the supervisor keeps counters for the next control process
NO_WORKERS = "a node with workers: 0 can't restart in place: stop it and start it again"


class AdminView:
    """Collects the state of the control components for the admin API.

    Args:
        past: The TOTALS of the previous control process.
    """

    def __init__(
        self,
        context: NodeContext,
        reloads: Rollout,
        publisher: Publisher,
        workers: WorkerMonitor,
        regions: RegionMonitor,
        components: Sequence[Component],
        past: Mapping[tuple[str, Labels], float],
        previews: ReloadPreviews,
        cluster: ClusterMonitor,
    ) -> None:
        self._context = context
        self._plans = reloads.plans
        self._publisher = publisher
        self._regions = regions
        self._workers = workers
        self._reloads = reloads
        self._components = components
        self.name = context.node
        self._gauges = Gauges(past)
        self._previews = previews
        self._cluster = cluster
        self._started = time.monotonic()
        self._started_unix_s = time.time()
        self._zones = CompiledZones()
        self._collector = Collector(
            lambda: context.scoreboard.counters, reloads.plans.series, self._gauges
        )

    # Endpoints

    def status(self) -> JsonObject:
        """Return the state of this node: the fields of all `status_sections`."""
        response = json_fields(self._node_status())
        for component in self._components:
            with Contained(f"the status of {type(component).__name__}"):
                section = component.describe()
                if section is not None:
                    response |= json_fields(section)
        return response

    def status_sections(self) -> list[type]:
        """Return the dataclasses that make up the status: the node's, and the components'."""
        types = (get_type_hints(component.describe)["return"] for component in self._components)
        sections = (section for section in types if isinstance(section, type))
        return [NodeStatus, *filter(is_dataclass, sections)]

    def _node_status(self) -> NodeStatus:
        context = self._context
        status = self._publisher.status
        now = time.monotonic()
        is_edge = context.role == "edge"
        dns_loop: Literal["compiled", "python"] = "compiled" if speedups.MODULE else "python"
        return NodeStatus(
            node=context.node,
            role=context.role,
            version=__version__,
            uptime_s=round(now - self._started, 3),
            status_generation=status.generation,
            stale=status.stale,
            draining=status.draining,
            services={
                key: ServiceStateSummary(service.state, service.reason, service.traffic_weight)
                for key, service in status.services.items()
                # Other services have the state of their region.
                if service.forced
                or service.traffic_weight.total < 1.0
                or service.state is State.DOWN
            },
            admin_socket=context.sockets.admin_path or None,
            processes=self._processes(),
            old_workers=context.scoreboard.old_workers.describe(now),
            failed_tasks=self._workers.failed_tasks(),
            restarts_refused=context.scoreboard.rows[0].header[REFUSED],
            dns_loop=dns_loop if is_edge else None,
            dns_loop_reason=speedups.WHY_NOT_COMPILED if is_edge else "",
        )

    def _processes(self) -> list[ProcessStatus]:
        processes = []
        control_row = self._context.scoreboard.rows[0]
        for slot, row in enumerate(self._context.scoreboard.rows):
            # The prober has no Plan, so it shows the generation of control.
            generation_row = control_row if row.serves == PROBER else row
            processes.append(
                ProcessStatus(
                    role=_role(row),
                    index=slot,
                    title=row.title,
                    pid=row.header[PID],
                    ready=bool(row.header[READY]),
                    plan_generation=generation_row.header[PLAN_GENERATION],
                    behind=behind(control_row, row) is not None,
                )
            )
        return processes

    def explain(self, name: str, client: str, without: str = "") -> Explanation:
        """Explain the answer that a client gets for a name.

        Args:
            name: The queried host name.
            client: The client's address or prefix.
            without: A region to treat as down, if any.

        Raises:
            ExplainError: If the service is unknown or the client is invalid.
        """
        status = self._publisher.status
        if without:
            down = RegionStatus(State.DOWN, "assumed to be down")
            status = replace(status, regions={**status.regions, without: down})
        world = World(self._plans.plan, status)
        inputs = ExplainInput(
            world, self._plans.locator, self._regions.evidence(), zones=self._zones
        )
        explanation = explain(inputs, name, client, time.time())
        # A worker with a problem may answer differently, so include the state of the workers.
        return replace(
            explanation,
            worker_problems=self._workers.describe().problems,
            spillover=() if without else self._cluster.describe_spillovers(explanation.name),
        )

    async def answers(self) -> AnswersResponse:
        """Return the answers that a sample of clients gets under the current Plan."""
        return await self._plans.answers()

    async def reload(
        self, *, accepted: frozenset[str], skip_canary: bool, author: str
    ) -> ReloadResult:
        """Reload the configuration.

        Raises:
            ConfigError: If the configuration is refused. It lists every problem.
        """
        return await self._reloads.reload(ReloadRequest(accepted, skip_canary, author))

    async def roll_back(self, *, accepted: frozenset[str], author: str) -> ReloadResult:
        """Roll back this node to its previous configuration.

        Raises:
            ConfigError: If there is no previous configuration.
        """
        return await self._reloads.roll_back(accepted, author)

    async def preview_reload(self, *, accepted: frozenset[str]) -> ReloadPreview:
        """Preview a reload."""
        return await self._previews.reload(accepted)

    async def preview_rollback(self, *, accepted: frozenset[str]) -> ReloadPreview:
        """Preview a rollback."""
        return await self._previews.rollback(accepted)

    async def preview_restart(self) -> ReloadPreview:
        """Preview a restart, which applies a new configuration however much it changes."""
        if self._context.restart is None:
            return ReloadPreview(allowed=False, problems=[NO_WORKERS])
        return await self._previews.reload(None)

    def restart(self, author: str) -> RestartAccepted:
        """Request a restart in place from the supervisor.

        Returns:
            The node's current identity. Its `incarnation` is greater after the restart.

        Raises:
            NodeError: If the node runs without workers.
        """
        if self._context.restart is None:
            raise NodeError(NO_WORKERS)
        node = self._context.node
        emit(
            log,
            "node",
            node,
            "restart",
            f"{node} restarts in place",
            author=author,
            level=logging.INFO,
        )
        self._context.restart()
        return RestartAccepted(
            node=node,
            version=__version__,
            incarnation=self.status()["incarnation"],
            restarts_refused=self._node_status().restarts_refused,
        )

    def health(self) -> Readiness:
        """Return whether this node is serving: it is if every worker is ready."""
        ready = [process.ready for process in self._processes() if process.role == "worker"]
        return Readiness(ok=bool(ready) and all(ready), workers=len(ready), ready=sum(ready))

    def startup(self) -> Startup:
        """Return whether this node is serving, and no component waits for anything."""
        missing = [component.waiting_for() for component in self._components]
        if not self.health().ok:
            missing.append("its workers")
        return Startup(ok=not any(missing), waiting_for=[each for each in missing if each])

    # Metrics

    def metrics(self) -> bytes:
        """Return this node's metrics in the Prometheus text format, summed over its workers."""
        put = self._gauges.set
        self._gauges.clear()
        build = {"version": __version__, "python": platform.python_version()}
        put("gslb_build_info", 1, **build, role=self._context.role, node=self._context.node)
        put("gslb_start_time_seconds", self._started_unix_s)
        for component in self._components:
            with Contained(f"the metrics of {type(component).__name__}"):
                component.gauge(put)
        self._gauge_processes()
        self._publisher.keep(TOTALS, self._gauges.totals())
        # Save the totals before they are exposed: they must not decrease if this process dies now.
        self._publisher.settle()
        return self._collector.render()

    def _gauge_processes(self) -> None:
        """Set the metrics of each process, and the number of restarts by role."""
        put = self._gauges.set
        restarts: dict[tuple[str, str], int] = {}
        for slot, row in enumerate(self._context.scoreboard.rows):
            role = _role(row)
            labels = {"role": role, "index": str(slot)}
            put("gslb_worker_up", bool(row.header[READY]), **labels)
            for reason, cell in (("exited", EXITED), ("hung", HUNG)):
                restarts[role, reason] = restarts.get((role, reason), 0) + row.header[cell]
            for name, value in usage(row.header[PID]).items():
                exited_cpu_s = 0.0
                if name == "gslb_process_cpu_seconds_total":
                    exited_cpu_s = row.header[CPU_MS] / 1000
                put(name, value + exited_cpu_s, **labels)
        for (role, reason), count in restarts.items():
            put("gslb_worker_restarts_total", count, role=role, reason=reason)


def _role(row: Row) -> str:
    """Return the role of a process, for the status and for metric labels."""
    return "worker" if row.slot and row.serves != PROBER else row.title
