"""The phase TRYING of spillover_controller.py: compares a few forwarded networks with those here."""

from collections.abc import Collection
from dataclasses import dataclass

from gslb.health.passive.other_region import OtherRegion
from gslb.health.passive.outage import TOTAL_ERROR_RATE
from gslb.health.passive.pool_evidence import PoolEvidence, has_passed
from gslb.health.passive.sample_window import PRECISE_VOTES
from gslb.health.passive.samples import Vote
from gslb.health.passive.score import NETWORKS_MIN, Score
from gslb.health.passive.score_comparison import (
    CUT_SIGMAS,
    TRIAL_SIGMAS,
    exceeds,
    fails_more,
    gains_nothing,
    widespread_part,
    worst,
)

TRIAL_NETWORKS = 12  # a trial takes more only if a low error rate couldn't be told from chance
TRIAL_SHARE_MAX = 0.5  # of the networks, at the start of a trial; may double every WIDEN_S
WIDEN_S = 5.0
TRIED_REQUESTS_MIN = 3
SETTLE_S = 10.0  # until then, a request that is slow in a trial may yet fail
TRIAL_S = 30.0  # a difference that takes longer to show isn't worth a move
TRIAL_MAX_S = 60.0  # a trial ends after this time, even with too few requests for a result


@dataclass(slots=True)
class Trying:
    """A trial that is running.

    Attributes:
        worse_since: When the fault began.
        before: The score here, with which the destinations are compared.
        decided_at: When the weight was cut for the trial.
        began_at: Results count from this time. It is after `decided_at` if no client could leave at first.
        only_networks: The networks in the trial, once there are enough.
    """

    worse_since: float
    before: Score
    decided_at: float
    began_at: float
    only_networks: frozenset[int] = frozenset()

    def is_overdue(self, now: float) -> bool:
        return has_passed(TRIAL_S, self.began_at, now)

    def must_end(self, now: float) -> bool:
        return has_passed(TRIAL_MAX_S, self.began_at, now)

    def measure_fault(self, evidence: PoolEvidence, now: float) -> None:
        # A trial tends to start when the score happens to be high, which would flatter any
        # destination. So compare with the votes since the fault began.
        since_fault = evidence.against_us(evidence.here.score(now, self.worse_since, PRECISE_VOTES))
        if since_fault.bad_networks >= evidence.agreeing_networks_min:
            self.before = since_fault

    def reached(self, evidence: PoolEvidence) -> set[str]:
        """Return the regions that have received a request."""
        return {name for name, one in evidence.moved.items() if one.counts(self.began_at).requests}

    def votes(
        self, evidence: PoolEvidence, now: float, *, is_outage: bool
    ) -> dict[str, list[Vote]]:
        """Return the votes of the forwarded networks, by region."""
        votes = {
            name: window.votes(now, self.began_at, PRECISE_VOTES)
            for name, window in evidence.moved.items()
        }
        if is_outage and self.before.failed >= TOTAL_ERROR_RATE and not self.is_overdue(now):
            return {name: _without_scanners(own, evidence) for name, own in votes.items()}
        return votes

    def limit_networks(self, networks: Collection[int], now: float) -> None:
        # Close the trial to further networks once it has enough. Open it again if it has no result
        # after TRIAL_S, because those networks may have stopped sending requests.
        if self.is_overdue(now) or len(networks) < networks_needed(self.before):
            self.only_networks = frozenset()
        elif not self.only_networks:
            self.only_networks = frozenset(networks)

    def judge(
        self,
        evidence: PoolEvidence,
        other: OtherRegion,
        moved: Score,
        now: float,
        *,
        was_reached: bool,
    ) -> bool:
        """Return whether a region wins the trial with the score `moved`. Pause a region that loses."""
        has_networks = moved.networks >= evidence.tried_networks_min or self.must_end(now)
        if not has_networks or moved.requests < TRIED_REQUESTS_MIN:
            return False
        before = self.before
        is_overdue = self.is_overdue(now)

        # A few networks in the trial may request a URL that is broken everywhere. If most networks
        # fail here, ignore those few after TRIAL_S, or they could block the move for good.
        good_networks = moved.networks - moved.bad_networks
        hits_most = 2 * before.failed_networks > before.networks
        if is_overdue and hits_most and moved.bad_networks < NETWORKS_MIN <= good_networks:
            requests = moved.requests * good_networks // moved.networks
            moved = Score(networks=good_networks, requests=requests)

        sigmas = CUT_SIGMAS if is_overdue else TRIAL_SIGMAS
        is_better = exceeds(before, moved, sigmas) and not fails_more(moved, before)
        # It takes longer than SETTLE_S to see that the requests hang in another region, too.
        settle_s = TRIAL_S if evidence.here.is_hanging else SETTLE_S
        has_settled = has_passed(settle_s, self.began_at, now)
        if is_better or (has_settled and exceeds(before.failures, moved.failures, sigmas)):
            other.known = Score()  # an earlier trial is refuted
            return True
        if is_overdue or (
            was_reached and gains_nothing(moved, before, evidence.agreeing_networks_min)
        ):
            known = worst(before, widespread_part(moved, moved, evidence.agreeing_networks_min))
            other.pause(known, moved if was_reached else None, now)
            other.weight = 0.0
        return False


def _without_scanners(votes: list[Vote], evidence: PoolEvidence) -> list[Vote]:
    """Leave out the networks that have only failures in a trial, if they are few.

    Such networks may be scanners, which fail everywhere, and make up most of a small trial. Leaving
    them out makes the destination look better, so it is done only if nearly all local requests fail.
    """
    failing = {vote.network for vote in votes if vote.failed}
    failing -= {vote.network for vote in votes if vote.requests > vote.bad}
    others = [vote for vote in votes if vote.network not in failing]
    are_few = len(failing) < (NETWORKS_MIN if others else evidence.agreeing_networks_min)
    return others if are_few else votes


def networks_needed(fault: Score) -> float:
    """Return how many networks it takes to show that another region is free of this fault."""
    return max(TRIAL_NETWORKS, (TRIAL_SIGMAS * fault.spread / fault.bad) ** 2)
