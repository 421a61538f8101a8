"""The responses from which commands learn the active configuration of a node."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Annotated

from gslb.balancer.own_address import is_loopback
from gslb.model.keys import doc


@dataclass(frozen=True, slots=True)
class ActiveConfig:
    """The files of the configuration that a node uses."""

    node: str
    version: str
    is_bundle: Annotated[bool, doc("whether it came from `gslb apply`")]
    packed: Annotated[str, doc("the texts by path, as a JSON object, with zlib and Base64")]


@dataclass(frozen=True, slots=True)
class NodeAddress:
    """The admin URL of an edge or a region. Nodes on different hosts may have the same one."""

    name: str
    url: str
    is_edge: bool


@dataclass(frozen=True, slots=True)
class AdminUrls:
    """The name of a node, and all nodes of its active configuration."""

    node: str
    nodes: Sequence[NodeAddress]
    yaml_version: Annotated[str, doc("a hash of the YAML files of that configuration")] = ""
    has_node_keys: Annotated[bool, doc("whether a region may change only itself")] = False


def connect_address(listen: str) -> str:
    """Replace a wildcard with loopback. Browsers refuse a link to 0.0.0.0."""
    host, _, port = listen.rpartition(":")
    loopback = {"0.0.0.0": "127.0.0.1", "[::]": "[::1]"}.get(host)
    return f"{loopback}:{port}" if loopback else listen


def admin_url(address: str, *, has_tls: bool) -> str:
    """Return the admin URL for a listen address. A node accepts plain HTTP from its own host."""
    address = connect_address(address)
    return f"https://{address}" if has_tls and not is_loopback(address) else f"http://{address}"
