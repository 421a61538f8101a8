"""Tracks which of the configured nodes are running.

A node that is stopping announces this in its heartbeats while it finishes its requests.
"""

import time
from collections.abc import Iterable, Iterator, Mapping
from typing import NamedTuple

from gslb.control.cluster.members import ALIVE_S, STOPPED_BY, Members
from gslb.control.cluster.nodes.problems import Absence, absent_nodes, lost_nodes, missing_siblings
from gslb.control.plans.component import Plans
from gslb.model.identifiers import NodeId, is_region_node, region_of_node
from gslb.model.problems import Problem
from gslb.runtime.component import Component, NodeSnapshot

SURE_S = 3.0  # a site that a reload has added gets this time to be heard


class _Site(NamedTuple):
    """An edge or a region. Both may have the same name."""

    name: str
    is_edge: bool


def _site_of(node: str) -> _Site:
    return _Site(NodeId.parse(node).name, is_edge=not is_region_node(node))


def _by_region(nodes: Iterable[str]) -> dict[str, list[str]]:
    by_region: dict[str, list[str]] = {}
    for node in nodes:
        by_region.setdefault(region_of_node(node), []).append(node)
    return by_region


class NodePresence(Component):
    """Announces the stop of this node, and reports the nodes that have failed or are missing."""

    def __init__(self, plans: Plans, members: Members) -> None:
        self._plans = plans
        self._members = members
        self._stopped_by: str | None = None  # who is stopping this node
        # By edge or region: since when it has had no member.
        self._missing: dict[_Site, float] = {}
        # Those that were reported last. A site stays stopped after its members are forgotten.
        self._absences: dict[_Site, Absence] = {}

    def leave(self, author: str = "") -> None:
        """Announce at once that this node is stopping at the request of `author`."""
        self._stopped_by = self._stopped_by or author
        self._members.own_changed.send()

    @property
    def is_leaving(self) -> bool:
        return self._stopped_by is not None

    def report(self) -> Mapping[str, object]:
        return {} if self._stopped_by is None else {STOPPED_BY.name: self._stopped_by}

    def stopped(self) -> set[str]:
        """Return the edges that were stopped on purpose while others run. They cause no page."""
        edges = {one.name for one in self._absences.values() if one.is_edge and one.stopped}
        if edges and all(map(is_region_node, self._running(time.monotonic()))):
            return set()
        return edges

    def _running(self, now: float) -> set[str]:
        """Return this node, and the members that have neither left nor failed."""
        members = self._members
        nodes = {member.node for member in members.known.values() if not member.has_left}
        return {members.node, *nodes} - {member.node for member in members.failed(now)}

    def find_problems(self, snapshot: NodeSnapshot) -> Iterator[Problem]:
        now = snapshot.now
        running = self._running(now)
        failed = {member.node: member.heard_at for member in self._members.failed(now)}
        if failed:
            yield from lost_nodes(
                failed,
                running,
                region_count=len(snapshot.plan.regions),
                has_store=self._members.is_connected,
                now=now,
                unix_s=time.time(),
            )
        # A node that has failed or has a wrong key is another problem.
        present = {*running, *failed, *self._members.rejected}
        self._update_absences(present, now)
        edges = [node for node in running if not is_region_node(node)]
        yield from absent_nodes(self._absences.values(), edges)
        if self._members.connected_s(now) >= ALIVE_S:
            yield from self._find_missing_siblings(present)

    def _find_missing_siblings(self, present: Iterable[str]) -> Iterator[Problem]:
        stopped = _by_region(one.node for one in self._members.known.values() if one.has_left)
        balancers = self._plans.config.balancers
        for region, nodes in _by_region(present).items():
            if region in balancers:
                expected = balancers[region].nodes
                yield from missing_siblings(region, expected, nodes, stopped.get(region, ()))

    def _update_absences(self, nodes: Iterable[str], now: float) -> None:
        """Find the configured edges and regions that have none of these nodes."""
        config = self._plans.config
        expected = [_Site(name, is_edge=True) for name in config.edges]
        expected += [_Site(name, is_edge=False) for name in config.balancers]
        present = set(map(_site_of, nodes))
        self._missing = {
            site: self._missing.get(site, now) for site in expected if site not in present
        }
        members = self._members
        left = {_site_of(node): member for node, member in members.known.items() if member.has_left}
        absences = {}
        for site, since in self._missing.items():
            if site in left and members.is_connected:
                author = left[site].get(STOPPED_BY) or ""
                absences[site] = Absence(*site, stopped=True, author=author, since=since)
            elif site in self._absences:
                absences[site] = self._absences[site]
            elif members.connected_s(now) >= ALIVE_S and now >= since + SURE_S:
                absences[site] = Absence(*site, stopped=False)
        self._absences = absences
