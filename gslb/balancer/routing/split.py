"""Splits the requests of a route among several pools by weight.

Without a key, this is the smooth weighted round robin of nginx: add each pool's weight to its
credit, pick the highest credit, and subtract the total weight from it.

With a key, it is weighted rendezvous hashing (Schindelhauer, Schomaker: Weighted Distributed Hash
Tables, SPAA 2005): the highest score -w / ln(h) wins. So all workers agree, and a change of weights
moves only as many keys as necessary.
"""

import hashlib
import math
from collections.abc import Container, Iterator, Sequence

from gslb.balancer.request_key import RequestKey, parse_key
from gslb.http.request import Request
from gslb.model import Service, Spillover, Split

POOLS_MAX = 16  # per split: each costs an addition per request
# The pools that are left take the requests of the lost ones if they have this share of the weight,
# and so get at most four times their usual load. A smaller rest is a canary, or too small for that.
TAKEOVER_SHARE = 0.25


def is_depleted(weights: Sequence[tuple[str, int]], lost: Container[str]) -> bool:
    """Whether a split has pools besides the `lost` ones, but too few to take their requests."""
    remaining = sum(weight for name, weight in weights if name not in lost)
    return 0 < remaining < TAKEOVER_SHARE * sum(weight for _, weight in weights)


def may_leave_split(service: Service, region_failover: str) -> bool:
    """Whether a service's requests may leave a depleted split, in a region with this mode.

    `spillover: off` keeps them at one site, and a leader or a manual failback implies it. Nothing is
    redirected, because such a request couldn't come back to the last resort.
    """
    has_other_site = len(service.regions) > 1 and service.spillover is not Spillover.OFF
    return has_other_site and region_failover == "proxy"


def rendezvous(key: bytes, weights: Sequence[tuple[str, int]]) -> list[str]:
    """Rank the names for `key`, the best first. The weights must be positive."""
    scores = []
    for name, weight in weights:
        digest = hashlib.blake2b(key, digest_size=8, key=name.encode()[:64]).digest()
        share = ((int.from_bytes(digest) >> 12) + 0.5) * 2.0**-52  # never 0 and never 1 as a double
        scores.append((weight / -math.log(share), name))
    return [name for _, name in sorted(scores, reverse=True)]


class TrafficSplitter:
    """Chooses among the pools of one route by their weights. Each worker has its own."""

    __slots__ = ("_credits", "_key", "_total_weight", "pools", "unweighted", "weights")

    def __init__(self, split: Split) -> None:
        self.pools = tuple(name for name, _ in split.weights)
        self.unweighted = split.unweighted
        self.weights = split.weights
        self._total_weight = sum(weight for _, weight in self.weights)
        self._credits = dict.fromkeys(self.pools, 0)
        self._key: RequestKey | None = parse_key(split.key) if split.key else None

    def order(self, request: Request) -> Iterator[str]:
        """Yield the selected pool, and then the fallbacks for the case that it has no server.

        A request that lacks the key, such as a cookie, gets a pool by round robin.
        """
        key = self._key.of(request) if self._key is not None else None
        if key is not None:
            yield from rendezvous(key, self.weights)
            return
        credits_by_pool = self._credits
        for name, weight in self.weights:
            credits_by_pool[name] += weight
        first = max(credits_by_pool, key=credits_by_pool.__getitem__)
        credits_by_pool[first] -= self._total_weight
        yield first
        yield from sorted(
            (name for name, _ in self.weights if name != first),
            key=credits_by_pool.__getitem__,
            reverse=True,
        )


class PercentSampler:
    """Selects a percentage of all calls, evenly: 25 % is every fourth."""

    __slots__ = ("_credit", "_percent")

    def __init__(self, percent: float) -> None:
        self._percent = percent
        self._credit = 0.0

    def next(self) -> bool:
        """Return whether this call is selected."""
        self._credit += self._percent
        if self._credit < 100.0:
            return False
        self._credit -= 100.0
        return True
