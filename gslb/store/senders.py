"""Decides which nodes may write reports to the shared store, and which fields count.

Each node decides by its own configuration. An edge may set overrides for the whole cluster. A
region node may report its view of other regions, but may set overrides only for its own. Components
trust what passes this check: see SECURITY.md.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field

from gslb.common.report_fields import DECLARED_FIELDS
from gslb.health.overrides import region_of
from gslb.model.identifiers import NodeId, is_region_node


@dataclass(frozen=True, slots=True)
class Senders:
    """The nodes of the cluster, as this node's configuration lists them.

    Attributes:
        edges: The names of the edges; None accepts every name.
        regions: The regions that gslb's own balancer serves; None accepts every name.
        keys: The public keys of each edge and region.
        home: The region of this node.
        watched: The regions that may have a Kubernetes watcher.
    """

    edges: frozenset[str] | None = None
    regions: frozenset[str] | None = None
    keys: Mapping[str, frozenset[bytes]] = field(default_factory=dict)
    home: str = ""
    watched: frozenset[str] = frozenset()

    def lists(self, kind: str, node: str) -> bool:
        """Whether the configuration has the edge or the region of a node that writes this kind."""
        if kind == "watcher":
            return is_region_node(node) and NodeId.parse(node).name in self.watched
        names = self.regions if kind == "region" else self.edges
        if names is None:
            # With keys, a region's key could otherwise sign for an edge of the same name.
            return not self.keys
        if kind != "region":
            return node in names
        # Readers derive the role from the name: `eu-west` or `eu-west/` would pass as an edge.
        return is_region_node(node) and NodeId.parse(node).name in names

    def authorized(
        self, kind: str, node: str, payload: Mapping[str, object]
    ) -> Mapping[str, object]:
        """Return the part of a payload that its sender is authorized to send.

        While all nodes share one key, this is all of it, since any node could sign as an edge.
        Otherwise a node of another region may send the fields that are declared with
        `from_any_region`, and the overrides of its own region. The payload is not validated yet:
        what is removed here never needs to be.
        """
        if not self.keys or kind != "region":
            return payload
        region = NodeId.parse(node).name
        authorized = {
            name: value
            for name, value in payload.items()
            if region == self.home or _is_accepted_from_any_region(name)
        }
        rows = payload.get("overrides")
        if not isinstance(rows, list):
            rows = []
        own_overrides = [
            row for row in rows if isinstance(row, dict) and region_of(row.get("target")) == region
        ]
        return {**authorized, "region": region, "overrides": own_overrides}


def _is_accepted_from_any_region(name: str) -> bool:
    return name in DECLARED_FIELDS and DECLARED_FIELDS[name].from_any_region
