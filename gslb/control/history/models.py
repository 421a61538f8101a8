"""The query parameters and responses of the history's endpoints, and its field in reports."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Annotated, NamedTuple

from annotated_types import Ge, Le

from gslb.admin.request_schema import QueryModel, YesNo
from gslb.common.report_fields import Entries, Label, Quantity, ReportField, Row, declare_field
from gslb.model.alerts import AlertLevel
from gslb.model.keys import doc

EVENTS_DEFAULT = 1_000  # events in a response if the request has no `limit`
READ_MAX = 5_000  # the highest `limit`
UNUSUAL_MAX = 10  # findings in a report


# Queries


class PeriodQuery(QueryModel):
    """A time range, in the formats that period.py parses."""

    begin: Annotated[
        str, doc("the start: a time of day (`03:00`), a timestamp, or an age (`2h`)", "from")
    ] = ""
    end: Annotated[str, doc("the end, in the same formats; default: now", "to")] = ""
    subject: Annotated[str, doc("only this region, service, pool, server or node")] = ""


class EventsQuery(PeriodQuery):
    """A query for the events in a time range."""

    limit: Annotated[int, Ge(1), Le(READ_MAX), doc("the maximum number of events")] = EVENTS_DEFAULT
    grouped: Annotated[
        YesNo, doc("`yes`: merge the events in which several nodes report the same change")
    ] = "no"


# GET /events


@dataclass(frozen=True, slots=True, kw_only=True)
class EventResponse:
    """A change of state, or an operator's action."""

    at: Annotated[float, doc("the Unix time of the event")]
    node: Annotated[str, doc("the node that reported it; in a group, the first one")]
    kind: Annotated[str, doc("the kind of subject, such as `region`, `server` or `configuration`")]
    subject: Annotated[str, doc("the name of what changed")]
    state: Annotated[str, doc("its new state, or the operator's action")]
    text: Annotated[str, doc("a description for operators")]
    author: Annotated[str, doc("the operator who requested the change; empty if there is none")]
    details: Annotated[Mapping[str, str], doc("further facts, such as `reason`")]
    nodes: Annotated[int, doc("the number of nodes that reported it; 1 without `grouped`")] = 1


@dataclass(frozen=True, slots=True, kw_only=True)
class EventsResponse:
    """The events of a time range."""

    events: Annotated[Sequence[EventResponse], doc("newest first")]
    has_more: Annotated[bool, doc("whether the range has older events, beyond `limit`")]
    node: Annotated[str, doc("the node that responds")]
    is_shared: Annotated[bool, doc("whether the history includes other nodes, which needs Redis")]
    storage_error: Annotated[str | None, doc("why this node can't store its history, if it can't")]


# GET /history


@dataclass(frozen=True, slots=True, kw_only=True)
class ServiceImpact:
    """A period in which a noticeable share of a service's requests failed."""

    service: str
    from_unix_s: int
    to_unix_s: int
    requests: Annotated[int, doc("all requests in this period")]
    failed: int
    region: Annotated[str | None, doc("the region with most of the failures, if one stands out")]


@dataclass(frozen=True, slots=True, kw_only=True)
class ServiceTotals:
    """The traffic of one service in one region."""

    region: str
    service: str
    requests: int
    failed: int
    p95_s: Annotated[float, doc("the 95th percentile of the response times; 0 without requests")]
    client_share: Annotated[float | None, doc("the region's share of the service's DNS answers")]


@dataclass(frozen=True, slots=True, kw_only=True)
class PastProblem:
    """A problem for which an alert was sent."""

    rule: str
    component: Annotated[str, doc("the affected region, service, server or node")]
    text: str
    level: Annotated[AlertLevel, doc("the worst level with which the alert has fired")]
    from_unix_s: float
    to_unix_s: Annotated[float | None, doc("null if the problem hasn't ended")] = None


@dataclass(frozen=True, slots=True, kw_only=True)
class PastOverride:
    """An override, and the time in which it was active."""

    target: str
    action: str
    author: str
    reason: str
    from_unix_s: float
    to_unix_s: Annotated[float | None, doc("null if it is active and has no expiry")]


@dataclass(frozen=True, slots=True, kw_only=True)
class PeriodTraffic:
    """The requests of a time range."""

    failures: Annotated[Sequence[ServiceImpact], doc("the most failed requests first")]
    totals: Sequence[ServiceTotals]
    counted_from_unix_s: Annotated[int | None, doc("the start of the traffic data; null if none")]
    counted_to_unix_s: Annotated[int | None, doc("the end of the traffic data; null if none")]


@dataclass(frozen=True, slots=True, kw_only=True)
class HistoryResponse(EventsResponse):
    """The summary of a time range, with its events."""

    traffic: PeriodTraffic
    problems: Annotated[Sequence[PastProblem], doc("oldest first")]
    overrides: Annotated[Sequence[PastOverride], doc("oldest first")]
    external_regions: Annotated[
        Sequence[str], doc("the regions with an external load balancer: their traffic is unknown")
    ]


# GET /timeline


@dataclass(frozen=True, slots=True, kw_only=True)
class TimelineResponse:
    """Time series of the traffic. Each has a value for each of `times`; null means unknown."""

    from_unix_s: float
    to_unix_s: float
    times: Annotated[Sequence[float], doc("the Unix time of each point, oldest first")]
    requests_per_s: Sequence[float]
    failed_share: Sequence[float | None]
    p95_s: Sequence[float | None]
    queries_per_s: Annotated[
        Sequence[float | None], doc("the DNS queries of all edges, for the last half hour")
    ]
    regions: Annotated[Mapping[str, Sequence[float | None]], doc("requests a second, by region")]


# GET /status


@dataclass(frozen=True, slots=True)
class HistoryStorage:
    """The state of the database of events."""

    storage_error: Annotated[str | None, doc("why it can't be written, if it can't")] = None
    dropped: Annotated[int, doc("the events of this node that could not be stored")] = 0


@dataclass(frozen=True, slots=True)
class HistoryStatus:
    """The history's section of the node's status."""

    history: HistoryStorage = field(default_factory=HistoryStorage)


# Reports


class Unusual(NamedTuple):
    """A metric of a service that has an unusual value in the sender's region.

    Attributes:
        metric: The name of a field of ServiceTraffic, in problems.py.
        week_ago: In the first week, this is the value a day ago. On the first day it is None.
    """

    service: Label
    metric: Label
    now: Quantity
    hour_ago: Quantity
    week_ago: Quantity | None


UNUSUAL: ReportField[tuple[Unusual, ...]] = declare_field(
    "unusual",
    Annotated[tuple[Row[Unusual], ...], Entries(UNUSUAL_MAX)],
    default=(),
    from_any_region=True,
)
