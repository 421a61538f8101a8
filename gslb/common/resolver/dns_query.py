"""Encodes queries to a resolver, and parses the addresses and SRV targets in its replies.

This is for names that gslb itself looks up (control/servers/discovery.py). The authoritative server
is in edge/dns/.
"""

from __future__ import annotations

import ipaddress
import re
import struct
from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import NamedTuple

import dnslib

CHAIN_MAX = 8  # CNAMEs from a name to its records
RECORDS_MAX = 1000
PAYLOAD_BYTES = 1232
HEADER_BYTES = 12
NAME_BYTES_MAX = 255
POINTERS_MAX = 127  # compression pointers in one name; a name can't have more labels

# Response codes.
NOERROR = 0
NXDOMAIN = 3

# Header flags.
QR = 0x8000
TC = 0x0200

# Record types.
A = 1
CNAME = 5
SOA = 6
AAAA = 28
SRV = 33
TYPES = {"A": A, "AAAA": AAAA, "SRV": SRV}

_FIXED = struct.Struct("!HHIH")  # fixed part of a record: type, class, TTL, length of the data
_SERVICE = struct.Struct("!HHH")
_ODD = re.compile(rb"[^!-~]|[.\\]")  # bytes that no host name has; each becomes a backslash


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
    """

    addresses: tuple[str, ...] = ()
    targets: tuple[DnsTarget, ...] = ()
    glue: dict[str, tuple[str, ...]] = field(default_factory=dict)
    ttl_s: int = 0
    truncated: bool = False
    aliases: tuple[str, ...] = ()


class UnusableReply(ValueError):
    """A reply is malformed, answers another query, or reports a failure of the resolver."""


def encode_query(name: str, kind: str, number: int) -> bytes:
    """Encode a query for ``name`` with the ID ``number``."""
    query = dnslib.DNSRecord.question(name, kind)
    query.header.id = number
    query.add_ar(dnslib.EDNS0(udp_len=PAYLOAD_BYTES))
    return bytes(query.pack())


def parse_reply(wire: bytes, name: str, kind: str, number: int) -> DnsReply:
    """Parse the reply to a query from `encode_query`, or raise `UnusableReply`."""
    try:
        ident, flags, questions, *counts = struct.unpack_from("!6H", wire)
        reader = _Reader(wire)
        question, at = reader.name(HEADER_BYTES) if questions == 1 else ("", HEADER_BYTES)
        if (
            ident != number
            or not flags & QR
            or question != _canonical(name)
            or wire[at : at + 2] != TYPES[kind].to_bytes(2)
        ):
            raise UnusableReply("the reply is for another query")
        rcode = flags & 0xF
        if rcode not in {NOERROR, NXDOMAIN}:
            raise UnusableReply(f"the resolver answers {dnslib.RCODE.get(rcode, rcode)}")
        if flags & TC:
            return DnsReply(truncated=True)
        return _records(reader, at + 4, counts, _canonical(name), TYPES[kind])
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

    def name(self, at: int, pointers: int = 0) -> tuple[str, int]:
        """Return the name at ``at``, in lower case and without a trailing dot, and its end."""
        start = at
        labels: list[str] = []
        while length := self.wire[at]:
            if length >= 0xC0:
                target = (length & 0x3F) << 8 | self.wire[at + 1]
                if target >= start or pointers == POINTERS_MAX:
                    raise UnusableReply("it is malformed: an invalid compression pointer")
                if target not in self._names:
                    self._names[target] = self.name(target, pointers + 1)[0]
                labels += filter(None, [self._names[target]])
                at += 1
                break
            labels.append(
                _ODD.sub(rb"\\", self.wire[at + 1 : at + 1 + length]).decode("ascii").lower()
            )
            at += 1 + length
            if at - start >= NAME_BYTES_MAX:
                break
        text = ".".join(labels)
        if len(text) > NAME_BYTES_MAX - 2:
            raise UnusableReply("it is malformed: a name that is too long")
        return text, at + 1

    def section(self, at: int, count: int) -> tuple[list[_Record], int]:
        """Return ``count`` records starting at ``at``, and the offset after them."""
        records = []
        for _ in range(count):
            owner, at = self.name(at)
            kind, _, ttl_s, size = _FIXED.unpack_from(self.wire, at)
            at += _FIXED.size
            records.append(_Record(owner, kind, ttl_s, at, size))
            at += size
        if at > len(self.wire):
            raise UnusableReply("it is malformed: it ends within a record")
        return records, at

    def address(self, record: _Record) -> str:
        data = self.wire[record.at : record.at + record.size]
        return str(ipaddress.IPv4Address(data) if record.type == A else ipaddress.IPv6Address(data))

    def target(self, record: _Record) -> DnsTarget:
        priority, weight, port = _SERVICE.unpack_from(self.wire, record.at)
        return DnsTarget(self.name(record.at + _SERVICE.size)[0], port, priority, weight)


def _records(reader: _Reader, at: int, counts: list[int], name: str, kind: int) -> DnsReply:
    answer, at = reader.section(at, counts[0])
    authority, at = reader.section(at, counts[1])
    additional, _ = reader.section(at, counts[2])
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
    matching = [record for record in answer if record.owner == owners[-1] and record.type == kind][
        :RECORDS_MAX
    ]
    ttls += [record.ttl_s for record in matching]
    targets = [reader.target(record) for record in matching] if kind == SRV else []
    return DnsReply(
        addresses=tuple(reader.address(record) for record in matching) if kind != SRV else (),
        # "." means that there is no such service, and a name with odd bytes is no host.
        targets=tuple(target for target in targets if target.host and "\\" not in target.host),
        glue=_glue(reader, additional[:RECORDS_MAX]),
        ttl_s=min(ttls) if matching else _negative_ttl(reader.wire, authority),
        aliases=tuple(owners[1:]),
    )


def _glue(reader: _Reader, additional: Iterable[_Record]) -> dict[str, tuple[str, ...]]:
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
