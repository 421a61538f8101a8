"""Decides which samples of servers are stored, and combines those of several steps or nodes.

If web-1 gave 100 responses in 10 ms each to one node, and 300 in 50 ms to another, the sample of its
region has 400 responses with a mean of 40 ms.
"""

import math
from collections import defaultdict
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import replace
from itertools import chain, zip_longest

from gslb.balancer.server_stats import NOTHING, ServerStats
from gslb.control.traffic.history.models import (
    SERVERS_MAX,
    HistoryReply,
    RegionSeries,
    ServerSample,
)
from gslb.model import ServerKey

UP = "up"
LOAD_CHANGE_MIN = 0.1  # the CPU and memory of an idle server vary by less than this


class Interval:
    """Adds up what the servers do from `start_s`, which is a Unix time, until the next minute."""

    def __init__(self, start_s: int) -> None:
        self.start_s = start_s
        self.counts: dict[ServerKey, ServerStats] = {}

    def add(self, changes: Mapping[ServerKey, ServerStats]) -> None:
        for key, change in changes.items():
            before = self.counts.get(key, NOTHING)
            self.counts[key] = ServerStats(
                answers=before.answers + change.answers,
                errors=before.errors + change.errors,
                lost=before.lost + change.lost,
                seconds=before.seconds + change.seconds,
            )

    def sample(
        self, key: ServerKey, gauges: ServerStats, state: str, check_age_s: float | None
    ) -> ServerSample:
        """Return a server's counts, with its current gauges and health."""
        counts = self.counts.get(key, NOTHING)
        return ServerSample(
            self.start_s,
            state,
            requests=counts.total,
            failed_requests=counts.failed,
            responses=counts.answers,
            average_s=counts.average_s,
            active_requests=gauges.active,
            cpu_usage=gauges.cpu,
            memory_usage=gauges.memory,
            check_age_s=check_age_s,
        )


def worth_storing(
    samples: Mapping[ServerKey, ServerSample], stored: Mapping[ServerKey, ServerSample]
) -> dict[ServerKey, ServerSample]:
    """Omit the idle servers that haven't changed since their last `stored` sample.

    One that is out of use while its pool is busy stays, because it explains the load of the others.
    """
    busy_pools = {key.pool for key, sample in samples.items() if sample.requests}
    unremarkable = ServerSample(0, UP)
    return {
        key: sample
        for key, sample in samples.items()
        if sample.requests
        or sample.active_requests
        or (sample.state != UP and key.pool in busy_pools)
        or _has_changed(stored.get(key, unremarkable), sample)
    }


def _has_changed(old: ServerSample, new: ServerSample) -> bool:
    cpu_change = abs((new.cpu_usage or 0) - (old.cpu_usage or 0))
    memory_change = abs((new.memory_usage or 0) - (old.memory_usage or 0))
    return new.state != old.state or max(cpu_change, memory_change) >= LOAD_CHANGE_MIN


def most_notable(
    slowest_s: Mapping[ServerKey, float], failures: Mapping[ServerKey, float]
) -> list[ServerKey]:
    """Choose SERVERS_MAX servers: each pool's slowest and most failing one, then its second, etc."""
    rankings: list[list[ServerKey]] = []
    for scores in (failures, slowest_s):
        by_pool = defaultdict[str, list[ServerKey]](list)
        for key in sorted(scores, key=scores.__getitem__, reverse=True):
            by_pool[key.pool].append(key)
        rankings += by_pool.values()
    in_turns = filter(None, chain.from_iterable(zip_longest(*rankings)))
    return list(dict.fromkeys(in_turns))[:SERVERS_MAX]


def merge(region: str, replies: Sequence[HistoryReply]) -> tuple[list[RegionSeries], int]:
    """Sum the replies of a region's nodes. Return the servers, and how many more match."""
    steps: dict[ServerKey, dict[float, list[ServerSample]]] = {}
    truncated_lists = []
    for reply in replies:
        keys = [ServerKey(series.pool, series.server) for series in reply.servers]
        if reply.omitted:
            truncated_lists.append(set(keys))
        for key, series in zip(keys, reply.servers, strict=True):
            for sample in series.samples:
                steps.setdefault(key, {}).setdefault(sample.at_unix_s, []).append(sample)

    servers = []
    for key, by_time in steps.items():
        samples = tuple(_combined(by_time[at_s], sum) for at_s in sorted(by_time))
        is_partial = any(key not in listed for listed in truncated_lists)
        total = _combined(samples, max)
        servers.append(
            RegionSeries(*key, samples, region=region, total=total, is_partial=is_partial)
        )
    servers.sort(key=lambda series: (series.pool, -_slowness(series.total), series.server))
    matching = max((len(reply.servers) + reply.omitted for reply in replies), default=0)
    return servers, max(0, matching - len(servers))


def _slowness(sample: ServerSample) -> float:
    if sample.average_s is not None:
        return sample.average_s
    return math.inf if sample.requests or sample.active_requests else 0.0  # it has never responded


def _combined(
    samples: Sequence[ServerSample], combine_active: Callable[[Iterable[int]], int]
) -> ServerSample:
    """Combine samples. The active requests of nodes add up, but those of successive steps don't."""
    if len(samples) == 1:
        return samples[0]
    responses = sum(sample.responses for sample in samples)
    took_s = sum(sample.responses * (sample.average_s or 0) for sample in samples)
    return replace(
        samples[0],
        state=min((sample.state for sample in samples if sample.state != UP), default=UP),
        requests=sum(sample.requests for sample in samples),
        failed_requests=sum(sample.failed_requests for sample in samples),
        responses=responses,
        average_s=round(took_s / responses, 6) if responses else None,
        active_requests=combine_active(sample.active_requests for sample in samples),
        cpu_usage=_highest(sample.cpu_usage for sample in samples),
        memory_usage=_highest(sample.memory_usage for sample in samples),
        check_age_s=_highest(sample.check_age_s for sample in samples),
    )


def _highest(values: Iterable[float | None]) -> float | None:
    return max((value for value in values if value is not None), default=None)
