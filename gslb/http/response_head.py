"""Parses response heads.

As in request_head.py, one regular expression checks the syntax of a head, and takes the special
fields that nearly every response has. Python looks only at the other special fields. If the head is
*plain*, so that it needs no closer look and no change, the match is all that the proxy needs.

Many servers violate HTTP, and other load balancers still deliver their responses. So an invalid
head with only one possible meaning is corrected, and the connection to the server is closed after
the response, whose end is uncertain. Any other invalid head becomes a 502.
"""

import math
import re
from collections.abc import Sequence
from collections.abc import Set as AbstractSet

from gslb.errors import HttpError
from gslb.http.request_head import (
    CHUNKED,
    FIELD,
    FIELDS_MAX,
    HOP_BY_HOP,
    KEEP_ALIVE,
    LENGTH_LINE,
    TEXT,
    TOKEN,
    connection_options,
    ordinary_field,
    parse_length,
    spellings,
)

UNTIL_CLOSE = -2  # the length of a body that ends with the connection
RESPONSE_HEAD_BYTES_MAX = 65_536  # by default nginx takes 4 KiB, HAProxy 16 KiB and Envoy 60 KiB
RESPONSE_FIELDS_MAX = 1_024
_FIELDS_BYTES_MIN = RESPONSE_FIELDS_MAX * len(b"a:\r\n")  # a shorter head can't have too many
SHOWN_BYTES_MAX = 64  # bytes of invalid data that an error shows
_SPECIAL = spellings(b"content-length:", b"date:", b"trailer:", *(a + b":" for a in HOP_BY_HOP))

# A response with another status needs a closer look: a 204 or 304 has no body, a 401 may begin a
# login (see `is_connection_challenge`), a 421 may send the request to another region, and a 5xx is
# counted. An absolute Location may have to be corrected. The most common status skips that search.
_PLAIN_STATUS = (
    rb"200 |(?!204|304|401|421)(?!(?:[^\r]++\r\n)+?(?i:location:[ \t]*+http))[2-4][0-9]{2} "
)

# The groups of `match_head`. _OTHER_LINES begin with the first that isn't among _USUAL_LINES.
_OLD_VERSION, _USUAL, _STATUS, LENGTH, _DATE, _CHUNKS, _OTHER_LINES, _END, PLAIN = range(1, 10)
# `(?(N)(?!))` fails if the group N has matched, and `(?(N)|(?!))` unless it has.
_NO_FRAMING_YET = rb"(?(%d)(?!))(?(%d)(?!))" % (LENGTH, _CHUNKS)
_USUAL_LINES = (
    ordinary_field(*_SPECIAL),
    LENGTH_LINE % _NO_FRAMING_YET,
    rb"[Dd]ate(:)[\t\x20-\x7e]*+\r\n",
    KEEP_ALIVE + rb"(?(%d)(?!))" % _OLD_VERSION,
    rb"[Tt]ransfer-[Ee]ncoding:%b ?(chunked)\r\n" % _NO_FRAMING_YET,
)
_IS_PLAIN = (
    rb"(?(%d)(?!))(?(%d)(?!))" % (_OLD_VERSION, _OTHER_LINES)
    + rb"(?(%d)|(?!))(?(%d)|(?!))" % (_USUAL, _DATE)
    + rb"(?(%d)|(?(%d)|(?!)))" % (LENGTH, _CHUNKS)
)
# This matches a valid status line, and the lines that need no Python. If the rest of the head is
# valid, it matches that, too. Since the match can end before it, it never backtracks far.
match_head = re.compile(
    rb"HTTP/1\.(?:1|(0)) (?:(?=%b)()|)([1-9][0-9]{2})(?: %b)?\r\n" % (_PLAIN_STATUS, TEXT)
    + rb"(?:%b){0,%d}" % (b"|".join(_USUAL_LINES), FIELDS_MAX)
    + rb"(?:(%b+)?(\r\n)(?:%b()|)|)" % (FIELD, _IS_PLAIN)
).match
_find_specials = re.compile(
    rb"\n(?=[CDKTUcdktu])"
    rb"((?i:connection|keep-alive|upgrade|date|content-length|transfer-encoding)):[ \t]*+([^\r]*+)"
).findall
_FRAMING_LINE = re.compile(rb"\r\n(?i:content-length|transfer-encoding):[^\r]*+")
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


class ResponseHead:
    """A valid response head.

    Attributes:
        data: The parsed bytes, which start with the corrected head.
        status: The status code.
        length: The length according to the fields: bytes, CHUNKED, or UNTIL_CLOSE if there is none.
            See also `body_length`.
        end: The offset of the body.
        close: Whether the server's connection ends with this response.
        keep_alive_s: The timeout in the Keep-Alive field; infinite without one.
        dated: Whether there is a Date field.
        options: The options of the Connection field. `keep-alive` may be missing with HTTP/1.1.
        upgrade: The Upgrade field in lower case; b"" unless Connection names it.
        protocols: The values of the Upgrade fields as they came.
    """

    close = False
    keep_alive_s = math.inf
    options: AbstractSet[bytes] = frozenset()
    upgrade = b""
    protocols: tuple[bytes, ...] = ()

    def __init__(self, data: bytes, match: re.Match[bytes]) -> None:
        self.data = data
        self.status = int(match[_STATUS])
        self.end = match.end()
        self.dated = match[_DATE] is not None

        framing = self._read_lines(match.start(_OTHER_LINES)) if match[_OTHER_LINES] else []
        if match[LENGTH]:
            framing.insert(0, (b"content-length", match[LENGTH]))
        elif match[_CHUNKS]:
            framing.insert(0, (b"transfer-encoding", b"chunked"))
        self.length = _body_length(framing) if framing else UNTIL_CLOSE
        if len(framing) > 1 or (framing and self.length != CHUNKED and not framing[0][1].isdigit()):
            self._replace_framing()
            self.close = len({name for name, _ in framing}) > 1

        if match[_OLD_VERSION] and (self.length == CHUNKED or b"keep-alive" not in self.options):
            self.close = True
        if self.options:
            self.close = self.close or b"close" in self.options
            if b"upgrade" in self.options:
                self.upgrade = b",".join(self.protocols).lower()

    def _read_lines(self, start: int) -> list[tuple[bytes, bytes]]:
        """Evaluate the special fields from `start` on. Return those of the framing."""
        if self.end > _FIELDS_BYTES_MIN:
            _check_field_count(self.data[: self.end])
        framing = []
        for spelled, value in _find_specials(self.data, start - 1, self.end):
            name = spelled.lower()
            if name in _FRAMING:
                framing.append((name, value.rstrip(b" \t")))
            elif name == b"keep-alive":
                if timeout := _KEEP_ALIVE_TIMEOUT(value):
                    self.keep_alive_s = float(timeout[1])
            elif name == b"connection":
                named = connection_options(value)
                self.options = self.options or set()  # it grows in place
                self.options |= {b"close"} if named is None else named - _FRAMING
            elif name == b"date":
                self.dated = True
            else:
                self.protocols += (value.rstrip(b" \t"),)
        return framing

    def _replace_framing(self) -> None:
        """Replace the framing fields with the one field for `length`."""
        head = _FRAMING_LINE.sub(b"", self.data[: self.end - 2])
        if self.length == CHUNKED:
            head += b"Transfer-Encoding: chunked\r\n"
        elif self.length != UNTIL_CLOSE:
            head += b"Content-Length: %d\r\n" % self.length
        self.data = b"%b\r\n%b" % (head, self.data[self.end :])
        self.end = len(head) + 2

    @property
    def line_end(self) -> int:
        """The end of the status line, before its CRLF."""
        return self.data.index(b"\r")

    def body_length(self, to_head: bool) -> int:
        """Return the length of the body that follows (RFC 9112 §6.3); `to_head` for HEAD."""
        if to_head or self.status < 200 or self.status in (204, 304):
            return 0
        return self.length


def bad_response(rule: str, shown: bytes = b"") -> HttpError:
    """Return the error for an invalid response: the broken rule, and an excerpt of `shown`."""
    message = f"{rule}: {shown[:SHOWN_BYTES_MAX]!r}" if shown else rule
    return HttpError(message, blame="server", status=502, reason="bad_response")


def parse_response(
    data: bytes, scanned: int = 0, match: re.Match[bytes] | None = None
) -> ResponseHead | None:
    """Parse the response head at the start of `data`.

    Args:
        data: The received bytes.
        scanned: How many bytes of `data` earlier calls have seen.
        match: The result of `match_head`, if the caller already has it.

    Returns:
        The head, or None while it is incomplete.

    Raises:
        HttpError: The head is invalid, and can't be corrected (502).
    """
    # A head that trickles in is matched only when it is complete.
    if match is None and (not scanned or _HEAD_END(data, max(0, scanned - 2))):
        match = match_head(data, 0, RESPONSE_HEAD_BYTES_MAX)
    if match is not None and match[_END]:
        return ResponseHead(data, match)

    if not data.startswith(b"HTTP/"[: len(data)]):
        raise bad_response("the response does not begin with HTTP/", data)
    head_end = _HEAD_END(data, max(0, scanned - 2))
    end = head_end.end() if head_end is not None else len(data)
    if end > RESPONSE_HEAD_BYTES_MAX:
        raise bad_response(f"the response head has more than {RESPONSE_HEAD_BYTES_MAX} bytes")
    if head_end is None:
        return None

    data = _repair_head(data[:end]) + data[end:]
    match = match_head(data)
    assert match is not None
    assert match[_END]
    head = ResponseHead(data, match)
    head.close = True
    return head


def _check_field_count(head: bytes) -> None:
    if head.count(b"\n") > RESPONSE_FIELDS_MAX + 2:
        raise bad_response(f"the response has more than {RESPONSE_FIELDS_MAX} header fields")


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


def _body_length(framing: Sequence[tuple[bytes, bytes]]) -> int:
    """Return the length of the body (RFC 9112 §6.3). Raises HttpError if it is ambiguous."""
    if len(framing) == 1:  # as in most responses
        name, value = framing[0]
        if name == b"content-length" and (length := parse_length(value)) is not None:
            return length
        if name == b"transfer-encoding" and value == b"chunked":
            return CHUNKED
    codings = b",".join(value for name, value in framing if name == b"transfer-encoding")
    if codings:
        named = connection_options(codings)
        if named is None or named - {b"chunked", b"identity"}:
            raise bad_response("the response has a transfer coding other than chunked", codings)
        if b"chunked" in named:
            return CHUNKED
    values = [value for name, value in framing if name == b"content-length"]
    if not values:
        return UNTIL_CLOSE
    lengths = {parse_length(part.strip()) for value in values for part in value.split(b",")}
    length = lengths.pop()
    if length is None or lengths:
        raise bad_response("the response's Content-Length is not one number", b", ".join(values))
    return length
