"""The compound names of nodes, servers and override targets.

Reports, metrics and the API carry them as strings, and so do the tables that workers read for
each request. Only this module knows how those strings are put together.
"""

from dataclasses import dataclass
from typing import NamedTuple, Self


@dataclass(frozen=True, slots=True)
class NodeId:
    """A node: `edge-1`, or `eu-west/host-a` for one of a region's nodes.

    Attributes:
        name: The edge or the region, as the configuration names it.
        instance: Distinguishes the nodes of a region; "" for an edge.
    """

    name: str
    instance: str = ""

    @classmethod
    def parse(cls, text: str) -> Self:
        name, _, instance = text.partition("/")
        return cls(name, instance)

    def __str__(self) -> str:
        return f"{self.name}/{self.instance}" if self.instance else self.name


def is_region_node(node: str) -> bool:
    """Return whether this is the name of a region's node. Otherwise it is that of an edge."""
    return bool(node.partition("/")[2])


def region_of_node(node: str) -> str:
    """Return the region of a region's node, and "" for an edge."""
    return NodeId.parse(node).name if is_region_node(node) else ""


class ServerKey(NamedTuple):
    """A server within its region: `web/web-1`. `server` is "" if the text names only a pool."""

    pool: str
    server: str

    @classmethod
    def parse(cls, text: str) -> Self:
        pool, _, server = text.partition("/")
        return cls(pool, server)

    def __str__(self) -> str:
        return f"{self.pool}/{self.server}" if self.server else self.pool


@dataclass(frozen=True, slots=True)
class OverrideTarget:
    """What an override or a health state applies to.

    It is written as `region`, `region/pool`, `region/pool/server` or `service@region`. Parts that
    don't apply are "". In an override, each part may contain the wildcards `*` and `?`.
    """

    region: str
    pool: str = ""
    server: str = ""
    service: str = ""

    @classmethod
    def parse(cls, text: str) -> Self:
        """Split a target into its parts, without validating them."""
        service, _, path = text.rpartition("@")
        region, _, rest = path.partition("/")
        pool, _, server = rest.partition("/")
        return cls(region, pool, server, service)

    @property
    def server_key(self) -> ServerKey:
        """The pool or the server within the region."""
        return ServerKey(self.pool, self.server)

    @property
    def names(self) -> set[str]:
        """The names by which an operator may search for it: its own, its pool's, and each part."""
        pool = OverrideTarget(self.region, self.pool)
        return {str(self), str(pool), self.region, self.pool, self.server, self.service} - {""}

    def __str__(self) -> str:
        if self.service:
            return service_key(self.service, self.region)
        return f"{self.region}/{self.server_key}" if self.pool else self.region


def service_key(service: str, region: str) -> str:
    """Return the target of a service in one region, which is its key in `Status.services`."""
    return f"{service}@{region}"
