"""Derives from a node's counters whether it still serves most clients. See slow_probes.py."""

from collections.abc import Collection, Mapping, Sequence

from gslb.control.traffic.summary import TrafficSample
from gslb.health.regions.slow_probes import Throughput, keeps_serving


def throughput(
    samples: Sequence[TrafficSample], pools: Collection[str], service_of: Mapping[str, str]
) -> Throughput | None:
    """Compare the last step of the samples with all of them. Return None if nobody was served.

    Args:
        samples: Those of the last minute, oldest first.
        pools: The pools that serve clients.
        service_of: By pool, the service for which it speaks.
    """
    if len(samples) < 2:
        return None
    usual = _successes_per_s(samples[0], samples[-1], pools)
    recent = _successes_per_s(samples[-2], samples[-1], pools)
    if not any(usual.values()):
        return None

    services: dict[str, bool] = {}
    for pool, service in service_of.items():
        if usual.get(pool):
            serves = keeps_serving(recent[pool], usual[pool])
            services[service] = services.get(service, True) and serves
    return Throughput(keeps_serving(sum(recent.values()), sum(usual.values())), services)


def _successes_per_s(
    old: TrafficSample, new: TrafficSample, pools: Collection[str]
) -> dict[str, float]:
    return {
        pool: max(0, _successes(new, pool) - _successes(old, pool)) / (new.at - old.at)
        for pool in pools
    }


def _successes(sample: TrafficSample, pool: str) -> int:
    counts = sample.pools.get(pool)
    return 0 if counts is None else counts.requests - counts.failed - counts.client_errors
