"""Tells which configuration the other nodes of the same role use."""

from __future__ import annotations

import time
from collections.abc import Sequence

from gslb.control.cluster.members import Member, Members
from gslb.control.rollout.canary import NodeConfiguration, canary_node_for
from gslb.control.rollout.models import CONFIGURATION
from gslb.runtime.context import NodeContext


class ConfigVersions:
    """The configuration versions of the other edges, or of the other region nodes."""

    def __init__(self, context: NodeContext, members: Members) -> None:
        self._context = context
        self.members = members

    def running(self) -> dict[str, NodeConfiguration] | None:
        """Return the configuration of each running node; None if this node can't tell who runs."""
        now = time.monotonic()
        if not self.members.has_store or not self.members.knows_enough(now):
            return None
        return {
            member.node: _configuration(member)
            for member in self.members.alive(now)
            if bool(member.region) == (self._context.role == "region")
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


def _configuration(member: Member) -> NodeConfiguration:
    reported = member.get(CONFIGURATION)
    if reported is None:  # it keeps its place in the order while its value is on its way
        return NodeConfiguration("", 0)
    since_ms = reported.since_ms - member.ahead_ms
    return NodeConfiguration(reported.version, since_ms, reported.problem, reported.refused)
