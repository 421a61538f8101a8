"""Finds nodes that have died or lost their network.

A node that is stopped removes its report from the stores. A node that dies or loses its network
leaves its last report behind, and the store deletes it when its TTL ends.
"""

from __future__ import annotations

from collections.abc import Set as AbstractSet
from typing import TypeVar

# After this time, an unreachable node counts as removed, or as replaced under another name.
LOST_S = 3600.0
REMEMBERED_MAX = 2048  # nodes in one table

T = TypeVar("T")


def remember(table: dict[str, tuple[float, T]], node: str, now: float, value: T) -> None:
    """Store a value for a node, with the time. The table has its oldest entry first."""
    table.pop(node, None)
    if len(table) >= REMEMBERED_MAX:
        del table[next(iter(table))]
    table[node] = now, value


class UnreachableNodes:
    """Tells nodes that have vanished from those that were stopped cleanly.

    Call `record` for each new report, and `compare` after reading all reports of one kind. `since`
    then returns the nodes whose reports have expired. All times are on the monotonic clock.
    """

    def __init__(self, ttl_s: float) -> None:
        """`ttl_s` is the TTL of a report."""
        self._ttl_s = ttl_s
        # When the last new report arrived, by its kind and node.
        self._present: dict[tuple[str, str], float] = {}
        # The same time for each unreachable node.
        self._unreachable: dict[str, float] = {}
        self._stopping: set[str] = set()  # among those that are present

    def record(self, kind: str, node: str, now: float) -> None:
        """Record a new report."""
        self._present[kind, node] = now
        self._unreachable.pop(node, None)
        self._stopping.discard(node)

    def record_stop(self, node: str) -> None:
        """Record that the last report announces a stop. The farewell may not reach every store."""
        if node in self.present():
            self._stopping.add(node)

    def compare(self, kind: str, present: AbstractSet[str], now: float) -> None:
        """Detect reports that are gone. `present` has all nodes with a report of this kind."""
        for (report_kind, node), received_at in tuple(self._present.items()):
            # Anyone who can write to a store can keep an old report there.
            is_gone = node not in present or now - received_at > self._ttl_s
            if report_kind == kind and is_gone:
                del self._present[kind, node]
                if node in self._stopping:
                    self._stopping.remove(node)
                    continue
                if now - received_at <= self._ttl_s / 2:
                    continue  # a report that disappears so soon was removed by its node
                if len(self._unreachable) < REMEMBERED_MAX:
                    self._unreachable[node] = received_at

    def present(self) -> set[str]:
        """Return the nodes that have a report in a store."""
        return {node for _, node in self._present}

    def since(self, now: float) -> dict[str, float]:
        """Return the unreachable nodes, with the times of their last reports."""
        self._unreachable = {
            node: received_at
            for node, received_at in self._unreachable.items()
            if now - received_at < LOST_S
        }
        return self._unreachable

    def may_run(self, now: float) -> set[str]:
        """Return the nodes that are present or unreachable. All others have stopped cleanly."""
        return self.present() | self.since(now).keys()
