"""The data types of DNS zones."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from hashlib import blake2b
from pickle import PickleBuffer
from typing import Any, SupportsIndex

from gslb.model.regions import RegionAddresses
from gslb.model.steering import Claims, State

# The limits of a name in wire format (RFC 1035 §2.3.4).
LABEL_BYTES_MAX = 63
NAME_BYTES_MAX = 255


@dataclass(frozen=True, slots=True)
class Record:
    """A resource record as text.

    ``owner`` is absolute, in lower case and without a trailing dot. ``data`` is in RFC 1035 syntax.
    """

    owner: str
    type: str
    ttl_s: int
    data: str


class SharedBytes:
    """A large value that processes share.

    It is pickled out of band (PEP 574), so that the receiver can map it into memory. Values are
    compared by ``digest``, which is computed from ``data`` unless it is given.
    """

    __slots__ = ("data", "digest")

    def __init__(self, data: bytes | memoryview, digest: bytes = b"") -> None:
        self.data = data
        self.digest = digest or blake2b(data, digest_size=16).digest()

    def __eq__(self, other: object) -> bool:
        return isinstance(other, SharedBytes) and self.digest == other.digest

    def __hash__(self) -> int:
        return hash(self.digest)

    def __reduce_ex__(self, protocol: SupportsIndex) -> tuple[Any, ...]:
        data = PickleBuffer(self.data) if int(protocol) >= 5 else bytes(self.data)
        return SharedBytes, (data, self.digest)


@dataclass(frozen=True, slots=True)
class TsigKey:
    """A TSIG key (RFC 8945)."""

    name: str
    algorithm: str
    secret: bytes = field(repr=False)


@dataclass(frozen=True, slots=True)
class UpdateKey(TsigKey):
    """A key, and the records that it may set by dynamic updates (RFC 2136).

    Attributes:
        names: Absolute names, which may contain wildcards.
        types: The numbers of record types.
        lifetime_s: How long each record lasts.
    """

    names: tuple[str, ...]
    types: frozenset[int]
    lifetime_s: float


@dataclass(frozen=True, slots=True)
class Secondary:
    """Who may transfer a zone (RFC 5936), and where changes are notified (RFC 1996).

    A request must be signed with ``key``, if there is one, and come from one of the ``networks``,
    if there are any.
    """

    key: TsigKey | None
    notify: tuple[tuple[str, int], ...] = ()
    networks: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class SecondaryView:
    """What a zone transfer depends on, besides the zone's configuration and dynamic records.

    Attributes:
        plan_generation: The Plan for which it was made.
        digest: A hash of the fields below, equal on all edges that transfer the same records.
        states: The regions that are down or draining, by ``region`` or ``service@region``.
        addresses: The addresses of each region for which they differ from the Plan's.
        alias_records: The TTL and the addresses of each ALIAS record, by owner and type.
        alias_services: The service that each ALIAS record points to, by owner.
        signed_version: For a signed zone, the key of its signatures in the World.
        claims: For each claimed name, and each ALIAS record that points to one, by owner.
        held: As in the Status.
    """

    plan_generation: int
    digest: int = 0
    states: Mapping[str, State] = field(default_factory=dict)
    addresses: Mapping[str, RegionAddresses] = field(default_factory=dict)
    alias_records: Mapping[bytes, Mapping[int, tuple[int, tuple[bytes, ...]]]] = field(
        default_factory=dict
    )
    alias_services: Mapping[bytes, str] = field(default_factory=dict)
    signed_version: str = ""
    claims: Mapping[bytes, Claims] = field(default_factory=dict)
    held: Mapping[str, tuple[str, ...]] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class ZoneUpdates:
    """The records that dynamic updates have set in a zone.

    Attributes:
        revision: Increases with each update.
        names: The TTL and the data of the records, by lower-case wire name and type.
        serial: The serial that all edges have agreed on. It is 0 without a shared store and without
            secondaries.
        view: None if the zone has no secondaries, or can't be transferred yet.
        claimed: The claimed names that are real names; see edge/dns/claimed_names.py.
    """

    revision: int = 0
    names: Mapping[bytes, Mapping[int, tuple[int, tuple[bytes, ...]]]] = field(default_factory=dict)
    serial: int = 0
    view: SecondaryView | None = None
    claimed: frozenset[bytes] = frozenset()


@dataclass(frozen=True, slots=True)
class Zone:
    """A zone for which this server is authoritative.

    Attributes:
        primary: The absolute name of the first name server.
        image: All records except the SOA; see edge/dns/zone_image.py.
        updates: The keys that may change the zone.
        file_serial: The serial in its master file, or 0 if that has no SOA record.
        aliases: The owner and the target of each ALIAS record, as lower-case wire names.
        dnssec: Whether the zone is signed.
    """

    origin: str
    primary: str
    image: SharedBytes
    serial: int  # a digest of the content: see `soa_serial`
    contact: str = "hostmaster"  # RNAME, relative to the origin
    ttl_s: int = 3600
    refresh_s: int = 3600
    retry_s: int = 600
    expire_s: int = 1_209_600
    minimum_s: int = 60
    secondaries: tuple[Secondary, ...] = ()
    updates: tuple[UpdateKey, ...] = ()
    file_serial: int = 0
    aliases: tuple[tuple[bytes, bytes], ...] = ()
    dnssec: bool = False

    def soa_serial(self, updates: ZoneUpdates) -> int:
        """Return the serial of the SOA record while these updates are served."""
        return updates.serial or ((self.file_serial or self.serial) + updates.revision) & 0xFFFFFFFF
