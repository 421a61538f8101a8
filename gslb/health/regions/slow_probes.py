"""Decides whether a probe that was accepted, and then timed out, counts as a failure.

It doesn't if the region is only overloaded: a failover would pass the load on to the next region
(rule 15). But a listener, an address or a path that swallows requests looks the same to a probe, and
the region may still serve some clients in other ways. `is_overload` tells the two apart:

    responses to clients   the region's other probes       the timeout
    as many as before      are slow, too                   is ignored
    less than half         any                             counts: most clients don't get through
    as many as before      a later one has passed quickly  counts: the region has time to respond
    as many as before      none has passed for a minute    counts: it may serve only old connections
"""

import math
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace
from typing import Annotated

from pydantic import StrictBool

from gslb.common.distance import travel_allowance_s
from gslb.common.report_fields import Entries, Name, ReportField, declare_field
from gslb.health.check import ProbeResult
from gslb.health.regions.probe_options import RESPONSE_TIMEOUT_S
from gslb.health.regions.region_reports import Voter
from gslb.health.regions.serving import HEARTBEAT_DELAY_S
from gslb.health.tracker import Tracker
from gslb.model import RegionStatus, State

SERVED_SHARE_MIN = 0.5  # of the usual rate of responses
IGNORED_MAX_S = 60.0  # since the last probe that has passed
SERVICES_MAX = 1000  # each needs a pool of its own


@dataclass(frozen=True, slots=True)
class Throughput:
    """Whether a node `keeps_serving`, in total and for each service that has a check and clients."""

    total: StrictBool
    services: Annotated[Mapping[Name, StrictBool], Entries(SERVICES_MAX)] = field(
        default_factory=dict
    )


# A node without recent clients sends none.
THROUGHPUT: ReportField[Throughput | None] = declare_field(
    "throughput", Throughput, default=None, from_any_region=True, is_urgent=False
)


def keeps_serving(recent_per_s: float, usual_per_s: float) -> bool:
    """Whether most clients are still served, given the rates of successful responses."""
    return recent_per_s > SERVED_SHARE_MIN * usual_per_s


def is_slow(probe: ProbeResult) -> bool:
    """Whether a target has accepted a probe, and taken longer than its distance explains."""
    if not probe.ok or probe.round_trip_s is None:
        return probe.has_stalled
    return probe.took_s > RESPONSE_TIMEOUT_S + travel_allowance_s(probe.round_trip_s)


@dataclass(slots=True)
class PassedProbes:
    """The last probes that a region or a service has passed, at any of its addresses.

    Attributes:
        ended_at: When the last one ended.
        quick_sent_at: When the last one was sent that wasn't slow.
    """

    ended_at: float = -math.inf
    quick_sent_at: float = -math.inf

    def record(self, probe: ProbeResult, now: float) -> None:
        if not probe.ok:
            return
        self.ended_at = now
        if probe.round_trip_s is not None and not is_slow(probe):
            self.quick_sent_at = now - probe.took_s


def is_overload(
    probe: ProbeResult,
    passed: PassedProbes,
    nodes: Iterable[Voter],
    service: str | None,
    now: float,
) -> bool:
    """Return whether overload explains the failure of a probe: see the table at the top.

    Args:
        probe: Its result.
        passed: The other probes of the same region or service.
        nodes: The live nodes of the region.
        service: The service that it checks, or None for the region itself.
        now: When it ended.
    """
    sent_at = now - probe.took_s
    if not probe.has_stalled or passed.quick_sent_at > sent_at:
        return False
    if now - passed.ended_at > IGNORED_MAX_S:
        return False

    # Each node that has clients must confirm it, since the one that fails may have most of them.
    confirmations = []
    for node in nodes:
        if (report := node.get(THROUGHPUT)) is None:
            continue
        serves = report.total if service is None else report.services.get(service)
        if serves is not None:
            is_fresh = node.current_at(THROUGHPUT) > sent_at + HEARTBEAT_DELAY_S
            confirmations.append(serves and is_fresh)
    return bool(confirmations) and all(confirmations)


def with_slowness(status: RegionStatus, tracker: Tracker) -> RegionStatus:
    """Set `is_only_slow` for a target whose last failure was a stalled probe, if that still counts."""
    still_counts = tracker.state is State.DOWN or tracker.changing
    return replace(status, is_only_slow=status.state is State.DOWN and still_counts)
