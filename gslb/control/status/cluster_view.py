"""Builds the responses of `GET /cluster` and `GET /nodes` from the last reports of all nodes.

cluster_responses.py defines their types, and impact.py decides how clients are affected.
"""

import shlex
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Sequence
from operator import attrgetter

from gslb.common.json_documents import json_fields
from gslb.common.text import NAMES_MAX, quoted, some_names
from gslb.config.schema.alerts import traits_of
from gslb.control.status.cluster_facts import ClusterFacts, NodeFacts, RegionFacts
from gslb.control.status.cluster_responses import (
    BusyService,
    ClusterNode,
    ClusterNodeCounts,
    ClusterNodeState,
    ClusterRegion,
    ClusterResponse,
    ClusterTotals,
    MissingClusterNode,
    RequestRate,
    RequestStats,
)
from gslb.control.status.history.models import EventResponse
from gslb.control.status.history.timeline import FAILURES_MAX, FailureRate, Moment
from gslb.control.status.impact import (
    client_impact,
    failing_clients,
    failing_open,
    failing_services,
    maintenance_beside,
    slow_beside_spillover,
)
from gslb.control.status.recent_changes import recent_changes
from gslb.control.status.traffic_flows import (
    TrafficFractions,
    forwarded_traffic,
    traffic_fractions,
)
from gslb.control.traffic.latency import merge, p95_of
from gslb.control.traffic.models import SERVICES_MAX, ServiceRate, TrafficReport
from gslb.model import RegionStatus, State
from gslb.model.identifiers import OverrideTarget

EVENTS_MAX = 10
EVENTS_AGE_S = 3600.0  # events are shown from this long before now, or before the oldest problem


def cluster_view(facts: ClusterFacts) -> ClusterResponse:
    """Return the response of `GET /cluster`, as described in docs/howto/status.md."""
    missing = _missing_nodes(facts)
    impact = client_impact(facts)
    reporting = sum(node.is_reporting for node in facts.nodes.values())
    fractions = traffic_fractions(facts)
    stats = _request_stats(traffic for _, _, traffic in facts.traffic_reports())
    return ClusterResponse(
        node=facts.node,
        at=round(facts.now_s, 3),
        ok=impact.level == "ok",
        impact=impact,
        notices=[
            *_delayed_failovers(facts),
            *failing_open(facts),
            *maintenance_beside(facts, impact),
            *slow_beside_spillover(facts),
            *_configuration_trials(facts),
            *_automatic_failback(facts),
        ],
        failing=failing_services(facts),
        problems=facts.problems,
        overrides=facts.overrides,
        silences=facts.silences,
        regions=[
            _region_row(facts, name, region, fractions.get(name))
            for name, region in facts.regions.items()
        ],
        region_nodes=_region_nodes(facts),
        forwarded=forwarded_traffic(facts),
        totals=ClusterTotals(**json_fields(stats), queries_per_s=_queries_per_s(facts)),
        busiest_services=_busiest_services(facts),
        events=_recent_events(facts),
        nodes=ClusterNodeCounts(reporting=reporting, expected=reporting + len(missing)),
        missing=missing,
        isolation_reason=facts.isolation_reason or "",
    )


def _recent_events(facts: ClusterFacts) -> list[EventResponse] | None:
    if facts.events is None:
        return None
    since_s = min((problem.since_unix_s for problem in facts.problems), default=facts.now_s)
    changes = recent_changes(facts.events)
    return [event for event in changes if event.at >= since_s - EVENTS_AGE_S][:EVENTS_MAX]


def _delayed_failovers(facts: ClusterFacts) -> Iterator[str]:
    """Count down the `failover_delay` of the services in each region."""
    by_region = defaultdict[str, dict[str, int]](dict)
    for key, left_s in facts.status.failovers_in_s.items():
        target = OverrideTarget.parse(key)
        if left_s:
            by_region[target.region][target.service] = left_s
    for region, services in sorted(by_region.items()):
        target = OverrideTarget(region, service=min(services) if len(services) == 1 else "")
        yield (
            f"The clients of {some_names(services)} leave {region} in {min(services.values())} s, "
            f"unless it recovers. `gslb override force down {shlex.quote(str(target))}` moves them now"
        )


def _automatic_failback(facts: ClusterFacts) -> Iterator[str]:
    """Say which regions will get their clients back without a command."""
    moving = (one for one in facts.problems if traits_of(one.rule).moves_clients)
    failed = {one.subject.region for one in moving if one.subject.region}
    for service in facts.services:
        if service.is_active_passive:
            failed -= {region.name for region in service.regions}
    targets = (OverrideTarget.parse(override.target) for override in facts.overrides)
    failed -= {target.region for target in targets if not target.pool}
    if failed:
        yield f"Clients return to {some_names(failed)} automatically after a recovery"


def _configuration_trials(facts: ClusterFacts) -> Iterator[str]:
    nodes_by_author = defaultdict[str, list[str]](list)
    for name, node in facts.nodes.items():
        candidate = node.configuration.candidate if node.configuration else None
        if node.is_reporting and candidate and candidate.phase in {"trying", "passed"}:
            nodes_by_author[candidate.author].append(name)
    for author, nodes in sorted(nodes_by_author.items())[:NAMES_MAX]:
        by = f" by {quoted(author)}" if author else ""
        yield f"A configuration change{by} is on trial at {some_names(nodes)}, and isn't confirmed yet"


# Traffic


def _condition(facts: ClusterFacts, name: str, status: RegionStatus) -> str:
    """Return one word for a region's state that doesn't contradict its problems."""
    if State.DOWN in {status.displayed_state, facts.regions[name].state}:
        return State.DOWN.value
    if any(name in regions for regions in facts.status.held.values()):
        return "held"
    if status.state is not State.UP:
        return status.displayed_state.value
    problems = [problem for problem in facts.problems if problem.subject.site == name]
    if any(problem.rule == "region_degraded" for problem in problems):
        return "spillover"
    return "degraded" if any(problem.level == "page" for problem in problems) else State.UP.value


def _region_row(
    facts: ClusterFacts, name: str, region: RegionFacts, fractions: TrafficFractions | None
) -> ClusterRegion:
    reports = {
        node: traffic
        for node, node_region, traffic in facts.traffic_reports()
        if node_region == name
    }
    stats = _request_stats(reports.values())
    serving = (
        reports[node] for node in reports if facts.nodes[node].condition in {None, "serving"}
    )
    servers = min(
        (one.servers for one in serving if one.servers), key=attrgetter("up"), default=None
    )
    status = facts.status.regions.get(name) or RegionStatus(region.state)
    location = region.region.location
    return ClusterRegion(
        name=name,
        state=status.displayed_state,
        reason=status.reason,
        forced=bool(status.forced),
        weight=status.traffic_weight.total,
        weight_text=str(status.traffic_weight),
        condition=_condition(facts, name, status),
        servers_up=servers.up if servers else None,
        servers=servers.total if servers else None,
        received=fractions.received if fractions else None,
        served=fractions.served if fractions else None,
        latitude=location.latitude,
        longitude=location.longitude,
        capacity=region.region.capacity or None,
        **json_fields(stats),
    )


def _request_stats(reports: Iterable[TrafficReport]) -> RequestStats:
    """Return the request rate, the error rates and the p95 of several nodes together."""
    known = [traffic for traffic in reports if traffic.requests_per_s is not None]
    total_per_s = sum(one.requests_per_s or 0.0 for one in known)
    return RequestStats(
        requests_per_s=round(total_per_s, 3) if known else None,
        error_rate=_joint_rate((one.received_per_s, one.error_rate) for one in known),
        server_error_rate=_joint_rate((one.tries_per_s, one.server_error_rate) for one in known),
        p95_s=p95_of(merge([one.times for one in known if one.times is not None])),
    )


def _joint_rate(nodes: Iterable[tuple[float | None, float | None]]) -> float | None:
    """Return the error rate of several nodes, given the request rate and error rate of each."""
    total_per_s = failed_per_s = 0.0
    for per_s, error_rate in nodes:
        if per_s:
            total_per_s += per_s
            failed_per_s += per_s * (error_rate or 0.0)
    return failed_per_s / total_per_s if total_per_s else None


def _queries_per_s(facts: ClusterFacts) -> float | None:
    """Return the DNS query rate of all reporting edges.

    It is None if an edge reports no rate, or if this node can't receive the other edges' reports.
    """
    if facts.isolation_reason and any(edge != facts.node for edge in facts.edges):
        return None
    edges = [node for node in facts.nodes.values() if not node.region and node.is_reporting]
    rates = [edge.queries_per_s for edge in edges if edge.queries_per_s is not None]
    return round(sum(rates), 1) if rates and len(rates) == len(edges) else None


def _busiest_services(facts: ClusterFacts) -> list[BusyService] | None:
    """Return the services with the most requests, or None if it is unknown whether any has some."""
    nodes = [node for node in facts.nodes.values() if node.region and node.is_reporting]
    rates = defaultdict[str, list[tuple[str, ServiceRate]]](list)  # by service, with their regions
    # The nodes that may have requests for further services: their regions, and those that they list.
    incomplete: list[tuple[str, set[str]]] = []
    for node in nodes:
        rows = node.traffic.services if node.traffic else None
        listed = {row.service: row for row in rows or () if row.requests_per_s}
        for service, row in listed.items():
            rates[service].append((node.region, row))
        if rows is None or len(rows) >= SERVICES_MAX:
            incomplete.append((node.region, set(listed)))
    if not rates and (incomplete or not nodes):
        return None
    totals = {service: _sum_rates([row for _, row in rates[service]]) for service in rates}
    busiest = []
    for service in sorted(totals, key=lambda name: -totals[name].requests_per_s)[:SERVICES_MAX]:
        unknown = {region for region, names in incomplete if service not in names}
        regions = {
            region: _sum_rates([row for name, row in rates[service] if name == region])
            for region in sorted({node.region for node in nodes} - unknown)
        }
        total = json_fields(totals[service])
        busiest.append(
            BusyService(service=service, is_partial=bool(unknown), regions=regions, **total)
        )
    return busiest


def _sum_rates(rates: Sequence[ServiceRate]) -> RequestRate:
    total = sum((rate.requests_per_s for rate in rates), 0.0)
    failed = sum(rate.requests_per_s * rate.error_rate for rate in rates)
    return RequestRate(round(total, 2), round(failed / total, 4) if total else None)


def moment_of(facts: ClusterFacts) -> Moment:
    """Return a point of the timeline, with the figures that `cluster_view` shows."""
    stats = _request_stats(traffic for _, _, traffic in facts.traffic_reports())
    rates = defaultdict[str, float](float)
    for _, region, traffic in facts.traffic_reports():
        if traffic.requests_per_s is not None and region in facts.regions:
            rates[region] += traffic.requests_per_s
    return Moment(
        at_s=round(facts.now_s, 3),
        requests_per_s=stats.requests_per_s or 0.0,
        error_rate=stats.error_rate,
        p95_s=stats.p95_s,
        regions={region: round(rate, 3) for region, rate in rates.items()},
        queries_per_s=_queries_per_s(facts),
        failures=tuple(
            FailureRate(row.service, row.where, row.requests_per_s, row.error_rate, row.region)
            for row in failing_clients(facts)[:FAILURES_MAX]
        ),
    )


# Nodes


def node_table(facts: ClusterFacts) -> list[ClusterNode]:
    """Return the rows of `GET /nodes`: the recently seen and the missing nodes, edges first."""
    rows = [_node_row(name, node) for name, node in facts.nodes.items()]
    for missing in _missing_nodes(facts):
        name = missing.node
        if name not in facts.nodes:
            region = "" if name in facts.edges else name
            rows.append(_node_row(name, NodeFacts(region, 0.0, missing.state)))
    return sorted(rows, key=lambda row: (row.region, row.name))


def _region_nodes(facts: ClusterFacts) -> list[ClusterNode]:
    counts = Counter(node.region for node in facts.nodes.values() if node.region)
    nodes = sorted(name for name, node in facts.nodes.items() if counts[node.region] > 1)
    return [_node_row(name, facts.nodes[name]) for name in nodes]


def _node_row(name: str, node: NodeFacts) -> ClusterNode:
    traffic = node.traffic if node.is_reporting else None
    stats = _request_stats([] if traffic is None else [traffic])
    return ClusterNode(
        name=name,
        role="region" if node.region else "edge",
        region=node.region,
        state=node.state,
        last_seen_unix_s=round(node.at_s, 3) or None,
        version=node.version,
        queries_per_s=node.queries_per_s if node.is_reporting else None,
        condition=node.condition if node.is_reporting else None,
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
        if node.is_lost or (node.region or name) in absent
    ]
    return missing + [
        MissingClusterNode(name, ClusterNodeState.UNKNOWN, None)
        for name in expected
        if name not in seen
    ]
