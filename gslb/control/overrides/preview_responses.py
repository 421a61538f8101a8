"""The response of `POST /overrides` with `dry_run`, which previews.py computes."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Annotated

from gslb.control.overrides.models import LostLogins, MovedServices, RegionRisks, StrandedNames
from gslb.control.status.client_groups import ClientGroup, Measured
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
        doc("the share of all clients that would change regions; null for a pool or a server"),
    ] = None
    measured: Measured = False
    locations: Annotated[
        Sequence[ClientGroup], doc("the locations of clients, as in `GET /clients`")
    ] = ()
    regions: Sequence[RegionLoadChange] = ()
    lost_logins: Sequence[LostLogins] = ()
    stranded_names: StrandedNames = ()
    moved_services: MovedServices = ()
    risks: RegionRisks = field(default_factory=RegionRisks)
