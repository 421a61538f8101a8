"""A request of HTTP/2 gets the same parsed head as it would from the parser."""

from itertools import permutations

import pytest

from gslb.errors import HttpError
from gslb.http.forwarding import Peer, request_lines
from gslb.http.http2.request_layout import write_request
from gslb.http.request_head import parse_request

START = {b":method": b"GET", b":scheme": b"https", b":authority": b"a.test", b":path": b"/a?b"}


def meaning(head):
    """All that a head says, however its lines are grouped."""
    lines = request_lines(head, Peer(b"192.0.2.1", trusted=True), head.host)
    facts = vars(head).keys() - {"first_lines", "special_lines"}
    return lines if head.special_lines else b"", {name: getattr(head, name) for name in facts}


def test_cookies_are_joined_and_the_authority_replaces_host():
    fields = (b"cookie", b"a=1"), (b"x%b", b"%s"), (b"host", b"other"), (b"cookie", b"b=2")
    assert write_request([*START.items(), *fields])[:2] == (
        b"GET /a?b HTTP/1.1\r\nHost: a.test\r\nx%b: %s\r\ncookie: a=1; b=2\r\n\r\n",
        b"a.test",
    )


@pytest.mark.parametrize(
    "name", [b":method", b":authority", b":path", b"x", b"cookie", b"content-length", b"te"]
)
def test_every_byte_is_judged_as_over_http_1(name):
    value = START.get(name, b"1")
    for byte in (bytes([code]) for code in range(256)):
        for change in ({name: value + byte}, {name: byte + value}, {b"a" + byte + b"(": b"1"}):
            head, _, parsed = write_request([*(START | change).items()])
            assert (head == b"") == (byte == b"\n")
            assert parsed is None or meaning(parse_request(head)) == meaning(parsed)


FIELDS = [
    (b"te", b"trailers"),
    (b"te", b""),
    (b"x-forwarded-for", b"192.0.2.1"),
    (b"x-forwarded-port", b"1"),
    (b"client.cert", b"a"),
    (b"expect", b"100-continue"),
    (b"transfer-encoding", b"chunked"),
    (b"content-length", b"1"),
    (b"content_length", b"1"),
    (b"cookie", b"te: a"),
    (b"a", b"b"),
]


def test_special_fields_are_judged_as_over_http_1_in_any_order():
    for fields in permutations(FIELDS, 3):
        head, _, parsed = write_request([*START.items(), *fields])
        if parsed is None:
            with pytest.raises(HttpError):
                parse_request(head)
        else:
            assert meaning(parse_request(head)) == meaning(parsed)


@pytest.mark.parametrize(
    "fields",
    [
        [(b"content-length", b"")],
        [(b"content-length", b"1")] * 2,
        [(b"Host", b"b")],
        [(b"a", b"b\r\nc: d")],
        [(b"a", b"b")] * 128,
        [(b"a", b"b" * 8_192)],
    ],
)
def test_invalid_and_large_heads_are_left_to_the_parser(fields):
    assert write_request([*START.items(), *fields])[2] is None
