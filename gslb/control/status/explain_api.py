"""Serves `GET /explain` and `GET /explain-request`, with what this node knows now."""

import asyncio
import time
from collections.abc import Callable, Mapping
from dataclasses import replace

from aiohttp import web

from gslb.admin.explanation import ExplainError, Explanation
from gslb.admin.handlers import IDENTITY, Operations
from gslb.admin.request_explanation import (
    EXPLAIN_REQUEST,
    HEADERS_FIELD,
    RequestExplanation,
    decode_headers,
    request_for,
)
from gslb.admin.request_schema import ExplainQuery, ExplainRequestQuery
from gslb.control.cluster.nodes.worker_monitor import WorkerMonitor
from gslb.control.domains.admission import DomainAdmission
from gslb.control.health.region_monitor import RegionMonitor
from gslb.control.plans.component import Plans
from gslb.control.plans.plan_comparison import locator_of
from gslb.control.status.client_map_api import ClientMap
from gslb.control.status.component import ClusterMonitor
from gslb.control.status.country_lookup import country_of_client, look_up
from gslb.control.status.explain import CompiledZones, ExplainInput, explain, find_service
from gslb.control.status.explain_request import RequestExplainer
from gslb.model import Status, World
from gslb.runtime.component import Component
from gslb.runtime.context import NodeContext


class ExplainApi(Component):
    """Explains the answers for a client or a country, also if a region were lost.

    Args:
        without: Returns the Status that would result from the loss of a region. For "", it is the
            current one, with a region node's own region.
        doubts: Returns `Facts.doubts`.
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
        doubts: Callable[[], Mapping[str, str]],
    ) -> None:
        self._context = context
        self._plans = plans
        self._without = without
        self._doubts = doubts
        self._regions = regions
        self._workers = workers
        self._cluster = cluster
        self._clients = clients
        self._zones = CompiledZones()
        self._thread_zones = CompiledZones()
        self._thread_lock = asyncio.Lock()
        self._explainer: RequestExplainer | None = None
        self._explainer_lock = asyncio.Lock()

    def add_routes(self, api: Operations) -> None:
        api.get("/explain", "Explain the answers that a client gets", self._explain)
        api.get(EXPLAIN_REQUEST, "Explain what a client's request gets", self._explain_request)

    async def _explain_request(
        self, query: ExplainRequestQuery, request: web.Request
    ) -> RequestExplanation:
        headers = decode_headers(request.headers.get(HEADERS_FIELD, ""))
        url = request_for(query.url, query.http_method, headers)
        is_operator = request[IDENTITY].scope == "operate"
        async with self._explainer_lock:
            # Nothing is awaited between these two, so both see the same configuration.
            explainer = self._current_explainer()
            domain_of, _ = self._domain(url.name)
            steering = await self._explain(
                ExplainQuery.model_construct(
                    name=url.name, client=query.client, without=query.without
                )
            )
            maintenance = self._without("").maintenance
            # The first call for a configuration parses its files, which takes seconds if they are large.
            return await asyncio.to_thread(
                explainer.explain,
                steering,
                url,
                maintenance,
                is_operator=is_operator,
                domain_of=domain_of,
            )

    def _current_explainer(self) -> RequestExplainer:
        plans = self._plans
        if self._explainer is None or self._explainer.config is not plans.config:
            # During a change, the active revision may not be the loaded one yet.
            revisions = plans.revisions
            kept = revisions.active, revisions.confirmed, revisions.previous
            loaded = (one for one in kept if one.packed and one.version == plans.loaded.version)
            revision = next(loaded, None)
            if revision is None:
                return RequestExplainer(plans.config, plans.plan, dict)
            self._explainer = RequestExplainer(plans.config, plans.plan, revision.unpack)
        return self._explainer

    async def _explain(self, query: ExplainQuery) -> Explanation:
        service, note = self._domain(query.name)
        inputs = ExplainInput(
            World(self._plans.plan, self._without(query.without)),
            self._plans.locator,
            self._regions.evidence(),
            zones=self._zones,
            pool_reports=self._regions.health.pool_reports,
            forwarding_regions=self._cluster.forwarding_regions,
            doubts=self._doubts(),
            domain_of=service,
        )
        try:
            if country_of_client(query.client):
                explanation = await self._explain_country(inputs, query)
            else:
                explanation = explain(inputs, query.name, query.client, time.time())
        except ExplainError as error:
            if note and not service:
                raise ExplainError(note) from error
            raise
        # A worker with a problem may answer differently, so include the state of the workers.
        return replace(
            explanation,
            domain_note=note,
            seen_from=self._context.region,
            worker_problems=self._workers.describe().problems,
            spillover=() if query.without else self._cluster.describe_spillovers(explanation.name),
        )

    def _domain(self, name: str) -> tuple[str | None, str]:
        """Return the service that serves a name as its domain, and a note for any stored domain."""
        plans, name = self._plans, name.rstrip(".").lower()
        if (domain := plans.domains().get(name)) is None:
            return None, ""
        service = domain.service
        subject = f"{name} is a domain of {service}"
        if conflict := DomainAdmission(plans.config, plans.plan).conflict(name, service):
            return None, f"{subject}, but isn't served as one: {conflict}."
        return service, f"{subject}. This assumes that its DNS leads there: see `gslb domains`."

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
