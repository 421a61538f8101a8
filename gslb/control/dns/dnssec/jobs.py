"""The work of the signer process.

Control creates a job, and the signer runs it. Each job keeps the previous signatures that are still
good, so only what has changed or is due is signed.
"""

from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass
from itertools import chain
from typing import NamedTuple, Protocol

from gslb.control.dns.dnssec.combinations import ClientClasses, LimitedAnswers, partly_healthy_sets
from gslb.control.dns.dnssec.rrsets import DynamicRRsets, StaticRRsets, ZoneSource
from gslb.control.dns.dnssec.validity import MARGIN_S, is_reusable, new_signature
from gslb.edge.dns.dnssec.nsec import NsecChain, pack_chain
from gslb.edge.dns.dnssec.signatures import (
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
from gslb.model import Service, SharedBytes, Status
from gslb.model.dnssec import (
    DynamicContent,
    DynamicSignatures,
    Signatures,
    StaticSignatures,
    ZoneKeys,
)
lazy from gslb.control.dns.dnssec.private_keys import PrivateKey  # only signers need it

NEVER_S = 2**32  # the expiry of a table without signatures

# What a signer process remembers between jobs, by the version of the zone.
OpenZones = dict[str, "DynamicSigner"]


class SigningJob[T](Protocol):
    """Work for the signer. The job and its result are pickled."""

    def run(self, open_zones: OpenZones) -> T:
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
        self._private_keys = {key: PrivateKey(key) for key in keys}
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
                    rdata = fields.rdata(rrset, origin, key.dnskey)
                    signature = fields._replace(value=self._private_keys[key].sign(rdata, rrset))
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
