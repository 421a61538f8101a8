"""Chooses the HTTP version for a request to a server, and whether it shares a connection.

A server may close a whole HTTP/2 connection because of one request. nginx does so if a field has
more than 8 KiB (4 KiB before 1.19.7), or if a request has trailers. Such a request must not take
those of other clients with it.
"""

import re
from enum import Enum, auto

from gslb.http import grpc
from gslb.model import Pool

SHARED_HEAD_BYTES_MAX = 4_096

_IS_CHUNKED = re.compile(rb"\n(?i:transfer-encoding:)").search


class UpstreamProtocol(Enum):
    """The version of HTTP that is used on the connections to a server."""

    HTTP1 = auto()
    HTTP2 = auto()
    HTTP2_UNSHARED = auto()  # one request at a time, as with HTTP/1.1
    HTTP2_OPTIONAL = auto()  # if the server turns out not to speak it, its requests use HTTP/1.1


def protocols_of(pool: Pool) -> tuple[UpstreamProtocol, UpstreamProtocol | None]:
    """Return the protocol for most requests of a pool, and the alternative for some others."""
    if pool.http2:
        return UpstreamProtocol.HTTP2, UpstreamProtocol.HTTP2_UNSHARED
    if pool.http2_for_grpc:
        return UpstreamProtocol.HTTP1, UpstreamProtocol.HTTP2_OPTIONAL
    return UpstreamProtocol.HTTP1, None


def needs_alternative(alternative: UpstreamProtocol, request: bytes) -> bool:
    """Whether this HTTP/1.1 request takes the alternative protocol of `protocols_of`."""
    if alternative is UpstreamProtocol.HTTP2_OPTIONAL:
        return request.startswith(b"POST ") and grpc.is_call(request) and _may_share(request)
    return not _may_share(request)


def _may_share(request: bytes) -> bool:
    """Whether a request is safe to send on a connection that other clients use.

    Its head must be small, and it must have no trailers. Any chunked body may end with trailers,
    except that of a gRPC call.
    """
    end = request.find(b"\r\n\r\n", 0, SHARED_HEAD_BYTES_MAX)
    return end >= 0 and (_IS_CHUNKED(request, 0, end) is None or grpc.is_call(request))
