"""Finds the records that answer a question, and encodes them.

`resolve` follows RFC 1034 §4.3.2, with wildcards (RFC 4592), negative answers (RFC 2308) and
minimal answers to ANY (RFC 8482). For a steered name it sets `Response.steered`, and the responder
gets the addresses from the steering engine. If the query has the DO bit, answers from a signed zone
include their signatures and NSEC records (RFC 4035 §3.1).
"""

from collections.abc import Sequence
from dataclasses import dataclass, field
from functools import lru_cache
from typing import NamedTuple

from gslb.edge.dns.dnssec.signed_zone import MissingSignature, SignedZone
from gslb.edge.dns.wire import (
    AA,
    AAAA,
    ALIAS,
    ANY,
    AXFR,
    CLASS_CH,
    CLASS_IN,
    CNAME,
    DNAME,
    DS,
    HEADER_BYTES,
    HINFO,
    HTTPS,
    IXFR,
    MX,
    NOERROR,
    NS,
    NSEC,
    NXDOMAIN,
    POINTER,
    QR,
    RD,
    RECORD_FIELDS,
    REFUSED,
    RRSIG,
    SERVFAIL,
    SOA,
    SRV,
    SVCB,
    TXT,
    YXDOMAIN,
    A,
    Composer,
    RRset,
    name_text,
    skip_name,
)
from gslb.edge.dns.zones import CHAIN_MAX, EMPTY, CompiledZone, Match, Node, Zones
from gslb.model import Service
from gslb.model.zones import NAME_BYTES_MAX

# The additional section has the addresses of at most this many hosts of one record set.
ADDITIONAL_MAX = 16
HEADS_CACHED = 1024  # the size of the cache of encoded headers
# Extended DNS errors (RFC 8914)
EDE_NOT_READY = 14
EDE_PROHIBITED = 18
EDE_NOT_AUTHORITATIVE = 20
RFC8482_TTL_S = 3600
_FAMILIES = {A: 4, AAAA: 6}
# By type, the offset in the rdata of a host name whose addresses go into the additional section.
_HOST_OFFSETS = {NS: 0, MX: 2, SRV: 6, SVCB: 2, HTTPS: 2}
# The data of the HINFO record that answers a query of the type ANY (RFC 8482 §4.2).
_HINFO = b"\x07RFC8482\0"
_VERSION = b"gslb"


class SignedOwner(NamedTuple):
    """The name under which the addresses of a steered answer are signed, and its zone."""

    zone: CompiledZone
    name: bytes


@dataclass(slots=True)
class Response:
    """The result of looking up a question, before it is encoded.

    For most names it is complete. For a steered name it lacks the addresses, which depend on the
    client; `steered` then names the service that provides them.

    Attributes:
        steered: For a steered name, the service, the address family, and the owner name of the
            address records. These records follow those in `answer`.
        negative: The zone's SOA record, which is sent if no region of the service has an address.
        may_alias: Whether the steered name may be answered with a CNAME to a region's host name.
        exists: Whether the name itself is configured or claimed, and doesn't only match a wildcard.
        ede: An extended DNS error code (RFC 8914).
        signed_owner: Set if the addresses of a steered name need a signature.
        proofs: NSEC sets that have to follow the addresses of a steered name, by owner. They depend
            on the name that a wildcard has matched, so they aren't cached with the addresses.
    """

    rcode: int = NOERROR
    authoritative: bool = True
    answer: list[RRset] = field(default_factory=list)
    authority: list[RRset] = field(default_factory=list)
    additional: list[RRset] = field(default_factory=list)
    steered: tuple[Service, int, bytes] | None = None
    negative: RRset | None = None
    may_alias: bool = False
    exists: bool = False
    ede: int | None = None
    signed_owner: SignedOwner | None = None
    proofs: dict[bytes, RRset] = field(default_factory=dict)


def resolve(
    zones: Zones, name: bytes, kind: int, cls: int, node_id: bytes = b"", *, dnssec: bool = False
) -> Response:
    """Look up the answer to one question.

    Args:
        zones: The zones that are served.
        name: The QNAME in wire form and lower case.
        kind: The QTYPE.
        cls: The QCLASS.
        node_id: The answer to id.server. If it is empty, that query is refused.
        dnssec: The DO bit of the query.
    """
    if cls == CLASS_CH:
        return _answer_chaos_query(name, kind, node_id)

    zone, path = zones.find_with_path(name)
    if cls != CLASS_IN or zone is None:
        return Response(REFUSED, authoritative=False, ede=EDE_NOT_AUTHORITATIVE)
    if kind in (AXFR, IXFR):
        return Response(REFUSED, authoritative=False, ede=EDE_PROHIBITED)
    return resolve_in(zones, zone, name, zone.match(name, path), kind, dnssec=dnssec)


def resolve_in(
    zones: Zones, zone: CompiledZone, name: bytes, match: Match, kind: int, *, dnssec: bool
) -> Response:
    """Like `resolve` for an ordinary question, if the name's zone and its `match` are known."""
    response = Response()
    response.exists = (
        match[0] == "exact"
        or (match[0] in {"delegation", "dname"} and zone.get(name) is not None)
        or (name in zones.claims and (not zone.dnssec or name in zone.updates.claimed))
    )

    # Follow the chain of CNAME records until it ends, loops, or leaves the zones that we serve.
    seen: tuple[bytes, ...] = ()
    while len(seen) <= CHAIN_MAX:
        seen += (name,)
        # A DS record belongs to the parent's side of a zone cut (RFC 4035 §3.1.4.1).
        if kind == DS and name == zone.origin:
            zone = _parent_zone(zones, name) or zone
            match = zone.match(name)
        look_up = _look_up_signed_name if dnssec and zone.dnssec else _look_up_name
        try:
            target = look_up(zones, zone, name, match, kind, response)
        except MissingSignature:
            return Response(SERVFAIL, authoritative=False, ede=EDE_NOT_READY)
        if target is None or target in seen:
            break
        next_zone, path = zones.find_with_path(target)
        if next_zone is None:
            break
        zone = next_zone
        name = target
        match = zone.match(name, path)

    if response.proofs and response.steered is None:
        response.authority += response.proofs.values()
        response.proofs.clear()
    return response


def _look_up_name(
    zones: Zones, zone: CompiledZone, name: bytes, match: Match, kind: int, response: Response
) -> bytes | None:
    """Add the records of `name` in `zone` to `response`.

    Returns:
        The target of a CNAME in lower case, or None if the chain ends here.
    """
    # A DNAME or a delegation hides all records below it. Only the DS record at a delegation is
    # answered from this zone.
    cut = zone.cut(name, match) if zone.has_cuts else None
    if cut is not None and cut.type == DNAME:
        return _synthesize_cname(cut, name, kind, response)
    if cut is not None and not (kind == DS and name == cut.owner):
        # This is a referral. AA describes the first name in the answer, so it stays set only if a
        # CNAME has led here.
        response.authoritative = bool(response.answer)
        response.authority.append(cut)
        response.additional += _additional_addresses(zones, cut)
        return None

    how, owner = match
    if how == "none":
        response.rcode = NXDOMAIN
        response.authority.append(zone.negative)
        return None
    node = zone.get(owner) or EMPTY

    # ANY gets a synthesized HINFO record instead of all record sets (RFC 8482 §4.2).
    if kind == ANY:
        response.answer.append(RRset(name, HINFO, RFC8482_TTL_S, (_HINFO,)))
        return None

    if zone.signed is not None and kind in (NSEC, RRSIG):
        _answer_from_chain(zone, zone.signed, name, kind, response)
        return None

    # The addresses of a service depend on the client, so the responder adds them later.
    family = _FAMILIES.get(kind)
    if node.service is not None and family is not None:
        if node.service.has(family):
            response.steered = (zones.steering_of(name, node.service), family, name)
            response.negative = zone.negative
            # A CNAME can't have other records beside it (RFC 1034 §3.6.2).
            response.may_alias = not node.rrsets
        else:
            # No region has an address of this family: NODATA for all clients, regardless of health.
            response.authority.append(zone.negative)
        return None

    rrset = node.rrsets.get(kind) or node.rrsets.get(CNAME)
    if rrset is None and family is not None and ALIAS in node.rrsets:
        _follow_alias(zones, zone, name, node.rrsets[ALIAS], kind, response)
        return None
    if rrset is None:
        response.authority.append(zone.negative)
        return None

    if rrset.owner == name:
        response.answer.append(rrset)
    else:
        # The record set belongs to a wildcard, so it gets the queried name as its owner.
        response.answer.append(RRset(name, rrset.type, rrset.ttl_s, rrset.rdatas))

    if rrset.type == CNAME and kind != CNAME:
        return rrset.rdatas[0].lower()
    if rrset.type in _HOST_OFFSETS:
        response.additional += _additional_addresses(zones, rrset)
    return None


def _look_up_signed_name(
    zones: Zones, zone: CompiledZone, name: bytes, match: Match, kind: int, response: Response
) -> bytes | None:
    """Like `_look_up_name`, with signatures and proofs. Raises MissingSignature."""
    signed = zone.signed
    if signed is None:
        raise MissingSignature(name_text(zone.origin))

    cut = zone.cut(name, match) if zone.has_cuts else None
    if cut is not None and cut.type == DNAME:
        # A validator derives the CNAME from the DNAME, so it has no signature (RFC 6672 §5.3.1).
        return _synthesize_cname(signed.signed(cut), name, kind, response)
    if cut is not None and not (kind == DS and name == cut.owner):
        _look_up_name(zones, zone, name, match, kind, response)
        ds = (zone.get(cut.owner) or EMPTY).rrsets.get(DS)
        if ds is not None:
            response.authority.append(signed.signed(ds))
        else:
            response.proofs[cut.owner] = signed.denial(cut.owner, DS)
        return None

    is_exact = cut is not None or match[0] == "exact"
    source, proofs = (name, ()) if is_exact else signed.match(name)
    for nsec in proofs:
        response.proofs[nsec.owner] = signed.signed_nsec(nsec)
    if source is None:
        response.rcode = NXDOMAIN
        response.authority.append(signed.signed_soa(zone.negative))
        return None

    # Look up the name under which the records are signed, and then give them the queried one.
    first = len(response.answer)
    if source != name:
        match = zone.match(source)
    target = _look_up_source(zones, zone, source, match, kind, response)
    for index, rrset in enumerate(response.answer[first:], first):
        with_rrsigs = rrset if rrset.type == RRSIG else signed.signed(rrset)
        response.answer[index] = with_rrsigs if source == name else with_rrsigs.with_owner(name)
    if response.additional:
        response.additional = [signed.find_signed(rrset) or rrset for rrset in response.additional]

    if response.steered is not None:
        service, family, _ = response.steered
        # Until a claimed name is signed, it is answered with the signatures of its wildcard.
        service = service.with_claims(zones.claims.get(name, ()))
        response.steered = (service, family, name)
        response.signed_owner = SignedOwner(zone, source)
    elif response.authority:
        response.authority = [signed.signed_soa(zone.negative)]
        denial = signed.denial(source, kind)
        response.proofs[denial.owner] = denial
    return target


def _look_up_source(
    zones: Zones, zone: CompiledZone, name: bytes, match: Match, kind: int, response: Response
) -> bytes | None:
    """Like `_look_up_name` for a name that exists, but add only records that have signatures."""
    assert zone.signed is not None
    signed_aliases = zone.signed.dynamic.content.aliases
    if kind == ANY:
        kind = _type_for_any(zone.node(name) or EMPTY)
    elif kind == ALIAS and ALIAS in (zone.node(name) or EMPTY).rrsets:
        response.authority.append(zone.negative)
        return None
    elif signed_aliases and kind in _FAMILIES:
        # The target of an ALIAS may already have newer addresses than the signed ones.
        rrsets = (zone.node(name) or EMPTY).rrsets
        addresses = signed_aliases.get(rrsets[ALIAS].owner) if ALIAS in rrsets else None
        if addresses is not None and kind not in rrsets:
            if kind in addresses:
                response.answer.append(RRset(name, kind, *addresses[kind]))
            else:
                response.authority.append(zone.negative)
            return None
    return _look_up_name(zones, zone, name, match, kind, response)


def _type_for_any(node: Node) -> int:
    """Choose the one record set with which a signed zone answers ANY (RFC 8482 §4.1)."""
    rrsets = [rrset for rrset in node.rrsets.values() if rrset.type != ALIAS]
    if not rrsets:
        return NSEC
    return min(rrsets, key=lambda rrset: sum(map(len, rrset.rdatas))).type


def _answer_from_chain(
    zone: CompiledZone, signed: SignedZone, name: bytes, kind: int, response: Response
) -> None:
    """Answer a query for NSEC or RRSIG. Of all signatures, only one is sent (RFC 8482 §7)."""
    nsec = signed.nsec(name)
    if nsec.owner != name:
        response.authority.append(zone.negative)
    elif kind == NSEC:
        response.answer.append(RRset(name, NSEC, zone.negative.ttl_s, (nsec.rdata,)))
    else:
        response.answer.append(signed.signed_nsec(nsec).rrsig_set())


def _synthesize_cname(dname: RRset, name: bytes, kind: int, response: Response) -> bytes | None:
    """Answer for a name below a DNAME with a synthesized CNAME (RFC 6672 §3.1)."""
    target = name[: -len(dname.owner)] + dname.rdatas[0]
    response.answer.append(dname)
    if len(target) > NAME_BYTES_MAX:
        response.rcode = YXDOMAIN
        return None
    response.answer.append(RRset(name, CNAME, dname.ttl_s, (target,)))
    return None if kind == CNAME else target.lower()


def _follow_alias(
    zones: Zones, zone: CompiledZone, name: bytes, alias: RRset, kind: int, response: Response
) -> None:
    """Answer with the addresses of an ALIAS record's target, as if `name` had them."""
    family = _FAMILIES[kind]
    ttl_s = alias.ttl_s
    for _ in range(CHAIN_MAX):
        target = alias.rdatas[0].lower()
        ttl_s = min(ttl_s, alias.ttl_s)

        target_zone = zones.find(target)

        # For a target outside our zones, use the addresses that control has resolved.
        if target_zone is None or (target_zone.has_cuts and target_zone.cut(target) is not None):
            resolved = zones.external_addresses.get(name_text(target))
            if resolved is None:
                break
            if addresses := resolved.packed(family):
                response.answer.append(RRset(name, kind, min(ttl_s, resolved.ttl_s), addresses))
                return
            response.authority.append(zone.negative)
            return

        # The target is in one of our zones. It may be a service, have addresses, or be an alias.
        node = target_zone.node(target) or EMPTY
        if node.service is not None:
            response.steered = (zones.steering_of(target, node.service), family, name)
            response.negative = zone.negative
            return

        rrset = node.rrsets.get(kind)
        if rrset is not None:
            response.answer.append(RRset(name, kind, min(ttl_s, rrset.ttl_s), rrset.rdatas))
            return

        next_alias = node.rrsets.get(CNAME) or node.rrsets.get(ALIAS)
        if next_alias is None:
            response.authority.append(zone.negative)
            return
        alias = next_alias

    # The chain is too long, or its external target hasn't been resolved.
    response.rcode = SERVFAIL
    response.authoritative = False


def _parent_zone(zones: Zones, name: bytes) -> CompiledZone | None:
    return zones.find(name[1 + name[0] :]) if name[0] else None


def _additional_addresses(zones: Zones, rrset: RRset) -> list[RRset]:
    """Return the addresses in our zones of the hosts that a record set names, except services."""
    offset = _HOST_OFFSETS[rrset.type]
    additional: dict[tuple[bytes, int], RRset] = {}
    for rdata in rrset.rdatas[:ADDITIONAL_MAX]:
        host = rdata[offset : skip_name(rdata, offset)].lower()
        # In an HTTPS record, the target "." stands for the record's owner.
        if host == b"\0":
            host = rrset.owner

        zone = zones.find(host)
        node = zone.node(host) if zone is not None else None
        rrsets = node.rrsets if node is not None and node.service is None else {}
        for kind in (A, AAAA):
            if (addresses := rrsets.get(kind)) is not None:
                additional[host, kind] = RRset(host, kind, addresses.ttl_s, addresses.rdatas)
    return list(additional.values())


def _answer_chaos_query(name: bytes, kind: int, node_id: bytes) -> Response:
    """Answer version.bind and id.server (RFC 4892), and their aliases."""
    texts = {
        b"\7version\4bind\0": _VERSION,
        b"\7version\6server\0": _VERSION,
        b"\2id\6server\0": node_id,
        b"\x08hostname\4bind\0": node_id,
    }
    text = texts.get(name)
    if not text or kind not in (TXT, ANY):
        return Response(REFUSED, authoritative=False)
    return Response(answer=[RRset(name, TXT, 0, (bytes((len(text),)) + text,), CLASS_CH)])


# Encoding


@lru_cache(maxsize=HEADS_CACHED)
def heads(flags: int, answers: int, authorities: int, additionals: int) -> tuple[bytes, ...]:
    """Encode bytes 2 to 12 of the header for each variant of a query (see `variant_of`)."""
    headers = []
    for variant in range(4):
        recursion_desired = RD if variant & 1 else 0
        opt_records = variant >> 1
        fields = (
            flags | QR | recursion_desired,
            1,
            answers,
            authorities,
            additionals + opt_records,
        )
        headers.append(b"".join(number.to_bytes(2, "big") for number in fields))
    return tuple(headers)


def variant_of(flags: int, *, edns: bool) -> int:
    """Return the index into `heads` for a query: bit 0 is RD, and bit 1 is set with EDNS.

    RD is copied to the response (RFC 1035 §4.1.1), and CD is cleared (RFC 4035 §3.1.6).
    """
    return (1 if flags & RD else 0) | (2 if edns else 0)


# The sections of a message that contain records, in their order.
ANSWER_SECTION = 0
AUTHORITY_SECTION = 1
ADDITIONAL_SECTION = 2

# An encoded record set: its section, the number of its records, and their bytes. It is a plain
# tuple because one is created for each query in a flood of random names.
Piece = tuple[int, int, bytes]


def pieces(
    response: Response, question_name: bytes, addresses: tuple[int, Sequence[bytes]] | None = None
) -> list[Piece]:
    """Encode a response's record sets, in the order in which they follow the question.

    Args:
        response: The response.
        question_name: The QNAME in wire form and lower case.
        addresses: For a steered response, the TTL in seconds and the rdatas. None omits them.
    """
    answer = response.answer
    parts = []

    # All owners in a negative answer end with the zone's name, and so does the question's name.
    if response.authority and not answer and response.authority[0].type == SOA:
        origin = response.authority[0].owner
        pointer = pointer_to(origin, question_name)
        for rrset in response.authority:
            segments = split_at_origin(rrset, origin)
            parts.append((AUTHORITY_SECTION, len(segments) - 1, pointer.join(segments)))
        return parts

    if response.steered is not None and addresses is not None:
        ttl_s, rdatas = addresses
        _, family, owner = response.steered
        answer = [*answer, RRset(owner, A if family == 4 else AAAA, ttl_s, tuple(rdatas))]

    composer = Composer(question_name)
    for section, rrsets in enumerate((answer, response.authority, response.additional)):
        for rrset in rrsets:
            records = len(rrset.rdatas) + len(rrset.rrsigs)
            parts.append((section, records, composer.rrset(rrset)))
    return parts


def pointer_to(suffix: bytes, question_name: bytes) -> bytes:
    """Encode a compression pointer to a suffix of the question's name."""
    return (POINTER | HEADER_BYTES + len(question_name) - len(suffix)).to_bytes(2, "big")


def split_at_origin(rrset: RRset, origin: bytes) -> tuple[bytes, ...]:
    """Encode an SOA or NSEC record and any signature, to be joined by a pointer to `origin`."""
    labels = rrset.owner[: -len(origin)]
    (rdata,) = rrset.rdatas
    record = RECORD_FIELDS.pack(rrset.type, CLASS_IN, rrset.ttl_s, len(rdata)) + rdata
    if not rrset.rrsigs:
        return labels, record
    (rrsig,) = rrset.rrsigs
    signature = RECORD_FIELDS.pack(RRSIG, CLASS_IN, rrset.ttl_s, len(rrsig)) + rrsig
    return labels, record + labels, signature


def fit(parts: Sequence[Piece], room: int) -> tuple[list[Piece], bool]:
    """Drop whole record sets until the rest fits into `room` bytes (RFC 2181 §9).

    Sets are dropped from the end, so no compression pointer loses its target.

    Returns:
        The remaining sets, and whether the answer is truncated. An answer without its additional
        records is not truncated; a referral without its glue is.
    """
    size = sum(len(wire) for _, _, wire in parts)
    remaining = list(parts)
    truncated = False
    is_referral = not any(section == ANSWER_SECTION for section, _, _ in parts)

    while size > room and remaining:
        section, _, wire = remaining.pop()
        size -= len(wire)
        truncated = truncated or section < ADDITIONAL_SECTION or is_referral
    return remaining, truncated


def counts(parts: Sequence[Piece]) -> list[int]:
    """Count the records in each section."""
    totals = [0, 0, 0]
    for section, number, _ in parts:
        totals[section] += number
    return totals


def header(flags: int, parts: Sequence[Piece], variant: int) -> bytes:
    """Encode bytes 2 to 12 of the header of an answer with these `parts`."""
    return heads(flags, *counts(parts))[variant]


def header_flags(response: Response) -> int:
    """Return the header's AA flag and the lower bits of the RCODE."""
    return (AA if response.authoritative else 0) | response.rcode & 15
