"""Shows what an override would do without setting it: `POST /overrides` with `dry_run`."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from gslb.control.comparison.statuses import after_override
from gslb.control.overrides.drain_cost_api import DrainCosts
from gslb.control.overrides.models import OverrideChange
from gslb.control.plans.component import Plans
from gslb.control.status.client_map import moved, rounded, shares_by_region
from gslb.control.status.client_map_api import ClientMap
from gslb.control.status.component import ClusterMonitor


class OverridePreviews:
    """Combines what other components know of clients, loads and sessions."""

    def __init__(
        self, plans: Plans, clients: ClientMap, cluster: ClusterMonitor, costs: DrainCosts
    ) -> None:
        self._plans = plans
        self._clients = clients
        self._cluster = cluster
        self._costs = costs

    async def preview(self, change: OverrideChange, target: str, violation: str) -> dict[str, Any]:
        """Returns which clients would move where, the new loads, and who would be logged out.

        `target` and `violation` are the results of OverrideApi.check.
        """
        action = change.action
        preview: dict[str, Any] = {
            "target": target,
            "action": action,
            "allowed": not violation,
            "rule": violation,
        }
        if "/" in target:  # servers share the requests of their pool, so no client moves
            return preview

        pairs = [
            f"{name}@{region.name}"
            for name, service in self._plans.plan.services.items()
            for region in service.regions
        ]
        after = after_override(
            self._clients.status, pairs, target, action, self._cluster.state_by_health
        )
        places = await self._clients.find(after=after)
        preview["moved"] = round(moved(places), 5)
        preview["places"] = rounded(places)
        preview["regions"] = self._loads(
            shares_by_region(places, before=True), shares_by_region(places)
        )
        preview["lost_log_ins"] = []
        if action in {"drain", "down"}:
            sessions_leave = action == "down" or change.sessions_until_s is not None
            preview["lost_log_ins"] = await self._costs.find(target, leave=sessions_leave)
        return preview

    def _loads(
        self, before: Mapping[str, float], after: Mapping[str, float]
    ) -> list[dict[str, Any]]:
        """Returns each region's share of the clients and its load; None for an unknown load."""
        moments = self._cluster.lately()
        rows = []
        for name, region in self._plans.plan.regions.items():
            share = before.get(name, 0.0)
            share_after = after.get(name, 0.0)
            row = {
                "name": name,
                "share": round(share, 4),
                "share_after": round(share_after, 4),
                "load": None,
                "load_after": None,
            }
            if moments and region.capacity:
                rate = moments[-1].requests_per_s
                row["load"] = rate * share / region.capacity
                row["load_after"] = rate * share_after / region.capacity
            rows.append(row)
        return rows
