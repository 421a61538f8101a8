"""Computes the figures of a report from what an edge has stored."""

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import replace
from functools import cache
from itertools import accumulate
from typing import NamedTuple

from gslb.common.metrics import SECONDS
from gslb.control.availability.models import AvailabilityReport, Figures, Gap, ReportedOutage
from gslb.control.availability.sums import (
    COLUMNS,
    FAILED,
    MAINTENANCE,
    REQUESTS,
    SLOW,
    STEP_S,
    TIMED,
    UNANSWERED,
    Estimate,
    Period,
    Stored,
    extend,
)

GAP_MIN_S = 1.0
FRONT_DOORS = "front doors"  # stands for the region of the requests that only an edge has counted
CRASH_S = 2 * STEP_S  # from the last sums of a node that dies, until DNS no longer has its address
_NOTHING = (0,) * COLUMNS
Minutes = Mapping[tuple[int, str], tuple[int, int]]  # see `AvailabilityDatabase.minutes`


class ServiceTerms(NamedTuple):
    """What the configuration says about a service."""

    regions: Collection[str]
    objective: float | None
    ttl_s: float


def confirmed(stored: Stored, minutes: Minutes) -> Stored:
    """Drop the estimates for minutes in which the region turns out to have served its clients.

    An edge that is cut off takes the regions for unreachable, and gets their sums only afterwards.
    """

    def is_refuted(one: Estimate) -> bool:
        unexpected = minutes.get((one.minute_s, one.region), (0, 0))[0] - one.assumed
        return (
            (one.is_complete or bool(one.missing))
            and unexpected > sum(one.missing.values()) / 2
            and any(
                from_s <= one.from_s and one.to_s <= to_s
                for from_s, to_s in stored.counted.get(one.region, ())
            )
        )

    return replace(stored, estimates=[one for one in stored.estimates if not is_refuted(one)])


def build_report(
    stored: Stored,
    period: Period,
    services: Mapping[str, ServiceTerms],
    only: str | None,
    node: str,
) -> AvailabilityReport:
    """Return a report without incidents and drills, for all services or `only` one."""
    missing = defaultdict[str, defaultdict[str, float]](lambda: defaultdict(float))
    for estimate in stored.estimates:
        for name, count in estimate.missing.items():
            missing[name][estimate.region] += count
    counts: dict[str, dict[str, Sequence[int]]] = {
        name: dict.fromkeys(terms.regions, _NOTHING) for name, terms in services.items()
    }
    for name, by_region in missing.items():
        counts.setdefault(name, {}).update(dict.fromkeys(by_region, _NOTHING))
    for region, by_service in stored.counts.items():
        for name, own in by_service.items():
            if any(own):
                counts.setdefault(name, {})[region or FRONT_DOORS] = own
    if only is not None:
        counts = {only: counts.get(only, {})}

    regions = sorted({region for own in counts.values() for region in own})
    outages = _outages((one for one in stored.estimates if one.region in regions), only)
    ttl_s = max((services[name].ttl_s for name in counts if name in services), default=0.0)
    gaps = {region: _gaps(stored, region, period, ttl_s) for region in ("", *regions)}
    gaps[FRONT_DOORS] = []  # they are those of the edges

    @cache
    def no_data_s(*names: str) -> int:
        joined = _joined(gap for name in ("", *names) for gap in gaps[name])
        return round(sum(to_s - from_s for from_s, to_s in joined))

    def figures(name: str | None, region: str | None, whole: int | None) -> Figures:
        """Add up a service's cells, or a region's, or all. `whole` is what a share refers to."""
        cells = [
            (service, place)
            for service in (counts if name is None else [name])
            for place in (counts[service] if region is None else [region])
            if place in counts[service]
        ]
        rows = (counts[service][place] for service, place in cells)
        return _figures(
            name,
            region,
            list(map(sum, zip(_NOTHING, *rows, strict=True))),
            round(sum(missing[service][place] for service, place in cells)),
            whole,
            no_data_s(*sorted({place for _, place in cells})),
        )

    total = figures(None, None, None)
    rows: list[Figures] = []
    for name in sorted(counts):
        own_total = figures(name, None, total.requests)
        objective = services[name].objective if name in services else None
        rows.append(_with_budget(own_total, objective))
        rows += (figures(name, region, own_total.requests) for region in sorted(counts[name]))
    return AvailabilityReport(
        from_unix_s=period[0],
        to_unix_s=period[1],
        node=node,
        total=total,
        regions=[figures(None, region, total.requests) for region in regions],
        services=rows,
        outages=outages,
        gaps=_grouped(gaps),
    )


def _figures(
    service: str | None,
    region: str | None,
    counts: Sequence[int],
    missing: int,
    whole: int | None,
    no_data_s: int,
) -> Figures:
    failed = counts[FAILED]
    # A slow request is counted before it fails, so a period may have only its failure.
    requests = max(counts[REQUESTS], failed)
    times = list(accumulate(counts[TIMED:]))
    return Figures(
        service=service,
        region=region,
        requests=requests,
        failed=failed,
        availability=_ratio(requests - failed, requests),
        estimated_missing=missing,
        estimated_availability=_ratio(requests - failed, requests + missing),
        maintenance=counts[MAINTENANCE],
        unanswered=counts[UNANSWERED],
        slow=counts[SLOW],
        median_s=_percentile(times, counts[SLOW], 0.5),
        p95_s=_percentile(times, counts[SLOW], 0.95),
        share=_ratio(requests, requests if whole is None else whole),
        no_data_s=no_data_s,
    )


def _ratio(part: float, whole: float) -> float | None:
    return part / whole if whole else None


def _percentile(sums: Sequence[int], slow: int, share: float) -> float | None:
    """Interpolate within a bucket, as Prometheus does. Slow requests have no time, and come last."""
    rank = share * (sums[-1] + slow)
    bucket = bisect_left(sums, rank)
    if not rank or bucket >= len(SECONDS):
        return None
    low_s, below = (SECONDS[bucket - 1], sums[bucket - 1]) if bucket else (0.0, 0)
    return round(low_s + (SECONDS[bucket] - low_s) * (rank - below) / (sums[bucket] - below), 4)


def _with_budget(figures: Figures, objective: float | None) -> Figures:
    if objective is None:
        return figures
    budget = (1 - objective) * (figures.requests + figures.estimated_missing)
    left = _ratio(budget - figures.failed - figures.estimated_missing, budget)
    return replace(
        figures,
        objective=round(objective, 10),
        budget_left=None if left is None else round(left, 6) + 0.0,  # never -0.0
    )


def _outages(estimates: Iterable[Estimate], only: str | None) -> list[ReportedOutage]:
    """Join the estimates of consecutive minutes."""
    runs: list[list[Estimate]] = []
    latest: dict[str, list[Estimate]] = {}
    for one in estimates:
        if one.region not in latest or one.from_s > latest[one.region][-1].to_s:
            runs.append([])
            latest[one.region] = runs[-1]
        latest[one.region].append(one)
    return [
        ReportedOutage(
            region=run[0].region,
            from_unix_s=run[0].from_s,
            to_unix_s=run[-1].to_s,
            is_complete=all(one.is_complete for one in run),
            estimated_missing=round(
                sum(one.missing.get(only, 0) if only else sum(one.missing.values()) for one in run)
            ),
        )
        for run in runs
    ]


def _gaps(stored: Stored, region: str, period: Period, ttl_s: float) -> list[Period]:
    """Return when a region's requests were neither counted nor estimated, or may have been lost.

    If one of its nodes dies, the others go on counting, but clients use its address for the TTL.
    """
    estimates = [one for one in stored.estimates if one.region == region]
    doubtful = [(one.from_s, one.to_s) for one in estimates if not one.is_complete]
    for from_s, to_s in stored.crashed.get(region, ()):
        doubtful.append((from_s, min(to_s, from_s + CRASH_S + ttl_s)))
    unknown = [*_outside(stored.counted.get(region, ()), period), *doubtful]
    estimated = [(one.from_s, one.to_s) for one in estimates if one.is_complete]
    gaps = _outside([*_outside(unknown, period), *estimated], period)
    return [(from_s, to_s) for from_s, to_s in gaps if to_s - from_s >= GAP_MIN_S]


def _outside(periods: Iterable[Period], whole: Period) -> list[Period]:
    """Return the parts of `whole` that are in none of the periods."""
    done_s, end_s = whole
    parts = []
    for from_s, to_s in [*_joined(periods), (end_s, end_s)]:
        if min(from_s, end_s) > done_s:
            parts.append((done_s, min(from_s, end_s)))
        done_s = max(done_s, to_s)
    return parts


def _joined(periods: Iterable[Period]) -> list[Period]:
    joined: list[Period] = []
    for period in sorted(periods):
        extend(joined, *period)
    return joined


def _grouped(gaps: Mapping[str, Sequence[Period]]) -> list[Gap]:
    regions = defaultdict[Period, list[str]](list)
    for region, periods in gaps.items():
        for period in periods:
            if region:
                regions[period].append(region)
    found = sorted([*regions.items(), *((period, []) for period in gaps[""])])
    return [Gap(from_unix_s=from_s, to_unix_s=to_s, regions=own) for (from_s, to_s), own in found]
