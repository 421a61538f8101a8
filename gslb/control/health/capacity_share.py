"""Measures the share of its clients for which a region has servers: see health/capacity_share.py."""

from __future__ import annotations

import logging
from collections.abc import Callable

from gslb.balancer.routing.pool_services import services_of_pools
from gslb.balancer.self_report import checked_capacity
from gslb.common.events import emit
from gslb.control.health.responses import CapacityShareSection, OwnCapacityShare
from gslb.control.plans.component import Plans
from gslb.health.capacity_share import CapacityShare
from gslb.health.checks.http import HttpCheck
from gslb.model import Plan, Status
from gslb.runtime.component import Component
from gslb.runtime.context import NodeContext

INTERVAL_S = 1.0

log = logging.getLogger("gslb.control")


class CapacityMonitor(Component):
    """Computes the share of its clients for which this node's region has healthy servers.

    The evaluator calls `measure` for each new Status. At an edge, the share is always 1.
    """

    def __init__(self, context: NodeContext, plans: Plans) -> None:
        self._role = context.role
        self._plans = plans
        # The pools that answer the health check of a service. See `healthy_capacity`.
        self._checked_pools: set[str] = set()
        self._capacity = CapacityShare()
        self._measured_at = 0.0

    def configure(self, plan: Plan) -> None:
        """Find the pools that answer the health check of a service.

        Only an `http` check notices that its requests are forwarded to another region.
        """
        rules = {
            name: service.check
            for name, service in self._plans.config.services.items()
            if service.check is not None
        }
        checked = {name for name, rule in rules.items() if isinstance(rule.check, HttpCheck)}
        routes = plan.balancer.routes if plan.balancer is not None else ()
        catch_all_pools = {route.pools for route in routes if route.takes_any}
        self._checked_pools = {
            pool
            for pool, name in services_of_pools(plan).items()
            if name in checked and (pool,) in catch_all_pools
        }

    def measure(self, plan: Plan, status: Status, now: float) -> float:
        """Return the current share, from 0 to 1. Take a new sample after INTERVAL_S."""
        if now - self._measured_at < INTERVAL_S or plan.balancer is None:
            return self._capacity.share
        self._measured_at = now

        old_share = self._capacity.share
        healthy = checked_capacity(plan.balancer, status, self._checked_pools)
        share = self._capacity.update(healthy, now)
        if share != old_share:
            reason = self._capacity.reason or "its full capacity is restored"
            text = f"the capacity share of the region is {100 * share:.0f} %"
            emit(log, "share", plan.balancer.region, f"{share:.2f}", text, reason=reason)
        return share

    def describe(self) -> CapacityShareSection:
        capacity = self._capacity
        return CapacityShareSection(OwnCapacityShare(capacity.share, capacity.reason))

    def gauge(self, put: Callable[..., None]) -> None:
        if self._role == "region":
            put("gslb_own_capacity_ratio", self._capacity.share)
