"""The monitors' sections of `GET /status`."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Annotated, Final, Literal

from gslb.health.regions.evidence import RegionEvidence
from gslb.model import BreakerPhase, SpilloverCause, State, TrafficWeight
from gslb.model.keys import doc

# Regions


@dataclass(frozen=True, slots=True)
class MonitoredRegion:
    """The state of a region, as this node sees it."""

    state: State
    reason: str
    traffic_weight: TrafficWeight
    evidence: RegionEvidence
    targets: Annotated[
        Mapping[str, State], doc("the state of each address; unknown if no observer can check it")
    ]


@dataclass(frozen=True, slots=True)
class RegionHealthSection:
    """The health of the regions. A region node doesn't list its own region."""

    isolated: Annotated[
        bool, doc("whether this node reaches no region, and uses the last known states")
    ] = False
    in_grace_period: Annotated[
        Mapping[str, str], doc("the regions that keep their state in a mass failure, with reasons")
    ] = field(default_factory=dict)
    suspect_observers: Annotated[
        Sequence[str], doc("the observers that see no region up while others do; they are ignored")
    ] = ()
    regions: Mapping[str, MonitoredRegion] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class ResolvedTarget:
    """The last known addresses of a host name."""

    addresses: Sequence[str]
    error: Annotated[str, doc("why the addresses aren't current; empty after a successful lookup")]


@dataclass(frozen=True, slots=True)
class TargetNamesSection:
    """The host names that this node resolves."""

    targets: Annotated[
        Mapping[str, ResolvedTarget], doc("the host names in regions' targets and ALIAS records")
    ] = field(default_factory=dict)


@dataclass(frozen=True, slots=True, kw_only=True)
class SpilloverRow:
    """A pool that sends clients of a service to other regions."""

    service: Annotated[str, doc("empty if it is unknown")]
    pool: str
    share: Annotated[float, doc("the share of the client networks that it keeps")]
    dns_weight: Annotated[
        float, doc("the fraction of the clients that DNS should send to the region")
    ]
    cause: SpilloverCause
    reason: Annotated[str, doc("the evidence for the last reduction of the weight")]


@dataclass(frozen=True, slots=True)
class SpilloverSection:
    """Spillover at a region node."""

    pool_spillover: Sequence[SpilloverRow] = ()


# Services


@dataclass(frozen=True, slots=True)
class ServiceLeader:
    """The leader of a service with the policy `leader`."""

    region: Annotated[str | None, doc("the last single leader; null if none was ever known")]
    passing: Annotated[Sequence[str], doc("the regions in which the service's check passes")]
    reason: str


@dataclass(frozen=True, slots=True)
class LeadersSection:
    """The leaders of services. A region node tracks only those of its own services."""

    leaders: Annotated[Mapping[str, ServiceLeader], doc("by service")] = field(default_factory=dict)


# Servers


# Only operators see this state. For workers, a standby is down.
STANDBY: Final = "standby"
DisplayedState = State | Literal["standby"]


@dataclass(frozen=True, slots=True)
class MonitoredServer:
    """The state of a server, by its health check and overrides."""

    state: DisplayedState
    reason: str
    age_s: Annotated[float | None, doc("the time since the last check, if any")] = None
    since_s: Annotated[
        float | None, doc("the time since the checks last changed its state, if they have")
    ] = None
    overloaded: Annotated[bool, doc("whether load shedding keeps new requests from it")] = False
    temporary_limit: Annotated[
        int | None, doc("how many requests this node lets it have, since checks have timed out")
    ] = None


@dataclass(frozen=True, slots=True)
class ServerHealthSection:
    """The health of a region node's servers."""

    servers: Annotated[Mapping[str, MonitoredServer], doc("by `pool/server`")] = field(
        default_factory=dict
    )


@dataclass(frozen=True, slots=True)
class TrippedBreaker:
    """A circuit breaker that isn't closed."""

    state: BreakerPhase
    reason: str
    age_s: Annotated[float, doc("the time since it entered this state")]


@dataclass(frozen=True, slots=True)
class PoolPanic:
    """A pool with a panic threshold."""

    panic: Annotated[bool, doc("whether the available servers are below the threshold")]
    available: Annotated[int, doc("the number of available servers")]
    total: Annotated[int, doc("the number of all servers")]


@dataclass(frozen=True, slots=True)
class BreakersSection:
    """The circuit breakers and panic thresholds of a region node."""

    breakers: Annotated[Mapping[str, TrippedBreaker], doc("by `pool/server`")] = field(
        default_factory=dict
    )
    panic: Annotated[Mapping[str, PoolPanic], doc("by pool")] = field(default_factory=dict)
