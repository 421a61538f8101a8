"""What a watcher tells the nodes about its cluster, and what they tell operators about it."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Annotated, NamedTuple

from pydantic import StrictStr, StringConstraints

from gslb.common.report_fields import (
    Count,
    Displayed,
    Entries,
    Name,
    Quantity,
    ReportField,
    declare_field,
)
from gslb.model.keys import doc
from gslb.model.regions import REGIONS_MAX
from gslb.model.steering import ClaimReadiness, State

ERROR_MAX = 300  # characters

Digest = Annotated[str, StringConstraints(strict=True, pattern=r"^([0-9a-f]{64})?$")]


class Backend(NamedTuple):
    """The endpoints of one Service. `total` includes the ready ones, but none that terminate.

    A watcher reports 1 of 1 for every Service that has enough ready endpoints for all its clients.
    """

    ready: int
    total: int


class Claim(NamedTuple):
    """A namespace serves a host name. A claim without backends, such as a redirect, is ready."""

    host: str
    namespace: str
    backends: tuple[Backend, ...]


class ClaimSummary(NamedTuple):
    """All claims of one namespace for one host name, as nodes receive them.

    Attributes:
        ready: The ready endpoints of the weakest backend that has any; 0 if none has.
        total: All endpoints of that backend.
        backends_down: The number of backends without a ready endpoint.
    """

    host: Annotated[str, StringConstraints(strict=True, pattern=r"^[a-z0-9*._?-]{0,255}$")]
    namespace: Annotated[str, StringConstraints(strict=True, pattern=r"^[a-z0-9-]{1,63}$")]
    ready: Count
    total: Count
    backends_down: Count


@dataclass(frozen=True, slots=True)
class WatcherReport:
    """The shared value of one watcher.

    Attributes:
        digest: Of the encoded claims; "" until the watcher has read its cluster.
        changed_at_s: When they last changed, on the watcher's monotonic clock.
        error: Why the claims may be outdated, or "".
        authority: The digest of the API server's CA certificate, which identifies its cluster.
        encoded: The claims. Nodes decode only those of the replica that they choose.
    """

    digest: Digest = ""
    changed_at_s: Quantity = 0.0
    error: Annotated[str, Displayed(ERROR_MAX)] = ""
    authority: Digest = ""
    encoded: StrictStr = ""


WATCHER_REPORT: ReportField[WatcherReport] = declare_field(
    "claims", WatcherReport, default=WatcherReport(), from_any_region=True
)

# For each region without a working watcher, the encoded claims that an edge offers to new nodes.
KEPT_CLAIMS: ReportField[Mapping[str, str]] = declare_field(
    "kept_claims",
    Annotated[Mapping[Name, StrictStr], Entries(REGIONS_MAX)],
    default={},
    from_any_region=False,
    readers="on_demand",
)


# The admin API


@dataclass(frozen=True, slots=True)
class RefusedClaim:
    """A claim that the configuration doesn't allow."""

    region: str
    host: str
    namespace: str
    reason: str


@dataclass(frozen=True, slots=True, kw_only=True)
class RegionClaims:
    """The claims of one Kubernetes region."""

    names: Annotated[int, doc("the number of accepted names")]
    unready: Annotated[int, doc("how many of them have no ready endpoint")]
    watchers: Annotated[Mapping[str, str], doc("those that report, each with its error, if any")]
    is_missing: Annotated[bool, doc("this node has never received them")]
    is_outdated: Annotated[bool, doc("they announce claims that this node can't read")]
    refused_count: int
    refused: Annotated[Sequence[RefusedClaim], doc("the first 20")]
    full_namespaces: Annotated[
        Sequence[str], doc("those whose newest objects are ignored because of a limit")
    ]

    @property
    def is_stale(self) -> bool:
        """Whether they no longer follow the cluster."""
        return self.is_outdated or all(self.watchers.values())


@dataclass(frozen=True, slots=True)
class ClaimsStatus:
    """The section of `/status` about claims."""

    claims: Annotated[Mapping[str, RegionClaims], doc("by region")] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class ClaimingRegion:
    """A region that claims a name."""

    region: str
    readiness: Annotated[ClaimReadiness, doc("which of the name's backends have a ready endpoint")]
    share: Annotated[float, doc("the share of the name's clients for which it has endpoints")]
    reason: Annotated[str, doc("empty if all is well")]
    forced: Annotated[State | None, doc("the state that an override for this name sets")]
    weight: Annotated[
        float, doc("the share of the clients that an override for this name gives it")
    ]


@dataclass(frozen=True, slots=True)
class ClaimedName:
    """A host name and the regions that claim it."""

    name: str
    regions: Sequence[ClaimingRegion]
    namespaces: Annotated[Sequence[str], doc("those that claim it, in any region")]


@dataclass(frozen=True, slots=True)
class ClaimedNames:
    """The response of `GET /claims`."""

    total: Annotated[int, doc("the number of matching names, regardless of `limit`")]
    names: Annotated[Sequence[ClaimedName], doc("those with a `reason` first")]
    refused_total: int
    refused: Annotated[Sequence[RefusedClaim], doc("the matching claims that don't count")]
    stale_regions: Annotated[
        Sequence[str], doc("those whose claims don't follow their cluster at present")
    ] = ()
