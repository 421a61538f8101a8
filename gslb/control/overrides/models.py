"""The requests, responses and report fields of overrides and drains."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Annotated, Literal

from annotated_types import Ge, Le, MaxLen, MinLen
from pydantic import Strict, StringConstraints

from gslb.admin.request_schema import QueryModel
from gslb.common.lww_map import TOMBSTONES_PER_ENTRY
from gslb.common.report_fields import (
    Count,
    Entries,
    ReportField,
    declare_field,
)
from gslb.control.overrides.server_wait import Condition, WaitProgress
from gslb.health.overrides.display import ActiveOverride
from gslb.health.overrides.kinds import (
    PERCENT_MAX,
    TEXT_MAX,
    LeaseId,
    Maintenance,
    Override,
    StoredOverride,
)
from gslb.health.overrides.override_map import OVERRIDES_MAX
from gslb.health.overrides.targets import Target
from gslb.model.keys import StrictModel, doc
from gslb.model.units import Duration, DurationRange

# A command sends its override to each node in turn. It adds this header once one node has accepted it,
# so that the others don't wait for fresh reports. Older nodes would refuse an unknown key in the body.
ACCEPTED_FIELD = "X-Gslb-Accepted"
WAITS_MAX = 64  # the commands that may wait for servers at the same time
WaitId = Annotated[str, StringConstraints(strict=True, max_length=16, pattern=r"^[0-9a-f]{16}$")]


class OverrideRequest(StrictModel):
    """Sets an override. `auto` removes the one on this target, and the holds of a region's services."""

    target: Annotated[
        str,
        MinLen(1),
        MaxLen(800),
        doc("`eu-west`, `www.example.com@eu-west`, `eu-west/host-a` or `eu-west/web/web-1`"),
    ]
    action: Annotated[
        Literal["drain", "up", "down", "auto", "weight", "forward"],
        doc("`auto` removes the override; `forward` is a step of a drill, and needs a `lease`"),
    ]
    percent: Annotated[
        Annotated[float, Strict(False), Ge(0), Le(PERCENT_MAX)] | None,
        doc(
            "with `weight`: the share of its usual clients that it gets; "
            "without it, the weight override is removed. With `forward`: the share that it forwards"
        ),
    ] = None
    reason: Annotated[
        str, MaxLen(TEXT_MAX), doc("the reason, which is shown with the override")
    ] = ""
    author: Annotated[str, MaxLen(TEXT_MAX), doc("the author, if the token doesn't name one")] = ""
    duration: Annotated[
        Annotated[Duration, DurationRange("1s", "366d")] | None,
        doc("the time until it expires, such as `2h`", "for"),
    ] = None
    sessions_until: Annotated[
        Annotated[Duration, DurationRange("0s", "366d")] | None,
        doc("for the drain of a region: the time by which its sessions must have moved"),
    ] = None
    break_glass: Annotated[
        bool,
        doc("ignore the safety rules, which is recorded, and the later end of an earlier drain"),
    ] = False
    lease: Annotated[
        LeaseId | None,
        doc(
            "16 random hexadecimal digits, with which a command renews, changes and removes its own "
            "override. The status is 409 if the target has another one, or this one has ended"
        ),
    ] = None
    sequence: Annotated[
        int, Ge(0), Le(1_000_000), doc("with `lease`: the number of the request, starting at 0")
    ] = 0
    forwards_sessions: Annotated[
        bool, doc("with `lease`: other regions serve its sticky sessions, but don't take them over")
    ] = False
    has_passed: Annotated[
        bool, doc("with `lease` and `auto`: the sessions that began in other regions stay there")
    ] = False
    undo: Annotated[
        Annotated[str, MinLen(1), MaxLen(40)] | None,
        doc(
            "with `auto`: the `change_id` of an override, which is removed, while the one that it "
            "replaced is restored. The status is 409 if the target has changed since"
        ),
    ] = None

    @property
    def is_removal(self) -> bool:
        return self.action == "auto" or (self.action == "weight" and self.percent is None)


class ServerWaitQuery(QueryModel):
    """The parameters of `GET /server-wait`."""

    id: Annotated[WaitId, doc("16 random hexadecimal digits, the same in each poll of one wait")]
    target: Annotated[str, doc("`region/node`, `region/pool` or `region/pool/server`")]
    until: Annotated[
        Condition,
        doc(
            "`spare`: the pool has other usable servers; `healthy` ignores overrides, and needs a new check"
        ),
    ]


# Responses


@dataclass(frozen=True, slots=True)
class ServerWaitStatus:
    """What the nodes have seen of some servers since the first poll."""

    regions: Annotated[
        Mapping[str, Mapping[str, WaitProgress | None]],
        doc("by region and node; null for a node that hasn't answered"),
    ]


@dataclass(frozen=True, slots=True)
class RegionRisks:
    """What speaks against the regions that an override leaves to the clients."""

    failing: Annotated[
        Mapping[str, Sequence[str]],
        doc("the regions that get clients although they have an outage, each with its services"),
    ] = field(default_factory=dict)
    unchecked: Annotated[
        Sequence[str],
        doc("the regions that have reported no recent requests, if no other is known to work"),
    ] = ()


@dataclass(frozen=True, slots=True)
class Effect:
    """Something that an operator should know about an override."""

    level: Annotated[str, doc("`refusal`, `danger`, `warning`, `unknown`, `note` or `ok`")]
    text: str


@dataclass(frozen=True, slots=True)
class OverrideList:
    """The active overrides, the oldest first."""

    overrides: Sequence[ActiveOverride]
    refused: Annotated[int, doc("the number of invalid overrides that this node has ignored")] = 0
    risks: Annotated[RegionRisks | None, doc("those of the change; null without one")] = None
    effects: Annotated[
        Sequence[Effect], doc("the `risks` in words, and what the override leaves behind")
    ] = ()
    change_id: Annotated[
        str | None, doc("for `undo` at this node; null unless an override without a lease was set")
    ] = None


@dataclass(frozen=True, slots=True, order=True)
class LostLogins:
    """Users of a region who may have to log in again."""

    region: Annotated[str, doc("the region of their sessions")]
    reason: Annotated[str, doc("why they can't stay logged in")]
    networks: Annotated[
        int, doc("how many recent client networks have such users; 0 if none is known")
    ]


StrandedNames = Annotated[Sequence[str], doc("the claimed names that no other region can serve")]
StayingServices = Annotated[Sequence[str], doc("the services that have no other region")]
MovedServices = Annotated[
    Sequence[str], doc("the services whose sessions move at once, because their failback is manual")
]


@dataclass(frozen=True, slots=True)
class DrainCost:
    """The users whom a drain would log out, and the names that it can't move."""

    lost_logins: Sequence[LostLogins]
    stranded_names: StrandedNames = ()
    moved_services: MovedServices = ()
    staying_services: StayingServices = ()


@dataclass(frozen=True, slots=True, kw_only=True)
class DrainReport:
    """The progress of a region node's drain."""

    reason: str
    clients_left: Annotated[int, doc("the open client connections")]
    requests_left: Annotated[int, doc("the active requests and tunnels")]
    internal_connections: Annotated[int, doc("the application's TCP connections, which stay")] = 0
    sessions_left: Annotated[int, doc("the sessions that were used in the last 2 minutes")]
    sessions_known_in_s: Annotated[
        float, doc("the time until `sessions_left` covers the full 2 minutes")
    ]
    sessions_end_in_s: Annotated[float | None, doc("how long sessions may stay; null for no limit")]
    region_failover: Annotated[
        Mapping[str, int],
        doc("the increase of `gslb_region_failover_total` during the drain, by result"),
    ]
    quiet_in_s: Annotated[float, doc("the time until the last of these requests is 10 s ago")] = 0.0
    dns_ends_in_s: Annotated[
        float, doc("how long resolvers may cache an answer from before the drain")
    ]
    busy_nodes: Annotated[Sequence[str], doc("the region's other nodes that aren't drained yet")]
    done: Annotated[
        bool, doc("whether the region has no clients or sessions left, and expects no more")
    ]


@dataclass(frozen=True, slots=True)
class OverridesStatus:
    """The overrides in `GET /status`."""

    overrides: Sequence[ActiveOverride] = ()


@dataclass(frozen=True, slots=True)
class DrainStatus:
    """The drain in `GET /status`."""

    drain: Annotated[DrainReport | None, doc("null unless this is a draining region node")] = None


# Reports


@dataclass(frozen=True, slots=True)
class WaitRequest:
    """A command that waits for servers: see `ServerWaitQuery`."""

    id: WaitId
    target: Target
    until: Condition


# The commands that poll the sender, and a region node's answers to those for its region.
SERVER_WAITS: ReportField[tuple[WaitRequest, ...]] = declare_field(
    "server_waits",
    Annotated[tuple[WaitRequest, ...], Entries(WAITS_MAX)],
    default=(),
    from_any_region=True,
)
WAIT_PROGRESS: ReportField[Mapping[str, WaitProgress]] = declare_field(
    "wait_progress",
    Annotated[Mapping[WaitId, WaitProgress], Entries(WAITS_MAX)],
    default={},
    from_any_region=True,
)
# Other nodes accept a region node's overrides only for its own region: see store/senders.py.
OVERRIDES: ReportField[tuple[Override, ...]] = declare_field(
    "overrides",
    Annotated[tuple[StoredOverride, ...], Entries(OVERRIDES_MAX * (TOMBSTONES_PER_ENTRY + 1))],
    default=(),
    from_any_region=False,
)
# These overrides are shared apart from the others. 0.4.0 ignores an unknown shared value, but it
# would open a ticket for an unknown kind of override, for as long as the tombstone is kept.
MAINTENANCE_OVERRIDES: ReportField[tuple[Maintenance, ...]] = declare_field(
    "maintenance_overrides",
    Annotated[tuple[Maintenance, ...], Entries(OVERRIDES_MAX * (TOMBSTONES_PER_ENTRY + 1))],
    default=(),
    from_any_region=False,
)
# Whether a draining region node has no clients left; None if it doesn't drain.
DRAINED: ReportField[bool | None] = declare_field(
    "drained", Annotated[bool, Strict()], default=None, from_any_region=True
)
# `DrainReport.internal_connections` of a draining region node.
INTERNAL_CONNECTIONS: ReportField[int] = declare_field(
    "internal_connections", Count, default=0, from_any_region=True
)
