"""Decides which TCP connections must leave a draining region, and when.

Those of clients leave with the last session, as tunnels do. Internal connections stay: the region's
servers need their database for the requests that they still serve, and have no other way to it.
"""

from collections.abc import Collection

from gslb.balancer.routing.pool_services import internal_pools
from gslb.http.client_address import parse_address
from gslb.model import Address, Plan

# A client whose connection is closed reconnects, and its cached DNS answer leads it here again. TCP
# has no region failover, so refusing it would be an outage, and keeping it would undo the drain.
# It is served for this time, which lets short exchanges finish.
LATE_CONNECTION_S = 10.0


class TcpDrain:
    """The drain of one worker's TCP listeners."""

    def __init__(self) -> None:
        self._internal_pools: set[str] = set()
        self._server_addresses: set[Address | None] = set()
        self._leaving_since: float | None = None
        self._closed_pools: Collection[str] = ()

    def configure(self, plan: Plan) -> None:
        if plan.balancer is None or not plan.balancer.tcp_pools:
            return
        pools = plan.balancer.pools.values()
        self._internal_pools = internal_pools(plan) | {pool.name for pool in pools if pool.role}
        self._server_addresses = {parse_address(one.host) for pool in pools for one in pool.servers}

    def is_internal(self, pool: str, source: Address) -> bool:
        """Whether a connection belongs to the application, and not to one of its clients."""
        return pool in self._internal_pools or source in self._server_addresses

    def update(
        self, now: float, closed_pools: Collection[str], *, must_clients_leave: bool
    ) -> None:
        self._closed_pools = closed_pools
        if not must_clients_leave:
            self._leaving_since = None
        elif self._leaving_since is None:
            self._leaving_since = now

    def must_close(self, pool: str, opened_at: float, now: float) -> bool:
        """Whether the time is up for a client's connection."""
        if pool in self._closed_pools:
            return True
        if self._leaving_since is None:
            return False
        return opened_at <= self._leaving_since or now - opened_at >= LATE_CONNECTION_S
