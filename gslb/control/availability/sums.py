"""The records from which a report is made, and the values in which nodes share them.

Each record has a natural key, and a later version only adds to an earlier one. So an edge may get it
any number of times, from its node or from another edge, and still counts each request once.
"""

from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Annotated, NamedTuple

from annotated_types import Len, MaxLen

from gslb.common.metrics import SECONDS
from gslb.common.report_fields import (
    Count,
    Entries,
    Name,
    Quantity,
    ReportField,
    UnixSeconds,
    declare_field,
)

STEP_S = 10  # nodes share their sums whenever the Unix time is a multiple of this
MINUTE_S = 60
HOUR_S = 3600
DAY_S = 86_400
DAYS_MAX = 400  # that an edge keeps: 13 months have at most 397
SERVICES_MAX = 10_000  # in one record
EARLIER_MAX = 3  # finished records that a node keeps offering, for edges that were cut off
PAGE_RECORDS_MAX = 500
TIMED_SERVICES_MAX = 20  # a node with more active ones shares their histograms less often
TIMED_INTERVAL_S = 600

# The columns of a service's counts. Those from TIMED on are a histogram with the bounds SECONDS.
REQUESTS, FAILED, UNANSWERED, MAINTENANCE, SLOW, TIMED = range(6)
COLUMNS = TIMED + len(SECONDS) + 1

Counts = dict[str, list[int]]  # the COLUMNS of each service
Period = tuple[float, float]
_ByMinute = Annotated[tuple[Count, ...], Len(60, 60)]


def start_of(unix_s: float, span_s: int) -> int:
    """Return the start of the step, minute, hour or day (UTC) that contains a time."""
    return int(unix_s // span_s) * span_s


@dataclass(frozen=True, slots=True)
class HourSums:
    """What the clients of one node have got, in one hour and one run of the node.

    That of an edge has what only its front door counts, and shows that DNS was being answered.

    Attributes:
        services: The counts of each service that had requests, without trailing zeros.
        requests: Those of all services, in each minute of the hour.
        failed: The same for failures.
    """

    since_s: UnixSeconds
    until_s: UnixSeconds
    services: Annotated[
        Mapping[Name, Annotated[tuple[Count, ...], MaxLen(COLUMNS)]], Entries(SERVICES_MAX)
    ]
    requests: _ByMinute
    failed: _ByMinute

    @property
    def hour_s(self) -> int:
        return start_of(self.since_s, HOUR_S)

    @property
    def is_valid(self) -> bool:
        return self.since_s < self.until_s <= self.hour_s + HOUR_S

    def requests_by_service(self) -> Counter[str]:
        return Counter({name: counts[REQUESTS] for name, counts in self.services.items() if counts})

    def as_shared(self) -> HourSums:
        """Return a current record for the edges. Histograms are three quarters of its bytes."""
        if len(self.services) <= TIMED_SERVICES_MAX or self.until_s % TIMED_INTERVAL_S == 0:
            return self
        return replace(self, services={name: own[:TIMED] for name, own in self.services.items()})

    def with_times_of(self, earlier: HourSums | None) -> HourSums:
        """Fill in the histograms that `as_shared` has left out, from an earlier version."""
        if earlier is None or earlier.since_s != self.since_s:
            return self
        services = {
            name: own + earlier.services.get(name, ())[TIMED:] if len(own) == TIMED else own
            for name, own in self.services.items()
        }
        return replace(self, services=services)


@dataclass(frozen=True, slots=True)
class Estimate:
    """The part of a region's outage that is in one minute.

    Attributes:
        missing: The requests that have arrived nowhere, by service.
        assumed: How many requests the region itself is taken to have counted in the whole minute.
        is_complete: False if `missing` may be far off. The time then counts as without data.
    """

    region: Name
    from_s: UnixSeconds
    to_s: UnixSeconds
    missing: Annotated[Mapping[Name, Quantity], Entries(SERVICES_MAX)]
    assumed: Quantity
    is_complete: bool = True

    @property
    def minute_s(self) -> int:
        return start_of(self.from_s, MINUTE_S)


class NodeSums(NamedTuple):
    """A record with its node."""

    node: Name
    sums: HourSums


@dataclass(frozen=True, slots=True)
class Stored:
    """What an edge has of a period. The region of all edges is "".

    Attributes:
        counts: By region.
        counted: By region, the periods in which any of its nodes was counting, in order.
        estimates: Oldest first.
        crashed: By region, when one of its nodes stopped counting without a last record, and until when.
    """

    counts: Mapping[str, Counts]
    counted: Mapping[str, Sequence[Period]]
    estimates: Sequence[Estimate]
    crashed: Mapping[str, Sequence[Period]]


def extend(periods: list[Period], from_s: float, to_s: float) -> None:
    """Add a period that begins no earlier than the others, and join it with the last if they touch."""
    if periods and from_s <= periods[-1][1]:
        periods[-1] = periods[-1][0], max(periods[-1][1], to_s)
    else:
        periods.append((from_s, to_s))


CURRENT_SUMS: ReportField[HourSums | None] = declare_field(
    "hour_sums", HourSums, default=None, from_any_region=True, readers="edges", is_urgent=False
)
EARLIER_SUMS: ReportField[tuple[HourSums, ...]] = declare_field(
    "earlier_hour_sums",
    Annotated[tuple[HourSums, ...], Entries(EARLIER_MAX)],
    default=(),
    from_any_region=True,
    readers="edges",
    is_urgent=False,
)


# Between edges: see replication.py


@dataclass(frozen=True, slots=True)
class SumsInventory:
    """For each day, a number that grows with what an edge has stored of it before `until_s`."""

    until_s: Count
    days: Annotated[tuple[tuple[Count, Count], ...], Entries(DAYS_MAX)]


@dataclass(frozen=True, slots=True)
class PageRequest:
    """Asks an edge for the records of a time range, without the first `skip`."""

    edge: Name
    from_s: Count
    to_s: Count
    skip: Count = 0


@dataclass(frozen=True, slots=True)
class Page:
    """Some records. A page without any is the last."""

    request: PageRequest
    sums: Annotated[tuple[NodeSums, ...], Entries(PAGE_RECORDS_MAX)]
    estimates: Annotated[tuple[Estimate, ...], Entries(PAGE_RECORDS_MAX)]


INVENTORY: ReportField[SumsInventory | None] = declare_field(
    "sums_inventory",
    SumsInventory,
    default=None,
    from_any_region=False,
    readers="edges",
    is_urgent=False,
)
PAGE_REQUEST: ReportField[PageRequest | None] = declare_field(
    "sums_request",
    PageRequest,
    default=None,
    from_any_region=False,
    readers="edges",
    is_urgent=False,
)
PAGE: ReportField[Page | None] = declare_field(
    "sums_page", Page, default=None, from_any_region=False, readers="on_demand", is_urgent=False
)
