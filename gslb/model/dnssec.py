"""The data types of DNSSEC. None of them contains a private key."""

from __future__ import annotations

from dataclasses import dataclass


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
