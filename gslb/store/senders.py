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
        former: The current name of each renamed region, by the old name that nodes may still use.
        watched: The regions that may have a Kubernetes watcher.
    """

    edges: frozenset[str] | None = None
    regions: frozenset[str] | None = None
    keys: Mapping[str, frozenset[bytes]] = field(default_factory=dict)
    home: str = ""
    former: Mapping[str, str] = field(default_factory=dict)
    watched: frozenset[str] = frozenset()

    def lists(self, kind: str, node: str) -> bool:
        """Whether the configuration has the edge or the region of a node that writes this kind."""
        if kind == "watcher":
            return is_region_node(node) and self._region_of(node) in self.watched
        names = self.regions if kind == "region" else self.edges
        if names is None:
            # With keys, a region's key could otherwise sign for an edge of the same name.
            return not self.keys
        if kind != "region":
            return node in names
        # Readers derive the role from the name: `eu-west` or `eu-west/` would pass as an edge.
        return is_region_node(node) and self._region_of(node) in names

    def _region_of(self, node: str) -> str:
        name = NodeId.parse(node).name
        return self.former.get(name, name)

    def authorized(
        self, kind: str, node: str, payload: Mapping[str, object]
    ) -> Mapping[str, object]:
        """Return the part of a payload that its sender is authorized to send.

        While all nodes share one key, this is all of it, since any node could sign as an edge.
        Otherwise a node of another region may send the fields that are declared with
        `from_any_region`, and the overrides of its own region. The payload is not validated yet:
        what is removed here never needs to be.
        """
        if self.former:
            payload = self._with_current_region_names(payload)
        if not self.keys or kind != "region":
            return payload
        region = self._region_of(node)
        authorized = {
            name: value
            for name, value in payload.items()
            if region == self.home or _is_accepted_from_any_region(name)
        }
        rows = payload.get("overrides")
        if not isinstance(rows, list):
            rows = []
        own_names = {region, NodeId.parse(node).name}
        own_overrides = [
            row
            for row in rows
            if isinstance(row, dict) and region_of(row.get("target")) in own_names
        ]
        return {**authorized, "region": region, "overrides": own_overrides}

    def _with_current_region_names(self, payload: Mapping[str, object]) -> Mapping[str, object]:
        """Replace the former names of regions. Overrides are renamed when they are merged."""
        renamed = dict(payload)
        region = payload.get("region")
        if isinstance(region, str):
            renamed["region"] = self.former.get(region, region)
        states = payload.get("regions")
        if isinstance(states, Mapping):
            renamed["regions"] = {
                self.former.get(name, name): state for name, state in states.items()
            }
        return renamed


def _is_accepted_from_any_region(name: str) -> bool:
    return name in DECLARED_FIELDS and DECLARED_FIELDS[name].from_any_region
