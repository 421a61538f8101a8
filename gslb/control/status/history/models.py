"""The query parameters and responses of the history's endpoints."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Annotated, Literal

from annotated_types import Ge, Le, MaxLen

from gslb.admin.request_schema import QueryModel, YesNo
from gslb.health.overrides.kinds import TEXT_MAX
from gslb.model.alerts import AlertLevel, RuleName
from gslb.model.drills import Verdict
from gslb.model.keys import StrictModel, doc

EVENTS_DEFAULT = 1_000  # events in a response if the request has no `limit`
READ_MAX = 5_000  # the highest `limit`


# Queries


class PeriodQuery(QueryModel):
    """A time range, in the formats that period.py parses."""

    begin: Annotated[
        str | None, doc("the start: a time of day (`03:00`), a timestamp, or an age (`2h`)", "from")
    ] = None
    end: Annotated[str | None, doc("the end, in the same formats; default: now", "to")] = None


class EventsQuery(PeriodQuery):
    """A query for the events in a time range."""

    subject: Annotated[str | None, doc("only this region, service, pool, server or node")] = None
    limit: Annotated[
        int,
        Ge(1),
        Le(READ_MAX),
        doc("the maximum number of events; incidents also get older steps"),
    ] = EVENTS_DEFAULT
    grouped: Annotated[
        YesNo, doc("`yes`: merge the reports of one change, and join the steps of incidents")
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
    text: Annotated[str, doc("a description for operators, without the author and the reason")]
    author: Annotated[str, doc("the operator who requested the change; empty if there is none")]
    details: Annotated[Mapping[str, str], doc("further facts, such as `reason`")]
    related: Annotated[
        tuple[str, ...],
        doc("other names that it concerns, such as the regions that clients moved to"),
    ] = ()
    nodes: Annotated[int, doc("the number of nodes that reported it; 1 without `grouped`")] = 1


@dataclass(frozen=True, slots=True)
class Milestone:
    """A line in the summary of an incident."""

    phase: Literal["cause", "detection", "move", "impact", "end"]
    text: str
    at_unix_s: float | None = None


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
class Incident:
    """The problems and events of one fault."""

    text: Annotated[str, doc("the headline of its most serious problem")]
    level: Annotated[AlertLevel, doc("the highest that it has had")]
    from_unix_s: float
    to_unix_s: Annotated[float | None, doc("null if it hasn't ended")] = None
    region: Annotated[str | None, doc("the region whose traffic it concerns, if any")] = None
    ticket_from_unix_s: Annotated[float | None, doc("when a page has become a ticket")] = None
    steps: Annotated[Sequence[EventResponse], doc("those in the time range, oldest first")] = ()
    summary: Annotated[
        Sequence[Milestone],
        doc("also from outside the range; empty for a ticket that isn't about a region's traffic"),
    ] = ()
    overrides: Annotated[
        Sequence[PastOverride],
        doc("those that were set during it: in its region, and during a page for whole regions"),
    ] = ()


@dataclass(frozen=True, slots=True, kw_only=True)
class EventsResponse:
    """The events of a time range."""

    events: Annotated[
        Sequence[EventResponse], doc("newest first, without the steps of `incidents`")
    ]
    incidents: Annotated[Sequence[Incident], doc("oldest first; only with `grouped`")] = ()
    has_more: Annotated[bool, doc("whether the range has older events, beyond `limit`")]
    node: Annotated[str, doc("the node that responds")]
    is_shared: Annotated[bool, doc("whether the history includes other nodes, which needs Redis")]
    storage_error: Annotated[str | None, doc("why this node can't store its history, if it can't")]


# GET and POST /drill-verdicts


class DrillVerdictRequest(StrictModel):
    """The result of a live drill."""

    region: Annotated[str, MaxLen(TEXT_MAX), doc("the drilled region")]
    verdict: Annotated[Verdict, doc("the result")]
    reason: Annotated[str, MaxLen(TEXT_MAX), doc("shown with the verdict")] = ""
    author: Annotated[str, MaxLen(TEXT_MAX), doc("the author, if the token doesn't name one")] = ""
    recovery_s: Annotated[
        float | None, Ge(0), Le(86_400), doc("how long clients took to follow DNS, if measured")
    ] = None


@dataclass(frozen=True, slots=True, kw_only=True)
class PastDrill:
    """A live drill that has ended."""

    region: str
    verdict: Annotated[str, doc("`passed`, `failed` or `inconclusive`")]
    reason: str
    author: str
    at_unix_s: float


@dataclass(frozen=True, slots=True)
class DrillVerdictsResponse:
    """The last drill of each region that has one in this node's history."""

    drills: Annotated[Sequence[PastDrill], doc("newest first")]


# GET /history


@dataclass(frozen=True, slots=True, kw_only=True)
class ServiceImpact:
    """A period in which a noticeable share of a service's requests failed in a region."""

    service: str
    where: Annotated[str, doc("the region, or those of its nodes at which requests failed")]
    from_unix_s: float
    to_unix_s: float
    requests: Annotated[int, doc("all requests in this period, estimated from their rate")]
    failed: int


@dataclass(frozen=True, slots=True, kw_only=True)
class PastProblem:
    """A problem that the status has listed, whether or not its alert has fired."""

    rule: RuleName
    component: Annotated[str, doc("the affected region, service, server or node")]
    region: str | None = None
    text: Annotated[str, doc("as it is listed now, or else as it began")]
    headline: Annotated[str, doc("the text without its details; empty if none was recorded")] = ""
    level: AlertLevel
    from_unix_s: float
    to_unix_s: Annotated[float | None, doc("null if the problem hasn't ended")] = None


@dataclass(frozen=True, slots=True, kw_only=True)
class PeriodTraffic:
    """The requests of a time range."""

    failures: Annotated[Sequence[ServiceImpact], doc("the most failed requests first")]
    counted: Annotated[
        Sequence[tuple[float, float]], doc("the periods with data, as pairs of Unix times")
    ]


@dataclass(frozen=True, slots=True, kw_only=True)
class HistoryResponse(EventsResponse):
    """The summary of a time range, with its events."""

    traffic: PeriodTraffic
    problems: Annotated[Sequence[PastProblem], doc("oldest first")]
    overrides: Annotated[Sequence[PastOverride], doc("oldest first")]
    external_regions: Annotated[
        Sequence[str], doc("the regions with an external load balancer: their traffic is unknown")
    ]
    drills: Annotated[
        Sequence[PastDrill], doc("the last drill of each region, in or before the range")
    ] = ()


# GET /timeline


@dataclass(frozen=True, slots=True, kw_only=True)
class TimelineResponse:
    """Time series of the traffic. Each has a value for each of `times`; null means unknown."""

    from_unix_s: float
    to_unix_s: float
    times: Annotated[Sequence[float], doc("the Unix time of each point, oldest first")]
    requests_per_s: Sequence[float]
    error_rate: Sequence[float | None]
    p95_s: Sequence[float | None]
    queries_per_s: Annotated[Sequence[float | None], doc("the DNS queries of all edges")]
    regions: Annotated[Mapping[str, Sequence[float | None]], doc("requests a second, by region")]
