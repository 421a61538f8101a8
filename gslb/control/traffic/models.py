"""The traffic of a region node: the response of `GET /summary`, and its field in reports."""

from collections.abc import Mapping
from dataclasses import dataclass, field, is_dataclass
from typing import Annotated

from annotated_types import MaxLen, Predicate
from pydantic import AfterValidator, StrictBool

from gslb.common.json_documents import json_fields
from gslb.common.report_fields import (
    Count,
    Entries,
    Label,
    Name,
    OrDefault,
    Quantity,
    ReportField,
    Row,
    UnixSeconds,
    declare_field,
)
from gslb.control.traffic.latency import BUCKETS, is_histogram
from gslb.health.regions.region_reports import Voter
from gslb.model import SpilloverCause
from gslb.model.keys import FromText, doc

REPORTED_S = 10.0  # the time that the rates of a report cover
ROWS_MAX = 10  # failing services, and their countries
SERVICES_MAX = 20  # a node reports the rates of its busiest services

# The counters of a share are not read at the same instant, so it can exceed 1.
Share = Annotated[Quantity, AfterValidator(lambda share: min(share, 1.0))]
RatesByRegion = Annotated[Mapping[Name, Quantity], Entries(ROWS_MAX)]
ReportedHistogram = Annotated[list[Count], MaxLen(BUCKETS + 1), Predicate(is_histogram)]


# GET /summary


@dataclass(frozen=True, slots=True, kw_only=True)
class RequestStatistics:
    """The recent requests of a pool or a region. In a TCP pool, a request is a connection."""

    total_requests: Annotated[int, doc("since the node started; the others cover `window_s`")]
    requests_per_second: float
    success_rate: Annotated[float | None, doc("from 0 to 1; null without requests")]
    average_response_time: Annotated[float | None, doc("in seconds; null without requests")]
    p50: Annotated[float | None, doc("the median response time in seconds, accurate to 5 %")]
    p95: Annotated[float | None, doc("the 95th percentile, likewise")]
    p99: Annotated[float | None, doc("the 99th percentile, likewise")]
    active_servers: Annotated[int, doc("the number of servers in use")]


@dataclass(frozen=True, slots=True, kw_only=True)
class TrafficSummary(RequestStatistics):
    """The recent requests of a region node, in total and for each pool."""

    window_s: Annotated[float, doc("the length of the sliding window")]
    pools: Mapping[str, RequestStatistics]


# Reports


@dataclass(frozen=True, slots=True)
class ServiceRate:
    """The requests for one service that clients send to one node, wherever they are served."""

    service: Label
    requests_per_s: Quantity
    error_rate: Share


@dataclass(frozen=True, slots=True)
class CountryShare:
    """The share of a service's failing requests that comes from one country."""

    country: Label
    share: Share


@dataclass(frozen=True, slots=True)
class FailingService:
    """A service whose requests fail at one node."""

    service: Label
    requests_per_s: Quantity
    error_rate: Share
    since_unix_s: UnixSeconds
    countries: Annotated[tuple[Row[CountryShare], ...], Entries(ROWS_MAX)]
    has_few_sources: OrDefault[StrictBool] = False  # such as a scanner; the others are served
    window_s: Quantity = REPORTED_S  # longer if there are few requests


@dataclass(frozen=True, slots=True)
class WaitingService:
    """A service whose requests wait at one node, for a primary, a server or the end of a pause."""

    service: Label
    requests: Count
    since_unix_s: UnixSeconds


@dataclass(frozen=True, slots=True)
class ForwardedService:
    """A service whose clients one node sends to other regions, and what they get.

    The rates are those of the requests that come to this node, wherever they are served.

    Attributes:
        cause: That of its spillover. None if it forwards for another reason, such as a drain.
        dns_weight: The share of the clients that DNS still sends here.
        forwarded_per_s: By the region that has served them.
        retried_per_s: Those of the forwarded requests that were tried here first.
    """

    service: Label
    cause: Annotated[SpilloverCause, FromText(SpilloverCause)] | None
    dns_weight: Share
    requests_per_s: Quantity
    failed_per_s: Quantity
    forwarded_per_s: RatesByRegion
    retried_per_s: Quantity


@dataclass(frozen=True, slots=True)
class ServersInUse:
    """The servers of all pools of one node."""

    up: Count
    total: Count


@dataclass(frozen=True, slots=True)
class TrafficReport:
    """The recent requests of the clients of one region node. None means unknown.

    It leaves out the connections of the region's own servers: see `internal_pools`.

    Attributes:
        requests_per_s: Those that its own servers handle, including for other regions.
        error_rate: The errors seen by clients, as a share of `received_per_s`.
        times: The response times.
        services: The busiest services.
        failing: The services whose requests fail here.
        recovered: Those whose requests have failed within the last minute, but no longer do.
        waiting: Those whose requests wait right now.
        client_errors: The services with more 4xx responses than usual.
        slow: The services with many slow requests. `error_rate` is the share of those.
        unanswered: The same for those in which most requests end early, without a response.
        forwarded: The services whose clients are sent to other regions.
        received_per_s: The requests that clients send to this node, wherever they are served.
        forwarded_per_s: Those of them that other regions serve.
        servers: How many servers are in use, and how many it has.
        failing_open: The pools that use servers whose checks fail, for lack of others.
        tries_per_s: What it has sent to its own servers, including retries.
        server_error_rate: The errors at the servers, as a share of `tries_per_s`.
    """

    requests_per_s: OrDefault[Quantity | None] = None
    error_rate: OrDefault[Share | None] = None
    times: OrDefault[ReportedHistogram | None] = None
    services: OrDefault[Annotated[tuple[Row[ServiceRate], ...], Entries(SERVICES_MAX)] | None] = (
        None
    )
    failing: OrDefault[Annotated[tuple[Row[FailingService], ...], Entries(ROWS_MAX)]] = ()
    recovered: OrDefault[Annotated[tuple[Row[FailingService], ...], Entries(ROWS_MAX)]] = ()
    waiting: OrDefault[Annotated[tuple[Row[WaitingService], ...], Entries(ROWS_MAX)]] = ()
    client_errors: OrDefault[Annotated[tuple[Row[FailingService], ...], Entries(ROWS_MAX)]] = ()
    slow: OrDefault[Annotated[tuple[Row[FailingService], ...], Entries(ROWS_MAX)]] = ()
    unanswered: OrDefault[Annotated[tuple[Row[FailingService], ...], Entries(ROWS_MAX)]] = ()
    forwarded: OrDefault[Annotated[tuple[Row[ForwardedService], ...], Entries(ROWS_MAX)]] = ()
    received_per_s: OrDefault[Quantity | None] = None
    forwarded_per_s: OrDefault[RatesByRegion] = field(default_factory=dict)
    servers: OrDefault[Row[ServersInUse] | None] = None
    failing_open: OrDefault[Annotated[tuple[Name, ...], Entries(ROWS_MAX)]] = ()
    tries_per_s: OrDefault[Quantity | None] = None
    server_error_rate: OrDefault[Share | None] = None

    @property
    def handled_per_s(self) -> float:
        """About how many requests come to this node, from clients or from other regions."""
        return max(self.received_per_s or 0.0, self.requests_per_s or 0.0)

    def to_payload(self) -> dict[str, object]:
        """Return the JSON that is sent to other nodes, with each row as an array."""
        return {name: _as_arrays(value) for name, value in json_fields(self).items()}


def _as_arrays(value: object) -> object:
    """Convert tuples and dataclasses to lists, recursively."""
    if is_dataclass(value):
        value = tuple(json_fields(value).values())
    return [_as_arrays(item) for item in value] if isinstance(value, tuple) else value


TRAFFIC: ReportField[TrafficReport | None] = declare_field(
    "traffic", TrafficReport, default=None, from_any_region=True, is_urgent=False
)


def reported_rate(node: Voter) -> float | None:
    """Return the `handled_per_s` of another node, or None if it has no report."""
    report = node.get(TRAFFIC)
    return None if report is None else report.handled_per_s
