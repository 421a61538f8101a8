"""Decides what fraction of its clients a pool keeps, and where the others go.

A pool can pass its health checks while real requests fail or are slow. Sending clients to another
region helps only if they fare better there, so the controller measures that before it moves many.
balancer/node_spillover.py runs one controller for each service and pool, and the workers carry out
the result. docs/concepts/outcomes.md describes this for operators.

- The *weight* is the fraction of the client networks that this node serves itself. A *cut* lowers
  it by a factor: a cut of 0.5 halves it.
- A *destination* is a region to which the other networks are forwarded.
- A *trial* forwards a few networks, to compare their results with the local results.
- A *score* is the rate of bad (failed or slow) requests, averaged over client networks. A *vote* is
  one network's part in it. See samples.py.

    KEEPING ── clearly worse than another region ──► TRYING ─── it is better there ─────► MOVING
       ▲                                               │                                    │
       └─────────────── it is no better ───────────────┘                                    │
       └────────────────────────────── the weight has risen to 1 ───────────────────────────┘

For example, eu-west has clients in 100 networks, and `spillover: outage`. Half of its requests
begin to fail, while us-east reports no errors:

    time   phase    weight
      0 s  KEEPING  1.00    The fault begins.
     10 s  TRYING   0.88    It is an outage now (outage.py). 12 networks go to us-east.
     11 s  MOVING   0.88    Their requests succeed there.
     12 s           0.44    Half of the requests here still fail, so the weight is halved,
     14 s           0.22    and again every 2 s.
     80 s           0.00    DNS has followed. It still sends 25 % here, which are forwarded.
    100 s           0.00    The fault ends. Workers keep 1 in 50 requests here to notice that.
    108 s           0.01    Enough of these have succeeded. The weight rises by 0.01 a second.
    207 s  KEEPING  1.00    All clients are back.

Had the 12 networks failed in us-east, too, they would have come back, and the next trial would have
waited for a minute.

The weight falls by a factor and rises by a constant, as TCP's congestion window does (Chiu, Jain:
Analysis of the increase and decrease algorithms for congestion avoidance, 1989). If the fault is an
overload, the errors end once enough clients have left. The weight then stays just below what the
pool can serve, which nobody has to configure.

Other cases differ from the example:

- With `spillover: always`, slow requests and lower error rates move clients, too. A failure is
  always worse than a slow success, so slowness decides only between regions whose error rates are
  alike. The slowness of a destination counts against it in both modes.
- A load above the region's `capacity` leads to MOVING without a trial. So do failures in a region
  that can't forward, whose clients only DNS can move.
- A small outage (outage.py) takes the same steps, but only its few clients have votes, only
  networks that fail here are forwarded, and DNS doesn't follow.
- A slow return protects a pool that has just recovered. But if its clients fail at the destination,
  as writes do at a read-only standby, they return in 10 s instead of 100. If the pool then fails
  again (a *relapse*), the return was too fast, and the next return is slow.
"""

import math
from collections.abc import Collection, Mapping
from dataclasses import dataclass, field, replace
from enum import Enum, auto
from functools import partial
from itertools import chain

from gslb.health.passive.dns_weight import DNS_ONLY_STEP, DnsWeight
from gslb.health.passive.other_region import PAUSE_MIN_S, OtherRegion
from gslb.health.passive.outage import (
    RELAPSE_S,
    TOTAL_ERROR_RATE,
    LargeOutage,
    OutageDetector,
    OutageFinding,
    SmallOutage,
    large_from,
)
from gslb.health.passive.outcome_history import OutcomeHistory
from gslb.health.passive.pool_evidence import (
    TRIED_NETWORKS_MIN,
    PoolEvidence,
    has_failing_clients,
    has_passed,
    has_recovered,
    is_fading,
    is_over,
)
from gslb.health.passive.sample_window import PRECISE_VOTES, RECENT_VOTES, SampleWindow
from gslb.health.passive.score import NETWORKS_MIN, Score
from gslb.health.passive.score_comparison import (
    CUT_SIGMAS,
    MARGIN,
    START_SIGMAS,
    fails_more,
    gain_of,
    is_worse_than_expected,
    stands_out,
    widespread_part,
    worst,
)
from gslb.health.passive.small_outage import SmallOutageClients, serves_many
from gslb.health.passive.spillover_trial import (
    SETTLE_S,
    TRIAL_NETWORKS,
    TRIAL_SHARE_MAX,
    WIDEN_S,
    Trying,
    networks_needed,
)
from gslb.health.passive.stay import Stay, StayReason, fails_late, needs_reason
from gslb.model.traffic_weights import SpilloverCause

LAST_NETWORKS_MIN = 2  # NETWORKS_MIN falls to this as the pool runs out of clients
START_S = 3.0  # the wait before a trial, in which other regions can report the same fault
FAILING_GAP_S = 10.0  # a pool is still failing if its outage pauses for no longer than this

# The error rate measures a pool's excess load: at 30 % errors, the weight is cut by 30 %. The rate
# of slow responses is no such measure: all responses are slow while a queue is full, and while it
# empties. A cut by that rate would overload the next region, so cuts for slowness begin at CUT_MIN,
# and grow only slowly. The same applies if the destination is slow itself.
STEP_S = 2.0  # between two cuts, so that each sees the effect of the last
SILENT_S = 10.0  # between two cuts in a total outage, if no request shows that effect
CUT_MIN = 0.1
CUT_GROWTH = 1.3
CUTS_MAX = 6  # cuts stop growing after this many, at about 0.5
CUT_MAX = 0.75
RISE_PER_S = 0.01
FAST_RISE_PER_S = 0.1
RETURN_S = 15.0  # a weight that has risen for this long is shown as returning
RELAXED_LOAD = 0.95  # of the capacity; the weight rises only below this

# A destination gets fewer clients if its score is this much above the best region's score.
MUCH_WORSE = 0.25
# A destination also gets fewer clients if its score is this high, and not much better than the local score.
# Both regions are overloaded then, and more requests would only harm the destination's own clients.
OVERLOADED_SCORE = 0.5
DESTINATION_CUT_MIN = 0.2
DESTINATION_S = 30.0  # how long the results of forwarded requests say something about a region

# Without forwarding, nothing shows whether the clients fare better elsewhere. Slow responses may be
# long polls, and some failures may come from a broken URL. So DNS alone needs this error rate.
FAILED_MIN_FOR_DNS = 0.3

_NO_ROOM = Score(bad=1.0, failed=1.0)  # in a full region, each further request is one too many
_RECOVERED = "it is no longer worse than the other regions"
_NOT_FORWARDED = "no request could be forwarded"
_NO_BETTER = "the forwarded requests were no more successful"


class Phase(Enum):
    """The phases in the diagram above."""

    KEEPING = auto()
    TRYING = auto()
    MOVING = auto()


@dataclass(slots=True)
class Keeping:
    """The pool serves all its clients."""

    worse_since: float = math.inf  # since when the pool has been worse than another region


@dataclass(slots=True)
class Moving:
    """The weight follows the fault or the load.

    Attributes:
        began_at: When the move or its trial began.
        capped_at: When the weight last couldn't rise.
        before: The score of the fault in the trial, if there was one.
        has_relapsed: Whether the weight was cut soon after a fast return.
        cuts: How many cuts there have been in a row.
        returns_fast: Whether a fast return has begun since the last cut.
    """

    began_at: float
    capped_at: float
    before: Score = field(default_factory=Score)
    has_relapsed: bool = False
    cuts: int = 0
    returns_fast: bool = False

    def should_return_fast(self, evidence: PoolEvidence, now: float) -> bool:
        """Whether the moved clients fail where they are, and would no longer fail here."""
        if self.has_relapsed or not self.before.bad:
            return False
        votes = (one.votes(now, self.began_at, PRECISE_VOTES) for one in evidence.moved.values())
        there = Score.of(chain.from_iterable(votes)).failures
        # This takes the same evidence as the start of a trial, so it is as hard to forge.
        fails_there = is_worse_than_expected(
            there, Score(), START_SIGMAS, evidence.agreeing_networks_min
        )
        # The more clients have returned, the fewer fail there. So a fast return that has begun
        # continues without that evidence.
        is_urgent = fails_there or self.returns_fast
        return is_urgent and has_recovered(self.before, evidence, there)


class SpilloverController:
    """Controls the weight of one service and pool at one node. Call `update` once a second.

    Attributes:
        score: The recent score of the requests that are served here.
        reported_score: The score that is reported to other regions.
        weight: The fraction of the client networks that are served here.
        cause: Why the weight is below 1.
        reason: Why the weight was last cut, or why all clients are kept again.
        is_outage: Whether the fault has been an outage at some time since clients began to leave.
        is_failing: Whether it has an outage of at least `min_networks` networks, even one that
            hasn't lasted for `outage.for` yet, or clients are still away because of one. This moves
            nobody: it keeps operators from sending more clients here.
        is_brief: It is failing, but that hasn't lasted for `outage.for`. A deployment may be the cause.
        trial_size: About how many client networks the last trial set out to forward.
        only_networks: Unless empty, only these networks are forwarded. They are the networks of a
            trial that needs no more, or the networks that fail in a small outage.
        cannot_forward: No request of the last trial has reached another region, for example because
            its route needs the client's certificate. Only DNS is left, until the outage is over.
    """

    def __init__(self) -> None:
        self.score = Score()
        self.reported_score = Score()
        self.weight = 1.0
        self.cause = SpilloverCause.ERRORS
        self.reason = ""
        self.is_outage = False
        self.is_failing = False
        self.is_brief = False
        self.trial_size = 0
        self.only_networks: frozenset[int] = frozenset()
        self.cannot_forward = False
        self._state: Keeping | Trying | Moving = Keeping()
        self._outage = OutageDetector()
        self._small: SmallOutageClients | None = None  # only in a small outage
        self._others: dict[str, OtherRegion] = {}
        self._dns = DnsWeight()
        self._updated_at = math.inf
        self._has_room_at = math.inf  # when the load was last within the capacity
        self._failing_at = -math.inf
        # These times outlast a move: DNS may still lag behind the last cut, and a relapse comes later.
        self._cut_at = -math.inf
        self._rose_fast_at = -math.inf

    @property
    def phase(self) -> Phase:
        match self._state:
            case Keeping():
                return Phase.KEEPING
            case Trying():
                return Phase.TRYING
            case Moving():
                return Phase.MOVING

    @property
    def returns_fast(self) -> bool:
        return isinstance(self._state, Moving) and self._state.returns_fast

    @property
    def dns_weight(self) -> float:
        """The fraction of the client networks that DNS should send here."""
        return self._dns.weight

    @property
    def destinations(self) -> dict[str, float]:
        """By region, the fraction of the networks beyond `weight` that it may get."""
        if self.phase is Phase.KEEPING:
            return {}
        return {name: other.weight for name, other in self._others.items() if other.weight}

    def rest(self, here: SampleWindow, load: float, now: float) -> bool:
        """Return whether the pool is healthy and keeps all clients. If so, skip `update`.

        That is true of nearly all pools, and saves the caller from collecting their PoolEvidence.
        """
        if self.phase is not Phase.KEEPING or load > 1.0 or here.score(now).bad:
            return False
        self._updated_at = now
        self._state = Keeping()
        self._has_room_at = now
        self._outage = OutageDetector()
        self.cannot_forward = False
        self.is_failing = self.is_brief = False
        self._failing_at = -math.inf
        return True

    def update(self, evidence: PoolEvidence, now: float) -> Stay | None:
        """Take the next step in the diagram, and adjust the weights.

        Returns:
            Why clients whose requests fail stay here; None if they are moved, or few requests fail.
        """
        elapsed_s = min(STEP_S, max(0.0, now - self._updated_at))
        self._updated_at = now
        if self._must_ignore_refusals(evidence, now):
            evidence = replace(evidence, here=evidence.here.without_refusals())
        self.score = evidence.here.score(now)
        precise = evidence.here.score(now, enough=PRECISE_VOTES) if self.score.bad else self.score
        self.reported_score = widespread_part(self.score, precise, NETWORKS_MIN)
        self._others = {name: self._others.get(name) or OtherRegion() for name in evidence.others}

        finding = self._detect_outage(evidence, elapsed_s, now)
        if self._small is None:
            counted = evidence
            self._step(evidence, precise, elapsed_s, now)
        else:
            counted = self._small.update(evidence, now)
            self.score = counted.here.score(now)
            self.reported_score = Score()
            self._step(counted, self.score, elapsed_s, now)
            self.only_networks = self._small.forwarded
            self.trial_size = len(self.only_networks)
        self._update_failing(finding, evidence, now)
        return self._find_stay(counted, finding, now) if needs_reason(evidence.here, now) else None

    def _update_failing(self, finding: OutageFinding, evidence: PoolEvidence, now: float) -> None:
        rule = evidence.rule
        # The few requests that stay during a move are too few for an outage.
        is_fault = self.cause in {SpilloverCause.ERRORS, SpilloverCause.SLOW}
        has_lasted = isinstance(finding, LargeOutage) or (
            isinstance(finding, SmallOutage) and len(finding.clients) >= rule.min_networks
        )
        was_brief = self.is_brief or not self.is_failing
        if (
            has_lasted
            or (self.is_failing and self.phase is not Phase.KEEPING and is_fault)
            or self._outage.lacks_only_time(evidence.here, rule, now)
        ):
            self._failing_at = now
        # At a moderate error rate, single seconds look fine by chance.
        self.is_failing = now - self._failing_at <= FAILING_GAP_S
        self.is_brief = self.is_failing and was_brief and not has_lasted

    def _must_ignore_refusals(self, evidence: PoolEvidence, now: float) -> bool:
        """Whether clients have left because of a fault, and the last ones here still fail.

        A broken application may still redirect moved users to its login page. Their votes would
        outnumber those of the last networks that fail here. But a repaired application redirects
        them, too. So once the failures have ended, the redirects count again, which starts a slow
        return.
        """
        if self.phase is not Phase.MOVING or self.cause is SpilloverCause.CAPACITY:
            return False
        return has_failing_clients(evidence, now, now - PAUSE_MIN_S)

    def _detect_outage(self, evidence: PoolEvidence, elapsed_s: float, now: float) -> OutageFinding:
        """Set `is_outage` and `_small`."""
        # Only forwarding can move selected networks.
        history = OutcomeHistory() if evidence.is_dns_only else evidence.history
        finding = self._outage.update(evidence.here, evidence.rule, history, elapsed_s, now)
        if evidence.is_dns_only and isinstance(finding, SmallOutage):
            finding = LargeOutage()  # the service has lowered `min_networks`
        is_large = isinstance(finding, LargeOutage)
        small = finding if isinstance(finding, SmallOutage) else None
        if not isinstance(self._state, Keeping):
            if self._small is not None:
                self._review_small_outage(evidence, self._state.began_at, now, has_spread=is_large)
            elif small is not None and not self.is_outage:
                # A move for capacity or slowness would ignore the failures of so few networks.
                self._keep_all("all its clients fail, so a trial begins")

        if self.phase is Phase.KEEPING:
            self.is_outage = is_large or small is not None
            self._small = SmallOutageClients(small) if small else None
            if self.is_outage:
                self._forget_trials_of_others(small.clients if small else None)
        elif is_large and not self.is_outage:
            self.is_outage = True
            if isinstance(self._state, Trying) and not evidence.moved:
                # Clients with a `geo`, `cidr` or `asn` rule may leave only in an outage. None has
                # been forwarded so far, so the trial really begins now.
                self._state.began_at = now
        return finding

    def _review_small_outage(
        self, evidence: PoolEvidence, since: float, now: float, *, has_spread: bool
    ) -> None:
        """End the special treatment of a few clients once the pool has many."""
        if serves_many(evidence, since, now):
            self._keep_all("it serves its other clients")
        elif evidence.is_dns_only:  # after a reload
            self._keep_all(_NOT_FORWARDED)
        elif has_spread and len(evidence.history.clients(now)) >= large_from(evidence.rule):
            if self.phase is Phase.TRYING:
                self._keep_all("more clients fail, so the trial begins again")
            self._small = None

    def _forget_trials_of_others(self, clients: frozenset[int] | None) -> None:
        """Forget the failed trials of other networks, so that a stranger can't delay real clients."""
        for name, other in self._others.items():
            if other.tried_by and (clients is None or clients.isdisjoint(other.tried_by)):
                self._others[name] = OtherRegion()

    def _step(self, evidence: PoolEvidence, precise: Score, elapsed_s: float, now: float) -> None:
        if evidence.load <= 1.0 or self._has_room_at > now:
            self._has_room_at = now

        if not evidence.others:
            self._keep_all("no other region is available for spillover")
        elif self.phase is not Phase.MOVING and has_passed(START_S, self._has_room_at, now):
            self._cut_at = -math.inf
            self._begin_move(began_at=now, capped_at=now)
            self._set_destinations(evidence.others)
        elif isinstance(self._state, Keeping):
            self._watch(self._state, evidence, precise, now)
        elif isinstance(self._state, Trying):
            self._judge_trial(self._state, evidence, now)

        previous_weight = self.weight
        state = self._state
        self.only_networks = state.only_networks if isinstance(state, Trying) else frozenset()
        if isinstance(state, Moving):
            self._adjust_destinations(evidence, elapsed_s, now)
            self._adjust_weight(state, evidence, elapsed_s, now)
        self._update_dns_weight(evidence, now, is_rising=self.weight > previous_weight)

    def _begin_move(self, *, began_at: float, capped_at: float) -> None:
        move = Moving(began_at, capped_at)
        if isinstance(self._state, Trying):
            move.before = self._state.before
            move.has_relapsed = self._is_relapse(self._state.decided_at)
        self._state = move

    def _is_relapse(self, cut_at: float) -> bool:
        return cut_at - self._rose_fast_at < RELAPSE_S

    def _set_destinations(self, destinations: Collection[str]) -> None:
        for name, other in self._others.items():
            other.weight = float(name in destinations)
            if name in destinations:
                other.tried_by = self._small.clients if self._small else None

    def _keep_all(self, reason: str) -> None:
        self.reason = reason
        self._state = Keeping()
        self.weight = 1.0

    # Comparing

    def _expected(
        self, evidence: PoolEvidence, now: float, votes: int = RECENT_VOTES
    ) -> dict[str, Score]:
        """Return the score that our clients can expect in each other region.

        It is the worst of three scores: what the region reports, a trial that has failed
        there, and the last `votes` of the clients that were moved there.
        """
        expected = {}
        for name, other in self._others.items():
            scores = [_NO_ROOM if name in evidence.full else evidence.others[name]]
            if isinstance(self._state, Moving) and name in evidence.moved:
                since = max(self._state.began_at, now - DESTINATION_S)
                moved = evidence.moved[name].score(now, since, votes)
                scores.append(widespread_part(moved, moved, evidence.agreeing_networks_min))
            if now < other.paused_until:
                scores.append(other.known)
            expected[name] = worst(*scores)
        return expected

    def _find_worse(
        self, evidence: PoolEvidence, sigmas: float, now: float, since: float = -math.inf
    ) -> Score | None:
        """Return our score after `since`, if it may move clients and is clearly worse than elsewhere.

        Two scores are tested. The recent one shows a large difference within seconds. The precise one
        has more votes, and can tell a small difference from chance.
        """
        if evidence.needs_outage and not self.is_outage:
            return None
        recent = evidence.against_us(evidence.here.score(now, since))
        if recent.bad < MARGIN or (evidence.is_dns_only and recent.failed < FAILED_MIN_FOR_DNS):
            return None
        expected = self._expected(evidence, now, PRECISE_VOTES)
        best = max(expected.values(), key=partial(gain_of, recent))
        if gain_of(recent, best) < MARGIN:
            return None

        precise = evidence.against_us(evidence.here.score(now, since, PRECISE_VOTES))
        for score in (recent, precise):
            networks_min = self._bad_networks_min(evidence, score, now)
            if is_worse_than_expected(score, best, sigmas, networks_min):
                return None if is_over(score, evidence) else score
        return None

    def _bad_networks_min(self, evidence: PoolEvidence, score: Score, now: float) -> float:
        """Return how many networks must have bad requests for a score of this pool to count."""
        if not isinstance(self._state, Moving):
            return evidence.agreeing_networks_min if self.is_outage else evidence.rule.min_networks
        # Late in a move, only a few networks are left here. Bad requests in half of them are enough, or the
        # last networks could never leave. A single network is enough if nearly all requests fail.
        if self.is_outage and score.bad_networks < LAST_NETWORKS_MIN:
            since_start = evidence.here.score(now, self._state.began_at, PRECISE_VOTES)
            if since_start.failed >= TOTAL_ERROR_RATE:
                return 1
        return min(evidence.agreeing_networks_min, max(LAST_NETWORKS_MIN, score.networks / 2))

    # Reasons

    def _explain(self, score: Score) -> None:
        """Set `cause` and `reason`. The reason names no region, because each client may get another."""
        if score.is_mostly_failures:
            self.cause = SpilloverCause.ERRORS
            self.reason = "more requests fail at its servers than elsewhere"
        else:
            self.cause = SpilloverCause.SLOW
            self.reason = "more requests are slow at its servers than elsewhere"

    def _find_stay(self, evidence: PoolEvidence, finding: OutageFinding, now: float) -> Stay | None:
        """Return the obstacle to a move. Obstacles that an operator would also meet come first."""
        if not evidence.others:
            return Stay(StayReason.NO_REGION)
        if self.phase is Phase.TRYING:
            return Stay(StayReason.TRIAL_RUNNING)
        elsewhere = self._find_obstacle_elsewhere(evidence, now)
        is_leaving = self.phase is Phase.MOVING and self.cause is not SpilloverCause.CAPACITY
        if elsewhere is not None or is_leaving:
            return elsewhere
        if fails_late(evidence.here, now):
            return Stay(StayReason.LATE_FAILURES)
        if evidence.needs_outage and isinstance(finding, StayReason):
            return Stay(finding)
        lacks_means = evidence.is_dns_only and self.score.failed < FAILED_MIN_FOR_DNS
        return Stay(StayReason.DNS_ONLY if lacks_means else StayReason.UNCLEAR)

    def _find_obstacle_elsewhere(self, evidence: PoolEvidence, now: float) -> Stay | None:
        """Return what speaks against the best other region, if anything does."""
        expected = self._expected(evidence, now)
        name = min(expected, key=lambda name: (expected[name].failed, name in evidence.full))
        there = expected[name].failures
        # Use a precise score. With the recent score, the displayed reason would change every second.
        here = evidence.here.score(now, now - SETTLE_S, PRECISE_VOTES).failures
        if there.failed < MARGIN or stands_out(here, there):
            return None
        if name in evidence.full:
            return Stay(StayReason.FULL, name)

        other = self._others[name]
        # No trial begins while the region itself reports as many errors, even after a pause.
        reported = evidence.others[name].failures
        if now >= other.paused_until or (reported.failed and not stands_out(here, reported)):
            return Stay(StayReason.NO_BETTER, name, there.failed)
        next_trial_at = other.paused_until if self.phase is Phase.KEEPING else None
        if other.measured is None:
            return Stay(StayReason.NOT_FORWARDED, name, next_trial_at=next_trial_at)
        is_as_bad = 2 * other.measured.failed > here.failed
        reason = StayReason.NO_BETTER if is_as_bad else StayReason.TRIAL_LOST
        return Stay(reason, name, other.measured.failed, next_trial_at)

    # KEEPING

    def _watch(self, keeping: Keeping, evidence: PoolEvidence, precise: Score, now: float) -> None:
        """Begin a trial once the pool has been worse than elsewhere for START_S."""
        if not self.is_outage and self.score.failed < FAILED_MIN_FOR_DNS:
            self.cannot_forward = False
        expected = self._expected(evidence, now)
        score = evidence.against_us(self.score)
        if not any(stands_out(score, other) for other in expected.values()):
            keeping.worse_since = math.inf
            return

        # The fault has begun in the second before the update that notices it.
        keeping.worse_since = min(keeping.worse_since, now - 1.0)
        if not has_passed(START_S, keeping.worse_since, now):
            return
        worse = self._find_worse(evidence, START_SIGMAS, now)
        if worse is None:
            return

        self._explain(worse)
        better = [name for name, other in expected.items() if gain_of(worse, other) >= MARGIN]
        self._set_destinations(better)
        if evidence.is_dns_only:
            self._begin_move(began_at=now, capped_at=now)
        else:
            self._state = Trying(keeping.worse_since, worse, decided_at=now, began_at=now)
            networks = precise.networks * evidence.here.networks_per_vote
            self.weight = 1.0 - min(TRIAL_SHARE_MAX, networks_needed(worse) / networks)
            self._cut_at = now
            if networks < TRIED_NETWORKS_MIN:
                self.weight = 0.0  # half of the hash space may contain none of so few networks
            self.trial_size = round((1.0 - self.weight) * networks)

    # TRYING

    def _judge_trial(self, trial: Trying, evidence: PoolEvidence, now: float) -> None:
        """Compare the results of the forwarded requests with those here."""
        if is_over(trial.before, evidence):
            self._keep_all(_RECOVERED)
            return

        trial.measure_fault(evidence, now)
        reached = trial.reached(evidence)
        if (
            trial.is_overdue(now)
            and not (reached or evidence.full)
            and self.is_outage
            and self._small is None
            and self.score.failed >= FAILED_MIN_FOR_DNS
        ):
            self.cannot_forward = True
            self._keep_all(_NOT_FORWARDED)
            return

        votes = trial.votes(evidence, now, is_outage=self.is_outage)
        has_winner = False
        for name in self.destinations:
            other = self._others[name]
            moved = Score.of(votes.get(name, ()))
            has_winner |= trial.judge(evidence, other, moved, now, was_reached=name in reached)

        if has_winner:
            self._begin_move(began_at=trial.began_at, capped_at=trial.decided_at)
        elif trial.must_end(now) or not self.destinations:
            # A full region is tried again as soon as it has room.
            for name in self.destinations.keys() - evidence.full:
                measured = Score.of(votes[name]) if name in reached else None
                self._others[name].pause(trial.before, measured, now)
            self._keep_all(_NO_BETTER if reached else _NOT_FORWARDED)
        else:
            networks = {vote.network for name in self.destinations for vote in votes.get(name, ())}
            self._widen_trial(trial, evidence, len(networks), now)
            trial.limit_networks(networks, now)

    def _widen_trial(
        self, trial: Trying, evidence: PoolEvidence, networks: int, now: float
    ) -> None:
        """Let more networks join a trial that has too few."""
        # A trial takes a share of the hash space, and the cluster's key decides which networks are in that
        # share. With five networks, the share may be empty, or its networks may be fenced or gone. An
        # outage can't wait for new clients, so the share doubles until it has enough networks.
        has_room = bool(self.destinations.keys() - evidence.full)
        is_short = networks < evidence.tried_networks_min
        is_due = has_passed(WIDEN_S, max(trial.began_at, self._cut_at), now)
        # With `spillover: always`, an early trial may have left too few networks here for an outage.
        is_urgent = self.is_outage or self.score.failed >= TOTAL_ERROR_RATE
        if is_urgent and has_room and is_short and is_due:
            self.weight = max(0.0, 1.0 - 2 * (1.0 - self.weight))
            self._cut_at = now

    # MOVING

    def _adjust_weight(
        self, move: Moving, evidence: PoolEvidence, elapsed_s: float, now: float
    ) -> None:
        """Cut the weight, raise it, or keep it. The first rule that applies decides."""
        may_cut = has_passed(STEP_S + evidence.move_delay_s, self._cut_at, now)
        may_rise = evidence.load < RELAXED_LOAD
        is_fault = self.cause is not SpilloverCause.CAPACITY
        if evidence.load > 1.0:
            if may_cut:
                self._cut_for_capacity(move, evidence.load, now)
        elif may_cut and (fault := self._find_lasting_fault(evidence, now)):
            self._cut_for_fault(move, fault, self._expected(evidence, now), now)
        elif may_rise and is_fault and move.should_return_fast(evidence, now):
            self._rise_fast(move, elapsed_s, now)
        elif may_rise and self._seems_well(move, evidence, now):
            self._rise_slowly(move, elapsed_s, now)
        else:
            move.capped_at = now

    def _seems_well(self, move: Moving, evidence: PoolEvidence, now: float) -> bool:
        """Whether clients may return slowly.

        A broken application may still redirect a moved user to its login page, which looks like a
        success. Only the return of a network reveals the fault. That does little harm among a
        hundred networks, but one of a few networks may have all the users. So with few networks, a
        return is tried at most once in PAUSE_MIN_S.
        """
        if self.is_outage and 0 < move.before.networks < TRIAL_NETWORKS:
            since = now - PAUSE_MIN_S
            if evidence.here.score(now, since, PRECISE_VOTES).failed >= evidence.rule.error_rate:
                return False
        return self._find_worse(evidence, CUT_SIGMAS, now) is None

    def _find_lasting_fault(self, evidence: PoolEvidence, now: float) -> Score | None:
        # Only results from after the last cut has taken effect may lead to another cut.
        since = self._cut_at + evidence.move_delay_s
        # But in a total outage, cut again after SILENT_S without requests: the remaining networks
        # would fail at their next request.
        is_total = self.is_outage and self.score.failed >= TOTAL_ERROR_RATE
        is_silent = (
            has_passed(SILENT_S, since, now) and not evidence.here.score(now, since).requests
        )
        if is_total and is_silent:
            since = -math.inf
        worse = self._find_worse(evidence, CUT_SIGMAS, now, since)
        return None if worse is None or is_fading(worse, evidence) else worse

    def _cut_for_capacity(self, move: Moving, load: float, now: float) -> None:
        self.cause = SpilloverCause.CAPACITY
        self.reason = f"the region was at {load:.0%} of its capacity"
        self.is_outage = False
        self._cut(move, 1.0 - 1.0 / load, now)

    def _cut_for_fault(
        self, move: Moving, fault: Score, expected: Mapping[str, Score], now: float
    ) -> None:
        self._explain(fault)
        best = min(score.bad for score in expected.values())
        gain = max(gain_of(fault, other) for other in expected.values())
        growing = min(gain, CUT_MIN * CUT_GROWTH**move.cuts)
        self._cut(move, max(CUT_MIN, growing, fault.failed - best), now)
        move.cuts = min(CUTS_MAX, move.cuts + 1)

    def _cut(self, move: Moving, cut: float, now: float) -> None:
        self.weight *= 1.0 - min(CUT_MAX, cut)
        self._cut_at = move.capped_at = now
        move.returns_fast = False
        move.has_relapsed |= self._is_relapse(now)

    def _rise_fast(self, move: Moving, elapsed_s: float, now: float) -> None:
        move.returns_fast = True
        self._rose_fast_at = now
        self.cause = SpilloverCause.RETURNING
        self.reason = "it has recovered, and forwarded requests had failed"
        self._rise(move, FAST_RISE_PER_S * elapsed_s)

    def _rise_slowly(self, move: Moving, elapsed_s: float, now: float) -> None:
        if self.cause is not SpilloverCause.CAPACITY and has_passed(RETURN_S, move.capped_at, now):
            self.cause = SpilloverCause.RETURNING
            self.reason = _RECOVERED
        self._rise(move, RISE_PER_S * elapsed_s)

    def _rise(self, move: Moving, rise: float) -> None:
        move.cuts = 0
        self.weight += rise
        if self.weight >= 1.0:
            self._keep_all(_RECOVERED)

    def _adjust_destinations(self, evidence: PoolEvidence, elapsed_s: float, now: float) -> None:
        """Send fewer clients to a region that does badly, and more again when it does well.

        A destination does badly if its score reaches `limit`, or if our clients fail there more
        often than here. With a score of 0.6 here and 0.1 in the best region, the limit is 0.35.
        """
        expected = self._expected(evidence, now)
        best = min(self.score.bad, *(score.bad for score in expected.values()))
        limit = min(best + MUCH_WORSE, max(OVERLOADED_SCORE, self.score.bad - MUCH_WORSE))
        places = (self.score, *expected.values())
        # Raising the weight of a destination forwards clients that it had no room for so far. That
        # is pointless once this pool has recovered.
        is_well = evidence.against_us(self.score).bad < MARGIN
        rise = 0.0 if is_well and self.cause is SpilloverCause.RETURNING else RISE_PER_S * elapsed_s
        for name, other in self._others.items():
            there = expected[name]
            window = evidence.moved.get(name, SampleWindow())
            moved = window.score(now, max(other.cut_at, now - DESTINATION_S), PRECISE_VOTES)
            adds_failures = moved.failed_networks >= evidence.agreeing_networks_min and fails_more(
                moved, evidence.here.score(now, enough=PRECISE_VOTES)
            )
            # However slow a destination is, it keeps the clients whose requests would fail everywhere else.
            is_only_way_out = there.failed < MARGIN and all(
                place is there or place.failed >= MARGIN for place in places
            )
            if is_only_way_out or (there.bad < limit and not adds_failures):
                other.weight = min(1.0, other.weight + rise)
            elif has_passed(STEP_S, other.cut_at, now):
                recent = window.score(now, max(other.cut_at, now - DESTINATION_S))
                is_full = name in evidence.full
                if is_full or adds_failures or recent.bad_networks >= evidence.tried_networks_min:
                    cut = max(DESTINATION_CUT_MIN, recent.failed - best)
                    other.weight *= 1.0 - min(CUT_MAX, cut)
                    other.cut_at = now
                if adds_failures and now >= other.paused_until:
                    other.pause(moved.failures, moved, now)

    # DNS

    def _update_dns_weight(self, evidence: PoolEvidence, now: float, *, is_rising: bool) -> None:
        if evidence.is_dns_only:
            self.weight = max(self.weight, DNS_ONLY_STEP)
            self._dns.follow_at_once(self.weight)
        elif self.phase is Phase.MOVING and self._small is None:
            room = max(self.destinations.values(), default=0.0)
            self._dns.follow(self.weight, room, now, is_rising=is_rising)
        else:
            self._dns = DnsWeight()
