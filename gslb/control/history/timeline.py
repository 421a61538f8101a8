"""Turns the traffic of a time range into series for the dashboard's timeline."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Sequence
from typing import NamedTuple

from gslb.control.history.models import TimelineResponse
from gslb.control.history.sums import Sums
from gslb.control.traffic.latency import merge, p95_of
from gslb.model.identifiers import NodeId

POINTS_MAX = 400


class Moment(NamedTuple):
    """One point of the timeline.

    Attributes:
        at_s: Its Unix time.
        regions: The requests per second, by region.
        queries_per_s: The DNS queries of all edges. They are known only for the last half hour.
    """

    at_s: float
    requests_per_s: float
    failed_share: float | None
    p95_s: float | None
    regions: dict[str, float]
    queries_per_s: float | None = None


def moments(rows: Iterable[Sums], span_s: int) -> list[Moment]:
    """Return a point for each minute or hour in the rows of region nodes, oldest first."""
    by_time: dict[int, list[Sums]] = {}
    for row in rows:
        by_time.setdefault(row.at_s, []).append(row)
    return [_moment(at_s, span_s, by_time[at_s]) for at_s in sorted(by_time)]


def _moment(at_s: int, span_s: int, rows: Sequence[Sums]) -> Moment:
    by_region = Counter[str]()
    failed = 0
    for row in rows:
        row_requests, row_failed, _ = row.counts
        by_region[NodeId.parse(row.node).name] += sum(row_requests)
        failed += sum(row_failed)
    requests = by_region.total()
    return Moment(
        at_s=at_s + span_s / 2,
        requests_per_s=round(requests / span_s, 3),
        failed_share=failed / requests if requests else None,
        p95_s=p95_of(merge(row.histogram() for row in rows)),
        regions={name: round(count / span_s, 3) for name, count in by_region.items()},
    )


def time_series(points: Sequence[Moment], from_s: float, to_s: float) -> TimelineResponse:
    """Return the series of a time range, with at most POINTS_MAX evenly spaced points."""
    in_range = [point for point in points if from_s <= point.at_s <= to_s]
    step = max(1, -(-len(in_range) // POINTS_MAX))
    sample = in_range[::-step][::-1]  # this includes the newest point
    names = sorted({name for point in sample for name in point.regions})
    return TimelineResponse(
        from_unix_s=from_s,
        to_unix_s=to_s,
        times=[point.at_s for point in sample],
        requests_per_s=[point.requests_per_s for point in sample],
        failed_share=[point.failed_share for point in sample],
        p95_s=[point.p95_s for point in sample],
        queries_per_s=[point.queries_per_s for point in sample],
        regions={name: [point.regions.get(name) for point in sample] for name in names},
    )
