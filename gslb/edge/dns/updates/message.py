"""Parses UPDATE messages (RFC 2136 §2) after their signature is verified.

The size of a message after name decompression is limited.
"""

from __future__ import annotations

import struct
from dataclasses import dataclass
from typing import Literal, NamedTuple

from gslb.edge.dns.records import parse_rdata
from gslb.edge.dns.wire import (
    AAAA,
    CAA,
    CLASS_IN,
    CNAME,
    FORMERR,
    HEADER_BYTES,
    LABEL_BYTES_MAX,
    MX,
    NAME_BYTES_MAX,
    NS,
    PTR,
    REFUSED,
    SOA,
    SRV,
    TXT,
    A,
    skip_name,
)
from gslb.errors import WireError

RECORDS_MAX = 1024  # 64 KiB hold about 850 ACME records
UNPACKED_BYTES_MAX = 128 << 10  # names and data without compression
NAME_PARTS_MAX = 254  # labels and compression pointers of one name
NAPTR = 35
SSHFP = 44
TLSA = 52
COUNTS = struct.Struct("!4H")  # the number of records in each section
_RECORD_HEADER = struct.Struct("!HHIH")  # a record's type, class, TTL and data length

# The layout of the data of common types. A part is a number of bytes, a name, one or several
# character-strings, or the remaining bytes. dnspython parses all other types.
_Part = int | Literal["name", "text", "texts", "rest"]
_RDATA_LAYOUTS: dict[int, tuple[_Part, ...]] = {
    A: (4,),
    AAAA: (16,),
    NS: ("name",),
    CNAME: ("name",),
    PTR: ("name",),
    SOA: ("name", "name", 20),
    MX: (2, "name"),
    SRV: (6, "name"),
    NAPTR: (4, "text", "text", "text", "name"),
    TXT: ("texts",),
    CAA: (1, "text", "rest"),
    SSHFP: (2, "rest"),
    TLSA: (3, "rest"),
}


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
        zones, prerequisites, changes, _ = COUNTS.unpack_from(wire, 4)
        if zones != 1:
            raise WireError("not exactly one zone", FORMERR)
        if prerequisites + changes > RECORDS_MAX:
            raise WireError(f"more than {RECORDS_MAX} records in one update", REFUSED)
        zone = read_name(wire, HEADER_BYTES)
        offset = skip_name(wire, HEADER_BYTES)
        if wire[offset : offset + 4] != bytes((0, SOA, 0, CLASS_IN)):
            raise WireError("the zone section must have type SOA and class IN", FORMERR)
        offset += 4
        records = []
        room = UNPACKED_BYTES_MAX
        for _ in range(prerequisites + changes):
            record, offset = _read_record(wire, offset)
            records.append(record)
            room -= len(record.owner) + len(record.rdata)
            if room < 0:
                raise WireError(f"names and data of more than {UNPACKED_BYTES_MAX} bytes", REFUSED)
    except (struct.error, IndexError):
        raise WireError("truncated update", FORMERR) from None
    return UpdateMessage(zone, tuple(records[:prerequisites]), tuple(records[prerequisites:]))


def read_name(wire: bytes, offset: int) -> bytes:
    """Return the name at `offset`, uncompressed and in lower case. Raises WireError."""
    labels = []
    for _ in range(NAME_PARTS_MAX + 1):
        length = wire[offset] if offset < len(wire) else LABEL_BYTES_MAX + 1
        if length >= 0xC0:
            offset = int.from_bytes(wire[offset : offset + 2], "big") & 0x3FFF
            continue
        if length > LABEL_BYTES_MAX:
            break
        labels.append(wire[offset : offset + 1 + length])
        offset += 1 + length
        if not length:
            name = b"".join(labels).lower()
            if len(name) > NAME_BYTES_MAX:
                break
            return name
    raise WireError("an invalid name", FORMERR)


def has_valid_data(record: UpdateRecord) -> bool:
    """Whether a record has data that `parse_update` could have returned for its type."""
    rdata = record.rdata
    try:
        return bool(rdata) and _read_rdata(rdata, 0, len(rdata), record.type) == rdata
    except (WireError, IndexError):
        return False


def _read_record(wire: bytes, offset: int) -> tuple[UpdateRecord, int]:
    """Return the record at `offset`, and the offset after it."""
    owner = read_name(wire, offset)
    offset = skip_name(wire, offset)
    kind, cls, ttl_s, length = _RECORD_HEADER.unpack_from(wire, offset)
    offset += _RECORD_HEADER.size
    end = offset + length
    rdata = _read_rdata(wire, offset, end, kind) if length else b""
    return UpdateRecord(owner, kind, cls, ttl_s, rdata), end


def _read_rdata(wire: bytes, offset: int, end: int, kind: int) -> bytes:
    """Return the data of a record, with its names uncompressed and in lower case."""
    if kind not in _RDATA_LAYOUTS:
        try:
            return parse_rdata(kind, wire, offset, end - offset)
        except ValueError as error:
            raise WireError(str(error), FORMERR) from None
    parts = []
    for part in _RDATA_LAYOUTS[kind]:
        start = offset
        if part == "name":
            parts.append(read_name(wire, offset))
            offset = skip_name(wire, offset)
            continue
        if part == "rest":
            offset = max(offset, end)
        elif part == "text":
            offset += 1 + wire[offset]
        elif part == "texts":
            while offset < end:
                offset += 1 + wire[offset]
        else:
            offset += part
        parts.append(wire[start:offset])
    if offset != end or end > len(wire):
        raise WireError("malformed record data", FORMERR)
    return b"".join(parts)
