"""Finds outliers: servers that are slower or fail more often than the rest of their pool.

One test finds all of them: a server has more bad requests than the better half of its pool,
steadily, and more than chance explains. A bad request is one that failed, failed on a particular
path, or was slow. If more than half of the servers are alike, nothing is reported: the rules
`error_rate` and `latency` cover the problems of a whole pool.
"""

from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass
from itertools import pairwise
from math import log
from operator import add, sub
from typing import Literal

from gslb.balancer.server_stats import PoolCounters
from gslb.common.metrics import TIMES
from gslb.common.telemetry import MICROSECONDS

# No server reaches all of these thresholds in a normal week with deployments. Above all, it must be
# bad in each third of the window: a restart or a garbage collection ends sooner, and a server that
# has just started has no first third.
STEADY = 0.25  # each third must have at least this fraction of the server's share of bad requests
# −ln of the significance level, 1 in 160,000: 11 failures at one of 3 servers, or 18 at one of 2.
CHANCE = 12.0
BAD_MIN = 10  # fewer bad requests are an accident
FAILED_SHARE = 0.01  # healthy servers lose single requests, not one in a hundred
# A few long requests, such as reports and downloads, raise the average of a server that isn't slow.
LONG_SHARE = 0.25
# The factor over its peers. Older machines and servers in other zones take up to twice as long.
WORSE = 3.0
SLOWER_S = 0.1  # nobody notices a smaller difference


@dataclass(frozen=True, slots=True)
class Outlier:
    """A server that performs worse than its peers.

    Attributes:
        server: Its id.
        value: Its share of failed requests, or its average response time in seconds.
        usual: The same value for its peers.
        bad: The number of its bad requests.
    """

    server: str
    value: float
    usual: float
    bad: float


class PoolWindow:
    """The traffic of a pool's servers during a time window, and during each third of it.

    Args:
        marks: The counters at the start of the window and after each third.
        ignored: The servers that are not in use.
    """

    def __init__(self, marks: Sequence[PoolCounters], ignored: Collection[str] = ()) -> None:
        aligned = [marks[-1]]
        for sample in reversed(marks[:-1]):
            aligned.append(sample.aligned(aligned[-1]))
        self._samples = aligned[::-1]
        self.servers = marks[-1].servers
        self._ignored = ignored
        self._answers = self._increase("answers")
        self._lost = self._increase("lost")
        self._requests = list(map(add, self._answers, self._lost, strict=False))
        self.total = sum(self._requests)

    def _increase(self, column: str) -> list[int]:
        """Return how much a counter of each server rose during the window; 0 for ignored ones."""
        increases = list(
            map(
                sub,
                getattr(self._samples[-1], column),
                getattr(self._samples[0], column),
                strict=False,
            )
        )
        if self._ignored:
            return [
                0 if server in self._ignored else increase
                for server, increase in zip(self.servers, increases, strict=True)
            ]
        return increases

    def _increase_by_third(self, column: str, index: int) -> list[int]:
        return [
            getattr(new, column)[index] - getattr(old, column)[index]
            for old, new in pairwise(self._samples)
        ]

    def _requests_in_thirds(self, index: int) -> Iterable[int]:
        return map(
            add,
            self._increase_by_third("answers", index),
            self._increase_by_third("lost", index),
            strict=False,
        )

    def failing(self, column: Literal["errors", "lost", "client_errors"]) -> list[Outlier]:
        """Return the servers with more failures of one kind than their peers.

        Args:
            column: "errors" for 5xx responses, "lost" for lost requests, or "client_errors" for 4xx
                responses.
        """

        def thirds(index: int) -> Iterable[tuple[float, float]]:
            return zip(
                self._requests_in_thirds(index), self._increase_by_third(column, index), strict=True
            )

        bad = self._lost if column == "lost" else self._increase(column)
        by_index = outliers(self._requests, bad, FAILED_SHARE, thirds)
        return [
            self._failure_outlier(index, bad[index], usual) for index, usual in by_index.items()
        ]

    def failing_on(self, failed: Mapping[str, Sequence[int]]) -> list[Outlier]:
        """Return the servers that fail on a path on which their peers don't.

        Args:
            failed: By server, the failures on this path in each third.
        """
        if max(map(sum, failed.values()), default=0) < BAD_MIN:
            return []
        counts = [failed.get(server, (0, 0, 0)) for server in self.servers]

        def thirds(index: int) -> Iterable[tuple[float, float]]:
            return zip(self._requests_in_thirds(index), counts[index], strict=True)

        by_index = outliers(self._requests, list(map(sum, counts)), 0.0, thirds)
        return [
            self._failure_outlier(index, sum(counts[index]), usual)
            for index, usual in by_index.items()
        ]

    def _failure_outlier(self, index: int, bad: int, usual: float) -> Outlier:
        return Outlier(self.servers[index], bad / self._requests[index], usual, bad)

    def slow(self, times: Callable[[], Iterable[int]]) -> list[Outlier]:
        """Return the servers that are slower than their peers.

        Args:
            times: Returns the pool's recent response times: a count for each bucket of TIMES.
        """
        # Errors are often fast, so a server with many of them is no reference for the others.
        answers = [
            0 if 10 * errors > count else count
            for count, errors in zip(self._answers, self._increase("errors"), strict=True)
        ]
        took_s = [took_us / MICROSECONDS for took_us in self._increase("took_us")]
        averages = [
            took / count if count else 0.0 for took, count in zip(took_s, answers, strict=True)
        ]
        ranked = sorted(average for average, count in zip(averages, answers, strict=True) if count)
        usual = ranked[(len(ranked) - 1) // 2] if ranked else 0.0
        limit_s = max(WORSE * usual, usual + SLOWER_S)
        if not ranked or ranked[-1] < limit_s:
            return []
        slow_buckets = [
            (bucket_s, count)
            for count, bucket_s in zip(times(), TIMES, strict=False)
            if count and bucket_s >= limit_s
        ]
        bad = [
            min(count, requests_min(took - count * usual, slow_buckets))
            if average >= limit_s
            else 0.0
            for count, took, average in zip(answers, took_s, averages, strict=True)
        ]

        def thirds(index: int) -> Iterable[tuple[float, float]]:
            for count, took_us in zip(
                self._increase_by_third("answers", index),
                self._increase_by_third("took_us", index),
                strict=True,
            ):
                yield count, count if took_us >= limit_s * count * MICROSECONDS else 0

        by_index = outliers(answers, bad, LONG_SHARE, thirds)
        return [
            Outlier(self.servers[index], averages[index], usual, bad[index]) for index in by_index
        ]


def requests_min(total_s: float, times: Sequence[tuple[float, int]]) -> float:
    """Return the minimum number of requests that can have taken `total_s` together.

    For a server, only the sum of the response times is counted, and a single download can make that
    large.

    Args:
        total_s: The sum of the response times.
        times: The pool's histogram as pairs of seconds and count, the longest last.
    """
    requests = 0.0
    remaining_s = total_s
    for took_s, count in reversed(times):
        if took_s <= total_s and remaining_s > 0:
            used = min(count, remaining_s / took_s)
            requests += used
            remaining_s -= used * took_s
    return requests


def outliers(
    requests: Sequence[float],
    bad: Sequence[float],
    share_min: float,
    thirds: Callable[[int], Iterable[tuple[float, float]]],
) -> dict[int, float]:
    """Find the servers with more bad requests than their peers.

    Args:
        requests: The number of requests of each server.
        bad: The number of bad requests of each server.
        share_min: The lowest share of bad requests that makes a server an outlier.
        thirds: Given a server's index, returns its requests and its bad requests in each third of
            the window.

    Returns:
        By the index of each outlier, its peers' share of bad requests.
    """
    if max(bad, default=0) < BAD_MIN:
        return {}
    ranked = sorted((bad[index] / count, index) for index, count in enumerate(requests) if count)
    peers_requests = 0.0
    peers_bad = 0.0
    by_index = {}
    for rank, (share, index) in enumerate(ranked):
        usual = peers_bad / peers_requests if peers_requests else 0.0
        is_worse = (
            2 * rank >= len(ranked)
            and bad[index] >= BAD_MIN
            and share >= max(share_min, WORSE * usual)
        )
        if (
            not is_worse
            or surprise(requests[index], bad[index], peers_requests, peers_bad) < CHANCE
        ):
            peers_requests += requests[index]
            peers_bad += bad[index]
        elif all(count and part >= STEADY * share * count for count, part in thirds(index)):
            by_index[index] = usual
    return by_index


def surprise(requests: float, bad: float, peers_requests: float, peers_bad: float) -> float:
    """Return −ln of the probability that one server got so many of the bad requests by chance.

    The probability is estimated with the Chernoff bound.
    """
    total = bad + peers_bad
    share = requests / (requests + peers_requests)
    nats = bad * log(bad / total / share)
    if peers_bad:
        nats += peers_bad * log(peers_bad / total / (1 - share))
    return nats
