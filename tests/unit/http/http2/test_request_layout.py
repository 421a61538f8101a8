"""A request of HTTP/2 skips the parser only if the parser would forward it unchanged."""

import pytest

from gslb.http.http2.request_layout import write_request
from gslb.http.request_head import parse_request

START = {b":method": b"GET", b":scheme": b"https", b":authority": b"a.test", b":path": b"/a?b"}


def test_cookies_are_joined_and_the_authority_replaces_host():
    fields = (b"cookie", b"a=1"), (b"x%b", b"%s"), (b"host", b"other"), (b"cookie", b"b=2")
    assert write_request([*START.items(), *fields])[:2] == (
        b"GET /a?b HTTP/1.1\r\nHost: a.test\r\nx%b: %s\r\ncookie: a=1; b=2\r\n\r\n",
        b"a.test",
    )


@pytest.mark.parametrize(
    "name", [b":method", b":authority", b":path", b"x", b"cookie", b"content-length"]
)
def test_every_byte_is_judged_as_over_http_1(name):
    value = START.get(name, b"1")
    for byte in (bytes([code]) for code in range(256)):
        for change in ({name: value + byte}, {name: byte + value}, {b"a" + byte + b"(": b"1"}):
            head, _, plain = write_request([*(START | change).items()])
            assert (head == b"") == (byte == b"\n")
            assert plain is None or vars(parse_request(head)) == vars(plain)


@pytest.mark.parametrize(
    "fields",
    [
        [(b"transfer-encoding", b"chunked")],
        [(b"content_length", b"1")],
        [(b"content-length", b"")],
        [(b"content-length", b"1")] * 2,
        [(b"Host", b"b")],
        [(b"x-forwarded-for", b"192.0.2.1")],
        [(b"client.cert", b"a")],
        [(b"a", b"b\r\nc: d")],
        [(b"a", b"b")] * 128,
        [(b"a", b"b" * 8_192)],
    ],
)
def test_special_fields_and_large_heads_are_not_plain(fields):
    assert write_request([*START.items(), *fields])[2] is None
