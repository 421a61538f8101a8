"""Parses UPDATE messages (RFC 2136 §2) after their signature is verified.

The size of a message after name decompression is limited.
"""

from dataclasses import dataclass
from typing import NamedTuple

from dnslib import QTYPE, DNSBuffer, DNSHeader, DNSLabel, DNSQuestion

from gslb.common.resolver.dns_message import MessageBuffer, reading
from gslb.edge.dns.records import parse_rdata
from gslb.edge.dns.wire import CLASS_IN, FORMERR, REFUSED, SOA
from gslb.errors import WireError

RECORDS_MAX = 1024  # 64 KiB hold about 850 ACME records
UNPACKED_BYTES_MAX = 128 << 10  # names and data without compression
# dnslib lacks the other types, or doesn't return all their data unchanged. dnspython parses those.
_DNSLIB_TYPES = frozenset(
    {"A", "AAAA", "CNAME", "MX", "NAPTR", "NS", "PTR", "SOA", "SRV", "SSHFP", "TLSA", "TXT"}
)


class UpdateRecord(NamedTuple):
    """A prerequisite or a change. `owner` is a lower-case wire name; `rdata` is uncompressed."""

    owner: bytes
    type: int
    cls: int
    ttl_s: int
    rdata: bytes


@dataclass(frozen=True, slots=True)
class UpdateMessage:
    """A parsed update. `zone` is a lower-case wire name."""

    zone: bytes
    prerequisites: tuple[UpdateRecord, ...]
    changes: tuple[UpdateRecord, ...]


def parse_update(wire: bytes) -> UpdateMessage:
    """Parse a message that `tsig.py` has verified.

    Raises:
        WireError: FORMERR if the message is malformed, REFUSED if it exceeds a limit.
    """
    try:
        with reading(wire) as buffer:
            return _read_update(buffer)
    except ValueError as error:
        raise WireError(str(error), FORMERR) from None


def has_valid_data(record: UpdateRecord) -> bool:
    """Whether a record has data that `parse_update` could have returned for its type."""
    rdata = record.rdata
    try:
        with reading(rdata) as buffer:
            return bool(rdata) and _read_rdata(buffer, record.type, len(rdata)) == rdata
    except ValueError:
        return False


def _read_update(buffer: MessageBuffer) -> UpdateMessage:
    # The zone, the prerequisites and the changes take the places of a reply's first three sections.
    header = DNSHeader.parse(buffer)
    if header.q != 1:
        raise WireError("not exactly one zone", FORMERR)
    if header.a + header.auth > RECORDS_MAX:
        raise WireError(f"more than {RECORDS_MAX} records in one update", REFUSED)
    zone = DNSQuestion.parse(buffer)
    if (zone.qtype, zone.qclass) != (SOA, CLASS_IN):
        raise WireError("the zone section must have type SOA and class IN", FORMERR)

    records = []
    room = UNPACKED_BYTES_MAX
    for _ in range(header.a + header.auth):
        owner = _canonical(buffer.decode_name())
        kind, cls, ttl_s, size = buffer.unpack("!HHIH")
        rdata = _read_rdata(buffer, kind, size) if size else b""
        records.append(UpdateRecord(owner, kind, cls, ttl_s, rdata))
        room -= len(owner) + len(rdata)
        if room < 0:
            raise WireError(f"names and data of more than {UNPACKED_BYTES_MAX} bytes", REFUSED)
    return UpdateMessage(
        _canonical(zone.qname), tuple(records[: header.a]), tuple(records[header.a :])
    )


def _read_rdata(buffer: MessageBuffer, kind: int, size: int) -> bytes:
    """Return the data of a record, with its names uncompressed and in lower case."""
    if QTYPE.get(kind) not in _DNSLIB_TYPES:
        rdata = parse_rdata(kind, buffer.wire, buffer.offset, size)
        buffer.offset += size
        return rdata
    output = _CanonicalBuffer()
    buffer.read_data(QTYPE.get(kind), size).pack(output)
    return bytes(output.data)


class _CanonicalBuffer(DNSBuffer):  # type: ignore[misc]  # dnslib has no types
    """Makes dnslib write names uncompressed and in lower case (RFC 4034 §6.2)."""

    def encode_name(self, name: DNSLabel) -> None:
        self.append(_canonical(name))

    encode_name_nocompress = encode_name


def _canonical(name: DNSLabel) -> bytes:
    return b"".join(bytes((len(label),)) + label for label in name.label).lower() + b"\0"
