"""Parses request heads.

One regular expression validates a whole head, and then the framing fields are checked. The parser
is strict by RFC 9110 and RFC 9112: it rejects a head that two parsers could read differently.

The proxy tries `PLAIN_REQUEST` first, which matches most requests; `parse_request` handles the
others. Offsets refer to the given bytes, so that a head can be forwarded as slices of them.
"""

from __future__ import annotations

import re
from functools import lru_cache
from typing import NamedTuple, NoReturn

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
# character classes are possessive, so a mismatch is found without backtracking. Those of groups are
# not: possessive groups match incorrectly before Python 3.11.5 (CPython issue 106052), and Debian
# 12 has 3.11.2. What follows a group here can't begin like the group, so backtracking fails at
# once.
_TOKEN_CHARACTERS = rb"!#$%&'*+\-.^_`|~0-9A-Za-z"
TOKEN = rb"[" + _TOKEN_CHARACTERS + rb"]++"
_VALUE = rb":[\t\x20-\x7e\x80-\xff]*+\r\n"  # a negated class would be slower
FIELD = rb"(?:" + TOKEN + _VALUE + rb")"

# A strict target is visible ASCII without "#", so it has no fragment. Each "%" must begin a valid
# escape other than %00.
_STRICT_TARGET = rb"[\x21\x22\x24\x26-\x7e]*+(?:%(?!00)[0-9A-Fa-f]{2}[\x21\x22\x24\x26-\x7e]*+)*"

# By default, only the path has to be strict. Many clients send queries with a bare "%" or with raw
# UTF-8, and nginx forwards those, too.
_PATH = _STRICT_TARGET.replace(rb"\x26-\x7e", rb"\x26-\x3e\x40-\x7e")
_TARGET = _PATH + rb"(?:\?[^\x00-\x20#\x7f]*+)?"


def names(*field_names: bytes) -> bytes:
    """Return a pattern for lower-case field names, grouped by their first letters.

    A `-` also matches `_` and `.`, which CGI and PHP read alike; see _CRITICAL.
    """
    groups: dict[bytes, list[bytes]] = {}
    for name in sorted(field_names):
        groups.setdefault(name[:1], []).append(name[1:])
    parts = (first + b"(?:" + b"|".join(rest) + b")" for first, rest in groups.items())
    return b"|".join(parts).replace(b"-", b"[-_.]")


def ordinary_field(
    special: bytes, first_letters: bytes, second: bytes = b""
) -> tuple[bytes, bytes]:
    """Return two patterns that together match a field line whose name is not special.

    Args:
        special: The pattern for the special names.
        first_letters: The first letters of the special names, in lower case.
        second: A condition on what follows the first letter, for the first pattern.

    Returns:
        A pattern for the names that begin with another letter, which needs no look-ahead, and one
        for the remaining names.
    """
    either = first_letters + first_letters.upper()
    rest = rb"[" + _TOKEN_CHARACTERS + rb"]*+" + _VALUE
    other_letter = rb"[^\x00-\x20\"(),/:;<=>?@\[\\\]{}\x7f-\xff" + either + rb"]"
    not_special = rb"(?!(?i:" + special + rb"):)[" + either + rb"]"
    return other_letter + second + rest, not_special + rest


# The fields of client_certificate.py. Some servers read any punctuation in a name as a hyphen.
_HYPHEN = rb"[!#$%&'*+\-.^_`|~]"
CLIENT_CERT = rb"client" + _HYPHEN + rb"cert(?:" + _HYPHEN + rb"(?:chain|subject))?"

REQUEST_SPECIAL = (
    names(
        b"host",
        b"connection",
        b"content-length",
        b"transfer-encoding",
        b"expect",
        b"upgrade",
        b"te",
        b"trailer",
        b"keep-alive",
        b"proxy-connection",
        b"proxy-authenticate",
        b"proxy-authorization",
        b"forwarded",
        b"x-real-ip",
        b"x-request-id",
        b"x-gslb-hop",
        b"x-gslb-probe",
    )
    + rb"|x[-_.]forwarded[-_.][a-z0-9_.-]*|"
    + CLIENT_CERT
    # gunicorn believes these from a proxy: with `SCRIPT_NAME: /x`, it serves /x/admin as /admin.
    + rb"|script_name|path_info"
)

# NTLM and Kerberos (Negotiate, Nego2) authenticate the connection to the server, and not the
# request.
_CONNECTION_LOGIN = rb"uthorization:[ \t]*+(?:nego|ntlm)"
is_connection_login = re.compile(rb"\n(?i:a" + _CONNECTION_LOGIN + rb")").search

_METHOD_OVERRIDE = re.compile(
    rb"\nx-(?:http-method-override|http-method|method-override):([^\r]*)", re.IGNORECASE
)

# Together, these match a field line whose name isn't special. The second needs a look-ahead, which
# would slow down the many `Sec-` fields if "s" were among its letters.
_ORDINARY, _ORDINARY_CAREFUL = ordinary_field(
    REQUEST_SPECIAL, b"cefhkptux", rb"(?!(?i:cript_name:|" + _CONNECTION_LOGIN + rb"))"
)
_HOST_VALUE = rb"[A-Za-z0-9._~-]{1,255}+(?::[0-9]{0,5}+)?"

# This is the only Connection field that the proxy would send itself.
KEEP_ALIVE = rb"[Cc]onnection: ?[Kk]eep-[Aa]live\r\n"

# Matches most requests in one pass: those that can be forwarded unchanged, with our own lines
# appended. The groups are the method, the target, the host and Content-Length. All other requests
# go to `parse_request`, as do heads of more than PLAIN_HEAD_BYTES_MAX, because this pattern checks
# no limits.
_AFTER_METHOD = rb" (/" + _TARGET + rb") HTTP/1\.1"
_PLAIN_LINE = rb"((?!TRACE |CONNECT )[A-Z][A-Z_-]{0,31}+)" + _AFTER_METHOD
_HOST_LINE = rb"[Hh][Oo][Ss][Tt]: ?(" + _HOST_VALUE + rb")\r\n"
# For HTTP/2, these check the parts of PLAIN_REQUEST separately: the first two lines, and a name.
PLAIN_START = re.compile(_PLAIN_LINE + rb"\r\n" + _HOST_LINE).match
is_ordinary_name = re.compile(rb"(?!(?i:" + REQUEST_SPECIAL + rb")\Z)" + TOKEN).fullmatch
PLAIN_REQUEST = re.compile(
    _PLAIN_LINE + rb"\r\n"
    rb"(?:"
    + b"|".join((_ORDINARY, KEEP_ALIVE, _ORDINARY_CAREFUL))
    + rb"){0,31}"
    + _HOST_LINE
    + rb"(?:"
    + b"|".join(
        (
            _ORDINARY,
            KEEP_ALIVE,
            rb"[Cc]ontent-[Ll]ength:(?(4)(?!)) ?([0-9]{1,15})\r\n",
            _ORDINARY_CAREFUL,
        )
    )
    + rb"){0,96}\r\n"
).match
_REQUEST_LINE = re.compile(rb"(" + TOKEN + rb") (\S++) HTTP/(\d)\.(\d)").fullmatch
_ANY_TARGET = re.compile(_TARGET).fullmatch
# Unlike `_ANY_TARGET`, this also requires the query to be valid (RFC 3986 §3.4).
is_strict_target = re.compile(_STRICT_TARGET).fullmatch
_ABSOLUTE = re.compile(rb"(?i:(https?))://([^/?]*)(.*)").fullmatch
HOST = re.compile(_HOST_VALUE + rb"|\[[0-9A-Fa-f:.]{2,45}\](?::[0-9]{0,5})?").fullmatch
_METHOD = re.compile(rb"[A-Z][A-Z_-]{0,31}").fullmatch
_FIELD_LINES = re.compile(FIELD + b"*").fullmatch
_FIELD_LINE = re.compile(FIELD).fullmatch
# Empty lines before a request are ignored (RFC 9112 §2.2).
EMPTY_LINES = re.compile(rb"(?:\r\n)+").match
_TOKENS = re.compile(
    rb"[ \t]*+(?:" + TOKEN + rb"[ \t]*+)?(?:,[ \t]*+(?:" + TOKEN + rb"[ \t]*+)?)*"
).fullmatch
# This finds a control byte that isn't part of a CRLF. It begins with a character class, because
# such a pattern is searched much faster.
_find_control_byte = re.compile(rb"[\x00-\x08\x0a-\x1f\x7f](?<!\r\n)(?!(?<=\r)(?:\n|\Z))").search

ALLOWED_METHODS = b"GET, HEAD, POST, PUT, PATCH, DELETE, OPTIONS"
# Fields that frame or route a message. A request is rejected if it spells one with underscores,
# which CGI-like servers read as the same field, or if its Connection field names one.
_CRITICAL = frozenset({b"host", b"content-length", b"transfer-encoding", b"expect", b"connection"})
_CONNECTION_ONLY = frozenset({b"close", b"keep-alive", b"te", b"upgrade", b"proxy-connection"})


# The groups of PLAIN_REQUEST: the method, the target, the host, and Content-Length if there is one.
PlainHead = tuple[bytes, ...]


class Field(NamedTuple):
    """A special field line: its lower-case name, its value as received, and its offsets."""

    name: bytes
    value: bytes
    start: int
    end: int


class RequestHead(NamedTuple):
    """A valid request head.

    Attributes:
        method: The method.
        target: The target to forward: origin-form, or `*`.
        minor: The minor version of HTTP/1.
        host: `host[:port]` in lower case, from an absolute-form target if there is one. It can be
            b"" only with HTTP/1.0.
        length: The length of the body, or CHUNKED.
        close: Whether the connection closes after the response.
        continues: Whether the request has `Expect: 100-continue`.
        upgrade: The requested protocols in lower case; b"" without a valid upgrade request.
        trailers: Whether the request has `TE: trailers`.
        absolute: Whether the target was not in origin-form.
        options: The other fields that Connection names.
        specials: The special fields, in order.
        end: The offset of the body.
    """

    method: bytes
    target: bytes
    minor: int
    host: bytes
    length: int
    close: bool
    continues: bool
    upgrade: bytes
    trailers: bool
    absolute: bool
    options: frozenset[bytes]
    specials: tuple[Field, ...]
    end: int


@lru_cache(maxsize=16)
def _special_line(extra_special: bytes) -> re.Pattern[bytes]:
    """Return the pattern for a special field of a head in lower case.

    Its literal newline lets the search skip from line to line with memchr. As in `names`, a
    `-` also matches `_` and `.`. An empty `extra_special` matches no line of a valid head.
    """
    return re.compile(
        rb"\n(%b|%b):[ \t]*+([^\r]*+)"
        % (REQUEST_SPECIAL, re.escape(extra_special).replace(rb"\-", b"[-_.]"))
    )


def plain_request(methods: bytes, query: bytes, *lines: bytes) -> bytes:
    """Return a pattern like PLAIN_REQUEST for only these methods, queries and field lines.

    Host and KEEP_ALIVE are always allowed.
    """
    line = rb"(?:" + b"|".join((*lines, KEEP_ALIVE)) + rb")"
    first = rb"(?:" + methods + rb") (/" + _PATH + rb"(?:" + query + rb")?) HTTP/1\.1\r\n"
    return first + line + rb"{0,31}?" + _HOST_LINE + line + rb"{0,96}\r\n"


def bad_request(reason: str, message: str, status: int = 400) -> HttpError:
    """Return the error for an invalid request."""
    return HttpError(message, blame="client", status=status, reason=reason)


def request_specials(head: bytes, extra_special: bytes = b"") -> tuple[Field, ...]:
    """Return the special fields of a valid request head, in order."""
    return special_fields(_special_line(extra_special), head)


def extra_special_for(real_ip_header: str) -> bytes:
    """Return the name of a `real_ip_header` that PLAIN_REQUEST doesn't know as special, or b""."""
    name = real_ip_header.encode()
    return name if is_ordinary_name(name) else b""


def special_fields(expression: re.Pattern[bytes], head: bytes) -> tuple[Field, ...]:
    """Return the fields of a valid head that `expression` matches, in order."""
    fields = []
    for match in expression.finditer(head.lower()):
        value = head[match.start(2) : match.end(2)].rstrip(b" \t")
        fields.append(Field(match[1], value, match.start() + 1, match.end() + 2))
    return tuple(fields)


def parse_length(value: bytes) -> int | None:
    """Parse a Content-Length (RFC 9110 §8.6: digits only). Returns None if it is invalid."""
    return int(value) if value.isdigit() and len(value) <= LENGTH_DIGITS_MAX else None


def is_target(target: bytes) -> bool:
    """Whether a request target has a valid path, and no space, fragment or control byte."""
    return _ANY_TARGET(target) is not None


def connection_options(value: bytes) -> frozenset[bytes] | None:
    """Return the options of a Connection field in lower case, or None if it is malformed."""
    if _TOKENS(value) is None:
        return None
    return frozenset(option.strip(b" \t").lower() for option in value.split(b",")) - {b""}


# Requests


def parse_request(
    data: bytes,
    head_bytes_max: int = HEAD_BYTES_MAX,
    scanned: int = 0,
    scheme: bytes = b"http",
    extra_special: bytes = b"",
) -> RequestHead | None:
    """Parse the request head at the start of `data`.

    Args:
        data: The received bytes.
        head_bytes_max: The limit of the head. Those of the target and the fields follow from it.
        scanned: How many bytes of `data` earlier calls have seen.
        scheme: The scheme that an absolute target must have: b"https" on a TLS connection, and b""
            for any, if a proxy may have terminated TLS.
        extra_special: The lower-case name of a further special field; see `extra_special_for`.

    Returns:
        The head, or None while it is incomplete.

    Raises:
        HttpError: The head is invalid. The connection must be closed after the error response (RFC
            9112 §2.2, §11.2).
    """
    # Resume the search three bytes early, because the terminator may span two reads.
    end = data.find(b"\r\n\r\n", max(0, scanned - 3)) + 4
    if end < 4:
        _check_partial(data, head_bytes_max, scanned)
        return None
    if end > head_bytes_max:
        _raise_too_large(data, head_bytes_max)

    head = data[:end]
    line, _, rest = head.partition(b"\r\n")
    method, target, minor = _parse_request_line(line, head_bytes_max // TARGET_SHARE)

    # Validate all field lines with one match, and look for the cause only if that fails.
    if _FIELD_LINES(rest, 0, len(rest) - 2) is None:
        _raise_field_error(rest)
    fields_max = head_bytes_max // BYTES_PER_FIELD
    if rest.count(b"\n") > fields_max + 1:
        raise bad_request("too_many_fields", f"more than {fields_max} header fields", 431)

    return _build_head(method, target, minor, request_specials(head, extra_special), end, scheme)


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


def _parse_request_line(line: bytes, target_bytes_max: int) -> tuple[bytes, bytes, int]:
    """Parse a request line into its method, its target and the minor version of HTTP/1."""
    _check_bytes(line)
    match = _REQUEST_LINE(line)
    if match is None:
        if line.count(b" ") > 2:
            raise bad_request("bad_target", "a space in the request target")
        raise bad_request("bad_request_line", "the request line is malformed")

    method, target, major, minor = match.groups()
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

    return method, target, int(minor)


def _raise_field_error(rest: bytes) -> NoReturn:
    """Raise the error for the first invalid field line (RFC 9112 §5)."""
    for line in rest[:-2].split(b"\r\n"):
        if _FIELD_LINE(line + b"\r\n"):
            continue

        if line[:1] in (b" ", b"\t"):
            raise bad_request("obs_fold", "a folded or indented field line")
        name, colon, _ = line.partition(b":")
        if colon and name != name.rstrip(b" \t"):
            raise bad_request("space_before_colon", "whitespace between a field name and its colon")
        _check_bytes(line)
        raise bad_request("bad_field", "a field line without a valid name and a colon")
    raise bad_request("bad_field", "the field lines are malformed")


def _build_head(
    method: bytes, target: bytes, minor: int, specials: tuple[Field, ...], end: int, scheme: bytes
) -> RequestHead:
    """Check the special fields, and build the RequestHead."""
    # Collect the fields that may appear only once, and the options of all Connection fields.
    singletons: dict[bytes, bytes] = {}
    options: frozenset[bytes] = frozenset()
    trailers = False
    for name, value, _, _ in specials:
        if name in (b"host", b"content-length", b"transfer-encoding", b"expect"):
            if name in singletons:
                raise bad_request("doubled_field", f"more than one {name.decode()} field")
            singletons[name] = value
        elif name == b"connection":
            named = connection_options(value)
            if named is None or named & _CRITICAL:
                raise bad_request(
                    "bad_connection", "the Connection field is malformed or names a forbidden field"
                )
            options |= named
        elif name == b"te":
            trailers = trailers or b"trailers" in value.lower().replace(b" ", b"").split(b",")
        elif b"_" in name and name.replace(b"_", b"-") in _CRITICAL:
            raise bad_request("field_alias", "a framing field spelled with an underscore")

    # The authority in an absolute target takes precedence over the Host field.
    host = _parse_host(singletons.get(b"host"), minor)
    absolute = target[:1] != b"/"
    if absolute:
        target, host = _split_absolute_target(method, target, host, scheme)

    # An Upgrade field counts only in HTTP/1.1, and only if Connection names it.
    upgrade = b""
    if b"upgrade" in options and minor:
        upgrade = b",".join(field.value.lower() for field in specials if field.name == b"upgrade")

    return RequestHead(
        method=method,
        target=target,
        minor=minor,
        host=host,
        length=_request_length(singletons, minor),
        close=minor == 0 or b"close" in options,
        continues=_expects_continue(singletons.get(b"expect"), minor),
        upgrade=upgrade,
        trailers=trailers,
        absolute=absolute,
        options=options - _CONNECTION_ONLY,
        specials=specials,
        end=end,
    )


def _parse_host(value: bytes | None, minor: int) -> bytes:
    """Validate the Host field and return it in lower case. Only HTTP/1.0 may omit it."""
    if value is None:
        if minor:
            raise bad_request("missing_host", "HTTP/1.1 requires a Host field")
        return b""
    if HOST(value) is None:
        raise bad_request("bad_host", "the Host field is malformed")
    return value.lower()


def _split_absolute_target(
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


def _request_length(singletons: dict[bytes, bytes], minor: int) -> int:
    """Return the length of the body (RFC 9112 §6.3), which is 0 without framing fields."""
    coding = singletons.get(b"transfer-encoding")
    length = singletons.get(b"content-length")

    # Reject ambiguous framing, which would allow request smuggling.
    if coding is not None:
        if length is not None:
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

    if length is None:
        return 0
    parsed = parse_length(length)
    if parsed is None:
        raise bad_request("bad_length", "the Content-Length is malformed")
    return parsed


def _expects_continue(value: bytes | None, minor: int) -> bool:
    """Whether the client waits for 100 Continue (RFC 9110 §10.1.1)."""
    if value is None or minor == 0:
        return False
    if value.lower() != b"100-continue":
        raise bad_request("bad_expect", "the expectation can't be met", 417)
    return True


def method_overrides(message: bytes) -> set[bytes]:
    """Return the methods that a request asks its application to use in place of its own."""
    head, _, _ = message.partition(b"\r\n\r\n")
    return {method.strip().upper() for method in _METHOD_OVERRIDE.findall(head)}
