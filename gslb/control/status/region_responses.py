"""The responses of the admin API about the servers and routes of any region."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Annotated, Literal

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


@dataclass(frozen=True, slots=True)
class ConditionSummary:
    """A condition of a route, without its value, which may be a secret."""

    source: Literal["header", "query", "listener"]
    name: str
    kind: Literal["exact", "present", "absent", "prefix", "regex"]


@dataclass(frozen=True, slots=True, kw_only=True)
class RouteSummary:
    """The requests that a route matches, and their destination. Empty criteria match everything."""

    host: Annotated[str, doc("the hosts, separated by commas")]
    path: str
    regex: Annotated[str, doc("a regular expression for the path")]
    methods: Sequence[str]
    conditions: Sequence[ConditionSummary]
    pools: Annotated[Mapping[str, float], doc("each pool's share of the requests")]
    mirror: Annotated[str, doc("the pool that gets a copy of the requests, if any")]
    status: Annotated[int | None, doc("the status of a redirect or a fixed response")]
    redirect: Annotated[str, doc("the target of a redirect, if any")]


@dataclass(frozen=True, slots=True)
class RegionRoutes:
    """The routes of a region, in order of evaluation."""

    total: Annotated[int, doc("the number of routes, including those that aren't listed")]
    routes: Sequence[RouteSummary]
