"""Heads of HTTP/1.1 as the fields of HTTP/2, and back."""

import pytest

from gslb.http.forwarding import split_message
from gslb.http.http2.messages import (
    body_length,
    read_fields,
    request_fields,
    response_fields,
    write_head,
)
from gslb.http.own_responses import error_response
from gslb.http.request_head import CHUNKED
from gslb.http.response_head import UNTIL_CLOSE


def lowered(fields):
    """The fields as the codec sends them."""
    return [(name.lower(), value) for name, value in fields]


@pytest.mark.parametrize(
    ("lines", "length"),
    [
        (b"Content-Length: 12\r\n", 12),
        (b"Transfer-Encoding: chunked\r\n", CHUNKED),
        (b"", UNTIL_CLOSE),
        (b"Connection: Close\r\n", UNTIL_CLOSE),
    ],
)
def test_the_framing_is_read_and_left_out(lines, length):
    head = b"HTTP/1.1 404 No\r\nX-Two:  a b \r\n" + lines + b"Set-Cookie: a=b:c\r\n\r\n"
    assert body_length(head.lower(), UNTIL_CLOSE) == length
    length_fields = [(b"content-length", b"12")] if length == 12 else []
    assert lowered(response_fields(head)) == [
        (b":status", b"404"),
        (b"x-two", b"a b"),
        *length_fields,
        (b"set-cookie", b"a=b:c"),
    ]


def test_our_own_errors_keep_all_their_fields():
    data = error_response(
        502, "connect_failed", "no server", b"id", b"now", close=True, to_head=False, fields=None
    )
    head, body = split_message(data)
    assert dict(lowered(response_fields(head)))[b"x-gslb-error"] == b"connect_failed"
    assert body_length(head.lower(), UNTIL_CLOSE) == len(body)


def test_a_request_has_its_host_among_the_pseudo_fields():
    lines = b"Accept: */*\r\nHost: a.test\r\nTE: trailers\r\nConnection: TE\r\nTransfer-Encoding: chunked\r\n"
    head = b"POST /a?b HTTP/1.1\r\n" + lines + b"\r\n"
    assert lowered(request_fields(head, b"https")) == [
        (b":authority", b"a.test"),
        (b":method", b"POST"),
        (b":scheme", b"https"),
        (b":path", b"/a?b"),
        (b"accept", b"*/*"),
        (b"te", b"trailers"),
    ]


def test_a_line_break_in_a_field_makes_no_head():
    assert write_head(b"0", [(b"a", b"b")]) == b"0\r\na: b\r\n\r\n"
    assert write_head(b"0", [(b"a", b"b\r\n\r\nGET / HTTP/1.1")]) == b""


def test_blanks_around_values_and_connection_specific_fields_are_left_out():
    lines = b"A:\r\nB: \t\r\nC:x\r\nD:  a: b \t\r\nKEEP-alive: 1\r\nConnection-Id: 1\r\n"
    assert read_fields(b"HTTP/1.1 404 No: no\r\n" + lines + b"\r\n") == [
        (b"A", b""),
        (b"B", b""),
        (b"C", b"x"),
        (b"D", b"a: b"),
        (b"Connection-Id", b"1"),
    ]
