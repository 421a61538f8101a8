"""Reports when clients last used each service with a manual failback at this node.

The edges decide by this whether a hold is needed: see provisional_holds.py.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field
from functools import partial
from itertools import islice

from gslb.balancer.routing.pool_services import PoolServices, internal_pools
from gslb.balancer.self_report import has_servers
from gslb.common.metrics import OTHER
from gslb.common.telemetry import total
from gslb.control.overrides.lost_pools import find_lost_pools
from gslb.control.overrides.models import FAILING_MAX, SERVICE_USES, ServiceUse
from gslb.control.plans.component import Plans
from gslb.model import Plan, Service
from gslb.runtime.component import Component
from gslb.runtime.context import NodeContext
from gslb.runtime.publisher import Publisher
from gslb.steering.restrictions import has_manual_failback

# A reported time is renewed only after this long, because the edges fetch each change.
PRECISION_MS = 5000


@dataclass(slots=True)
class _LastUse:
    """When a counter was last seen to change; 0 for never."""

    count: int | None = None
    at_ms: int = 0

    def observe(self, count: int, now_ms: int, *, is_in_use: bool = False) -> int:
        has_changed = self.count is not None and count != self.count
        if (has_changed or is_in_use) and now_ms - self.at_ms >= PRECISION_MS:
            self.at_ms = now_ms
        self.count = count
        return self.at_ms


@dataclass(slots=True)
class _Watch:
    """What is known of one service since `since_ms`."""

    since_ms: int
    counts_writes: bool
    tcp_pools: tuple[str, ...] = ()
    ready_since_ms: int | None = None
    served: _LastUse = field(default_factory=_LastUse)
    written: _LastUse = field(default_factory=_LastUse)


class ServiceUseReporter(Component):
    """Reads the workers' counters for each report. An edge reports only since when it has run."""

    def __init__(self, context: NodeContext, plans: Plans, publisher: Publisher) -> None:
        self._context = context
        self._plans = plans
        self._publisher = publisher
        self._services: list[Service] = []
        self._watches: dict[str, _Watch] = {}

    def configure(self, plan: Plan) -> None:
        region = self._context.region
        services = (
            one
            for one in plan.services.values()
            if has_manual_failback(one) and not one.home
            if not region or region in one.region_names
        )
        self._services = list(islice(services, FAILING_MAX))
        previous, self._watches = self._watches, {}
        for service in self._services:
            # With addresses of its own, clients may reach the servers without the proxy.
            counts_writes = region not in self._plans.config.services[service.name].addresses
            watch = previous.get(service.name)
            if watch is None or watch.counts_writes != counts_writes:
                watch = _Watch(self._context.now_ms(), counts_writes)
            self._watches[service.name] = watch

        if plan.balancer is not None and plan.balancer.tcp_pools:
            # A pool that belongs to no service may have the clients of any.
            public = set(plan.balancer.tcp_pools) - internal_pools(plan)
            by_pool = PoolServices.of(plan).by_pool
            for name, watch in self._watches.items():
                watch.tcp_pools = tuple(one for one in public if name in (by_pool[one] or {name}))

    def report(self) -> Mapping[str, object]:
        if not self._watches:
            return {}
        now_ms = self._context.now_ms()
        if self._plans.plan.balancer is None:
            rows = [ServiceUse(name, one.since_ms) for name, one in self._watches.items()]
        else:
            ready = self._ready_services()
            rows = [self._observe(name, now_ms, is_ready=name in ready) for name in self._watches]
        return {SERVICE_USES.name: [list(row) for row in rows]}

    def _ready_services(self) -> set[str]:
        """Return those for which this node has servers, and takes clients."""
        plan, status = self._plans.plan, self._publisher.status
        assert plan.balancer is not None
        if status.draining or status.is_withdrawn or not has_servers(plan.balancer, status):
            return set()
        lost = find_lost_pools(plan, self._services, status, since_ms=lambda _: 0)
        return self._watches.keys() - {row.service for row in lost if row.is_last}

    def _observe(self, service: str, now_ms: int, *, is_ready: bool) -> ServiceUse:
        watch = self._watches[service]
        scoreboard = self._context.scoreboard
        count = partial(total, scoreboard.counters, self._plans.plan.counters)
        pools = watch.tcp_pools
        connects = sum(count("gslb_tcp_connections_total", pool=one, result="ok") for one in pools)
        is_connected = any(count("gslb_tcp_active_connections", pool=one) for one in pools)

        is_held = self._context.region in self._publisher.status.held.get(service, ())
        watch.ready_since_ms = (
            (watch.ready_since_ms or now_ms) if is_ready and not is_held else None
        )
        responses = count("gslb_service_requests_total", service=service, result="ok")
        if is_held:
            watch.served.count = None  # it only finishes the requests from before
        served_ms = watch.served.observe(responses + connects, now_ms)
        written_ms = None
        if watch.counts_writes:
            # A Host that names no service may lead to the same servers.
            writes = sum(count("gslb_service_writes_total", service=s) for s in (service, OTHER))
            has_uncounted_clients = bool(scoreboard.old_workers.rows())
            written_ms = watch.written.observe(
                writes + connects, now_ms, is_in_use=is_connected or has_uncounted_clients
            )
        return ServiceUse(service, watch.since_ms, watch.ready_since_ms, served_ms, written_ms)
