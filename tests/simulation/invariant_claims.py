"""Invariants about claimed names. `ChangingClaims` in watchers.py makes the claims."""

from collections.abc import Iterator

from tests.simulation.distances import travel_s
from tests.simulation.scenario import RELOADS, WARM_UP_S, WITH_BUNDLES, Action, Scenario
from tests.simulation.trace import IN_BOTH, IN_VIRGINIA, Trace

READINESS_S = 3.0
RECOVERY_S = 120.0  # a region that has flapped needs many probes to be up again
HARMLESS = RELOADS | WITH_BUNDLES | {Action.SET_CLOCK, Action.FILL_DISK, Action.BAD_DEPLOY}


def only_claiming_regions_are_answered(_: Scenario, trace: Trace) -> Iterator[str]:
    """Whatever fails or restarts, a claimed name has an address, of a region that claims it."""
    for answer in trace.claimed_answers:
        is_known = answer.service == IN_VIRGINIA and answer.at_s >= WARM_UP_S
        if not answer.regions or (is_known and answer.regions != ("virginia",)):
            yield str(answer)


def answers_follow_readiness(scenario: Scenario, trace: Trace) -> Iterator[str]:
    """Answers follow in time, unless a step affects Redis, that edge or one of the regions."""
    topology = scenario.topology
    # The watcher writes its claims and its report, and the edge reads both.
    readiness_s = READINESS_S + travel_s(topology, round_trips=4)
    for answer in trace.claimed_answers:
        if answer.service != IN_BOTH or answer.at_s < WARM_UP_S / 2:
            continue
        involved = {*topology.stores, answer.edge, "dublin", "virginia"}
        is_disturbed = any(
            any((topology.region_of(host) or host) in involved for host in step.hosts)
            for step in scenario.steps
            if step.action not in HARMLESS
            and step.overlaps(answer.at_s - RECOVERY_S, answer.at_s + 1)
        )
        # The edge answers a little later than `at_s`, when it may know of the next change.
        changed_s, is_ready = max(each for each in trace.readiness if each[0] <= answer.at_s + 0.1)
        expected = "dublin" if is_ready else "virginia"
        is_due = answer.at_s - changed_s > readiness_s
        if is_due and not is_disturbed and answer.regions != (expected,):
            yield f"not {expected} since {changed_s:.1f} s: {answer}"


INVARIANTS = (only_claiming_regions_are_answered, answers_follow_readiness)
