"""The requests, responses and report field of maintenance."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Annotated, Literal, NamedTuple

from annotated_types import MaxLen, MinLen
from pydantic import Strict

from gslb.common.report_fields import (
    NAME_MAX,
    Displayed,
    Entries,
    Name,
    ReportField,
    Row,
    declare_field,
)
from gslb.control.overrides.models import Effect
from gslb.health.overrides.kinds import EXCEPTED_MAX, TEXT_MAX
from gslb.health.overrides.override_map import OVERRIDES_MAX
from gslb.model.keys import StrictModel, doc
from gslb.model.types import Network
from gslb.model.units import Duration, DurationRange

# Each service takes one override, and drains and holds must still find room.
SERVICES_MAX = OVERRIDES_MAX - 20
OUTAGES_MAX = 30  # for each service, in the report of one node


class MaintenanceRequest(StrictModel):
    """Starts or ends the maintenance of services. Another `start` replaces its time and networks."""

    services: Annotated[
        tuple[Annotated[str, MinLen(1), MaxLen(NAME_MAX)], ...],
        Strict(False),
        MinLen(1),
        MaxLen(SERVICES_MAX),
        doc("their names or aliases"),
    ]
    action: Annotated[Literal["start", "end"], doc("the default is `start`")] = "start"
    duration: Annotated[
        Annotated[Duration, DurationRange("1s", "366d")] | None,
        doc("the time until the planned end, such as `30m`; `start` needs it", "for"),
    ] = None
    excepted: Annotated[
        tuple[Network, ...],
        Strict(False),
        MaxLen(EXCEPTED_MAX),
        doc("the networks whose clients still reach the servers", "except"),
    ] = ()
    reason: Annotated[str, MaxLen(TEXT_MAX), doc("shown with the override")] = ""
    author: Annotated[str, MaxLen(TEXT_MAX), doc("the author, if the token doesn't name one")] = ""
    break_glass: Annotated[bool, doc("end it although servers are still down")] = False


@dataclass(frozen=True, slots=True, kw_only=True)
class ServiceMaintenance:
    """The maintenance of one service."""

    ends_in_s: Annotated[float, doc("the time until the planned end; 0 while it is overdue")]
    excepted: Sequence[str]
    reason: str
    author: str
    still_down: Annotated[Sequence[str], doc("what would keep it from ending now")]


@dataclass(frozen=True, slots=True)
class MaintenanceList:
    """The services in maintenance."""

    services: Mapping[str, ServiceMaintenance]
    unconfirmed: Annotated[
        Mapping[str, Sequence[str]],
        doc("by service, the nodes or regions that aren't known to have followed its start or end"),
    ]


@dataclass(frozen=True, slots=True, kw_only=True)
class MaintenancePreview:
    """What a request does, or would do."""

    services: Annotated[Sequence[str], doc("their own names, in place of aliases")]
    summary: str
    effects: Sequence[Effect]
    command: Annotated[str, doc("the command that does the same")]


class Outage(NamedTuple):
    """Something that a service in maintenance lacks.

    Attributes:
        region: Where; "" for the service as a whole.
        text: A clause, such as `pool web has no server`.
    """

    region: Annotated[str, Displayed(NAME_MAX)]
    text: Annotated[str, Displayed(TEXT_MAX)]

    def __str__(self) -> str:
        return f"{self.text} in {self.region}" if self.region else self.text


# The services that are in maintenance at the sender, and the outages that it sees. Every node sends
# this value, even if it is empty, so one that lacks it is too old to show the page.
MAINTENANCE: ReportField[Mapping[str, tuple[Outage, ...]]] = declare_field(
    "maintenance",
    Annotated[
        Mapping[Name, Annotated[tuple[Row[Outage], ...], Entries(OUTAGES_MAX)]],
        Entries(OVERRIDES_MAX),
    ],
    default={},
    from_any_region=True,
)
