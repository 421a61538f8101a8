"""Builds the responses of `GET /cluster` and `GET /nodes` from the last reports of all nodes.

cluster_responses.py defines their types.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import NamedTuple

from gslb.control.history.entries import newest_changes
from gslb.control.history.models import EventResponse, UnusualRow
from gslb.control.history.timeline import Moment
from gslb.control.problems.merge import ClusterProblem
from gslb.control.status.cluster_responses import (
    BusyService,
    ClientImpact,
    ClusterNode,
    ClusterNodeCounts,
    ClusterNodeState,
    ClusterOutlier,
    ClusterOverride,
    ClusterRegion,
    ClusterResponse,
    ClusterServerSummary,
    ClusterServiceErrors,
    ClusterServiceSummary,
    ClusterTotals,
    FailureOrigin,
    MissingClusterNode,
    RequestRate,
    RequestStats,
    TrafficAnomaly,
)
from gslb.control.traffic.latency import Histogram, merge, p95_of
from gslb.control.traffic.models import SERVICES_MAX, FailingService, ServiceRate, TrafficReport
from gslb.model import Region, RegionStatus, State
from gslb.model.identifiers import OverrideTarget, ServerKey

EVENTS_MAX = 10
NAMES_MAX = 3  # in one sentence
BASELINE_MIN = 0.001  # smaller values are too small to compare with
_HEALTH_TEXTS = {
    State.UP: "Health checks pass for {}",
    State.DRAINING: "An override drains {}",
    State.DOWN: "Health checks fail for {}",
    State.UNKNOWN: "Health checks have no result for {} yet",
}


@dataclass(frozen=True, slots=True)
class NodeReport:
    """The fields of a node's report that the status needs. None means not reported.

    Attributes:
        overridden_health: The result of the health check of each target that has an override.
    """

    version: str | None = None
    queries_per_s: float | None = None
    traffic: TrafficReport | None = None
    unusual: Sequence[UnusualRow] = ()
    overridden_health: Mapping[str, str] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class NodeFacts:
    """A node that has reported recently.

    Attributes:
        region: Its region, or "" for an edge.
        at_s: The Unix time of its last report.
        state: Whether it is still reporting.
        report: Its last report.
    """

    region: str
    at_s: float
    state: ClusterNodeState
    report: NodeReport

    @property
    def is_reporting(self) -> bool:
        return self.state is ClusterNodeState.UP


@dataclass(frozen=True, slots=True)
class RegionFacts:
    """The state of a region.

    Attributes:
        state: The result of its health checks, or DRAINING if an override drains it.
        is_managed: Whether gslb nodes serve it, rather than another load balancer.
        region: Its configuration.
        status: The status that steering uses, or None if there is none yet.
    """

    state: State
    is_managed: bool
    region: Region | None = None
    status: RegionStatus | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterFacts:
    """What one node knows about the cluster.

    Attributes:
        node: The name of this node.
        now_s: The current Unix time.
        isolation_reason: Why this node receives no reports, or "" if it does.
        nodes: The nodes that have reported recently, including this one.
        edges: The configured edges.
        regions: The configured regions.
        services: The number of services.
        problems: The problems of all nodes, worst first. See ProblemList.
        overrides: The active overrides.
        events: Rows of the history, or None if it can't be read.
    """

    node: str
    now_s: float
    isolation_reason: str
    nodes: Mapping[str, NodeFacts]
    edges: Collection[str]
    regions: Mapping[str, RegionFacts]
    services: int
    problems: Sequence[ClusterProblem]
    overrides: Sequence[ClusterOverride]
    events: Sequence[EventResponse] | None


def cluster_view(facts: ClusterFacts) -> ClusterResponse:
    """Return the response of `GET /cluster`, as described in docs/status.md."""
    failing = _failing_services(facts)
    missing = _missing_nodes(facts)
    impact = _client_impact(facts, failing)
    reporting = sum(node.is_reporting for node in facts.nodes.values())
    events = None if facts.events is None else newest_changes(facts.events, EVENTS_MAX)
    has_page = any(problem.level == "page" for problem in facts.problems)
    stats = _request_stats(traffic for _, _, traffic in _traffic_reports(facts))
    return ClusterResponse(
        node=facts.node,
        at=round(facts.now_s, 3),
        ok=impact.level == "ok" and not has_page,
        impact=impact,
        failing=failing,
        problems=facts.problems,
        overrides=facts.overrides,
        regions=[_region_row(facts, name, region) for name, region in facts.regions.items()],
        totals=ClusterTotals(
            requests_per_s=stats.requests_per_s,
            failed_share=stats.failed_share,
            p95_s=stats.p95_s,
            queries_per_s=_queries_per_s(facts),
        ),
        services=ClusterServiceSummary(
            count=facts.services if any(_traffic_reports(facts)) else 0,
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


def _traffic_reports(facts: ClusterFacts) -> Iterator[tuple[str, str, TrafficReport]]:
    """Yield the name, region and traffic of each region node that reports its traffic."""
    for name, node in facts.nodes.items():
        if node.region and node.is_reporting and node.report.traffic is not None:
            yield name, node.region, node.report.traffic


def _region_row(facts: ClusterFacts, name: str, region: RegionFacts) -> ClusterRegion:
    stats = _request_stats(
        traffic for _, node_region, traffic in _traffic_reports(facts) if node_region == name
    )
    row = ClusterRegion(
        name=name,
        state=region.state,
        is_managed=region.is_managed,
        requests_per_s=stats.requests_per_s,
        failed_share=stats.failed_share,
        p95_s=stats.p95_s,
    )
    if region.region is not None:
        location = region.region.location
        row = replace(
            row,
            country=location.country,
            latitude=location.latitude,
            longitude=location.longitude,
            capacity=region.region.capacity or None,
        )
    if region.status is not None:
        row = replace(
            row,
            state=region.status.state,
            reason=region.status.reason,
            forced=region.status.forced,
            weight=region.status.share,
        )
    return row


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


def _failing_services(facts: ClusterFacts) -> list[ClusterServiceErrors]:
    """Return the services with failing requests, summed over all nodes, worst first."""
    by_service: dict[str, list[tuple[str, FailingService]]] = {}
    regions: dict[str, str] = {}
    for node, region, traffic in _traffic_reports(facts):
        regions[node] = region
        for row in traffic.failing:
            # The product of two tiny numbers can be 0, and it becomes a divisor.
            if row.requests_per_s * row.failed_share:
                by_service.setdefault(row.service, []).append((node, row))
    services = []
    for service, reported in by_service.items():
        rows = [row for _, row in reported]
        rate = sum(row.requests_per_s for row in rows)
        failed = sum(row.requests_per_s * row.failed_share for row in rows)
        since_s = min(row.since_unix_s or facts.now_s for row in rows)
        services.append(
            ClusterServiceErrors(
                service=service,
                where=_describe_nodes({node for node, _ in reported}, regions),
                requests_per_s=round(rate, 3),
                failed_share=failed / rate,
                since_unix_s=min(since_s, facts.now_s),
                countries=_countries(rows, failed),
            )
        )
    return sorted(services, key=lambda row: -row.requests_per_s * row.failed_share)


def _countries(rows: Iterable[FailingService], failed_per_s: float) -> list[FailureOrigin]:
    """Return the countries of the failing requests with their shares, largest first."""
    shares: dict[str, float] = {}
    for row in rows:
        weight = row.requests_per_s * row.failed_share / failed_per_s
        for origin in row.countries:
            shares[origin.country] = shares.get(origin.country, 0.0) + origin.share * weight
    largest_first = sorted(shares, key=lambda country: -shares[country])
    return [FailureOrigin(country, round(shares[country], 3)) for country in largest_first]


def _describe_nodes(nodes: Collection[str], regions: Mapping[str, str]) -> str:
    """Name some nodes, as whole regions where possible. Return "" if all nodes are included.

    Args:
        nodes: The nodes to name.
        regions: The region of every node that could be named.
    """
    if len(nodes) == len(regions):
        return ""
    partial_regions = {region for node, region in regions.items() if node not in nodes}
    labels = {node if regions[node] in partial_regions else regions[node] for node in nodes}
    return names(sorted(labels))


def names(items: Sequence[str], limit: int = NAMES_MAX) -> str:
    """Join names into a phrase of at most `limit` parts, such as `a, b and 3 more`."""
    if not items:
        return ""
    leading = min(limit, len(items)) - 1
    last = f"{len(items) - leading} more" if leading < len(items) - 1 else items[-1]
    return f"{', '.join(items[:leading])} and {last}" if leading > 0 else last


def _anomalies(facts: ClusterFacts) -> list[TrafficAnomaly]:
    """Return the traffic that differs from an hour or a week ago, worst first.

    All nodes of a region report the same anomalies, so duplicates are dropped.
    """
    anomalies: dict[tuple[str, str, str], TrafficAnomaly] = {}
    for node in facts.nodes.values():
        if not node.region or not node.is_reporting:
            continue
        for row in node.report.unusual:
            anomaly = TrafficAnomaly(
                service=row.service,
                region=node.region,
                metric=row.metric,
                now=row.now,
                hour_ago=row.hour_ago,
                week_ago=row.week_ago,
            )
            anomalies.setdefault((anomaly.service, anomaly.region, anomaly.metric), anomaly)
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
    for _, region, traffic in _traffic_reports(facts):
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
    for _, region, traffic in _traffic_reports(facts):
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
        requests_per_s=stats.requests_per_s,
        failed_share=stats.failed_share,
        p95_s=stats.p95_s,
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


class _DataGap(NamedTuple):
    """A region or a node where requests may fail without being counted.

    Attributes:
        template: An explanation, with `{}` in place of the name.
        is_healthy: Whether its health checks give no reason for concern.
    """

    name: str
    template: str
    is_healthy: bool


def _data_gaps(facts: ClusterFacts) -> list[_DataGap]:
    gaps = []
    monitored = {region for _, region, _ in _traffic_reports(facts)}
    for name, region in facts.regions.items():
        if name in monitored:
            continue
        if not region.is_managed:
            reason = "an external load balancer is in use"
        elif any(node.region == name and node.is_reporting for node in facts.nodes.values()):
            reason = "no node has reported traffic yet"
        else:
            reason = facts.isolation_reason or "no node is reporting"
        template = f"{_HEALTH_TEXTS[region.state]}; the error rate is unknown: {reason}"
        gaps.append(_DataGap(name, template, region.state in {State.UP, State.DRAINING}))
    if not facts.isolation_reason:
        template = "The error rate at {} is unknown: no recent report"
        gaps += [
            _DataGap(name, template, is_healthy=True)
            for name, node in sorted(facts.nodes.items())
            if node.state is ClusterNodeState.UNREACHABLE and node.region in monitored
        ]
    return gaps


# Texts


def percent(share: float) -> str:
    """Format a share as a percentage, such as `4 %` or `0.03 %`."""
    return f"{100 * share:.0f} %" if share >= 0.01 else f"{100 * share:.1g} %"


def _client_impact(facts: ClusterFacts, failing: Sequence[ClusterServiceErrors]) -> ClientImpact:
    """Summarize the impact on clients, and name the gaps in the data."""
    gaps = _data_gaps(facts)
    by_template: dict[str, list[str]] = {}
    for gap in gaps:
        by_template.setdefault(gap.template, []).append(gap.name)
    unknown = [template.format(names(group)) for template, group in by_template.items()]
    if impact := _worst_impact(facts, failing):
        return replace(impact, unknown=unknown)
    text = ""
    if any(_traffic_reports(facts)):
        text = "No client impact where requests are counted" if gaps else "No client impact"
    is_healthy = all(gap.is_healthy for gap in gaps)
    return ClientImpact(level="ok" if is_healthy else "unknown", text=text, unknown=unknown)


def _worst_impact(
    facts: ClusterFacts, failing: Sequence[ClusterServiceErrors]
) -> ClientImpact | None:
    """Return the worst known impact on clients, or None if there is none."""
    edges = [node for node in facts.nodes.values() if not node.region]
    has_reporting_edge = any(edge.is_reporting for edge in edges)
    if (edges or facts.edges) and not has_reporting_edge and not facts.isolation_reason:
        return ClientImpact(
            level="page",
            text="No edge answers DNS queries",
            since_unix_s=max((edge.at_s for edge in edges), default=None),
        )
    if failing:
        return ClientImpact(
            level="page",
            text=_failure_text(failing[0]),
            since_unix_s=failing[0].since_unix_s,
            others=len(failing) - 1,
        )
    return None


def _failure_text(errors: ClusterServiceErrors) -> str:
    """Return a text such as `www in eu-west: 4 % of the requests fail, mostly from GB`."""
    where = f" in {errors.where}" if errors.where else ""
    origin = ""
    if errors.countries and errors.countries[0].share > 0.5:
        origin = f", mostly from {errors.countries[0].country}"
    share = "all" if errors.failed_share > 0.995 else f"{percent(errors.failed_share)} of the"
    return f"{errors.service}{where}: {share} requests fail{origin}"
