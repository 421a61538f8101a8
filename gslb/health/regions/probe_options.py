"""How regions are probed: the settings `probe` of gslb.yaml."""

from dataclasses import dataclass, replace
from typing import Annotated

from annotated_types import MaxLen
from pydantic import Strict

from gslb.health.tracker import Tracker
from gslb.model.keys import Internal, NullIs, doc
from gslb.model.types import Count, FilePath, LongTime, Resolver, ShortTime

# Without a configured timeout, a target has this time to respond, plus the time for its distance.
RESPONSE_TIMEOUT_S = 0.8
# A region or a service that has accepted the connection has this time instead. It is probably only
# busy, and its clients lose less by waiting than by a failover.
ACCEPTED_TIMEOUT_S = 8.0
FAST_INTERVAL_S = 0.3
# A download mirror is somebody else's server, and may be slow while it is busy with downloads.
MIRROR_INTERVAL_S = 60.0
MIRROR_FAST_INTERVAL_S = 5.0
MIRROR_TIMEOUT_S = 10.0
MIRROR_RISE = 3
WITNESSES_MAX = 4


@dataclass(frozen=True, slots=True)
class ProbeOptions:
    """How edges probe each region."""

    interval_s: Annotated[ShortTime, doc("time between probes of a region")] = 1.0
    timeout_s: Annotated[
        ShortTime | None,
        doc(
            "a probe without a complete response after this time has failed; "
            "default: 1.1 s to connect and 8 s to respond, plus an allowance for distance"
        ),
    ] = None
    rise: Annotated[Count, doc("consecutive successful probes that mark a region up")] = 10
    fall: Annotated[Count, doc("failed probes that mark a region down")] = 3
    rise_max: Annotated[int | None, Internal()] = None  # from a `check`
    is_mirror: Annotated[bool, Internal()] = False
    grace_period_s: Annotated[
        LongTime,
        doc(
            "how long regions keep their state if all of them fail together; it also limits the "
            "10 s for which a region waits when one of its nodes fails"
        ),
    ] = 30.0
    ca: Annotated[
        FilePath,
        NullIs(""),
        doc("PEM file of the CAs that verify the https URLs of regions; default: the system's"),
    ] = ""
    resolvers: Annotated[
        tuple[Resolver, ...],
        Strict(False),
        MaxLen(8),
        doc(
            "DNS resolvers for host names among `targets`, and for the check before a certificate "
            "is ordered, tried in order; default: the system's"
        ),
    ] = ()
    witnesses: Annotated[
        Annotated[tuple[Resolver, ...], Strict(False), MaxLen(WITNESSES_MAX)] | None,
        doc(
            "recursive resolvers outside all sites, through which edges find out who is cut off; "
            "a manual failback needs them, or `[]`: see docs/reference/witnesses.md"
        ),
    ] = None

    @property
    def fast_interval_s(self) -> float:
        """The time between probes while a region's state is changing."""
        return min(MIRROR_FAST_INTERVAL_S if self.is_mirror else FAST_INTERVAL_S, self.interval_s)

    def for_mirrors(self) -> ProbeOptions:
        """Return the defaults for the checks of a download mirror."""
        return replace(
            self,
            interval_s=max(self.interval_s, MIRROR_INTERVAL_S),
            is_mirror=True,
            timeout_s=max(self.timeout_s or 0.0, MIRROR_TIMEOUT_S),
            rise=min(self.rise, MIRROR_RISE),
        )

    @property
    def limits(self) -> tuple[int, int, int | None]:
        """The thresholds of a Tracker. If they change, the Tracker has to be replaced."""
        return self.rise, self.fall, self.rise_max

    def tracker(self, first: int = 1) -> Tracker:
        """Create a Tracker with these thresholds. It needs `first` successes to leave UNKNOWN."""
        return Tracker(self.rise, self.fall, rise_max=self.rise_max, first=min(first, self.rise))
