"""Decides from the requests of real clients whether a live drill has found a fault.

Each symptom of each service is compared with what the same cohorts (health/drill_counts.py) got
before the drill. A sum would hide a missing route among the usual redirects. There are two tests:

- The test of health/passive/client_errors.py gives each cohort the same influence, and needs five that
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
from http import HTTPStatus
from itertools import pairwise
from statistics import fmean, pvariance
from typing import NamedTuple

from gslb.health.drill_counts import DrillCounts, DrillGroup, Example, Place, Symptom
from gslb.health.passive.client_errors import (
    ALL_SERVICES,
    Rise,
    level_of,
    proportion_error,
    rise_of,
)
from gslb.health.passive.passive_checks import NETWORKS_MIN, Vote

MARGIN = 0.03  # the least rise of a symptom's share that counts
SLOW_MARGIN = 0.1  # forwarding adds a round trip, which takes some pages over the limit
SIGMAS = 4.5  # a drill makes thousands of tests
# A smaller rise of 5xx makes it inconclusive. That is tested only once, at the end.
SUSPECT_MARGIN = 0.005
SUSPECT_SIGMAS = 3.0
EXCESS_MAX = 20  # the plain limit, in requests
SCANNERS_MAX = 10  # with fewer cohorts, the plain limit blames no region for 4xx responses
RECENT_S = 8.0  # this time is also tested alone, so that earlier steps don't dilute a new fault
VOTES_MAX = 2000  # are kept of a group; they show MARGIN, and testing them takes milliseconds
KEPT_S = 20.0  # but a busy group keeps at least those of this time
BURST_S = 2.0  # the requests of one page arrive within this time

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
        others_error: How much the requests of the other regions' own clients vary by chance.
    """

    usual: float
    left: float
    arrived: float
    error: float
    others_error: float

    @property
    def are_missing(self) -> bool:
        return self.left - self.arrived > max(self.left / 2, self.usual / 4, SIGMAS * self.error)

    @property
    def are_shown(self) -> bool:
        return self.arrived >= max(self.usual / 2, SIGMAS / 2 * self.others_error)


class _Traffic(NamedTuple):
    """The requests of a service just before DNS changes.

    Attributes:
        ignored: The busiest cohorts. The traffic may halve merely because a crawler has finished.
        dispersion: The variance of their number, divided by its mean. It is 1 if they come singly.
    """

    period_s: float
    at_drilled_region: int
    at_others: int
    ignored: Collection[int]
    dispersion: float


class _Sample(NamedTuple):
    at: float
    counts: DrillCounts


class _History:
    """The latest samples of each group, and of all services together."""

    def __init__(self) -> None:
        self.groups = defaultdict[DrillGroup, deque[_Sample]](deque)
        self.totals = defaultdict[DrillGroup, DrillCounts](DrillCounts)

    def add(self, counts: Mapping[DrillGroup, DrillCounts], now: float) -> None:
        together = defaultdict[DrillGroup, DrillCounts](DrillCounts)
        for group, own in counts.items():
            together[group._replace(service=ALL_SERVICES)].add(own)
        for group, own in {**counts, **together}.items():
            self.totals[group].add(own)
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

    def total(self, places: Collection[Place], service: str = ALL_SERVICES) -> DrillCounts:
        return DrillCounts.sum(self.totals[DrillGroup(service, place)] for place in places)

    def requests(
        self, service: str, places: Collection[Place], since: float, ignored: Collection[int]
    ) -> int:
        """Count without 4xx responses, so that a scanner doesn't make up for missing clients."""
        counts = DrillCounts.sum(self.samples(service, places, since))
        accepted = counts.requests - counts.symptoms[Symptom.CLIENT_ERROR]
        return sum(count for cohort, count in accepted.items() if cohort not in ignored)


class Judge:
    """Keeps the counts of one drill. Times are monotonic seconds.

    What is added before `end_baseline` shows the usual state.
    """

    def __init__(self) -> None:
        self._before = _History()
        self._after = _History()
        self._baseline_s: float | None = None
        self._before_dns: dict[str, _Traffic] = {}

    @property
    def services(self) -> list[str]:
        """Those that have had requests since the end of the baseline."""
        return sorted({group.service for group in self._after.groups} - {ALL_SERVICES})

    def add(self, counts: Mapping[DrillGroup, DrillCounts], now: float) -> None:
        """Add the requests since the last call."""
        (self._before if self._baseline_s is None else self._after).add(counts, now)

    def end_baseline(self, duration_s: float) -> None:
        self._baseline_s = duration_s

    def faults(
        self, comparison: ComparedClients, symptom: Symptom, since: float, now: float
    ) -> Iterator[Fault]:
        """Yield the faults of single services, and then those that only all together show."""
        services = self.services
        for service in [*services, ALL_SERVICES] if len(services) > 1 else services:
            before = self._before.samples(service, comparison.before)
            if not before and symptom is Symptom.SERVER_ERROR:  # the service was idle
                before = self._before.samples(ALL_SERVICES, comparison.before)
            for start in (max(since, now - RECENT_S), since):
                after = self._after.samples(service, comparison.after, start)
                if fault := _find_fault(service, symptom, before, after):
                    yield fault

    def is_also_at_home(self, fault: Fault, since: float) -> bool:
        """Whether the clients that the drilled region serves itself have a similar rise."""
        before = self._before.samples(fault.service, AT_HOME)
        if fault.example.status == HTTPStatus.NOT_FOUND:
            # More requests for a page that neither region has come from a scanner.
            at_home = (*before, *self._after.samples(fault.service, AT_HOME))
            examples = filter(None, (one.examples.get(fault.symptom) for one in at_home))
            if any(one._replace(region=fault.example.region) == fault.example for one in examples):
                return True

        after = self._after.samples(fault.service, AT_HOME, since)
        old, new = _comparable_votes(fault.symptom, before, after, is_paired=False)
        excess = _Excess.of(old, new)
        rise = fault.after - fault.before
        # A few seconds can't prove a small rise. But then they don't clear the region either.
        if excess.size > rise / 2 and sum(vote.bad for vote in new) >= NETWORKS_MIN:
            return True
        # This is a single test, and so it needs fewer standard errors.
        return excess.size > max(rise / 4, SIGMAS / 2 * excess.error)

    def _busiest(self, service: str, places: Collection[Place]) -> set[int]:
        """Return the few cohorts that may be crawlers or monitors; none if there are under ten."""
        everyone = self._after.total(places, service).requests
        return set(dict(everyone.most_common(min(NETWORKS_MIN - 1, len(everyone) // 10))))

    def moved_requests(self) -> int:
        """Count those without an error. A monitor that requests one page proves nothing for users."""
        moved = self.total(Place.MOVED)
        errors = moved.symptoms[Symptom.SERVER_ERROR] + moved.symptoms[Symptom.CLIENT_ERROR]
        served = moved.requests - errors
        busiest = self._busiest(ALL_SERVICES, AT_DRILLED_REGION)
        # They count for as much as the busiest of the others.
        cap = max((count for cohort, count in served.items() if cohort not in busiest), default=0)
        return sum(min(count, cap) for count in served.values())

    def expect_arrivals(self, period_s: float, now: float) -> None:
        """Note the traffic of the last `period_s`, at most KEPT_S, because DNS changes now."""
        for service in (ALL_SERVICES, *self.services):
            busiest = self._busiest(service, AT_DRILLED_REGION)
            busiest |= self._busiest(service, {Place.DIRECT})
            starts = (now - BURST_S * number for number in range(int(period_s / BURST_S) + 1))
            sums = (self._after.requests(service, EVERYWHERE, start, busiest) for start in starts)
            parts = [longer - shorter for shorter, longer in pairwise(sums)]
            self._before_dns[service] = _Traffic(
                period_s,
                self._after.requests(service, AT_DRILLED_REGION, now - period_s, busiest),
                self._after.requests(service, {Place.DIRECT}, now - period_s, busiest),
                ignored=busiest,
                dispersion=max(1.0, pvariance(parts) / max(1.0, fmean(parts))),
            )

    def arrivals(self, period_s: float, now: float) -> dict[str, Arrivals]:
        """Compare the requests of the last `period_s` with the expected ones, by service."""
        arrivals = {}
        for service, before in self._before_dns.items():
            scale = period_s / before.period_s
            usual = scale * before.at_drilled_region
            others = scale * before.at_others
            here = self._after.requests(service, AT_DRILLED_REGION, now - period_s, before.ignored)
            there = self._after.requests(service, {Place.DIRECT}, now - period_s, before.ignored)
            arrivals[service] = Arrivals(
                usual,
                left=usual - here,
                arrived=there - others,
                error=math.sqrt(before.dispersion * (usual + others) * (1 + scale)),
                others_error=math.sqrt(others * (1 + scale)),
            )
        return arrivals

    def share_of_usual(
        self, service: str, places: Collection[Place], period_s: float, now: float
    ) -> float:
        """Compare what was served in the last `period_s` with the drilled region's usual rate."""
        assert self._baseline_s
        usual = self._before.total(AT_DRILLED_REGION, service).served * period_s / self._baseline_s
        recent = DrillCounts.sum(self._after.samples(service, places, now - period_s))
        # One late response of a quiet service says nothing.
        return recent.served / max(EXCESS_MAX, usual)

    def total(self, place: Place, service: str = ALL_SERVICES) -> DrillCounts:
        """Return the requests since the end of the baseline."""
        return self._after.total({place}, service)

    def affected(self, symptom: Symptom) -> int:
        """Return how many more requests than usual have had a symptom during the drill."""
        before = self._before.total(EVERYWHERE)
        after = self._after.total(EVERYWHERE)
        usual_share = before.total(symptom) / max(1, before.requests.total())
        return max(0, round(after.total(symptom) - usual_share * after.requests.total()))

    def _moved_errors(self, service: str, *more_at_home: DrillCounts) -> _Excess:
        before = [self._before.total(MOVED_CLIENTS.before, service), *more_at_home]
        after = [self._after.total(MOVED_CLIENTS.after, service)]
        return _Excess.of(*_comparable_votes(Symptom.SERVER_ERROR, before, after, is_paired=False))

    def suspect_errors(self, service: str) -> int:
        """Return the additional 5xx of moved clients, or 0 if chance explains them.

        A read-only standby fails only the writes, which may be too few for a fault.
        """
        seen = self._moved_errors(service, self._after.total(AT_HOME, service))
        is_suspect = seen.size > max(SUSPECT_MARGIN, SUSPECT_SIGMAS * seen.error)
        return round(seen.size * seen.new_requests) if is_suspect else 0

    def smallest_fault(self, service: str = ALL_SERVICES) -> float | None:
        """Return the least share of additional 5xx that would have stopped the drill, if any."""
        seen = self._moved_errors(service)
        for percent in range(1, int(100 * (1 - seen.before)) + 1):
            if seen._replace(after=seen.before + percent / 100).is_over_limit(MARGIN):
                return percent / 100
        return None


def _find_fault(
    service: str, symptom: Symptom, before: Sequence[DrillCounts], after: Sequence[DrillCounts]
) -> Fault | None:
    if not any(symptom in one.examples for one in after):
        return None
    if fault := _compare(service, symptom, before, after, is_paired=True):
        return fault
    # Most clients of a quiet service are new. But so is a scanner, with its 4xx responses.
    fault = _compare(service, symptom, before, after, is_paired=False)
    return fault if fault and (fault.is_widespread or symptom is Symptom.SERVER_ERROR) else None


def _compare(
    service: str,
    symptom: Symptom,
    before: Sequence[DrillCounts],
    after: Sequence[DrillCounts],
    *,
    is_paired: bool,
) -> Fault | None:
    old, new = _comparable_votes(symptom, before, after, is_paired=is_paired)
    if not old or not new:
        return None
    level = replace(level_of(old), votes=_sample_size(old, before))
    rise = rise_of({service: level}, {service: new}, new_votes=_sample_size(new, after))
    assert rise is not None
    excess = _Excess.of(old, new)

    margin = SLOW_MARGIN if symptom is Symptom.SLOW else MARGIN
    is_clear = rise.worse_networks >= NETWORKS_MIN and rise.size >= max(margin, SIGMAS * rise.error)
    is_clear = is_clear and _small_sample_sigmas(rise, excess) >= SIGMAS
    if not is_clear and not excess.is_over_limit(margin):
        return None
    many = SCANNERS_MAX if symptom is Symptom.CLIENT_ERROR else NETWORKS_MIN
    is_widespread = is_clear or rise.worse_networks >= min(many, rise.networks / 2)
    # Don't name a path that has always had the symptom.
    usual = {one.examples[symptom].path for one in before if symptom in one.examples}
    examples = Counter(one.examples[symptom] for one in after if symptom in one.examples)
    example = max(examples, key=lambda one: (one.path not in usual, examples[one]))
    return Fault(service, symptom, excess.before, excess.after, example, is_widespread)


def _small_sample_sigmas(rise: Rise, excess: _Excess) -> float:
    """Return the size of a rise in standard errors, by the arcsine transformation (Cohen's h).

    The usual test overrates a few events: 5 of 23 requests instead of 3 % get 4.5 standard errors,
    although that happens once in 2,000 tests. Here they get 2.9.
    """
    old, new = (2 * math.asin(math.sqrt(min(1.0, one))) for one in (rise.before, rise.after))
    return (new - old) / math.sqrt(
        1 / max(1, excess.old_requests) + 1 / max(1, excess.new_requests)
    )


def _comparable_votes(
    symptom: Symptom,
    before: Sequence[DrillCounts],
    after: Sequence[DrillCounts],
    *,
    is_paired: bool,
) -> tuple[list[Vote], list[Vote]]:
    """Return a vote for each cohort and period, except for cohorts that can't be compared.

    These have mostly had the symptom before, as scanners do. With `is_paired`, so are those with
    requests in only one period.
    """
    old = _votes(symptom, before)
    new = _votes(symptom, after)
    # One or two such requests may be chance, and leaving them out would lower the usual share.
    ignored = {cohort for cohort, vote in old.items() if 2 * vote.bad > vote.requests + 2}
    if is_paired:
        ignored |= old.keys() ^ new.keys()
    return [old[one] for one in old.keys() - ignored], [new[one] for one in new.keys() - ignored]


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
        return proportion_error(*self) if self.old_requests and self.new_requests else math.inf

    def is_over_limit(self, margin: float) -> bool:
        is_significant = self.size >= max(margin, SIGMAS * self.error)
        return is_significant and round(self.size * self.new_requests) >= EXCESS_MAX


def _share_and_requests(votes: Sequence[Vote]) -> tuple[float, int]:
    bad = sum(vote.bad for vote in votes)
    requests = sum(vote.requests for vote in votes)
    return bad / max(1, bad, requests), requests
