"""Encodes queries to a resolver, and parses the records in its replies.

This is for names that gslb itself looks up (control/balancing/servers/dns_lookup.py). The authoritative server
is in edge/dns/.
"""

from collections.abc import Iterable
from dataclasses import dataclass, field

from dnslib import EDNS0, QTYPE, RCODE, RR, SRV, DNSLabel, DNSRecord

from gslb.common.resolver.dns_message import MalformedMessage, data_text, parse_message

CHAIN_MAX = 8  # CNAMEs from a name to its records
NS_RECORDS_MAX = 1000
PAYLOAD_BYTES = 1232
# Queries for these types ask for signatures, too.
SIGNED_TYPES = frozenset({"DNSKEY", "SOA"})
_RAW_TYPES = frozenset({"CAA", "DNSKEY", "DS"})  # those of `DnsReply.records`

# Each byte that no label of a host name has becomes a backslash.
_INVALID_BYTES = bytes((*range(33), ord("."), *range(127, 256)))
_MARK_INVALID = bytes.maketrans(_INVALID_BYTES, b"\\" * len(_INVALID_BYTES))


@dataclass(frozen=True, slots=True)
class DnsTarget:
    """The target of an SRV record (RFC 2782): lowest priority first, then shared by weight."""

    host: str
    port: int
    priority: int
    weight: int


@dataclass(frozen=True, slots=True)
class DnsReply:
    """A resolver's reply.

    Attributes:
        glue: The addresses of the targets, if the reply included them.
        aliases: The names that CNAMEs pointed to, in order.
        texts: The joined strings of each TXT record.
        records: The data of the CAA, DS or DNSKEY records.
        signers: The key tags of the signatures of the records. They aren't verified.
        nameservers: The targets of the NS records, in an answer or a referral.
        name: The name in the query.
        resolver: The address and port of its sender.
    """

    addresses: tuple[str, ...] = ()
    targets: tuple[DnsTarget, ...] = ()
    glue: dict[str, tuple[str, ...]] = field(default_factory=dict)
    ttl_s: int = 0
    truncated: bool = False
    aliases: tuple[str, ...] = ()
    texts: tuple[str, ...] = ()
    records: frozenset[bytes] = frozenset()
    signers: frozenset[int] = frozenset()
    nameservers: frozenset[str] = frozenset()
    is_authoritative: bool = field(default=False, compare=False)
    name: str = field(default="", compare=False)
    resolver: tuple[str, int] = field(default=("", 0), compare=False)
    is_over_tcp: bool = field(default=False, compare=False)


class UnusableReply(ValueError):
    """A reply is malformed, answers another query, or reports a failure of the resolver."""


def encode_query(name: str, kind: str, number: int, *, is_recursive: bool = True) -> bytes:
    """Encode a query for ``name`` with the ID ``number``."""
    query = DNSRecord.question(name, kind)
    query.header.id = number
    query.header.rd = is_recursive
    query.add_ar(EDNS0(flags="do" if kind in SIGNED_TYPES else "", udp_len=PAYLOAD_BYTES))
    return bytes(query.pack())


def parse_reply(wire: bytes, name: str, kind: str, number: int) -> DnsReply:
    """Parse the reply to a query from `encode_query`, or raise `UnusableReply`."""
    try:
        message = parse_message(wire)
    except MalformedMessage as error:
        raise UnusableReply(f"it is malformed: {error}") from error

    header = message.header
    name = name.lower().removesuffix(".")
    if (
        header.id != number
        or not header.qr
        or len(message.questions) != 1
        or (_name_text(message.q.qname), QTYPE.get(message.q.qtype)) != (name, kind)
    ):
        raise UnusableReply("the reply is for another query")
    if header.rcode not in {RCODE.NOERROR, RCODE.NXDOMAIN}:
        raise UnusableReply(f"the resolver answers {RCODE.get(header.rcode)}")
    return DnsReply(truncated=True) if header.tc else _build_reply(message, name, kind)


def _build_reply(message: DNSRecord, name: str, kind: str) -> DnsReply:
    """Follow the CNAMEs of a reply to the requested records."""
    answer = _record_sets(message.rr)
    owners = [name]
    ttls = []
    while len(owners) <= CHAIN_MAX and (aliases := answer.get((owners[-1], "CNAME"))):
        ttls.append(aliases[0].ttl)
        owners.append(_name_text(aliases[0].rdata.label))
    matching = answer.get((owners[-1], kind), [])
    ttls += [record.ttl for record in matching]

    data = [record.rdata for record in matching]
    signatures = [record.rdata for record in answer.get((name, "RRSIG"), ())]
    return DnsReply(
        addresses=tuple(map(data_text, matching)) if kind in {"A", "AAAA"} else (),
        targets=_targets(data) if kind == "SRV" else (),
        glue=_glue(message.ar),
        ttl_s=min(ttls) if matching else _negative_ttl(message.auth),
        aliases=tuple(owners[1:]),
        texts=tuple(b"".join(txt.data).decode("latin-1") for txt in data) if kind == "TXT" else (),
        records=frozenset(one.data for one in data) if kind in _RAW_TYPES else frozenset(),
        signers=frozenset(sig.key_tag for sig in signatures if sig.covered == message.q.qtype),
        nameservers=_nameservers(message, name) if kind == "NS" else frozenset(),
        is_authoritative=bool(message.header.aa),
    )


def _record_sets(records: Iterable[RR]) -> dict[tuple[str, str], list[RR]]:
    """Group records by their owner and their type."""
    sets: dict[tuple[str, str], list[RR]] = {}
    for record in records:
        sets.setdefault((_name_text(record.rname), QTYPE.get(record.rtype)), []).append(record)
    return sets


def _targets(data: Iterable[SRV]) -> tuple[DnsTarget, ...]:
    targets = (
        DnsTarget(_name_text(srv.target), srv.port, srv.priority, srv.weight) for srv in data
    )
    return tuple(target for target in targets if _is_host(target.host))


def _nameservers(message: DNSRecord, name: str) -> frozenset[str]:
    records = _record_sets([*message.rr, *message.auth]).get((name, "NS"), [])
    hosts = (_name_text(record.rdata.label) for record in records[:NS_RECORDS_MAX])
    return frozenset(filter(_is_host, hosts))


def _glue(additional: Iterable[RR]) -> dict[str, tuple[str, ...]]:
    """Return the addresses in the additional section, by name."""
    names: dict[str, list[str]] = {}
    for record in additional:
        if record.rtype in {QTYPE.A, QTYPE.AAAA}:
            names.setdefault(_name_text(record.rname), []).append(data_text(record))
    return {name: tuple(addresses) for name, addresses in names.items()}


def _negative_ttl(authority: Iterable[RR]) -> int:
    """Return the lesser of the SOA's TTL and its MINIMUM field (RFC 2308 §5)."""
    soas = (record for record in authority if record.rtype == QTYPE.SOA)
    return next((min(soa.ttl, soa.rdata.times[-1]) for soa in soas), 0)


def _name_text(name: DNSLabel) -> str:
    """Format a name in lower case and without a trailing dot."""
    return b".".join([label.translate(_MARK_INVALID) for label in name.label]).decode().lower()


def _is_host(name: str) -> bool:
    """Whether a name can be looked up. The root means that there is no such service."""
    return bool(name) and "\\" not in name
