"""Decides from the requests of real clients whether a live drill has found a fault.

Each symptom of each service is compared with what the same cohorts (health/drill_counts.py) got
before the drill. A sum would hide a missing route among the usual redirects. There are two tests:

- The test of health/client_errors.py gives each cohort the same influence, and needs five that
  fare worse. Its thresholds here are tighter than those for a revision.
- A plain limit on the additional requests with the symptom protects services with few client
  networks. If only a small part of the cohorts has them, the cause may as well be a crawler. The
  drill then stops, too, but is inconclusive.

For example, 60 networks got no 5xx in 360 requests. Six of them are forwarded, and five get a 500.
That is a clear rise. With three networks, the drill would stop at the 20th error.
"""

from __future__ import annotations

import math
from collections import Counter, defaultdict, deque
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import NamedTuple

from gslb.health.client_errors import (
    ALL_SERVICES,
    level_of,
    proportion_error,
    rise_of,
)
from gslb.health.drill_counts import DrillCounts, DrillGroup, Example, Place, Symptom
from gslb.health.passive_checks import NETWORKS_MIN, Vote

MARGIN = 0.03  # the least rise of a symptom's share that counts
SLOW_MARGIN = 0.1  # forwarding adds a round trip, which takes some pages over the limit
SIGMAS = 4.5  # a drill makes thousands of tests
EXCESS_MAX = 20  # the plain limit, in requests
SCANNERS_MAX = (
    10  # it takes so many cohorts for the plain limit to blame a region for 4xx responses
)
RECENT_S = 8.0  # this time is also tested alone, so that earlier steps don't dilute a new fault
VOTES_MAX = 2000  # are kept of a group; they show MARGIN, and testing them takes milliseconds
KEPT_S = 20.0  # but a busy group keeps at least those of this time

AT_HOME = frozenset({Place.HOME, Place.SESSION})
AT_DRILLED_REGION = AT_HOME | {Place.MOVED}
EVERYWHERE = AT_DRILLED_REGION | {Place.DIRECT}


class ComparedClients(NamedTuple):
    """Which requests from before the drill are compared with which since, and for what."""

    before: Collection[Place]
    after: Collection[Place]
    symptoms: Collection[Symptom] = tuple(Symptom)


MOVED_CLIENTS = ComparedClients(AT_DRILLED_REGION, {Place.MOVED})
# The other regions' own clients suffer only if those are too small.
OTHER_CLIENTS = ComparedClients(
    {Place.DIRECT}, {Place.DIRECT}, (Symptom.SERVER_ERROR, Symptom.SLOW)
)
# Once DNS has changed, nothing tells these two kinds apart.
ALL_CLIENTS = ComparedClients(EVERYWHERE, EVERYWHERE)


@dataclass(frozen=True, slots=True)
class Fault:
    """A symptom that has become more frequent.

    Attributes:
        service: May be ALL_SERVICES.
        before: The symptom's share of the requests before the drill.
        after: Its share now.
        is_widespread: False if a few clients may have caused it themselves.
    """

    service: str
    symptom: Symptom
    before: float
    after: float
    example: Example
    is_widespread: bool


class Arrivals(NamedTuple):
    """How the requests of some period differ from the usual ones, after DNS has changed.

    Attributes:
        usual: How many the drilled region would have got.
        left: How many fewer it has got.
        arrived: How many more the other regions have got.
        error: The standard error of `left - arrived`.
    """

    usual: float
    left: float
    arrived: float
    error: float

    @property
    def are_missing(self) -> bool:
        return self.left - self.arrived > max(self.left / 2, self.usual / 4, SIGMAS * self.error)

    @property
    def are_shown(self) -> bool:
        return self.arrived >= self.usual / 2


class _Sample(NamedTuple):
    at: float
    counts: DrillCounts


class _History:
    """The latest samples of each group, and of all services together."""

    def __init__(self) -> None:
        self.groups = defaultdict[DrillGroup, deque[_Sample]](deque)
        self.totals = defaultdict[Place, DrillCounts](DrillCounts)

    def add(self, counts: Mapping[DrillGroup, DrillCounts], now: float) -> None:
        together = defaultdict[DrillGroup, DrillCounts](DrillCounts)
        for group, own in counts.items():
            together[group._replace(service=ALL_SERVICES)].add(own)
            self.totals[group.place].add(own)
        for group, own in {**counts, **together}.items():
            samples = self.groups[group]
            samples.appendleft(_Sample(now, own))
            votes = sum(len(sample.counts.requests) or 1 for sample in samples)
            while votes > VOTES_MAX and now - samples[-1].at > KEPT_S:
                votes -= len(samples.pop().counts.requests) or 1

    def samples(
        self, service: str, places: Collection[Place], since: float = -math.inf
    ) -> list[DrillCounts]:
        return [
            sample.counts
            for place in sorted(places)
            for sample in self.groups.get(DrillGroup(service, place), ())
            if sample.at > since
        ]

    def total(self, places: Collection[Place]) -> DrillCounts:
        return DrillCounts.sum(self.totals[place] for place in places)


class Judge:
    """Keeps the counts of one drill. Times are monotonic seconds.

    What is added before `end_baseline` shows the usual state.
    """

    def __init__(self) -> None:
        self._before = _History()
        self._after = _History()
        self._baseline_s: float | None = None

    def add(self, counts: Mapping[DrillGroup, DrillCounts], now: float) -> None:
        """Add the requests since the last call."""
        (self._before if self._baseline_s is None else self._after).add(counts, now)

    def end_baseline(self, duration_s: float) -> None:
        self._baseline_s = duration_s

    def faults(
        self, comparison: ComparedClients, symptom: Symptom, since: float, now: float
    ) -> Iterator[Fault]:
        """Yield the faults of single services, and then those that only all together show."""
        services = sorted({group.service for group in self._after.groups} - {ALL_SERVICES})
        for service in [*services, ALL_SERVICES] if len(services) > 1 else services:
            before = self._before.samples(service, comparison.before)
            for start in (max(since, now - RECENT_S), since):
                after = self._after.samples(service, comparison.after, start)
                if fault := _find_fault(service, symptom, before, after):
                    yield fault

    def is_also_at_home(self, fault: Fault, since: float) -> bool:
        """Whether the clients that the drilled region serves itself have a similar rise."""
        before = self._before.samples(fault.service, AT_HOME)
        after = self._after.samples(fault.service, AT_HOME, since)
        old, new = _paired_votes(fault.symptom, before, after)
        excess = _Excess.of(old, new)
        # This is a single test, and so it needs fewer standard errors.
        return excess.size > max((fault.after - fault.before) / 4, SIGMAS / 2 * excess.error)

    def arrivals(self, period_s: float, now: float) -> Arrivals:
        """Compare the number of requests in the last `period_s`, at most KEPT_S, with the usual."""
        assert self._baseline_s
        everyone = self._before.total(EVERYWHERE).requests
        # The traffic may halve merely because a crawler has finished.
        busiest = dict(everyone.most_common(min(NETWORKS_MIN - 1, len(everyone) // 10)))

        def requests(counts: DrillCounts) -> int:
            return sum(count for cohort, count in counts.requests.items() if cohort not in busiest)

        def recent(places: Collection[Place]) -> int:
            return sum(map(requests, self._after.samples(ALL_SERVICES, places, now - period_s)))

        scale = period_s / self._baseline_s
        usual = scale * requests(self._before.total(AT_DRILLED_REGION))
        others = scale * requests(self._before.total({Place.DIRECT}))
        error = math.sqrt((usual + others) * (1 + scale))
        left = usual - recent(AT_DRILLED_REGION)
        return Arrivals(usual, left, recent({Place.DIRECT}) - others, error)

    def share_of_usual(self, places: Collection[Place], period_s: float, now: float) -> float:
        """Compare what was served in the last `period_s` with the drilled region's usual rate."""
        assert self._baseline_s
        usual = self._before.total(AT_DRILLED_REGION).served * period_s / self._baseline_s
        recent = DrillCounts.sum(self._after.samples(ALL_SERVICES, places, now - period_s))
        return recent.served / max(1.0, usual)

    def total(self, place: Place) -> DrillCounts:
        """Return the requests of all services since the end of the baseline."""
        return self._after.totals[place]

    def affected(self, symptom: Symptom) -> int:
        """Return how many more requests than usual have had a symptom during the drill."""
        before = self._before.total(EVERYWHERE)
        after = self._after.total(EVERYWHERE)
        usual_share = before.total(symptom) / max(1, before.requests.total())
        return max(0, round(after.total(symptom) - usual_share * after.requests.total()))

    def smallest_fault(self, service: str = ALL_SERVICES) -> float | None:
        """Return the least share of additional 5xx that would have stopped the drill, if any."""
        before = self._before.samples(service, MOVED_CLIENTS.before)
        after = self._after.samples(service, MOVED_CLIENTS.after)
        seen = _Excess.of(*_paired_votes(Symptom.SERVER_ERROR, before, after))
        for percent in range(1, int(100 * (1 - seen.before)) + 1):
            if seen._replace(after=seen.before + percent / 100).is_over_limit(MARGIN):
                return percent / 100
        return None


def _find_fault(
    service: str, symptom: Symptom, before: Sequence[DrillCounts], after: Sequence[DrillCounts]
) -> Fault | None:
    examples = Counter(one.examples[symptom] for one in after if symptom in one.examples)
    if not examples:
        return None
    old, new = _paired_votes(symptom, before, after)
    if not old:
        return None
    level = replace(level_of(old), votes=_sample_size(old, before))
    rise = rise_of({service: level}, {service: new}, new_votes=_sample_size(new, after))
    assert rise is not None
    excess = _Excess.of(old, new)

    margin = SLOW_MARGIN if symptom is Symptom.SLOW else MARGIN
    is_clear = rise.worse_networks >= NETWORKS_MIN and rise.size >= max(margin, SIGMAS * rise.error)
    if not is_clear and not excess.is_over_limit(margin):
        return None
    many = SCANNERS_MAX if symptom is Symptom.CLIENT_ERROR else NETWORKS_MIN
    is_widespread = is_clear or rise.worse_networks >= min(many, rise.networks / 2)
    # Don't name a path that has always had the symptom.
    usual = {one.examples[symptom].path for one in before if symptom in one.examples}
    example = max(examples, key=lambda one: (one.path not in usual, examples[one]))
    return Fault(service, symptom, excess.before, excess.after, example, is_widespread)


def _paired_votes(
    symptom: Symptom, before: Sequence[DrillCounts], after: Sequence[DrillCounts]
) -> tuple[list[Vote], list[Vote]]:
    """Return a vote for each cohort and period, except for cohorts that can't be compared.

    These have requests in only one period, or have mostly had the symptom before, as scanners do.
    """
    old = _votes(symptom, before)
    new = _votes(symptom, after)
    cohorts = [key for key, vote in old.items() if key in new and 2 * vote.bad <= vote.requests]
    return [old[cohort] for cohort in cohorts], [new[cohort] for cohort in cohorts]


def _votes(symptom: Symptom, samples: Sequence[DrillCounts]) -> dict[int, Vote]:
    requests = Counter[int]()
    bad = Counter[int]()
    for sample in samples:
        requests.update(sample.requests)
        bad.update(sample.symptoms.get(symptom))
    return {key: Vote(key, count, bad[key], slow=0, failed=0) for key, count in requests.items()}


def _sample_size(votes: Sequence[Vote], samples: Sequence[DrillCounts]) -> int:
    """Count each cohort once in each sample, because the requests of a page tend to fail together."""
    cohorts = {vote.network for vote in votes}
    return sum(len(cohorts.intersection(sample.requests)) for sample in samples)


class _Excess(NamedTuple):
    """Like a Rise of a symptom's share, but each request has the same influence."""

    before: float
    old_requests: int
    after: float
    new_requests: int

    @classmethod
    def of(cls, old: Sequence[Vote], new: Sequence[Vote]) -> _Excess:
        return cls(*_share_and_requests(old), *_share_and_requests(new))

    @property
    def size(self) -> float:
        return self.after - self.before

    @property
    def error(self) -> float:
        return proportion_error(*self) if self.new_requests else math.inf

    def is_over_limit(self, margin: float) -> bool:
        is_significant = self.size >= max(margin, SIGMAS * self.error)
        return is_significant and round(self.size * self.new_requests) >= EXCESS_MAX


def _share_and_requests(votes: Sequence[Vote]) -> tuple[float, int]:
    bad = sum(vote.bad for vote in votes)
    requests = sum(vote.requests for vote in votes)
    return bad / max(1, bad, requests), requests
