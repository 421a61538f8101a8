"""The responses of the admin API about the servers of any region."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Annotated

from gslb.control.traffic.server_table import RegionServer
from gslb.health.regions.evidence import RegionEvidence
from gslb.model.keys import doc


@dataclass(frozen=True, slots=True, kw_only=True)
class RegionDetails:
    """The evidence for a region's state, and its servers."""

    name: str
    evidence: RegionEvidence
    nodes: Annotated[Sequence[str], doc("the nodes that have reported their servers")]
    total: Annotated[int, doc("the number of servers, including those that aren't listed")]
    servers: Annotated[Sequence[RegionServer], doc("unhealthy ones first")]
    pools: Annotated[Mapping[str, int], doc("the number of servers in each pool")]
    unknown_reason: Annotated[str, doc("why the servers are unknown; empty if they are known")]


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterServers:
    """The servers of all regions that match a search."""

    total: Annotated[int, doc("the number of servers, whether they match or not")]
    not_searched: Annotated[int, doc("servers that didn't fit into the reports of their regions")]
    matching: Annotated[int, doc("the number of matches, including those beyond `limit`")]
    servers: Annotated[Sequence[RegionServer], doc("unhealthy ones first")]
    unknown_regions: Annotated[
        Mapping[str, str], doc("the regions whose servers are unknown, each with the reason")
    ]
