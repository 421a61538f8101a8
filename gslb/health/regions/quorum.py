"""Decides whether a region is up, from all evidence about it.

Control calls `decide_status` for every region on every tick, with fresh evidence only. The first
kind of evidence that is conclusive decides; docs/reference/region-states.md#which-evidence-counts-first
has the order. If all regions are down, the steering engine follows the service's `when_all_down`.

region_view.py defines the terms. For example, three edges probe eu-west. Its self-report "up" is a
fourth vote:

    edges that see it down   self-report   result
    1                        up            up, by 3 of 4 votes
    2                        up            a tie, so it keeps its state
    2                        none          down, by 2 of 3 votes
    0                        no servers    down: a region is believed when it reports a failure
"""

from collections.abc import Callable, Collection, Iterable, Mapping
from enum import StrEnum

from gslb.common.text import some_names
from gslb.model import RegionStatus, State

THE_REGION = "the region itself"
_VOTES = (State.UP, State.DOWN)
_Verdict = tuple[State, str]  # the state, and the reason
best_state_first = tuple(State).index  # a sort key: State declares its members from best to worst


class SelfReportState(StrEnum):
    """The state in a region's self-report, best first."""

    UP = "up"
    DRAINING = "draining"
    NO_SERVERS = "no_servers"


def collect_votes[Target, Vote](
    reports: Iterable[tuple[str, Mapping[Target, Vote]]], rank: Callable[[Vote], int]
) -> dict[str, dict[Target, Vote]]:
    """Return the votes of each vantage, given the vantage and the votes of each observer.

    The observers at one vantage share a network path, so they have one vote: that with the lowest
    `rank`, which is the best.
    """
    vantages: dict[str, dict[Target, Vote]] = {}
    for vantage, votes in reports:
        best = vantages.setdefault(vantage, {})
        for target, vote in votes.items():
            if target not in best or rank(vote) < rank(best[target]):
                best[target] = vote
    return vantages


def votes_on[Target, Vote](
    target: Target, vantages: Mapping[str, Mapping[Target, Vote]]
) -> dict[str, Vote]:
    """Return each vantage's vote on one target, from the result of `collect_votes`."""
    return {vantage: votes[target] for vantage, votes in vantages.items() if target in votes}


def decide_status(
    *,
    self_report: SelfReportState | None,
    views: Mapping[str, State],
    isolated: bool,
    last_good: State | None,
    changes_in_s: float | None = None,
    before: State | None = None,
    recovering: bool = False,
    sees_up: bool = False,
    on_its_host: Collection[str] = (),
) -> RegionStatus:
    """Return the health of one region. Its `reason` names the evidence that decided.

    Args:
        self_report: The state in the region's fresh self-report, if there is one.
        views: Each observer's fresh view of the region, including that of this node. Only UP and
            DOWN count: one observer must not be able to drain a region.
        isolated: All probes of this node fail, and no fresh peer sees any region up.
        last_good: The state before this node was isolated, or before all evidence became stale.
        changes_in_s: How soon the evidence could change the state.
        before: This observer's previous result. A vote without a majority changes nothing.
        recovering: This observer's tracker has the region down, but the last probe succeeded. This
            alone doesn't take down a region that was up by other evidence.
        sees_up: This observer's tracker has the region up. One other observer can't keep it down.
        on_its_host: The observers on the region's own host. If only they and the region itself see
            it up, the others decide. Pass them only if clients have another region to go to.
    """
    votes = {observer: state for observer, state in views.items() if state in _VOTES}
    if self_report is SelfReportState.UP:
        votes[THE_REGION] = State.UP
    state, reason = (
        _by_self_report(self_report)
        or _by_other_hosts(views, on_its_host)
        or _by_quorum(votes, None if sees_up and len(votes) == 2 else before)
        or _by_one_view(votes, before, isolated=isolated, recovering=recovering)
        or _by_last_good(last_good, isolated=isolated)
    )
    up = sum(vote is not State.DOWN for vote in votes.values())
    return RegionStatus(state, reason, changes_in_s=changes_in_s, votes=(up, len(votes)))


def is_up_only_on_its_host(views: Mapping[str, State], on_its_host: Collection[str]) -> bool:
    """Return whether a region is seen up from its own host, and only down from elsewhere.

    Probes within a host pass no firewall and no provider's network, so they don't show that clients
    reach it. A host that is silent has no views, and the majority decides about it as usual.
    """
    inside = {state for observer, state in views.items() if observer in on_its_host}
    outside = {state for observer, state in views.items() if observer not in on_its_host}
    return State.UP in inside and State.DOWN in outside and State.UP not in outside


def fails_from_outside(
    views: Mapping[str, State], on_its_host: Collection[str], corroborators: Iterable[str]
) -> bool:
    """Return whether all other hosts see a target down, and this isn't their own fault.

    They are believed if the target's own host sees it down, too. Otherwise it takes a corroborator that
    doesn't see the target down. The `corroborators` are the vantages that see another region up, from
    outside that region's host.

    For example, hosts A and B each run an edge and a region, and B sees A's region down. If A's
    edge still reaches B's region, it is a corroborator: the link works, so something blocks A's region.
    If the link has failed, there is no corroborator, and neither host overrules the other.
    """
    if {state for vantage, state in views.items() if vantage not in on_its_host} != {State.DOWN}:
        return False
    is_down_inside = any(views.get(vantage) is State.DOWN for vantage in on_its_host)
    return is_down_inside or any(views.get(vantage) is not State.DOWN for vantage in corroborators)


class OutsideFailures[Target]:
    """Remembers since when `fails_from_outside` has been true of each target.

    When the link between two hosts fails or returns, one of them notices first, and for a moment this
    looks like a firewall in front of one host. So the failure must last for a round of probes.
    """

    def __init__(self) -> None:
        self.since: dict[Target, float] = {}

    def update(self, targets: Iterable[Target], now: float) -> None:
        self.since = {target: self.since.get(target, now) for target in targets}

    def decides(self, target: Target, round_s: float, now: float, *, was_down: bool) -> bool:
        """Whether the other hosts overrule the host of a target."""
        return target in self.since and (was_down or now - self.since[target] >= round_s)


def _by_self_report(report: SelfReportState | None) -> _Verdict | None:
    if report is SelfReportState.NO_SERVERS:
        return State.DOWN, "self-report: no servers left"
    if report is SelfReportState.DRAINING:
        return State.DRAINING, "self-report: draining"
    return None


def _by_other_hosts(views: Mapping[str, State], on_its_host: Collection[str]) -> _Verdict | None:
    if not is_up_only_on_its_host(views, on_its_host):
        return None
    down = [observer for observer, state in views.items() if state is State.DOWN]
    verb = "sees" if len(down) == 1 else "see"
    return State.DOWN, f"only its own host sees it up; {some_names(down)} {verb} it down"


def _by_quorum(views: Mapping[str, State], before: State | None) -> _Verdict | None:
    if len(views) < 2:
        return None
    down = [observer for observer, state in views.items() if state is State.DOWN]
    if 2 * len(down) > len(views):
        return State.DOWN, f"{len(down)} of {len(views)} observers see it down"
    verb = "sees" if len(down) == 1 else "see"
    if 2 * len(down) == len(views):
        state = State.DOWN if before is State.DOWN else State.UP
        tie = f"the {len(views)} observers are tied, so it is considered {state.value}"
        return state, f"{tie}; {some_names(down)} {verb} it down"
    reason = f"{len(views) - len(down)} of {len(views)} observers see it up"
    if down:
        reason += f"; {some_names(down)} {verb} it down"
    return State.UP, reason


def _by_one_view(
    views: Mapping[str, State], before: State | None, *, isolated: bool, recovering: bool
) -> _Verdict | None:
    if recovering and before is State.UP and set(views.values()) == {State.DOWN}:
        return State.UP, "still up by other evidence; it answers this node again"
    for observer, state in views.items():
        if state is not State.DOWN or not isolated:
            return state, f"{observer} sees it {state.value}, and no other observer reports"
    return None


def _by_last_good(last_good: State | None, *, isolated: bool) -> _Verdict:
    if isolated:
        reason = "isolated: no region answers this node or its peers; using the last known state"
        return last_good or State.UNKNOWN, reason
    if last_good is None:
        return State.UNKNOWN, "no evidence yet"
    return last_good, "no recent probe or report; using the last known state"
