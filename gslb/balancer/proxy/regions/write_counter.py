"""Counts the requests that may write with a manual failback. See control/overrides/provisional_holds.py."""

from gslb.balancer.proxy.exchange import HttpExchange, Step
from gslb.balancer.retry_policy import SAFE_METHODS
from gslb.balancer.routing.pool_services import service_of_host
from gslb.common.metrics import OTHER
from gslb.common.telemetry import Counters
from gslb.model import Plan
from gslb.steering.restrictions import has_manual_failback


def counting_steps(plan: Plan, counters: Counters) -> tuple[Step, ...]:
    """Return the step that comes before the choice of a server. Other regions have none."""
    region = plan.balancer.region if plan.balancer is not None else ""
    if not any(
        has_manual_failback(one) and region in one.region_names for one in plan.services.values()
    ):
        return ()
    cells = {
        name: counters.index("gslb_service_writes_total", service=name)
        for name in (*plan.services, OTHER)
    }

    def count_write(exchange: HttpExchange) -> None:
        if (
            exchange.method not in SAFE_METHODS or exchange.upgrade
        ) and not exchange.request.is_check:
            counters.add(cells[service_of_host(plan, exchange.host) or OTHER])

    return (count_write,)
