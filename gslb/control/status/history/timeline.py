"""Samples of the cluster's traffic, as series for the dashboard and as a summary of failures.

A node stores a `Moment` every 5 s. If twelve in a row show 100 requests a second for a service, of
which 4 % fail, the summary has one period with about 6,000 requests and 240 failures.
"""

from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass

from gslb.control.status.history.models import PeriodTraffic, ServiceImpact, TimelineResponse

MOMENT_S = 5.0  # the interval between two samples
KEPT_S = 86_400.0  # the history has the samples of this time
GAP_S = 60.0  # samples that are further apart belong to different periods
FAILURES_MAX = 10  # in one sample
POINTS_MAX = 400  # in one series


@dataclass(frozen=True, slots=True)
class FailureRate:
    """A service whose requests fail. `where` is a region, or some of its nodes."""

    service: str
    where: str
    requests_per_s: float
    error_rate: float
    region: str


@dataclass(frozen=True, slots=True)
class Moment:
    """The traffic that `gslb status` showed at one time.

    Attributes:
        at_s: Its Unix time.
        regions: The requests per second of the regions that were reporting.
        queries_per_s: The DNS queries of all edges.
    """

    at_s: float
    requests_per_s: float
    error_rate: float | None
    p95_s: float | None
    regions: Mapping[str, float]
    queries_per_s: float | None = None
    failures: tuple[FailureRate, ...] = ()


def time_series(moments: Sequence[Moment], from_s: float, to_s: float) -> TimelineResponse:
    """Return the series for the samples of a time range."""
    names = sorted({name for moment in moments for name in moment.regions})
    return TimelineResponse(
        from_unix_s=from_s,
        to_unix_s=to_s,
        times=[moment.at_s for moment in moments],
        requests_per_s=[moment.requests_per_s for moment in moments],
        error_rate=[moment.error_rate for moment in moments],
        p95_s=[moment.p95_s for moment in moments],
        queries_per_s=[moment.queries_per_s for moment in moments],
        regions={name: [moment.regions.get(name) for moment in moments] for name in names},
    )


def period_traffic(moments: Sequence[Moment], subject: str | None) -> PeriodTraffic:
    """Return when requests were counted, and when those of a region, a service or any failed."""
    by_service = defaultdict[tuple[str, str], dict[float, FailureRate]](dict)
    for moment in moments:
        for failure in moment.failures:
            if subject in {None, failure.service, failure.region}:
                by_service[failure.service, failure.where][moment.at_s] = failure

    impacts = []
    for (service, where), by_time in by_service.items():
        for times in _periods(by_time):
            samples = [by_time[at_s] for at_s in times]
            requests = sum(sample.requests_per_s for sample in samples)
            failed = sum(sample.requests_per_s * sample.error_rate for sample in samples)
            impacts.append(
                ServiceImpact(
                    service=service,
                    where=where,
                    from_unix_s=times[0],
                    to_unix_s=times[-1],
                    requests=max(1, round(requests * MOMENT_S)),
                    failed=round(failed * MOMENT_S),
                )
            )
    impacts.sort(key=lambda impact: -impact.failed)

    counted = _periods(moment.at_s for moment in moments if moment.regions)
    return PeriodTraffic(failures=impacts, counted=[(times[0], times[-1]) for times in counted])


def _periods(times: Iterable[float]) -> list[list[float]]:
    """Split ascending times at each gap."""
    periods: list[list[float]] = []
    for at_s in times:
        if not periods or at_s - periods[-1][-1] > GAP_S:
            periods.append([])
        periods[-1].append(at_s)
    return periods
