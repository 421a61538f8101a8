"""Which requests share a connection of HTTP/2."""

import pytest

from gslb.balancer.proxy.servers.protocols import (
    SHARED_HEAD_BYTES_MAX,
    UpstreamProtocol,
    needs_alternative,
)

GRPC = b"Content-Type: application/grpc\r\n"
CHUNKED = b"Transfer-Encoding: chunked\r\n"
COOKIE = b"Cookie: " + b"a" * SHARED_HEAD_BYTES_MAX + b"\r\n"


@pytest.mark.parametrize(
    ("fields", "body", "is_unshared", "is_call_by_http2"),
    [
        (b"", b"", False, False),
        (b"", b"\r\n" + CHUNKED + GRPC + COOKIE, False, False),
        (COOKIE, b"", True, False),
        (CHUNKED, b"", True, False),
        (GRPC + CHUNKED, b"", False, True),
        (GRPC + COOKIE, b"", True, False),
    ],
    ids=[
        "small",
        "the body doesn't count",
        "large head",
        "chunked",
        "call",
        "call with a large head",
    ],
)
def test_only_requests_that_every_server_takes_share_a_connection(
    fields, body, is_unshared, is_call_by_http2
):
    request = b"POST / HTTP/1.1\r\nHost: a\r\n" + fields + b"\r\n" + body
    assert needs_alternative(UpstreamProtocol.HTTP2_UNSHARED, request) == is_unshared
    assert needs_alternative(UpstreamProtocol.HTTP2_OPTIONAL, request) == is_call_by_http2
