"""What nodes report about regions: a region's own state, and what their probes see."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Annotated

from annotated_types import Ge, Le
from pydantic import AfterValidator, Strict

from gslb.common.report_fields import Displayed, Entries, Name, Quantity, ReportField, declare_field
from gslb.health.capacity_share import SHARE_MIN, SHARE_STEP
from gslb.health.quorum import SelfReportState
from gslb.model import State
from gslb.model.keys import FromText
from gslb.model.regions import REGIONS_MAX

REASON_MAX = 100  # characters of the reason why a probe failed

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
VIEW: ReportField[Mapping[str, State] | None] = declare_field(
    "regions",
    Annotated[Mapping[Name, ReportedState], Entries(REGIONS_MAX)],
    default=None,
    from_any_region=True,
)
FAILURES: ReportField[Mapping[str, str]] = declare_field(
    "region_failures",
    Annotated[Mapping[Name, Annotated[str, Displayed(REASON_MAX)]], Entries(REGIONS_MAX)],
    default={},
    from_any_region=True,
)
# From the sender to each region that it probes.
ROUND_TRIPS: ReportField[Mapping[str, float]] = declare_field(
    "round_trips_s",
    Annotated[Mapping[Name, Quantity], Entries(REGIONS_MAX)],
    default={},
    from_any_region=True,
)


@dataclass(frozen=True, slots=True)
class RegionReport:
    """The fields above, from one report.

    Attributes:
        view: The state of each region by the sender's probes; None if it sent no view.
        failures: The last probe error of each region that the sender sees down.
        region: The sender's region; None for an edge.
        state: The self-reported state of that region.
        share: The share of its clients that this region can take.
    """

    view: Mapping[str, State] | None = None
    failures: Mapping[str, str] = field(default_factory=dict)
    region: str | None = None
    state: SelfReportState | None = None
    share: float = 1.0
