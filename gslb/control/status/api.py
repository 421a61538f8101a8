"""The admin API's view of a node: `/status`, `/answers`, `/metrics` and `/healthz`."""

import asyncio
import platform
import time
from collections.abc import Mapping, Sequence
from dataclasses import is_dataclass, replace
from typing import Literal, get_type_hints

from aiohttp import hdrs, web

from gslb import __version__
from gslb.admin.handlers import Operations, Reply
from gslb.admin.operators import METRICS
from gslb.admin.responses import Readiness, Startup
from gslb.common.exposition import CONTENT_TYPE, Scrape
from gslb.common.json_documents import JsonObject, json_fields
from gslb.common.metrics import Labels
from gslb.common.tasks import Contained
from gslb.common.telemetry import Counters, Gauges
from gslb.control.cluster.nodes.models import NodeStatus, ProcessStatus, ServiceStateSummary
from gslb.control.cluster.nodes.worker_monitor import WorkerMonitor
from gslb.control.domains.changes import StoredDomains
from gslb.control.plans.component import Plans
from gslb.edge.dns import speedups
from gslb.model import State
from gslb.model.answer_sample import AnswersResponse
from gslb.runtime.component import Component
from gslb.runtime.context import NodeContext
from gslb.runtime.process_usage import usage
from gslb.runtime.publisher import Publisher
from gslb.runtime.shared_memory import (
    CPU_MS,
    EXITED,
    HUNG,
    LOG_DROPPED,
    LOG_WRITTEN,
    PID,
    PLAN_GENERATION,
    PROBER,
    READY,
    REFUSED,
    SUPERVISOR_LOG_DROPPED,
    SUPERVISOR_LOG_WRITTEN,
    Row,
    behind,
)

TOTALS = "totals"  # the key under which the supervisor keeps counters for the next control process


class AdminView(Component):
    """Collects the state of the control components for the admin API.

    Args:
        past: The TOTALS of the previous control process.
    """

    def __init__(
        self,
        context: NodeContext,
        plans: Plans,
        publisher: Publisher,
        workers: WorkerMonitor,
        components: Sequence[Component],
        past: Mapping[tuple[str, Labels], float],
    ) -> None:
        self._context = context
        self._plans = plans
        self._publisher = publisher
        self._workers = workers
        self._components = components
        self._gauges = Gauges(past)
        self._answers_future: asyncio.Future[AnswersResponse] | None = None
        self._started = time.monotonic()
        self._started_unix_s = time.time()
        self._scrape_lock = asyncio.Lock()

    # Endpoints

    def add_routes(self, api: Operations) -> None:
        api.get("/healthz", "Whether all workers serve: 200 or 503", self._health, is_probe=True)
        text = "Whether its start is complete, or what it waits for"
        api.get("/readyz", text, self._startup, is_probe=True)
        api.get(METRICS, "Prometheus metrics", self._serve_metrics, media="text/plain")
        text = "The complete state of this node"
        api.get("/status", text, self.status, sections=self.status_sections())
        api.get("/answers", "The answers for a sample of clients, for `gslb plan`", self._answers)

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

    async def _answers(self) -> AnswersResponse:
        """Return the answers for a sample of clients.

        Concurrent requests share one computation, because a reload has to wait for it.
        """
        if self._answers_future is None or self._answers_future.done():
            self._answers_future = asyncio.ensure_future(self._sample_answers())

        # Shield the computation, so that a cancelled request doesn't cancel it for the others.
        return await asyncio.shield(self._answers_future)

    async def _sample_answers(self) -> AnswersResponse:
        plans = self._plans
        answers = await plans.answers()
        domains = await plans.in_thread(
            lambda: StoredDomains.under(plans.config, plans.domain_services())
        )
        return replace(answers, domains=domains.served, blocked_domains=domains.blocked)

    def _health(self) -> Reply[Readiness]:
        """Return whether this node is serving: it is if every worker is ready."""
        ready = [process.ready for process in self._processes() if process.role == "worker"]
        ok = bool(ready) and all(ready)
        return Reply(Readiness(ok, workers=len(ready), ready=sum(ready)), 200 if ok else 503)

    def _startup(self) -> Reply[Startup]:
        """Return whether this node is serving, and no component waits for anything."""
        missing = [component.waiting_for() for component in self._components]
        if not self._health().body.ok:
            missing.append("its workers")
        startup = Startup(ok=not any(missing), waiting_for=[each for each in missing if each])
        return Reply(startup, 200 if startup.ok else 503)

    # Metrics

    async def _serve_metrics(self) -> web.Response:
        # Scrapes take turns, so that there is only one copy of the counters.
        async with self._scrape_lock:
            body = await self._scrape().render()
        return web.Response(body=body, headers={hdrs.CONTENT_TYPE: CONTENT_TYPE})

    def _scrape(self) -> Scrape:
        """Read all metrics at once, so that they belong to one Plan and one Status."""
        put = self._gauges.set
        self._gauges.clear()
        build = {"version": __version__, "python": platform.python_version()}
        put("gslb_build_info", 1, **build, role=self._context.role, node=self._context.node)
        put("gslb_start_time_seconds", self._started_unix_s)
        for component in self._components:
            with Contained(f"the metrics of {type(component).__name__}"):
                component.gauge(put)
        self._gauge_processes()
        self._sum_log_lines()
        self._publisher.keep(TOTALS, self._gauges.totals())
        # Save the totals before they are exposed: they must not decrease if this process dies now.
        self._publisher.settle()
        return Scrape(self._context.scoreboard.counters, self._plans.series, self._gauges.values)

    def _sum_log_lines(self) -> None:
        """Set the series of the node's own log, which processes without a Plan count, too."""
        rows = self._context.scoreboard.rows
        counters = Counters(rows[0].cells, self._plans.series.slots)
        for result, cells in (
            ("written", (LOG_WRITTEN, SUPERVISOR_LOG_WRITTEN)),
            ("dropped", (LOG_DROPPED, SUPERVISOR_LOG_DROPPED)),
        ):
            index = counters.index("gslb_log_lines_total", log="node", result=result)
            counters.cells[index] = sum(row.header[cell] for row in rows for cell in cells)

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
            # In this order, a process that exits meanwhile isn't counted twice.
            pid, exited_cpu_s = row.header[PID], row.header[CPU_MS] / 1000
            for name, value in usage(pid).items():
                is_cpu = name == "gslb_process_cpu_seconds_total"
                put(name, value + exited_cpu_s if is_cpu else value, **labels)
        for (role, reason), count in restarts.items():
            put("gslb_worker_restarts_total", count, role=role, reason=reason)


def _role(row: Row) -> str:
    """Return the role of a process, for the status and for metric labels."""
    return "worker" if row.slot and row.serves != PROBER else row.title
