"""What nodes report about regions: a region's own state, and what their probes see."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Annotated, Protocol, TypeVar

from annotated_types import Ge, Le
from pydantic import AfterValidator, Strict

from gslb.common.report_fields import Displayed, Entries, Name, Quantity, ReportField, declare_field
from gslb.health.capacity_share import SHARE_MIN, SHARE_STEP
from gslb.health.quorum import SelfReportState
from gslb.model import State
from gslb.model.keys import FromText
from gslb.model.regions import REGIONS_MAX

REASON_MAX = 100  # characters of the reason why a probe failed
FRESH_S = 3.0  # votes and self-reports that are older than this don't count

T = TypeVar("T")

# A share is rounded to the steps in which regions report it.
CapacityShare = Annotated[
    float,
    Strict(),
    Ge(SHARE_MIN),
    Le(1),
    AfterValidator(lambda share: round(share / SHARE_STEP) * SHARE_STEP),
]
# FromText, because pydantic would pass any value to the enum, whose error has the value's repr.
ReportedState = Annotated[State, FromText(State)]
ReportedSelfState = Annotated[SelfReportState, FromText(SelfReportState)]

REGION: ReportField[str | None] = declare_field("region", Name, default=None, from_any_region=True)
REGION_STATE: ReportField[SelfReportState | None] = declare_field(
    "state", ReportedSelfState, default=None, from_any_region=True
)
SHARE: ReportField[float] = declare_field("share", CapacityShare, default=1.0, from_any_region=True)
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
# From the sender to each region that it probes.
ROUND_TRIPS: ReportField[Mapping[str, float]] = declare_field(
    "round_trips_s",
    Annotated[Mapping[Name, Quantity], Entries(REGIONS_MAX)],
    default={},
    from_any_region=True,
    is_urgent=False,
)


class Voter(Protocol):
    """Another node: a `Member` of control/cluster/members.py."""

    node: str
    region: str
    heard_at: float

    def current_at(self, key: ReportField[T]) -> float: ...

    def get(self, key: ReportField[T]) -> T: ...
