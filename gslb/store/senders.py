"""Decides which nodes may write to the shared store, and which of their values count.

Each node decides by its own configuration. An edge may set overrides for the whole cluster. A
region node may report its view of other regions, but may set overrides only for its own. Components
trust what passes this check: see SECURITY.md.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field

from gslb.common.report_fields import ReportField
from gslb.health.overrides.targets import region_of
from gslb.model.identifiers import NodeId, is_region_node, region_of_node

# Precedes the name of a Kubernetes watcher. A watcher is not a member: it has no vote on anything.
WATCHER = "watcher:"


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

    def lists(self, node: str) -> bool:
        """Whether the configuration has the edge or the region of a sender."""
        if node.startswith(WATCHER):
            return region_of_node(node.removeprefix(WATCHER)) in self.watched
        names = self.regions if is_region_node(node) else self.edges
        if names is None:
            # With keys, a region's key could otherwise sign for an edge of the same name.
            return not self.keys
        return (region_of_node(node) or node) in names

    def keys_of(self, node: str) -> frozenset[bytes]:
        """Return the public keys that may sign for a sender."""
        return self.keys.get(NodeId.parse(node.removeprefix(WATCHER)).name, frozenset())

    def may_send(self, node: str, key: ReportField[object]) -> bool:
        """Whether this node accepts a value from a sender, as far as `authorized` leaves it.

        While all nodes share one key, it accepts all, since any node could sign as an edge.
        """
        if not self.keys or region_of_node(node) in {"", self.home}:
            return True
        return key.from_any_region or key.name == "overrides"

    def authorized(self, node: str, name: str, document: object) -> object:
        """Return the part of a value's JSON in which a region speaks only for itself."""
        region = region_of_node(node)
        if not self.keys or not region:
            return document
        if name == "region":
            return region
        if name == "overrides":
            rows = document if isinstance(document, list) else []
            objects = (row for row in rows if isinstance(row, dict))
            return [row for row in objects if region_of(row.get("target")) == region]
        return document
