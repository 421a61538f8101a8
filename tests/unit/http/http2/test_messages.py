"""Heads of HTTP/1.1 as the fields of HTTP/2, and back."""

import pytest

from gslb.http.http2.messages import (
    plain_response_fields,
    read_request,
    read_response,
    write_head,
    write_lines,
)
from gslb.http.own_responses import error_response
from gslb.http.request_head import CHUNKED
from gslb.http.response_head import UNTIL_CLOSE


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
    head = read_response(
        b"HTTP/1.1 404 No\r\nX-Two:  a b \r\n" + lines + b"Set-Cookie: a=b:c\r\n\r\nbody: 1\r\n"
    )
    assert (head.status, head.length) == (404, length)
    length_fields = [(b"content-length", b"12")] if length == 12 else []
    assert head.fields == [
        (b":status", b"404"),
        (b"x-two", b"a b"),
        *length_fields,
        (b"set-cookie", b"a=b:c"),
    ]


def test_our_own_errors_keep_all_their_fields():
    data = error_response(
        502, "connect_failed", "no server", b"id", b"now", close=True, to_head=False, fields=None
    )
    head = read_response(data)
    assert data[head.end :].startswith(b'{"error"')
    assert dict(head.fields)[b"x-gslb-error"] == b"connect_failed"
    assert head.length == len(data) - head.end


def test_a_request_has_its_host_among_the_pseudo_fields():
    lines = b"Accept: */*\r\nHost: a.test\r\nTE: trailers\r\nConnection: TE\r\nTransfer-Encoding: chunked\r\n"
    head = read_request(b"POST /a?b HTTP/1.1\r\n" + lines + b"\r\n0\r\n\r\n", b"https")
    assert head.fields == [
        (b":authority", b"a.test"),
        (b":method", b"POST"),
        (b":scheme", b"https"),
        (b":path", b"/a?b"),
        (b"accept", b"*/*"),
        (b"te", b"trailers"),
    ]
    assert (head.length, head.upgrades) == (CHUNKED, False)


def test_a_line_break_in_a_field_makes_no_head():
    assert (
        write_head(b"0", write_lines([(b":status", b"200"), (b"a", b"b")])) == b"0\r\na: b\r\n\r\n"
    )
    assert write_head(b"0", write_lines([(b"a", b"b\r\n\r\nGET / HTTP/1.1")])) == b""


def test_a_plain_response_has_the_same_fields_as_if_it_was_parsed():
    lines = b"A:\r\nB: \t\r\nC:x\r\nD:  a: b \t\r\nConnection: keep-alive\r\nConnection-Id: 1\r\n"
    head = b"HTTP/1.1 404 No: no\r\n" + lines + b"Content-Length: 1\r\n\r\n"
    fields = [(name.lower(), value) for name, value in plain_response_fields(head)]
    assert fields == read_response(head).fields
