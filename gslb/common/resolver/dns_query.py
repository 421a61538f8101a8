"""Encodes queries to a resolver, and parses the records in its replies.

This is for names that gslb itself looks up (control/balancing/servers/discovery.py). The authoritative server
is in edge/dns/.
"""

from __future__ import annotations

import ipaddress
import re
import struct
from collections.abc import Iterable
from dataclasses import dataclass, field, replace
from typing import NamedTuple

import dnslib

CHAIN_MAX = 8  # CNAMEs from a name to its records
RECORDS_MAX = 1000
PAYLOAD_BYTES = 1232
HEADER_BYTES = 12
LABEL_BYTES_MAX = 63
NAME_BYTES_MAX = 255
POINTERS_MAX = 127  # compression pointers in one name; a name can't have more labels

# Response codes.
NOERROR = 0
NXDOMAIN = 3

# Header flags.
QR = 0x8000
AA = 0x0400
TC = 0x0200

# Record types.
A = 1
NS = 2
CNAME = 5
SOA = 6
TXT = 16
AAAA = 28
SRV = 33
DS = 43
RRSIG = 46
DNSKEY = 48
# Queries for these types ask for signatures, too.
SIGNED_TYPES = {"DNSKEY": DNSKEY, "SOA": SOA}
TYPES = {"A": A, "AAAA": AAAA, "DS": DS, "NS": NS, "SRV": SRV, "TXT": TXT, **SIGNED_TYPES}

_RECORD_HEADER = struct.Struct(
    "!HHIH"
)  # fixed part of a record: type, class, TTL, length of the data
_SRV_FIELDS = struct.Struct("!HHH")
_RRSIG_FIELDS = struct.Struct("!H14xH")  # the type that is signed, and the key tag
_INVALID_HOST_BYTE = re.compile(
    rb"[^!-~]|[.\\]"
)  # bytes that no host name has; each becomes a backslash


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
        texts: The first string of each TXT record.
        records: The data of the DS or DNSKEY records.
        signers: The key tags of the signatures of the records. They aren't verified.
        nameservers: The targets of the NS records, in an answer or a referral.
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
    resolver: tuple[str, int] = field(default=("", 0), compare=False)


class UnusableReply(ValueError):
    """A reply is malformed, answers another query, or reports a failure of the resolver."""


def encode_query(name: str, kind: str, number: int) -> bytes:
    """Encode a query for ``name`` with the ID ``number``."""
    query = dnslib.DNSRecord.question(name, kind)
    query.header.id = number
    query.add_ar(dnslib.EDNS0(flags="do" if kind in SIGNED_TYPES else "", udp_len=PAYLOAD_BYTES))
    return bytes(query.pack())


def parse_reply(wire: bytes, name: str, kind: str, number: int) -> DnsReply:
    """Parse the reply to a query from `encode_query`, or raise `UnusableReply`."""
    try:
        reply_id, flags, questions, *counts = struct.unpack_from("!6H", wire)
        reader = _Reader(wire)
        question, offset = reader.name(HEADER_BYTES) if questions == 1 else ("", HEADER_BYTES)
        if (
            reply_id != number
            or not flags & QR
            or question != _canonical(name)
            or wire[offset : offset + 2] != TYPES[kind].to_bytes(2)
        ):
            raise UnusableReply("the reply is for another query")
        rcode = flags & 0xF
        if rcode not in {NOERROR, NXDOMAIN}:
            raise UnusableReply(f"the resolver answers {dnslib.RCODE.get(rcode, rcode)}")
        if flags & TC:
            return DnsReply(truncated=True)
        reply = _build_reply(reader, offset + 4, counts, _canonical(name), TYPES[kind])
        return replace(reply, is_authoritative=bool(flags & AA))
    except (IndexError, struct.error, ipaddress.AddressValueError) as error:
        raise UnusableReply(f"it is malformed: {error}") from error


class _Record(NamedTuple):
    """A record whose data is the ``size`` bytes at offset ``at``."""

    owner: str
    type: int
    ttl_s: int
    at: int
    size: int


class _Reader:
    """Reads a message in time linear in its size, however its pointers are arranged."""

    def __init__(self, wire: bytes) -> None:
        self.wire = wire
        self._names: dict[int, str] = {}  # names that pointers have led to, by offset

    def name(self, offset: int, pointers: int = 0) -> tuple[str, int]:
        """Return the name at ``offset``, in lower case and without a trailing dot, and its end."""
        start = offset
        labels: list[str] = []
        while length := self.wire[offset]:
            if length >= 0xC0:
                target = (length & 0x3F) << 8 | self.wire[offset + 1]
                if target >= start or pointers == POINTERS_MAX:
                    raise UnusableReply("it is malformed: an invalid compression pointer")
                if target not in self._names:
                    self._names[target] = self.name(target, pointers + 1)[0]
                labels += filter(None, [self._names[target]])
                offset += 1
                break
            if length > LABEL_BYTES_MAX:
                raise UnusableReply("it is malformed: a label that is too long")
            label = self.wire[offset + 1 : offset + 1 + length]
            labels.append(_INVALID_HOST_BYTE.sub(rb"\\", label).decode("ascii").lower())
            offset += 1 + length
            if offset - start >= NAME_BYTES_MAX:
                break
        text = ".".join(labels)
        if len(text) > NAME_BYTES_MAX - 2:
            raise UnusableReply("it is malformed: a name that is too long")
        return text, offset + 1

    def section(self, offset: int, count: int) -> tuple[list[_Record], int]:
        """Return ``count`` records starting at ``offset``, and the offset after them."""
        records = []
        for _ in range(count):
            owner, offset = self.name(offset)
            kind, _, ttl_s, size = _RECORD_HEADER.unpack_from(self.wire, offset)
            offset += _RECORD_HEADER.size
            records.append(_Record(owner, kind, ttl_s, offset, size))
            offset += size
        if offset > len(self.wire):
            raise UnusableReply("it is malformed: it ends within a record")
        return records, offset

    def data(self, record: _Record) -> bytes:
        return self.wire[record.at : record.at + record.size]

    def address(self, record: _Record) -> str:
        data = self.data(record)
        return str(ipaddress.IPv4Address(data) if record.type == A else ipaddress.IPv6Address(data))

    def text(self, record: _Record) -> str:
        data = self.data(record)
        return data[1 : 1 + data[0]].decode("latin-1")

    def target(self, record: _Record) -> DnsTarget:
        priority, weight, port = _SRV_FIELDS.unpack_from(self.wire, record.at)
        return DnsTarget(self.name(record.at + _SRV_FIELDS.size)[0], port, priority, weight)


def _build_reply(reader: _Reader, offset: int, counts: list[int], name: str, kind: int) -> DnsReply:
    """Read the sections of a reply, and follow its CNAMEs to the requested records."""
    answer_count, authority_count, additional_count = counts
    answer, offset = reader.section(offset, answer_count)
    authority, offset = reader.section(offset, authority_count)
    additional, _ = reader.section(offset, additional_count)
    owners = [name]
    ttls = []
    for _ in range(CHAIN_MAX):
        alias = next(
            (record for record in answer if record.owner == owners[-1] and record.type == CNAME),
            None,
        )
        if alias is None:
            break
        ttls.append(alias.ttl_s)
        owners.append(reader.name(alias.at)[0])
    matching = [record for record in answer if record.owner == owners[-1] and record.type == kind]
    matching = matching[:RECORDS_MAX]
    ttls += [record.ttl_s for record in matching]
    targets = [reader.target(record) for record in matching] if kind == SRV else []
    return DnsReply(
        addresses=tuple(map(reader.address, matching)) if kind in {A, AAAA} else (),
        # "." means that there is no such service, and a name with odd bytes is no host.
        targets=tuple(target for target in targets if target.host and "\\" not in target.host),
        glue=_glue(reader, additional[:RECORDS_MAX]),
        ttl_s=min(ttls) if matching else _negative_ttl(reader.wire, authority),
        aliases=tuple(owners[1:]),
        texts=tuple(map(reader.text, matching)) if kind == TXT else (),
        records=frozenset(map(reader.data, matching if kind in {DS, DNSKEY} else ())),
        signers=_signers(reader, answer, name, kind),
        nameservers=_nameservers(reader, [*answer, *authority] if kind == NS else (), name),
    )


def _signers(reader: _Reader, answer: Iterable[_Record], name: str, kind: int) -> frozenset[int]:
    signatures = (
        _RRSIG_FIELDS.unpack_from(reader.data(record))
        for record in answer
        if record.owner == name and record.type == RRSIG
    )
    return frozenset(tag for signed_type, tag in signatures if signed_type == kind)


def _nameservers(reader: _Reader, records: Iterable[_Record], name: str) -> frozenset[str]:
    matching = [record for record in records if record.owner == name and record.type == NS]
    hosts = (reader.name(record.at)[0] for record in matching[:RECORDS_MAX])
    return frozenset(host for host in hosts if host and "\\" not in host)


def _glue(reader: _Reader, additional: Iterable[_Record]) -> dict[str, tuple[str, ...]]:
    """Return the addresses in the additional section, by name."""
    names: dict[str, list[str]] = {}
    for record in additional:
        if record.type in {A, AAAA}:
            names.setdefault(record.owner, []).append(reader.address(record))
    return {name: tuple(addresses) for name, addresses in names.items()}


def _negative_ttl(wire: bytes, authority: Iterable[_Record]) -> int:
    """Return the lesser of the SOA's TTL and its MINIMUM field (RFC 2308 §5)."""
    for record in authority:
        if record.type == SOA:
            end = record.at + record.size
            return min(record.ttl_s, int.from_bytes(wire[end - 4 : end]))
    return 0


def _canonical(name: str) -> str:
    return name.lower().removesuffix(".")
