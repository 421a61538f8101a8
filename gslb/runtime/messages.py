"""The messages between control, the workers and the prober.

Control sends whole Plans, and the Status as numbered changes. A worker that misses a number
requests a full copy. link.py encodes the messages.
"""

from __future__ import annotations

from collections.abc import Mapping
from collections.abc import Set as AbstractSet
from dataclasses import dataclass, field, fields
from typing import Any

from gslb.balancer.breakers.outcomes import Outcome
from gslb.balancer.failed_requests import FailureCounts
from gslb.balancer.limits.rate import Usage
from gslb.common.tasks import TaskFailures
from gslb.edge.dns.floods.networks import Network
from gslb.edge.dns.floods.report import SourceReport
from gslb.edge.dns.updates.message import UpdateMessage
from gslb.health.check import ProbeResult
from gslb.health.passive_checks import RequestSample
from gslb.health.probing.probes import ProbeTarget
from gslb.http.tls.material import TlsSecrets
from gslb.model import (
    BreakerState,
    Leadership,
    Plan,
    PoolSpillover,
    RegionAddresses,
    RegionStatus,
    ServicePool,
    SharedBytes,
    State,
    Status,
    ZoneUpdates,
)
from gslb.model.dnssec import DynamicSignatures, StaticSignatures
from gslb.model.steering import Claims


class Message:
    """The base class of all messages."""

    __slots__ = ()


# Control to worker


@dataclass(frozen=True, slots=True)
class NewPlan(Message):
    """A new Plan. `cookie_secret` keys DNS cookies (RFC 7873), and is the same on every edge."""

    plan: Plan
    cookie_secret: bytes


@dataclass(frozen=True, slots=True)
class NewKeys(Message):
    """Certificates and keys that control has loaded and tested, for the next handshakes."""

    keys: TlsSecrets


@dataclass(frozen=True, slots=True)
class NewSignatures(Message):
    """`World.signatures`: those for the current Plan, and during a reload for the next one."""

    signatures: Mapping[str, StaticSignatures]


@dataclass(frozen=True, slots=True)
class NewTables(Message):
    """Prefix tables for the GeoIP database with this stamp: see steering/geo/prefix_image.py."""

    stamp: str
    image: SharedBytes


@dataclass(frozen=True, slots=True)
class FullStatus(Message):
    """A complete Status. `number` is its sequence number, on which later changes build."""

    number: int
    status: Status


@dataclass(frozen=True, slots=True)
class StatusChange(Message):
    """The difference between Status `number - 1` and `number`.

    It has the fields of a Status, but its mappings contain only what has changed. None in a mapping
    removes the key.
    """

    number: int
    generation: int
    regions: Mapping[str, RegionStatus | None] = field(default_factory=dict)
    servers: Mapping[str, State | None] = field(default_factory=dict)
    last_resort: Mapping[str, tuple[str, ...] | None] = field(default_factory=dict)
    draining: bool = False
    stale: bool = False
    breakers: Mapping[str, BreakerState | None] = field(default_factory=dict)
    services: Mapping[str, RegionStatus | None] = field(default_factory=dict)
    healthy: float = 1.0
    updates: Mapping[str, ZoneUpdates | None] = field(default_factory=dict)
    addresses: Mapping[str, RegionAddresses | None] = field(default_factory=dict)
    session_share: float = 1.0
    aliases: Mapping[str, RegionAddresses | None] = field(default_factory=dict)
    leaders: Mapping[str, Leadership | None] = field(default_factory=dict)
    geo_missing: bool = False
    signatures: Mapping[str, DynamicSignatures | None] = field(default_factory=dict)
    claims: Mapping[str, Claims | None] = field(default_factory=dict)
    fail_open: Mapping[str, bool | None] = field(default_factory=dict)
    pool_spillover: Mapping[ServicePool, PoolSpillover | None] = field(default_factory=dict)
    held: Mapping[str, tuple[str, ...] | None] = field(default_factory=dict)
    spillover_key: int = field(default=0, repr=False)


@dataclass(frozen=True, slots=True)
class KnownResolvers(Message):
    """The networks to protect from floods, the most important first, and the verified ones."""

    networks: tuple[Network, ...]
    verified: frozenset[Network]


@dataclass(frozen=True, slots=True)
class Lease(Message):
    """Permits one request to a half-open server. The `probe` of its Outcome is `lease`."""

    pool: str
    server: str
    epoch: int
    lease: int


@dataclass(frozen=True, slots=True)
class ProbeCommand(Message):
    """Tells the prober to send one probe. It replies with a ProbeReport of the same number."""

    number: int
    target: ProbeTarget


# StatusChange has the same fields in the same order, after `number`.
_FIELDS = tuple(status_field.name for status_field in fields(Status))
# The messages that may have any size, in the order in which a worker must receive them.
BULK = (NewKeys, NewSignatures, NewPlan, NewTables)


# Worker to control


@dataclass(frozen=True, slots=True)
class Hello(Message):
    """A worker has a new link, and needs the Plan, the tables and the Status.

    `has` identifies the memory files that it already has.
    """

    has: frozenset[int] = frozenset()


@dataclass(frozen=True, slots=True)
class WantFull(Message):
    """A worker has missed a StatusChange: send a FullStatus."""


@dataclass(frozen=True, slots=True)
class Outcomes(Message):
    """The results of requests to servers that have a breaker."""

    outcomes: tuple[Outcome, ...]


@dataclass(frozen=True, slots=True)
class RequestSamples(Message):
    """What the clients of a worker have got in the last `duration_s`."""

    samples: tuple[RequestSample, ...]
    duration_s: float


@dataclass(frozen=True, slots=True)
class FailedRequests(Message):
    """The requests that have failed in the last second, with their counts."""

    counts: FailureCounts


@dataclass(frozen=True, slots=True)
class LimitUsage(Message):
    """The requests that a worker has admitted under shared rate limits."""

    usage: tuple[Usage, ...]


@dataclass(frozen=True, slots=True)
class Sessions(Message):
    """The servers of a pool's sessions, as (hash of the key, server id). All workers get them."""

    pool: str
    entries: tuple[tuple[bytes, str], ...]


@dataclass(frozen=True, slots=True)
class WantSessions(Message):
    """A worker doesn't know these sessions. Control replies with FoundSessions, or not at all."""

    pool: str
    keys: tuple[bytes, ...]


@dataclass(frozen=True, slots=True)
class FoundSessions(Message):
    """The result of WantSessions, as (hash of the key, other region or "", local server or "")."""

    pool: str
    entries: tuple[tuple[bytes, str, str], ...]


@dataclass(frozen=True, slots=True)
class DnsUpdate(Message):
    """A dynamic update (RFC 2136) from `source`, whose signature the worker has verified.

    It was signed at `signed_s` with `key` of `zone`. Control replies with a DnsUpdateAnswer that has
    the same `mac`.
    """

    message: UpdateMessage
    source: str
    zone: str
    key: str
    mac: bytes
    signed_s: int


@dataclass(frozen=True, slots=True)
class LostUpdates(Message):
    """The sources of the updates that the last control process didn't answer, by MAC.

    One of them may have killed that process.
    """

    sources: Mapping[bytes, str]


@dataclass(frozen=True, slots=True)
class DnsUpdateAnswer(Message):
    """The RCODE or TSIG error for a DnsUpdate. `reason` explains a refusal in the log."""

    mac: bytes
    result: int
    reason: str = ""


@dataclass(frozen=True, slots=True)
class UsedSessions(Message):
    """The ids of sessions that a worker has served while the region drains."""

    ids: frozenset[bytes]


@dataclass(frozen=True, slots=True)
class RecentNetworks(Message):
    """A sample of a worker's recent DNS clients: their units (steering/hashing.py), by service."""

    networks: Mapping[str, AbstractSet[int]]


@dataclass(frozen=True, slots=True)
class DnsSources(Message):
    """What a DNS worker has seen of resolvers and floods."""

    report: SourceReport


@dataclass(frozen=True, slots=True)
class ProbeReport(Message):
    """The result of a ProbeCommand."""

    number: int
    result: ProbeResult


@dataclass(frozen=True, slots=True)
class FailedTasks(Message):
    """The tasks of a worker that have failed recently."""

    tasks: tuple[TaskFailures, ...]


def diff(old: Status, new: Status, number: int) -> StatusChange:
    """Return the difference from `old` to `new`, as change `number`."""

    def changed(before: Any, after: Any) -> Any:
        if not isinstance(after, Mapping):
            return after
        if after is before:
            return {}
        updates = {key: value for key, value in after.items() if before.get(key) != value}
        return {**updates, **dict.fromkeys(before.keys() - after.keys())}

    return StatusChange(
        number, *(changed(getattr(old, name), getattr(new, name)) for name in _FIELDS)
    )


def apply(status: Status, change: StatusChange) -> Status:
    """Return `status` with `change` applied."""

    def merged(before: Any, changes: Any) -> Any:
        if not isinstance(changes, Mapping):
            return changes
        if not changes:
            return before
        return {key: value for key, value in {**before, **changes}.items() if value is not None}

    return Status(*(merged(getattr(status, name), getattr(change, name)) for name in _FIELDS))
