"""The messages between control, the workers and the prober.

Control sends whole Plans, and the Status as numbered changes. A worker that misses a number
requests a full copy. link.py encodes the messages.
"""

import os
from collections.abc import Buffer, Mapping
from collections.abc import Set as AbstractSet
from dataclasses import dataclass, field, fields, replace
from typing import Any

from gslb.balancer.breakers.outcomes import Outcome
from gslb.balancer.failed_requests import FailureCounts
from gslb.balancer.limits.rate import Usage
from gslb.common.tasks import TaskFailures
from gslb.edge.dns.floods.networks import Network
from gslb.edge.dns.floods.report import SourceReport
from gslb.edge.dns.updates.message import UpdateMessage
from gslb.edge.dns.witness_queries import WitnessQuery
from gslb.health.check import ProbeResult
from gslb.health.drill_counts import DrillCounts, DrillGroup
from gslb.health.load_report import LoadReport
from gslb.health.passive.samples import RequestSample
from gslb.health.probing.probes import ProbeTarget
from gslb.http.tls.material import TlsSecrets
from gslb.model import ServerKey, SharedBytes, Status
from gslb.model.dnssec import StaticSignatures
from gslb.model.domains import PackedDomains
from gslb.model.passwords import Users
from gslb.model.pauses import PauseCounts


class Message:
    """The base class of all messages."""

    __slots__ = ()


# Control to worker


@dataclass(frozen=True, slots=True)
class NewPlan(Message):
    """A new Plan, as plan_encoding.py writes and reads it."""

    generation: int
    content: bytes
    buffers: tuple[Buffer, ...]


@dataclass(frozen=True, slots=True)
class NewKeys(Message):
    """Certificates and keys that control has loaded and tested, for the next handshakes."""

    keys: TlsSecrets


@dataclass(frozen=True, slots=True)
class NewDomains(Message):
    """All customers' domains. No other table has this `serial`, even from another process."""

    table: PackedDomains
    serial: bytes = field(default_factory=lambda: os.urandom(16))


@dataclass(frozen=True, slots=True)
class ChangedDomains(Message):
    """All changes of domains since the NewDomains with this serial."""

    serial: bytes
    table: PackedDomains


@dataclass(frozen=True, slots=True)
class NewUsers(Message):
    """The users of each password file that can be read, by its path."""

    files: Mapping[str, Users]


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

    `values` has the fields of the Status that differ, by name. A mapping contains only the keys that
    have changed, and None removes a key.
    """

    number: int
    values: Mapping[str, Any] = field(repr=False)  # it may have the spillover key


@dataclass(frozen=True, slots=True)
class KnownResolvers(Message):
    """The networks to protect from floods, the most important first, and the verified ones."""

    networks: tuple[Network, ...]
    verified: frozenset[Network]


@dataclass(frozen=True, slots=True)
class Permit(Message):
    """Allows one request to a half-open server. The `probe` of its Outcome is `permit`."""

    pool: str
    server: str
    epoch: int
    permit: int


@dataclass(frozen=True, slots=True)
class CheckedLoads(Message):
    """The load reports that servers have just sent in response to their health checks."""

    loads: Mapping[ServerKey, LoadReport]


@dataclass(frozen=True)
class ProbeCommand(Message):
    """Tells the prober to send one probe. It replies with a ProbeReport of the same number.

    Each check pickles both. They and their parts have no slots, because pickle copies a `__dict__`
    in C, but calls Python code for each field of a frozen dataclass with slots.
    """

    number: int
    target: ProbeTarget


# The messages that may have any size, in the order in which a worker must receive them.
BULK = (NewKeys, NewDomains, ChangedDomains, NewUsers, NewSignatures, NewPlan, NewTables)


# Worker to control


@dataclass(frozen=True, slots=True)
class Hello(Message):
    """A worker has a new link or has missed a message, and needs the Plan, the tables and the Status.

    `has` identifies the memory files that it already has.
    """

    has: frozenset[int] = frozenset()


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
class DrillSamples(Message):
    """What the clients of a worker have got in the last second of the drill with this id."""

    id: str
    counts: Mapping[DrillGroup, DrillCounts]


@dataclass(frozen=True, slots=True)
class FailedRequests(Message):
    """The requests that have failed in the last second, with their counts."""

    counts: FailureCounts


@dataclass(frozen=True, slots=True)
class NewSpans(Message):
    """`count` finished spans, as JSON with commas between them: see common/spans.py.

    The worker has `dropped` this many since its last message.
    """

    content: bytes
    count: int
    dropped: int = 0


@dataclass(frozen=True, slots=True)
class PoolUnreachable(Message):
    """A worker has just lost the last usable server of this pool."""

    pool: str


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
class WitnessRequest(Message):
    """An edge's query through a witness, which the worker has verified with `key`."""

    id: int
    query: WitnessQuery
    key: bytes = field(repr=False)


@dataclass(frozen=True, slots=True)
class WitnessAnswer(Message):
    """The data of the TXT record for the WitnessRequest with this id."""

    id: int
    data: bytes


@dataclass(frozen=True, slots=True)
class UsedSessions(Message):
    """The ids of sessions that a worker has served while the region drains."""

    ids: frozenset[bytes]


@dataclass(frozen=True, slots=True)
class PauseProgress(Message):
    """A worker's totals for the pause of a service with this id. The first shows that it has paused.

    It is sent four times a second, until the pause has ended and `counts.unanswered` is 0.
    """

    service: str
    id: str
    counts: PauseCounts


@dataclass(frozen=True, slots=True)
class RecentNetworks(Message):
    """A sample of a worker's recent DNS clients: their units (steering/hashing.py), by service."""

    networks: Mapping[str, AbstractSet[int]]


@dataclass(frozen=True, slots=True)
class DnsSources(Message):
    """What a DNS worker has seen of resolvers and floods."""

    report: SourceReport


@dataclass(frozen=True)  # without slots: see ProbeCommand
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
    values = {}
    for name in (status_field.name for status_field in fields(Status)):
        before = getattr(old, name)
        after = getattr(new, name)
        if after is before:
            continue
        if isinstance(after, Mapping):
            updates = {key: value for key, value in after.items() if before.get(key) != value}
            if changes := updates | dict.fromkeys(before.keys() - after.keys()):
                values[name] = changes
        elif after != before:
            values[name] = after
    return StatusChange(number, values)


def apply(status: Status, change: StatusChange) -> Status:
    """Return `status` with `change` applied."""
    values = dict(change.values)
    for name, changes in change.values.items():
        if isinstance(changes, Mapping):
            merged = {**getattr(status, name), **changes}
            values[name] = {key: value for key, value in merged.items() if value is not None}
    return replace(status, **values)
