"""The input of spillover_controller.py, and whether it shows that a fault has ended."""

import math
from collections.abc import Collection, Mapping
from dataclasses import dataclass, field
from itertools import chain

from gslb.health.passive.outage import TOTAL_ERROR_RATE
from gslb.health.passive.outcome_history import OutcomeHistory
from gslb.health.passive.sample_window import PRECISE_VOTES, RECENT_VOTES, SampleWindow
from gslb.health.passive.samples import RequestCounts, by_network
from gslb.health.passive.score import NETWORKS_MIN, Score
from gslb.model.steering import DEFAULT_OUTAGE_RULE, OutageRule

TRIED_NETWORKS_MIN = 3  # fewer say nothing about another region

# A fault is over when the score of the latest votes is below OVER_PART of the fault's score. A fault with a
# lower rate needs more votes: so many that the fault would have made OVER_BAD_VOTES of them bad, and at
# least RECOVERED_VOTES. That is 10 votes after an error rate of 50 %, and 50 votes after 10 %.
RECOVERED_VOTES = 10
OVER_BAD_VOTES = 5
OVER_PART = 0.25
# Like OVER_BAD_VOTES, for postponing a cut. That needs less evidence, because the next update can
# still make the cut.
FADING_BAD_VOTES = 2


@dataclass(frozen=True, slots=True)
class PoolEvidence:
    """What a node knows about the clients of one service and pool.

    Attributes:
        here: The results of the clients that this node serves itself.
        moved: The results of the clients that the controller has moved, by region.
        others: The regions that may take clients, each with the score of its own clients.
        full: The regions among `others` that have no room now (health/passive/full_pool.py).
        load: The region's load as a share of its `capacity`; 0 without one.
        dns_ttl_s: How long DNS takes to move clients; None if the node can forward their requests.
        needs_outage: Whether the service has `spillover: outage`, and not `always`.
        rule: The service's `outage`.
        history: Has the client networks and the paths that have been served.
    """

    here: SampleWindow
    moved: Mapping[str, SampleWindow] = field(default_factory=dict)
    others: Mapping[str, Score] = field(default_factory=dict)
    full: Collection[str] = ()
    load: float = 0.0
    dns_ttl_s: float | None = None
    needs_outage: bool = False
    rule: OutageRule = DEFAULT_OUTAGE_RULE
    history: OutcomeHistory = field(default_factory=OutcomeHistory)

    @property
    def agreeing_networks_min(self) -> int:
        """How many networks must have bad requests before these count against a region."""
        return min(NETWORKS_MIN, self.rule.min_networks)

    @property
    def tried_networks_min(self) -> int:
        return min(TRIED_NETWORKS_MIN, self.agreeing_networks_min)

    @property
    def is_dns_only(self) -> bool:
        """Whether only DNS can move the clients, as with TCP."""
        return self.dns_ttl_s is not None

    @property
    def move_delay_s(self) -> float:
        """How long the clients take to follow a new weight."""
        return self.dns_ttl_s or 0.0

    def against_us(self, score: Score) -> Score:
        """Return the part of a score of this pool that may move its clients."""
        return score.failures if self.needs_outage else score


def is_over(fault: Score, evidence: PoolEvidence) -> bool:
    """Whether the last votes no longer show a fault that had this score."""
    enough = max(RECOVERED_VOTES, math.ceil(OVER_BAD_VOTES / fault.bad))
    latest = evidence.against_us(evidence.here.latest_score(enough))
    return latest.bad < OVER_PART * fault.bad


def has_recovered(fault: Score, evidence: PoolEvidence, there: Score) -> bool:
    """Like `is_over`, but needs fewer votes, because the moved clients fail at their destination.

    The last votes may all be those of one busy client, so older ones are added until enough
    networks have had only good requests. Refusals don't count: a broken pool can ask for a login, too.
    """
    enough = math.ceil(OVER_BAD_VOTES / fault.bad)
    for votes in range(enough, enough + RECENT_VOTES):
        last = evidence.here.votes(math.inf, -math.inf, votes)
        latest = Score.of(vote for vote in last if vote.was_served or vote.failed)
        good_networks = latest.networks - latest.bad_networks
        if latest.requests >= enough and good_networks >= evidence.agreeing_networks_min:
            return latest.bad < OVER_PART * fault.bad and latest.failed <= there.failed
    return False


def has_failing_clients(evidence: PoolEvidence, now: float, since: float) -> bool:
    """Whether the requests that are served here during a move fail as often as in an outage.

    This counts requests, and not networks. A network that has stayed sends all its requests here,
    but a moved one only a few, so its everyday errors remain a small share. Networks that also fail
    at their destination, such as scanners, say nothing about this pool.
    """
    moved = (window.votes(now, since, PRECISE_VOTES) for window in evidence.moved.values())
    failing_there = {
        vote.network
        for vote in by_network(chain.from_iterable(moved))
        if vote.failed >= TOTAL_ERROR_RATE * vote.requests
    }
    here = evidence.here.votes(now, since, PRECISE_VOTES)
    counted = [vote for vote in here if vote.network not in failing_there]
    counts = RequestCounts(
        requests=sum(vote.requests for vote in counted), failed=sum(vote.failed for vote in counted)
    )
    return counts.error_rate >= evidence.rule.error_rate


def is_fading(fault: Score, evidence: PoolEvidence) -> bool:
    """Whether the newest votes have at most half a fault's score, so that it may just have ended."""
    latest = evidence.here.latest_score(math.ceil(FADING_BAD_VOTES / fault.bad))
    return 2 * evidence.against_us(latest).bad <= fault.bad


def has_passed(duration_s: float, since: float, now: float) -> bool:
    """Whether a duration has passed, to the nearest update. Updates are only roughly 1 s apart."""
    return now - since > duration_s - 0.5
