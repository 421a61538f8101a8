"""Decides when a region that drains, or is held, sends GOAWAY to an HTTP/2 client.

Java's HttpClient and httpx fail all requests that are in progress when GOAWAY arrives, although the
server may execute them. They then connect to the address in their DNS cache, which is still this
region's. If each new connection got GOAWAY, most requests would fail until that cache expires.

So such a connection stays, and its requests are forwarded, until its client would get another address.
A client that returns all the same gets the time again. gRPC clients and other nodes expect GOAWAY, and
get it at once, like every client whose requests are redirected or fail here.

There is no delay either if the other region can't tell the clients apart, because it has another
balancer, or lacks the key for their signed addresses. All requests then come from one address, which an
access rule or a rate limit there may refuse for as long as the delay lasts.

The DNS step of a drill is shorter than the delay, and has to see clients arrive elsewhere. So there,
the connections from before the step wait only for the TTL.

A second instance follows the services that don't list this region (boundary.py), as if it were held
for them.
"""

import math

from gslb.balancer.proxy.client_side import ClientSide
from gslb.balancer.proxy.regions.facts import KnownRegions

DELAY_S = 60.0
# Java keeps an address for this long, whatever its TTL (`networkaddress.cache.ttl`).
JAVA_DNS_CACHE_S = 30.0


class GoawayDelay:
    """Follows the drains and holds of this region. Times are monotonic seconds."""

    def __init__(self) -> None:
        self._is_enabled = False
        self._drains = False
        self._held_for = frozenset[str]()
        self._is_drill = False
        self._began_at = 0.0
        self._ttl_s = 0.0

    def follow(self, regions: KnownRegions, held_for: frozenset[str], now: float) -> None:
        """Begin the delay if the region begins to drain, or to forward one more held service."""
        if (regions.is_draining and not self._drains) or held_for - self._held_for:
            self._began_at = now
            self._ttl_s = regions.plan.ttls_by_region().get(regions.here, 0.0)
        self._is_enabled = regions.rule.mode == "proxy" and not regions.rule.hides_clients
        self._drains, self._held_for = regions.is_draining, held_for
        drill = regions.status.drill
        self._is_drill = drill is not None and drill.changes_dns and drill.region == regions.here

    @property
    def _ends_at(self) -> float:
        """When every client that follows DNS would get another address."""
        return self._began_at + max(DELAY_S, self._ttl_s + JAVA_DNS_CACHE_S)

    def _due_at(self, connection: ClientSide) -> float:
        if not self._is_enabled:
            return -math.inf
        if self._is_drill and connection.opened_at < self._began_at:
            return self._began_at + self._ttl_s
        return max(self._ends_at, connection.opened_at + DELAY_S)

    def applies_to(self, connection: ClientSide, now: float) -> bool:
        """Whether this is a stream of an HTTP/2 connection whose GOAWAY isn't due yet."""
        return now < self._due_at(connection) and connection.is_harmed_by_goaway

    def has_attracted(self, connection: ClientSide, now: float) -> bool:
        """Whether the delay is over, and the request is here only because of it.

        A client that connects even later ignores DNS, and would only come back.
        """
        began_in_delay = connection.request.started < self._due_at(connection) <= now
        may_follow_dns = connection.opened_at < self._ends_at
        return began_in_delay and may_follow_dns and connection.is_harmed_by_goaway
