"""Tracks which of the configured nodes are running.

A node that is stopping announces this in its reports while it finishes its requests.
"""

from __future__ import annotations

import time
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import NamedTuple

from gslb.control.cluster.members import STOPPED_BY
from gslb.control.cluster.nodes.problems import Absence, absent_nodes, lost_nodes
from gslb.control.cluster.sync.store_sync import StoreSync
from gslb.control.plans.component import Plans
from gslb.model.identifiers import NodeId, is_region_node
from gslb.model.problems import Problem
from gslb.runtime.component import Component, NodeSnapshot
from gslb.runtime.context import NodeContext
from gslb.store.store import Report
from gslb.store.unreachable_nodes import remember

SETTLED_S = 10.0  # the time for nodes to find each other in a new cluster, or after a Redis outage
SURE_S = 3.0  # a report can be missing briefly if Redis has lost it


class _Site(NamedTuple):
    """An edge or a region. Both may have the same name."""

    name: str
    is_edge: bool


class NodePresence(Component):
    """Tracks the nodes that have announced their stop, and those that are missing."""

    def __init__(self, context: NodeContext, plans: Plans, sync: StoreSync) -> None:
        self._context = context
        self._plans = plans
        self.sync = sync
        self._stopped_by: str | None = None  # who is stopping this node
        # By node: when it announced its stop, and who requested that.
        self._left: dict[str, tuple[float, str]] = {}
        # By edge or region: since when none of its nodes has reported.
        self._missing: dict[_Site, float] = {}
        self._absences: dict[_Site, Absence] = {}  # those that were reported last
        self._shared_since: float | None = None  # when the store began to answer

    # Reports between nodes

    def leave(self, author: str = "") -> None:
        """Announce at once that this node is stopping at the request of `author`."""
        self._stopped_by = self._stopped_by or author
        self.sync.hurry()

    def report(self) -> Mapping[str, object]:
        return {} if self._stopped_by is None else {STOPPED_BY.name: self._stopped_by}

    def receive(self, kind: str, reports: Sequence[Report], now: float) -> None:
        for report in reports:
            stopped_by = report.get(STOPPED_BY)
            if stopped_by is None:
                self._left.pop(report.node, None)
                continue
            self.sync.lost.record_stop(report.node)
            if report.node not in self._left:
                remember(self._left, report.node, now, stopped_by)

    def has_left(self, node: str) -> bool:
        """Return whether another node has announced its stop, and hasn't started since."""
        return node in self._left

    # Problems

    def stopped(self) -> set[str]:
        """Return the edges that were stopped on purpose while others run. They cause no page."""
        if not self._running_edges():
            return set()
        return {node for node in self._left if not is_region_node(node)}

    def _running_edges(self) -> set[str]:
        nodes = self.sync.lost.present() | {self._context.node}
        return {node for node in nodes if not is_region_node(node) and node not in self._left}

    def find_problems(self, snapshot: NodeSnapshot) -> Iterator[Problem]:
        yield from lost_nodes(
            self.sync.lost.since(snapshot.now),
            self.sync.lost.present() | {self._context.node},
            region_count=len(snapshot.plan.regions),
            has_store=self.sync.is_shared,
            now=snapshot.now,
            unix_s=time.time(),
        )
        yield from self._find_absent(snapshot.now)

    def _find_absent(self, now: float) -> Iterable[Problem]:
        """Report the edges and regions without a running node.

        Those whose last node was lost or has a wrong key are excluded: these are other problems.
        """
        config = self._plans.config
        lost = self.sync.lost
        expected = [_Site(name, is_edge=True) for name in config.edges]
        expected += [_Site(name, is_edge=False) for name in config.balancers]
        if not self.sync.is_shared:
            # Without the store, this node can't learn that they have returned.
            self._shared_since = None
            absences = [absence for site, absence in self._absences.items() if site in expected]
            return absent_nodes(absences, self._running_edges())
        self._shared_since = self._shared_since or now
        rejected = self.sync.rejected_nodes(now)
        for node in rejected:
            self._left.pop(node, None)  # it has started again
        present = {
            self._site(node)
            for node in lost.may_run(now) | rejected | {self._context.node}
            if node not in self._left
        }
        stopped = {
            self._site(node): stop
            for node, stop in sorted(self._left.items(), key=lambda item: item[1])
        }
        self._missing = {
            site: self._missing.get(site, now) for site in expected if site not in present
        }
        is_settled = now >= self._shared_since + SETTLED_S
        self._absences = {
            site: self._absence(site, stopped.get(site))
            for site, since in self._missing.items()
            if site in stopped or site in self._absences or (is_settled and now >= since + SURE_S)
        }
        return absent_nodes(self._absences.values(), self._running_edges())

    def _site(self, node: str) -> _Site:
        """Return the edge or the region of a node."""
        if not is_region_node(node):
            return _Site(node, is_edge=True)
        return _Site(NodeId.parse(node).name, is_edge=False)

    def _absence(self, site: _Site, stop: tuple[float, str] | None) -> Absence:
        """Describe a missing edge or region; `stop` is its entry in `_left`, if any."""
        name, is_edge = site
        since, author = stop or (0.0, "")
        return Absence(name, is_edge, stop is not None, author, since)
