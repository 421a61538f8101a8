"""Translates message heads between HTTP/1.1 and HTTP/2.

The HTTP/1.1 heads that it reads are our own, so they are complete and valid. For the requests of
clients, see `request_layout.py`.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from http import HTTPStatus
from typing import NamedTuple

from gslb.http.request_head import CHUNKED
from gslb.http.response_head import UNTIL_CLOSE

Fields = Sequence[tuple[bytes, bytes]]

CHUNKED_LINE = b"transfer-encoding: chunked\r\n"
_LINE = re.compile(rb"\n([^:\r\n]++):[ \t]*+([^\r\n]*+)\r").findall
_PLAIN_FIELDS = re.compile(
    rb"\n(?![Cc]onnection:|Upgrade:)([^:\n]++):[ \t]*+([^\r]*[^ \t\r]|)"
).findall
# HTTP/2 doesn't allow these fields (RFC 9113 §8.2.2).
_CONNECTION_SPECIFIC = frozenset(
    {b"connection", b"keep-alive", b"proxy-connection", b"transfer-encoding", b"upgrade"}
)
_PHRASES = {b"%d" % status: status.phrase.encode() for status in HTTPStatus}


class Head(NamedTuple):
    """A head for HTTP/2.

    Attributes:
        status: The status of a response; 0 for a request.
        fields: The fields, with pseudo-header fields first.
        length: The length of the body according to the fields, CHUNKED or UNTIL_CLOSE.
        end: Where the body begins in the HTTP/1.1 message.
        upgrades: Whether the message had an Upgrade field.
    """

    status: int
    fields: Fields
    length: int
    end: int
    upgrades: bool = False


def read_response(data: bytes) -> Head:
    """Translate the response head at the start of `data`."""
    return _read(data, int(data[9:12]), [(b":status", data[9:12])], UNTIL_CLOSE)


def plain_response_fields(head: bytes) -> Fields:
    """Return the fields of a plain head with a length. The codec converts the names to lower case."""
    return [(b":status", head[9:12]), *_PLAIN_FIELDS(head)]


def read_request(data: bytes, scheme: bytes) -> Head:
    """Translate the request head at the start of `data`."""
    method, target, _ = data[: data.index(b"\r")].split(b" ")
    return _read(data, 0, [(b":method", method), (b":scheme", scheme), (b":path", target)], 0)


def _read(data: bytes, status: int, fields: list[tuple[bytes, bytes]], length: int) -> Head:
    end = data.index(b"\r\n\r\n") + 4
    upgrades = False
    for name, value in read_fields(data, end):
        if name == b"host" and not status:
            fields.insert(0, (b":authority", value))
        elif name not in _CONNECTION_SPECIFIC:
            fields.append((name, value))
            if name == b"content-length":
                length = int(value)
        elif name == b"transfer-encoding":
            length = CHUNKED
        elif name == b"upgrade":
            upgrades = True
    return Head(status, fields, length, end, upgrades)


def read_fields(data: bytes, end: int) -> Fields:
    """Return the fields of the lines up to `end`, without the first line."""
    return [(name.lower(), value.rstrip(b" \t")) for name, value in _LINE(data, 0, end)]


def write_head(first_line: bytes, lines: Sequence[bytes]) -> bytes:
    """Join lines to a head. Return b"" if a field contains a line break.

    nghttp2 has already refused such fields.
    """
    head = b"%b\r\n%b\r\n" % (first_line, b"".join(lines))
    return head if head.count(b"\n") == len(lines) + 2 else b""


def write_lines(fields: Fields) -> list[bytes]:
    """Return the field lines, without the pseudo-header fields."""
    return [b"%b: %b\r\n" % (name, value) for name, value in fields if name[:1] != b":"]


def status_line(status: bytes) -> bytes:
    """Return the first line of a response."""
    return b"HTTP/1.1 %b %b" % (status, _PHRASES.get(status, b""))
