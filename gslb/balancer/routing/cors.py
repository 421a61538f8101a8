"""Cross-origin resource sharing (Fetch Standard §3.3): preflights, and the fields of responses.

CORS refuses nothing. A request from another origin reaches the server as usual, and the browser
then hides the response from the page, because it lacks these fields.
"""

import re
from collections.abc import Iterable
from typing import Protocol

from gslb.balancer.routing.router import Router
from gslb.http.request import Request
from gslb.model import CorsRule
from gslb.model.cors import ANY_ORIGIN

# Browsers refuse a response that has these twice, and a server must not allow further origins.
_remove_grants = re.compile(
    rb"\naccess-control-allow-(?:origin|credentials):[^\n]*+", re.IGNORECASE
).sub
_varies_by_origin = re.compile(
    rb"\n(?i:vary):(?:[^\r\n,]*+,)*?[ \t]*+(?i:origin)[ \t]*+[,\r]"
).search
# An origin as browsers write it. The groups are the scheme, the host, and the port with its colon.
_split_origin = re.compile(
    rb"(https?://)(?=.{1,259}\Z)((?:[a-z0-9_-]++\.)*+[a-z0-9_-]++|\[[0-9a-f:]++\])(:[0-9]{1,5}|)"
).fullmatch
# `cors` alone decides these in the response to a preflight. A route's rules for them are meant for
# the responses of its servers.
PREFLIGHT_FIELDS = (
    "vary",
    "access-control-allow-methods",
    "access-control-allow-headers",
    "access-control-max-age",
)
_PREFLIGHT_START = (
    b"HTTP/1.1 204 No Content\r\n"
    b"Vary: Origin, Access-Control-Request-Method, Access-Control-Request-Headers\r\n"
)


def _asked_for(request: Request) -> tuple[bytes, bytes] | None:
    """Return the origin and the method of a preflight, or None if the request is no preflight."""
    if request.method != b"OPTIONS" or (origin := request.header(b"origin")) is None:
        return None
    method = request.header(b"access-control-request-method")
    return (origin, method) if method else None


def announced_request(request: Request) -> Request | None:
    """Return the request for which a preflight asks permission, or None if it is no preflight."""
    if (asked := _asked_for(request)) is None:
        return None
    _, method = asked
    address = request.verified_address()
    return Request(method, request.host, request.target, request.head, address, request.listener)


class _Routed(Protocol):
    """A route, or its compiled form."""

    @property
    def cors(self) -> object: ...


def choose_for_cors[T: _Routed](router: Router[T], request: Request) -> T | None:
    """Choose a route. A preflight gets that of the request which it announces, if that has `cors`."""
    announced = announced_request(request)
    route = None if announced is None else router.choose(announced)
    return route if route is not None and route.cors else router.choose(request)


class Cors:
    """The compiled `cors` of a route."""

    __slots__ = (
        "_credentials",
        "_exposed",
        "_for_any",
        "_grants",
        "_headers",
        "_max_age",
        "_methods",
        "_wildcards",
    )

    def __init__(self, rule: CorsRule) -> None:
        self._credentials = _line("Allow-Credentials", ["true"] * rule.credentials)
        origins = {one.encode() for one in rule.origins if one != ANY_ORIGIN}
        self._for_any = self._grant(b"*") if ANY_ORIGIN in rule.origins else b""
        self._wildcards = {one for one in origins if b"*" in one}
        self._grants: dict[bytes | None, bytes] = {
            one: self._grant(one) for one in origins - self._wildcards
        }
        self._exposed = _line("Expose-Headers", rule.expose_headers)
        self._methods = _line("Allow-Methods", rule.methods)
        self._headers = _line("Allow-Headers", rule.headers)
        self._max_age = _line("Max-Age", [f"{rule.max_age_s:.0f}"])

    def answer(self, request: Request) -> bytes | None:
        """Return the first lines of the response to a preflight, or None for another request.

        `apply` adds the origin.
        """
        if (asked := _asked_for(request)) is None:
            return None
        origin, method = asked
        if not (self._for_any or origin in self._grants or self._wildcard_grant(request)):
            return _PREFLIGHT_START
        # `*` wouldn't do for "all": it is no wildcard with credentials, or for Authorization.
        methods = self._methods or b"Access-Control-Allow-Methods: %b\r\n" % method
        headers = self._headers
        if not headers and (names := request.header(b"access-control-request-headers")):
            headers = b"Access-Control-Allow-Headers: %b\r\n" % names
        return _PREFLIGHT_START + methods + headers + self._max_age

    def apply(self, request: Request, head: bytes) -> bytes:
        """Add the fields to the complete, valid head of a response."""
        lines = _remove_grants(b"", head[:-2])
        if self._for_any:
            return b"%b%b%b\r\n" % (lines, self._for_any, self._exposed)
        # Without Vary on every response, a cache could give one without a grant to a listed origin.
        if not _varies_by_origin(lines):
            lines += b"Vary: Origin\r\n"
        grant = self._grants.get(request.header(b"origin"))
        if grant or (self._wildcards and (grant := self._wildcard_grant(request))):
            lines += grant + self._exposed
        return lines + b"\r\n"

    def _grant(self, origin: bytes) -> bytes:
        return b"Access-Control-Allow-Origin: %b\r\n%b" % (origin, self._credentials)

    def _wildcard_grant(self, request: Request) -> bytes:
        """Return the grant if a wildcard covers the origin. `*.` stands for one or more whole labels."""
        parts = _split_origin(request.header(b"origin") or b"")
        if parts is None:
            return b""
        scheme, host, port = parts.groups()
        while scheme + host + port not in self._wildcards:
            if scheme + host + b":*" in self._wildcards:
                break
            if not (parent := host.removeprefix(b"*.").partition(b".")[2]):
                return b""
            host = b"*." + parent
        return self._grant(parts[0])


def _line(name: str, values: Iterable[str]) -> bytes:
    value = ", ".join(values)
    return f"Access-Control-{name}: {value}\r\n".encode() if value else b""
