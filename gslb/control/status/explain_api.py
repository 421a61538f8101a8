"""Serves `GET /explain`, with what this node knows now."""

import asyncio
import time
from collections.abc import Callable, Collection
from dataclasses import replace

from gslb.admin.explanation import Explanation
from gslb.admin.handlers import Operations
from gslb.admin.request_schema import ExplainQuery
from gslb.control.cluster.nodes.worker_monitor import WorkerMonitor
from gslb.control.health.region_monitor import RegionMonitor
from gslb.control.plans.component import Plans
from gslb.control.plans.plan_comparison import locator_of
from gslb.control.status.client_map_api import ClientMap
from gslb.control.status.component import ClusterMonitor
from gslb.control.status.country_lookup import country_of_client, look_up
from gslb.control.status.explain import CompiledZones, ExplainInput, explain, find_service
from gslb.model import Status, World
from gslb.runtime.component import Component
from gslb.runtime.context import NodeContext


class ExplainApi(Component):
    """Explains the answers for a client or a country, also if a region were lost.

    Args:
        without: Returns the Status that would result from the loss of a region. For "", it is the
            current one, with a region node's own region.
        never_reached: Returns `Facts.never_reached`.
    """

    def __init__(
        self,
        context: NodeContext,
        plans: Plans,
        regions: RegionMonitor,
        workers: WorkerMonitor,
        cluster: ClusterMonitor,
        clients: ClientMap,
        without: Callable[[str], Status],
        never_reached: Callable[[], Collection[str]],
    ) -> None:
        self._context = context
        self._plans = plans
        self._without = without
        self._never_reached = never_reached
        self._regions = regions
        self._workers = workers
        self._cluster = cluster
        self._clients = clients
        self._zones = CompiledZones()
        self._thread_zones = CompiledZones()
        self._thread_lock = asyncio.Lock()

    def add_routes(self, api: Operations) -> None:
        api.get("/explain", "Explain the answers that a client gets", self._explain)

    async def _explain(self, query: ExplainQuery) -> Explanation:
        inputs = ExplainInput(
            World(self._plans.plan, self._without(query.without)),
            self._plans.locator,
            self._regions.evidence(),
            zones=self._zones,
            pool_reports=self._regions.health.pool_reports,
            forwarding_regions=self._cluster.forwarding_regions,
            never_reached=self._never_reached(),
        )
        if country_of_client(query.client):
            explanation = await self._explain_country(inputs, query)
        else:
            explanation = explain(inputs, query.name, query.client, time.time())
        # A worker with a problem may answer differently, so include the state of the workers.
        return replace(
            explanation,
            seen_from=self._context.region,
            worker_problems=self._workers.describe().problems,
            spillover=() if query.without else self._cluster.describe_spillovers(explanation.name),
        )

    async def _explain_country(self, inputs: ExplainInput, query: ExplainQuery) -> Explanation:
        """Steer a country's networks in a thread: with 500 regions, that takes a second."""
        service, _ = find_service(query.name, inputs)
        forwarding = inputs.forwarding_regions(service.name)
        recent = self._clients.recent_networks()

        def in_thread() -> Explanation:
            own = replace(
                inputs,
                locator=locator_of(inputs.world.plan),
                zones=self._thread_zones,
                forwarding_regions=lambda _: forwarding,
            )
            return look_up(own, query.name, query.client, recent, time.time())

        async with self._thread_lock:
            return await asyncio.to_thread(in_thread)
