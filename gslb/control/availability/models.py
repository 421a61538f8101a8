"""The query and the response of `GET /report`."""

import re
from collections.abc import Sequence
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from typing import Annotated

from gslb.admin.request_schema import QueryModel
from gslb.control.status.history.models import PastDrill
from gslb.control.status.history.period import period
from gslb.errors import GslbError
from gslb.model.alerts import AlertLevel
from gslb.model.keys import doc

_MONTH = re.compile(r"(20\d\d)-(0[1-9]|1[0-2])")


class ReportQuery(QueryModel):
    """A month, or a period that is extended to whole hours. Times without a zone are in UTC."""

    month: Annotated[str | None, doc("a month, such as `2027-01`; default: this one")] = None
    begin: Annotated[
        str | None, doc("instead, the start: a date, a timestamp, or an age (`7d`)", "from")
    ] = None
    end: Annotated[str | None, doc("the end, in the same formats; default: now", "to")] = None
    service: Annotated[str | None, doc("only this service")] = None

    def period(self, now_s: float) -> tuple[float, float]:
        """Return the start, and the end or now, in Unix time. Raises GslbError."""
        if self.month and (self.begin or self.end):
            raise GslbError("give either a month, or a start and an end")
        if self.end and not self.begin:
            raise GslbError("a period with an end also needs a start")
        if self.begin:
            from_s, to_s = period(self.begin, self.end, now_s, UTC)
            if self.end and from_s == to_s:
                raise GslbError("the period is empty: for a whole day, end it with the next one")
        elif match := _MONTH.fullmatch(self.month or f"{datetime.fromtimestamp(now_s, UTC):%Y-%m}"):
            first = datetime(int(match[1]), int(match[2]), 1, tzinfo=UTC)
            from_s, to_s = first.timestamp(), (first + timedelta(31)).replace(day=1).timestamp()
        else:
            raise GslbError(f"{self.month!r} is not a month: write it as 2027-01")
        if from_s > now_s:
            raise GslbError("the period hasn't begun yet")
        return max(from_s, 0.0), max(min(to_s, now_s), 0.0)


@dataclass(frozen=True, slots=True, kw_only=True)
class Figures:
    """The requests of a service in a region, or a total. Shares are fractions; null is unknown."""

    service: Annotated[str | None, doc("null for all; `other` for hosts that name no service")]
    region: Annotated[str | None, doc("where they have arrived, or `front doors`; null for all")]
    requests: Annotated[int, doc("measured")]
    failed: Annotated[int, doc("measured: with a 5xx status, cut off, or given up while slow")]
    availability: Annotated[float | None, doc("the share of `requests` that haven't failed")]
    estimated_missing: Annotated[int, doc("requests that arrived nowhere during outages")]
    estimated_availability: Annotated[float | None, doc("with the missing requests as failures")]
    maintenance: Annotated[int, doc("answered with the maintenance page; not in `requests`")]
    unanswered: Annotated[int, doc("cancelled by their clients before they were slow; likewise")]
    slow: Annotated[int, doc("the `requests` without a response after `timeouts.slow`")]
    median_s: Annotated[float | None, doc("until the response began; null if among the slow")]
    p95_s: float | None
    share: Annotated[float | None, doc("of its service's requests; for a total, of all")]
    no_data_s: Annotated[int, doc("how long the figures of any of its regions are unknown")]
    objective: Annotated[float | None, doc("the service's present `objective`")] = None
    budget_left: Annotated[
        float | None, doc("the share of the error budget that failed and missing requests leave")
    ] = None


@dataclass(frozen=True, slots=True, kw_only=True)
class Gap:
    """A period without data. Requests may have been lost in it, which no figure includes."""

    from_unix_s: float
    to_unix_s: float
    regions: Annotated[Sequence[str], doc("empty if no edge is known to have answered DNS")]


@dataclass(frozen=True, slots=True, kw_only=True)
class ReportedOutage:
    """A period in which a region was unreachable."""

    region: str
    from_unix_s: float
    to_unix_s: float
    estimated_missing: int
    is_complete: Annotated[bool, doc("false if a part has no estimate, and is without data")]


@dataclass(frozen=True, slots=True, kw_only=True)
class ReportedIncident:
    """An incident, with what all services have lost in its minutes within the period."""

    text: str
    level: AlertLevel
    from_unix_s: float
    to_unix_s: Annotated[float | None, doc("null if it hasn't ended")]
    failed: Annotated[int | None, doc("null if there is no data for its time")]
    estimated_missing: Annotated[int | None, doc("likewise, or if no estimate was possible")]


@dataclass(frozen=True, slots=True, kw_only=True)
class ReportedDrill(PastDrill):
    """A live drill."""

    recovery_s: Annotated[
        float | None, doc("from the change of DNS until 90 % of the requests went elsewhere")
    ]


@dataclass(frozen=True, slots=True, kw_only=True)
class AvailabilityReport:
    """The availability of a period, as one edge knows it."""

    from_unix_s: float
    to_unix_s: float
    node: Annotated[str, doc("the edge that responds")]
    total: Figures
    regions: Sequence[Figures]
    services: Annotated[Sequence[Figures], doc("each service's total, and then its regions")]
    outages: Sequence[ReportedOutage]
    gaps: Sequence[Gap]
    cluster: str = ""
    incidents: Sequence[ReportedIncident] = ()
    drills: Sequence[ReportedDrill] = ()
    history_from_unix_s: Annotated[
        float | None, doc("incidents and drills before this time are unknown; null if none are")
    ] = None
    notes: Annotated[Sequence[str], doc("why else something may be missing")] = ()
