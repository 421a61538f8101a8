"""What a proxy must know about gRPC.

A call is a POST. Its response has the HTTP status 200, and the gRPC status in its trailers, or in
its head if there is no body.

References:
    doc/PROTOCOL-HTTP2.md and doc/statuscodes.md of the gRPC project.
"""

import re
from collections.abc import Iterable

from gslb.http.own_responses import ERRORS

_TYPE = rb"application/grpc(?![^+;\s])"  # not grpc-web, which is ordinary HTTP
_IS_TYPE = re.compile(_TYPE, re.IGNORECASE).match
_TYPE_LINE = re.compile(rb"\ncontent-type:[ \t]*+" + _TYPE, re.IGNORECASE).search

# The HTTP status that each gRPC status counts as, by its number. This is Envoy's mapping, except
# for two statuses that any client can cause, and that therefore must not count against a server:
# DEADLINE_EXCEEDED by a short deadline, and INTERNAL by a message that can't be decoded.
# Passive health checks do count both, because they give one client little weight.
_HTTP_STATUSES = {
    b"0": 200,  # OK
    b"1": 499,  # CANCELLED
    b"2": 500,  # UNKNOWN
    b"3": 400,  # INVALID_ARGUMENT
    b"4": 408,  # DEADLINE_EXCEEDED
    b"5": 404,  # NOT_FOUND
    b"6": 409,  # ALREADY_EXISTS
    b"7": 403,  # PERMISSION_DENIED
    b"8": 429,  # RESOURCE_EXHAUSTED
    b"9": 400,  # FAILED_PRECONDITION
    b"10": 409,  # ABORTED
    b"11": 400,  # OUT_OF_RANGE
    b"12": 501,  # UNIMPLEMENTED
    b"13": 501,  # INTERNAL
    b"14": 503,  # UNAVAILABLE
    b"15": 500,  # DATA_LOSS
    b"16": 401,  # UNAUTHENTICATED
}
DEADLINE_EXCEEDED = b"4"
_UNIMPLEMENTED = b"12"
INTERNAL = b"13"
_UNAVAILABLE = b"14"
_UNAUTHENTICATED = b"16"
# The gRPC status for each HTTP status of gslb's own errors. All others become UNAVAILABLE.
_GRPC_STATUSES = {
    400: INTERNAL,
    401: _UNAUTHENTICATED,
    404: _UNIMPLEMENTED,
    414: INTERNAL,
    431: INTERNAL,
    500: INTERNAL,
}

# The trailers of a response that can't be completed. Its stream doesn't know why it is ended.
BROKEN_OFF = (
    (b"grpc-status", _UNAVAILABLE),
    (b"grpc-message", b"gslb: the call was ended to move its client, or by a failure or a limit"),
)
HEALTH_CHECK_PATH = b"/grpc.health.v1.Health/Check"


def is_type(content_type: bytes) -> bool:
    """Whether a message with this Content-Type belongs to a call."""
    return _IS_TYPE(content_type) is not None


def is_call(request: bytes) -> bool:
    """Whether this HTTP/1.1 request is a gRPC call."""
    return _TYPE_LINE(request, 0, request.find(b"\r\n\r\n") + 2) is not None


def status_of(fields: Iterable[tuple[bytes, bytes]]) -> bytes | None:
    """Return the gRPC status in these fields, if they have one."""
    for name, value in fields:
        if name == b"grpc-status":
            return value
    return None


def http_status(status: bytes) -> int:
    """Return the HTTP status that a gRPC status counts as."""
    return _HTTP_STATUSES.get(status, 500)


def error_fields(status: int, fields: Iterable[tuple[bytes, bytes]]) -> list[tuple[bytes, bytes]]:
    """Translate one of gslb's own errors into a gRPC response; [] if the head is a server's."""
    lowered = ((name.lower(), value) for name, value in fields)
    kept = [field for field in lowered if not field[0].startswith((b":", b"content-", b"grpc-"))]
    reason = dict(kept).get(b"x-gslb-error")
    if reason is None:
        return []
    _, detail = ERRORS.get(reason.decode("latin-1"), (0, "the request was refused"))
    return [
        (b":status", b"200"),
        (b"content-type", b"application/grpc"),
        *kept,
        (b"grpc-status", _GRPC_STATUSES.get(status, _UNAVAILABLE)),
        (b"grpc-message", b"gslb: " + detail.encode()),
    ]
