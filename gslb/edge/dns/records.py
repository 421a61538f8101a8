"""Parses resource records from text into wire form.

The common types are parsed here, because dnspython, which knows all types, needs 100 µs for a
record. In all texts, one character is one byte. Every error is a ValueError with a message of one
line. `master_file.py` reads whole files.
"""

import ipaddress
import re
import struct
from collections.abc import Iterator, Sequence
from functools import lru_cache
from typing import NamedTuple

import dns.exception
import dns.rdatatype
lazy import dns.name  # most configurations don't need these slow imports
lazy import dns.rdata

from gslb.edge.dns.wire import (
    AAAA,
    ALIAS,
    CAA,
    CNAME,
    DNAME,
    MX,
    NS,
    PTR,
    SRV,
    TXT,
    A,
    decode_name,
    encode_name,
    skip_name,
)
from gslb.errors import UnknownName
from gslb.model import Record

TTL_MAX_S = 2**31 - 1  # RFC 2181 §8
# The types that error messages list. All others are supported, too.
TYPES = (
    "A", "AAAA", "ALIAS", "CAA", "CNAME", "DNAME", "DNSKEY", "DS", "HTTPS", "LOC", "MX", "NAPTR",
    "NS", "PTR", "SRV", "SSHFP", "SVCB", "TLSA", "TXT", "URI",
)  # fmt: skip
# By type, the positions of the fields that are domain names. The SOA has rules of its own.
NAME_FIELDS = {
    **dict.fromkeys(("ALIAS", "CNAME", "DNAME", "NS", "PTR"), (0,)),
    **dict.fromkeys(("AFSDB", "HTTPS", "KX", "MX", "RT", "SVCB"), (1,)),
    "NAPTR": (5,),
    "RP": (0, 1),
    "SRV": (3,),
}
# This token introduces data in hexadecimal digits (RFC 3597 §5).
GENERIC = r"\#"
# The types whose data is a list of strings, which readers join without spaces (RFC 7208 §3.3).
TEXT_TYPES = frozenset({"SPF", "TXT"})
STRING_BYTES_MAX = 255  # RFC 1035 §3.3
RDATA_BYTES_MAX = 65_535
# The types whose data is one domain name.
_SINGLE_NAME_TYPES = frozenset({NS, CNAME, PTR, DNAME, ALIAS})
# How many fields the data of a type has in a master file, if that number is fixed.
_FIELD_COUNTS = {A: 1, AAAA: 1, MX: 2, SRV: 4, CAA: 3, **dict.fromkeys(_SINGLE_NAME_TYPES, 1)}
_TYPES_CACHED = 1024

# White space includes the no-break space (in UTF-8), which word processors leave behind.
_BLANK = r"(?:[ \t\r\f\v]|\xc2\xa0)"
# Matches the next token of a master file. The group `text` is a word or a quoted string, `mark` is
# a parenthesis, a semicolon or a line break, and `bad` is any other character.
TOKEN = re.compile(
    rf'{_BLANK}*(?:(?P<text>"(?:\\.|[^"\\\n])*"|(?:\\.|(?!\xc2\xa0)[^\s"();\\])+'
    # A word may end in a quoted value, such as alpn="h2,h3" in the output of dig.
    r'(?:(?<==)"(?:\\.|[^"\\\n])*")?)|(?P<mark>[();\n])|(?P<bad>(?!\xc2\xa0)[^\s]))',
    re.ASCII,
)
_ESCAPED = re.compile(r"\\(\d{3}|.)", re.ASCII)
# One line, in which each quote is escaped and each escape is complete.
_has_no_quotes = re.compile(r'(?:\\.|[^"\\\n])++').fullmatch
_OCTET = r"(?:25[0-5]|2[0-4]\d|1\d\d|[1-9]?\d)"
_IPV4 = re.compile(rf"{_OCTET}(?:\.{_OCTET}){{3}}", re.ASCII).fullmatch
_NON_ASCII = re.compile("[\x80-\xff]")


class RR(NamedTuple):
    """One record: `owner` in wire form and lower case, `rdata` uncompressed."""

    owner: bytes
    type: int
    ttl_s: int
    rdata: bytes


# Types


@lru_cache(maxsize=_TYPES_CACHED)
def type_number(text: str) -> int:
    """Return the number of a record type such as `mx` or `TYPE65400`.

    Raises:
        ValueError: The type is unknown, or is a meta type that no record can have.
    """
    word = text.upper()
    if word == "ALIAS":
        return ALIAS
    try:
        number = int(dns.rdatatype.from_text(word))
    except dns.exception.DNSException, ValueError:
        raise ValueError(
            f"{UnknownName('record type', text, TYPES)}, and all others by number, as TYPE65400"
        ) from None

    if not number or dns.rdatatype.is_metatype(dns.rdatatype.RdataType(number)):
        raise ValueError(f"{word} is a query type, not a record type")
    return number


def type_name(number: int) -> str:
    """Return the name of a record type, or a text like `TYPE65400` if it has none."""
    if number == ALIAS:
        return "ALIAS"
    return dns.rdatatype.to_text(dns.rdatatype.RdataType.make(number))


# Records


def parse_record(record: Record, origin: str) -> RR:
    """Convert a record of the zone `origin` to wire form.

    The record's owner must be absolute. Its data is read as in a master file, except for a text
    without quotes. That is one value with its spaces and semicolons, as providers print it.

    Raises:
        ValueError: The record is invalid.
    """
    owner = encode_name(record.owner.rstrip(".") + ".").lower()
    if not 0 <= record.ttl_s <= TTL_MAX_S:
        raise ValueError(f"the TTL {record.ttl_s} is not between 0 and {TTL_MAX_S}")

    kind = type_number(record.type)
    data = record.data.strip()
    if type_name(kind) in TEXT_TYPES and _is_one_value(data):
        rdata = _split_into_strings(_unquoted(_as_bytes(data.replace("\xa0", " "))))
    else:
        fields = [_token_text(match) for match in tokens(_as_bytes(data))]
        rdata = encode_rdata(kind, fields, encode_name(origin.rstrip(".") + "."))
    if len(rdata) > RDATA_BYTES_MAX:
        raise ValueError(f"the data has {len(rdata):,} bytes, and the limit is {RDATA_BYTES_MAX:,}")
    return RR(owner, kind, record.ttl_s, rdata)


def is_partly_quoted(data: str) -> bool:
    """Return whether the data of a text record has quotes, but also words outside of them."""
    if _has_no_quotes(data.strip()):
        return False
    words = [match["text"] for match in tokens(_as_bytes(data.strip()))]
    return len(words) > 1 and all(words) and not all(word[0] == '"' for word in words)


def _is_one_value(data: str) -> bool:
    return _has_no_quotes(data) is not None and data.split(maxsplit=1)[0] != GENERIC


def _as_bytes(text: str) -> str:
    """Spell out UTF-8 sequences, so that each character is one byte."""
    return text.encode().decode("latin-1")


def _split_into_strings(value: bytes) -> bytes:
    """Encode a text of any length. A cut may fall within a character, since readers join bytes."""
    starts = range(0, len(value), STRING_BYTES_MAX)
    strings = (value[start : start + STRING_BYTES_MAX] for start in starts)
    return b"".join(bytes((len(string),)) + string for string in strings)


def tokens(text: str) -> Iterator[re.Match[str]]:
    """Iterate over the tokens of a record's data."""
    offset = 0
    while match := TOKEN.match(text, offset):
        yield match
        offset = match.end()


def target_names(kind: str, data: str) -> Iterator[str]:
    """Yield the domain names in a record's data as they are written, but in lower case."""
    if positions := NAME_FIELDS.get(kind):
        for position, token in enumerate(tokens(data.strip())):
            if position in positions and token["text"]:
                yield token["text"].strip('"').lower()


def _token_text(match: re.Match[str]) -> str:
    if match["mark"] == "\n":
        raise ValueError("the data has a line break")
    if match["bad"] == "\\":
        raise ValueError("a backslash ends the line: write \\\\ for the character itself")
    if match["text"] is None:
        raise ValueError(f"{(match['mark'] or match['bad'])!r} must be in double quotes")
    return match["text"]


def encode_rdata(kind: int, data: Sequence[str], origin: bytes) -> bytes:
    """Encode the data of one record.

    Args:
        kind: The record type.
        data: The tokens of the data. Quoted ones still have their quotes.
        origin: The origin of relative names, in wire form.

    Raises:
        ValueError: The data is invalid for this type.
    """
    field_count = _FIELD_COUNTS.get(kind, 0)
    # The generic form is valid for every type, and has its own number of fields.
    if data and data[0] == GENERIC:
        return _encode_with_dnspython(kind, data, origin)
    if not data or (field_count and len(data) != field_count):
        noun = "field" if field_count == 1 else "fields"
        raise ValueError(
            f"{type_name(kind)} needs {field_count or 'one or more'} {noun}, not {len(data)}"
        )

    if kind == A:
        if _IPV4(data[0]) is None:
            raise ValueError(f"{data[0]!r} is not an IPv4 address")
        return bytes(map(int, data[0].split(".")))
    if kind == AAAA:
        return ipaddress.IPv6Address(data[0]).packed
    if kind in _SINGLE_NAME_TYPES:
        return _encode_name_token(data[0], origin)
    if kind == MX:
        return _encode_uint16(data[0]) + _encode_name_token(data[1], origin)
    if kind == TXT:
        return b"".join(map(_character_string, data))
    if kind == SRV:
        return b"".join(map(_encode_uint16, data[:3])) + _encode_name_token(data[3], origin)
    if kind == CAA:
        return _encode_caa(*data)
    return _encode_with_dnspython(kind, data, origin)


def _encode_name_token(token: str, origin: bytes) -> bytes:
    return encode_name(token[1:-1] if token[0] == '"' else token, origin)


def _encode_uint16(token: str) -> bytes:
    # Only six characters are converted, so that a huge number costs no time.
    if not (token.isascii() and token.isdigit() and int(token[:6]) < 1 << 16 and len(token) < 6):
        raise ValueError(f"{token!r} is not a number from 0 to 65535")
    return int(token).to_bytes(2, "big")


def _unquoted(token: str) -> bytes:
    """Return a token's bytes without quotes and escapes."""
    inner = token[1:-1] if token.startswith('"') else token
    parts = []
    offset = 0
    for match in _ESCAPED.finditer(inner):
        parts.append(inner[offset : match.start()].encode("latin-1"))
        offset = match.end()
        escaped = match[1]
        # An escape is either three decimal digits, or a single character that stands for itself.
        if len(escaped) == 3:
            if int(escaped) > 255:
                raise ValueError(f"\\{escaped} is not a byte")
            parts.append(bytes((int(escaped),)))
        else:
            parts.append(escaped.encode("latin-1"))
    return b"".join([*parts, inner[offset:].encode("latin-1")])


def _character_string(token: str) -> bytes:
    text = _unquoted(token)
    if len(text) > STRING_BYTES_MAX:
        raise ValueError(
            f"a string of {len(text)} bytes is over 255: write it as several quoted strings"
        )
    return bytes((len(text),)) + text


def _encode_caa(flags: str, tag: str, value: str) -> bytes:
    """Encode the data of a CAA record (RFC 8659 §4.1)."""
    are_flags_valid = flags.isdigit() and flags.isascii() and len(flags) < 4 and int(flags) < 256
    is_tag_valid = tag.isascii() and tag.isalnum() and len(tag) < 256
    if not (are_flags_valid and is_tag_valid):
        raise ValueError(f'{flags} {tag} is not valid CAA data: write 0 issue "ca.example"')
    return bytes((int(flags), len(tag))) + tag.encode() + _unquoted(value)


def _encode_with_dnspython(kind: int, data: Sequence[str], origin: bytes) -> bytes:
    """Encode the data of any other type, or data in the generic form."""
    # Escape bytes outside ASCII, so that dnspython doesn't encode them as UTF-8 a second time.
    text = _NON_ASCII.sub(lambda match: f"\\{ord(match[0]):03}", " ".join(data))
    base, _ = dns.name.from_wire(origin, 0)
    try:
        rdtype = dns.rdatatype.RdataType.make(kind)
        wire = dns.rdata.from_text("IN", rdtype, text, base, relativize=False).to_wire()
    except (dns.exception.DNSException, ValueError, IndexError, KeyError, struct.error) as error:
        reason = str(error) or type(error).__name__
        raise ValueError(
            f"{' '.join(data)!r} is not valid {type_name(kind)} data: {reason}"
        ) from None
    assert wire is not None  # `to_wire` returns None only when it writes to a file
    return wire


def parse_rdata(kind: int, wire: bytes, offset: int, length: int) -> bytes:
    """Read a record's data from a message, with its names uncompressed and in lower case.

    Args:
        kind: The record type.
        wire: The whole message.
        offset: The offset of the data.
        length: The length of the data in bytes.

    Raises:
        ValueError: The data is invalid for this type.
    """
    try:
        rdata = dns.rdata.from_wire("IN", dns.rdatatype.RdataType.make(kind), wire, offset, length)
        return rdata.to_digestable()
    except (dns.exception.DNSException, ValueError, IndexError, struct.error) as error:
        raise ValueError(f"this is not valid {type_name(kind)} data: {error}") from None


# The SOA


class Soa(NamedTuple):
    """The fields of an SOA record. Names are absolute, in presentation format."""

    primary: str
    contact: str
    serial: int
    refresh_s: int
    retry_s: int
    expire_s: int
    minimum_s: int


def read_soa(rdata: bytes) -> Soa:
    """Parse the data of an SOA record."""
    primary_end = skip_name(rdata, 0)
    contact_end = skip_name(rdata, primary_end)
    return Soa(
        decode_name(rdata[:primary_end]),
        decode_name(rdata[primary_end:contact_end]),
        *struct.unpack("!5I", rdata[contact_end:]),
    )
