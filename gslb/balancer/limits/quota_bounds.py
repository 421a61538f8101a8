"""Limits the quotas that Redis grants, as anyone with write access can change them.

Whatever Redis answers, a node admits at least its own share of the limit (1 / nodes), and never
more than it would without Redis. While Redis counts correctly, a node uses its share only if Redis
would make it wait longer, as in the first moments after it was idle. Redis then counts these
tokens, too, so that all nodes together return to the limit.
"""

from __future__ import annotations

from gslb.balancer.limits.quota import QuotaGrant, QuotaRequest
from gslb.balancer.limits.rate import LocalRateLimiter, Meter


class QuotaBounds:
    """Grants one node's quotas of one limit, alone or by checking the answers of Redis.

    Args:
        meter: The algorithm and the rate of the whole limit.
        ahead_s: Added to all times, so that sliding windows begin here when they do in Redis.
    """

    def __init__(self, meter: Meter, ahead_s: float = 0.0) -> None:
        self._ahead_s = ahead_s
        self._whole_limit = LocalRateLimiter(meter)
        self._own_share = LocalRateLimiter(meter)

    def set_nodes(self, nodes: int) -> None:
        """Set the number of nodes that share the limit, including this one."""
        self._own_share.meter = self._whole_limit.meter.share(nodes)

    def grant(self, request: QuotaRequest, now: float) -> QuotaGrant:
        """Grant a quota without Redis: this node counts alone, with the whole limit."""
        granted = self._whole_limit.grant(
            request.key, request.want, request.minimum, request.charge, now + self._ahead_s
        )
        return QuotaGrant(request.limit, request.key, *granted)

    def bound(
        self, request: QuotaRequest, given: int, delay_s: float, now: float
    ) -> tuple[QuotaGrant, int]:
        """Clamp the answer of Redis, which is `given` tokens after `delay_s`.

        Returns:
            The grant, and how many of its tokens Redis hasn't counted yet.
        """
        now += self._ahead_s
        uncounted = 0
        _, share_delay_s = self._own_share.preview(
            request.key, request.want, request.minimum, request.charge, now
        )
        if share_delay_s < delay_s:
            granted, delay_s = self._own_share.grant(
                request.key, request.want, request.minimum, request.charge, now
            )
            uncounted = max(0, granted - given)
            given = granted
        else:
            # Take only the tokens that are available, without a debt for later.
            self._own_share.grant(request.key, given, 0, 0, now)
        allowed, allowed_delay_s = self._whole_limit.grant(
            request.key, given, min(given, request.minimum), request.charge, now
        )
        grant = QuotaGrant(request.limit, request.key, allowed, max(delay_s, allowed_delay_s))
        return grant, uncounted
