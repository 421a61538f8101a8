"""A rate limit that one process counts by itself, and the keys of requests.

`LocalRateLimiter` is used by a node's only worker, by control for its whole node, and by a worker
for its share of the rate while control is unavailable. Several workers share a limit through quotas
(see `quota.py`).
"""

from __future__ import annotations

import ipaddress
from collections import OrderedDict
from functools import lru_cache
from hashlib import blake2b
from typing import Any

from gslb.balancer.limits.sliding_window import SlidingWindow
from gslb.balancer.limits.token_bucket import TokenBucket
from gslb.balancer.request_key import KINDS, RequestKey, parse_key
from gslb.http.request import Request
from gslb.model import RateLimit

# The keys that one limit remembers in one process. Beyond this, the least recently used key is
# evicted, and starts with a full bucket again. So the limit doesn't hold for a client that uses
# more keys than this in the time that a bucket takes to fill.
KEYS_MAX = 65_536
KEY_BYTES_MAX = 64  # longer keys are hashed: clients can't make keys expensive
NETWORKS_MAX = 4096  # size of the cache of `network`

EVERYBODY = b"*"
# The key of all requests that lack one, so that a client can't escape a limit by omitting a header.
NOBODY = b""

LIMIT_KINDS = ("all", "route", *(kind for kind in KINDS if kind != "path"), "path")

# The algorithm of a rate limit. The caller keeps one state for each key.
Meter = TokenBucket | SlidingWindow


def meter_of(limit: RateLimit) -> Meter:
    """Return the algorithm that `limit` names."""
    if limit.algorithm == "sliding_window":
        return SlidingWindow(limit.count, limit.period_s)
    return TokenBucket(limit.count / limit.period_s, limit.burst)


# Keys


class LimitKey:
    """Finds the key of a request for one limit, such as its client or its route.

    Args:
        text: The key as it is written in the configuration.
        prefix: How many leading bits of an IPv6 address identify a client.

    Raises:
        ValueError: The key is invalid. The message is meant for the user.
    """

    __slots__ = ("_key", "_prefix", "kind")

    def __init__(self, text: str, prefix: int) -> None:
        self.kind = text if text in {"all", "route"} else ""
        self._prefix = prefix
        self._key: RequestKey | None = None if self.kind else parse_key(text, LIMIT_KINDS)

    def of(self, request: Request, route: bytes) -> bytes:
        """Return the key, of at most KEY_BYTES_MAX bytes. `route` identifies the route."""
        key = self._key
        if key is None:
            return EVERYBODY if self.kind == "all" else route
        value = key.of(request)
        if not value:
            return NOBODY
        if key.kind == "client_ip":
            return network(value, self._prefix) if b":" in value else value
        return short(value)


def short(key: bytes) -> bytes:
    """Return `key`, or its hash if it is longer than KEY_BYTES_MAX."""
    return key if len(key) <= KEY_BYTES_MAX else blake2b(key, digest_size=16).hexdigest().encode()


@lru_cache(NETWORKS_MAX)
def network(address: bytes, prefix: int) -> bytes:
    """Return the /`prefix` network of an IPv6 address, as text. Other text is only shortened."""
    try:
        return str(ipaddress.IPv6Network((address.decode(), prefix), strict=False)).encode()
    except ValueError:
        return short(address)


# Counting


class LocalRateLimiter:
    """Counts requests against a rate limit, separately for each key, within one process.

    Args:
        meter: The algorithm and its rate.
        keys_max: How many keys are remembered. The least recently used one is evicted.
    """

    def __init__(self, meter: Meter, keys_max: int = KEYS_MAX) -> None:
        self.meter = meter
        self._keys_max = keys_max
        self._states: OrderedDict[bytes, Any] = OrderedDict()  # the most recently used last

    def __len__(self) -> int:
        return len(self._states)

    def _state(self, key: bytes) -> Any:
        return self._states.get(key, self.meter.empty_state)

    def _store(self, key: bytes, state: Any) -> None:
        """Store the state of a key, and evict the least recently used key if necessary."""
        states = self._states
        states[key] = state
        states.move_to_end(key)
        if len(states) > self._keys_max:
            states.popitem(last=False)

    def admit(self, key: bytes, now: float) -> float:
        """Return 0.0 if the request is admitted, and otherwise the seconds to wait. O(1)."""
        state, wait_s = self.meter.take(self._state(key), now)
        self._store(key, state)
        return wait_s

    def grant(
        self, key: bytes, want: int, minimum: int, charge: int, now: float
    ) -> tuple[int, float]:
        """Take tokens for a worker's quota; see `TokenBucket.grant`.

        Returns:
            The number of tokens, and the seconds until they may be spent.
        """
        state, given, delay_s = self.meter.grant(self._state(key), want, minimum, charge, now)
        self._store(key, state)
        return given, delay_s

    def preview(
        self, key: bytes, want: int, minimum: int, charge: int, now: float
    ) -> tuple[int, float]:
        """Return what `grant` would, without taking any tokens."""
        _, given, delay_s = self.meter.grant(self._state(key), want, minimum, charge, now)
        return given, delay_s

    def left(self, key: bytes, now: float) -> tuple[int, float]:
        """Return how many requests the key has left, and the seconds until it has all again."""
        return self.meter.left(self._state(key), now)
