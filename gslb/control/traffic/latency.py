"""Histograms of response times, as nodes exchange them, and their percentiles.

Percentiles can't be averaged: if 90 % of the requests take 10 ms and 10 % take 5 s, the p95 is 5 s,
but the weighted mean of the two is 0.5 s. Pools and nodes are therefore combined by
adding their histograms.
"""

from bisect import bisect_left
from collections.abc import Iterable, Sequence
from itertools import accumulate
from operator import add

from gslb.common.metrics import TIMES

BUCKETS = len(TIMES) + 1  # the last bucket is for longer times

# The index of the first non-empty bucket, followed by the counts from there to the last non-empty
# bucket. A histogram without any requests is [].
Histogram = Sequence[int]


def from_counts(counts: Sequence[int]) -> Histogram:
    """Build a histogram from a count for each bucket."""
    used = [bucket for bucket, count in enumerate(counts) if count > 0]
    if not used:
        return []
    return [used[0], *(max(0, count) for count in counts[used[0] : used[-1] + 1])]


def is_histogram(counts: Sequence[int]) -> bool:
    """Return whether the counts from another node end within the last bucket."""
    return not counts or counts[0] + len(counts) - 1 <= BUCKETS


def add_to(counts: list[int], histogram: Histogram) -> None:
    """Add a histogram to `counts`, which has a number for each bucket."""
    if histogram:
        buckets = slice(histogram[0], histogram[0] + len(histogram) - 1)
        counts[buckets] = map(add, counts[buckets], histogram[1:], strict=False)


def merge(histograms: Iterable[Histogram]) -> Histogram:
    """Return the sum of histograms."""
    counts = [0] * BUCKETS
    for histogram in histograms:
        add_to(counts, histogram)
    return from_counts(counts)


def p95_of(histogram: Histogram) -> float | None:
    """Return the 95th percentile in seconds, or None if there are no requests."""
    counts = [0] * BUCKETS
    add_to(counts, histogram)
    return percentile(list(accumulate(counts)), 0.95)


def percentile(sums: Sequence[int], share: float, bounds: Sequence[float] = TIMES) -> float | None:
    """Return the time within which a share of the requests finished.

    Args:
        sums: The cumulative number of requests up to each bound, followed by the total.
        share: The percentile, from 0 to 1.
        bounds: The upper bounds of the buckets, in seconds.

    Returns:
        The harmonic mean of the bucket's bounds in seconds, or None if there are no requests.
        With TIMES, it differs from every time in the bucket by less than 5 %.
    """
    if not sums[-1]:
        return None
    bucket = bisect_left(sums, share * sums[-1])
    if bucket in {0, len(bounds)}:  # shorter or longer than all bounds
        return bounds[min(bucket, len(bounds) - 1)]
    low, high = bounds[bucket - 1 : bucket + 1]
    return round(2 * low * high / (low + high), 6)
