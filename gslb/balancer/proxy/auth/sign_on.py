"""What single sign-on asks its pool, and what the answer means for the client's request."""

import re
from functools import lru_cache, partial
from http import HTTPStatus

from gslb.balancer.proxy.exchange import Challenge, HttpExchange, LoginAdmission, OwnResponse
from gslb.balancer.proxy.identity import SETS_MAX, removal_of, unverifiable_fields
from gslb.balancer.routing.rewrite import HeaderEdits
from gslb.balancer.routing.sign_in import sign_in_url
from gslb.http.client_address import address_text
from gslb.http.forwarding import SUBREQUEST_FIELDS, response_head, split_message
from gslb.http.request import Request
from gslb.http.request_head import HOP_BY_HOP
from gslb.http.response_head import ResponseHead
from gslb.http.variables import RequestVariables
from gslb.model import ForwardAuth, HeadEdits

_OF_BODY = "content-length", "content-type", "content-encoding", "expect", "trailer"
# Sign-on services decide by these, and take them for ours. Even a trusted proxy may have passed on
# those of its client.
_OF_PROXY = "forwarded", "x-real-ip", "x-original-method", "x-original-uri", "x-original-url"
_NOT_ASKED_WITH = *_OF_BODY, *_OF_PROXY, *map(bytes.decode, HOP_BY_HOP)
_remove_forwarded = re.compile(rb"\n(?i:x-forwarded-)[^\n]*+").sub
_DESCRIPTION = "".join(f"{name}: %b\r\n" for name in SUBREQUEST_FIELDS).encode()
_QUESTION = b"GET %b HTTP/1.1\r%b" + _DESCRIPTION + b"\r\n"
_WITHOUT_BODY = HTTPStatus.NO_CONTENT, HTTPStatus.NOT_MODIFIED


def question(auth: ForwardAuth, exchange: HttpExchange, reserved: tuple[str, ...]) -> bytes:
    """Build the subrequest: a GET with the client's fields, except for the `reserved` ones.

    Authorization and Cookie stay even then, because they hold what is to be checked.
    """
    head = _removal_for(reserved).apply(split_message(exchange.as_received)[0])
    client = address_text(exchange.verified_client())
    message = _QUESTION % (
        auth.path.encode(),
        _remove_forwarded(b"", head[head.index(b"\n") : -2]),
        exchange.method,
        _scheme(exchange),
        exchange.sent_host.encode(),
        exchange.target,
        client,
        client,
    )
    if not auth.subrequest_headers:
        return message
    # A sign-on service may admit by `{client}`, so that must be the address of the access rules.
    request = Request(exchange.method, exchange.sent_host, exchange.target, exchange.head, client)
    region = exchange.request.runtime.balancer.region
    variables = RequestVariables(
        request, has_tls=exchange.uses_tls, request_id=exchange.request_id, region=region
    )
    return _setting_of(auth.subrequest_headers).apply(message, variables)


@lru_cache(SETS_MAX)
def _setting_of(fields: tuple[tuple[str, str], ...]) -> HeaderEdits:
    """Return the edits that replace the client's fields in any spelling, even by nothing."""
    return HeaderEdits(HeadEdits(set=fields))


@lru_cache(SETS_MAX)
def _removal_for(reserved: tuple[str, ...]) -> HeaderEdits:
    return removal_of((*_NOT_ASKED_WITH, *unverifiable_fields(reserved)))


def cookies_of(head: ResponseHead) -> bytes:
    """Return the Set-Cookie lines of a response."""
    return _lines(head, ("Set-Cookie",))


def verdict(
    auth: ForwardAuth,
    exchange: HttpExchange,
    head: ResponseHead,
    body: bytes,
    edits: HeaderEdits | None,
) -> LoginAdmission | Challenge | OwnResponse:
    """Judge the response to `question`. The result lacks its cookies, which every response gets."""
    if head.status < HTTPStatus.MULTIPLE_CHOICES:
        return LoginAdmission(_lines(head, auth.headers))

    if head.status == HTTPStatus.UNAUTHORIZED and auth.sign_in and _is_for_page(exchange):
        start = (
            b"HTTP/1.1 302 Found\r\nLocation: %b\r\nContent-Length: 0\r\nCache-Control: no-store\r\n"
            % sign_in_url(auth.sign_in, exchange, _scheme(exchange))
        )
        return Challenge(
            OwnResponse(HTTPStatus.FOUND, "sign_in", lambda one: one.own_head(start), edits)
        )
    build = partial(_passed_on, head, body)
    if head.status >= HTTPStatus.INTERNAL_SERVER_ERROR:
        return OwnResponse(head.status, "sign_on_failed", build, edits)
    return Challenge(OwnResponse(head.status, "sign_on_refused", build, edits))


def _is_for_page(exchange: HttpExchange) -> bool:
    """Whether a person will see the response. A script could do nothing with a login page."""
    accepts_html = b"text/html" in (exchange.header(b"accept") or b"")
    return exchange.method == b"GET" and accepts_html and not exchange.upgrade


def _passed_on(head: ResponseHead, body: bytes, exchange: HttpExchange) -> bytes:
    writer = exchange.connection.writer
    lines = response_head(head, 0, writer.closing, writer.runtime.date)
    lines = removal_of(("Content-Length", "Set-Cookie", "X-Request-Id")).apply(lines)[:-2]
    if head.status not in _WITHOUT_BODY:
        lines += b"Content-Length: %d\r\n" % len(body)
    sent = b"" if exchange.method == b"HEAD" else body
    return b"%bX-Request-Id: %b\r\n\r\n%b" % (lines, exchange.request_id, sent)


def _scheme(exchange: HttpExchange) -> bytes:
    return b"https" if exchange.uses_tls else b"http"


def _lines(head: ResponseHead, names: tuple[str, ...]) -> bytes:
    return b"".join(_line_pattern(names).findall(head.data, 0, head.end)) if names else b""


@lru_cache(SETS_MAX)
def _line_pattern(names: tuple[str, ...]) -> re.Pattern[bytes]:
    return re.compile(rb"(?im)^(?:%b):[^\n]*+\n" % "|".join(map(re.escape, names)).encode())
