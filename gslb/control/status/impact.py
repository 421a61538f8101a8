"""Decides what the status, the dashboard and the alerts say about the impact on clients.

There are two kinds of evidence: the outcomes that region nodes have counted, and the health by
which steering chooses regions. The rule of a problem is no evidence: a region that is down may have
no clients, and a service whose check fails may still serve all of them. Where evidence is missing,
the result states the worst problem, and then what is unknown.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Iterator, Sequence
from collections.abc import Set as AbstractSet
from dataclasses import replace

from gslb.common.text import NAMES_MAX, some_names
from gslb.control.health.problems.pools import FAILING_SHARE
from gslb.control.problems.merge import ClusterProblem
from gslb.control.status.cluster_facts import ClusterFacts
from gslb.control.status.cluster_responses import ClientImpact, ClusterServiceErrors, ImpactLevel
from gslb.control.status.traffic_flows import TrafficFlow, spillovers
from gslb.control.traffic.models import FailingService, TrafficReport
from gslb.model import Service, State, WhenAllDown
from gslb.model.identifiers import NodeId, region_of_node
from gslb.model.problems import ProblemState
from gslb.steering.restrictions import fenced_groups, follows_leader

_HEALTH_TEXTS = {
    State.UP: "Health checks pass for {}",
    State.DRAINING: "An override drains {}",
    State.DOWN: "Health checks fail for {}",
    State.UNKNOWN: "Health checks have no result for {} yet",
}
_NO_ERRORS = "The measured error rate is normal"
_NO_REQUESTS = "There are no recent requests"
_ALL_PASS = f"All health checks pass. {_NO_REQUESTS}"
# The problems that the measured impact describes, with newer figures.
_MEASURED_RULES = frozenset({"region_degraded", "error_rate", "latency", "pool_overloaded"})


def client_impact(facts: ClusterFacts) -> ClientImpact:
    """Return the worst impact for which there is evidence, and the gaps in that evidence."""
    unknown = _describe_gaps(facts)
    impact = evident_impact(facts)
    return replace(impact, unknown=unknown) if impact else _without_evidence(facts, unknown)


def impact_for_alerts(facts: ClusterFacts) -> str:
    """Return the headline if it says what happens to clients, or else ""."""
    if impact := evident_impact(facts):
        return impact.text
    down = _regions_down(facts.problems)
    return _describe_failover(facts, down) if down else ""


def evident_impact(facts: ClusterFacts) -> ClientImpact | None:
    """Return the worst impact for which there is evidence, if any."""
    # What the servers of a region deliver isn't the impact if its clients are served elsewhere.
    moves = spillovers(facts)
    failing = _without_spillover(failing_services(facts), moves)
    worst_per_s = max((errors.requests_per_s * errors.error_rate for errors in failing), default=0)
    if failing and not (moves and moves[0].failed_per_s >= worst_per_s):
        return _of_errors("page", failing, "fail")
    of_moves = _after_pages(facts, _of_spillover(facts, moves, len(failing))) if moves else None
    if of_moves is not None and (failing or of_moves.level == "page"):
        return of_moves
    # These have the level "unknown": clients may reach a region that is cut off from the cluster.
    states = {region.state for region in facts.regions.values()}
    if states == {State.DOWN} and not facts.counted_regions():
        doubt = f", or {facts.node} is cut off from the network" if facts.isolation_reason else ""
        return ClientImpact(level="unknown", text=f"No healthy region is left{doubt}")
    if stranded := _stranded_clients(facts, facts.counted_regions()):
        text = f"No healthy region is left for {stranded[0]}"
        return ClientImpact(level="unknown", text=text, others=len(stranded) - 1)
    if facts.edges and set(facts.edges) == set(_silent_edges(facts)):
        text = "No edge is reporting, so DNS queries may get no answer"
        return ClientImpact(level="unknown", text=text)
    if of_moves is not None:
        return of_moves
    # A 4xx status may be the fault of a deployment, or of the clients themselves.
    if rejecting := _summed_errors(facts, lambda traffic: traffic.client_errors):
        return _after_pages(facts, _of_errors("unknown", rejecting, "get a 4xx status"))
    if slow := _summed_errors(facts, lambda traffic: traffic.slow):
        return _after_pages(facts, _of_errors("unknown", slow, "are slow"))
    return None


def _after_pages(facts: ClusterFacts, impact: ClientImpact) -> ClientImpact:
    """Put a problem that pages before an impact that may be minor, such as a small spillover."""
    pages = [
        one for one in facts.problems if one.level == "page" and one.rule not in _MEASURED_RULES
    ]
    headline = _describe_worst_problem(facts, pages)
    return replace(impact, text=f"{headline}. {impact.text}") if headline else impact


def _without_evidence(facts: ClusterFacts, unknown: Sequence[str]) -> ClientImpact:
    """Return the result if no impact was found. Problems may have one that isn't counted."""
    counted = facts.counted_regions()
    has_requests = any(traffic.requests_per_s for _, _, traffic in facts.traffic_reports())
    may_be_affected = any(problem.level == "page" for problem in facts.problems) or any(
        region.state in {State.DOWN, State.UNKNOWN}
        for name, region in facts.regions.items()
        if name not in counted
    )
    if headline := _describe_worst_problem(facts, facts.problems):
        text = headline
        # A problem can begin before the next report of traffic shows its errors.
        is_normal = all(problem.rule not in _MEASURED_RULES for problem in facts.problems)
        if has_requests and is_normal and not unknown:
            unknown = [f"{_NO_ERRORS}, but excludes failed connections"]
    elif not counted:
        text = ""
    elif not has_requests:
        text = _NO_REQUESTS if unknown or facts.problems else _ALL_PASS
    elif unknown or facts.problems:
        text = _NO_ERRORS
    else:
        text = "No client impact"
    return ClientImpact(level="unknown" if may_be_affected else "ok", text=text, unknown=unknown)


def _regions_down(problems: Sequence[ClusterProblem]) -> set[str]:
    return {one.component for one in problems if one.rule == "region_down" and not one.stale}


def _describe_worst_problem(facts: ClusterFacts, problems: Sequence[ClusterProblem]) -> str:
    """Return the worst current problem without its details; "" if there is none."""
    current = [problem for problem in problems if not problem.stale]
    if not current:
        return ""
    worst = [problem for problem in current if problem.level == current[0].level]
    if down := _regions_down(worst):
        return _describe_failover(facts, down)
    if all(
        problem.level == "ticket" and problem.state is ProblemState.RECOVERED for problem in worst
    ):
        return f"{worst[0].component} has recovered within the last minute"
    return worst[0].headline


# Counted responses


def failing_services(facts: ClusterFacts) -> list[ClusterServiceErrors]:
    """Return the services whose requests fail, worst first."""
    return _summed_errors(facts, lambda traffic: traffic.failing)


def failing_clients(facts: ClusterFacts) -> list[ClusterServiceErrors]:
    """Like `failing_services`, but with what clients get after they have been forwarded."""

    def rows_of(traffic: TrafficReport) -> list[FailingService]:
        rows = {row.service: row for row in traffic.failing}
        for move in (row for row in traffic.forwarded if row.cause):
            share = move.failed_per_s / max(move.failed_per_s, move.requests_per_s, 1e-9)
            rows[move.service] = FailingService(move.service, move.requests_per_s, share, 0, ())
        return list(rows.values())

    return _summed_errors(facts, rows_of)


def _summed_errors(
    facts: ClusterFacts, rows_of: Callable[[TrafficReport], Sequence[FailingService]]
) -> list[ClusterServiceErrors]:
    """Add up one kind of errors by service and region, worst first.

    Regions aren't added up, so that the numbers of one can't hide the errors of another.
    """
    by_service: dict[tuple[str, str], dict[str, FailingService]] = {}
    for node, region, traffic in facts.traffic_reports():
        for row in rows_of(traffic):
            # The product of two tiny numbers can be 0, and it becomes a divisor.
            if row.requests_per_s * row.error_rate:
                by_service.setdefault((row.service, region), {})[node] = row
    running = Counter(
        node.region for node in facts.nodes.values() if node.is_reporting or node.is_lost
    )
    services = []
    for (service, region), by_node in by_service.items():
        rows = by_node.values()
        requests_per_s = sum(row.requests_per_s for row in rows)
        failed_per_s = sum(row.requests_per_s * row.error_rate for row in rows)
        services.append(
            ClusterServiceErrors(
                service=service,
                where=region if len(by_node) == running[region] else some_names(by_node),
                requests_per_s=round(requests_per_s, 3),
                error_rate=failed_per_s / requests_per_s,
                since_unix_s=min(facts.now_s, *(row.since_unix_s or facts.now_s for row in rows)),
                country=_main_country(rows, failed_per_s),
            )
        )
    return sorted(services, key=lambda errors: -errors.requests_per_s * errors.error_rate)


def _main_country(rows: Collection[FailingService], failed_per_s: float) -> str | None:
    """Return the country from which more than half of the failed requests come, if any."""
    rates = defaultdict[str, float](float)
    for row in rows:
        for origin in row.countries:
            rates[origin.country] += origin.share * row.requests_per_s * row.error_rate
    return next((country for country, rate in rates.items() if rate > failed_per_s / 2), None)


def _of_errors(
    level: ImpactLevel, errors: Sequence[ClusterServiceErrors], predicate: str
) -> ClientImpact:
    """Describe the worst errors like `www in eu-west: 4 % of the requests fail, mostly from GB`."""
    worst, *others = errors
    share = "all" if worst.error_rate > 0.995 else f"{percent(worst.error_rate)} of the"
    text = f"{worst.service} in {worst.where}: {share} requests {predicate}"
    if worst.country:
        text += f", mostly from {worst.country}"
    places: dict[str, str] = {}
    for row in sorted(errors, key=lambda row: row.service != worst.service):
        service = "" if row.service == worst.service else f" ({row.service})"
        places.setdefault(NodeId.parse(row.where).name, row.where + service)
    if elsewhere := list(places.values())[1:]:
        text += f"; also in {some_names(elsewhere)}"
    other_services = {row.service for row in others} - {worst.service}
    return ClientImpact(
        level=level, text=text, since_unix_s=worst.since_unix_s, others=len(other_services)
    )


# Spillover


def describe_spillovers(facts: ClusterFacts, service: str) -> list[str]:
    """Describe each region from which a service spills over, in the words of the headline."""
    return [_of_spillover(facts, [flow], 0).text for flow in spillovers(facts, service)]


def slow_beside_spillover(facts: ClusterFacts) -> Iterator[str]:
    """Name the services that stay slow while the headline says that others have spilled over."""
    if flows := spillovers(facts):
        slow = _summed_errors(facts, lambda traffic: traffic.slow)
        if staying := _without_spillover(slow, flows):
            yield _of_errors("unknown", staying, "are slow").text


def _without_spillover(
    errors: Sequence[ClusterServiceErrors], flows: Sequence[TrafficFlow]
) -> list[ClusterServiceErrors]:
    moved = {(service, flow.region) for flow in flows for service in flow.services}
    return [row for row in errors if (row.service, NodeId.parse(row.where).name) not in moved]


def _of_spillover(facts: ClusterFacts, flows: Sequence[TrafficFlow], others: int) -> ClientImpact:
    """Describe the first flow with both views: what is wrong there, and what its clients get."""
    flow = flows[0]
    assert flow.cause is not None
    subject = f"{flow.region} {flow.cause.predicate}"
    if any(service.name not in flow.services for service in facts.services):
        subject += f" for {some_names(flow.services)}"
    destinations = _named(flow.forwarded_per_s or _destinations_by_dns(facts, flow.region))
    # A retry moves nobody: the next request of its client is tried here again.
    if flow.retried_per_s > (flow.demand_per_s - flow.local_per_s) / 2:
        served = f"of its requests are retried in {destinations}"
    else:
        served = f"of its clients are served by {destinations}"
    error_rate = min(1.0, flow.failed_per_s / flow.demand_per_s)
    failing = f"{percent(error_rate)} still get an error" if error_rate else "no request fails"
    text = f"{subject}. {percent(flow.served_elsewhere)} {served}, and {failing}"
    level: ImpactLevel = "page" if error_rate > FAILING_SHARE else "unknown"
    return ClientImpact(level=level, text=text, others=others + len(flows) - 1)


def _named(regions: Collection[str]) -> str:
    return some_names(regions) if 0 < len(regions) <= NAMES_MAX else "other regions"


# Steering


def _destinations_by_dns(facts: ClusterFacts, region: str) -> set[str]:
    """Return the regions that the edges have given to a region's clients, since these last returned.

    An edge finds them from the subnets that have queried it: see history/client_moves.py.
    """
    destinations: set[str] = set()
    for event in sorted(facts.events or (), key=lambda event: event.at):
        if event.subject == region and event.kind in {"clients", "region"}:
            if event.kind == "clients" and event.state == "left":
                destinations.update(event.details.get("others", "").split(", "))
            elif event.state in {"joined", State.UP}:
                destinations.clear()
    return destinations & facts.regions.keys()


def _describe_failover(facts: ClusterFacts, down: AbstractSet[str]) -> str:
    """Name the regions that are down, and those to which their clients go."""
    verb, pronoun = ("is", "Its") if len(down) == 1 else ("are", "Their")
    text = f"{some_names(down)} {verb} down"
    if stranded := _stranded_clients(facts, counted=set()):
        return f"{text}. No healthy region is left for {stranded[0]}"

    remaining = set()
    for service in facts.services:
        regions = {region.name for region in service.regions}
        if regions.isdisjoint(down) or follows_leader(service.chain):
            continue
        for region in regions - down:
            status = facts.status.of(service.name, region)
            if (
                status is not None
                and status.state is State.UP
                and status.traffic_weight.weight.value
            ):
                remaining.add(region)
    if not remaining:
        return text
    taking = remaining & {name for region in down for name in _destinations_by_dns(facts, region)}
    if taking or len(remaining) == 1:
        return f"{text}. {pronoun} clients now go to {_named(taking or remaining)}"
    return f"{text}. {pronoun} clients now go to other regions"


def _stranded_clients(facts: ClusterFacts, counted: AbstractSet[str]) -> list[str]:
    """Name the groups of clients that can only be sent to regions that are down.

    A region whose requests are `counted` doesn't count as down: its responses are better evidence.
    The health of regions says nothing about a service that follows a leader.
    """

    def are_down(service: Service, regions: Collection[str]) -> bool:
        statuses = (facts.status.of(service.name, region) for region in regions)
        return counted.isdisjoint(regions) and all(
            status is not None and status.state is State.DOWN for status in statuses
        )

    whole_services = []
    fenced = []
    for service in facts.services:
        if follows_leader(service.chain):
            continue
        if are_down(service, [region.name for region in service.regions]):
            whole_services.append(service.name)
            continue
        for regions, locations in fenced_groups(service).items():
            if are_down(service, regions):
                fenced.append(f"{service.name} in {some_names(locations)}")
    return whole_services + fenced


def failing_open(facts: ClusterFacts) -> Iterator[str]:
    """Say where clients are sent to something that is down, for lack of an alternative."""

    def is_down(service: Service, region: str) -> bool:
        status = facts.status.of(service.name, region)
        # If all regions fail at once, the Status keeps their last good states.
        by_checks = facts.regions.get(region)
        return any(one is not None and one.state is State.DOWN for one in (status, by_checks))

    services = [
        service.name
        for service in facts.services
        if not follows_leader(service.chain)
        and service.when_all_down is not WhenAllDown.FALLBACK
        and all(is_down(service, region.name) for region in service.regions)
    ]
    if services:
        yield f"Failing open: DNS answers for {some_names(services)} with regions that are down"
    pools = {
        f"{region}/{pool}"
        for _, region, traffic in facts.traffic_reports()
        for pool in traffic.failing_open
    }
    if pools:
        yield (
            f"Failing open: the servers of {some_names(pools)} fail their checks, "
            "but get the requests that no other region can serve"
        )


# Gaps in the evidence


def _silent_edges(facts: ClusterFacts) -> list[str]:
    """Return the configured edges that don't report, although this node would hear them."""
    if facts.isolation_reason:
        return []
    reporting = {name for name, node in facts.nodes.items() if node.is_reporting}
    return [edge for edge in facts.edges if edge not in reporting]


def _describe_gaps(facts: ClusterFacts) -> list[str]:
    """Return sentences that say where requests may fail without being counted."""
    by_template: dict[str, list[str]] = {}
    for name, template in _gaps(facts):
        by_template.setdefault(template, []).append(name)
    return [template.format(some_names(group)) for template, group in by_template.items()]


def _gaps(facts: ClusterFacts) -> Iterator[tuple[str, str]]:
    """Yield each region or node without data, and an explanation with `{}` for its name."""
    counted = facts.counted_regions()
    down = _regions_down(facts.problems)
    reporting = {node.region for node in facts.nodes.values() if node.is_reporting}
    for name, region in facts.regions.items():
        if name in counted:
            continue
        if name in down:
            yield name, "Clients with a cached DNS answer may still try {}, which isn't measured"
            continue
        if not region.is_managed:
            reason = "an external load balancer is in use"
        elif name in reporting:
            reason = "no node has reported traffic yet"
        else:
            reason = facts.isolation_reason or "no node there is reporting"
        yield name, f"{_HEALTH_TEXTS[region.state]}; the error rate is unknown: {reason}"
    unreachable = [
        name
        for name, node in sorted(facts.nodes.items())
        if node.is_lost and node.region in counted
    ]
    for name in (*unreachable, *_silent_edges(facts)):
        yield name, "The error rate at {} is unknown: no recent report"

    # The configuration doesn't list a region's nodes, and this node may never have heard of them.
    own_region = region_of_node(facts.node)
    if facts.isolation_reason and own_region in counted:
        template = "The error rate at any other node of {} is unknown: "
        yield own_region, template + facts.isolation_reason

    # Clients may have cached such an address, and its node counts only the responses that it sends.
    with_failed_address = {
        problem.subject.target
        for problem in facts.problems
        if problem.subject.address and problem.subject.target
    }
    for name in sorted(with_failed_address.intersection(counted)):
        yield name, "Health checks fail for an address of {}; unanswered requests aren't counted"


def percent(share: float) -> str:
    """Format a share as a percentage, such as `4 %` or `0.03 %`."""
    return f"{100 * share:.0f} %" if share >= 0.01 else f"{100 * share:.1g} %"
