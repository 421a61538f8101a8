"""The responses of `GET /cluster` and `GET /nodes`.

A value that no node reports is unknown (None), never zero.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from enum import StrEnum
from typing import Annotated, Literal

from gslb.control.problems.merge import ClusterProblem
from gslb.control.status.history.models import EventResponse
from gslb.control.traffic.models import REPORTED_S
from gslb.health.regions.serving import NodeCondition
from gslb.model import State
from gslb.model.keys import doc
from gslb.model.problems import Subject

ImpactLevel = Literal["page", "unknown", "ok"]


@dataclass(frozen=True, slots=True, kw_only=True)
class ClientImpact:
    """How clients are affected."""

    level: Annotated[
        ImpactLevel,
        doc(
            "`page` if clients are affected; `unknown` if they may be, but this can't be measured; "
            "`ok` if nothing indicates it"
        ),
    ]
    text: Annotated[
        str, doc("what clients get, or else the largest problem; empty if nothing is known")
    ]
    subject: Annotated[Subject | None, doc("what `text` is about, if that is one thing")] = None
    since_unix_s: float | None = None
    cause: Annotated[str | None, doc("the largest problem, unless `text` states it")] = None
    others: Annotated[int, doc("the number of further impacts of the same kind")] = 0
    unknown: Annotated[Sequence[str], doc("sentences that say where there is no data")] = ()


# Traffic


@dataclass(frozen=True, slots=True, kw_only=True)
class RequestStats:
    """The HTTP requests of one or more nodes, in 10 s."""

    requests_per_s: float | None
    error_rate: Annotated[
        float | None, doc("errors seen by clients, from 0 to 1, after retries and forwarding")
    ]
    server_error_rate: Annotated[
        float | None, doc("errors at the servers, from 0 to 1, even if a retry has succeeded")
    ] = None
    p95_s: Annotated[float | None, doc("the 95th percentile of the response time")]


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterTotals(RequestStats):
    """The traffic of the whole cluster."""

    queries_per_s: Annotated[float | None, doc("DNS queries; null unless all edges report them")]


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterRegion(RequestStats):
    """The location, state and traffic of a region."""

    name: str
    state: State
    latitude: float | None = None
    longitude: float | None = None
    capacity: Annotated[float | None, doc("the configured requests per second")] = None
    reason: Annotated[str, doc("the reason for its state")] = ""
    forced: Annotated[bool, doc("an override sets its state")] = False
    weight: Annotated[float, doc("the share of its clients that it gets")] = 1.0
    weight_text: Annotated[str, doc("that share with the factors that lower it")] = ""
    condition: Annotated[str, doc("`state`, or else `spillover`, `degraded` or `held`")] = ""
    servers_up: Annotated[int | None, doc("those in use, at the serving node with the fewest")] = (
        None
    )
    servers: int | None = None
    received: Annotated[float | None, doc("the fraction of all requests that arrives here")] = None
    served: Annotated[float | None, doc("the fraction that it serves, after forwarding")] = None


@dataclass(frozen=True, slots=True)
class ForwardedTraffic:
    """Requests that arrive at one region, and are served by another."""

    service: Annotated[str, doc("empty for the total of all services")]
    region: str
    destination: str
    fraction: Annotated[float, doc("of the requests that arrive at `region`; at least 0.01")]


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterServiceErrors:
    """A service whose requests fail, summed over the nodes of one region that report this."""

    service: str
    region: str = ""
    where: Annotated[str, doc("the region, or those of its nodes that report this")]
    requests_per_s: float
    error_rate: Annotated[float, doc("errors seen by clients")]
    window_s: Annotated[float, doc("the time that the rates cover")] = REPORTED_S
    since_unix_s: float
    country: Annotated[str | None, doc("the origin of most failed requests, if there is one")]


@dataclass(frozen=True, slots=True)
class RequestRate:
    """The requests that arrive for a service in 10 s, and the errors seen by clients."""

    requests_per_s: float
    error_rate: float | None


@dataclass(frozen=True, slots=True, kw_only=True)
class BusyService(RequestRate):
    """The requests of a service, in total and by region."""

    service: str
    is_partial: Annotated[bool, doc("some nodes don't report it, so the total may be higher")]
    regions: Annotated[Mapping[str, RequestRate], doc("the regions with complete data")]


# Nodes


class ClusterNodeState(StrEnum):
    """Whether a node reports.

    An `unreachable` node has stopped reporting without a shutdown. The reports of a `rejected` node
    have an invalid signature. Any other node without a recent report is `unknown`.
    """

    UP = "up"
    UNREACHABLE = "unreachable"
    REJECTED = "rejected"
    STOPPED = "stopped"
    UNKNOWN = "unknown"


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterNodeCounts:
    """How many nodes are reporting, and how many should be."""

    reporting: int
    expected: int


@dataclass(frozen=True, slots=True)
class MissingClusterNode:
    """A node that should be reporting, or a region without nodes."""

    node: str
    state: ClusterNodeState
    last_seen_unix_s: float | None


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterNode(RequestStats):
    """The state, version and traffic of a node."""

    name: str
    role: Literal["edge", "region"]
    region: Annotated[str, doc("empty for an edge")]
    state: ClusterNodeState
    last_seen_unix_s: float | None
    version: str | None
    queries_per_s: Annotated[float | None, doc("the DNS queries of an edge")]
    condition: Annotated[
        NodeCondition | None,
        doc("in a region with several nodes: whether it takes clients, or why it doesn't"),
    ] = None


@dataclass(frozen=True, slots=True)
class ClusterNodesResponse:
    """The nodes that have reported recently, and those that are missing."""

    nodes: Annotated[Sequence[ClusterNode], doc("edges first")]


# The cluster


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterOverride:
    """An active override."""

    target: str
    action: Annotated[str, doc("`drain`, `up`, `down`, or a percentage such as `weight:50`")]
    author: Annotated[str, doc("in quotation marks, unless it is a plain name")]
    reason: Annotated[str, doc("in quotation marks, unless it is one word")]
    since_unix_s: float
    until_unix_s: Annotated[float | None, doc("null if it doesn't expire")]
    health: Annotated[str, doc("the result of the target's health check; empty if it is unknown")]


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterSilence:
    """An active silence."""

    rule: Annotated[str, doc("the name of a rule; may contain `*` and `?`")]
    author: str
    reason: str
    until_unix_s: float


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterResponse:
    """The state of the whole cluster, as one node sees it."""

    node: Annotated[str, doc("the node that responds")]
    at: Annotated[float, doc("its Unix time")]
    ok: Annotated[bool, doc("the impact has the level `ok`, so no problem is a `page`")]
    impact: ClientImpact
    notices: Annotated[Sequence[str], doc("further sentences, such as on failing open")] = ()
    failing: Annotated[Sequence[ClusterServiceErrors], doc("worst first")]
    problems: Annotated[Sequence[ClusterProblem], doc("without their symptoms; worst first")]
    overrides: Sequence[ClusterOverride]
    silences: Sequence[ClusterSilence] = ()
    regions: Sequence[ClusterRegion]
    region_nodes: Annotated[Sequence[ClusterNode], doc("those of regions with several")] = ()
    forwarded: Sequence[ForwardedTraffic] = ()
    totals: ClusterTotals
    busiest_services: Annotated[
        Sequence[BusyService] | None, doc("null if it is unknown whether there are requests")
    ]
    events: Annotated[
        Sequence[EventResponse] | None,
        doc("one for each recent change, newest first; null if the history can't be read"),
    ]
    nodes: ClusterNodeCounts
    missing: Sequence[MissingClusterNode]
    isolation_reason: Annotated[str, doc("why this node receives no reports; empty if it does")]
    steering_version: Annotated[int, doc("changes when `GET /clients` may have a new response")] = 0
