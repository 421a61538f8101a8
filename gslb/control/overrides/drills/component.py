"""Tells the workers the step of a live drill, and brings their counts to the edges.

The step is the leased override of the drilled region: `forward:10` and so on, and at last `drain`.
Nodes don't judge the counts. The command does, because only it has those of all nodes.
"""

import time
from collections import defaultdict
from collections.abc import Mapping

from gslb.admin.handlers import Operations
from gslb.common.json_documents import to_json
from gslb.control.cluster.members import Member, Members
from gslb.control.overrides.drills.models import (
    DRILL_TOTALS,
    DrillCountsResponse,
    DrillRow,
    DrillTotals,
)
from gslb.errors import ChangeRefused
from gslb.health.drill_counts import DrillCounts, DrillGroup
from gslb.health.overrides.override_map import Overrides
from gslb.model.drills import DrillStep
from gslb.runtime.component import Component
from gslb.runtime.context import NodeContext
from gslb.runtime.messages import DrillSamples
from gslb.runtime.publisher import Publisher

# A drill ends sooner than a member counts as silent, because its clients could fail unnoticed.
SILENT_S = 5.0
ANNOUNCE_S = 0.5  # the least time between two announcements, however many workers there are


class DrillControl(Component):
    """The evaluator calls `evaluate` for each new Status."""

    def __init__(
        self, context: NodeContext, publisher: Publisher, members: Members, overrides: Overrides
    ) -> None:
        self._context = context
        self._members = members
        self._overrides = overrides
        self._id: str | None = None
        self._since_ms = 0
        self._announced_at = 0.0
        self._totals = defaultdict[DrillGroup, DrillCounts](DrillCounts)
        publisher.on(DrillSamples, self._receive)

    # At a region node

    def evaluate(self) -> DrillStep | None:
        """Return `Status.drill`."""
        now_ms = self._context.now_ms()
        # Without an edge, nobody would see the counts, and no abort would arrive.
        now = time.monotonic()
        edges = self._members.of_region("", now) if self._context.region else ()
        is_watched = any(now - edge.heard_at <= SILENT_S for edge in edges)
        step = self._overrides.drill(now_ms) if is_watched else None
        drill_id = step.id if step else None
        if drill_id != self._id:
            self._id = drill_id
            self._since_ms = now_ms
            self._totals.clear()
        return step

    def _receive(self, _slot: int, message: DrillSamples) -> None:
        if message.id != self._id:
            return
        for group, counts in message.counts.items():
            self._totals[group].add(counts)
        # Clients may be failing, so don't wait for the next heartbeat.
        now = time.monotonic()
        if now - self._announced_at >= ANNOUNCE_S:
            self._announced_at = now
            self._members.own_changed.send()

    def report(self) -> Mapping[str, object]:
        if self._id is None:
            return {}
        rows = tuple(DrillRow.of(group, counts) for group, counts in self._totals.items())
        return {DRILL_TOTALS.name: to_json(DrillTotals(self._id, self._since_ms, rows))}

    # At an edge

    def add_routes(self, api: Operations) -> None:
        api.get("/drill-counts/{lease}", "Show the requests of a running drill", self._counts)

    def _counts(self, lease: str) -> DrillCountsResponse:
        if self._context.region:
            raise ChangeRefused("only an edge has the counts of a drill", 404, "lease")
        now = time.monotonic()

        def totals_of(member: Member) -> DrillTotals | None:
            totals = member.get(DRILL_TOTALS)
            is_current = now - member.current_at(DRILL_TOTALS) <= SILENT_S
            return totals if totals and totals.id == lease and is_current else None

        nodes = (one for one in self._members.known.values() if one.region and not one.has_left)
        return DrillCountsResponse({member.node: totals_of(member) for member in nodes})
