"""Summarizes a region's request rate, success rate and percentiles over a sliding window.

Control samples the workers' counters (sampler.py). A summary is the difference of two samples.
"""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import accumulate

from gslb.balancer.server_stats import PoolCounters, ServerStats
from gslb.common.json_documents import json_fields
from gslb.common.metrics import TIMES
from gslb.common.telemetry import MICROSECONDS, Cells
from gslb.control.traffic.latency import BUCKETS, Histogram, from_counts, percentile
from gslb.control.traffic.models import RequestStatistics, TrafficSummary
from gslb.model import ServerKey

PERCENTILES = (("p50", 0.50), ("p95", 0.95), ("p99", 0.99))


@dataclass(frozen=True, slots=True)
class PoolSample:
    """The counters of one pool.

    In a TCP pool, a request is a connection, and its time ends when it has a server.

    Attributes:
        requests: The finished requests.
        failed: The requests with a 5xx status, or the connections without a server.
        times: The cells of the histogram: a count for each bucket of TIMES, one for longer times,
            and the sum of all times in microseconds.
        client_errors: The requests with a 4xx status.
    """

    requests: int = 0
    failed: int = 0
    times: Sequence[int] = (0,) * (len(TIMES) + 2)
    client_errors: int = 0


@dataclass(frozen=True, slots=True)
class TrafficSample:
    """The counters of all pools at one time.

    Attributes:
        at: The time of the sample, in seconds on the monotonic clock.
        removed: The requests of pools that are no longer configured. They keep the region's total
            from decreasing.
        servers: The counters of each pool's servers.
        cells: A copy of each worker's cells, for the histograms of servers. Few samples have it.
    """

    at: float
    pools: Mapping[str, PoolSample]
    removed: int = 0
    servers: Mapping[str, PoolCounters] = field(default_factory=dict)
    cells: Sequence[Cells] | None = None


def server_changes(old: TrafficSample, new: TrafficSample) -> dict[ServerKey, ServerStats]:
    """Return what each server has done between two samples. Idle servers are omitted."""
    return {
        ServerKey(pool, server): change
        for pool, counters in new.servers.items()
        for server, change in counters.since(old.servers.get(pool, counters))
    }


def summary(old: TrafficSample, new: TrafficSample, active: Mapping[str, int]) -> TrafficSummary:
    """Summarize the traffic of a region and of each of its pools.

    Args:
        old: The sample at the start of the window.
        new: The sample at its end.
        active: The number of servers in use, by pool.
    """
    window_s = new.at - old.at
    changes = {
        name: change_between(old.pools.get(name, PoolSample()), pool)
        for name, pool in new.pools.items()
    }
    pools = {
        name: _statistics(change, window_s, new.pools[name].requests, active.get(name, 0))
        for name, change in changes.items()
    }
    total_requests = new.removed + sum(pool.requests for pool in new.pools.values())
    region = _statistics(_sum(changes.values()), window_s, total_requests, sum(active.values()))
    return TrafficSummary(**json_fields(region), window_s=round(window_s, 3), pools=pools)


def change_between(old: PoolSample, new: PoolSample) -> PoolSample:
    """Return the requests of a pool between two samples."""
    if new == old:
        return PoolSample()
    times = [now - before for before, now in zip(old.times, new.times, strict=True)]
    return PoolSample(new.requests - old.requests, new.failed - old.failed, times)


def _sum(samples: Iterable[PoolSample]) -> PoolSample:
    busy = [PoolSample(), *(sample for sample in samples if sample.requests)]
    requests = sum(sample.requests for sample in busy)
    failed = sum(sample.failed for sample in busy)
    times = [sum(counts) for counts in zip(*(sample.times for sample in busy), strict=True)]
    return PoolSample(requests, failed, times)


def _statistics(
    change: PoolSample, window_s: float, total_requests: int, active_servers: int
) -> RequestStatistics:
    requests = change.requests
    *counts, total_us = change.times
    sums = list(accumulate(counts))
    average_s = round(total_us / MICROSECONDS / sums[-1], 6) if sums[-1] else None
    p50, p95, p99 = (percentile(sums, share) for _, share in PERCENTILES)
    return RequestStatistics(
        total_requests=total_requests,
        requests_per_second=round(requests / window_s, 3) if window_s > 0 else 0.0,
        success_rate=round(1 - change.failed / requests, 6) if requests else None,
        average_response_time=average_s,
        p50=p50,
        p95=p95,
        p99=p99,
        active_servers=active_servers,
    )


def response_times(old: TrafficSample, new: TrafficSample, pools: Iterable[str]) -> Histogram:
    """Return the response times of some pools between two samples."""
    changes = (change_between(old.pools.get(name, PoolSample()), new.pools[name]) for name in pools)
    return from_counts(_sum(changes).times[:BUCKETS])
