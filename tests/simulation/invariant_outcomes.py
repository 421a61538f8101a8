"""What must be true of every load scenario."""

import itertools
import math
from collections.abc import Iterator, Mapping

from gslb.model import OutageRule
from tests.simulation.crowds import PATIENCE_S
from tests.simulation.invariant_figures import figures_are_true
from tests.simulation.invariants import Violation, check, no_exceptions
from tests.simulation.load_scenarios import (
    CAPACITY_PER_S,
    FAILOVER_MAX_S,
    PAGE_MAX_S,
    Condition,
    LoadScenario,
    Phase,
)
from tests.simulation.outcomes import (
    between,
    chance_of,
    error_rate,
    failed_writes,
    lost_logins,
    measured,
    unavoidable_share,
)
from tests.simulation.programs import BROKEN_PATH, POLL_PATH
from tests.simulation.promises import PROMISES, Outage, Terms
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
            allowed = unavoidable + AVOIDABLE_MAX + chance_of(unavoidable, len(requests))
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


def terms_of(scenario: LoadScenario) -> Terms:
    """Until one region is worse than another or is overloaded, every request stays at home.

    By default, errors and slowness below the threshold of an outage move nobody (rule 24).
    """
    reasons_s = (phase.from_s for phase in scenario.phases if _may_move(scenario, phase))
    return Terms(
        scenario.topology,
        tuple(outage for phase in scenario.phases if (outage := _outage(scenario, phase))),
        unmoved_until_s=min(reasons_s, default=math.inf) if scenario.weight == 1 else 0.0,
        unpaged_until_s=math.inf if scenario.is_healthy and not _many_scan(scenario) else 0.0,
    )


def _outage(scenario: LoadScenario, phase: Phase) -> Outage | None:
    """Return the outage of a phase in which one region fails all of enough requests.

    Load scenarios have no fence, leader or manual failback. In each of them, all networks keep
    sending, or at least `min_networks` do.
    """
    if len(phase.conditions) != 1:
        return None
    ((region, fault),) = phase.conditions.items()
    is_total = fault.is_dead or fault.error_share == 1 or fault.delay_s >= PATIENCE_S
    lasting = [crowd for crowd in scenario.crowds if crowd.until_s >= phase.until_s]
    sent_per_s = sum(crowd.requests_per_s for crowd in lasting if crowd.home == region)
    if not is_total or sent_per_s < OUTAGE_RATE_MIN_PER_S:
        return None
    room_per_s = HEALTHY_LOAD_MAX * CAPACITY_PER_S * (scenario.topology.region_count - 1)
    has_room = sum(crowd.requests_per_s for crowd in lasting) <= room_per_s
    must_move = has_room and scenario.spillover != "off" and not scenario.read_only
    moved_s = phase.from_s + FAILOVER_MAX_S if must_move else math.inf
    return Outage(region, phase.from_s, phase.until_s, moved_s, phase.from_s + PAGE_MAX_S)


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


def _many_scan(scenario: LoadScenario) -> bool:
    """Whether scanners, which share the networks of users, may be in half of those that a node sees.

    That many clients then have lasting errors as far as it can tell, which is worth a page.
    """
    users, *others = scenario.crowds
    scanners = (crowd for crowd in others if crowd.paths[0].startswith(BROKEN_PATH))
    at_one_node = users.networks / scenario.topology.nodes_per_region
    return any(2 * crowd.networks >= at_one_node for crowd in scanners)


def healthy_cluster_stays_quiet(scenario: LoadScenario, trace: Trace) -> Iterator[str]:
    """Everyday errors start no trial, and where scanners may cause a page, it is about them."""
    if scenario.is_healthy:
        yield from (line for line in trace.log if "spillover trial" in line)
        pages = (one for one in trace.notifications if one.level == "page")
        yield from (str(one) for one in pages if _many_scan(scenario) and one.rule != "error_rate")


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
            chance = chance_of(sum(shares) / len(shares), min(map(len, windows)) / 2)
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
    if abs(served - nearest) > AVOIDABLE_MAX + chance_of(nearest, sample):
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


LOAD_INVARIANTS = (
    no_exceptions,
    failures_stay_near_the_unavoidable,
    healthy_cluster_stays_quiet,
    shares_settle,
    a_region_serves_its_share,
    bad_change_stays_at_its_canary,
    figures_are_true,
)


def load_violations(scenario: LoadScenario, trace: Trace) -> list[Violation]:
    return check(LOAD_INVARIANTS, scenario, trace) + check(PROMISES, terms_of(scenario), trace)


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
        if failed > without + chance_of(without, len(requests[name]) / 2):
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
