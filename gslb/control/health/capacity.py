"""Measures the healthy fraction of a region node's servers, which it reports to other nodes."""

from gslb.balancer.routing.pool_services import services_of_pools
from gslb.balancer.self_report import checked_capacity
from gslb.control.plans.component import Plans
from gslb.health.checks.http import HttpCheck
from gslb.model import Plan, Status
from gslb.runtime.component import Component

INTERVAL_S = 1.0


class CapacityMonitor(Component):
    """Computes `Status.healthy`. The evaluator calls `measure` for each new Status."""

    def __init__(self, plans: Plans) -> None:
        self._plans = plans
        # The pools that answer the health check of a service. See `healthy_capacity`.
        self._checked_pools: set[str] = set()
        self._healthy = 1.0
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
        """Return the fraction, which is 1 at an edge. Take a new sample after INTERVAL_S."""
        if plan.balancer is not None and now - self._measured_at >= INTERVAL_S:
            self._measured_at = now
            self._healthy = checked_capacity(plan.balancer, status, self._checked_pools)
        return self._healthy
