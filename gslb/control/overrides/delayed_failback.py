"""Decides what stays drained after it has recovered, because of `failback: after 10m`.

control/failback/ has the rules for `manual`, which begin with the loss.
"""

import math
from collections.abc import Iterable, Iterator

from gslb.health.overrides.index import OverrideIndex
from gslb.health.overrides.kinds import DelayedFailback, Override, states_in
from gslb.model import OverrideTarget, Plan, service_key


def failback_drains(
    recovered: str, plan: Plan, active: Iterable[Override], now_ms: int
) -> Iterator[tuple[str, int]]:
    """Yield the target and the end of each drain for a region or service that has recovered.

    A target that has an operator's override, or is held for manual failback, keeps that instead. So
    do the services in such a region: otherwise they would stay drained after its maintenance.

    Args:
        recovered: A region, or `service@region` if only this service was down there.
        plan: The current Plan.
        active: The active overrides.
        now_ms: The time on the node's clock.
    """
    index = OverrideIndex(one for one in states_in(active) if not isinstance(one, DelayedFailback))
    for target, delay_s in _failback_delays(recovered, plan).items():
        parsed = OverrideTarget.parse(target)
        if not delay_s or math.isinf(delay_s) or index.of_service(parsed.service, parsed.region):
            continue
        yield target, now_ms + int(delay_s * 1000)


def _failback_delays(recovered: str, plan: Plan) -> dict[str, float]:
    """Return the `failback` of what has recovered; for a region, also those of its services."""
    target = OverrideTarget.parse(recovered)
    if target.service:
        return {recovered: plan.services[target.service].failback_s}
    own_s = plan.regions[recovered].failback_s
    services = [one for one in plan.services.values() if recovered in one.region_names]
    delays = {service_key(service.name, recovered): service.failback_s for service in services}
    if math.isinf(own_s) or math.inf not in delays.values():
        return {recovered: own_s, **delays}
    # A drain of the whole region would move the clients that `failover_delay` has kept there.
    return {
        service_key(service.name, recovered): max(own_s, service.failback_s)
        for service in services
        if not service.home
    }
