"""Shows what an override would do without setting it: `POST /overrides` with `dry_run`."""

import asyncio
import time
from collections.abc import Mapping, Sequence
from dataclasses import replace

from gslb.control.cluster.members import Members
from gslb.control.overrides.drain_cost_api import DrainCosts
from gslb.control.overrides.models import DrainCost, OverrideRequest
from gslb.control.overrides.preview_responses import OverridePreview, RegionLoadChange
from gslb.control.overrides.server_outlook import ServerOutlook
from gslb.control.overrides.service_weights import representatives, traffic_by_service
from gslb.control.overrides.what_if import WhatIf
from gslb.control.plans.component import Plans
from gslb.control.status.client_map import moved, shares_by_region
from gslb.control.status.client_map_api import ClientMap
from gslb.control.status.component import ClusterMonitor
from gslb.control.traffic.models import TRAFFIC, TrafficReport
from gslb.health.overrides.display import describe_override
from gslb.health.overrides.kinds import Override
from gslb.model import OverrideTarget
from gslb.runtime.context import NodeContext
from gslb.steering.engine import destination_key

DIGITS = 9  # of a share. One idle service among hundreds still has one


class OverridePreviews:
    """Predicts the effects of an override on clients, region loads and logins."""

    def __init__(
        self,
        context: NodeContext,
        plans: Plans,
        members: Members,
        what_if: WhatIf,
        clients: ClientMap,
        cluster: ClusterMonitor,
        costs: DrainCosts,
    ) -> None:
        self._context = context
        self._plans = plans
        self._members = members
        self._what_if = what_if
        self._clients = clients
        self._cluster = cluster
        self._costs = costs

    async def complete(
        self,
        preview: OverridePreview,
        change: OverrideRequest,
        overrides: Sequence[Override],
        servers: ServerOutlook,
    ) -> OverridePreview:
        """Add what ends, which clients would move where, the new loads, and who would be logged out.

        Args:
            preview: Has the verdict of the safety rules.
            change: With its normalized target.
            overrides: Those that would be active afterwards.
            servers: What is known of the servers.
        """
        target = OverrideTarget.parse(change.target)
        facts = self._what_if.facts()
        ended = (one for one in facts.overrides if one not in overrides)
        preview = replace(
            preview,
            replaces=[describe_override(one, self._context.now_ms(), {}) for one in ended],
            emptied_pools=servers.emptied_pools(facts.overrides, overrides),
        )
        before, after = map(self._what_if.status, servers.predict(facts, overrides))
        if target.pool and destination_key(before) == destination_key(after):
            return preview

        services = [one for one in facts.plan.services.values() if not one.home]
        rates = traffic_by_service(services, self._traffic(), self._plans.config.balancers)
        weights = await asyncio.to_thread(representatives, services, rates, before, after)
        clients = await self._clients.preview(before, after, facts.plan, weights)
        locations = clients.locations
        regions = self._load_changes(
            shares_by_region(locations, before=True), shares_by_region(locations)
        )
        cost = DrainCost(())
        if change.action in {"drain", "down"}:
            move_sessions = change.action == "down" or change.sessions_until is not None
            cost = await self._costs.find(target, move_sessions=move_sessions)
        return replace(
            preview,
            moved_share=round(moved(locations), DIGITS),
            measured=clients.measured,
            weighted_by_traffic=rates is not None,
            locations=locations,
            regions=regions,
            lost_logins=cost.lost_logins,
            stranded_names=cost.stranded_names,
            moved_services=cost.moved_services,
            staying_services=cost.staying_services,
        )

    def _traffic(self) -> list[TrafficReport]:
        others = self._members.values(TRAFFIC, time.monotonic()).values()
        return [report for report in (TRAFFIC.read(self._members.own), *others) if report]

    def _load_changes(
        self, before: Mapping[str, float], after: Mapping[str, float]
    ) -> list[RegionLoadChange]:
        """Return each region's share of the clients and its load."""
        traffic = self._cluster.last_moment
        changes = []
        for name, region in self._plans.plan.regions.items():
            share = before.get(name, 0.0)
            share_after = after.get(name, 0.0)
            load = None
            load_after = None
            if traffic and region.capacity:
                rate = traffic.requests_per_s
                load = rate * share / region.capacity
                load_after = rate * share_after / region.capacity
            changes.append(
                RegionLoadChange(
                    name=name,
                    share=round(share, DIGITS),
                    share_after=round(share_after, DIGITS),
                    load=load,
                    load_after=load_after,
                )
            )
        return changes
