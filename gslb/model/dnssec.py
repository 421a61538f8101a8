"""The data types of DNSSEC. None of them contains a private key."""

from collections.abc import Mapping
from dataclasses import dataclass, replace

from gslb.model.regions import RegionAddresses
from gslb.model.zones import SharedBytes, ZoneUpdates


@dataclass(frozen=True, slots=True)
class SigningKey:
    """An ECDSA P-256 key whose private half is in a file, which only the signer reads.

    Attributes:
        dnskey: The data of its DNSKEY record (RFC 4034 §2.1).
        path: The absolute path of the private key, in PEM format.
        created_s: When it was created, in Unix time.
    """

    dnskey: bytes
    path: str
    created_s: int


@dataclass(frozen=True, slots=True)
class ZoneKeys:
    """The keys that a zone publishes at one time, and which of them sign.

    Attributes:
        zone_key: Signs all record sets except DNSKEY, CDS and CDNSKEY.
        key_set_keys: Each of them signs these three.
        dnskeys: The data of the DNSKEY records, which include those of all keys that sign.
        ttl_s: The TTL of the DNSKEY, CDS and CDNSKEY records.
        cds: The data of the CDS records (RFC 7344), if any.
        cdnskeys: The data of the CDNSKEY records.
    """

    zone_key: SigningKey
    key_set_keys: tuple[SigningKey, ...]
    dnskeys: tuple[bytes, ...]
    ttl_s: int
    cds: tuple[bytes, ...] = ()
    cdnskeys: tuple[bytes, ...] = ()


@dataclass(frozen=True, slots=True)
class Signatures:
    """The result of one run of the signer.

    Attributes:
        table: See edge/dns/dnssec/signatures.py.
        dnskey: The `ZoneKeys.zone_key` that has made them.
        expires_s: When the first of them expires, in Unix time.
        max_ttl_s: The longest TTL among the record sets.
    """

    table: SharedBytes
    dnskey: bytes
    expires_s: int
    max_ttl_s: int

    def withheld(self) -> Signatures:
        """Return what workers get instead of these signatures, once one of them has expired."""
        return replace(self, table=SharedBytes(b""))

    @property
    def is_withheld(self) -> bool:
        return not self.table.data


@dataclass(frozen=True, slots=True)
class StaticSignatures:
    """What is signed for one version of a zone's configuration. It may be large.

    Attributes:
        chain: The NSEC records of the configured names; see edge/dns/dnssec/nsec.py.
        signatures: Of these, of the configured records, and of the addresses of each region.
        combinations: Of other sets of addresses, once they are signed.
    """

    chain: SharedBytes
    signatures: Signatures
    combinations: Signatures | None = None


@dataclass(frozen=True, slots=True)
class DynamicContent:
    """Everything in a signed zone that changes without a reload, except health.

    Attributes:
        updates: The serial, the dynamic records, and what secondaries get.
        aliases: The TTL and the addresses of ALIAS records, by owner and type. Those that lead to a
            service, or whose target was never resolved, are missing.
        addresses: All addresses of the regions that have host names as targets, healthy or not.
    """

    keys: ZoneKeys
    updates: ZoneUpdates
    aliases: Mapping[bytes, Mapping[int, tuple[int, tuple[bytes, ...]]]]
    addresses: Mapping[str, RegionAddresses]


@dataclass(frozen=True, slots=True)
class DynamicSignatures:
    """A zone's dynamic content with its signatures. Workers never get one without the other.

    Attributes:
        chain: The NSEC records that this content adds to the static chain, or replaces in it.
    """

    content: DynamicContent
    chain: SharedBytes
    signatures: Signatures
