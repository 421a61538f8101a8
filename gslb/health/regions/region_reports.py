"""What nodes report about regions: a region's own state, and what their probes see."""

import json
from collections.abc import Iterable, Mapping, Sequence
from typing import Annotated, NamedTuple, Protocol

from annotated_types import Le
from pydantic import Strict

from gslb.common.report_fields import (
    Displayed,
    Entries,
    Name,
    Quantity,
    ReportField,
    Row,
    declare_field,
)
from gslb.health.passive.dns_weight import DNS_ONLY_STEP
from gslb.health.regions.quorum import SelfReportState
from gslb.model import Factor, PoolSpillover, ServicePool, SpilloverCause, State, TrafficWeight
from gslb.model.keys import FromText
from gslb.model.regions import REGIONS_MAX
lazy from gslb.health.passive.score_comparison import MARGIN

REASON_MAX = 100  # characters of the reason why a probe failed
FRESH_S = 3.0  # votes and self-reports that are older than this don't count
# A region's last report counts for this time, even if probes see the region down.
LAST_REPORT_S = 2.0
POOLS_MAX = 500  # a node reports this many of its pools, the worst first
# A probe's response has only as many as fit into this size, which is about 30.
POOLS_BYTES_MAX = 3000
FULL_NODES_SHARE = 0.5  # a pool is full if it is at nodes with this share of the region's requests


# FromText, because pydantic would pass any value to the enum, whose error has the value's repr.
ReportedState = Annotated[State, FromText(State)]
ReportedSelfState = Annotated[SelfReportState, FromText(SelfReportState)]

Fraction = Annotated[Quantity, Le(1)]


class PoolReport(NamedTuple):
    """The passive health of one service in one pool of a region. See PoolSpillover."""

    service: Name
    pool: Name
    score: Fraction
    weight: Fraction
    dns_weight: Fraction
    cause: Annotated[SpilloverCause, FromText(SpilloverCause)]
    failed: Fraction
    is_outage: Annotated[bool, Strict()]
    is_full: Annotated[bool, Strict()]
    is_failing: Annotated[bool, Strict()] = False
    is_brief: Annotated[bool, Strict()] = False


# By region and service.
RegionReports = Mapping[str, Mapping[str, Sequence[PoolReport]]]

REGION: ReportField[str | None] = declare_field("region", Name, default=None, from_any_region=True)
REGION_STATE: ReportField[SelfReportState | None] = declare_field(
    "state", ReportedSelfState, default=None, from_any_region=True
)
# The healthy fraction of the sender's servers: `Status.healthy`.
HEALTHY: ReportField[float] = declare_field("healthy", Fraction, default=1.0, from_any_region=True)
# False if a node that drains has no servers. It is a field of its own, because it may count only
# where the drain is known to be planned: otherwise maintenance and installations would page.
HAS_SERVERS: ReportField[bool] = declare_field(
    "has_servers", Annotated[bool, Strict()], default=True, from_any_region=True
)
# `Status.is_withdrawn`. Only the response to a probe has it, where it speaks for that address.
WITHDRAWN = ReportField[bool]("withdrawn", Annotated[bool, Strict()], default=False)
# The TCP pools without a usable server. Only the response to a probe has it: see TcpPoolCheck.
TCP_POOLS_DOWN = ReportField[tuple[str, ...]]("tcp_pools_down", tuple[Name, ...], default=())
# The pools that aren't listed have no failed or slow requests, and keep all their clients.
POOLS: ReportField[tuple[PoolReport, ...]] = declare_field(
    "pools",
    Annotated[tuple[Row[PoolReport], ...], Entries(POOLS_MAX)],
    default=(),
    from_any_region=True,
)
# The sender's part of its region's load: `PassiveHealth.served_per_s`. It is 0 without a `capacity`.
# The rates in the traffic report are for operators, and too old to steer by.
SERVED_PER_S: ReportField[float | None] = declare_field(
    "served_per_s", Quantity, default=None, from_any_region=False, readers="region", is_urgent=False
)
# The sender's votes: the state of each region by its probes.
VIEW: ReportField[Mapping[str, State]] = declare_field(
    "regions",
    Annotated[Mapping[Name, ReportedState], Entries(REGIONS_MAX)],
    default={},
    from_any_region=True,
)
# The last probe error of each region that the sender sees down.
FAILURES: ReportField[Mapping[str, str]] = declare_field(
    "region_failures",
    Annotated[Mapping[Name, Annotated[str, Displayed(REASON_MAX)]], Entries(REGIONS_MAX)],
    default={},
    from_any_region=True,
    readers="edges",
    is_urgent=False,
)


def pool_reports(weights: Mapping[ServicePool, PoolSpillover]) -> list[PoolReport]:
    """Return the value of POOLS for `Status.pool_spillover`.

    A trial is reported as the weight 1. So is a move of selected networks, which leaves room for all
    others.
    """
    reports = [
        PoolReport(
            *key,
            score=own.score,
            weight=1.0 if own.is_trial or own.only_networks else own.weight,
            dns_weight=own.dns_weight,
            cause=own.cause,
            failed=own.failed,
            is_outage=own.is_outage and not own.only_networks,
            is_full=own.is_full,
            is_failing=own.is_failing,
            is_brief=own.is_brief,
        )
        for key, own in weights.items()
        if key.service
    ]
    reports.sort(key=lambda row: (row.dns_weight, row.weight, not row.is_full, -row.score))
    return reports[:POOLS_MAX]


def for_probes(reports: Iterable[PoolReport]) -> list[PoolReport]:
    """Return as many of the first reports as a probe's response has room for."""
    fitting = []
    size_bytes = 0
    for report in reports:
        size_bytes += len(json.dumps(report)) + len(", ")
        if size_bytes > POOLS_BYTES_MAX:
            break
        fitting.append(report)
    return fitting


def traffic_shares(rates: Sequence[float | None]) -> list[float]:
    """Return each node's share of its region's requests; equal ones if a rate is unknown."""
    known = [rate for rate in rates if rate is not None]
    total = sum(known)
    if len(known) < len(rates) or not total:
        return [1 / len(rates) for _ in rates]
    return [rate / total for rate in known]


def mean_of_nodes(
    by_node: Sequence[Iterable[PoolReport]], rates: Sequence[float | None]
) -> dict[str, list[PoolReport]]:
    """Combine the reports of a region's nodes, by service.

    A node doesn't list its healthy pools. So if only one of two equally busy nodes lists a pool, with
    the score 0.4 and the weight 0.5, the region has the score 0.2 and the weight 0.75. Each node
    counts by its rate of requests, or an idle standby would hide half of the active node's trouble.
    """
    by_pool: dict[ServicePool, list[tuple[float, PoolReport]]] = {}
    for share, reports in zip(traffic_shares(rates), by_node, strict=True):
        for key, report in {ServicePool(row.service, row.pool): row for row in reports}.items():
            by_pool.setdefault(key, []).append((share, report))

    by_service: dict[str, list[PoolReport]] = {}
    for key, rows in by_pool.items():
        mean = PoolReport(
            *key,
            score=sum(share * row.score for share, row in rows),
            weight=max(0.0, 1.0 - sum(share * (1.0 - row.weight) for share, row in rows)),
            dns_weight=round(1.0 - sum(share * (1.0 - row.dns_weight) for share, row in rows), 2),
            cause=min((row for _, row in rows), key=lambda row: row.weight).cause,
            failed=sum(share * row.failed for share, row in rows),
            is_outage=any(row.is_outage for _, row in rows),
            is_full=sum(share for share, row in rows if row.is_full) >= FULL_NODES_SHARE,
            is_failing=any(row.is_failing for _, row in rows),
            is_brief={row.is_brief for _, row in rows if row.is_failing} == {True},
        )
        by_service.setdefault(key.service, []).append(mean)
    return by_service


def passive_health_factor(reports: Iterable[PoolReport]) -> TrafficWeight | None:
    """Return the passive health factor of a service by the reports on its pools; None if it is 1."""
    worst = min(reports, key=lambda row: (row.dns_weight, row.weight))
    if worst.weight >= 1.0:
        return None
    factor = Factor(round(worst.weight, 2), f"pool {worst.pool} {worst.cause.predicate}")
    # The response to a probe isn't signed, and may be forged. So accept no DNS weight below the
    # lowest that a controller would set.
    return TrafficWeight(
        passive_health=factor,
        dns_passive_health=max(worst.dns_weight, DNS_ONLY_STEP),
        is_outage=worst.is_outage,
    )


def is_worse(there: Iterable[PoolReport], here: Iterable[PoolReport]) -> bool:
    """Whether one region is full or fails requests, while another does well, by their reports."""
    failing = [1.0 if row.is_full else row.score for row in there if _is_bad(row)]
    # Cold caches make requests slow before they fail.
    return bool(failing) and not any(_is_bad(row) or row.score >= max(failing) for row in here)


def _is_bad(report: PoolReport) -> bool:
    return report.is_full or report.failed >= MARGIN


class Voter(Protocol):
    """Another node: a `Member` of control/cluster/members.py."""

    node: str
    region: str
    heard_at: float

    def current_at[T](self, key: ReportField[T]) -> float: ...

    def get[T](self, key: ReportField[T]) -> T: ...
