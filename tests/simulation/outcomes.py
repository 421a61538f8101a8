"""What the crowds got in a run, and what they could have got at best."""

import math
import statistics
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Sequence

from tests.simulation.crowds import PATIENCE_S
from tests.simulation.load_scenarios import CAPACITY_PER_S, REACTION_S, LoadScenario, Phase
from tests.simulation.trace import Request

ROW_S = 5
SIGMAS = 3  # chance exceeds this many standard deviations in about one of a thousand comparisons


def between(
    requests: Iterable[Request], from_s: float = 0.0, until_s: float = math.inf
) -> list[Request]:
    return [request for request in requests if from_s <= request.at_s < until_s]


def measured(requests: Iterable[Request], phase: Phase) -> list[Request]:
    """Return the requests to which the aim of a phase applies."""
    late = between(requests, phase.from_s + phase.reaction_s, phase.until_s)
    return [request for request in late if request.is_measured]


def error_rate(requests: Iterable[Request]) -> float:
    """Return the share of the measured requests that has failed; NaN if there are none."""
    return _share([request.has_failed for request in requests if request.is_measured])


def failed_writes(requests: Iterable[Request]) -> int:
    return sum(request.has_failed for request in requests if request.method == "POST")


def lost_logins(requests: Iterable[Request]) -> int:
    return sum(request.has_lost_login for request in requests)


def moved_share(requests: Iterable[Request]) -> float:
    """Return the share that DNS or a region has sent away from home; NaN without requests."""
    return _share([has_moved(request) for request in requests])


def has_moved(request: Request) -> bool:
    return not {request.by_dns, request.served_by} <= {request.home, ""}


def _share(flags: Sequence[bool]) -> float:
    return sum(flags) / len(flags) if flags else math.nan


def chance_of(share: float, count: float) -> float:
    """Return how far the share in a sample of this size may be from the true one."""
    return SIGMAS * math.sqrt(max(0.0, share * (1 - share)) / count)


def unavoidable_share(scenario: LoadScenario, phase: Phase, requests: Iterable[Request]) -> float:
    """Return the share of the measured requests that fails if they fill the best regions first.

    The demand is that which has really arrived, so that chance in the arrivals isn't held
    against gslb.
    """
    demand = len(measured(requests, phase))
    capacity = CAPACITY_PER_S * (phase.until_s - phase.from_s - phase.reaction_s)
    write_share = max(crowd.write_share for crowd in scenario.crowds)
    conditions = {region: phase.condition_of(region) for region in scenario.topology.regions}
    error_shares = sorted(
        max(condition.error_share, write_share * (region in scenario.read_only))
        for region, condition in conditions.items()
        if not (condition.is_dead or condition.delay_s >= PATIENCE_S)
        and condition.lost_servers < scenario.topology.servers_per_region
    )
    left = demand
    served = 0.0
    for error_share in error_shares:
        taken = min(left, capacity)
        served += taken * (1 - error_share)
        left -= taken
    return 1 - served / demand if demand else math.nan


def summary(scenario: LoadScenario, phase: Phase, requests: Sequence[Request]) -> str:
    first = between(requests, phase.from_s, phase.from_s + REACTION_S)
    later = "afterwards" if phase.reaction_s else "in all"
    aim = "" if phase.aim is None else f", aim {phase.aim:.0%}"
    all_requests = between(requests, phase.from_s, phase.until_s)
    return (
        f"{phase.name:22} failed {error_rate(first):6.1%} in the first {REACTION_S:g} s, "
        f"{error_rate(measured(requests, phase)):6.1%} {later:10} "
        f"(unavoidable {unavoidable_share(scenario, phase, requests):5.1%}{aim}), "
        f"moved {moved_share(all_requests):.1%}, {failed_writes(all_requests)} failed writes, "
        f"{lost_logins(all_requests)} lost logins"
    )


def table(requests: Iterable[Request]) -> Iterator[str]:
    """Yield a row for each home region and period. Its times are those of the log."""
    rows = defaultdict[tuple[str, int], list[Request]](list)
    for request in requests:
        rows[request.home, int(request.at_s // ROW_S * ROW_S)].append(request)
    yield f"home       from req/s failed moved median | {'DNS':36} | {'served by':36} | failures"
    for (home, from_s), row in sorted(rows.items()):
        failures = [request.result for request in row if request.has_failed]
        median_s = statistics.median(request.duration_s for request in row)
        yield (
            f"{home:10} {from_s:4} {len(row) / ROW_S:5.0f} {len(failures) / len(row):6.0%} "
            f"{moved_share(row):5.0%} {median_s:5.2f}s | "
            f"{_rates(request.by_dns for request in row):36} | "
            f"{_rates(request.served_by for request in row):36} | {_rates(failures)}"
        )


def _rates(names: Iterable[str]) -> str:
    counts = sorted(Counter(filter(None, names)).items())
    return " ".join(f"{name}={count / ROW_S:.1f}" for name, count in counts)
