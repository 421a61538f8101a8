"""Finds the signatures and the proofs of non-existence for the answers from one zone.

Nothing is signed here: a worker has no keys. Sources: RFC 4035 §3.1, RFC 9077 (the TTL of NSEC).
"""

from collections.abc import Iterator
from typing import NamedTuple

from gslb.edge.dns.dnssec.nsec import Nsec, NsecChain, sort_key
from gslb.edge.dns.dnssec.signatures import SignatureTable, rrset_digest, signature_id
from gslb.edge.dns.wire import CDNSKEY, CDS, DNSKEY, NSEC, WILDCARD, RRset, is_within, name_text
from gslb.model.dnssec import DynamicSignatures, StaticSignatures, ZoneKeys

KEY_TYPES = frozenset({DNSKEY, CDS, CDNSKEY})
# Queries for random names need the same few proofs again and again. The limit is for each zone.
PROOFS_CACHED = 256


class MissingSignature(LookupError):
    """A record set of a signed zone has no signature.

    The answer is then SERVFAIL, which makes a resolver try another server.
    """


class NameMatch(NamedTuple):
    """How the NSEC chain matches a name.

    Attributes:
        source: The name whose records answer: the name itself, or a wildcard. None for NXDOMAIN.
        proofs: The NSEC records that show that nothing matches more closely.
    """

    source: bytes | None
    proofs: tuple[Nsec, ...] = ()


def key_sets(origin: bytes, keys: ZoneKeys) -> dict[int, RRset]:
    """Return the DNSKEY, CDS and CDNSKEY sets that a zone publishes, by type."""
    by_type = {DNSKEY: keys.dnskeys, CDS: keys.cds, CDNSKEY: keys.cdnskeys}
    return {
        kind: RRset(origin, kind, keys.ttl_s, rdatas) for kind, rdatas in by_type.items() if rdatas
    }


class SignedZone:
    """The signatures and the NSEC chain of a zone at one time.

    Attributes:
        static: What is signed for the zone's configuration.
        dynamic: What is signed for its changing content. Its NSEC records take precedence.
        key_sets: The result of `key_sets`.
    """

    def __init__(
        self,
        origin: bytes,
        negative_ttl_s: int,
        static: StaticSignatures,
        dynamic: DynamicSignatures,
    ) -> None:
        self.static = static
        self.dynamic = dynamic
        self._origin = origin
        self._negative_ttl_s = negative_ttl_s
        self._static_chain = NsecChain(static.chain.data)
        self._dynamic_chain = NsecChain(dynamic.chain.data)

        keys = dynamic.content.keys
        self.key_sets = key_sets(origin, keys)
        # The dynamic table is first, because it may have the same records with a longer TTL.
        self._tables = [
            (SignatureTable(signatures.table.data), signatures.dnskey)
            for signatures in (dynamic.signatures, static.signatures, static.combinations)
            if signatures is not None and signatures.dnskey in keys.dnskeys
        ]
        dynamic_table = SignatureTable(dynamic.signatures.table.data)
        self._key_set_tables = [(dynamic_table, key.dnskey) for key in keys.key_set_keys]

        self._soa: tuple[RRset, RRset] | None = None  # without and with its signature
        self._signed_nsecs: dict[Nsec, RRset] = {}
        # By closest encloser, the NSEC record that denies its wildcard, or None if that exists.
        self._wildcard_denials: dict[bytes, Nsec | None] = {}

    def find_signed(self, rrset: RRset) -> RRset | None:
        """Return a record set with its signatures, or None if it has none."""
        is_key_set = rrset.type in KEY_TYPES and rrset.owner == self._origin
        digest = rrset_digest(rrset)
        ttl_s = rrset.ttl_s
        rrsigs = []
        for table, dnskey in self._key_set_tables if is_key_set else self._tables:
            signature = table.get(signature_id(digest, dnskey))
            if signature is not None:
                ttl_s = min(ttl_s, signature.original_ttl_s)
                rrsigs.append(signature.rdata(rrset, self._origin, dnskey))
                if not is_key_set:
                    break
        if not rrsigs:
            return None
        return RRset(rrset.owner, rrset.type, ttl_s, rrset.rdatas, rrsigs=tuple(rrsigs))

    def signed(self, rrset: RRset) -> RRset:
        """Return a record set with its signatures. Raises MissingSignature."""
        signed = self.find_signed(rrset)
        if signed is None:
            raise MissingSignature(f"{name_text(rrset.owner)}, type {rrset.type}")
        return signed

    def signed_soa(self, soa: RRset) -> RRset:
        """Like `signed`, for the record that each negative answer needs."""
        if self._soa is None or self._soa[0] is not soa:
            self._soa = soa, self.signed(soa)
        return self._soa[1]

    def signed_nsec(self, nsec: Nsec) -> RRset:
        """Return an NSEC record with its signature. Raises MissingSignature."""
        if nsec not in self._signed_nsecs:
            if len(self._signed_nsecs) >= PROOFS_CACHED:
                self._signed_nsecs.clear()
            rrset = RRset(nsec.owner, NSEC, self._negative_ttl_s, (nsec.rdata,))
            self._signed_nsecs[nsec] = self.signed(rrset)
        return self._signed_nsecs[nsec]

    def nsec(self, name: bytes) -> Nsec:
        """Return the NSEC record of a name in the zone, or else the one that covers the name."""
        key = sort_key(name)
        static = self._static_chain.at_or_before(key)
        assert static is not None  # the chain starts at the origin
        dynamic = self._dynamic_chain.at_or_before(key)
        return dynamic if dynamic is not None and dynamic.key >= static.key else static

    def position(self, name: bytes) -> tuple[int, int]:
        """Return the place of a name in both chains. Names with the same one have the same `nsec`."""
        key = sort_key(name)
        return self._static_chain.count_up_to(key), self._dynamic_chain.count_up_to(key)

    def chain(self) -> Iterator[Nsec]:
        """Iterate over all NSEC records, in no particular order."""
        replaced = set()
        for nsec in self._dynamic_chain:
            replaced.add(nsec.owner)
            yield nsec
        yield from (nsec for nsec in self._static_chain if nsec.owner not in replaced)

    def denial(self, name: bytes, kind: int) -> RRset:
        """Return the proof that an existing name lacks a type. Raises MissingSignature.

        The chain lists every address family that a service or an ALIAS may have. For the times when
        it has none, its NSEC record is also signed without each of them.
        """
        nsec = self.nsec(name)
        if nsec.owner == name and kind in nsec.types:
            nsec = nsec.with_types(nsec.types - {kind})
        return self.signed_nsec(nsec)

    def match(self, name: bytes) -> NameMatch:
        """Match a name as a validator does, so that the answer always agrees with its proofs."""
        covering = self.nsec(name)
        encloser = _closest_encloser(name, covering)
        if encloser == name:
            return NameMatch(name)

        wildcard = WILDCARD + encloser
        if encloser not in self._wildcard_denials:
            if len(self._wildcard_denials) >= PROOFS_CACHED:
                self._wildcard_denials.clear()
            nsec = self.nsec(wildcard)
            exists = _closest_encloser(wildcard, nsec) == wildcard
            self._wildcard_denials[encloser] = None if exists else nsec
        wildcard_denial = self._wildcard_denials[encloser]
        if wildcard_denial is None:
            return NameMatch(wildcard, (covering,))
        return NameMatch(None, (covering, wildcard_denial))


def _closest_encloser(name: bytes, nsec: Nsec) -> bytes:
    """Return the longest suffix of a name that exists, given the NSEC record at or before it."""
    owner = nsec.owner
    next_name = nsec.next_name
    while not (is_within(owner, name) or is_within(next_name, name)):
        name = name[1 + name[0] :]
    return name
