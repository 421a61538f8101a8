"""What an edge observes, saves and reports about the keys of its zones."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Annotated

from pydantic import AfterValidator

from gslb.common.report_fields import Entries, Name, ReportField, declare_field
from gslb.edge.dns.transfers.serials import ZONES_MAX
from gslb.model.keys import doc
from gslb.model.public_keys import KeyRing, Stage

# The digests of the key rings with which an edge has signed everything that it serves.
KEY_RINGS: ReportField[frozenset[str]] = declare_field(
    "key_rings",
    Annotated[tuple[Name, ...], Entries(ZONES_MAX), AfterValidator(frozenset)],
    default=frozenset(),
    from_any_region=False,
    readers="edges",
    is_urgent=False,
)


@dataclass(slots=True)
class SavedZone:
    """What an edge remembers about a signed zone across a restart.

    Attributes:
        ring: The last valid key ring.
        is_served: The edge has signed everything with it.
        is_established: No cache has unsigned answers any more, so the parent may have a DS record.
        zone_ttl_s: The longest TTL in the zone since the last rollover. A TTL that was lowered
            still applies to what is cached.
        ds_ttl_s: The same for the DS records; None if the edge has never seen any.
    """

    ring: KeyRing
    is_served: bool = False
    is_established: bool = False
    zone_ttl_s: int = 0
    ds_ttl_s: int | None = None


@dataclass(frozen=True, slots=True)
class ServerView:
    """The keys that one of the zone's name servers publishes, and the tags of those that sign."""

    dnskeys: frozenset[bytes]
    key_set_signers: frozenset[int]
    zone_signers: frozenset[int]


@dataclass(frozen=True, slots=True)
class ParentView:
    """The DS and NS records that a server of the parent zone has for the zone.

    Attributes:
        glue: None if the server also serves the zone, and so sends no referral. It isn't compared,
            because a change must not restart the waits of a key rollover.
    """

    ds: frozenset[bytes]
    nameservers: frozenset[str]
    ds_ttl_s: int
    glue: Mapping[str, Sequence[str]] | None = field(default=None, compare=False)

    def addresses(self, configured: Mapping[str, Sequence[str]]) -> dict[str, Sequence[str]]:
        """Return the addresses that resolvers get for each name server; () if they look them up."""
        glue = configured if self.glue is None else self.glue
        return {host: glue.get(host, ()) for host in sorted(self.nameservers)}


@dataclass(frozen=True, slots=True)
class KeyCondition:
    """Something that must have been true for some time before the next step."""

    text: Annotated[str, doc("what must be true")]
    wait_s: Annotated[int, doc("for how long, so that older records have left all caches")]
    remaining_s: Annotated[int, doc("how much of that time is left; 0 if the condition is met")]
    waiting_for: Annotated[Sequence[str], doc("the servers at which it isn't true yet")] = ()


@dataclass(frozen=True, slots=True)
class ZoneKeyStatus:
    """The keys of a signed zone at one edge."""

    stage: Annotated[Stage, doc("the stage of the key ring: see docs/reference/dnssec.md")]
    digest: Annotated[str, doc("identifies the version of the key ring")]
    key_tags: Annotated[Sequence[int], doc("the keys that are published")]
    active_tag: Annotated[int, doc("the key that signs the zone")]
    is_established: Annotated[bool, doc("whether the parent zone may have a DS record")]
    parent_tags: Annotated[
        Sequence[int] | None, doc("the keys of the parent's DS records; null if unknown")
    ]
    conditions: Annotated[Sequence[KeyCondition], doc("what the next step requires")]
    finish_wait_s: Annotated[int, doc("the least time between `switch` and `finish`")]
    expires_s: Annotated[int | None, doc("when the first signature expires, in Unix time")]


@dataclass(frozen=True, slots=True)
class KeysStatus:
    """The DNSSEC keys of an edge."""

    dnssec_keys: Annotated[Mapping[str, ZoneKeyStatus], doc("the keys of each signed zone")] = (
        field(default_factory=dict)
    )
    dnssec_key_errors: Annotated[
        Mapping[str, str], doc("why the key files of a zone aren't in use")
    ] = field(default_factory=dict)
