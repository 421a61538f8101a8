"""Decides what share of its clients a pool keeps, and where the others go.

docs/concepts/outcomes.md has the design. The controller has three phases:

    KEEPING ── clearly worse than another region ──► TRYING ── they fare better there ──► MOVING
       ▲                                               │                                    │
       └────────────── they fare no better ────────────┘                                    │
       └────────────────────────────── the share has risen to 1 ────────────────────────────┘

A load above the region's `capacity` leads to MOVING without a trial. So do failures in a region that
can't forward.

While it moves clients, the share falls by a factor and rises by a constant, as TCP's congestion
window does (Chiu, Jain: Analysis of the increase and decrease algorithms for congestion avoidance,
1989). Under overload, it thereby stays just below what the pool can serve, which nobody has to know.
"""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Collection, Mapping
from dataclasses import dataclass, field
from enum import Enum, auto

from gslb.health.outcomes import PRECISE_VOTES, RECENT_VOTES, OutcomeWindow, Score
from gslb.model.shares import ShareCause

# What "clearly worse" means: by MARGIN, with bad outcomes from NETWORKS_MIN networks, and by a
# number of standard errors. That is highest at the start, which is tested every second for every
# pool. If the bad outcomes are confined to some networks, as those of an attacker are, the spread
# of the votes is so large that it takes about a dozen of them.
MARGIN = 0.05
NETWORKS_MIN = 5
START_ERRORS = 3.5
TRIAL_ERRORS = 2.5
CUT_ERRORS = 2.0
HOLD_ERRORS = 1.0  # keeps the share from rising
START_S = 3.0  # other regions report a common fault within this time
AVERAGE_S = 5.0  # a good second in another region starts nothing: its average counts, too

TRIAL_NETWORKS = 12  # a trial is for about this many of the recent networks
TRIAL_SHARE_MIN = 0.1
TRIAL_SHARE_MAX = 0.5
TRIED_NETWORKS_MIN = 3  # fewer say nothing about another region
AS_BAD = 0.75  # a trial ends early if the score there is this part of ours
TRIAL_S = 30.0  # a difference that takes longer to show isn't worth a move
PAUSE_MIN_S = 60.0  # before a region is tried again; it doubles each time
PAUSE_MAX_S = 600.0

# Failures tell how much too much a pool gets, so a cut is as large as their share. Slow responses
# don't: they are all slow while a queue is full, and remain so while it empties. Cutting by their
# share would overload the next region, so such cuts begin at CUT_MIN, and grow only slowly.
STEP_S = 2.0  # between two cuts, so that each sees the effect of the last
CUT_MIN = 0.1
CUT_GROWTH = 1.3
CUTS_MAX = 6  # they stop growing after so many, at about a half
CUT_MAX = 0.75
RISE_PER_S = 0.01
RECOVERED_VOTES = 10  # so many good ones in a row end a fault: few requests stay during it
RETURN_S = 15.0  # a share that has risen for this long is shown as returning
FAST_RISE_PER_S = 0.05  # while the pool does well, and all other regions badly
RELAXED_LOAD = 0.95  # of the capacity; the share rises only below this

# A destination gets fewer clients if its score is this much above that of the best place for them.
MUCH_WORSE = 0.25
# The same if it is this high, and not much better than ours. Both are overloaded then, and more
# requests would only fail the destination's own clients, too.
SATURATED = 0.5
DESTINATION_CUT_MIN = 0.2
DESTINATION_S = 30.0  # how long the outcomes of forwarded requests say something about a region

# Without forwarding, nothing shows whether the clients fare better elsewhere. Slow responses may
# then be long polling, and some failures a broken URL.
FAILED_MIN_FOR_DNS = 0.3

# DNS follows the highest share of this time, plus DNS_RESERVE, in steps of DNS_STEP. Forwarding
# then does the fine control. Putting the share itself into DNS oscillates, because answers are
# cached, and a resolver that sends no client subnet moves with all its clients.
DNS_LAG_S = 60.0
DNS_RESERVE = 0.2
DNS_STEP = 0.25
DNS_ONLY_STEP = 0.1  # also the lowest share, which stays as evidence

_RECOVERED = "it does as well as the other regions"


class Phase(Enum):
    """The phases in the diagram above."""

    KEEPING = auto()
    TRYING = auto()
    MOVING = auto()


@dataclass(frozen=True, slots=True)
class PoolEvidence:
    """What a node knows about the clients of one service and pool.

    Attributes:
        here: The outcomes of those that it serves itself.
        moved: The outcomes of those that the controller has moved, by region.
        others: The regions that may take them, each with the score that it reports for its own.
        load: The region's load as a share of its `capacity`; 0 without one.
        dns_ttl_s: 0 if the node can forward them. Otherwise, how long DNS takes to move them.
        share_min: The lowest share that the operator allows. With 1, the controller does nothing.
    """

    here: OutcomeWindow
    moved: Mapping[str, OutcomeWindow] = field(default_factory=dict)
    others: Mapping[str, float] = field(default_factory=dict)
    load: float = 0.0
    dns_ttl_s: float = 0.0
    share_min: float = 0.0


@dataclass(slots=True)
class _OtherRegion:
    """What a controller remembers about a region that may take its clients.

    Attributes:
        average: The moving average of the scores that it has reported.
        share: The share of the client networks that it may get from here.
        trial_score: Our own score at the last trial in which clients fared no better there.
        paused_until: Until then, it is expected to be as bad as that.
    """

    average: float
    share: float = 1.0
    cut_at: float = -math.inf
    trial_score: float = 0.0
    pause_s: float = 0.0
    paused_until: float = -math.inf

    def fail_trial(self, own_score: float, now: float) -> None:
        is_repeated = now < self.paused_until + PAUSE_MAX_S
        self.pause_s = min(PAUSE_MAX_S, 2 * self.pause_s) if is_repeated else PAUSE_MIN_S
        self.paused_until = now + self.pause_s
        self.trial_score = own_score
        self.share = 0.0


class ShareController:
    """Controls the share of one service and pool at one node. Call `update` once a second.

    Attributes:
        score: That of the clients that are served here.
        reported_score: What other regions are told about it.
        share: The share of the client networks that are served here.
        dns_share: The share that DNS should send here.
        cause: Why the share is below 1.
        reason: The evidence for the last cut, or why all clients are kept again.
        cannot_forward: No request of the last trial has reached another region, for example because
            its route needs the client's certificate. Only DNS is left, until all is well again.
    """

    def __init__(self) -> None:
        self.phase = Phase.KEEPING
        self.score = Score()
        self.reported_score = 0.0
        self.share = 1.0
        self.dns_share = 1.0
        self.cause = ShareCause.ERRORS
        self.reason = ""
        self.cannot_forward = False
        self._others: dict[str, _OtherRegion] = {}
        self._updated_at = math.inf
        self._worse_since = math.inf
        self._has_room_at = math.inf  # when the load was last within the capacity
        self._began_at = -math.inf  # when the last trial or move began
        self._before = Score()  # what a trial is compared with
        self._cuts = 0  # in a row
        self._cut_at = -math.inf
        self._held_at = -math.inf  # when the share last couldn't rise
        self._recent_shares: deque[tuple[float, float]] = deque()

    @property
    def destinations(self) -> dict[str, float]:
        """By region, the share of the networks beyond `share` that it may get."""
        if self.phase is Phase.KEEPING:
            return {}
        return {name: other.share for name, other in self._others.items() if other.share}

    def rest(self, here: OutcomeWindow, load: float, now: float) -> bool:
        """Return whether all is well. This then replaces `update`, and needs less evidence."""
        if self.phase is not Phase.KEEPING or load > 1.0 or here.score(now).bad:
            return False
        self._worse_since = math.inf
        self._has_room_at = now
        self.cannot_forward = False
        return True

    def update(self, evidence: PoolEvidence, now: float) -> None:
        elapsed_s = min(STEP_S, max(0.0, now - self._updated_at))
        self._updated_at = now
        self.score = evidence.here.score(now)
        # Otherwise a single client of a quiet region could keep others from sending theirs there.
        precise = evidence.here.score(now, enough=PRECISE_VOTES) if self.score.bad else self.score
        self.reported_score = self.score.bad if precise.bad_networks >= NETWORKS_MIN else 0.0
        self._others = {
            name: self._others.get(name) or _OtherRegion(reported)
            for name, reported in evidence.others.items()
        }
        for name, other in self._others.items():
            other.average += (evidence.others[name] - other.average) * elapsed_s / AVERAGE_S

        if evidence.load <= 1.0 or self._has_room_at > now:
            self._has_room_at = now

        if not evidence.others or evidence.share_min >= 1.0:
            self._keep_all("no other region may take them")
        elif self.phase is not Phase.MOVING and _has_passed(START_S, self._has_room_at, now):
            self._cut_at = -math.inf
            self._begin(Phase.MOVING, evidence.others, now)
        elif self.phase is Phase.KEEPING:
            self._watch(evidence, precise, now)
        elif self.phase is Phase.TRYING:
            self._judge_trial(evidence, now)

        previous_share = self.share
        if self.phase is Phase.MOVING:
            self._adjust_destinations(evidence, elapsed_s, now)
            self._adjust_share(evidence, elapsed_s, now)
        self.share = max(self.share, evidence.share_min)
        self._update_dns_share(evidence, now, is_rising=self.share > previous_share)

    def _begin(self, phase: Phase, destinations: Collection[str], now: float) -> None:
        self.phase = phase
        self._began_at = now
        self._held_at = now
        for name, other in self._others.items():
            other.share = float(name in destinations)

    def _keep_all(self, reason: str) -> None:
        self.reason = reason
        self.phase = Phase.KEEPING
        self.share = 1.0
        self._worse_since = math.inf
        self._cuts = 0

    # Comparing

    def _expected(
        self, evidence: PoolEvidence, now: float, votes: int = RECENT_VOTES
    ) -> dict[str, float]:
        """Return the score that our clients can expect in each other region.

        It is the worst that speaks against the region: what it reports, a trial that has failed
        there, and the last `votes` of the clients that were moved there.
        """
        expected = {}
        for name, other in self._others.items():
            scores = [evidence.others[name]]
            if self.phase is not Phase.MOVING:
                scores.append(other.average)
            elif name in evidence.moved:
                since = max(self._began_at, now - DESTINATION_S)
                moved = evidence.moved[name].score(now, since, votes)
                if moved.bad_networks >= NETWORKS_MIN:
                    scores.append(moved.bad)
            if now < other.paused_until:
                scores.append(other.trial_score)
            expected[name] = max(scores)
        return expected

    def _find_worse(
        self, evidence: PoolEvidence, errors: float, now: float, since: float = -math.inf
    ) -> Score | None:
        """Return our score after `since`, if it is clearly worse than in the best other region.

        The present shows a large difference soon, and a small one needs the votes of a longer time.
        """
        recent = evidence.here.score(now, since)
        if recent.bad < MARGIN or (evidence.dns_ttl_s and recent.failed < FAILED_MIN_FOR_DNS):
            return None
        expected = self._expected(evidence, now, PRECISE_VOTES)
        best = min(max(bad, self._others[name].average) for name, bad in expected.items())
        if recent.bad - best < MARGIN:
            return None

        for score in (recent, evidence.here.score(now, since, PRECISE_VOTES)):
            # Another region's score is as uncertain as ours, unless it has no bad outcomes.
            other = Score(best, networks=score.networks if best else PRECISE_VOTES)
            if score.bad_networks >= NETWORKS_MIN and _is_worse(score, other, errors):
                return None if score.is_one_url else score
        return None

    def _explain(self, score: Score, expected: Mapping[str, float]) -> None:
        is_failing = 2 * score.slow < score.bad
        self.cause = ShareCause.ERRORS if is_failing else ShareCause.SLOW
        best = min(expected, key=expected.__getitem__)
        self.reason = (
            f"{score.bad:.0%} of the requests from {score.networks} networks "
            f"{'failed' if is_failing else 'were slow'}, against {expected[best]:.0%} in {best}"
        )

    # KEEPING

    def _watch(self, evidence: PoolEvidence, precise: Score, now: float) -> None:
        """Begin a trial once the pool has been worse than elsewhere for START_S."""
        expected = self._expected(evidence, now)
        best = min(expected.values())
        # While a fault is everywhere, the scores vary by more than MARGIN, and rise at different times.
        if self.score.bad - best < MARGIN + min(best, 1.0 - best) / 2:
            self._worse_since = math.inf
            return

        # The fault has begun in the second before the update that notices it.
        self._worse_since = min(self._worse_since, now - 1.0)
        if not _has_passed(START_S, self._worse_since, now):
            return
        worse = self._find_worse(evidence, START_ERRORS, now)
        if worse is None or precise.is_one_url:
            return

        self._explain(worse, expected)
        better = [name for name, bad in expected.items() if bad <= worse.bad - MARGIN]
        if evidence.dns_ttl_s:
            self._begin(Phase.MOVING, better, now)
        else:
            self._begin(Phase.TRYING, better, now)
            self._before = worse
            tried = min(TRIAL_SHARE_MAX, max(TRIAL_SHARE_MIN, TRIAL_NETWORKS / precise.networks))
            self._cut(tried, now)

    # TRYING

    def _judge_trial(self, evidence: PoolEvidence, now: float) -> None:
        """Compare the outcomes of the forwarded requests with those here."""
        # The score that has started the trial was high partly by chance. Use all evidence instead.
        since_fault = evidence.here.score(now, self._worse_since, PRECISE_VOTES)
        if since_fault.bad_networks >= NETWORKS_MIN:
            self._before = since_fault
        before = self._before
        is_overdue = _has_passed(TRIAL_S, self._began_at, now)

        reached = {
            name for name, one in evidence.moved.items() if one.counts(self._began_at).requests
        }
        if is_overdue and not reached and self.score.failed >= FAILED_MIN_FOR_DNS:
            self.cannot_forward = True
            self._keep_all("no request could be forwarded")
            return

        for name in self.destinations.keys() & evidence.moved.keys():
            moved = evidence.moved[name].score(now, self._began_at, PRECISE_VOTES)
            if moved.networks < TRIED_NETWORKS_MIN:
                continue

            # A few networks can ask for a broken URL. They may delay the move that a fault of most
            # networks needs, but not prevent it.
            is_widespread = moved.bad_networks >= NETWORKS_MIN
            good_networks = moved.networks - moved.bad_networks
            hits_most = 2 * before.bad_networks > before.networks
            if is_overdue and hits_most and not is_widespread and good_networks >= NETWORKS_MIN:
                moved = Score(networks=good_networks)

            is_as_bad = is_widespread and moved.bad > AS_BAD * before.bad
            if _is_worse(before, moved, CUT_ERRORS if is_overdue else TRIAL_ERRORS):
                self.phase = Phase.MOVING
                self._others[name].trial_score = 0.0  # an earlier trial is refuted
            elif is_overdue or (is_as_bad and name in reached):
                self._others[name].fail_trial(before.bad, now)

        # In a quiet pool, a trial waits for requests for as long as the fault lasts.
        has_recovered = is_overdue and self.score.bad < MARGIN
        if self.phase is Phase.TRYING and has_recovered:
            self._keep_all(_RECOVERED)
        elif not self.destinations:
            self._keep_all("they fare no better elsewhere")

    # MOVING

    def _adjust_share(self, evidence: PoolEvidence, elapsed_s: float, now: float) -> None:
        may_cut = _has_passed(STEP_S + evidence.dns_ttl_s, self._cut_at, now)
        if evidence.load > 1.0:
            if may_cut:
                self.cause = ShareCause.CAPACITY
                self.reason = f"the region was at {evidence.load:.0%} of its capacity"
                self._cut(1.0 - 1.0 / evidence.load, now)
            return

        # Outcomes from before the last cut has had its effect must not lead to another one.
        since = self._cut_at + evidence.dns_ttl_s
        expected = self._expected(evidence, now)
        best = min(expected.values())
        if may_cut and (worse := self._find_worse(evidence, CUT_ERRORS, now, since)):
            self._explain(worse, expected)
            for_slowness = min(worse.bad - best, CUT_MIN * CUT_GROWTH**self._cuts)
            self._cut(max(CUT_MIN, for_slowness, worse.failed - best), now)
            self._cuts = min(CUTS_MAX, self._cuts + 1)
        elif evidence.load < RELAXED_LOAD and not self._is_still_worse(evidence, now):
            self._cuts = 0
            is_only_good = self.score.bad < MARGIN and best >= MUCH_WORSE
            self.share += (FAST_RISE_PER_S if is_only_good else RISE_PER_S) * elapsed_s
            if self.share >= 1.0:
                self._keep_all(_RECOVERED)
            elif self.cause is not ShareCause.CAPACITY and _has_passed(
                RETURN_S, self._held_at, now
            ):
                self.cause = ShareCause.RETURNING
                self.reason = _RECOVERED
            return
        self._held_at = now

    def _is_still_worse(self, evidence: PoolEvidence, now: float) -> bool:
        has_bad = evidence.here.score(now, enough=RECOVERED_VOTES).bad > 0
        return has_bad and self._find_worse(evidence, HOLD_ERRORS, now) is not None

    def _cut(self, cut: float, now: float) -> None:
        self.share *= 1.0 - min(CUT_MAX, cut)
        self._cut_at = now

    def _adjust_destinations(self, evidence: PoolEvidence, elapsed_s: float, now: float) -> None:
        """Send fewer clients to a region that does badly, and more again when it does well."""
        expected = self._expected(evidence, now)
        best = min(self.score.bad, *expected.values())
        limit = min(best + MUCH_WORSE, max(SATURATED, self.score.bad - MUCH_WORSE))
        for name, other in self._others.items():
            if expected[name] < limit:
                other.share = min(1.0, other.share + RISE_PER_S * elapsed_s)
            elif name in evidence.moved and _has_passed(STEP_S, other.cut_at, now):
                moved = evidence.moved[name].score(now, max(other.cut_at, now - DESTINATION_S))
                if moved.bad_networks >= TRIED_NETWORKS_MIN:
                    other.share *= 1.0 - min(CUT_MAX, max(DESTINATION_CUT_MIN, moved.failed - best))
                    other.cut_at = now

    # DNS

    def _update_dns_share(self, evidence: PoolEvidence, now: float, *, is_rising: bool) -> None:
        if evidence.dns_ttl_s:
            self.share = max(self.share, DNS_ONLY_STEP)
            self.dns_share = _rounded_up(self.share, DNS_ONLY_STEP)
            return

        recent = self._recent_shares
        if self.phase is not Phase.MOVING:
            recent.clear()
            self.dns_share = 1.0
            return
        # DNS must not take the clients to a region that has no room for them.
        room = max(self.destinations.values(), default=0.0)
        recent.append((now, 1.0 - room * (1.0 - self.share) if recent else 1.0))
        while recent[0][0] < now - DNS_LAG_S:
            recent.popleft()
        lagging = _rounded_up(max(share for _, share in recent) + DNS_RESERVE, DNS_STEP)
        # DNS takes no more clients away while they are returning.
        self.dns_share = max(self.dns_share, lagging) if is_rising else lagging


def _is_worse(score: Score, other: Score, errors: float) -> bool:
    """Whether a score exceeds another by MARGIN, and by this many standard errors.

    A few votes that are all alike have no spread by chance, so the larger spread counts for both.
    """
    spread = max(score.spread, other.spread)
    error = spread * math.sqrt(1 / score.networks + 1 / other.networks)
    return score.bad - other.bad >= max(MARGIN, errors * error)


def _has_passed(duration_s: float, since: float, now: float) -> bool:
    """Whether a number of updates has passed. They come a second apart, but never exactly."""
    return now - since > duration_s - 0.5


def _rounded_up(share: float, step: float) -> float:
    return min(1.0, round(math.ceil(round(share / step, 6)) * step, 2))
