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

    __slots__ = ("_exposed", "_for_any", "_grants", "_headers", "_max_age", "_methods")

    def __init__(self, rule: CorsRule) -> None:
        credentials = _line("Allow-Credentials", ["true"] * rule.credentials)
        grants = {one: _line("Allow-Origin", [one]) + credentials for one in rule.origins}
        self._for_any = grants.pop(ANY_ORIGIN, b"")
        self._grants: dict[bytes | None, bytes] = {one.encode(): grants[one] for one in grants}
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
        if not self._for_any and origin not in self._grants:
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
        if grant := self._grants.get(request.header(b"origin")):
            lines += grant + self._exposed
        return lines + b"\r\n"


def _line(name: str, values: Iterable[str]) -> bytes:
    value = ", ".join(values)
    return f"Access-Control-{name}: {value}\r\n".encode() if value else b""
