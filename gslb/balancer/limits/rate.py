"""Counts requests against a rate limit, and finds their keys.

All workers of a node count in one table (`table.py`), so their number doesn't matter.

A limit with `scope: shared` is counted in the same way. Afterwards, the workers report their `Usage`
to control, which adds it up in Redis, and charges the requests of other nodes to the table. So a
slow or missing Redis lets too many requests pass, but never refuses or delays one.
"""

import ipaddress
from abc import ABC, abstractmethod
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import lru_cache
from hashlib import blake2b
from urllib.parse import unquote_to_bytes

from gslb.balancer.limits.sliding_window import SlidingWindow
from gslb.balancer.limits.table import CounterTable
from gslb.balancer.limits.token_bucket import TokenBucket
from gslb.balancer.request_key import KINDS, RequestKey, parse_key
from gslb.balancer.routing.normal_path import normal_path
from gslb.http.request import Request, host_name
from gslb.model import RateLimit

KEY_BYTES_MAX = 64  # longer keys are hashed: clients can't make keys expensive
# A request with more values of its key counts as one without any, so that it can't fill the table.
VALUES_MAX = 4
# A proxy may add a line to these fields that is the same for all its clients, as HAProxy does.
_PROXY_LISTS = {b"x-forwarded-for", b"forwarded", b"via"}
NETWORKS_MAX = 4096  # size of the cache of `network`
# Sums of times are rounded, the more the longer the host is up. That must not shorten a burst.
_CLOCK_SLACK_S = 1e-5

_COLON = ord(":")  # `in` finds a number several times as fast as a string of bytes

EVERYBODY = b"*"
# The key of all requests that lack one, so that a client can't escape a limit by omitting a header.
NOBODY = b""

LIMIT_KINDS = ("all", "route", *(kind for kind in KINDS if kind != "path"), "path")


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

    def of(self, request: Request, route: bytes) -> tuple[bytes, ...]:
        """Return the distinct keys, of at most KEY_BYTES_MAX bytes. `route` identifies the route."""
        key = self._key
        if key is None:
            return (EVERYBODY if self.kind == "all" else route,)
        if key.kind == "client_ip":
            address = request.address
            return (network(address, self._prefix) if _COLON in address else address,)

        # Spellings that mean the same to a server have one key, or each would have its own limit.
        if key.kind == "path":
            return (short(normal_path(request.path.decode("ascii")).encode()),)
        if key.kind == "host":
            return (short(host_name(request.sent_host).encode()),)

        # Servers differ in which of several values they take, so each of them counts.
        values = _values(key, request)
        if len(values) > VALUES_MAX:
            return (NOBODY,)
        if key.kind != "header":
            values = {_decoded(value.strip(b'"')) for value in values}
        return tuple(map(short, values - {NOBODY})) or (NOBODY,)


def _values(key: RequestKey, request: Request) -> set[bytes]:
    """Return the values of a header field, a cookie or a parameter, as they were sent."""
    if key.kind == "header":
        if key.name.lower() in _PROXY_LISTS:
            return {request.header(key.name) or NOBODY}
        return set(request.headers(key.name))
    if key.kind == "cookie":
        return set(request.cookies(key.name))
    pairs = (pair.partition(b"=") for pair in request.target.partition(b"?")[2].split(b"&"))
    return {
        value for name, _, value in pairs if (_decoded(name) if b"%" in name else name) == key.name
    }


def _decoded(text: bytes) -> bytes:
    return unquote_to_bytes(text.replace(b"+", b" "))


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


@dataclass(slots=True)
class Usage:
    """Requests that a shared limit has admitted, and that Redis hasn't counted yet.

    Attributes:
        limit: The name of the limit.
        counter: The name of their counter, in the table and in Redis.
        since: The time of the first one, in monotonic seconds.
        requests: Their number.
    """

    limit: str
    counter: bytes
    since: float
    requests: int = 0

    def __reduce__(self) -> tuple[type[Usage], tuple[str, bytes, float, int]]:
        """Pickle the values alone. The default for a class with slots takes three times as long."""
        return Usage, (self.limit, self.counter, self.since, self.requests)


class RateCounter(ABC):
    """Counts the requests of one rate limit in a table. `now` is in monotonic seconds.

    Attributes:
        on_admitted: Is called for each admitted request, with the names of the limit and of the
            counter, and the time.
    """

    def __init__(self, limit: RateLimit, table: CounterTable) -> None:
        self.limit = limit
        self.on_admitted: Callable[[str, bytes, float], None] | None = None
        self._table = table

        # With other settings, a limit has other counters, so it starts anew.
        settings = (limit.count, limit.period_s, limit.burst, limit.algorithm, limit.key)
        digest = blake2b(repr(settings).encode(), digest_size=4).hexdigest()
        self._prefix = f"{limit.name}:{digest}:".encode()

    @abstractmethod
    def admit(
        self, key: bytes, now: float, wall_clock: Callable[[], float], *, counts: bool = True
    ) -> float:
        """Count a request and return 0.0, or return the seconds until one is admitted. O(1).

        Without `counts`, it only finds out whether there is room.
        """

    def admit_all(
        self, keys: Sequence[bytes], now: float, wall_clock: Callable[[], float]
    ) -> float:
        """Count a request for all of its keys, or for none.

        Otherwise a client that is over its limit could still use up those of other keys.
        """
        wait_s = max(self.admit(key, now, wall_clock, counts=False) for key in keys)
        return wait_s or max(self.admit(key, now, wall_clock) for key in keys)

    @abstractmethod
    def _used(self, slot: int, now: float) -> float:
        """Return how many requests count against a counter."""

    @abstractmethod
    def _add(self, slot: int, requests: float, now: float) -> None:
        """Count requests, whether there is room for them or not."""

    def charge_others(self, usage: Usage, total: float, nodes: int, now: float) -> None:
        """Count the requests that other nodes have admitted.

        Redis isn't trusted, so each own request costs at least 1 and at most `nodes`. A node thus
        admits at least its equal share of the limit, and at most the whole limit.

        Args:
            usage: What this node has reported to Redis.
            total: The answer: how many requests of the region count against this counter.
            nodes: The number of nodes in the region.
            now: When the report was sent.
        """
        if not usage.counter.startswith(self._prefix):  # a reload has changed the limit
            return
        if nodes == 1 or total <= usage.requests:  # nobody else has used this key lately
            return
        slot = self._table.slot(usage.counter, now)
        # Redis gets whole batches, so a steady rate can look like a burst of one batch's time.
        uncertainty = self.limit.rate * (now - usage.since)
        others = min(total - uncertainty - self._used(slot, now), (nodes - 1) * usage.requests)
        if others > 0:
            self._add(slot, others, now)


class _BucketCounter(RateCounter):
    """Each key has one counter: the time at which its bucket is full again."""

    def __init__(self, limit: RateLimit, table: CounterTable) -> None:
        super().__init__(limit, table)
        self._bucket = TokenBucket(limit.rate, limit.burst + _CLOCK_SLACK_S * limit.rate)

    def admit(
        self, key: bytes, now: float, wall_clock: Callable[[], float], *, counts: bool = True
    ) -> float:
        counter = self._prefix + key
        table = self._table
        slot = table.slot(counter, now)
        full_at, wait_s = self._bucket.take(table.values[slot], now)
        if counts and not wait_s:
            table.values[slot] = full_at
            table.keep(slot, full_at)
            if self.on_admitted is not None:
                self.on_admitted(self.limit.name, counter, now)
        return wait_s

    def _used(self, slot: int, now: float) -> float:
        return max(0.0, self._table.values[slot] - now) * self._bucket.rate

    def _add(self, slot: int, requests: float, now: float) -> None:
        # Read the value again, because another worker may have added to it in the meantime.
        values = self._table.values
        values[slot] = self._bucket.charge(values[slot], requests, now)
        self._table.keep(slot, values[slot])


class _WindowCounter(RateCounter):
    """Each key has one counter for each window. Windows follow Unix time, as on all nodes."""

    def __init__(self, limit: RateLimit, table: CounterTable) -> None:
        super().__init__(limit, table)
        self._window = SlidingWindow(limit.count, limit.period_s)

    def admit(
        self, key: bytes, now: float, wall_clock: Callable[[], float], *, counts: bool = True
    ) -> float:
        number, elapsed = divmod(wall_clock() / self._window.window_s, 1.0)
        previous = self._table.get(b"%b%d:%b" % (self._prefix, number - 1, key), now)
        counter = b"%b%d:%b" % (self._prefix, number, key)
        slot = self._table.slot(counter, now)
        wait_s = self._window.wait_s(previous, self._table.values[slot], elapsed)
        if counts and not wait_s:
            self._add(slot, 1, now)
            if self.on_admitted is not None:
                self.on_admitted(self.limit.name, counter, now)
        return wait_s

    def _used(self, slot: int, now: float) -> float:
        return self._table.values[slot]

    def _add(self, slot: int, requests: float, now: float) -> None:
        self._table.values[slot] += requests
        self._table.keep(slot, now + 2 * self._window.window_s)


def counter_of(limit: RateLimit, table: CounterTable) -> RateCounter:
    """Return the algorithm that `limit` names."""
    if limit.algorithm == "sliding_window":
        return _WindowCounter(limit, table)
    return _BucketCounter(limit, table)
