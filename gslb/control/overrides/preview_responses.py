"""The response of `POST /overrides` with `dry_run`, which previews.py computes."""

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Annotated

from gslb.control.overrides.models import (
    Effect,
    LostLogins,
    MovedServices,
    RegionRisks,
    StayingServices,
    StrandedNames,
)
from gslb.control.status.client_groups import ClientGroup, Measured
from gslb.health.overrides.display import ActiveOverride
from gslb.model.keys import doc


@dataclass(frozen=True, slots=True, kw_only=True)
class RegionLoadChange:
    """A region's share of all clients and its load, before and after an override."""

    name: str
    share: float
    share_after: float
    load: Annotated[float | None, doc("the share of its capacity in use; null if unknown")]
    load_after: float | None


@dataclass(frozen=True, slots=True, kw_only=True)
class OverridePreview:
    """The effects that an override would have."""

    target: Annotated[str, doc("the target, with an alias replaced by its service")]
    action: str
    allowed: Annotated[bool, doc("whether it can be set without `break_glass`")]
    violation: Annotated[str, doc("the safety rule that it would violate; empty if none")]
    violation_as_standby: Annotated[str, doc("the same, if the target led no service")] = ""
    moved_share: Annotated[
        float | None,
        doc(
            "the share of all clients that would change regions; "
            "null for a node, and for a pool or a server without an effect on its region"
        ),
    ] = None
    measured: Measured = False
    weighted_by_traffic: Annotated[
        bool, doc("whether services count by their requests in the shares, or else equally")
    ] = False
    locations: Annotated[
        Sequence[ClientGroup], doc("the locations of clients, as in `GET /clients`")
    ] = ()
    regions: Sequence[RegionLoadChange] = ()
    lost_logins: Sequence[LostLogins] = ()
    stranded_names: StrandedNames = ()
    moved_services: MovedServices = ()
    staying_services: StayingServices = ()
    risks: RegionRisks = field(default_factory=RegionRisks)
    replaces: Annotated[Sequence[ActiveOverride], doc("the overrides that it would end")] = ()
    emptied_pools: Annotated[
        Sequence[str], doc("each `region/pool` that would lose its last usable server")
    ] = ()
    summary: Annotated[str, doc("who would move, in one sentence")] = ""
    basis: Annotated[str, doc("what the shares count; empty if no client would move")] = ""
    effects: Annotated[Sequence[Effect], doc("the other effects in words, the worst first")] = ()
    command: Annotated[
        str, doc("the command that makes this change; empty if it is refused, or changes nothing")
    ] = ""
