"""Builds the responses of `GET /cluster` and `GET /nodes` from the last reports of all nodes.

cluster_responses.py defines their types, and impact.py decides how clients are affected.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass

from gslb.common.json_documents import json_fields
from gslb.control.history.entries import newest_changes
from gslb.control.history.timeline import Moment
from gslb.control.status.cluster_facts import ClusterFacts, NodeFacts, NodeReport, RegionFacts
from gslb.control.status.cluster_responses import (
    BusyService,
    ClusterNode,
    ClusterNodeCounts,
    ClusterNodeState,
    ClusterOutlier,
    ClusterRegion,
    ClusterResponse,
    ClusterServerSummary,
    ClusterServiceSummary,
    ClusterTotals,
    MissingClusterNode,
    RequestRate,
    RequestStats,
    TrafficAnomaly,
)
from gslb.control.status.impact import client_impact, failing_services
from gslb.control.traffic.latency import Histogram, merge, p95_of
from gslb.control.traffic.models import SERVICES_MAX, ServiceRate, TrafficReport
from gslb.model import RegionStatus
from gslb.model.identifiers import OverrideTarget, ServerKey

EVENTS_MAX = 10
BASELINE_MIN = 0.001  # smaller values are too small to compare with


def cluster_view(facts: ClusterFacts) -> ClusterResponse:
    """Return the response of `GET /cluster`, as described in docs/status.md."""
    missing = _missing_nodes(facts)
    impact = client_impact(facts)
    reporting = sum(node.is_reporting for node in facts.nodes.values())
    events = None if facts.events is None else newest_changes(facts.events, EVENTS_MAX)
    stats = _request_stats(traffic for _, _, traffic in facts.traffic_reports())
    return ClusterResponse(
        node=facts.node,
        at=round(facts.now_s, 3),
        ok=impact.level == "ok",
        impact=impact,
        failing=failing_services(facts),
        problems=facts.problems,
        overrides=facts.overrides,
        regions=[_region_row(facts, name, region) for name, region in facts.regions.items()],
        totals=ClusterTotals(**json_fields(stats), queries_per_s=_queries_per_s(facts)),
        services=ClusterServiceSummary(
            count=len(facts.services) if facts.counted_regions() else 0,
            unusual=_anomalies(facts),
            busiest=_busiest_services(facts),
        ),
        servers=ClusterServerSummary(
            count=_server_count(facts, lambda traffic: traffic.servers),
            outliers=_outliers(facts),
            others_not_up=_server_count(facts, lambda traffic: traffic.others_not_up),
        ),
        events=events,
        nodes=ClusterNodeCounts(reporting=reporting, expected=reporting + len(missing)),
        missing=missing,
        isolation_reason=facts.isolation_reason,
    )


# Traffic


def _region_row(facts: ClusterFacts, name: str, region: RegionFacts) -> ClusterRegion:
    stats = _request_stats(
        traffic for _, node_region, traffic in facts.traffic_reports() if node_region == name
    )
    status = facts.status.regions.get(name) or RegionStatus(region.state)
    location = region.region.location
    return ClusterRegion(
        name=name,
        state=status.state,
        reason=status.reason,
        forced=status.forced,
        weight=status.share,
        is_managed=region.is_managed,
        country=location.country,
        latitude=location.latitude,
        longitude=location.longitude,
        capacity=region.region.capacity or None,
        **json_fields(stats),
    )


def _request_stats(reports: Iterable[TrafficReport]) -> RequestStats:
    """Return the request rate, failed share and p95 of several nodes together."""
    rates: list[float] = []
    failed_per_s = 0.0
    histograms: list[Histogram] = []
    for traffic in reports:
        if traffic.requests_per_s is not None:
            rates.append(traffic.requests_per_s)
            failed_per_s += traffic.requests_per_s * (traffic.failed_share or 0.0)
            if traffic.times is not None:
                histograms.append(traffic.times)
    total = sum(rates)
    return RequestStats(
        requests_per_s=round(total, 3) if rates else None,
        failed_share=failed_per_s / total if total else None,
        p95_s=p95_of(merge(histograms)),
    )


def _queries_per_s(facts: ClusterFacts) -> float | None:
    """Return the DNS query rate of all reporting edges.

    It is None if an edge reports no rate, or if this node can't receive the other edges' reports.
    """
    if facts.isolation_reason and any(edge != facts.node for edge in facts.edges):
        return None
    edges = [node for node in facts.nodes.values() if not node.region and node.is_reporting]
    rates = [edge.report.queries_per_s for edge in edges if edge.report.queries_per_s is not None]
    return round(sum(rates), 1) if rates and len(rates) == len(edges) else None


@dataclass(frozen=True, slots=True)
class _ServiceRates:
    """The services that one region node reports.

    Attributes:
        region: The region of the node.
        services: The services with requests, by name.
        is_complete: Whether other services are known to have no requests at this node. This is
            false if the list is full, or if the node sends none.
    """

    region: str
    services: Mapping[str, ServiceRate]
    is_complete: bool


def _service_rates(node: NodeFacts) -> _ServiceRates:
    traffic = node.report.traffic
    if traffic is None or traffic.services is None:
        return _ServiceRates(node.region, {}, is_complete=False)
    services = {row.service: row for row in traffic.services if row.requests_per_s}
    return _ServiceRates(node.region, services, len(traffic.services) < SERVICES_MAX)


def _busiest_services(facts: ClusterFacts) -> list[BusyService] | None:
    """Return the services with the most requests, or None if it is unknown whether any has some."""
    nodes = [
        _service_rates(node) for node in facts.nodes.values() if node.region and node.is_reporting
    ]
    totals: dict[str, float] = {}
    for node in nodes:
        for service, rate in node.services.items():
            totals[service] = totals.get(service, 0.0) + rate.requests_per_s
    if not totals and not (nodes and all(node.is_complete for node in nodes)):
        return None
    busiest = sorted(totals, key=lambda service: -totals[service])[:SERVICES_MAX]
    return [_service_row(service, nodes) for service in busiest]


def _service_row(service: str, nodes: Sequence[_ServiceRates]) -> BusyService:
    """Return the traffic of a service in total, and in each region where it is known."""
    unknown = {
        node.region for node in nodes if service not in node.services and not node.is_complete
    }
    by_region: dict[str, list[ServiceRate]] = {node.region: [] for node in nodes}
    for node in nodes:
        if service in node.services:
            by_region[node.region].append(node.services[service])
    total = _sum_rates([rate for rates in by_region.values() for rate in rates])
    return BusyService(
        service=service,
        requests_per_s=total.requests_per_s,
        failed_share=total.failed_share,
        is_partial=bool(unknown),
        regions={
            region: _sum_rates(rates)
            for region, rates in by_region.items()
            if region not in unknown
        },
    )


def _sum_rates(rates: Sequence[ServiceRate]) -> RequestRate:
    total = sum((rate.requests_per_s for rate in rates), 0.0)
    failed = sum(rate.requests_per_s * rate.failed_share for rate in rates)
    return RequestRate(round(total, 2), round(failed / total, 4) if total else None)


def moment_of(view: ClusterResponse) -> Moment:
    """Extract a point of the timeline from a result of `cluster_view`."""
    return Moment(
        at_s=view.at,
        requests_per_s=view.totals.requests_per_s or 0.0,
        failed_share=view.totals.failed_share,
        p95_s=view.totals.p95_s,
        regions={
            region.name: region.requests_per_s
            for region in view.regions
            if region.requests_per_s is not None
        },
        queries_per_s=view.totals.queries_per_s,
    )


def _anomalies(facts: ClusterFacts) -> list[TrafficAnomaly]:
    """Return the traffic that differs from an hour or a week ago, worst first.

    All nodes of a region report the same anomalies, so duplicates are dropped.
    """
    anomalies: dict[tuple[str, str, str], TrafficAnomaly] = {}
    for node in facts.nodes.values():
        if not node.region or not node.is_reporting:
            continue
        for row in node.report.unusual:
            anomaly = TrafficAnomaly(region=node.region, **row._asdict())
            anomalies.setdefault((row.service, node.region, row.metric), anomaly)
    return sorted(anomalies.values(), key=_change, reverse=True)


def _change(anomaly: TrafficAnomaly) -> float:
    """Return the logarithm of the factor by which a value differs from an hour or a week ago."""
    baselines = [value for value in (anomaly.hour_ago, anomaly.week_ago) if value is not None]
    ratios = ((anomaly.now + BASELINE_MIN) / (value + BASELINE_MIN) for value in baselines)
    return max((abs(math.log(ratio)) for ratio in ratios), default=0.0)


def _outliers(facts: ClusterFacts) -> list[ClusterOutlier]:
    """Return the servers that are worse than their peers, worst first.

    If several nodes of a region report the same server, the worst report counts.
    """
    servers: dict[OverrideTarget, ClusterOutlier] = {}
    for _, region, traffic in facts.traffic_reports():
        for reported in traffic.worst:
            target = OverrideTarget(region, *ServerKey.parse(reported.server))
            outlier = ClusterOutlier(
                server=str(target), kind=reported.kind, value=reported.value, median=reported.median
            )
            servers[target] = max(servers.get(target, outlier), outlier, key=_severity)
    return sorted(servers.values(), key=_severity, reverse=True)


def _severity(outlier: ClusterOutlier) -> float:
    """Rank an outlier: 1 % of failing requests is as bad as ten times the peers' response time."""
    if outlier.kind == "slow":
        return outlier.value / max(outlier.median or 0.0, BASELINE_MIN)
    return 1000 * outlier.value


def _server_count(facts: ClusterFacts, count: Callable[[TrafficReport], int]) -> int:
    """Sum a number of servers over the regions. The nodes of a region have the same servers."""
    by_region: dict[str, int] = {}
    for _, region, traffic in facts.traffic_reports():
        by_region[region] = max(by_region.get(region, 0), count(traffic))
    return sum(by_region.values())


# Nodes


def node_table(facts: ClusterFacts) -> list[ClusterNode]:
    """Return the rows of `GET /nodes`: the recently seen and the missing nodes, edges first."""
    rows = [_node_row(name, node) for name, node in facts.nodes.items()]
    for missing in _missing_nodes(facts):
        name = missing.node
        if name not in facts.nodes:
            region = "" if name in facts.edges else name
            rows.append(_node_row(name, NodeFacts(region, 0.0, missing.state, NodeReport())))
    return sorted(rows, key=lambda row: (row.region, row.name))


def _node_row(name: str, node: NodeFacts) -> ClusterNode:
    traffic = node.report.traffic if node.is_reporting else None
    stats = _request_stats([] if traffic is None else [traffic])
    return ClusterNode(
        name=name,
        role="region" if node.region else "edge",
        region=node.region,
        state=node.state,
        last_seen_unix_s=round(node.at_s, 3) or None,
        version=node.report.version,
        queries_per_s=node.report.queries_per_s if node.is_reporting else None,
        **json_fields(stats),
    )


def _missing_nodes(facts: ClusterFacts) -> list[MissingClusterNode]:
    """Return the recently seen nodes, and the configured edges and regions, that don't report."""
    if facts.isolation_reason:
        return []  # it is unknown whether they are running
    managed_regions = [name for name, region in facts.regions.items() if region.is_managed]
    expected = [*facts.edges, *managed_regions]
    seen = {node.region or name for name, node in facts.nodes.items()}
    reporting = {node.region or name for name, node in facts.nodes.items() if node.is_reporting}
    absent = set(expected) - reporting
    missing = [
        MissingClusterNode(name, node.state, node.at_s)
        for name, node in sorted(facts.nodes.items())
        if node.state is ClusterNodeState.UNREACHABLE or (node.region or name) in absent
    ]
    return missing + [
        MissingClusterNode(name, ClusterNodeState.UNKNOWN, None)
        for name in expected
        if name not in seen
    ]
