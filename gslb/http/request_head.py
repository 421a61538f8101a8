"""Parses request heads.

The parser is strict by RFC 9110 and RFC 9112: it rejects a head that two parsers could read
differently.

Most fields are *ordinary*: the proxy only checks their syntax, which a regular expression does for
many lines at once. The few that frame or route a message, or that name its client, are *special*,
and Python looks at each of them. So a head is read once, and a special field costs only its own
handling. The expression also takes the special fields that nearly every request has, if they are
valid: Host, Content-Length and `Connection: keep-alive`.
"""

import re
from collections.abc import Mapping, Sequence
from collections.abc import Set as AbstractSet
from functools import lru_cache
from typing import NoReturn

from gslb.errors import HttpError

# This is the default limit of a head. `buffers.head` raises it, and with it the limits on the
# target and on the number of fields.
HEAD_BYTES_MAX = 32_768
# A target may take a quarter of the head, as with nginx's large_client_header_buffers.
TARGET_SHARE = 4
BYTES_PER_FIELD = 256
TARGET_BYTES_MAX = HEAD_BYTES_MAX // TARGET_SHARE
FIELDS_MAX = HEAD_BYTES_MAX // BYTES_PER_FIELD

# These are the reasons of the errors that the limits above cause.
TOO_LARGE = frozenset({"head_too_large", "target_too_long", "too_many_fields"})

LINE_BYTES_BESIDE_TARGET = 64
PLAIN_HEAD_BYTES_MAX = 8_192

# 10^15 bytes is more than any body, and far below where a server's integer overflows.
LENGTH_DIGITS_MAX = 15

# This value stands for the length of a chunked body.
CHUNKED = -1

# These patterns match a token (RFC 9110 §5.6.2) and a field value (§5.5). The quantifiers of
# character classes are possessive, so a mismatch is found without backtracking. What follows a group
# can't begin like the group, so backtracking into it fails at once.
_TOKEN_CHARACTERS = rb"!#$%&'*+\-.^_`|~0-9A-Za-z"
TOKEN = rb"[" + _TOKEN_CHARACTERS + rb"]++"
TEXT = rb"[\t\x20-\x7e\x80-\xff]*+"  # a negated class would be slower
FIELD = rb"(?:" + TOKEN + rb":" + TEXT + rb"\r\n)"

# A strict target is visible ASCII without "#", so it has no fragment. Each "%" must begin a valid
# escape other than %00.
_STRICT_TARGET = rb"[\x21\x22\x24\x26-\x7e]*+(?:%(?!00)[0-9A-Fa-f]{2}[\x21\x22\x24\x26-\x7e]*+)*"

# By default, only the path has to be strict. Many clients send queries with a bare "%" or with raw
# UTF-8, and nginx forwards those, too.
_PATH = _STRICT_TARGET.replace(rb"\x26-\x7e", rb"\x26-\x3e\x40-\x7e")
_TARGET = _PATH + rb"(?:\?[^\x00-\x20#\x7f]*+)?"


def spellings(*field_names: bytes) -> tuple[bytes, ...]:
    """Return a pattern for each of these lower-case field names.

    A `-` also matches `_` and `.`, which CGI and PHP read alike; see _ALIASES.
    """
    return tuple(name.replace(b"-", b"[-_.]") for name in field_names)


def ordinary_field(*special: bytes) -> bytes:
    """Return the alternatives of a pattern for a field line that begins in none of these ways.

    Each of `special` is a pattern for the start of a line in lower case, and begins with a literal.
    They are grouped by it, so that a line is compared only with those that have its first letter.
    """
    groups: dict[bytes, list[bytes]] = {}
    for start in special:
        groups.setdefault(start[:1], []).append(start[1:])
    letters = re.escape(b"".join(groups) + b"".join(groups).upper())
    starts = [rb"[^\x00-\x20\"(),/:;<=>?@\[\\\]{}\x7f-\xff%b]" % letters]
    for first, rests in groups.items():
        starts.append(b"[%b](?!(?i:%b))" % (re.escape(first + first.upper()), b"|".join(rests)))
    return b"|".join(rb"%b[%b]*+:%b\r\n" % (start, _TOKEN_CHARACTERS, TEXT) for start in starts)


# The fields of client_certificate.py. Some servers read any punctuation in a name as a hyphen.
_HYPHEN = rb"[!#$%&'*+\-.^_`|~]"
CLIENT_CERT = rb"client" + _HYPHEN + rb"cert(?:" + _HYPHEN + rb"(?:chain|subject))?"

HOP_BY_HOP = (
    b"connection",
    b"keep-alive",
    b"proxy-connection",
    b"proxy-authenticate",
    b"proxy-authorization",
    b"te",
    b"transfer-encoding",
    b"upgrade",
)
_SPECIAL_NAMES = (
    *spellings(b"host", b"content-length", b"expect", b"trailer", *HOP_BY_HOP),
    *spellings(b"forwarded", b"x-real-ip", b"x-request-id", b"x-gslb-hop", b"x-gslb-probe"),
    rb"x[-_.]forwarded[-_.][a-z0-9_.-]*",
    CLIENT_CERT,
    # gunicorn believes these from a proxy: with `SCRIPT_NAME: /x`, it serves /x/admin as /admin.
    b"script_name",
    b"path_info",
)
REQUEST_SPECIAL = tuple(name + b":" for name in _SPECIAL_NAMES)

# NTLM and Kerberos (Negotiate, Nego2) authenticate the connection to the server, and not the
# request. Only with them is Authorization a special field.
_CONNECTION_LOGIN = rb"authorization:[ \t]*+(?:nego|ntlm)"
is_connection_login = re.compile(rb"\n(?i:" + _CONNECTION_LOGIN + rb")").search

_METHOD_OVERRIDE = re.compile(
    rb"\nx-(?:http-method-override|http-method|method-override):([^\r]*)", re.IGNORECASE
)

_HOST_VALUE = rb"(?:[A-Za-z0-9._~-]{1,255}+|\[[0-9A-Fa-f:.]{2,45}+\])(?::[0-9]{0,5}+)?"
_HOST_LINE = rb"[Hh][Oo][Ss][Tt]: ?(" + _HOST_VALUE + rb")\r\n"
# `%b` is a condition, so that only the first line of its kind matches.
LENGTH_LINE = rb"[Cc]ontent-[Ll]ength:%%b ?([0-9]{1,%d})\r\n" % LENGTH_DIGITS_MAX
# This is the only Connection field that the proxy would send itself.
KEEP_ALIVE = rb"[Cc]onnection: ?[Kk]eep-[Aa]live\r\n"

_METHOD_NAME = rb"[A-Z][A-Z_-]{0,31}+"
_ALLOWED_METHOD = rb"((?!TRACE |CONNECT )" + _METHOD_NAME + rb")"
# HTTP/2 has the fields one by one, and checks the first two lines and each name with these.
PLAIN_START = re.compile(
    _ALLOWED_METHOD + rb" (/" + _TARGET + rb") HTTP/1\.1\r\n" + _HOST_LINE
).match
is_ordinary_name = re.compile(rb"(?!(?i:%b)\Z)%b" % (b"|".join(_SPECIAL_NAMES), TOKEN)).fullmatch
_REQUEST_LINE = re.compile(rb"(" + TOKEN + rb") (\S++) HTTP/(\d)\.\d").fullmatch
_ANY_TARGET = re.compile(_TARGET).fullmatch
# Unlike `_ANY_TARGET`, this also requires the query to be valid (RFC 3986 §3.4).
is_strict_target = re.compile(_STRICT_TARGET).fullmatch
_ABSOLUTE = re.compile(rb"(?i:(https?))://([^/?]*)(.*)").fullmatch
HOST = re.compile(_HOST_VALUE).fullmatch
_METHOD = re.compile(_METHOD_NAME).fullmatch
_VALID_LINES = re.compile(rb"\A" + FIELD + b"*")
# Empty lines before a request are ignored (RFC 9112 §2.2).
EMPTY_LINES = re.compile(rb"(?:\r\n)+").match
_TOKENS = re.compile(
    rb"[ \t]*+(?:" + TOKEN + rb"[ \t]*+)?(?:,[ \t]*+(?:" + TOKEN + rb"[ \t]*+)?)*"
).fullmatch
# This finds a control byte that isn't part of a CRLF. It begins with a character class, because
# such a pattern is searched much faster.
_find_control_byte = re.compile(rb"[\x00-\x08\x0a-\x1f\x7f](?<!\r\n)(?!(?<=\r)(?:\n|\Z))").search

ALLOWED_METHODS = b"GET, HEAD, POST, PUT, PATCH, DELETE, OPTIONS"
# Fields that frame or route a message. A request is rejected if it repeats one, if its Connection
# field names one, or if it spells one with underscores, which CGI-like servers read as hyphens.
_SINGLETONS = frozenset({b"host", b"content-length", b"transfer-encoding", b"expect"})
_CRITICAL = _SINGLETONS | {b"connection"}
_ALIASES = frozenset({b"content_length", b"transfer_encoding"})
_CONNECTION_ONLY = frozenset({b"close", b"keep-alive", b"te", b"upgrade", b"proxy-connection"})
_COMMON_OPTIONS = {name: frozenset({name}) for name in _CONNECTION_ONLY}
_SLASH = ord("/")

# The values of the special fields of a head by lower-case name, in order and without outer blanks.
Specials = Mapping[bytes, Sequence[bytes]]
NO_SPECIALS: Specials = frozendict()

# A special field as it was received: its whole line, its name, its value without leading blanks,
# and the ordinary lines that follow it.
SpecialLine = tuple[bytes, bytes, bytes, bytes]


class RequestHead:
    """A valid request head.

    It is made from what nearly every head has. `read_specials` adds the rest, if there is any. The
    defaults are in the class, so that a request pays only for the attributes that it needs.

    Attributes:
        method: The method.
        target: The target to forward: origin-form, or `*`.
        host: `host[:port]` in lower case, from an absolute-form target if there is one. It can be
            b"" only with HTTP/1.0.
        length: The length of the body, or CHUNKED.
        end: The offset of the body.
        minor: The minor version of HTTP/1.
        close: Whether the connection closes after the response.
        continues: Whether the request has `Expect: 100-continue`.
        upgrade: The requested protocols in lower case; b"" without a valid upgrade request.
        trailers: Whether the request has `TE: trailers`.
        absolute: Whether the target was not in origin-form.
        options: The other fields that Connection names.
        is_login: Whether it `is_connection_login`.
        is_plain: Whether all its lines can be forwarded as they came.
        specials: The special fields. Those that are among the other attributes may be missing.
        first_lines: See `read_specials`.
        special_lines: The same.
    """

    minor = 1
    close = False
    continues = False
    upgrade = b""
    trailers = False
    absolute = False
    options: AbstractSet[bytes] = frozenset()
    is_login = False
    is_plain = True
    first_lines = b""
    special_lines: Sequence[SpecialLine] = ()

    def __init__(
        self, method: bytes, target: bytes, host: bytes, length: bytes | None, end: int
    ) -> None:
        """Take valid parts. `host` and `length` are empty if `read_specials` is to find them."""
        self.method = method
        self.target = target
        self.host = host.lower()
        self.end = end
        self.length = int(length) if length else 0
        self.specials = NO_SPECIALS

    def read_specials(
        self,
        first_lines: bytes,
        lines: Sequence[SpecialLine],
        *,
        has_length: bool,
        minor: int = 1,
        scheme: bytes = b"",
    ) -> None:
        """Check and evaluate the special fields. The syntax of all lines must be valid.

        Args:
            first_lines: The field lines before `lines`, without `Connection: keep-alive`.
            lines: All other field lines.
            has_length: Whether `first_lines` has a Content-Length.
            minor: The minor version of HTTP/1.
            scheme: See `RequestParser.parse`.

        Raises:
            HttpError: The head is invalid.
        """
        specials = {b"host": [self.host]} if self.host else {}
        if has_length:
            specials[b"content-length"] = [b"%d" % self.length]
        self.specials = specials
        self.first_lines = first_lines
        self.special_lines = lines
        self._collect(lines, specials)

        if not self.host:
            self.host = _parse_host(specials.get(b"host"), minor)
        # The authority in an absolute target takes precedence over the Host field.
        if self.target[0] != _SLASH:
            self.target, self.host = _split_absolute(self.method, self.target, self.host, scheme)
            self.absolute = True
            self.is_plain = False
        if minor != 1:
            self.is_plain = False
            self.minor = minor
            self.close = self.close or minor == 0
        if b"transfer-encoding" in specials or b"content-length" in specials:
            self.length = _request_length(specials, minor)
        if b"expect" in specials and minor:
            self.continues = _expects_continue(specials[b"expect"][0])
        if b"te" in specials:
            codings = b",".join(specials[b"te"]).lower().replace(b" ", b"")
            self.trailers = b"trailers" in codings.split(b",")
        if self.options:
            # An Upgrade field counts only in HTTP/1.1, and only if Connection names it.
            if b"upgrade" in self.options and minor:
                self.upgrade = b",".join(specials.get(b"upgrade", ())).lower()
            self.options -= _CONNECTION_ONLY
        self.is_login = b"authorization" in specials

    def _collect(self, lines: Sequence[SpecialLine], specials: dict[bytes, list[bytes]]) -> None:
        """Add the values to `specials`, and reject the first line that isn't allowed."""
        is_plain = True
        for line, spelled, padded, _ in lines:
            name = spelled.lower()
            value = padded.rstrip(b" \t")
            if name not in specials:
                specials[name] = [value]
            elif name in _SINGLETONS:
                raise bad_request("doubled_field", f"more than one {name.decode()} field")
            else:
                specials[name].append(value)

            if name == b"connection":
                self._read_connection(value)
            elif name in _ALIASES:
                raise bad_request("field_alias", "a framing field spelled with an underscore")
            is_plain = is_plain and _is_forwardable(name, value, line)
        self.is_plain = is_plain

    def _read_connection(self, value: bytes) -> None:
        named = connection_options(value)
        if named is None or named & _CRITICAL:
            raise bad_request(
                "bad_connection", "the Connection field is malformed or names a forbidden field"
            )
        self.options = self.options or set()  # it grows in place, or many lines would be quadratic
        self.options |= named
        self.close = b"close" in self.options


def _is_forwardable(name: bytes, value: bytes, line: bytes) -> bool:
    """Whether the proxy would send a special field in the same form."""
    if name == b"connection":
        return value.lower() == b"keep-alive"
    if name == b"transfer-encoding":
        return line.endswith(b": chunked\r\n")  # with a tab there, llhttp sees another coding
    return name in (b"host", b"content-length", b"authorization")


def _ordinary(extra_special: bytes) -> bytes:
    """Return the pattern for an ordinary line of a request. See `RequestParser` for the argument."""
    rest = re.escape(extra_special[1:]).replace(rb"\-", b"[-_.]")
    extra = [b"%b%b:" % (extra_special[:1], rest)] if extra_special else []
    return ordinary_field(*REQUEST_SPECIAL, _CONNECTION_LOGIN, *extra)


# The groups of `_start_pattern`. _ABSOLUTE_FORM is empty, and _MINOR is never 1.
_VERB, _ABSOLUTE_FORM, _URI, _MINOR, _HOST, _LENGTH, _KEEP_ALIVE, _NOTHING_LEFT = range(1, 9)


def _start_pattern(head_bytes_max: int, extra_special: bytes) -> bytes:
    """Return the pattern for a valid request line, and the lines before the first that needs Python.

    If none does, it matches the empty line, too. Since it can end anywhere, it never backtracks.
    """
    fits = rb"(?=[^ ]{1,%d}+ )" % (head_bytes_max // TARGET_SHARE)
    line = rb"%b %b(?:(?=/)|())(%b) HTTP/1\.(?:1|([0-9]))\r\n" % (_ALLOWED_METHOD, fits, _TARGET)
    # `(?(N)(?!))` fails if the group N has matched. So a repeated field is left to Python, as is a
    # Host that an absolute target replaces.
    fields = (
        _ordinary(extra_special),
        rb"(?(%d)(?!))(?(%d)(?!))%b" % (_ABSOLUTE_FORM, _HOST, _HOST_LINE),
        LENGTH_LINE % (rb"(?(%d)(?!))" % _LENGTH),
        rb"(?(%d)(?!))(%b)" % (_KEEP_ALIVE, KEEP_ALIVE),
    )
    ending = rb"(?(%d)(?(%d)|(\r\n)?))" % (_HOST, _MINOR)  # with a Host, and in HTTP/1.1
    return b"%b(?:%b){0,%d}%b" % (
        line,
        b"|".join(fields),
        head_bytes_max // BYTES_PER_FIELD,
        ending,
    )


class RequestParser:
    """Parses request heads. Compiling one takes milliseconds, so get it from `request_parser`.

    Attributes:
        head_bytes_max: The limit of a head. Those of the target and the fields follow from it.
        extra_special: The lower-case name of a further special field, or b"".
    """

    def __init__(self, head_bytes_max: int, extra_special: bytes) -> None:
        self.head_bytes_max = head_bytes_max
        self.extra_special = extra_special
        self._fields_max = head_bytes_max // BYTES_PER_FIELD
        self._match_start = re.compile(_start_pattern(head_bytes_max, extra_special)).match
        # This finds each further SpecialLine. At an invalid line, it ends with an empty one.
        self._find_specials = re.compile(
            rb"((%b):[ \t]*+(%b)\r\n)((?:%b)*)|(?s:.+)" % (TOKEN, TEXT, _ordinary(extra_special))
        ).findall

    def parse(self, data: bytes, scanned: int = 0, scheme: bytes = b"http") -> RequestHead | None:
        """Parse the request head at the start of `data`.

        Args:
            data: The received bytes.
            scanned: How many bytes of `data` earlier calls have seen.
            scheme: The scheme that an absolute target must have: b"https" on a TLS connection, and
                b"" for any, if a proxy may have terminated TLS.

        Returns:
            The head, or None while it is incomplete.

        Raises:
            HttpError: The head is invalid. The connection must be closed after the error response
                (RFC 9112 §2.2, §11.2).
        """
        # A head that trickles in is matched only when it is complete. The search resumes three
        # bytes early, because the terminator may span two reads.
        if scanned and data.find(b"\r\n\r\n", max(0, scanned - 3)) < 0:
            match = None
        else:
            match = self._match_start(data, 0, self.head_bytes_max)
        if match is None:
            self._raise_unless_incomplete(data, scanned)
            return None

        head = RequestHead(
            match[_VERB], match[_URI], match[_HOST] or b"", match[_LENGTH], match.end()
        )
        if match[_NOTHING_LEFT] is not None or self._read_rest(data, match, head, scheme):
            return head
        self._raise_unless_incomplete(data, scanned)
        return None

    def _read_rest(
        self, data: bytes, match: re.Match[bytes], head: RequestHead, scheme: bytes
    ) -> bool:
        """Continue where `match` has ended. Return False if the rest is incomplete or malformed."""
        start = head.end
        head.end = end = data.find(b"\r\n\r\n", start - 2, self.head_bytes_max) + 4
        # Count the lines first, because collecting thousands of them takes milliseconds.
        if end < start or data.count(b"\n", 0, end) > self._fields_max + 2:
            return False
        lines = self._find_specials(data, start, end - 2)
        if lines and not lines[-1][0]:
            return False

        first_lines = data[data.index(b"\n") : start]
        if keep_alive := match[_KEEP_ALIVE]:
            first_lines = first_lines.replace(b"\n" + keep_alive, b"\n")
        minor = int(match[_MINOR] or 1)
        has_length = match[_LENGTH] is not None
        head.read_specials(
            first_lines[1:], lines, has_length=has_length, minor=minor, scheme=scheme
        )
        return True

    def _raise_unless_incomplete(self, data: bytes, scanned: int) -> None:
        """Find out why the expressions don't match a head."""
        head_bytes_max = self.head_bytes_max
        end = data.find(b"\r\n\r\n", max(0, scanned - 3)) + 4
        if end < 4:
            _check_partial(data, head_bytes_max, scanned)
            return
        if end > head_bytes_max:
            _raise_too_large(data, head_bytes_max)

        line, _, fields = data[: end - 2].partition(b"\r\n")
        _check_request_line(line, head_bytes_max // TARGET_SHARE)
        if invalid := _VALID_LINES.sub(b"", fields, count=1):
            _raise_field_error(invalid.partition(b"\r\n")[0])
        raise bad_request("too_many_fields", f"more than {self._fields_max} header fields", 431)


_cached_parser = lru_cache(maxsize=16)(RequestParser)


def request_parser(head_bytes_max: int = HEAD_BYTES_MAX, real_ip_header: str = "") -> RequestParser:
    """Return the parser for a limit, for which the field that names the client is special, too."""
    name = real_ip_header.encode()
    return _cached_parser(head_bytes_max, name if is_ordinary_name(name) else b"")


def parse_request(data: bytes) -> RequestHead | None:
    """Parse a head with the default settings: see `RequestParser.parse`."""
    return request_parser().parse(data)


def plain_request(methods: bytes, query: bytes, field_line: bytes) -> bytes:
    """Return a pattern for a head with only these methods, queries and field lines.

    Host and KEEP_ALIVE are always allowed. The groups are the target and the host.
    """
    line = rb"(?:" + field_line + b"|" + KEEP_ALIVE + rb")"
    first = rb"(?:" + methods + rb") (/" + _PATH + rb"(?:" + query + rb")?) HTTP/1\.1\r\n"
    return first + line + rb"{0,31}?" + _HOST_LINE + line + rb"{0,96}\r\n"


def bad_request(reason: str, message: str, status: int = 400) -> HttpError:
    """Return the error for an invalid request."""
    return HttpError(message, blame="client", status=status, reason=reason)


def parse_length(value: bytes) -> int | None:
    """Parse a Content-Length (RFC 9110 §8.6: digits only). Returns None if it is invalid."""
    return int(value) if value.isdigit() and len(value) <= LENGTH_DIGITS_MAX else None


def is_target(target: bytes) -> bool:
    """Whether a request target has a valid path, and no space, fragment or control byte."""
    return _ANY_TARGET(target) is not None


def connection_options(value: bytes) -> frozenset[bytes] | None:
    """Return the options of a Connection field in lower case, or None if it is malformed."""
    value = value.lower()
    if value in _COMMON_OPTIONS:
        return _COMMON_OPTIONS[value]
    if _TOKENS(value) is None:
        return None
    return frozenset(value.replace(b",", b" ").split())


# Errors


def _check_partial(data: bytes, head_bytes_max: int, scanned: int) -> None:
    """Reject at once what can never become a valid head, instead of waiting for the timeout."""
    _check_bytes(data, max(0, scanned - 1))
    line_end = data.find(b"\r\n")
    if len(data) > head_bytes_max or (line_end < 0 and len(data) > _line_bytes_max(head_bytes_max)):
        _raise_too_large(data, head_bytes_max)


def _check_bytes(data: bytes, start: int = 0) -> None:
    """Reject bytes that are invalid anywhere in a head (RFC 9112 §2.2, RFC 9110 §5.5)."""
    if match := _find_control_byte(data, start):
        if match[0] in (b"\r", b"\n"):
            raise bad_request("bare_line_end", "a bare CR or LF in the head")
        raise bad_request("control_byte", "a control byte in the head")


def _line_bytes_max(head_bytes_max: int) -> int:
    return head_bytes_max // TARGET_SHARE + LINE_BYTES_BESIDE_TARGET


def _raise_too_large(data: bytes, head_bytes_max: int) -> NoReturn:
    """Raise 414 for a long request line (RFC 9110 §15.5.15), otherwise 431 (RFC 6585 §5)."""
    if not 0 <= data.find(b"\r\n") <= _line_bytes_max(head_bytes_max):
        raise bad_request("target_too_long", "the request target is too long", 414)
    raise bad_request("head_too_large", "the request head is too large", 431)


def _check_request_line(line: bytes, target_bytes_max: int) -> None:
    """Raise the error for an invalid request line."""
    _check_bytes(line)
    match = _REQUEST_LINE(line)
    if match is None:
        if line.count(b" ") > 2:
            raise bad_request("bad_target", "a space in the request target")
        raise bad_request("bad_request_line", "the request line is malformed")

    method, target, major = match.groups()
    if major != b"1":
        raise bad_request("bad_version", "only HTTP/1.0 and HTTP/1.1 are supported", 505)
    if len(target) > target_bytes_max:
        raise bad_request("target_too_long", "the request target is too long", 414)
    if method in (b"TRACE", b"CONNECT"):
        raise bad_request("method_not_allowed", "TRACE and CONNECT are not allowed", 405)
    if _METHOD(method) is None:
        raise bad_request("unknown_method", "the method is unknown", 501)
    if _ANY_TARGET(target) is None:
        raise bad_request(
            "bad_target", "the request target has a fragment or a byte that is not allowed"
        )


def _raise_field_error(line: bytes) -> NoReturn:
    """Raise the error for an invalid field line (RFC 9112 §5)."""
    if line[:1] in (b" ", b"\t"):
        raise bad_request("obs_fold", "a folded or indented field line")
    name, colon, _ = line.partition(b":")
    if colon and name != name.rstrip(b" \t"):
        raise bad_request("space_before_colon", "whitespace between a field name and its colon")
    _check_bytes(line)
    raise bad_request("bad_field", "a field line without a valid name and a colon")


# Special fields


def _parse_host(values: Sequence[bytes] | None, minor: int) -> bytes:
    """Validate the Host field and return it in lower case. Only HTTP/1.0 may omit it."""
    if values is None:
        if minor:
            raise bad_request("missing_host", "HTTP/1.1 requires a Host field")
        return b""
    if HOST(values[0]) is None:
        raise bad_request("bad_host", "the Host field is malformed")
    return values[0].lower()


def _split_absolute(
    method: bytes, target: bytes, host: bytes, scheme: bytes
) -> tuple[bytes, bytes]:
    """Split another form of target into origin-form and authority (RFC 9112 §3.2.2, §3.2.4)."""
    if target == b"*" and method == b"OPTIONS":
        return target, host

    match = _ABSOLUTE(target)
    if match is None or HOST(match[2]) is None:
        raise bad_request("bad_target", "the request target is neither a path nor an http URL")

    # The schemes http and https name different resources (RFC 9110 §4.2.2).
    if scheme and match[1].lower() != scheme:
        if scheme == b"https":
            raise bad_request("misdirected", "an http target on a connection with TLS", 421)
        raise bad_request("misdirected", "an https target on a connection without TLS", 421)

    # An empty path stands for the whole server in OPTIONS, and for "/" otherwise.
    rest = match[3]
    if not rest and method == b"OPTIONS":
        return b"*", match[2].lower()
    return rest if rest[:1] == b"/" else b"/" + rest, match[2].lower()


def _request_length(specials: Specials, minor: int) -> int:
    """Return the length of the body of a request with framing fields (RFC 9112 §6.3)."""
    # Reject ambiguous framing, which would allow request smuggling.
    if b"transfer-encoding" in specials:
        coding = specials[b"transfer-encoding"][0]
        if b"content-length" in specials:
            raise bad_request("length_and_coding", "both Content-Length and Transfer-Encoding")
        if minor == 0:
            raise bad_request("coding_in_1_0", "Transfer-Encoding with HTTP/1.0")
        if coding.lower() != b"chunked":
            # A list that ends with chunked is valid HTTP, but isn't implemented here.
            ends_chunked = coding.lower().endswith(b"chunked") and _TOKENS(coding) is not None
            raise bad_request(
                "unknown_coding",
                "the transfer coding is not just chunked",
                501 if ends_chunked else 400,
            )
        return CHUNKED

    parsed = parse_length(specials[b"content-length"][0])
    if parsed is None:
        raise bad_request("bad_length", "the Content-Length is malformed")
    return parsed


def _expects_continue(value: bytes) -> bool:
    """Whether the client waits for 100 Continue (RFC 9110 §10.1.1)."""
    if value.lower() != b"100-continue":
        raise bad_request("bad_expect", "the expectation can't be met", 417)
    return True


def method_overrides(message: bytes) -> set[bytes]:
    """Return the methods that a request asks its application to use in place of its own."""
    head, _, _ = message.partition(b"\r\n\r\n")
    return {method.strip().upper() for method in _METHOD_OVERRIDE.findall(head)}
