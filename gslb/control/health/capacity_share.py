"""Measures the share of its clients that a region can serve.

The workers' counters are sampled once a second. health/capacity_share.py computes the share.
"""

from __future__ import annotations

import logging
from collections.abc import Callable
from functools import partial
from typing import NamedTuple

from gslb.balancer.routing.pool_services import services_of_pools
from gslb.balancer.self_report import healthy_capacity
from gslb.common.events import emit
from gslb.common.metrics import CLASSES
from gslb.common.telemetry import total
from gslb.control.health.responses import CapacityShareSection, OwnCapacityShare
from gslb.control.plans.component import Plans
from gslb.health.capacity_share import CapacitySample, ShareController
from gslb.health.checks.http import HttpCheck
from gslb.model import Plan, Status
from gslb.runtime.component import Component
from gslb.runtime.context import NodeContext

INTERVAL_S = 1.0

log = logging.getLogger("gslb.control")


class _RequestCounts(NamedTuple):
    """The workers' counters, which count from the start of the node.

    Attributes:
        requests: The requests that were answered.
        failed: The requests that failed.
        failed_over: The requests that were sent to another region.
        no_server: The requests that had no server. They are included in `failed` or `failed_over`.
    """

    requests: int = 0
    failed: int = 0
    failed_over: int = 0
    no_server: int = 0


class CapacityMonitor(Component):
    """Computes the share of its clients that this node's region can currently serve.

    The evaluator calls `measure` for each new Status. At an edge, the share is always 1.
    """

    def __init__(self, context: NodeContext, plans: Plans) -> None:
        self._scoreboard = context.scoreboard
        self._role = context.role
        self._plans = plans
        # The pools that answer the health check of a service. See `healthy_capacity`.
        self._checked_pools: set[str] = set()
        self._controller = ShareController()
        self._measured_at = 0.0
        self._last_counts = _RequestCounts()
        self._was_draining = False  # at the last measurement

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
        elapsed_s = now - self._measured_at
        if elapsed_s < INTERVAL_S or plan.balancer is None:
            return self._controller.share
        counts = self._read_counts(plan)
        last_counts = self._last_counts if self._measured_at else counts
        requests, failed, failed_over, no_server = (
            max(0, new - old) for new, old in zip(counts, last_counts, strict=True)
        )
        # A draining region sends requests to other regions although it could serve them.
        if not (status.draining or self._was_draining):
            requests += failed_over
            failed += failed_over
        # `healthy` already accounts for missing servers, and the other pools still serve.
        requests = max(0, requests - no_server)
        failed = max(0, failed - no_server)
        self._last_counts = counts
        self._measured_at = now
        self._was_draining = status.draining

        healthy = healthy_capacity(plan.balancer, status, self._checked_pools)
        region = plan.regions[plan.balancer.region]
        capacity = region.capacity * healthy_capacity(plan.balancer, status)
        load = requests / elapsed_s / capacity if capacity else 0.0
        old_share = self._controller.share
        sample = CapacitySample(healthy, load, requests, min(requests, failed))
        share = self._controller.update(sample, now)
        if share != old_share:
            reason = self._controller.reason or "its full capacity is restored"
            text = f"the capacity share of the region is {100 * share:.0f} %"
            emit(log, "share", plan.balancer.region, f"{share:.2f}", text, reason=reason)
        return share

    def _read_counts(self, plan: Plan) -> _RequestCounts:
        """Sum the counters of all workers and pools."""
        assert plan.balancer is not None
        count = partial(total, self._scoreboard.counters, plan.counters)
        pools = plan.balancer.pools
        requests = sum(
            count("gslb_http_requests_total", pool=pool, code=code)
            for pool in pools
            for code in CLASSES
        )
        failed = sum(count("gslb_http_requests_total", pool=pool, code="5xx") for pool in pools)
        failed_over = sum(
            count("gslb_region_failover_total", result=result)
            for result in ("proxied", "redirected")
        )
        no_server = sum(
            count("gslb_http_upstream_errors_total", pool=pool, reason="no_server")
            for pool in pools
        )
        return _RequestCounts(requests, failed, failed_over, no_server)

    def describe(self) -> CapacityShareSection:
        controller = self._controller
        return CapacityShareSection(OwnCapacityShare(controller.share, controller.reason))

    def gauge(self, put: Callable[..., None]) -> None:
        if self._role == "region":
            put("gslb_own_capacity_ratio", self._controller.share)
