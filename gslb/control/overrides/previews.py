"""Shows what an override would do without setting it: `POST /overrides` with `dry_run`."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace

from gslb.control.overrides.drain_cost_api import DrainCosts
from gslb.control.overrides.models import (
    DrainCost,
    OverrideRequest,
)
from gslb.control.overrides.preview_responses import OverridePreview, RegionLoadChange
from gslb.control.overrides.requests import override_for
from gslb.control.overrides.what_if import WhatIf
from gslb.control.plans.component import Plans
from gslb.control.status.client_map import moved, shares_by_region
from gslb.control.status.client_map_api import ClientMap
from gslb.control.status.component import ClusterMonitor
from gslb.health.overrides import Override, action_of
from gslb.model import OverrideTarget


class OverridePreviews:
    """Predicts the effects of an override on clients, region loads and logins."""

    def __init__(
        self,
        plans: Plans,
        what_if: WhatIf,
        clients: ClientMap,
        cluster: ClusterMonitor,
        costs: DrainCosts,
    ) -> None:
        self._plans = plans
        self._what_if = what_if
        self._clients = clients
        self._cluster = cluster
        self._costs = costs

    async def preview(
        self, change: OverrideRequest, overrides: Sequence[Override], violation: str | None
    ) -> OverridePreview:
        """Return which clients would move where, the new loads, and who would be logged out.

        Args:
            change: With its normalized target.
            overrides: Those that would be active afterwards.
            violation: The safety rule that the change would break, if any.
        """
        target = OverrideTarget.parse(change.target)
        preview = OverridePreview(
            target=change.target,
            action=action_of(override_for(change)),
            allowed=not violation,
            violation=violation or "",
        )
        if target.pool:  # servers share the requests of their pool, so no client moves
            return preview

        facts = self._what_if.facts()
        after = self._what_if.status(replace(facts, overrides=overrides))
        clients = await self._clients.preview(self._what_if.status(facts), after)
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
            moved_share=round(moved(locations), 5),
            measured=clients.measured,
            locations=locations,
            regions=regions,
            lost_logins=cost.lost_logins,
            stranded_names=cost.stranded_names,
            moved_services=cost.moved_services,
        )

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
                    share=round(share, 4),
                    share_after=round(share_after, 4),
                    load=load,
                    load_after=load_after,
                )
            )
        return changes
