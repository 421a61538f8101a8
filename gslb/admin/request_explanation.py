"""The request and the response of `GET /explain-request`."""

import re
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Annotated, Literal, NamedTuple
from urllib.parse import quote, unquote, urlsplit

from gslb.admin.explanation import ExplainError, Explanation
from gslb.errors import HttpError
from gslb.http.request_head import HOST, TEXT, TOKEN, RequestHead, parse_request
from gslb.model.idn import ascii_name
from gslb.model.keys import doc
from gslb.model.units import port_of

EXPLAIN_REQUEST = "/explain-request"
# This field has the header lines to explain. Proxies log a query, and these may hold credentials.
HEADERS_FIELD = "X-Gslb-Headers"
# The limit of the URL, and of the headers, when percent-encoded. aiohttp takes lines of 8,190 bytes.
ENCODED_MAX = 7000
REDACTED = "REDACTED"

_VISIBLE = "".join(map(chr, range(0x21, 0x7F)))
_SAFE_IN_FIELD = _VISIBLE.replace("%", "")
_is_field = re.compile(TOKEN + b":" + TEXT).fullmatch
_is_token = re.compile(TOKEN).fullmatch


class UrlRequest(NamedTuple):
    """The request that a client sends for a URL.

    Attributes:
        name: The host name that it looks up. A Host header doesn't change that.
        data: The head, as it is sent.
    """

    scheme: str
    name: str
    port: int
    head: RequestHead
    data: bytes


def request_for(url: str, method: str, headers: Sequence[str]) -> UrlRequest:
    """Build a request as curl does with `--path-as-is`, and parse it as the workers do.

    Raises:
        ExplainError: If it is invalid. The message quotes neither the URL nor a header, because
            either may hold credentials.
    """
    lines = [_to_bytes(header) for header in headers]
    if max(len(quote(_to_bytes(url), safe="")), len(encode_headers(headers))) > ENCODED_MAX:
        raise ExplainError(f"the URL or the headers are too long: the limit is {ENCODED_MAX} bytes")
    for number, line in enumerate(lines, 1):
        if not _is_field(line):
            raise ExplainError(f"header {number} is invalid: write 'Name: value', on one line")
    if not _is_token(_to_bytes(method)) or method != method.upper():
        raise ExplainError("the method is invalid: write it in capitals, such as GET or POST")

    try:
        parts = urlsplit(url)
        port = port_of(parts)
        host, colon, rest = parts.netloc.partition(":")
        authority = f"{ascii_name(host)}{colon}{rest}".encode("ascii")
        name = urlsplit(f"//{authority.decode()}").hostname or ""
    except ValueError:
        raise ExplainError("the URL has an invalid host or port") from None
    if "@" in parts.netloc:
        raise ExplainError("remove the user and the password from the URL: no login is tried")
    if parts.scheme not in {"http", "https"} or not HOST(authority):
        raise ExplainError("the URL is invalid: write https://www.example.com/path, or http://…")

    if not any(line.lower().startswith(b"host:") for line in lines):
        default_port = b":443" if parts.scheme == "https" else b":80"
        lines.insert(0, b"Host: " + authority.removesuffix(default_port))
    target = (parts.path or "/") + (f"?{parts.query}" if parts.query else "")
    start = f"{method} {quote(_to_bytes(target), safe=_VISIBLE)} HTTP/1.1".encode()
    data = b"\r\n".join((start, *lines, b"", b""))
    try:
        head = parse_request(data)
    except HttpError as error:
        raise ExplainError(f"gslb refuses such a request with {error.status}: {error}") from None
    assert head is not None
    return UrlRequest(parts.scheme, name, port, head, data)


def _to_bytes(text: str) -> bytes:
    return text.encode(errors="surrogateescape")


def encode_headers(headers: Sequence[str]) -> str:
    """Return the value of HEADERS_FIELD."""
    return quote(_to_bytes("\n".join(headers)), safe=_SAFE_IN_FIELD)


def decode_headers(value: str) -> list[str]:
    """Return the header lines in a value of HEADERS_FIELD."""
    return unquote(value, errors="surrogateescape").split("\n") if value else []


@dataclass(frozen=True, slots=True)
class ExplainedSetting:
    """A listener, a route or a guard, and where it is written."""

    text: str
    file: Annotated[str, doc("empty if the node doesn't have the texts of its configuration")]
    line: int | None


@dataclass(frozen=True, slots=True)
class ExplainedGuard(ExplainedSetting):
    """A guard that the request must pass."""

    kind: Literal["allow", "deny", "client_certificate", "auth", "respond"]
    verdict: Annotated[
        Literal["passes", "refuses", "required"],
        doc("`required`: it depends on a certificate or a login, which is not tried"),
    ]
    owner: Annotated[
        Literal["balancer", "listener", "service", "route", "path_above", "other_spelling"],
        doc("with the last two, it belongs to another route than that of the request"),
    ]
    path: Annotated[str, doc("the path of that other route; otherwise empty")] = ""


@dataclass(frozen=True, slots=True)
class HeaderChange:
    """A header field that gslb sets, adds or removes."""

    action: Literal["set", "add", "remove"]
    name: str
    value: Annotated[str, doc("`REDACTED` if it may be a secret; `<…>` for what isn't known yet")]
    only_on_success: Annotated[bool, doc("whether it applies only to 2xx and 304")] = False


@dataclass(frozen=True, slots=True, kw_only=True)
class ExplainedRequest:
    """What one region does with a request."""

    method: str
    url: str
    region: Annotated[str, doc("the region that the client gets; empty if it gets none")]
    result: Annotated[
        Literal[
            "forwarded",
            "refused",
            "redirect",
            "response",
            "preflight",
            "no_route",
            "maintenance",
            "https_redirect",
            "self_report",
            "tcp",
            "no_listener",
            "other_balancer",
            "no_region",
        ],
        doc("what happens if the client passes the guards that are `required`"),
    ]
    summary: Annotated[str, doc("the same in one sentence")]
    status: Annotated[int | None, doc("that of the response, if gslb writes it")] = None
    listener: ExplainedSetting | None = None
    route: ExplainedSetting | None = None
    guards: Sequence[ExplainedGuard] = ()
    pools: Annotated[dict[str, int], doc("the pools that may get it, with their weights")] = field(
        default_factory=dict
    )
    mirror: Annotated[str, doc("the pool that gets copies, if any")] = ""
    server_target: Annotated[str, doc("the path and the query that servers get")] = ""
    server_host: Annotated[str, doc("the Host that they get")] = ""
    request_headers: Annotated[Sequence[HeaderChange], doc("without those that all get")] = ()
    response_headers: Sequence[HeaderChange] = ()
    location: Annotated[str, doc("that of a redirect")] = ""
    body: Annotated[str, doc("that of a fixed response; `REDACTED` for readers")] = ""
    notes: Annotated[Sequence[str], doc("what this explanation assumes")] = ()


@dataclass(frozen=True, slots=True, kw_only=True)
class RequestExplanation(Explanation):
    """The region that a client gets for a URL, and what that does with its request."""

    request: ExplainedRequest
