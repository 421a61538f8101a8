"""Translates message heads between HTTP/1.1 and HTTP/2.

The HTTP/1.1 heads that it reads are our own, so they are complete and valid. For the requests of
clients, see `request_layout.py`.
"""

import re
from collections.abc import Sequence
from http import HTTPStatus

from gslb.http.request_head import CHUNKED, TOKEN

Fields = Sequence[tuple[bytes, bytes]]

CHUNKED_FIELD = (b"transfer-encoding", b"chunked")
# HTTP/2 doesn't allow these fields (RFC 9113 §8.2.2).
_CONNECTION_SPECIFIC = b"connection keep-alive proxy-connection transfer-encoding upgrade".split()
_STATUS_LINES = {
    b"%d" % status: b"HTTP/1.1 %d %b" % (status, status.phrase.encode()) for status in HTTPStatus
}
_write_line = b": ".join


def _fields_except(*omitted: bytes) -> bytes:
    """Return a pattern for the name and the value of each line that has none of these names."""
    # An alternative that begins with a class is ruled out much faster than one that ignores case.
    names = b"|".join(b"[%b%b](?i:%b)" % (name[:1], name[:1].upper(), name[1:]) for name in omitted)
    return rb"\n(?!(?:%b):)(%b):[ \t]*+([^\r]*[^ \t\r]|)" % (names, TOKEN)


# Return the fields of a response head, or of a last chunk. The codec puts the names in lower case.
read_fields = re.compile(_fields_except(*_CONNECTION_SPECIFIC)).findall
_read_request_fields = re.compile(_fields_except(*_CONNECTION_SPECIFIC, b"host")).findall
_find_host = re.compile(rb"\n(?i:host):[ \t]*+([^ \t\r]*+)").search


def response_fields(head: bytes) -> Fields:
    """Translate the head of a response."""
    return [(b":status", head[9:12]), *read_fields(head)]


def request_fields(head: bytes, scheme: bytes) -> Fields:
    """Translate the head of a request."""
    method, target, _ = head.split(b" ", 2)
    host = _find_host(head)
    assert host is not None
    start = [
        (b":authority", host[1]),
        (b":method", method),
        (b":scheme", scheme),
        (b":path", target),
    ]
    return start + _read_request_fields(head)


def body_length(lowered_head: bytes, default: int) -> int:
    """Return what a head in lower case announces: a number of bytes, CHUNKED, or else `default`."""
    if b"\ntransfer-encoding:" in lowered_head:
        return CHUNKED
    _, found, rest = lowered_head.partition(b"\ncontent-length:")
    return int(rest[: rest.index(b"\r")]) if found else default


def write_head(first_line: bytes, fields: Fields) -> bytes:
    """Join fields, without pseudo-header fields, to a head. Return b"" if one has a line feed.

    nghttp2 has already refused such fields.
    """
    head = b"\r\n".join((first_line, *map(_write_line, fields), b"\r\n"))
    return head if head.count(b"\n") == len(fields) + 2 else b""


def status_line(status: bytes) -> bytes:
    """Return the first line of a response."""
    return _STATUS_LINES.get(status) or b"HTTP/1.1 %b " % status
