"""DNS messages as bytes: encodes names, parses queries, writes compressed records.

Names are kept in wire form and lower case: packets contain them in this form, the zones are keyed
by them, and their suffixes are their ancestors.

Sources: RFC 1035 §4 (messages), RFC 6891 §6 (OPT), RFC 3597 §4 (which names in rdata may be
compressed).
"""

import re
import struct
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from functools import lru_cache
from ipaddress import ip_address
from typing import NamedTuple

from gslb.errors import WireError
from gslb.model.idn import ascii_remedy
from gslb.model.zones import LABEL_BYTES_MAX, NAME_BYTES_MAX

HEADER_BYTES = 12
NAME_CHARACTERS_MAX = 1024  # of a name in presentation format: up to four characters for a byte
NAME_PARTS_MAX = 254  # labels and compression pointers of one name
POINTER_OFFSET_MAX = 0x3FFF
RECORDS_MAX = 32  # records in a query, besides its question
PACKED_ADDRESSES_MAX = 16_384  # the size of the cache of addresses in wire form
WILDCARD = b"\1*"  # the first label of a wildcard

# Response codes. YXDOMAIN to NOTZONE are results of dynamic updates (RFC 2136 §2.2).
NOERROR = 0
FORMERR = 1
SERVFAIL = 2
NXDOMAIN = 3
NOTIMP = 4
REFUSED = 5
YXDOMAIN = 6
YXRRSET = 7
NXRRSET = 8
NOTAUTH = 9
NOTZONE = 10
BADVERS = 16
RCODES = {
    NOERROR: "NOERROR",
    FORMERR: "FORMERR",
    SERVFAIL: "SERVFAIL",
    NXDOMAIN: "NXDOMAIN",
    NOTIMP: "NOTIMP",
    REFUSED: "REFUSED",
    YXDOMAIN: "YXDOMAIN",
    YXRRSET: "YXRRSET",
    NXRRSET: "NXRRSET",
    NOTAUTH: "NOTAUTH",
    NOTZONE: "NOTZONE",
    BADVERS: "BADVERS",
}

# Header flags and opcodes
QR = 0x8000
AA = 0x0400
TC = 0x0200
RD = 0x0100
CD = 0x0010
OPCODE_MASK = 0x7800
UPDATE = 0x2800

CLASS_IN = 1
CLASS_CH = 3

# Record and query types
A = 1
NS = 2
CNAME = 5
SOA = 6
PTR = 12
HINFO = 13
MX = 15
TXT = 16
AAAA = 28
SRV = 33
DNAME = 39
OPT = 41
DS = 43
RRSIG = 46
NSEC = 47
DNSKEY = 48
NSEC3 = 50
NSEC3PARAM = 51
CDS = 59
CDNSKEY = 60
SVCB = 64
HTTPS = 65
TSIG = 250
IXFR = 251
AXFR = 252
ANY = 255
CAA = 257
ALIAS = 65401  # a private type, as in PowerDNS: it is answered as A and AAAA
PLAIN_NAMES = frozenset({NS, CNAME})  # rdata that is one name and may be compressed

# What follows the owner of a record: its type, class and TTL, and the length of its data.
RECORD_FIELDS = struct.Struct("!HHIH")
POINTER = 0xC000  # the bits that mark an offset as a compression pointer
_TO_QUESTION = (POINTER | HEADER_BYTES).to_bytes(2, "big")

# The four counts of a message whose only record is OPT, then that record's owner and type.
_ONLY_OPT = b"\0\0\0\0\0\0\0\1\0\0\x29"
_ESCAPE = re.compile(rb"\\(\d{3}|.)", re.DOTALL)
_LABEL = re.compile(rb"(?:\\.|[^\\.])+", re.DOTALL)


def encode_name(text: str, origin: bytes = b"\0") -> bytes:
    """Convert a name from presentation format (RFC 1035 §5.1) to wire form, preserving its case.

    Args:
        text: The name. Without a trailing dot, it is relative. `@` is the origin itself.
        origin: The origin of a relative name, in wire form.

    Raises:
        ValueError: The name is invalid.
    """
    if text == "@":
        return origin
    if text == ".":
        return b"\0"

    if len(text) > NAME_CHARACTERS_MAX:
        raise ValueError(
            f"the name {text[:LABEL_BYTES_MAX]!r}… is longer than {NAME_BYTES_MAX} bytes"
        )

    try:
        rest = text.encode("ascii")
    except UnicodeEncodeError:
        shown = _for_display(text)
        raise ValueError(f"the name {shown!r} is not ASCII: {ascii_remedy(shown)}") from None

    wire = b""
    absolute = False
    while rest:
        label_match = _LABEL.match(rest)
        if label_match is None:
            raise ValueError(f"the name {text!r} has an empty label")
        label = _ESCAPE.sub(_unescape, label_match[0])
        if len(label) > LABEL_BYTES_MAX:
            raise ValueError(f"the name {text!r} has a label longer than {LABEL_BYTES_MAX} bytes")
        wire += bytes((len(label),)) + label
        rest = rest[label_match.end() :]

        # The name is absolute if its last label is followed by a dot.
        absolute = rest[:1] == b"."
        rest = rest[1:]

    if not wire:
        raise ValueError("an empty name")
    wire += b"\0" if absolute else origin
    if len(wire) > NAME_BYTES_MAX:
        raise ValueError(f"the name {text!r} is longer than {NAME_BYTES_MAX} bytes")
    return wire


def _for_display(text: str) -> str:
    """Decode a name from a file, in which each character is a byte of UTF-8."""
    try:
        return text.encode("latin-1").decode()
    except UnicodeError:
        return text


def _unescape(match: re.Match[bytes]) -> bytes:
    digits = match[1]
    if len(digits) == 1:
        return digits
    if int(digits) > 255:
        raise ValueError(f"\\{digits.decode()} is not a byte")
    return bytes((int(digits),))


def decode_name(name: bytes) -> str:
    """Convert a name from wire form to presentation format, with its trailing dot."""
    labels = []
    offset = 0
    while name[offset]:
        label = name[offset + 1 : offset + 1 + name[offset]]
        labels.append(
            "".join(chr(c) if 33 <= c < 127 and c not in b'.\\"' else f"\\{c:03}" for c in label)
        )
        offset += 1 + name[offset]
    return ".".join(labels) + "."


def name_text(name: bytes) -> str:
    """Convert a name from wire form to presentation format, without its trailing dot."""
    return decode_name(name).removesuffix(".")


def suffixes(name: bytes) -> Iterator[bytes]:
    """Iterate over `name` and its ancestors, the longest first and the root last."""
    offset = 0
    while name[offset]:
        yield name[offset:]
        offset += 1 + name[offset]
    yield b"\0"


def is_within(name: bytes, ancestor: bytes) -> bool:
    """Whether `name` is `ancestor`, or below it."""
    if not name.endswith(ancestor):
        return False
    # The same bytes could also begin in the middle of a label.
    start = len(name) - len(ancestor)
    offset = 0
    while offset < start:
        offset += 1 + name[offset]
    return offset == start


# Reading


def error_response(wire: bytes, rcode: int, opt: bytes = b"") -> bytes:
    """Build a response that has only a header and the OPT record `opt`, if one is given.

    The opcode and RD are copied from the request `wire`.
    """
    # The mask 0x7900 selects the opcode and RD. All counts are zero, except for the OPT record.
    return (
        wire[:2]
        + (QR | (wire[2] << 8 & 0x7900) | rcode).to_bytes(2, "big")
        + bytes(7)
        + bytes((bool(opt),))
        + opt
    )


def options_of_bare_opt(wire: bytes) -> bytes | None:
    """Return the options of a message that has nothing but an OPT record, otherwise None."""
    # The fixed part of an OPT record has 11 bytes. The last two are the length of its options.
    start = HEADER_BYTES + 11
    if wire[4:15] != _ONLY_OPT:
        return None
    options_bytes = int.from_bytes(wire[start - 2 : start], "big")
    if len(wire) != start + options_bytes:
        return None
    return wire[start:]


def is_update(wire: bytes) -> bool:
    """Whether a packet is a request with the opcode UPDATE."""
    # The mask includes the QR bit, so a response to an update doesn't match.
    return len(wire) >= HEADER_BYTES and wire[2] & 0xF8 == UPDATE >> 8


class Query(NamedTuple):
    """The parts of a query that an authoritative server needs.

    Attributes:
        name: The QNAME in wire form and lower case.
        question: The question section as received, to be echoed.
        opt: The OPT record's class, TTL and rdata (RFC 6891 §6.1.2), or None without EDNS.
        opts: The number of OPT records. A misplaced one counts twice, so only 0 and 1 are valid.
        signature: The offset of a final TSIG record, or 0.
    """

    flags: int
    name: bytes
    type: int
    cls: int
    question: bytes
    opt: tuple[int, int, bytes] | None
    opts: int
    signature: int = 0


def parse_query(wire: bytes) -> Query:
    """Parse a whole query.

    The caller must have checked that the packet has a header, and that it is not a response.

    Raises:
        WireError: With the RCODE to answer: NOTIMP for other opcodes, otherwise FORMERR.
    """
    flags = wire[2] << 8 | wire[3]
    if flags & OPCODE_MASK:
        raise WireError("not a query", NOTIMP)
    if wire[4:6] != b"\0\1":
        raise WireError("not exactly one question", FORMERR)

    end = question_end(wire)

    # Add up the counts of the answer, authority and additional sections.
    if wire[6:12] == bytes(6):
        records = 0
    else:
        records = sum(int.from_bytes(wire[offset : offset + 2], "big") for offset in (6, 8, 10))
    if records > RECORDS_MAX:
        raise WireError("too many records for a query", FORMERR)

    # Walk through the records, looking for OPT (type 41) and TSIG (type 250).
    opt = None
    opts = 0
    signature = 0
    offset = end
    for number in range(records):
        start = offset
        is_root = wire[offset : offset + 1] == b"\0"
        offset = skip_name(wire, offset)

        # Ten fixed bytes follow the owner: type, class, TTL, and the length of the data.
        fixed = wire[offset : offset + 10]
        offset += 10 + int.from_bytes(fixed[8:10], "big")
        if len(fixed) < 10 or offset > len(wire):
            raise WireError("truncated record", FORMERR)

        if fixed[:2] == b"\0\x29":
            # An OPT record must have the root as its owner, and be in the additional section. A
            # misplaced one counts twice, so that it is rejected like a duplicate.
            if is_root and number >= records - int.from_bytes(wire[10:12], "big"):
                opts += 1
            else:
                opts += 2
            length = int.from_bytes(fixed[8:10], "big")
            opt = (
                fixed[2] << 8 | fixed[3],
                int.from_bytes(fixed[4:8], "big"),
                wire[offset - length : offset],
            )
        elif fixed[:2] == b"\0\xfa" and number == records - 1 and wire[10:12] != b"\0\0":
            # A TSIG record counts only as the last record of the additional section.
            signature = start

    if offset != len(wire):
        raise WireError("trailing bytes after the last record", FORMERR)

    # The question ends with two bytes each for its type and its class.
    kind = wire[end - 4] << 8 | wire[end - 3]
    cls = wire[end - 2] << 8 | wire[end - 1]
    name = wire[12 : end - 4].lower()
    return Query(flags, name, kind, cls, wire[12:end], opt, opts, signature)


def without_signature(wire: bytes) -> bytes:
    """Return a signed query as it was before it was signed. Raises WireError."""
    records = int.from_bytes(wire[10:12], "big") - 1
    return wire[:10] + records.to_bytes(2, "big") + wire[12 : parse_query(wire).signature]


def question_end(wire: bytes) -> int:
    """Return the offset after the question.

    Its name can't contain a compression pointer, since no name precedes it.

    Raises:
        WireError: FORMERR for a malformed question.
    """
    offset = HEADER_BYTES
    size = len(wire)
    while offset < size and wire[offset]:
        if wire[offset] > LABEL_BYTES_MAX:
            raise WireError("invalid label in the question", FORMERR)
        offset += 1 + wire[offset]

    # The name's final zero, the type and the class take five more bytes.
    end = offset + 5
    if end > size or offset + 1 - HEADER_BYTES > NAME_BYTES_MAX:
        raise WireError("truncated question", FORMERR)
    return end


def skip_name(wire: bytes, offset: int) -> int:
    """Return the offset after the name at `offset`. A compression pointer is not followed.

    Raises:
        WireError: FORMERR for a malformed name.
    """
    size = len(wire)
    while offset < size:
        length = wire[offset]
        if not length:
            return offset + 1
        # A compression pointer has two bytes, and always ends the name.
        if length >= 0xC0:
            return offset + 2
        if length > LABEL_BYTES_MAX:
            break
        offset += 1 + length
    raise WireError("truncated name", FORMERR)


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


# Writing


# It isn't frozen only because that would make it four times as slow to create.
@dataclass(slots=True, unsafe_hash=True)
class RRset:
    """The records of one owner and type. Never change an instance.

    `owner` is in wire form and lower case, and `rdatas` are uncompressed. `rrsigs` has the data of
    the RRSIG records that are sent with the set.
    """

    owner: bytes
    type: int
    ttl_s: int
    rdatas: tuple[bytes, ...]
    cls: int = CLASS_IN
    rrsigs: tuple[bytes, ...] = ()

    def with_owner(self, owner: bytes) -> RRset:
        return RRset(owner, self.type, self.ttl_s, self.rdatas, self.cls, self.rrsigs)

    def rrsig_set(self) -> RRset:
        """Return the signatures as records."""
        return RRset(self.owner, RRSIG, self.ttl_s, self.rrsigs)


@lru_cache(maxsize=PACKED_ADDRESSES_MAX)
def pack_address(address: str) -> bytes:
    """Convert an IP address to the data of its record."""
    return ip_address(address).packed


def address_set(owner: bytes, family: int, ttl_s: int, addresses: Iterable[str]) -> RRset:
    """Build the A or AAAA records for addresses of a family, 4 or 6."""
    return RRset(owner, A if family == 4 else AAAA, ttl_s, tuple(map(pack_address, addresses)))


class Composer:
    """Writes the records that follow a question, with compressed names.

    A pointer into the question takes on the question's letter case, so the same bytes can follow
    the question however it is capitalized.

    Use one instance for each message, and call `rrset` in the order in which the records will be
    sent: `position` tracks the offset of the next byte in the message.
    """

    __slots__ = ("_pointers", "_question_name", "position")

    def __init__(self, question_name: bytes) -> None:
        """`question_name` is in wire form and lower case, at offset 12 of the message."""
        self._question_name = question_name
        # How to write each name that the message contains. Most answers have no name but that of
        # the question, so its suffixes are added only when another one appears.
        self._pointers = {question_name: _TO_QUESTION, b"\0": b"\0"}
        self.position = HEADER_BYTES + len(question_name) + 4

    def _name(self, name: bytes) -> bytes:
        """Encode `name` as labels and a pointer. Later names can point to it."""
        written = self._pointers.get(name)
        if written is None:
            if question := self._question_name:
                self._question_name = b""
                self._compress(question[1 + question[0] :] or b"\0", HEADER_BYTES + 1 + question[0])
            written = self._compress(name, self.position)
        self.position += len(written)
        return written

    def _compress(self, name: bytes, offset: int) -> bytes:
        """Replace the longest known suffix of a name at `offset`, and record the longer ones."""
        pointers = self._pointers
        suffix = lower = name.lower()
        start = 0
        while suffix not in pointers:
            if offset + start <= POINTER_OFFSET_MAX:
                pointers[suffix] = (POINTER | offset + start).to_bytes(2, "big")
            start += 1 + suffix[0]
            suffix = lower[start:]
        return name[:start] + pointers[suffix]

    def rrset(self, rrset: RRset) -> bytes:
        """Encode all records of a set and its signatures, as the next bytes of the message."""
        kind = rrset.type
        parts: list[bytes] = []
        for rdata in rrset.rdatas:
            owner = self._name(rrset.owner)
            # Skip the type, class, TTL and length, because the data may contain a name to compress.
            self.position += 10
            if kind in PLAIN_NAMES:
                data = self._name(rdata)
            else:
                data = rdata
                self.position += len(data)
            parts += (owner, RECORD_FIELDS.pack(kind, rrset.cls, rrset.ttl_s, len(data)), data)
        if rrset.rrsigs:
            parts.append(self.rrset(rrset.rrsig_set()))
        return b"".join(parts)
