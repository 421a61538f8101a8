"""Tells which configuration the other nodes use."""

from __future__ import annotations

import time
from collections.abc import Iterator, Sequence
from dataclasses import replace

from gslb.common.lww_map import AHEAD_MAX_MS
from gslb.config.files.revisions import Rollback
from gslb.control.cluster.sync.store_sync import StoreSync
from gslb.control.rollout.canary import Reports, canary_node_for
from gslb.control.rollout.models import (
    CONFIGURATION,
    ROLLBACK,
    ConfigurationReport,
    ConfigurationState,
)
from gslb.model.identifiers import is_region_node
from gslb.runtime.context import NodeContext

RESTART_MAX_S = 60.0  # a node that restarts in place may be silent for this long
# A node keeps its place in the order while its report is on its way.
_UNKNOWN = ConfigurationReport(ConfigurationState(version="unknown"), 0)


class Peers:
    """Reads the reports of the other nodes."""

    def __init__(self, context: NodeContext, store: StoreSync) -> None:
        self._context = context
        self._started_at = time.monotonic()
        self.members = store.members
        self.has_heard_all = store.has_heard_all

    @property
    def is_starting(self) -> bool:
        """Whether the reports of the other nodes may be about to arrive."""
        return self.members.is_discovering(self._started_at, time.monotonic())

    def reports(self) -> Reports:
        """Return the report of each running node."""
        now = time.monotonic()
        reports = {}
        for node, member in self.members.known.items():
            report = member.get(CONFIGURATION) or _UNKNOWN
            is_restarting = report.state.activating and report.state.needs_restart
            if member.is_alive(now) or (is_restarting and now - member.heard_at < RESTART_MAX_S):
                reports[node] = replace(report, since_ms=report.since_ms - member.ahead_ms)
        return reports

    def serving(self) -> Reports:
        """Return the reports of the nodes that have the role of this one, and an active revision."""
        is_region = self._context.role == "region"
        return {
            node: report
            for node, report in self.reports().items()
            if is_region_node(node) == is_region and report.state.version
        }

    def running(self) -> Reports | None:
        """Return the same; None if this node can't tell who runs."""
        if not self.members.has_store or not self.members.knows_enough(time.monotonic()):
            return None
        return self.serving()

    def rollbacks(self) -> Iterator[Rollback]:
        """Yield the last rollback of each node, even if that has failed since."""
        for member in self.members.known.values():
            reported = member.get(ROLLBACK)
            if reported is not None and reported.at_ms < self._context.now_ms() + AHEAD_MAX_MS:
                yield Rollback(reported.version, reported.at_ms, reported.author)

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
