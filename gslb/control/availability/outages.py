"""Estimates the requests that have arrived nowhere, because a region was unreachable.

Dublin and Virginia each get 20 requests a second of a service, in the minute before Dublin dies and
in the minute after it has returned. So 1,200 are expected in 30 s of the outage. If Virginia counts
900, then 300 are missing. The clients that have moved need no special case, and neither do the
requests that a front door has sent elsewhere.

Traffic also varies by itself, so a shortfall isn't always the outage's fault. It counts:

- while clients are sent there: DNS has answered with the region within the service's TTL, or the
  service has no other region left;
- otherwise for STRAGGLERS_S, and only beyond chance. These are the clients that ignore the TTL.

And it is never more than what the region itself would have got.

An estimate is incomplete if the minute before can't stand for the outage: the edge didn't see it, it
had no requests, or clearly more arrive in the outage's first minute than in that one. It also is while
the other regions don't report, since clients may have moved there.
"""

import math
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import NamedTuple

from gslb.control.availability.sums import MINUTE_S, STEP_S, Estimate, start_of

BASELINE_S = 60  # of the traffic before and after
REVISED_S = 240  # a minute is estimated again for this long after its start, as figures arrive
KEPT_S = REVISED_S + BASELINE_S + STEP_S
DELAY_S = 3  # after a step, its sums have arrived
STRAGGLERS_S = 600
SIGMAS = 3  # standard deviations
GROWTH_MAX = 1.2  # of the traffic, before an estimate is incomplete

ByService = Mapping[str, float]
Rates = dict[str, dict[str, float]]  # requests a second, by region and service


class Steering(NamedTuple):
    """How the clients of a service find its regions."""

    regions: Collection[str]
    ttl_s: float


@dataclass(slots=True)
class _Outage:
    """`answered_s` has the time of the last DNS answer with the region since `noticed_s`."""

    region: str
    from_s: float
    noticed_s: float
    before: Rates
    is_complete: bool
    to_s: float = math.inf
    answered_s: dict[str, float] = field(default_factory=dict)

    def seconds_in(self, from_s: float, duration_s: float) -> float:
        return max(0.0, min(self.to_s, from_s + duration_s) - max(self.from_s, from_s))


class Outages:
    """The recent requests of all regions, and their outages. All times are Unix times.

    Attributes:
        lasting: The outages that haven't ended, by region.
    """

    def __init__(self) -> None:
        self.lasting: dict[str, _Outage] = {}
        self._recent: list[_Outage] = []
        # By step, region and service. A region is missing from the steps that it hasn't reported.
        self._steps: dict[int, dict[str, defaultdict[str, float]]] = {}

    def count(self, region: str, from_s: float, to_s: float, requests: ByService) -> None:
        """Add the requests of a node. If its sums have come late, they span several steps."""
        for step in range(start_of(max(from_s, to_s - KEPT_S), STEP_S), math.ceil(to_s), STEP_S):
            share = (min(to_s, step + STEP_S) - max(from_s, step)) / (to_s - from_s)
            counts = self._steps.setdefault(step, {}).setdefault(region, defaultdict(float))
            for service, count in requests.items():
                counts[service] += share * count

    def begin(
        self, region: str, from_s: float, now_s: float, hourly: ByService, *, is_new: bool
    ) -> None:
        """Begin an outage. `hourly` has the region's mean rates, for rarely used services.

        It `is_new` if this edge has reached the region before. Otherwise its start is unknown.
        """
        from_s = max(from_s, now_s - REVISED_S + MINUTE_S)
        # If another outage has just disturbed the traffic, it is the same as before that one.
        disturbing = (one for one in self._recent if one.from_s > from_s - 2 * BASELINE_S)
        before = next((one.before for one in disturbing if one.before.get(region)), None)
        before = dict(before or self._rates(start_of(from_s, STEP_S) - BASELINE_S))
        if region in before:
            totals = _totals(before.values())
            before[region] |= {name: rate for name, rate in hourly.items() if not totals.get(name)}
        has_requests = region in before and any(_totals(before.values()).values())
        # Traffic that has begun in the last reported step has filled an unknown part of it.
        busy = [at for at, step in self._steps.items() if at < from_s and any(step.values())]
        if len(busy) == 1 and busy[0] > from_s - BASELINE_S / 2:
            has_requests = False
        before.setdefault(region, {})
        self.lasting[region] = _Outage(region, from_s, now_s, before, is_new and has_requests)
        self._recent.append(self.lasting[region])

    def end(self, region: str, to_s: float) -> None:
        self.lasting.pop(region).to_s = to_s

    def answered(self, service: str, region: str, now_s: float) -> None:
        """Note that DNS has sent a client to a region, in an outage that lasts."""
        self.lasting[region].answered_s[service] = now_s

    def estimates(self, services: Mapping[str, Steering], now_s: float) -> list[Estimate]:
        """Return those of the last minutes, which replace earlier ones, and forget older figures."""
        self._steps = {at: one for at, one in self._steps.items() if abs(now_s - at) <= KEPT_S}
        self._recent = [one for one in self._recent if one.to_s > now_s - KEPT_S]
        until_s = start_of(now_s - DELAY_S, STEP_S)
        for outage in self._recent:
            if outage.is_complete and outage.from_s > now_s - REVISED_S:
                outage.is_complete = not self._has_grown(outage, until_s)
        found: dict[tuple[int, str], Estimate] = {}
        for minute_s in range(start_of(now_s - REVISED_S, MINUTE_S) + MINUTE_S, until_s, MINUTE_S):
            steps = range(minute_s, min(minute_s + MINUTE_S, until_s), STEP_S)
            for new in self._of_minute(steps, services, now_s):
                key = minute_s, new.region
                if (old := found.setdefault(key, new)) is not new:  # the region is flapping
                    missing = dict(_totals((old.missing, new.missing)))
                    is_complete = old.is_complete and new.is_complete
                    found[key] = replace(
                        new, from_s=old.from_s, missing=missing, is_complete=is_complete
                    )
        return list(found.values())

    def _has_grown(self, outage: _Outage, until_s: int) -> bool:
        """Whether more requests arrive in the first minute of an outage than the baseline explains."""
        first_s = start_of(outage.from_s, STEP_S)
        steps = range(first_s, min(first_s + BASELINE_S, until_s), STEP_S)
        usual = sum(_totals(outage.before.values()).values()) * len(steps) * STEP_S
        arrived = _totals(counts for at in steps for counts in self._steps.get(at, {}).values())
        return sum(arrived.values()) > GROWTH_MAX * usual + SIGMAS * math.sqrt(2 * usual)

    def _of_minute(
        self, minute: range, services: Mapping[str, Steering], now_s: float
    ) -> Iterator[Estimate]:
        duration_s = len(minute) * STEP_S
        outages = [one for one in self._recent if one.seconds_in(minute.start, duration_s)]
        steps = [at for at in minute if any(one.seconds_in(at, STEP_S) for one in outages)]
        down = {one.region for one in outages}

        def is_sent_to(outage: _Outage, name: str) -> bool:
            if (service := services.get(name)) is None:
                return False
            cached_s = outage.answered_s.get(name, outage.noticed_s) + service.ttl_s
            return cached_s > minute.start or self.lasting.keys() | down >= {*service.regions}

        # The most that each outage can have cost. Several of them share a shortfall in this ratio.
        limits = [
            {
                name: rate * STEP_S * sum(1 for at in steps if one.seconds_in(at, STEP_S))
                for name, rate in one.before[one.region].items()
                if rate and (minute.start < one.from_s + STRAGGLERS_S or is_sent_to(one, name))
            }
            for one in outages
        ]
        for outage, own_limits in zip(outages, limits, strict=True):
            missing = {}
            expected, arrived = self._compare(outage, steps, now_s) if own_limits else ({}, {})
            for name, limit in own_limits.items():
                usual = expected.get(name, 0.0)
                shortfall = usual - arrived.get(name, 0.0)
                # The variance of a Poisson count is its mean. The baseline adds about as much.
                chance = 0.0 if is_sent_to(outage, name) else SIGMAS * math.sqrt(2 * usual)
                if shortfall > chance:
                    share = limit / sum(other.get(name, 0.0) for other in limits)
                    missing[name] = round(min(limit, share * shortfall), 2)
            from_s = max(outage.from_s, minute.start)
            to_s = min(outage.to_s, minute.start + duration_s)
            assumed = self._assumed(outage, minute.start)
            heard = down.union(*(self._steps.get(at, ()) for at in steps))
            is_blind = any(rates and region not in heard for region, rates in outage.before.items())
            is_complete = outage.is_complete and not (is_blind and missing)
            yield Estimate(outage.region, from_s, to_s, missing, assumed, is_complete)

    def _compare(
        self, outage: _Outage, steps: Sequence[int], now_s: float
    ) -> tuple[ByService, ByService]:
        """Return the requests that were expected in all regions in these steps, and that arrived."""
        expected = defaultdict[str, float](float)
        for region, rates in outage.before.items():
            # Nothing is known about a region that is reachable but silent, so it is left out.
            seconds = sum(
                STEP_S if region in self._steps.get(at, ()) else self._down_s(region, at)
                for at in steps
            )
            for name, rate in rates.items():
                expected[name] += rate * seconds
        arrived = _totals(counts for at in steps for counts in self._steps.get(at, {}).values())

        # Clients return slowly, so only the total of all regions says how the traffic has changed.
        if outage.to_s + STEP_S + BASELINE_S + DELAY_S <= now_s:
            after_s = start_of(outage.to_s, STEP_S) + STEP_S
            after = self._rates(after_s)
            is_disturbed = any(one.seconds_in(after_s, BASELINE_S) for one in self._recent)
            if after.keys() >= outage.before.keys() and not is_disturbed:
                totals = _totals(after.values())
                for name, rate in _totals(outage.before.values()).items():
                    if rate and totals.get(name):
                        expected[name] *= (1 + totals[name] / rate) / 2
        return expected, arrived

    def _assumed(self, outage: _Outage, minute_s: int) -> float:
        """Return `Estimate.assumed`."""
        region = outage.region
        rate = sum(outage.before[region].values())
        return sum(
            sum(self._steps[at][region].values())
            if region in self._steps.get(at, ())
            else rate * (STEP_S - self._down_s(region, at))
            for at in range(minute_s, minute_s + MINUTE_S, STEP_S)
        )

    def _down_s(self, region: str, step: int) -> float:
        down_s = sum(one.seconds_in(step, STEP_S) for one in self._recent if one.region == region)
        return min(down_s, STEP_S)

    def _rates(self, from_s: int) -> Rates:
        """Return the mean rates in the BASELINE_S from a step on, of the regions that reported."""
        by_region = defaultdict[str, list[ByService]](list)
        for at in range(from_s, from_s + BASELINE_S, STEP_S):
            for region, counts in self._steps.get(at, {}).items():
                by_region[region].append(counts)
        for region, steps in by_region.items():
            # A region that has just started had no clients at first, and then for part of a step.
            if region not in self._steps.get(from_s - STEP_S, ()):
                first = next((index for index, counts in enumerate(steps) if counts), -1)
                del steps[: min(first + 1, len(steps) - 1)]
        return {
            region: {name: count / (len(steps) * STEP_S) for name, count in _totals(steps).items()}
            for region, steps in by_region.items()
        }


def _totals(parts: Iterable[ByService]) -> ByService:
    totals = defaultdict[str, float](float)
    for part in parts:
        for name, value in part.items():
            totals[name] += value
    return totals
