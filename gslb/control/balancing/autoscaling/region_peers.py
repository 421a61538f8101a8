"""Tracks the other nodes of a region that scale the same pools, using the shared store.

Among the nodes that see each other, the first by name decides.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field

from gslb.control.balancing.autoscaling.models import SCALING, PeerPool
from gslb.control.cluster.sync.models import StoreEndpointStatus
from gslb.health.region_reports import REGION
from gslb.store.store import Report

PEER_TIMEOUT_S = 15.0  # a node that has sent no new report for this time is ignored
DISCOVERY_S = 3.0  # the time to receive the other nodes' reports once the store is reachable


@dataclass(slots=True)
class _Peer:
    """The last report of another node: when it arrived, and what it says about each pool."""

    received_at: float
    pools: Mapping[str, PeerPool] = field(default_factory=dict)


class RegionPeers:
    """The other nodes of this node's region.

    Args:
        node: The name of this node.
        region: The name of its region.
        endpoints: Returns the state of each endpoint of the shared store.
    """

    def __init__(
        self, node: str, region: str, endpoints: Callable[[], list[StoreEndpointStatus]]
    ) -> None:
        self._node = node
        self.region = region
        self._endpoints = endpoints
        self._peers: dict[str, _Peer] = {}
        self._store_up_since: float | None = None
        # The peers when the store was last reachable. They are saved on disk.
        self.known: tuple[str, ...] = ()

    def receive(self, reports: Iterable[Report], now: float) -> None:
        """Record the scaling reports of the other nodes in this region."""
        self._expire(now)
        for report in reports:
            pools = report.get(SCALING)
            if report.node == self._node or report.get(REGION) != self.region or pools is None:
                continue
            self._peers[report.node] = _Peer(now, pools)

    def _expire(self, now: float) -> None:
        for name, peer in list(self._peers.items()):
            if now - peer.received_at > PEER_TIMEOUT_S:
                del self._peers[name]

    def problem(self, now: float) -> str:
        """Expire silent peers, update `known`, and return why the peers may be incomplete.

        The result is "" if they are complete, or if there is no shared store.
        """
        self._expire(now)
        endpoints = self._endpoints()
        if not any(endpoint.is_shared for endpoint in endpoints):
            self.known = ()
            return ""
        if not any(endpoint.up for endpoint in endpoints):
            self._store_up_since = None
            if self.known:
                peers = ", ".join(self.known)
                return f"the shared store is unreachable, and {peers} may scale this pool"
            return ""
        if self._store_up_since is None:
            self._store_up_since = now
        if now < self._store_up_since + DISCOVERY_S:
            return "the region's other nodes may not have reported yet"
        self.known = tuple(sorted(self._peers))
        return ""

    def of(self, pool: str) -> dict[str, PeerPool]:
        """Return the reports of the other nodes that scale a pool, by node."""
        return {name: peer.pools[pool] for name, peer in self._peers.items() if pool in peer.pools}
