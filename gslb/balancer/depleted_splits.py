"""Finds the splits whose lost pools send their requests to other regions.

Each worker decides that for itself (`Rules.leave_lost_pool`). This is the same view for control,
which tells the operators, and the other regions, so that these send it no such requests in return.
Control also finds the regions in which these requests would fail (rule 20).
"""

from collections import defaultdict
from collections.abc import Collection, Iterator
from typing import NamedTuple

from gslb.balancer.passive_health import PassiveHealth
from gslb.balancer.routing.pool_services import PoolServices, distinct_routes
from gslb.balancer.routing.split import is_depleted, may_leave_split
from gslb.balancer.self_report import usable_counts
from gslb.health.passive.outage import OutageDetector
from gslb.health.passive.samples import RequestGroup, Served
from gslb.health.passive.stay import StayReason
from gslb.model import Plan, ServicePool, Split, Status


class DepletedSplit(NamedTuple):
    """A split that `is_depleted`.

    Attributes:
        lost: Its pools without a usable server.
        remaining: The others, which are the last resort for the requests of these.
        services: Those of its route whose requests may be forwarded.
    """

    lost: Collection[str]
    remaining: Collection[str]
    services: Collection[str]


def depleted_splits(plan: Plan, status: Status) -> Iterator[DepletedSplit]:
    """Yield those of a region node, by the states of its servers."""
    balancer = plan.balancer
    assert balancer is not None
    rule = balancer.region_failover
    if not any(isinstance(one.action, Split) for one in distinct_routes(balancer)):
        return
    empty = {pool for pool, count in usable_counts(balancer, status).items() if not count}
    for route, names in zip(balancer.routes, PoolServices.of(plan).by_route, strict=True):
        if not isinstance(route.action, Split) or not is_depleted(route.action.weights, empty):
            continue
        shared = (name for name in names if name in rule.services)
        services = [name for name in shared if may_leave_split(plan.services[name], rule.mode)]
        if services and not route.stays_in_region:
            pools = set(route.pools)
            yield DepletedSplit(pools & empty, pools - empty, services)


class ForwardedOutage:
    """Judges a region by the requests that it gets for a lost pool. Call `update` once a second.

    That region doesn't report their failures, because forwarded requests have no vote there. A
    finding stands, since only more requests could disprove it, and these would fail again. If the
    last resort does badly, its own controller tries the region with a few clients.

    Attributes:
        is_failing: They have had an outage by the service's rule, however short.
        has_lasted: It has lasted for `outage.for`.
    """

    def __init__(self, key: ServicePool, region: str) -> None:
        self.is_failing = False
        self.has_lasted = False
        self._service = key.service
        # The meter may not know the service. The requests of a session count as ELSEWHERE.
        self._groups = [
            RequestGroup(service, key.pool, served, region)
            for service in (key.service, "")
            for served in (Served.MOVED, Served.ELSEWHERE)
        ]
        self._detectors = defaultdict[RequestGroup, OutageDetector](OutageDetector)

    def update(self, health: PassiveHealth, now: float) -> None:
        rule = health.settings.plan.services[self._service].outage
        for group in self._groups:
            if window := health.windows.get(group):
                detector = self._detectors[group]
                finding = detector.update(window, rule, health.histories[group.key], 1.0, now)
                self.has_lasted |= not isinstance(finding, StayReason)
                self.is_failing |= self.has_lasted or detector.lacks_only_time(window, rule, now)
