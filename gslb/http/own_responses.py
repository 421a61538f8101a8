"""The responses that gslb generates itself: errors, and the region's self-report.

The body of an error is JSON: `{"error": code, "status": 502, "detail": …, "request_id": …}`. The
code is also in `X-Gslb-Error`. An error reveals no servers and no addresses.
"""

import json
import re
from functools import lru_cache
from http import HTTPStatus

from gslb.http.region_hop import MISDIRECTED
from gslb.http.request_head import ALLOWED_METHODS
from gslb.model.routes import ErrorPage

WELL_KNOWN = b"/.well-known/gslb"
# The same at a region node, but with the status 503 while a balancer should use the other nodes.
READY_PATH = WELL_KNOWN + b"/ready"
REGION_PATHS = (WELL_KNOWN, READY_PATH)
HEALTH_AGENT = b"\r\nUser-Agent: gslb-health\r\n"  # identifies health checks
PADDING = b" " * 1500  # makes a response longer than one packet
RETRY_AFTER_S = 1
_JSON = b"application/json"
_STATUS_LINES = {one.value: b"HTTP/1.1 %d %b" % (one, one.phrase.encode()) for one in HTTPStatus}
_to_json = json.JSONEncoder().encode
_find_reason = re.compile(rb"\nX-Gslb-Error: ([a-z_]++)\r", re.IGNORECASE).search

# The codes of the proxy's own errors, with their status and detail.
ERRORS = {
    "login_required": (401, "a user name and its password are required here"),
    "forbidden": (
        403,
        "this client is not allowed here, or at a path that this one may be read as",
    ),
    "certificate_required": (403, "a client certificate is required here"),
    "no_route": (404, "no route matches this request"),
    "request_timeout": (408, "the request did not arrive in time"),
    "body_too_large": (413, "the request's body is larger than is allowed here"),
    "route_differs": (MISDIRECTED, "in this region, the host doesn't get the route of its service"),
    "wrong_region": (MISDIRECTED, "this region doesn't serve the host; connect again"),
    "bad_rewrite": (500, "the route's rewrite made the request target invalid"),
    "internal_error": (500, "an unexpected error has occurred; the node's log has the details"),
    "rate_limited": (429, "too many requests; try again after the time in Retry-After"),
    "login_busy": (429, "too many passwords are waiting to be checked; try again"),
    "connect_failed": (502, "the server could not be reached"),
    "upstream_closed": (502, "the server closed the connection without an answer"),
    "tls_failed": (
        502,
        "no TLS connection to the server: its certificate or its TLS settings are wrong",
    ),
    "bad_response": (502, "the server's answer was not valid HTTP"),
    "sign_on_failed": (502, "the server for single sign-on gave no valid answer in time"),
    "sign_on_unavailable": (503, "no server for single sign-on is available"),
    "passwords_unavailable": (503, "this node can't check passwords"),
    "no_healthy_server": (503, "no server of this pool is available"),
    "maintenance": (503, "this service is down for maintenance; try again later"),
    "failback_pending": (503, "this region is held for manual failback"),
    "not_leader": (503, "another region leads this service; connect again"),
    "stream_moved": (503, "another region has taken over; connect again"),
    "servers_full": (503, "all servers of this pool are at their limit; try again"),
    "servers_overloaded": (503, "the servers for this request are overloaded; try again"),
    "streams_full": (503, "too many streams are open to the servers of this pool; try again"),
    "queue_full": (503, "too many requests are waiting for a server of this pool; try again"),
    "queue_timeout": (503, "all servers of this pool were at their limit for too long; try again"),
    "concurrency_limited": (503, "too many concurrent requests; try again"),
    "client_limited": (503, "this client uses too much of a scarce resource; try again"),
    "too_many_connections": (503, "this node has reached its connection limit; try again"),
    "overloaded": (503, "this node is overloaded; try again"),
    "server_busy": (503, "this node has no descriptor or port for a connection to the server"),
    "connect_timeout": (504, "the server did not accept the connection in time"),
    "total_timeout": (504, "the request took too long in total"),
    "first_byte_timeout": (504, "the server did not answer in time"),
}
# The header lines that an error with this status has by default.
_DEFAULT_FIELDS = {
    405: b"Allow: " + ALLOWED_METHODS + b"\r\n",
    503: b"Retry-After: %d\r\n" % RETRY_AFTER_S,
}


def error_response(
    status: int,
    reason: str,
    detail: str,
    request_id: bytes,
    date: bytes,
    *,
    close: bool,
    to_head: bool,
    fields: bytes | None = None,
    page: ErrorPage | None = None,
) -> bytes:
    """Build a complete error response.

    Args:
        status: The status code.
        reason: The code of the error, which is also sent in X-Gslb-Error.
        detail: A human-readable message.
        request_id: The id of the request, in printable ASCII.
        date: The current time as an IMF-fixdate.
        close: Whether the connection closes after this response.
        to_head: Whether the request was HEAD, so that there is no body.
        fields: Whole lines that replace the default fields for the status.
        page: Replaces the JSON body.
    """
    if fields is None:
        fields = _DEFAULT_FIELDS.get(status, b"")
    lines = b"X-Gslb-Error: %b\r\nX-Request-Id: %b\r\n%b" % (reason.encode(), request_id, fields)
    if page is None:
        quoted_id = _to_json(request_id.decode("ascii")).encode()
        content_type, body = _JSON, b"%b%b}\n" % (_body_start(status, reason, detail), quoted_id)
    else:
        content_type, body = page.content_type, page.body
    return _response(status, content_type, body, date, lines, close=close, to_head=to_head)


@lru_cache(128)
def _body_start(status: int, reason: str, detail: str) -> bytes:
    """Return the JSON of an error, up to the value of its last key."""
    error = {"error": reason, "status": status, "detail": detail, "request_id": None}
    return _to_json(error).encode().removesuffix(b"null}")


def handed_back(error: bytes) -> bytes:
    """Give an error the status with which a region hands a request back to the node that sent it.

    The rest stays as a client would get it, for the case that no other region can take the request.
    """
    return _with_status(error, MISDIRECTED)


def is_own_error(data: bytes, head_end: int) -> bool:
    """Whether a response comes from a node, and not from one of its servers."""
    return _find_reason(data, 0, head_end) is not None


def restored_error(data: bytes, head_end: int) -> bytes:
    """Undo `handed_back`. A response that is none of ERRORS stays as it is."""
    match = _find_reason(data, 0, head_end)
    error = ERRORS.get(match[1].decode()) if match else None
    return data if error is None else _with_status(data, error[0])


def _with_status(response: bytes, status: int) -> bytes:
    return response[:8] + _STATUS_LINES[status][8:] + response[response.index(b"\r\n") :]


def self_report_response(
    report: bytes, date: bytes, *, close: bool, to_head: bool, status: int = 200
) -> bytes:
    """Build a complete response with the body `report`."""
    return _response(status, _JSON, report, date, b"", close=close, to_head=to_head)


def challenge_response(key_authorization: bytes, date: bytes, *, close: bool) -> bytes:
    """Build the complete response to an HTTP challenge (RFC 8555 §8.3)."""
    content_type = b"application/octet-stream"
    return _response(200, content_type, key_authorization, date, b"", close=close, to_head=False)


def _response(
    status: int,
    content_type: bytes,
    body: bytes,
    date: bytes,
    fields: bytes,
    *,
    close: bool,
    to_head: bool,
) -> bytes:
    return (
        b"%b\r\nDate: %b\r\nContent-Type: %b\r\nContent-Length: %d\r\n"
        b"Cache-Control: no-store\r\n%b%b\r\n%b"
    ) % (
        _STATUS_LINES[status],
        date,
        content_type,
        len(body),
        fields,
        b"Connection: close\r\n" if close else b"",
        b"" if to_head else body,
    )
