"""What must be true of every load scenario."""

from __future__ import annotations

import itertools
import math
from collections.abc import Iterator, Mapping

from gslb.model import OutageRule
from tests.simulation.crowds import PATIENCE_S
from tests.simulation.invariants import Violation, check, no_exceptions
from tests.simulation.load_scenarios import (
    CAPACITY_PER_S,
    FAILOVER_MAX_S,
    Condition,
    LoadScenario,
    Phase,
)
from tests.simulation.outcomes import (
    between,
    error_rate,
    failed_writes,
    has_moved,
    lost_logins,
    measured,
    unavoidable_share,
)
from tests.simulation.programs import BROKEN_PATH, POLL_PATH
from tests.simulation.trace import Trace

# A few clients stay in a bad region as evidence, and a region's limit is found only by exceeding
# it. The named scenarios aim at 1 to 5 points above the unavoidable share for these reasons.
AVOIDABLE_MAX = 0.05
# Above this share of its capacity, random arrivals fill a region's queues now and then.
HEALTHY_LOAD_MAX = 0.8
# DNS follows only after a minute, so shares may change direction until then.
SETTLING_S = 60.0
WINDOW_S = 10.0
# Clients return by a point a second until the region is full again, and then some leave. A swing
# of more than two windows of this is an oscillation.
SWING_MAX = 0.2
EXTERNAL_SWING_MAX = 0.3  # two of the steps by which DNS alone finds an external region's capacity
UNDO_S = 15.0  # the aim for a change that breaks every request
OUTAGE_RATE_MIN_PER_S = 2  # with fewer requests, a failover may take longer
SIGMAS = 3  # chance exceeds this many standard deviations in about one of a thousand comparisons


def failures_stay_near_the_unavoidable(scenario: LoadScenario, trace: Trace) -> Iterator[str]:
    """Once gslb has had time to react, clients get nearly what the best regions could give."""
    for phase in scenario.phases:
        requests = measured(trace.requests, phase)
        if not requests:
            yield f"{phase.name}: there were no requests"
            continue
        allowed = phase.aim
        if allowed is None and not _is_helped(scenario, phase):
            continue
        if allowed is None:
            unavoidable = unavoidable_share(scenario, phase, requests)
            allowed = unavoidable + AVOIDABLE_MAX + _chance(unavoidable, len(requests))
        if (failed := error_rate(requests)) > allowed:
            yield f"{phase.name}: {failed:.1%} failed, and {allowed:.1%} may"


def _is_helped(scenario: LoadScenario, phase: Phase) -> bool:
    """Whether the service's `spillover` lets clients leave the faults of a phase."""
    if scenario.spillover == "outage":
        return all(map(_is_outage, phase.conditions.values()))
    return scenario.spillover == "always"


def _is_outage(condition: Condition) -> bool:
    is_down = condition.is_dead or condition.lost_servers > 0 or condition.failing_checks > 0
    return (
        is_down
        or condition.error_share >= OutageRule().error_rate
        or condition.delay_s >= PATIENCE_S
    )


def total_outage_ends_within_a_minute(scenario: LoadScenario, trace: Trace) -> Iterator[str]:
    """A minute after a region has begun to fail every request, its clients are served elsewhere."""
    for phase in scenario.phases:
        if not _must_fail_over(scenario, phase):
            continue
        late = between(trace.requests, phase.from_s + FAILOVER_MAX_S, phase.until_s)
        requests = [one for one in late if one.is_measured and one.home in phase.conditions]
        groups = {"all clients": requests}
        for request in requests:  # one network that is left behind would hardly show in the total
            groups.setdefault(request.network, []).append(request)
        for name, group in groups.items():
            failed = sum(request.has_failed for request in group)
            allowed = len(group) * (AVOIDABLE_MAX + _chance(AVOIDABLE_MAX, len(group) or 1))
            # Among a hundred small samples, one has a few of the requests that stay as evidence.
            if failed > max(allowed, 4):
                yield f"{phase.name}: {failed} of {len(group)} late requests of {name} failed"


def _must_fail_over(scenario: LoadScenario, phase: Phase) -> bool:
    """Whether one region fails all of enough requests, and the others may and can serve them.

    Load scenarios have no fence, leader or manual failback. In each of them, all networks keep
    sending, or at least `min_networks` do.
    """
    if scenario.spillover == "off" or scenario.read_only or len(phase.conditions) != 1:
        return False
    ((region, fault),) = phase.conditions.items()
    is_total = fault.is_dead or fault.error_share == 1 or fault.delay_s >= PATIENCE_S
    room_per_s = HEALTHY_LOAD_MAX * CAPACITY_PER_S * (scenario.topology.region_count - 1)
    lasting = [crowd for crowd in scenario.crowds if crowd.until_s >= phase.until_s]
    sending = [crowd for crowd in lasting if crowd.home == region]
    return (
        is_total
        and sum(crowd.requests_per_s for crowd in lasting) <= room_per_s
        and sum(crowd.requests_per_s for crowd in sending) >= OUTAGE_RATE_MIN_PER_S
    )


def healthy_cluster_moves_nobody(scenario: LoadScenario, trace: Trace) -> Iterator[str]:
    """Until one region is worse than another or is overloaded, every request stays at home.

    By default, errors and slowness below the threshold of an outage move nobody (rule 24).
    """
    if scenario.weight < 1:
        return
    reasons_s = (phase.from_s for phase in scenario.phases if _may_move(scenario, phase))
    until_s = min(reasons_s, default=math.inf)
    for request in trace.requests:
        if has_moved(request) and request.at_s + request.duration_s < until_s:
            yield f"moved without a reason: {request}"


def _may_move(scenario: LoadScenario, phase: Phase) -> bool:
    regions = scenario.topology.regions
    if scenario.is_healthy or scenario.spillover == "off":
        return False
    if phase.change and not phase.change.is_harmless:
        return True
    conditions = set(map(phase.condition_of, regions))
    if any(condition.failing_checks for condition in conditions):
        return True
    if scenario.spillover == "always" and conditions != {Condition()}:
        return True  # a retry in another region may succeed even if that has the same fault
    if len(conditions) > 1 and any(map(_is_outage, conditions)):
        return True
    loads_per_s = dict.fromkeys(regions, 0.0)
    for crowd in scenario.crowds:
        needs_workers = not set(crowd.paths) <= {POLL_PATH, BROKEN_PATH}
        if needs_workers and crowd.from_s < phase.until_s and phase.from_s < crowd.until_s:
            loads_per_s[crowd.home] += crowd.requests_per_s
    return max(loads_per_s.values()) > HEALTHY_LOAD_MAX * CAPACITY_PER_S


def healthy_cluster_stays_quiet(scenario: LoadScenario, trace: Trace) -> Iterator[str]:
    """Everyday errors start no trial, and page nobody."""
    if scenario.is_healthy:
        yield from (line for line in trace.log if "spillover trial" in line)
        # Scanners share the networks of users. If they may be in half of those that a node sees,
        # that many clients have lasting errors as far as it can tell, which is worth a page.
        users, *others = scenario.crowds
        scanners = (crowd for crowd in others if crowd.paths[0].startswith(BROKEN_PATH))
        at_one_node = users.networks / scenario.topology.nodes_per_region
        many_fail = any(2 * crowd.networks >= at_one_node for crowd in scanners)
        pages = (one for one in trace.notifications if one.level == "page")
        yield from (str(one) for one in pages if not (many_fail and one.rule == "error_rate"))


def shares_settle(scenario: LoadScenario, trace: Trace) -> Iterator[str]:
    """Late in a phase, clients don't go back and forth. They may still move in one direction."""
    regions = scenario.topology.regions
    swing_max = EXTERNAL_SWING_MAX if scenario.is_external else SWING_MAX
    for phase, home in itertools.product(scenario.phases, regions):
        requests = [request for request in trace.requests if request.home == home]
        first_s = phase.from_s + SETTLING_S
        starts_s = [
            first_s + n * WINDOW_S for n in range(int((phase.until_s - first_s) / WINDOW_S))
        ]
        windows = [each for s in starts_s if (each := between(requests, s, s + WINDOW_S))]
        for region in regions if windows else ():
            shares = [sum(r.destination == region for r in each) / len(each) for each in windows]
            changes = [later - earlier for earlier, later in itertools.combinations(shares, 2)]
            swing = min(max(changes, default=0.0), -min(changes, default=0.0))
            # The difference of two samples varies as much as one of half the size.
            chance = _chance(sum(shares) / len(shares), min(map(len, windows)) / 2)
            if swing > swing_max + chance:
                series = ", ".join(f"{share:.0%}" for share in shares)
                yield f"{phase.name}: from {first_s:g} s, {region} got {series} of {home}'s clients"


def a_region_serves_its_share(scenario: LoadScenario, trace: Trace) -> Iterator[str]:
    """What `gslb explain` says about a region agrees with the requests that it gets."""
    if not trace.shares:
        return
    end_s, _ = trace.shares[-1]
    requests = between(trace.requests, end_s - WINDOW_S, end_s)
    # A small outage forwards its clients, but must not lower the share, which DNS follows.
    at_one_node = scenario.crowds[0].networks / scenario.topology.nodes_per_region
    is_small = at_one_node < OutageRule().min_networks
    regions = [one.by_dns if is_small else one.destination for one in requests]
    served = regions.count(scenario.topology.regions[0]) / len(regions)
    # Resolvers keep their answers for a while, so any of the recent shares may apply.
    shares = [share for _, share in trace.shares]
    nearest = min(max(served, min(shares)), max(shares))
    sample = 1 / (1 / scenario.crowds[0].networks + 1 / len(requests))
    if abs(served - nearest) > AVOIDABLE_MAX + _chance(nearest, sample):
        yield f"it has served {served:.0%}, and its shares were {shares}"


def bad_change_stays_at_its_canary(scenario: LoadScenario, trace: Trace) -> Iterator[str]:
    """A revision that fails its canary's clients is undone, and reaches no second region (rule 23).

    Any other goes through, also during an incident that began before it.
    """
    change = scenario.phases[-1].change
    if change is None:
        return
    (command,) = trace.commands
    if command.exit_code != (0 if change.is_harmless else 1):
        yield f"{change}: {command}"
    if change.is_harmless:
        return
    uses = [use for use in trace.used_bundles if use.node not in scenario.topology.edges]
    if [bool(use.version) for use in uses] != [True, False]:
        yield f"not one node has tried it and gone back: {uses}"
    elif uses[1].at_s - uses[0].at_s > UNDO_S:
        yield f"undone late: {uses}"


def _chance(share: float, count: float) -> float:
    """Return how far the share in a sample of this size may be from the true one."""
    return SIGMAS * math.sqrt(max(0.0, share * (1 - share)) / count)


LOAD_INVARIANTS = (
    no_exceptions,
    failures_stay_near_the_unavoidable,
    total_outage_ends_within_a_minute,
    healthy_cluster_moves_nobody,
    healthy_cluster_stays_quiet,
    shares_settle,
    a_region_serves_its_share,
    bad_change_stays_at_its_canary,
)


def load_violations(scenario: LoadScenario, trace: Trace) -> list[Violation]:
    return check(LOAD_INVARIANTS, scenario, trace)


def more_spillover_does_no_harm(
    scenario: LoadScenario, traces: Mapping[str, Trace]
) -> Iterator[str]:
    """Compare the runs of one incident, by `spillover`, with the run in which nothing moves."""
    (phase,) = scenario.phases
    (fault,) = phase.conditions.values()
    requests = {name: between(trace.requests, phase.from_s) for name, trace in traces.items()}
    without = error_rate(requests["off"])
    is_stateless = not scenario.read_only and not any(one.has_logins for one in scenario.crowds)

    # `always` promises nothing for an application that can't serve everybody everywhere.
    for name in ("outage", "always") if is_stateless else ("outage",):
        failed = error_rate(requests[name])
        if failed > without + _chance(without, len(requests[name]) / 2):
            yield f"{name}: {failed:.1%} failed, and {without:.1%} without spillover"
    if is_stateless and error_rate(requests["always"]) > error_rate(requests["outage"]):
        yield "more requests failed with `always` than with `outage`"

    harmless = ("off",) if _is_outage(fault) else ("off", "outage")
    for name in harmless:
        if lost := lost_logins(requests[name]):
            yield f"{name}: {lost} logins were lost"
    if not failed_writes(requests["off"]) and (failed := failed_writes(requests["outage"])):
        yield f"outage: {failed} writes failed, and none without spillover"


def incident_violations(scenario: LoadScenario, traces: Mapping[str, Trace]) -> list[Violation]:
    examples = list(more_spillover_does_no_harm(scenario, traces))
    name = more_spillover_does_no_harm.__name__
    return [Violation(name, examples[0], len(examples))] if examples else []
