"""Decides the headline of the status, the dashboard and the alerts.

It first says what the clients of the services get now, and since when. The first of these applies:

1. Their requests fail, or wait for a primary.
2. No region, no leader or no edge is left for them.
3. Another region serves them, because their own is slow or failing.
4. They get far more 4xx responses than usual.
5. Their requests are slow.
6. They get the maintenance page, or requests fail only for a few networks, or most are unanswered,
   or they no longer fail, or the error rate is normal. This isn't said while something else pages:
   clients may then fail where nothing counts them, as with an expired certificate.

Then it names the cause. Pages come before tickets, and within each the largest subject comes first:
a site, a region or an edge, a pool, a server. If none of the above applies, the cause stands alone.

A region that is down is worse than a spillover without errors, and than any recovery. It then comes
first, with its own time.

For example, Frankfurt has the primary database, and loses power at 03:02:

    www in new-york: 40 requests wait for a primary, since 03:02.
    frankfurt is down, together with edge-1. Its clients now go to new-york.

Once New York has taken over, only the second line remains.

The evidence for the first part is what region nodes have counted, and the health by which steering
chooses regions. A problem is no evidence: a region that is down may have no clients, and a service
whose check fails may still serve all of them.
"""

from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from collections.abc import Set as AbstractSet
from dataclasses import replace
from operator import attrgetter

from gslb.common.text import NAMES_MAX, percent, some_names
from gslb.config.schema.alerts import traits_of
from gslb.control.health.problems.pools import FAILING_SHARE
from gslb.control.problems.merge import ClusterProblem, Key
from gslb.control.status.cluster_facts import ClusterFacts
from gslb.control.status.cluster_responses import ClientImpact, ClusterServiceErrors, ImpactLevel
from gslb.control.status.traffic_flows import TrafficFlow, spillovers
from gslb.control.traffic.models import REPORTED_S, FailingService, TrafficReport
from gslb.model import Service, State, WhenAllDown
from gslb.model.identifiers import OverrideTarget, region_of_node, service_key
from gslb.model.problems import ProblemState, Subject
from gslb.steering.restrictions import fenced_groups, follows_leader

_HEALTH_TEXTS = {
    State.UP: "Health checks pass for {}",
    State.DRAINING: "An override drains {}",
    State.DOWN: "Health checks fail for {}",
    State.UNKNOWN: "Health checks have no result for {} yet",
}
_NO_ERRORS = "The measured error rate is normal"
_SEEN = "errors seen by clients"
_NO_REQUESTS = "There are no recent requests"
_ALL_PASS = f"All health checks pass. {_NO_REQUESTS}"
# The requests that wait now are compared with those that fail in this time.
_COMPARED_S = 10.0

_RowsOf = Callable[[TrafficReport], Sequence[FailingService]]


def client_impact(facts: ClusterFacts) -> ClientImpact:
    """Return the headline, and the gaps in its evidence."""
    unknown = _describe_gaps(facts)
    impact = _evident_impact(facts, loss_first=True)
    return replace(impact, unknown=unknown) if impact else _without_impact(facts, unknown)


def impact_for_alerts(facts: ClusterFacts) -> str | None:
    """Return the parts of the headline that say what happens to clients."""
    sentences = []
    if impact := _evident_impact(facts):
        sentences.append(impact.text)
    if (down := _regions_down(facts.problems)) and (impact is None or impact.cause):
        sentences.append(_describe_failover(facts, down))
    return ". ".join(sentences) or None


def _evident_impact(facts: ClusterFacts, *, loss_first: bool = False) -> ClientImpact | None:
    """Apply the rules 1 to 5, and add the cause."""
    # What the servers of a region deliver isn't the impact if its clients are served elsewhere.
    moves = spillovers(facts)
    impact = _failing_or_waiting(facts, moves) or _unserved(facts)
    if impact is None and moves:
        impact = _of_spillover(facts, moves, 0)
        losses = (one for one in facts.problems if one.rule == "region_down")
        if loss_first and (loss := _largest(facts, losses)):
            text = _describe_problem(facts, loss)
            since_unix_s = _since(facts, loss)
            return ClientImpact(
                level="unknown",
                text=text,
                subject=loss.subject,
                since_unix_s=since_unix_s,
                cause=impact.text,
            )
    impact = (
        impact
        or _of_rows(facts, attrgetter("client_errors"), "of the requests get a 4xx status")
        or _of_rows(facts, attrgetter("slow"), "of the requests are slow")
    )
    if impact is None:
        return None
    cause = _find_cause(facts, impact)
    return replace(impact, cause=_describe_problem(facts, cause)) if cause else impact


def _failing_or_waiting(facts: ClusterFacts, moves: Sequence[TrafficFlow]) -> ClientImpact | None:
    def widespread(traffic: TrafficReport) -> list[FailingService]:
        return [row for row in traffic.failing if not row.has_few_sources]

    failing = _without_spillover(_summed_errors(facts, widespread), moves)
    failed_per_s = failing[0].requests_per_s * failing[0].error_rate if failing else 0.0
    moved_failed_per_s = moves[0].failed_per_s if moves else 0.0
    if waiting := _waiting(facts, more_than=_COMPARED_S * max(failed_per_s, moved_failed_per_s)):
        return waiting
    if failed_per_s > moved_failed_per_s:
        return _of_errors(facts, "page", failing, _SEEN)
    if not moves:
        return None
    of_moves = _of_spillover(facts, moves, len(failing))
    return of_moves if failing or of_moves.level == "page" else None


def _unserved(facts: ClusterFacts) -> ClientImpact | None:
    """The level is "unknown", because clients may reach a site that is cut off from the cluster."""
    states = {region.state for region in facts.regions.values()}
    if states == {State.DOWN} and not facts.counted_regions():
        doubt = f", or {facts.node} is cut off from the network" if facts.isolation_reason else ""
        return ClientImpact(level="unknown", text=f"No healthy region is left{doubt}")
    if stranded := _stranded_clients(facts, facts.counted_regions()):
        text = f"No healthy region is left for {stranded[0]}"
        return ClientImpact(level="unknown", text=text, others=len(stranded) - 1)
    down = _regions_down(facts.problems)
    if orphans := [
        name
        for name, leader in facts.status.leaders.items()
        if leader.region in down and not leader.passing
    ]:
        text = f"{orphans[0]}: clients are sent to the last leader, which is down"
        loss: Key = "region_down", facts.status.leaders[orphans[0]].region or ""
        since_unix_s = next(one.since_unix_s for one in facts.problems if one.key == loss)
        return ClientImpact(
            level="unknown",
            text=text,
            subject=Subject(service=orphans[0]),
            since_unix_s=since_unix_s,
            others=len(orphans) - 1,
        )
    if facts.edges and set(facts.edges) == set(_silent_edges(facts)):
        text = "No edge is reporting, so DNS queries may get no answer"
        return ClientImpact(level="unknown", text=text)
    return None


def _in_maintenance(facts: ClusterFacts) -> ClientImpact | None:
    """The level is "unknown": the page is intended, but its clients aren't served."""
    if not (names := facts.status.maintenance):
        return None
    text = f"The clients of {some_names(names)} get the maintenance page"
    return ClientImpact(level="unknown", text=text, subject=Subject(service=min(names)))


def maintenance_beside(facts: ClusterFacts, headline: ClientImpact) -> Iterator[str]:
    """Name the services in maintenance, if something worse has the headline."""
    if (planned := _in_maintenance(facts)) and planned.text != headline.text:
        yield planned.text


def _without_impact(facts: ClusterFacts, unknown: Sequence[str]) -> ClientImpact:
    """Apply rule 6, or else state the largest problem."""
    counted = facts.counted_regions()
    pages = {problem.rule for problem in facts.problems if problem.level == "page"}
    planned = _in_maintenance(facts)
    may_be_affected = pages or any(
        region.state in {State.DOWN, State.UNKNOWN}
        for name, region in facts.regions.items()
        if name not in counted
    )
    level: ImpactLevel = "unknown" if may_be_affected or planned else "ok"
    # Rule 1 has taken all other failures.
    few = _of_rows(facts, attrgetter("failing"), f"{_SEEN} of a few networks, or in long polls")
    unanswered = _of_rows(facts, attrgetter("unanswered"), "of the requests end without a response")
    if minor := planned or few or unanswered or _recovery(facts):
        # The measured problems are about a longer time, and would contradict it.
        cause = _largest(facts, [one for one in facts.problems if not _has_ended(facts, one)])
        if cause is None or (cause.level != "page" and cause.rule != "region_down"):
            return replace(minor, level=level, unknown=unknown)
    else:
        cause = _largest(facts, facts.problems)

    has_requests = any(traffic.requests_per_s for _, _, traffic in facts.traffic_reports())
    if cause is None:
        is_complete = not (unknown or facts.problems)
        if has_requests:
            text = "No client impact" if is_complete else _NO_ERRORS
        else:
            text = _ALL_PASS if is_complete else _NO_REQUESTS
        return ClientImpact(level=level, text=text if counted else "", unknown=unknown)

    text = _describe_problem(facts, cause)
    # A problem can begin before the next report of traffic shows its errors.
    is_normal = not any(traits_of(problem.rule).in_impact for problem in facts.problems)
    if has_requests and is_normal and not unknown:
        if level == "ok":
            return ClientImpact(level=level, text=_NO_ERRORS, cause=text)
        unknown = [f"{_NO_ERRORS}, but excludes failed connections"]
    since_unix_s = _since(facts, cause)
    return ClientImpact(
        level=level, text=text, subject=cause.subject, since_unix_s=since_unix_s, unknown=unknown
    )


# The cause


def _find_cause(facts: ClusterFacts, impact: ClientImpact) -> ClusterProblem | None:
    affected = impact.subject
    if affected is None:
        return None
    problems = [one for one in facts.problems if traits_of(one.rule).in_impact != "effect"]
    candidates = [problem for problem in problems if _may_affect(problem, affected)]
    if impact.level != "page":  # it may be minor, and must not hide a page
        candidates += [problem for problem in problems if problem.level == "page"]
    return _largest(facts, candidates)


def _may_affect(problem: ClusterProblem, affected: Subject) -> bool:
    subject = problem.subject
    is_same_region = subject.region is not None and subject.region == affected.region
    if problem.level != "page":
        return is_same_region and subject.pool is not None
    is_same_service = subject.service is not None and subject.service == affected.service
    return is_same_region or is_same_service or problem.rule == "region_down"


def _has_ended(facts: ClusterFacts, problem: ClusterProblem) -> bool:
    """Return whether a problem is about the failed requests of a region that has recovered."""
    recovered = {region for _, region, traffic in facts.traffic_reports() if traffic.recovered}
    traits = traits_of(problem.rule)
    return bool(traits.in_impact or traits.fails_requests) and problem.subject.region in recovered


def _largest(facts: ClusterFacts, problems: Iterable[ClusterProblem]) -> ClusterProblem | None:
    def rank(problem: ClusterProblem) -> tuple[bool, ...]:
        return (
            problem.level == "page",
            problem.state is ProblemState.ACTIVE,
            bool(_lost_edges(facts, [problem])),
            problem.rule == "region_down",
            # A ticket without a site is about something minor, such as an old GeoIP database.
            problem.level == "page" or problem.subject.site is not None,
            problem.subject.pool is None,
            problem.subject.server is None,
        )

    return max((problem for problem in problems if not problem.stale), key=rank, default=None)


def _regions_down(problems: Iterable[ClusterProblem]) -> set[str]:
    return {one.component for one in problems if one.rule == "region_down" and not one.stale}


def _lost_edges(facts: ClusterFacts, problems: Iterable[ClusterProblem]) -> set[str]:
    """Return the edges that were lost with a region. Together, they are a site: see symptoms.py."""
    return {
        name
        for problem in problems
        if problem.rule == "region_down"
        for rule, name in problem.symptoms
        if rule == "node_unreachable" and name in facts.edges
    }


def _since(facts: ClusterFacts, problem: ClusterProblem) -> float | None:
    """Return since when `_describe_problem` is true. It names all regions that are down."""
    if problem.state is not ProblemState.ACTIVE:
        return None
    if problem.rule != "region_down":
        return problem.since_unix_s
    losses = (
        one for one in facts.problems if (one.rule, one.level) == (problem.rule, problem.level)
    )
    return max(one.since_unix_s for one in losses if not one.stale)


def _describe_problem(facts: ClusterFacts, problem: ClusterProblem) -> str:
    if problem.rule == "region_down":
        peers = (one for one in facts.problems if one.level == problem.level)
        return _describe_failover(facts, _regions_down(peers))
    if problem.state is ProblemState.RECOVERED:
        return f"{problem.component} has recovered within the last minute"
    return problem.headline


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


def _summed_errors(facts: ClusterFacts, rows_of: _RowsOf) -> list[ClusterServiceErrors]:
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
                region=region,
                where=region if len(by_node) == running[region] else some_names(by_node),
                requests_per_s=round(requests_per_s, 3),
                error_rate=failed_per_s / requests_per_s,
                window_s=max(row.window_s for row in rows),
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


def _subject(facts: ClusterFacts, label: str, region: str | None) -> Subject:
    """A report labels requests with their pool if their service is unknown."""
    is_service = any(service.name == label for service in facts.services)
    return Subject(region=region, service=label if is_service else None)


def _waiting(facts: ClusterFacts, more_than: float) -> ClientImpact | None:
    """Describe the service with the most waiting requests, if there are so many."""
    rows = [
        (region, row) for _, region, traffic in facts.traffic_reports() for row in traffic.waiting
    ]
    counts = Counter[str]()
    for _, row in rows:
        counts[row.service] += row.requests
    if max(counts.values(), default=0) <= more_than:
        return None
    [(service, count)] = counts.most_common(1)
    regions = {region for region, row in rows if row.service == service}
    starts = [row.since_unix_s for _, row in rows if row.service == service]
    is_paused = any(
        override.action == "pause" and OverrideTarget.parse(override.target).service == service
        for override in facts.overrides
    )
    has_primary = facts.has_primary_pools or any(
        follows_leader(one.chain) for one in facts.services
    )
    awaited = "a primary" if has_primary else "a server"
    if is_paused:
        awaited = "a pause to end"
    requests = "1 request waits" if count == 1 else f"{count:,} requests wait"
    return ClientImpact(
        level="unknown",  # it depends on the patience of the clients
        text=f"{service} in {some_names(regions)}: {requests} for {awaited}",
        subject=_subject(facts, service, min(regions) if len(regions) == 1 else None),
        since_unix_s=min(facts.now_s, *starts),
        others=len(counts) - 1,
    )


def _recovery(facts: ClusterFacts) -> ClientImpact | None:
    recovered = _summed_errors(facts, attrgetter("recovered"))
    if not recovered:
        return None
    worst = recovered[0]
    reports = [traffic for _, region, traffic in facts.traffic_reports() if region == worst.region]
    region = facts.regions.get(worst.region)
    is_drained = region is not None and region.state is State.DRAINING
    if is_drained and not any(traffic.requests_per_s for traffic in reports):
        result = "the errors have ended, and an override keeps clients away"  # it may be broken
    elif any(traffic.handled_per_s for traffic in reports):  # including those that it forwards
        result = "requests no longer fail"
    else:
        result = "no request has followed the failed ones"
    return ClientImpact(
        level="ok",
        text=f"{worst.service} in {worst.where}: {result}",
        subject=_subject(facts, worst.service, worst.region),
        since_unix_s=worst.since_unix_s,
    )


def _of_rows(facts: ClusterFacts, rows_of: _RowsOf, predicate: str) -> ClientImpact | None:
    """The level is "unknown": slow requests and 4xx responses may be the clients' own doing."""
    errors = _summed_errors(facts, rows_of)
    return _of_errors(facts, "unknown", errors, predicate) if errors else None


def _of_errors(
    facts: ClusterFacts, level: ImpactLevel, errors: Sequence[ClusterServiceErrors], predicate: str
) -> ClientImpact:
    """Describe the worst errors like `www in eu-west: 4 % errors seen by clients (last 10 s)`."""
    worst, *others = errors
    figure = f"{percent(worst.error_rate)} {predicate} (last {worst.window_s:.0f} s)"
    text = f"{worst.service} in {worst.where}: {figure}"
    if worst.country:
        text += f", mostly from {worst.country}"
    places: dict[str, str] = {}
    for row in sorted(errors, key=lambda row: row.service != worst.service):
        service = "" if row.service == worst.service else f" ({row.service})"
        places.setdefault(row.region, row.where + service)
    if elsewhere := list(places.values())[1:]:
        text += f"; also in {some_names(elsewhere)}"
    other_services = {row.service for row in others} - {worst.service}
    return ClientImpact(
        level=level,
        text=text,
        subject=_subject(facts, worst.service, worst.region),
        since_unix_s=worst.since_unix_s,
        others=len(other_services),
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
            yield _of_errors(facts, "unknown", staying, "of the requests are slow").text


def _without_spillover(
    errors: Sequence[ClusterServiceErrors], flows: Sequence[TrafficFlow]
) -> list[ClusterServiceErrors]:
    moved = {(service, flow.region) for flow in flows for service in flow.services}
    return [row for row in errors if (row.service, row.region) not in moved]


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
    scope = f"last {REPORTED_S:.0f} s"
    if error_rate and flow.demand_per_s > flow.received_per_s:
        scope += ", including clients that DNS has moved"  # the tables have only those that arrive
    errors = f"{percent(error_rate)} {_SEEN} ({scope})"
    text = f"{subject}. {percent(flow.served_elsewhere)} {served}, with {errors}"
    level: ImpactLevel = "page" if error_rate > FAILING_SHARE else "unknown"
    starts = (
        problem.since_unix_s
        for problem in facts.problems
        if problem.rule == "region_degraded" and problem.subject.region == flow.region
    )
    return ClientImpact(
        level=level,
        text=text,
        subject=Subject(region=flow.region),
        since_unix_s=min(starts, default=None),
        others=others + len(flows) - 1,
    )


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
                destinations.update(event.related)
            elif event.state in {"joined", State.UP}:
                destinations.clear()
    return destinations & facts.regions.keys()


def _describe_failover(facts: ClusterFacts, down: AbstractSet[str]) -> str:
    """Name the regions that are down, and those to which their clients go."""
    verb, pronoun = ("is", "Its") if len(down) == 1 else ("are", "Their")
    text = f"{some_names(down)} {verb} down"
    if edges := _lost_edges(facts, (one for one in facts.problems if one.component in down)):
        text += f", together with {some_names(edges)}"
    if stranded := _stranded_clients(facts, counted=set()):
        return f"{text}. No healthy region is left for {stranded[0]}"

    remaining = set()
    staying = []  # the services whose clients don't move, and aren't about to
    for service in facts.services:
        regions = {region.name for region in service.regions}
        keys = {service_key(service.name, region) for region in regions & down}
        states = (facts.status.services.get(key) for key in keys)
        if all(one is not None and one.state is State.UP for one in states):
            if not all(map(facts.status.failovers_in_s.get, keys)) and not service.home:
                staying.append(service.name)
            continue
        if follows_leader(service.chain):
            leader = facts.status.leaders.get(service.name)
            if leader is not None and leader.is_settled:
                remaining |= set(leader.passing) - down
            continue
        for region in regions - down:
            status = facts.status.of(service.name, region)
            if (
                status is not None
                and status.state is State.UP
                and status.traffic_weight.weight.value
            ):
                remaining.add(region)
    if staying:
        text += f", but the clients of {some_names(staying)} are still sent there"
        pronoun = "Other"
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
    with_failed_service = {
        OverrideTarget.parse(key).region
        for key, status in facts.status.services.items()
        if status.state is State.DOWN and not status.forced
    }
    for name, region in facts.regions.items():
        if name in counted:
            # Its last report may be from before the failure.
            if region.state is State.DOWN and name not in down:
                yield name, "Health checks fail for {}; unanswered requests aren't counted"
            continue
        if name in down:
            source = "an earlier redirect" if region.is_mirror else "a cached DNS answer"
            yield name, f"Clients with {source} may still try {{}}, which isn't measured"
            continue
        if region.is_mirror:
            reason = "gslb doesn't see the requests to download mirrors"
        elif not region.is_managed:
            reason = "an external load balancer is in use"
        elif name in reporting:
            reason = "no node has reported traffic yet"
        else:
            reason = facts.isolation_reason or "no node there is reporting"
        health = _HEALTH_TEXTS[region.state]
        if region.state is State.UP and name in with_failed_service:
            health = "The check of a service fails in {}"
        yield name, f"{health}; the error rate is unknown: {reason}"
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
