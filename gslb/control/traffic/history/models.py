"""The history of servers, as nodes exchange it and as `GET /cluster/server-metrics` returns it."""

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Annotated

from annotated_types import MaxLen

from gslb.common.report_fields import (
    Count,
    Displayed,
    Entries,
    Name,
    Quantity,
    ReportField,
    UnixSeconds,
    declare_field,
)
from gslb.control.traffic.server_table import STATE_MAX, Cell
from gslb.model.keys import doc

INTERVAL_S = 60  # of the stored samples
AGE_MAX_S = 7 * 86_400
STEPS_MAX = 60  # a longer time range has longer steps
SERVERS_MAX = 100  # in the reply of one node, which then has about a megabyte of JSON
REQUESTS_MAX = 4  # that a node sends at a time, or answers


@dataclass(frozen=True, slots=True)
class ServerSample:
    """What a server did in one step of time. The fields are the columns of `server_metrics`."""

    at_unix_s: Annotated[UnixSeconds, doc("the start of the step")]
    state: Annotated[str, Displayed(STATE_MAX), doc("`up` only if it was up after every minute")]
    requests: Count = 0
    failed_requests: Annotated[Count, doc("with a 5xx status, or without a complete response")] = 0
    responses: Count = 0
    average_s: Annotated[Quantity | None, doc("the mean response time")] = None
    active_requests: Annotated[Count, doc("the most at the end of a minute")] = 0
    cpu_usage: Annotated[Quantity | None, doc("the highest at the end of a minute")] = None
    memory_usage: Annotated[Quantity | None, doc("the highest at the end of a minute")] = None
    check_age_s: Annotated[Quantity | None, doc("the highest age of its last health check")] = None


@dataclass(frozen=True, slots=True)
class ServerSeries:
    """The history of one server at one node."""

    pool: Cell
    server: Cell
    samples: Annotated[
        tuple[ServerSample, ...], MaxLen(STEPS_MAX + 1), doc("oldest first, without idle steps")
    ]


# Between nodes


@dataclass(frozen=True, slots=True)
class HistoryRequest:
    """Selects a time range and servers. None selects all."""

    from_s: UnixSeconds
    to_s: UnixSeconds
    region: Name | None = None
    pool: Name | None = None
    server: Name | None = None

    @property
    def start_s(self) -> int:
        """The start of the first step, which is a whole minute."""
        return int(self.from_s // INTERVAL_S) * INTERVAL_S

    @property
    def step_s(self) -> int:
        minutes = (self.to_s - self.start_s) // INTERVAL_S
        return max(1, math.ceil(minutes / STEPS_MAX)) * INTERVAL_S


@dataclass(frozen=True, slots=True)
class HistoryReply:
    """The answer of one node.

    Attributes:
        omitted: How many more servers match the request.
        error: Why the node can't write or read its history.
    """

    request: HistoryRequest
    servers: Annotated[tuple[ServerSeries, ...], Entries(SERVERS_MAX)] = ()
    omitted: Count = 0
    error: Cell | None = None


HISTORY_REQUESTS: ReportField[tuple[HistoryRequest, ...]] = declare_field(
    "history_requests",
    Annotated[tuple[HistoryRequest, ...], Entries(REQUESTS_MAX)],
    default=(),
    from_any_region=True,
)

HISTORY_REPLIES: ReportField[tuple[HistoryReply, ...]] = declare_field(
    "history_replies",
    Annotated[tuple[HistoryReply, ...], Entries(REQUESTS_MAX)],
    default=(),
    from_any_region=True,
    readers="on_demand",
    is_urgent=False,
)


# The admin API


@dataclass(frozen=True, slots=True, kw_only=True)
class RegionSeries(ServerSeries):
    """The history of one server, summed over the nodes of its region."""

    region: str
    total: Annotated[ServerSample, doc("the whole time range as one step")]
    is_partial: Annotated[bool, doc("whether a node may have omitted its share of the requests")]


@dataclass(frozen=True, slots=True, kw_only=True)
class ServerMetrics:
    """The history of servers in a time range."""

    from_unix_s: float
    to_unix_s: float
    step_s: int
    servers: Annotated[Sequence[RegionSeries], doc("in each pool, the slowest first")]
    omitted: Annotated[int, doc("further servers that match, but were less slow and failed less")]
    errors: Annotated[Mapping[str, str], doc("by node or region: why its samples may be missing")]
