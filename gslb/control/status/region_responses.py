"""The responses of the admin API about the servers of any region."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Annotated

from gslb.health.evidence import RegionEvidence
from gslb.model.keys import doc


@dataclass(frozen=True, slots=True, kw_only=True)
class RegionServer:
    """A server, as all nodes of its region report it. Rates and times cover the last minute."""

    region: str
    pool: str
    server: str
    address: str
    state: Annotated[str, doc("up, unknown, draining, down, inactive or unused")]
    reason: Annotated[str, doc("the reason for the state")]
    check_age_s: Annotated[float | None, doc("the time since its last health check")]
    since_s: Annotated[float | None, doc("how long it has been in this state")]
    weight: float
    active_requests: int
    requests_per_s: float
    error_rate: Annotated[
        float | None, doc("the share of responses with a 5xx status, plus `no_response_share`")
    ]
    no_response_share: Annotated[
        float | None, doc("the share of attempts without a complete response")
    ]
    average_s: Annotated[float | None, doc("the mean response time")]
    p95_s: Annotated[float | None, doc("the highest p95 of the response time at any node")]
    node_states: Annotated[Mapping[str, str], doc("its state at up to 16 nodes, if they disagree")]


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
