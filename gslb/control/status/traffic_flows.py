"""Where requests arrive, and which regions serve them.

DNS sends a client to one region, which may forward its requests to another. The headline, the
tables, the map, `gslb explain` and the alerts all take their figures on this from here.

For example, the clients of eu-west send 200 requests a second, which is its *demand*. It spills over,
and DNS gives it only half of them, so it *receives* 100. It *forwards* 60 of these to us-east, and
serves 40 itself. So 80 % of its demand is *served elsewhere*. No node sees the demand, which is
estimated from the received requests and the weight in DNS.
"""

from collections import defaultdict
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from typing import NamedTuple

from gslb.control.status.cluster_facts import ClusterFacts
from gslb.control.status.cluster_responses import ForwardedTraffic
from gslb.control.traffic.models import ForwardedService
from gslb.health.passive.dns_weight import DNS_ONLY_STEP
from gslb.model import SpilloverCause, State

ALL_SERVICES = ""
FORWARDED_MIN = 0.01  # sessions and single retries forward a few requests all the time


@dataclass(slots=True)
class TrafficFlow:
    """The requests that clients send to one region, summed over its nodes.

    Attributes:
        received_per_s: Those that arrive there, wherever they are served.
        demand_per_s: An estimate that includes the clients that DNS sends elsewhere for spillover.
        forwarded_per_s: By the region that serves them. This includes `retried_per_s`.
        cause: The reason for its spillover, if it has any.
    """

    region: str
    received_per_s: float = 0.0
    demand_per_s: float = 0.0
    failed_per_s: float = 0.0
    retried_per_s: float = 0.0
    forwarded_per_s: dict[str, float] = field(default_factory=dict)
    cause: SpilloverCause | None = None
    services: set[str] = field(default_factory=set)

    def add(
        self, received_per_s: float, forwarded_per_s: Mapping[str, float], dns_weight: float = 1.0
    ) -> None:
        # A retry is counted later than its request, which may have left the window by then.
        received_per_s = max(received_per_s, sum(forwarded_per_s.values()))
        self.received_per_s += received_per_s
        self.demand_per_s += received_per_s / max(dns_weight, DNS_ONLY_STEP)
        for region, rate in forwarded_per_s.items():
            self.forwarded_per_s[region] = self.forwarded_per_s.get(region, 0.0) + rate

    def add_service(self, row: ForwardedService) -> None:
        self.add(row.requests_per_s, row.forwarded_per_s, row.dns_weight)
        self.failed_per_s += row.failed_per_s
        self.retried_per_s += row.retried_per_s
        self.cause = self.cause or row.cause
        self.services.add(row.service)

    @property
    def local_per_s(self) -> float:
        return max(0.0, self.received_per_s - sum(self.forwarded_per_s.values()))

    @property
    def served_elsewhere(self) -> float:
        """The fraction of the demand that other regions serve, because of DNS or forwarding."""
        return 1.0 - self.local_per_s / self.demand_per_s if self.demand_per_s else 0.0


class TrafficFractions(NamedTuple):
    """The fractions of all requests that arrive at a region, and that it serves."""

    received: float
    served: float


def _flow_of(facts: ClusterFacts, region: str, services: set[str]) -> TrafficFlow:
    """Add up some services at all nodes of a region, including those that forward nothing."""
    flow = TrafficFlow(region)
    for _, node_region, traffic in facts.traffic_reports():
        if node_region != region:
            continue
        forwarded = {row.service: row for row in traffic.forwarded if row.service in services}
        for row in forwarded.values():
            moved = (1.0 - row.dns_weight) * _room_elsewhere(facts, row.service, region)
            flow.add_service(replace(row, dns_weight=1.0 - moved))
        for rate in traffic.services or ():
            if rate.service in services and rate.service not in forwarded:
                flow.add(rate.requests_per_s, {})
                flow.failed_per_s += rate.requests_per_s * rate.error_rate
    return flow


def _room_elsewhere(facts: ClusterFacts, service: str, region: str) -> float:
    """Return the fraction of a region's clients that DNS can give to the best other region.

    A region reports the weight that it asks for. DNS ignores that if the others are down, or have
    a low weight themselves. A region that has no status yet is assumed to have room.
    """
    names = next((one.region_names for one in facts.services if one.name == service), facts.regions)
    statuses = (facts.status.of(service, name) for name in names if name != region)
    weights = (
        1.0 if one is None else one.traffic_weight.weight.value
        for one in statuses
        if one is None or one.state is State.UP
    )
    return min(1.0, max(weights, default=0.0))


def _total_flows(facts: ClusterFacts) -> dict[str, TrafficFlow]:
    flows: dict[str, TrafficFlow] = {}
    for _, region, traffic in facts.traffic_reports():
        if traffic.received_per_s is not None:
            flow = flows.setdefault(region, TrafficFlow(region))
            flow.add(traffic.received_per_s, traffic.forwarded_per_s)
    return flows


def spillovers(facts: ClusterFacts, service: str = ALL_SERVICES) -> list[TrafficFlow]:
    """Return a flow for each region with spillover, over the affected services, worst first."""
    affected = defaultdict[str, set[str]](set)
    for _, region, traffic in facts.traffic_reports():
        # The report of a region that has gone down or was drained may still list its spillover.
        if region in facts.regions and facts.regions[region].state is State.UP:
            for row in traffic.forwarded:
                if row.cause and service in {ALL_SERVICES, row.service}:
                    affected[region].add(row.service)
    flows = (_flow_of(facts, region, services) for region, services in affected.items())
    return sorted(
        (flow for flow in flows if flow.served_elsewhere),
        key=lambda flow: (-flow.failed_per_s, -flow.served_elsewhere, flow.region),
    )


def forwarded_traffic(facts: ClusterFacts) -> list[ForwardedTraffic]:
    """Return what regions forward to each other for any reason, in total and by service."""
    flows = {(ALL_SERVICES, region): flow for region, flow in _total_flows(facts).items()}
    for _, region, traffic in facts.traffic_reports():
        for row in traffic.forwarded:
            if (row.service, region) not in flows:
                flows[row.service, region] = _flow_of(facts, region, {row.service})
    return [
        ForwardedTraffic(service, region, destination, rate / flow.received_per_s)
        for (service, region), flow in sorted(flows.items())
        for destination, rate in sorted(flow.forwarded_per_s.items())
        if rate and rate / flow.received_per_s >= FORWARDED_MIN
        if region in facts.regions and destination in facts.regions
    ]


def traffic_fractions(facts: ClusterFacts) -> dict[str, TrafficFractions]:
    """Return the fractions by region. There are none if a working region's requests are unknown."""
    flows = _total_flows(facts)
    total_per_s = sum(flow.received_per_s for flow in flows.values())
    working = {name for name, region in facts.regions.items() if region.state is not State.DOWN}
    if not total_per_s or working - flows.keys():
        return {}

    fractions = {}
    for name, flow in flows.items():
        for_others_per_s = sum(other.forwarded_per_s.get(name, 0.0) for other in flows.values())
        served_per_s = flow.local_per_s + for_others_per_s
        fractions[name] = TrafficFractions(
            flow.received_per_s / total_per_s, served_per_s / total_per_s
        )
    return fractions
