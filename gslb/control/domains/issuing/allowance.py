"""Keeps the orders of domains within the CA's limits. `now` is Unix time in this module.

These are the limits of Let's Encrypt (letsencrypt.org/docs/rate-limits):

- An account may place 300 orders in 3 hours, as a token bucket. New domains get two thirds of that,
  so the rest is always there for renewals and the cluster's own names. Renewals never wait: Let's
  Encrypt exempts them from this limit, and those that follow its window (RFC 9773) from all.
- A name may fail 5 validations in an hour. schedule.py pauses after each failure.
- After 1,152 failures in a row, of which one a day is forgiven, the account is paused for that name.
  So a name that keeps failing is tried only once a day.
- A registered domain gets 50 certificates a week, and a name 5. Other accounts count, too, so only the
  CA knows. Its Retry-After pauses that name alone.
"""

import math
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from enum import IntEnum
from typing import Annotated

from gslb.balancer.limits.token_bucket import TokenBucket
from gslb.common.report_fields import Count, Entries, Row
from gslb.control.certificates.acme import schedule
from gslb.control.certificates.acme.models import Digest, OrderAttempt, digest_of
from gslb.control.certificates.problems import DAY_S

WINDOW_S = 3 * schedule.HOUR_S  # of `acme.order_limit`
DOMAINS_SHARE = 2 / 3
DAILY_AFTER_FAILURES = 10
RECENT_MAX = 500  # the names whose first orders are remembered, even after their removal
RECENT_S = 7 * DAY_S


class OrderRank(IntEnum):
    """The order in which domains get their turn."""

    RENEWAL = 0
    FIRST = 1
    SPARE = 2  # it has failed, was added again, or only changes its CA: it leaves half to FIRST


def started(previous: OrderAttempt, version: int, now: float) -> OrderAttempt:
    """Like `schedule.started`, but for a name that nobody may ever repair."""
    attempt = schedule.started(previous, version, now)
    return attempt._replace(wait_s=DAY_S) if attempt.failures >= DAILY_AFTER_FAILURES else attempt


@dataclass(frozen=True, slots=True)
class OrderLedger:
    """What all edges know about recent orders. An edge that takes over has no new allowance.

    Attributes:
        settings: The digest of the section `acme`, to which it belongs.
        full_at_ms: When the allowance of new domains is complete again, in Unix time.
        limited_until_s: As in CaAccount.
        recent: The last order of a name without a certificate, by its digest. It counts as failed
            even if it wasn't, so that the pauses grow if the name is removed and added in a loop.
    """

    settings: Digest = ""
    full_at_ms: Count = 0
    limited_until_s: Count = 0
    recent: Annotated[Mapping[Digest, Row[OrderAttempt]], Entries(RECENT_MAX)] = field(
        default_factory=dict
    )

    def has_room(self, rank: OrderRank, ahead: int, limit: int, now: float) -> bool:
        """Return whether an order may be placed after `ahead` others, with `acme.order_limit`."""
        if rank is OrderRank.RENEWAL:
            return True
        bucket = _bucket(limit)
        reserved = ahead + (bucket.burst // 2 if rank is OrderRank.SPARE else 0)
        # Seconds from now, since the tolerance of the bucket is finer than a float of Unix time.
        return not bucket.take(bucket.charge(self._owed_s(now), reserved, 0.0), 0.0)[1]

    def charged(self, limit: int, now: float) -> OrderLedger:
        """Return the ledger after an order that isn't a renewal."""
        owed_s = _bucket(limit).charge(self._owed_s(now), 1, 0.0)
        return replace(self, full_at_ms=math.floor((now + owed_s) * 1000))

    def limited(self, until_s: int) -> OrderLedger:
        """Return the ledger after the CA has paused the account. Then others go before domains."""
        if until_s <= self.limited_until_s:
            return self
        return replace(self, full_at_ms=(until_s + WINDOW_S) * 1000, limited_until_s=until_s)

    def last_order(self, name: str) -> OrderAttempt:
        return self.recent.get(digest_of(name), OrderAttempt())

    def with_order(self, name: str, attempt: OrderAttempt, now: float) -> OrderLedger:
        return replace(self, recent=_newest({**self.recent, digest_of(name): attempt}, now))

    def merged(self, other: OrderLedger, now: float) -> OrderLedger:
        """Return the stricter of each entry, except those from a clock that is far ahead."""
        if other.settings != self.settings or not other.is_plausible(now):
            return self
        recent = dict(self.recent)
        for digest, attempt in other.recent.items():
            own = recent.get(digest, attempt)
            recent[digest] = max(attempt, own, key=lambda one: (one.at_s, one))
        return OrderLedger(
            self.settings,
            max(self.full_at_ms, other.full_at_ms),
            max(self.limited_until_s, other.limited_until_s),
            _newest(recent, now),
        )

    def is_plausible(self, now: float) -> bool:
        """Return whether it can be from a clock like this one. Another must not block orders."""
        latest_s = now + schedule.ACCOUNT_LIMIT_MAX_S + schedule.HOUR_S
        return max(self.limited_until_s, self.full_at_ms / 1000 - WINDOW_S) <= latest_s

    def _owed_s(self, now: float) -> float:
        return max(self.full_at_ms / 1000 - now, 0.0)


def _bucket(limit: int) -> TokenBucket:
    burst = math.floor(limit * DOMAINS_SHARE)
    return TokenBucket(burst / WINDOW_S, burst)


def _newest(recent: Mapping[str, OrderAttempt], now: float) -> dict[str, OrderAttempt]:
    kept = (item for item in recent.items() if abs(now - item[1].at_s) < RECENT_S)
    return dict(sorted(kept, key=lambda item: (item[1].at_s, item[0]))[-RECENT_MAX:])
