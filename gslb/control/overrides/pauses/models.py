"""The requests, responses and report field of pauses."""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Annotated, Literal

from annotated_types import MaxLen, MinLen

from gslb.common.report_fields import (
    NAME_MAX,
    Count,
    Entries,
    Label,
    Name,
    Quantity,
    ReportField,
    UnixMilliseconds,
    declare_field,
)
from gslb.health.overrides.kinds import TEXT_MAX, PauseId
from gslb.health.overrides.override_map import OVERRIDES_MAX
from gslb.model.keys import StrictModel, doc
from gslb.model.pauses import PATHS_MAX

UNPAUSED_MAX = 100

# node_pause.py has the transitions.
PauseState = Literal[
    "pausing", "paused", "resuming", "resumed", "cancelled", "expired", "no_primary"
]


class PauseRequest(StrictModel):
    """One step of a pause. Repeating it changes nothing."""

    service: Annotated[str, MinLen(1), MaxLen(NAME_MAX), doc("its name, or an alias")]
    id: Annotated[PauseId, doc("16 random hexadecimal digits, the same in all steps")]
    action: Annotated[
        Literal["pause", "resume", "remove"],
        doc("after `resume`, each node first looks for the primary; `remove` acts at once"),
    ]
    reason: Annotated[str, MaxLen(TEXT_MAX), doc("shown with the override")] = ""
    author: Annotated[str, MaxLen(TEXT_MAX), doc("the author, if the token doesn't name one")] = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class PauseReport:
    """The progress of a pause at one region node."""

    state: PauseState
    since_ms: Annotated[
        UnixMilliseconds, doc("when it began; changes if a process of the node is replaced")
    ]
    in_flight: Annotated[Count, doc("the requests that servers have yet to answer")]
    old_workers: Annotated[Count, doc("the workers from before a restart that can't pause")]
    waited: Annotated[Count, doc("the requests that have had to wait")]
    unanswered: Annotated[Count, doc("the requests from during the pause without a response yet")]
    failed: Annotated[Count, doc("those that got 429 or 5xx, or whose client has given up")]
    longest_wait_s: Quantity
    silent_workers: Annotated[Count, doc("the workers that have yet to confirm the pause")] = 0
    paths: Annotated[
        tuple[Label, ...], MaxLen(PATHS_MAX), doc("some paths of the requests in flight")
    ] = ()
    unpaused_services: Annotated[
        tuple[Name, ...], MaxLen(UNPAUSED_MAX), doc("the services that keep using its pools")
    ] = ()
    has_primary_moved: Annotated[
        bool | None, doc("whether the primary has changed in the pause; null if no check tells")
    ] = None


@dataclass(frozen=True, slots=True, kw_only=True)
class PausedNode:
    """A node that serves the service."""

    is_reporting: bool
    queue_full_in_s: Annotated[
        float | None, doc("how long its smallest queue lasts at the current rate; null if unknown")
    ]
    progress: Annotated[PauseReport | None, doc("null until it has confirmed the pause")]


@dataclass(frozen=True, slots=True)
class PauseResponse:
    """A pause in all regions of its service."""

    regions: Annotated[
        Mapping[str, Mapping[str, PausedNode] | None],
        doc("the known nodes of each region; null if it has an external load balancer"),
    ]


PAUSES: ReportField[Mapping[str, PauseReport]] = declare_field(
    "pauses",
    Annotated[Mapping[PauseId, PauseReport], Entries(OVERRIDES_MAX)],
    default={},
    from_any_region=True,
    readers="edges",
)
