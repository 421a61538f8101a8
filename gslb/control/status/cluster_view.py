"""Builds the responses of `GET /cluster` and `GET /nodes` from the last reports of all nodes. Core.

A value that no node reports is unknown (None), never zero.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from gslb.common.json_documents import json_fields
from gslb.control.history.entries import newest_changes
from gslb.control.history.models import EventResponse, UnusualRow
from gslb.control.history.timeline import Moment
from gslb.control.traffic.latency import Histogram, merge, p95_of
from gslb.control.traffic.models import SERVICES_MAX, FailingService, TrafficReport
from gslb.model import Region, RegionStatus, State

EVENTS_MAX = 10
NAMES_MAX = 3  # in one sentence
BASELINE_MIN = 0.001  # smaller values are too small to compare with
_HEALTH_TEXTS = {
    State.UP: "Health checks see {} up",
    State.DRAINING: "An order drains {}",
    State.DOWN: "Health checks see {} down",
    State.UNKNOWN: "Health checks know nothing of {} yet",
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
        gone: "" while it reports, otherwise "silent", or "stopped" if it has removed its report.
        report: Its last report.
    """

    region: str
    at_s: float
    gone: str
    report: NodeReport


@dataclass(frozen=True, slots=True)
class RegionFacts:
    """The state of a region.

    Attributes:
        state: The result of its health checks, or DRAINING if an override drains it.
        is_ours: Whether gslb nodes serve it, rather than another load balancer.
        region: Its configuration.
        status: The status that steering uses, or None if there is none yet.
    """

    state: State
    is_ours: bool
    region: Region | None = None
    status: RegionStatus | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterFacts:
    """What one node knows about the cluster.

    Attributes:
        node: The name of this node.
        now_s: The current Unix time.
        alone: Why this node receives no reports, or "" if it does.
        nodes: The nodes that have reported recently, including this one.
        edges: The configured edges.
        regions: The configured regions.
        services: The number of services.
        problems: The problems of all nodes, worst first. See ProblemList.
        orders: The active overrides as `Override.row` returns them, each with the result of its
            target's health check in `without`.
        events: Rows of the history, or None if it can't be read.
    """

    node: str
    now_s: float
    alone: str
    nodes: Mapping[str, NodeFacts]
    edges: Collection[str]
    regions: Mapping[str, RegionFacts]
    services: int
    problems: Sequence[Mapping[str, Any]]
    orders: Sequence[Mapping[str, Any]]
    events: Sequence[EventResponse] | None


def cluster_view(facts: ClusterFacts) -> dict[str, Any]:
    """Return the response of `GET /cluster`, as described in docs/status.md."""
    failing = _failing_services(facts)
    missing = _missing_nodes(facts)
    verdict = _verdict(facts, failing)
    reporting = sum(not node.gone for node in facts.nodes.values())
    events = None
    if facts.events is not None:
        events = [json_fields(event) for event in newest_changes(facts.events, EVENTS_MAX)]
    is_ok = verdict["level"] == "well" and all(
        problem["level"] != "page" for problem in facts.problems
    )
    return {
        "node": facts.node,
        "at": round(facts.now_s, 3),
        "ok": is_ok,
        "verdict": verdict,
        "failing": failing,
        "problems": [*facts.problems],
        "orders": [_override_row(override, facts.now_s) for override in facts.orders],
        "regions": [_region_row(facts, name, region) for name, region in facts.regions.items()],
        "totals": {
            **_total_traffic(traffic for _, _, traffic in _traffic_reports(facts)),
            "queries_per_s": _queries_per_s(facts),
        },
        "services": {
            "count": facts.services if any(_traffic_reports(facts)) else 0,
            "unusual": _unusual(facts),
            "busiest": _busiest_services(facts),
        },
        "servers": {
            "count": _server_count(facts, lambda traffic: traffic.servers),
            "worst": _outliers(facts),
            "others_not_up": _server_count(facts, lambda traffic: traffic.others_not_up),
        },
        "events": events,
        "nodes": [reporting, reporting + len(missing)],
        "missing": missing,
        "alone": facts.alone,
    }


# ---------------------------------------------------------------- traffic
def _traffic_reports(facts: ClusterFacts) -> Iterator[tuple[str, str, TrafficReport]]:
    """Yield the name, region and traffic of each region node that reports its traffic."""
    for name, node in facts.nodes.items():
        if node.region and not node.gone and node.report.traffic is not None:
            yield name, node.region, node.report.traffic


def _region_row(facts: ClusterFacts, name: str, region: RegionFacts) -> dict[str, Any]:
    """Return the location, state and traffic of a region."""
    row: dict[str, Any] = {"name": name, "state": region.state.value, "is_ours": region.is_ours}
    if region.region is not None:
        location = region.region.location
        row |= {
            "country": location.country,
            "latitude": location.latitude,
            "longitude": location.longitude,
            "capacity": region.region.capacity or None,
        }
    if region.status is not None:
        row |= {
            "state": region.status.state.value,
            "reason": region.status.reason,
            "forced": region.status.forced,
            "weight": region.status.share,
        }
    return row | _total_traffic(
        traffic for _, node_region, traffic in _traffic_reports(facts) if node_region == name
    )


def _total_traffic(reports: Iterable[TrafficReport]) -> dict[str, Any]:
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
    return {
        "requests_per_s": round(total, 3) if rates else None,
        "failed_share": failed_per_s / total if total else None,
        "p95_s": p95_of(merge(histograms)),
    }


def _queries_per_s(facts: ClusterFacts) -> float | None:
    """Return the DNS query rate of all reporting edges.

    It is None if an edge reports no rate, or if this node can't receive the other edges' reports.
    """
    if facts.alone and any(edge != facts.node for edge in facts.edges):
        return None
    edges = [node for node in facts.nodes.values() if not node.region and not node.gone]
    rates = [edge.report.queries_per_s for edge in edges if edge.report.queries_per_s is not None]
    return round(sum(rates), 1) if rates and len(rates) == len(edges) else None


@dataclass(frozen=True, slots=True)
class _ServiceRates:
    """The services that one region node reports.

    Attributes:
        region: The region of the node.
        services: By service, the requests per second and the share that fails.
        is_complete: Whether other services are known to have no requests at this node. This is
            false if the list is full, or if the node sends none.
    """

    region: str
    services: Mapping[str, tuple[float, float]]
    is_complete: bool


def _service_rates(node: NodeFacts) -> _ServiceRates:
    traffic = node.report.traffic
    if traffic is None or traffic.services is None:
        return _ServiceRates(node.region, {}, is_complete=False)
    services = {
        row.service: (row.requests_per_s, row.failed_share)
        for row in traffic.services
        if row.requests_per_s
    }
    return _ServiceRates(node.region, services, len(traffic.services) < SERVICES_MAX)


def _busiest_services(facts: ClusterFacts) -> list[dict[str, Any]] | None:
    """Return the services with the most requests, or None if it is unknown whether any has some."""
    nodes = [_service_rates(node) for node in facts.nodes.values() if node.region and not node.gone]
    totals: dict[str, float] = {}
    for node in nodes:
        for service, (rate, _) in node.services.items():
            totals[service] = totals.get(service, 0.0) + rate
    if not totals and not (nodes and all(node.is_complete for node in nodes)):
        return None
    busiest = sorted(totals, key=lambda service: -totals[service])[:SERVICES_MAX]
    return [_service_row(service, nodes) for service in busiest]


def _service_row(service: str, nodes: Sequence[_ServiceRates]) -> dict[str, Any]:
    """Return the traffic of a service in total, and in each region where it is known.

    If `is_partial` is set, a node may have more requests, so the total is a lower bound.
    """
    unknown = {
        node.region for node in nodes if service not in node.services and not node.is_complete
    }
    regions: dict[str, list[tuple[float, float]]] = {}
    for node in nodes:
        regions.setdefault(node.region, []).append(node.services.get(service, (0.0, 0.0)))

    def combine(parts: Sequence[tuple[float, float]]) -> dict[str, Any]:
        total = sum(rate for rate, _ in parts)
        failed = sum(rate * share for rate, share in parts)
        return {
            "requests_per_s": round(total, 2),
            "failed_share": round(failed / total, 4) if total else None,
        }

    return {
        "service": service,
        **combine([part for parts in regions.values() for part in parts]),
        "is_partial": bool(unknown),
        "regions": {
            region: combine(parts) for region, parts in regions.items() if region not in unknown
        },
    }


def moment_of(view: Mapping[str, Any]) -> Moment:
    """Extract a point of the timeline from a result of `cluster_view`."""
    totals = view["totals"]
    return Moment(
        at_s=view["at"],
        requests_per_s=totals["requests_per_s"] or 0.0,
        failed_share=totals["failed_share"],
        p95_s=totals["p95_s"],
        regions={
            region["name"]: region["requests_per_s"]
            for region in view["regions"]
            if region["requests_per_s"] is not None
        },
        queries_per_s=totals["queries_per_s"],
    )


def _failing_services(facts: ClusterFacts) -> list[dict[str, Any]]:
    """Return the services with failing requests, summed over all nodes, worst first."""
    by_service: dict[str, list[tuple[str, FailingService]]] = {}
    regions: dict[str, str] = {}
    for node, region, traffic in _traffic_reports(facts):
        regions[node] = region
        for row in traffic.failing:
            # The product of two tiny numbers can be 0, and it becomes a divisor.
            if row.requests_per_s * row.failed_share:
                by_service.setdefault(row.service, []).append((node, row))
    services: list[dict[str, Any]] = []
    for service, reported in by_service.items():
        rows = [row for _, row in reported]
        rate = sum(row.requests_per_s for row in rows)
        failed = sum(row.requests_per_s * row.failed_share for row in rows)
        since_s = min(row.since_unix_s or facts.now_s for row in rows)
        services.append(
            {
                "service": service,
                "where": _describe_nodes({node for node, _ in reported}, regions),
                "requests_per_s": round(rate, 3),
                "failed_share": failed / rate,
                "since_unix_s": min(since_s, facts.now_s),
                "countries": _countries(rows, failed),
            }
        )
    return sorted(services, key=lambda row: -row["requests_per_s"] * row["failed_share"])


def _countries(rows: Iterable[FailingService], failed_per_s: float) -> list[list[Any]]:
    """Return the countries of the failing requests with their shares, largest first."""
    shares: dict[str, float] = {}
    for row in rows:
        weight = row.requests_per_s * row.failed_share / failed_per_s
        for origin in row.countries:
            shares[origin.country] = shares.get(origin.country, 0.0) + origin.share * weight
    largest_first = sorted(shares, key=lambda country: -shares[country])
    return [[country, round(shares[country], 3)] for country in largest_first]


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


def names(items: Sequence[str], most: int = NAMES_MAX) -> str:
    """Join names into a phrase of at most `most` parts, such as `a, b and 3 more`."""
    if not items:
        return ""
    leading = min(most, len(items)) - 1
    last = f"{len(items) - leading} more" if leading < len(items) - 1 else items[-1]
    return f"{', '.join(items[:leading])} and {last}" if leading > 0 else last


def _unusual(facts: ClusterFacts) -> list[dict[str, Any]]:
    """Return the traffic that differs from an hour or a week ago, worst first.

    All nodes of a region report the same findings, so duplicates are dropped.
    """
    findings: dict[tuple[str, str, str], dict[str, Any]] = {}
    for node in facts.nodes.values():
        if not node.region or node.gone:
            continue
        for row in node.report.unusual:
            findings.setdefault(
                (row.service, node.region, row.metric),
                {
                    "service": row.service,
                    "region": node.region,
                    "what": row.metric,
                    "now": row.now,
                    "hour_ago": row.hour_ago,
                    "week_ago": row.week_ago,
                },
            )
    return sorted(findings.values(), key=_change, reverse=True)


def _change(row: Mapping[str, Any]) -> float:
    """Return the logarithm of the factor by which a value differs from an hour or a week ago."""
    baselines = [value for value in (row["hour_ago"], row["week_ago"]) if value is not None]
    ratios = ((row["now"] + BASELINE_MIN) / (value + BASELINE_MIN) for value in baselines)
    return max((abs(math.log(ratio)) for ratio in ratios), default=0.0)


def _outliers(facts: ClusterFacts) -> list[dict[str, Any]]:
    """Return the servers that are worse than their peers, worst first.

    If several nodes of a region report the same server, the worst report counts.
    """
    servers: dict[str, dict[str, Any]] = {}
    for _, region, traffic in _traffic_reports(facts):
        for outlier in traffic.worst:
            name = f"{region}/{outlier.server}"
            row = {
                "server": name,
                "what": outlier.kind,
                "value": outlier.value,
                "median": outlier.median,
            }
            servers[name] = max(servers.get(name, row), row, key=_severity)
    return sorted(servers.values(), key=_severity, reverse=True)


def _severity(row: Mapping[str, Any]) -> float:
    """Rank an outlier: 1 % of failing requests is as bad as ten times the peers' response time."""
    value: float = row["value"]
    if row["what"] == "slow":
        median: float = row["median"] or 0.0
        return value / max(median, BASELINE_MIN)
    return 1000 * value


def _server_count(facts: ClusterFacts, count: Callable[[TrafficReport], int]) -> int:
    """Sum a number of servers over the regions. The nodes of a region have the same servers."""
    by_region: dict[str, int] = {}
    for _, region, traffic in _traffic_reports(facts):
        by_region[region] = max(by_region.get(region, 0), count(traffic))
    return sum(by_region.values())


# ---------------------------------------------------------------- nodes
def node_table(facts: ClusterFacts) -> list[dict[str, Any]]:
    """Return the rows of `GET /nodes`: the recently seen and the missing nodes, edges first."""
    rows = [_node_row(name, node) for name, node in facts.nodes.items()]
    for missing in _missing_nodes(facts):
        name = missing["node"]
        if name not in facts.nodes:
            region = "" if name in facts.edges else name
            rows.append(_node_row(name, NodeFacts(region, 0.0, missing["reason"], NodeReport())))
    return sorted(rows, key=lambda row: (row["region"], row["name"]))


def _node_row(name: str, node: NodeFacts) -> dict[str, Any]:
    traffic = None if node.gone else node.report.traffic
    return {
        "name": name,
        "role": "region" if node.region else "edge",
        "region": node.region,
        "state": node.gone or "up",
        "heard_unix_s": round(node.at_s, 3) or None,
        "version": node.report.version,
        "queries_per_s": None if node.gone else node.report.queries_per_s,
        **_total_traffic([] if traffic is None else [traffic]),
    }


def _missing_nodes(facts: ClusterFacts) -> list[dict[str, Any]]:
    """Return the recently seen nodes, and the configured edges and regions, that don't report."""
    if facts.alone:
        return []  # it is unknown whether they are running
    expected = [*facts.edges, *(name for name, region in facts.regions.items() if region.is_ours)]
    seen = {node.region or name for name, node in facts.nodes.items()}
    reporting = {node.region or name for name, node in facts.nodes.items() if not node.gone}
    absent = set(expected) - reporting
    unreachable = [
        {"node": name, "reason": node.gone, "since_unix_s": node.at_s}
        for name, node in sorted(facts.nodes.items())
        if node.gone == "silent" or (node.gone and (node.region or name) in absent)
    ]
    return unreachable + [
        {"node": name, "reason": "not heard", "since_unix_s": None}
        for name in expected
        if name not in seen
    ]


def _unmonitored(facts: ClusterFacts) -> list[tuple[str, str, bool]]:
    """Find the regions and nodes where requests may fail without being counted.

    Returns:
        For each of them: its name, an explanation with `{}` in place of the name, and whether its
        health checks give no reason for concern.
    """
    unmonitored = []
    monitored = {region for _, region, _ in _traffic_reports(facts)}
    for name, region in facts.regions.items():
        if name in monitored:
            continue
        reason = "no node there answers"
        if not region.is_ours:
            reason = "another balancer is in use there"
        elif any(node.region == name and not node.gone for node in facts.nodes.values()):
            reason = "no node there counts them yet"
        elif facts.alone:
            reason = facts.alone
        health = _HEALTH_TEXTS[region.state]
        template = f"{health}; whether requests fail there isn't known: {reason}"
        unmonitored.append((name, template, region.state in {State.UP, State.DRAINING}))
    silent = sorted(
        name
        for name, node in facts.nodes.items()
        if node.gone == "silent" and node.region in monitored
    )
    template = "Whether requests fail at {} isn't known: nothing is heard from there"
    return unmonitored + [(name, template, True) for name in silent if not facts.alone]


# ---------------------------------------------------------------- texts
def percent(share: float) -> str:
    """Format a share as a percentage, such as `4 %` or `0.03 %`."""
    return f"{100 * share:.0f} %" if share >= 0.01 else f"{100 * share:.1g} %"


def _verdict(facts: ClusterFacts, failing: Sequence[Mapping[str, Any]]) -> dict[str, Any]:
    """Summarize the impact on clients.

    Returns:
        `text` and `since_unix_s` describe the worst impact, and `others` counts similar ones.
        `unknown` lists where the impact is unknown. `level` is "page" or "ticket" if clients are
        affected, "unknown" if a region that may have clients neither reports nor passes its
        health check, and otherwise "well".
    """
    unmonitored = _unmonitored(facts)
    client_problems = [problem for problem in facts.problems if problem["clients"]]
    edges = [node for node in facts.nodes.values() if not node.region]
    level = "page"
    text = ""
    since_s = None
    others = 0
    if (edges or facts.edges) and all(edge.gone for edge in edges) and not facts.alone:
        text = "No edge answers DNS queries"
        since_s = max((edge.at_s for edge in edges), default=None)
    elif failing:
        text = _failure_text(failing[0])
        since_s = failing[0]["since_unix_s"]
        others = len(failing) - 1
    elif client_problems:
        worst = client_problems[0]
        level = worst["level"]
        text = worst["clients"][:1].upper() + worst["clients"][1:]
        since_s = worst["since_unix_s"]
        others = len(client_problems) - 1
    else:
        level = "well" if all(is_healthy for *_, is_healthy in unmonitored) else "unknown"
        if any(_traffic_reports(facts)):
            text = "Clients notice nothing"
            if unmonitored:
                text += " where requests are counted"
    by_template: dict[str, list[str]] = {}
    for name, template, _ in unmonitored:
        by_template.setdefault(template, []).append(name)
    return {
        "level": level,
        "text": text,
        "since_unix_s": since_s,
        "others": others,
        "unknown": [template.format(names(group)) for template, group in by_template.items()],
    }


def _failure_text(row: Mapping[str, Any]) -> str:
    """Return a text such as `www in eu-west: 4 % of the requests fail, mostly from GB`."""
    where = f" in {row['where']}" if row["where"] else ""
    origin = ""
    countries = row["countries"]
    if countries and countries[0][1] > 0.5:
        origin = f", mostly from {countries[0][0]}"
    share = "all" if row["failed_share"] > 0.995 else f"{percent(row['failed_share'])} of the"
    return f"{row['service']}{where}: {share} requests fail{origin}"


def _override_row(row: Mapping[str, Any], now_s: float) -> dict[str, Any]:
    """Return an active override with Unix times instead of durations."""
    ends_in_s = row["ends_in_s"]
    return {
        "target": row["target"],
        "action": row["action"],
        "who": row["author"],
        "reason": row["reason"],
        "since_unix_s": now_s - row["age_s"],
        "until_unix_s": None if ends_in_s is None else now_s + ends_in_s,
        "without": row["without"],
    }
