"""Tracks the other nodes of a region that scale the same pools, using the shared store.

Among the nodes that see each other, the first by name calls the drivers. Every node keeps the start
requests of the others, so it recognizes their servers in the drivers' lists, and can take over if
the first node fails. If a pool's driver can't list its servers, each node scales it independently.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field

from gslb.common.json_documents import JsonObject
from gslb.control.autoscaling.models import REPORTED_ROWS_MAX, SCALING, PeerPool, ScalingPeers
from gslb.control.autoscaling.reconciler import Reconciler
from gslb.control.sync.models import StoreEndpointStatus
from gslb.health.region_reports import REGION
from gslb.store.store import Report

PEER_TIMEOUT_S = 15.0  # a node that has sent no new report for this time is ignored
DISCOVERY_S = 3.0  # the time to receive the other nodes' reports once the store is reachable
PEERS_MAX = 64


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

    # Reports

    def report(
        self, pools: Mapping[str, Reconciler], loads: Mapping[str, tuple[float, float]]
    ) -> dict[str, JsonObject]:
        """Return this node's report about the pools whose drivers can list their servers.

        Other nodes read each entry as a PeerPool.

        Args:
            pools: The reconcilers, by pool.
            loads: Active requests and requests per second, by pool.
        """
        report = {}
        rows_left = REPORTED_ROWS_MAX
        for name, reconciler in pools.items():
            if reconciler.rule.driver.lists:
                terminating = reconciler.journal.terminating()[:rows_left]
                start_requests = reconciler.journal.shared_requests()[
                    : rows_left - len(terminating)
                ]
                rows_left -= len(terminating) + len(start_requests)
                rows = [
                    [request.id, request.count, request.created_at, request.running]
                    for request in start_requests
                ]
                report[name] = {
                    "load": loads.get(name, (0.0, 0.0)),
                    "start_requests": rows,
                    "terminating": terminating,
                }
        return report

    def receive(self, reports: Iterable[Report], now: float) -> None:
        """Record the scaling reports of the other nodes in this region."""
        for report in reports:
            pools = report.get(SCALING)
            if report.node == self._node or report.get(REGION) != self.region or pools is None:
                continue
            if report.node in self._peers or len(self._peers) < PEERS_MAX:
                self._peers[report.node] = _Peer(now, pools)

    # Queries

    def problem(self, now: float) -> str:
        """Expire silent peers, update `known`, and return why the peers may be incomplete.

        The result is "" if they are complete, or if there is no shared store.
        """
        for name, peer in list(self._peers.items()):
            if now - peer.received_at > PEER_TIMEOUT_S:
                del self._peers[name]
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

    def of(self, pool: str) -> ScalingPeers:
        """Return the other nodes that scale a pool."""
        reports = {
            name: peer.pools[pool] for name, peer in self._peers.items() if pool in peer.pools
        }
        first = min((self._node, *reports))
        return ScalingPeers(
            leader="" if first == self._node else first,
            count=len(reports),
            start_requests=tuple(
                request for report in reports.values() for request in report.start_requests
            ),
            terminating=frozenset(
                machine for report in reports.values() for machine in report.terminating
            ),
        )

    def load(self, pool: str) -> tuple[float, float]:
        """Return the active requests and the requests per second of all other nodes."""
        loads = [peer.pools[pool].load for peer in self._peers.values() if pool in peer.pools]
        return sum(active for active, _ in loads), sum(rate for _, rate in loads)
