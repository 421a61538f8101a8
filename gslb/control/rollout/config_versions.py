"""Tracks which configuration the other nodes of the same role use, from their reports."""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence

from gslb.control.cluster.sync.models import StoreEndpointStatus
from gslb.control.rollout.canary import NodeConfiguration, canary_node_for
from gslb.control.rollout.models import CONFIGURATION
from gslb.runtime.context import NodeContext
from gslb.store.store import Report

NODE_TIMEOUT_S = 10.0  # a node that has sent no new report for this time counts as stopped
SETTLED_S = 3.0  # the time to receive the other nodes' reports once the store is reachable


class ConfigVersions:
    """The configuration versions of the other edges, or of the other region nodes.

    Args:
        context: The identity and the clock of this node.
        endpoints: Returns the state of each endpoint of the shared store.
    """

    def __init__(
        self, context: NodeContext, endpoints: Callable[[], Sequence[StoreEndpointStatus]]
    ) -> None:
        self._report_kind = "view" if context.role == "edge" else "region"
        self._context = context
        self._endpoints = endpoints
        # Maps the name of each node to its last reported configuration and the time of that report.
        self._last_reports: dict[str, tuple[NodeConfiguration, float]] = {}
        self._store_up_since: float | None = None

    @property
    def shared(self) -> bool:
        """Whether a shared store is configured, even if it is unreachable."""
        return any(endpoint.is_shared for endpoint in self._endpoints())

    def receive(self, kind: str, reports: Sequence[Report], now: float) -> None:
        """Record the configurations that other nodes of this role report, and drop silent nodes."""
        for report in reports if kind == self._report_kind else ():
            reported = report.get(CONFIGURATION)
            if report.node == self._context.node or reported is None:
                continue
            ahead_ms = self._context.sent_ms(report) - self._context.now_ms()
            since_ms = reported.since_ms - ahead_ms
            configuration = NodeConfiguration(
                reported.version, since_ms, reported.problem, reported.refused
            )
            self._last_reports[report.node] = configuration, now
        for name, (_, seen_at) in list(self._last_reports.items()):
            if now - seen_at > NODE_TIMEOUT_S:
                del self._last_reports[name]

    def check_store(self) -> None:
        """Record since when the shared store has been reachable."""
        if not any(endpoint.up and endpoint.is_shared for endpoint in self._endpoints()):
            self._store_up_since = None
        elif self._store_up_since is None:
            self._store_up_since = time.monotonic()

    def running(self) -> dict[str, NodeConfiguration] | None:
        """Return the configuration of each running node.

        The result is None while the store is unreachable, and for SETTLED_S afterwards.
        """
        self.check_store()
        now = time.monotonic()
        if self._store_up_since is None or now - self._store_up_since < SETTLED_S:
            return None
        return {
            name: configuration
            for name, (configuration, seen_at) in self._last_reports.items()
            if now - seen_at < NODE_TIMEOUT_S
        }

    def followers(self, order: Sequence[str]) -> list[str]:
        """Return the nodes that follow this one in the rollout of a new configuration.

        Args:
            order: The edges or the regions, in the order of the configuration.
        """
        node = self._context.node
        name = self._context.name
        reports = self.running()
        candidates = order if reports is None else sorted(reports)
        running = reports and {node, *reports}
        return [
            other
            for other in candidates
            if other != name and canary_node_for(other, order, running) in {node, name}
        ]
