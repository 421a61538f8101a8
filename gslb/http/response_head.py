"""Parses response heads.

The proxy tries `PLAIN_RESPONSE` first, and calls `parse_response` for all other responses.

Many servers violate HTTP, and other load balancers still deliver their responses. So an invalid
head with only one possible meaning is corrected, and the connection to the server is closed after
the response, whose end is uncertain. Any other invalid head becomes a 502.
"""

from __future__ import annotations

import math
import re
from collections.abc import Sequence
from dataclasses import dataclass

from gslb.errors import HttpError
from gslb.http.request_head import (
    CHUNKED,
    FIELD,
    FIELDS_MAX,
    KEEP_ALIVE,
    TOKEN,
    Field,
    connection_options,
    names,
    ordinary_field,
    parse_length,
    special_fields,
)

UNTIL_CLOSE = -2  # the length of a body that ends with the connection
RESPONSE_HEAD_BYTES_MAX = 65_536  # by default nginx takes 4 KiB, HAProxy 16 KiB and Envoy 60 KiB
RESPONSE_FIELDS_MAX = 1_024
SHOWN_BYTES_MAX = 64  # bytes of invalid data that an error shows
_REASON = rb"[\t\x20-\x7e\x80-\xff]*+"
RESPONSE_SPECIAL = names(
    b"connection",
    b"content-length",
    b"transfer-encoding",
    b"trailer",
    b"te",
    b"keep-alive",
    b"upgrade",
    b"date",
    b"proxy-connection",
    b"proxy-authenticate",
    b"proxy-authorization",
)
_ORDINARY, _ORDINARY_CAREFUL = ordinary_field(RESPONSE_SPECIAL, b"cdkptu")

# Looks ahead from the status code of a head. The most common one skips the search.
_NO_ABSOLUTE_LOCATION = rb"(?!(?!200)(?:[^\r]++\r\n)+?(?i:location:[ \t]*+http))"

# Matches most responses in one pass: final ones with a length and a Date, and no field to remove or
# add. The groups are the status, Content-Length, a colon for the Date, and "chunked"; either the
# second or the last one matches. It doesn't check the size of the head: the caller passes
# RESPONSE_HEAD_BYTES_MAX as the end. It doesn't match a 401 (see `is_connection_challenge`), a 421
# (the request may go to another region), or a 5xx (so that only these cost the time to count them).
# Nor does it match a status above 200 with an absolute Location, which may have to be corrected.
PLAIN_RESPONSE = re.compile(
    rb"HTTP/1\.1 "
    + _NO_ABSOLUTE_LOCATION
    + rb"((?!204|304|401|421)[2-4][0-9]{2}) "
    + _REASON
    + rb"\r\n"
    rb"(?:"
    + b"|".join(
        (
            _ORDINARY,
            rb"[Cc]ontent-[Ll]ength:(?(2)(?!))(?(4)(?!)) ?([0-9]{1,15})\r\n",
            rb"[Dd]ate(:)[\t\x20-\x7e]*+\r\n",
            KEEP_ALIVE,
            rb"[Tt]ransfer-[Ee]ncoding:(?(2)(?!))(?(4)(?!)) ?(chunked)\r\n",
            _ORDINARY_CAREFUL,
        )
    )
    + b"){0,"
    + str(FIELDS_MAX).encode()
    + rb"}\r\n(?(3)(?(2)|(?(4)|(?!)))|(?!))"
).match
_ANY_RESPONSE = re.compile(
    rb"HTTP/1\.([01]) ([1-9][0-9]{2})(?: ("
    + _REASON
    + rb"))?\r\n"
    + FIELD
    + rb"{0,%d}\r\n" % RESPONSE_FIELDS_MAX
).fullmatch
_RESPONSE_SPECIAL_LINE = re.compile(rb"\n(" + RESPONSE_SPECIAL + rb"):[ \t]*+([^\r]*+)")
_KEEP_ALIVE_TIMEOUT = re.compile(rb"(?i)\btimeout=([0-9]{1,9})").search
# Whether a head asks for NTLM or Kerberos (Negotiate, Nego2), which authenticate the connection and
# not the request.
is_connection_challenge = re.compile(rb"\n(?i:www-authenticate:[^\r\n]*\b(?:nego|ntlm))").search

# For heads that violate the specification.
_HEAD_END = re.compile(rb"\n\r?\n").search
_UNSAFE = re.compile(rb"\x00|\r(?!\n)").search
# A translation table that turns all control bytes except HT and LF into spaces.
_CONTROL_TO_SPACE = bytes(
    32 if (byte < 32 and byte not in b"\t\n") or byte == 127 else byte for byte in range(256)
)
_STATUS_LINE = re.compile(rb"HTTP/([1-9]\.[0-9])[ \t]++([1-9][0-9]{2})(?:[ \t]++(.*))?").fullmatch
_FOLD = re.compile(rb"\n[ \t]++")
_NAME = re.compile(TOKEN + rb":").match
_FRAMING = frozenset({b"content-length", b"transfer-encoding"})


@dataclass(frozen=True, slots=True)
class ResponseHead:
    """A valid response head.

    Attributes:
        data: The parsed bytes, which start with the corrected head. All offsets refer to them.
        status: The status code.
        minor: The minor version of HTTP/1.
        reason: The reason phrase.
        length: The length according to the fields: bytes, CHUNKED, or UNTIL_CLOSE if there is none.
            See also `body_length`.
        close: Whether the server's connection ends with this response.
        keep_alive_s: The timeout in the Keep-Alive field; infinite without one.
        dated: Whether there is a Date field.
        options: The options of the Connection field.
        upgrade: The Upgrade field in lower case; b"" unless Connection names it.
        specials: The special fields, in order.
        line_end: The end of the status line, before its CRLF.
        end: The offset of the body.
    """

    data: bytes
    status: int
    minor: int
    reason: bytes
    length: int
    close: bool
    keep_alive_s: float
    dated: bool
    options: frozenset[bytes]
    upgrade: bytes
    specials: tuple[Field, ...]
    line_end: int
    end: int

    def body_length(self, to_head: bool) -> int:
        """Return the length of the body that follows (RFC 9112 §6.3); `to_head` for HEAD."""
        if to_head or self.status < 200 or self.status in (204, 304):
            return 0
        return self.length


def bad_response(rule: str, shown: bytes = b"") -> HttpError:
    """Return the error for an invalid response: the broken rule, and an excerpt of `shown`."""
    message = f"{rule}: {shown[:SHOWN_BYTES_MAX]!r}" if shown else rule
    return HttpError(message, blame="server", status=502, reason="bad_response")


def parse_response(data: bytes, scanned: int = 0) -> ResponseHead | None:
    """Parse the response head at the start of `data`.

    Args:
        data: The received bytes.
        scanned: How many bytes of `data` earlier calls have seen.

    Returns:
        The head, or None while it is incomplete.

    Raises:
        HttpError: The head is invalid, and can't be corrected (502).
    """
    end = data.find(b"\r\n\r\n", max(0, scanned - 3)) + 4
    match = _ANY_RESPONSE(data, 0, end) if 4 <= end <= RESPONSE_HEAD_BYTES_MAX else None
    if match is not None:
        return _build_head(data, match, is_clean=True)
    if not data.startswith(b"HTTP/"[: len(data)]):
        raise bad_response("the response does not begin with HTTP/", data)
    head_end = _HEAD_END(data, max(0, scanned - 2))
    end = head_end.end() if head_end is not None else len(data)
    if end > RESPONSE_HEAD_BYTES_MAX:
        raise bad_response(f"the response head has more than {RESPONSE_HEAD_BYTES_MAX} bytes")
    return _reparse(_repair_head(data[:end]), data[end:]) if head_end is not None else None


def _reparse(head: bytes, rest: bytes, *, is_clean: bool = False) -> ResponseHead:
    """Parse a head that has been corrected. `rest` is the data that follows it."""
    match = _ANY_RESPONSE(head)
    if match is None:
        raise bad_response(f"the response has more than {RESPONSE_FIELDS_MAX} header fields")
    return _build_head(head + rest, match, is_clean=is_clean)


def _repair_head(head: bytes) -> bytes:
    """Correct line ends, folded lines and control bytes (RFC 9112 §2.2, §5.2, RFC 9110 §5.5)."""
    if _UNSAFE(head):
        raise bad_response("the response head has a NUL or a bare CR")
    line, _, rest = head.replace(b"\r\n", b"\n").partition(b"\n")
    match = _STATUS_LINE(line)
    if match is None:
        raise bad_response("the response's status line is malformed", line)
    rest = _FOLD.sub(b" ", rest)
    for field in rest.split(b"\n")[:-2]:
        if _NAME(field) is None:
            raise bad_response(
                "the response has a line without a valid field name", field.partition(b":")[0]
            )
    minor = 1 if match[1] > b"1.0" else 0
    cleaned = b"HTTP/1.%d %b %b\n" % (minor, match[2], match[3] or b"") + rest
    return cleaned.translate(_CONTROL_TO_SPACE).replace(b"\n", b"\r\n")


def _build_head(data: bytes, match: re.Match[bytes], *, is_clean: bool) -> ResponseHead:
    """Evaluate the special fields of a matched head, and build the ResponseHead.

    `is_clean` is False if the head had to be corrected. The connection is then closed after the
    response.
    """
    minor = int(match[1])
    end = match.end()
    specials = special_fields(_RESPONSE_SPECIAL_LINE, data[:end])
    framing = [field for field in specials if field.name in _FRAMING]
    length = _body_length(framing) if framing else UNTIL_CLOSE
    if len(framing) > 1 or (framing and length != CHUNKED and not framing[0].value.isdigit()):
        is_clean = is_clean and len({field.name for field in framing}) == 1
        return _reparse(
            _replace_framing(data[:end], framing, length), data[end:], is_clean=is_clean
        )
    options: frozenset[bytes] = frozenset()
    keep_alive_s = math.inf
    for field in specials:
        if field.name == b"connection":
            named = connection_options(field.value)
            options |= {b"close"} if named is None else named - _FRAMING
        elif field.name == b"keep-alive" and (timeout := _KEEP_ALIVE_TIMEOUT(field.value)):
            keep_alive_s = float(timeout[1])
    upgrade = b",".join(field.value.lower() for field in specials if field.name == b"upgrade")
    keep_alive = b"close" not in options and (
        minor or (length != CHUNKED and b"keep-alive" in options)
    )
    return ResponseHead(
        data=data,
        status=int(match[2]),
        minor=minor,
        reason=match[3] or b"",
        length=length,
        close=not (is_clean and keep_alive),
        keep_alive_s=keep_alive_s,
        dated=any(field.name == b"date" for field in specials),
        options=options,
        upgrade=upgrade if b"upgrade" in options else b"",
        specials=specials,
        line_end=data.find(b"\r\n"),
        end=end,
    )


def _body_length(framing: Sequence[Field]) -> int:
    """Return the length of the body (RFC 9112 §6.3). Raises HttpError if it is ambiguous."""
    first = framing[0]
    if len(framing) == 1 and first.name == b"content-length":  # as in most responses
        length = parse_length(first.value)
        if length is not None:
            return length
    codings = b",".join(field.value for field in framing if field.name == b"transfer-encoding")
    if codings:
        named = connection_options(codings)
        if named is None or named - {b"chunked", b"identity"}:
            raise bad_response("the response has a transfer coding other than chunked", codings)
        if b"chunked" in named:
            return CHUNKED
    values = [field.value for field in framing if field.name == b"content-length"]
    if not values:
        return UNTIL_CLOSE
    lengths = {parse_length(part.strip()) for value in values for part in value.split(b",")}
    length = lengths.pop()
    if length is None or lengths:
        raise bad_response("the response's Content-Length is not one number", b", ".join(values))
    return length


def _replace_framing(head: bytes, framing: Sequence[Field], length: int) -> bytes:
    """Replace the `framing` fields of a head with the one field for `length`."""
    pieces = []
    start = 0
    for field in framing:
        pieces.append(head[start : field.start])
        start = field.end
    pieces.append(head[start:-2])
    if length == CHUNKED:
        pieces.append(b"Transfer-Encoding: chunked\r\n")
    elif length != UNTIL_CLOSE:
        pieces.append(b"Content-Length: %d\r\n" % length)
    pieces.append(b"\r\n")
    return b"".join(pieces)
