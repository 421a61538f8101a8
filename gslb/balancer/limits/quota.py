"""Shared rate limits: workers spend quotas, and control or Redis keeps the buckets.

A worker never waits. For a new key, it spends an *opening quota* on credit. It requests more when
half of a quota is left, and refuses a request for which it has no token. Control charges the
opening quota with the first quota request.

Control answers each quota request with exactly one grant. If no tokens are available, it grants
tokens that may be spent later ("5, from 40 ms on"), so no worker has to ask twice. Apart from the
opening quotas, all tokens of a worker have been taken from the bucket before.
docs/limits.md#rate-limits has the resulting bound, in which a worker that was replaced counts
again.

Keys with few requests need no coordination: a million clients with one request each cost only a row
in the worker's table. An evicted key (see `KEYS_MAX`) gets a new opening quota, which adds a quota
to the bound each time.

While control is unavailable, a worker counts by itself, with its share of the rate.

The proxy has one `QuotaSpender` for each limit (balancer/proxy/limiter.py). Control answers from a
`LocalRateLimiter` (control/quotas/component.py) or from Redis (control/quotas/redis.py).
"""

from __future__ import annotations

import math
from collections import OrderedDict
from typing import NamedTuple

from gslb.balancer.limits.rate import KEYS_MAX, LocalRateLimiter, meter_of
from gslb.model import RateLimit

REQUESTS_MAX = 1024  # quota requests in one message; the others are in the next one
# A grant in advance lasts about this long at the limit's rate, which is more than a round trip.
ADVANCE_S = 0.05


class QuotaRequest(NamedTuple):
    """A worker's request for tokens.

    Attributes:
        limit: The name of the rate limit.
        key: The key of the bucket.
        want: How many tokens the worker wants.
        minimum: How many it must get, in advance if necessary.
        charge: The tokens of an opening quota, which are taken from the bucket now.
    """

    limit: str
    key: bytes
    want: int
    minimum: int
    charge: int


class QuotaGrant(NamedTuple):
    """The answer to one QuotaRequest: `given` tokens, which may be spent after `delay_s`."""

    limit: str
    key: bytes
    given: int
    delay_s: float


def quota_size(limit: RateLimit, workers: int) -> int:
    """Return how many tokens of a key a worker may hold.

    Unless it is configured, this is half of the worker's even share of the burst, or ADVANCE_S at
    the limit's rate if that is more.
    """
    if limit.quota:
        return limit.quota
    rate = limit.count / limit.period_s
    half_share = limit.burst // (2 * workers)
    advance_tokens = math.ceil(rate * ADVANCE_S)
    size = max(half_share, advance_tokens)
    return max(1, min(limit.burst, size))


class _KeyQuota:
    """The tokens of one key that one worker holds."""

    __slots__ = ("advance", "charge", "due", "requested", "tokens")

    def __init__(self, opening: int) -> None:
        self.tokens = opening
        self.charge = opening  # tokens of the opening quota that control doesn't know of yet
        self.advance = 0  # tokens granted in advance; they may be spent from `due` on
        self.due = 0.0
        # The spender's `_epoch` when the pending quota request was sent; 0 if there is none.
        self.requested = 0


class QuotaSpender:
    """Admits the requests of one worker by spending its quotas of a shared rate limit.

    `admit` spends a token, and notes the keys that run low in `wanted`. The owner collects these
    with `take_requests`, sends them to control, and passes each answer to `granted`.

    Args:
        limit: The settings of the limit.
        workers: The number of workers of the node.
        keys_max: How many keys are remembered. The least recently used one is evicted.
    """

    def __init__(self, limit: RateLimit, workers: int, keys_max: int = KEYS_MAX) -> None:
        self.limit = limit
        self.meter = meter_of(limit)
        self.quota = quota_size(limit, workers)
        advance_tokens = math.ceil(limit.count / limit.period_s * ADVANCE_S)
        self.minimum = max(1, min(self.quota, advance_tokens))
        self.local: LocalRateLimiter | None = None  # used while control is unavailable
        self.wanted: OrderedDict[bytes, _KeyQuota] = OrderedDict()
        self._workers = workers
        self._keys_max = keys_max
        self._quotas: OrderedDict[bytes, _KeyQuota] = OrderedDict()
        self._refill_threshold = self.quota // 2
        self._epoch = 1  # increases when local counting begins, so that late grants are ignored

    def __len__(self) -> int:
        return len(self._quotas)

    # Requests

    def admit(self, key: bytes, now: float) -> float:
        """Return 0.0 if the request is admitted, and otherwise the seconds to wait. O(1).

        When few tokens are left, the key is added to `wanted`.
        """
        if self.local is not None:
            return self.local.admit(key, now)
        quota = self._quota_of(key)
        if quota.advance and quota.due <= now:
            quota.tokens += quota.advance
            quota.advance = 0
        if quota.tokens:
            quota.tokens -= 1
            wait_s = 0.0
        else:
            wait_s = max(quota.due - now, ADVANCE_S) if quota.advance else ADVANCE_S
        if (
            quota.tokens <= self._refill_threshold
            and not quota.advance
            and quota.requested != self._epoch
        ):
            self.wanted[key] = quota
        return wait_s

    def _quota_of(self, key: bytes) -> _KeyQuota:
        """Return the quota of a key. An unknown key gets an opening quota."""
        table = self._quotas
        quota = table.get(key)
        if quota is None:
            quota = _KeyQuota(self.quota)
            table[key] = quota
            if len(table) > self._keys_max:
                evicted, _ = table.popitem(last=False)
                self.wanted.pop(evicted, None)
        else:
            table.move_to_end(key)
        return quota

    def left(self, key: bytes, now: float) -> tuple[int, float]:
        """Return this worker's tokens for the key, and the seconds until more may be spent."""
        if self.local is not None:
            return self.local.left(key, now)
        quota = self._quotas.get(key)
        if quota is None:
            return self.quota, 0.0
        return quota.tokens, max(0.0, quota.due - now) if quota.advance else 0.0

    # Control

    def take_requests(self, count_max: int = REQUESTS_MAX) -> list[QuotaRequest]:
        """Turn the keys in `wanted` into quota requests for one message."""
        requests: list[QuotaRequest] = []
        while self.wanted and len(requests) < count_max:
            key, quota = self.wanted.popitem(last=False)
            want = self.quota - quota.tokens
            requests.append(
                QuotaRequest(self.limit.name, key, want, min(self.minimum, want), quota.charge)
            )
            quota.requested = self._epoch
            quota.charge = 0
        return requests

    def granted(self, key: bytes, given: int, delay_s: float, now: float) -> None:
        """Apply a grant, unless the key was evicted or `use_local` called since the request."""
        quota = self._quotas.get(key)
        if quota is None or quota.requested != self._epoch:
            return
        quota.requested = 0
        quota.advance = given
        quota.due = now + delay_s

    def use_local(self) -> None:
        """Count locally, with this worker's share of the rate. Pending requests are forgotten."""
        if self.local is None:
            self.local = LocalRateLimiter(self.meter.share(self._workers), self._keys_max)
            self._epoch += 1
            self.wanted.clear()

    def use_shared(self) -> None:
        """Spend quotas again, now that control is back."""
        self.local = None
