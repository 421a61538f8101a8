"""What a watcher tells the nodes about its cluster."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Annotated, NamedTuple

from pydantic import StringConstraints

from gslb.common.report_fields import Count, Displayed, ReportField
from gslb.store.replay import ClockReading

ERROR_MAX = 300  # characters


class Backend(NamedTuple):
    """The endpoints of one Service. `total` includes the ready ones, but none that terminate."""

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

    host: Annotated[str, StringConstraints(strict=True, max_length=255)]
    namespace: Annotated[str, StringConstraints(strict=True, pattern=r"^[a-z0-9-]{1,63}$")]
    ready: Count
    total: Count
    backends_down: Count


@dataclass(frozen=True, slots=True)
class WatcherReport:
    """The report of one watcher. The claims don't fit into it, so it signs their digest.

    Attributes:
        digest: Of the encoded claims; "" until the watcher has read its cluster.
        changed_at_s: When they last changed, on the watcher's monotonic clock.
        error: Why the claims may be outdated, or "".
    """

    digest: Annotated[str, StringConstraints(strict=True, pattern=r"^([0-9a-f]{64})?$")] = ""
    changed_at_s: ClockReading = 0.0
    error: Annotated[str, Displayed(ERROR_MAX)] = ""


# It isn't declared, because it is not a field of the reports of nodes.
WATCHER_REPORT: ReportField[WatcherReport | None] = ReportField(
    "claims", WatcherReport, default=None
)
