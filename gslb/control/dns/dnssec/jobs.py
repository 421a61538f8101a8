"""The work of the signer process. This is the only module of a node that reads private keys.

Control creates a job, and the signer runs it. Each job keeps the previous signatures that are still
good, so only what has changed or is due is signed.
"""

from __future__ import annotations

import contextlib
import os
import stat
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass
from itertools import chain
from typing import NamedTuple, Protocol, TypeVar

import dns.exception
import dns.rdata
import dns.rdataclass
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.asymmetric.utils import decode_dss_signature
from dns.rdatatype import RdataType

from gslb.control.dns.dnssec.combinations import ClientClasses, LimitedAnswers, partly_healthy_sets
from gslb.control.dns.dnssec.rrsets import DynamicRRsets, StaticRRsets, ZoneSource
from gslb.control.dns.dnssec.validity import MARGIN_S, is_reusable, new_signature
from gslb.edge.dns.dnssec.nsec import NsecChain, pack_chain
from gslb.edge.dns.dnssec.signatures import (
    SIGNATURE_BYTES,
    Rrsig,
    SignatureTable,
    pack_entries,
    pack_table,
    rrset_digest,
    signature_id,
)
from gslb.edge.dns.dnssec.signed_zone import KEY_TYPES
from gslb.edge.dns.wire import RRset
from gslb.edge.dns.zone_builder import wire_name
from gslb.errors import SigningError
from gslb.model import Service, SharedBytes, Status
from gslb.model.dnssec import (
    DynamicContent,
    DynamicSignatures,
    Signatures,
    SigningKey,
    StaticSignatures,
    ZoneKeys,
)
from gslb.model.public_keys import key_tag

KEY_FILE_BYTES_MAX = 4096
NEVER_S = 2**32  # the expiry of a table without signatures

# The names in these types are signed in lower case (RFC 4034 §6.2, RFC 6840 §5.1).
_ONLY_NAMES = frozenset(
    RdataType[name] for name in ("NS", "MD", "MF", "CNAME", "MB", "MG", "MR", "PTR", "MINFO", "RP", "DNAME")
)  # fmt: skip
_NAMES_AND_NUMBERS = frozenset(
    RdataType[name] for name in ("SOA", "MX", "AFSDB", "RT", "SIG", "PX", "NAPTR", "KX", "SRV")
)
_ECDSA = ec.ECDSA(hashes.SHA256())

# What a signer process remembers between jobs, by the version of the zone.
OpenZones = dict[str, "DynamicSigner"]
T_co = TypeVar("T_co", covariant=True)


class SigningJob(Protocol[T_co]):
    """Work for the signer. The job and its result are pickled."""

    def run(self, open_zones: OpenZones) -> T_co:
        """Do the work. Raises SigningError if a key can't be used."""


@dataclass(frozen=True, slots=True)
class SigningTerms:
    """What every job needs in order to sign.

    Attributes:
        zone: The name of the zone.
        previous: The result of the last job of the same kind, if any.
        now_s: The Unix time.
    """

    zone: str
    keys: ZoneKeys
    previous: Signatures | None
    now_s: int


@dataclass(frozen=True, slots=True)
class SignStatic:
    """Signs the configuration of a zone."""

    terms: SigningTerms
    source: ZoneSource

    def run(self, open_zones: OpenZones) -> StaticSignatures:
        rrsets = StaticRRsets(self.source)
        signatures = _sign_all(rrsets, self.terms)
        return StaticSignatures(SharedBytes(pack_chain(rrsets.chain)), signatures)


@dataclass(frozen=True, slots=True)
class OpenZone:
    """Gives the signer a zone and its static chain, so that `SignDynamic` needn't carry them."""

    source: ZoneSource
    chain: SharedBytes

    def run(self, open_zones: OpenZones) -> None:
        rrsets = DynamicRRsets(self.source, NsecChain(self.chain.data))
        open_zones[self.source.version] = DynamicSigner(rrsets)


@dataclass(frozen=True, slots=True)
class SignDynamic:
    """Signs the dynamic content of a zone. The result is None if the zone isn't open."""

    terms: SigningTerms
    version: str
    content: DynamicContent

    def run(self, open_zones: OpenZones) -> DynamicSignatures | None:
        if self.version not in open_zones:
            return None
        return open_zones[self.version].sign(self.content, self.terms)


@dataclass(frozen=True, slots=True)
class SignCombinations:
    """Signs the combinations of addresses for a Status.

    The result also names the services that have more than COMBINATIONS_MAX allows.
    """

    terms: SigningTerms
    steered_names: Mapping[bytes, Service]
    classes: ClientClasses
    status: Status

    def run(self, open_zones: OpenZones) -> tuple[Signatures, list[str]]:
        limited = LimitedAnswers(self.steered_names, self.classes, self.status)
        rrsets = chain(partly_healthy_sets(self.steered_names, self.status), limited)
        return _sign_all(rrsets, self.terms), sorted(limited.incomplete)


class _TablePart(NamedTuple):
    """Entries of a table, with their first expiry and their longest TTL."""

    entries: list[bytes]
    expires_s: int
    max_ttl_s: int


class DynamicSigner:
    """Signs each content of an open zone, and skips the names that are as in the last one."""

    def __init__(self, rrsets: DynamicRRsets) -> None:
        self._rrsets = rrsets
        self._keys: ZoneKeys | None = None
        self._sets: Mapping[bytes, list[RRset]] = {}  # by owner, like the parts
        self._parts: Mapping[bytes, _TablePart] = {}

    def sign(self, content: DynamicContent, terms: SigningTerms) -> DynamicSignatures:
        """Return the chain and all signatures. Raises SigningError."""
        builder = _TableBuilder(terms)
        nsecs, sets = self._rrsets.of(content)
        previous = self._parts if terms.keys == self._keys else {}
        parts = {}
        for owner, rrsets in sets.items():
            part = previous.get(owner)
            if not part or part.expires_s - terms.now_s < MARGIN_S or self._sets[owner] != rrsets:
                part = builder.sign(rrsets)
            parts[owner] = part

        self._keys = terms.keys
        self._sets = sets
        self._parts = parts
        signatures = builder.join(parts.values())
        return DynamicSignatures(content, SharedBytes(pack_chain(nsecs)), signatures)


class _TableBuilder:
    """Builds the table of one job. Raises SigningError if a key can't be used."""

    def __init__(self, terms: SigningTerms) -> None:
        self._terms = terms
        self._origin = wire_name(terms.zone)
        keys = (terms.keys.zone_key, *terms.keys.key_set_keys)
        self._private_keys = {key: _load_private_key(key) for key in keys}
        self._previous = SignatureTable(terms.previous.table.data if terms.previous else b"")

    def sign(self, rrsets: Iterable[RRset]) -> _TablePart:
        """Sign record sets. One that comes twice gets the longer TTL."""
        terms = self._terms
        keys = terms.keys
        origin = self._origin
        table: dict[bytes, Rrsig] = {}
        for rrset in rrsets:
            digest = rrset_digest(rrset)
            is_key_set = rrset.type in KEY_TYPES and rrset.owner == origin
            for key in keys.key_set_keys if is_key_set else (keys.zone_key,):
                identifier = signature_id(digest, key.dnskey)
                if identifier in table and table[identifier].original_ttl_s >= rrset.ttl_s:
                    continue
                signature = self._previous.get(identifier)
                if signature is None or not is_reusable(signature, rrset.ttl_s, terms.now_s):
                    fields = new_signature(identifier, rrset.ttl_s, key, terms.now_s)
                    data = fields.rdata(rrset, origin, key.dnskey) + _canonical_form(rrset)
                    signature = fields._replace(value=_sign(self._private_keys[key], data))
                table[identifier] = signature

        return _TablePart(
            pack_entries(table.items()),
            min((signature.expiration_s for signature in table.values()), default=NEVER_S),
            max((signature.original_ttl_s for signature in table.values()), default=0),
        )

    def join(self, parts: Collection[_TablePart]) -> Signatures:
        return Signatures(
            SharedBytes(pack_table(chain.from_iterable(part.entries for part in parts))),
            self._terms.keys.zone_key.dnskey,
            expires_s=min(part.expires_s for part in parts),
            max_ttl_s=max(part.max_ttl_s for part in parts),
        )


def _sign_all(rrsets: Iterable[RRset], terms: SigningTerms) -> Signatures:
    builder = _TableBuilder(terms)
    return builder.join([builder.sign(rrsets)])


def _sign(private_key: ec.EllipticCurvePrivateKey, data: bytes) -> bytes:
    """Return the signature field of an RRSIG record (RFC 6605 §4)."""
    numbers = decode_dss_signature(private_key.sign(data, _ECDSA))
    return b"".join(number.to_bytes(SIGNATURE_BYTES // 2, "big") for number in numbers)


def _canonical_form(rrset: RRset) -> bytes:
    """Encode a record set for signing (RFC 4034 §3.1.8.1)."""
    head = rrset.owner + rrset.type.to_bytes(2, "big") + rrset.cls.to_bytes(2, "big")
    head += rrset.ttl_s.to_bytes(4, "big")
    rdatas = sorted({_canonical_rdata(rrset.type, rdata) for rdata in rrset.rdatas})
    return b"".join(head + len(rdata).to_bytes(2, "big") + rdata for rdata in rdatas)


def _canonical_rdata(kind: int, rdata: bytes) -> bytes:
    if kind in _ONLY_NAMES:
        return rdata.lower()
    if kind in _NAMES_AND_NUMBERS and rdata != rdata.lower():
        # No validator accepts a malformed record, but it must not keep the others from being signed.
        with contextlib.suppress(dns.exception.DNSException):
            parsed = dns.rdata.from_wire(dns.rdataclass.IN, RdataType(kind), rdata, 0, len(rdata))
            return parsed.to_digestable()
    return rdata


def _load_private_key(key: SigningKey) -> ec.EllipticCurvePrivateKey:
    """Read a private key, and check that it belongs to its DNSKEY record. Raises SigningError."""
    remedy = "copy it from another edge, or from your backup"
    try:
        # Without O_NONBLOCK, a named pipe would block the signer.
        with os.fdopen(os.open(key.path, os.O_RDONLY | os.O_NONBLOCK), "rb") as file:
            mode = os.fstat(file.fileno()).st_mode
            pem = file.read(KEY_FILE_BYTES_MAX)
    except OSError as error:
        raise SigningError(f"the key {key.path} can't be read: {error.strerror}") from None
    if mode & stat.S_IRWXO:
        raise SigningError(f"all users have access to the key {key.path}: run `chmod o=` on it")

    try:
        private_key = serialization.load_pem_private_key(pem, password=None)
    except (ValueError, TypeError, UnsupportedAlgorithm):
        raise SigningError(f"{key.path} is not an unencrypted private key: {remedy}") from None
    if isinstance(private_key, ec.EllipticCurvePrivateKey):
        point = private_key.public_key().public_bytes(
            serialization.Encoding.X962, serialization.PublicFormat.UncompressedPoint
        )
        # The first byte marks the format, and a DNSKEY record starts with four bytes of fields.
        if point[1:] == key.dnskey[4:]:
            return private_key
    raise SigningError(f"{key.path} is not the key with the tag {key_tag(key.dnskey)}: {remedy}")
