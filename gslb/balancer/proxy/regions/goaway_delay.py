"""Decides when a region that drains, or is held, sends GOAWAY to an HTTP/2 client.

Java's HttpClient and httpx fail all requests that are in progress when GOAWAY arrives, although the
server may execute them. They then connect to the address in their DNS cache, which is still this
region's. If each new connection got GOAWAY, most requests would fail until that cache expires.

So such a connection stays, and its requests are forwarded, until its client would get another address.
A client that returns all the same gets the time again. gRPC clients and other nodes expect GOAWAY, and
get it at once, like every client whose requests are redirected or fail here.
"""

from __future__ import annotations

from gslb.balancer.proxy.client_side import ClientSide
from gslb.balancer.proxy.regions.facts import KnownRegions

DELAY_S = 60.0
# Java keeps an address for this long, whatever its TTL (`networkaddress.cache.ttl`).
CLIENT_CACHE_S = 30.0


class GoawayDelay:
    """Follows the drains and holds of this region. Times are monotonic seconds."""

    def __init__(self) -> None:
        self._drains = False
        self._held_for = frozenset[str]()
        self._ends_at = 0.0  # for the connections that are older than the drain or the hold

    def follow(self, regions: KnownRegions, held_for: frozenset[str], now: float) -> None:
        """Begin the delay if the region begins to drain, or to forward one more held service."""
        if (regions.is_draining and not self._drains) or held_for - self._held_for:
            ttl_s = regions.plan.ttls_by_region().get(regions.here, 0.0)
            self._ends_at = now + max(DELAY_S, ttl_s + CLIENT_CACHE_S)
        self._drains, self._held_for = regions.is_draining, held_for

    def applies_to(self, connection: ClientSide, now: float) -> bool:
        """Whether this is a stream of an HTTP/2 connection whose GOAWAY isn't due yet."""
        is_due = now >= max(self._ends_at, connection.opened_at + DELAY_S)
        return not is_due and connection.is_harmed_by_goaway
