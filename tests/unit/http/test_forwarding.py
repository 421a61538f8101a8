"""What of a head is forwarded: lines left out, lines added, nothing between them touched."""

import pytest

from gslb.errors import HttpError
from gslb.http.forwarding import (
    Peer,
    client_scheme,
    forwarding_lines,
    request_lines,
    response_head,
    switch_head,
    trusted_request_id,
    upgrades,
    with_content_length,
    without_expect,
)
from gslb.http.request_head import CHUNKED, parse_request
from gslb.http.response_head import UNTIL_CLOSE, parse_response

PEER = Peer(b"192.0.2.9", False)
TRUSTED = Peer(b"2001:db8::9", True)


def is_configured(name: str) -> bool:
    return name == "b"


def forwarded(data: bytes, peer: Peer = PEER) -> list[bytes]:
    """The lines of the head that a server gets."""
    request = parse_request(data)
    assert request is not None
    host = request.host or b"default.example"
    scheme = client_scheme(request.specials, peer)
    out = data[: request.end - 2] if request.is_plain else request_lines(request, peer, host)
    out += forwarding_lines(peer, host, request.specials, b"", scheme, is_configured)
    out += b"id-1\r\n\r\n"
    again = parse_request(out)  # what we send is valid by our own rules
    assert again is not None
    assert (again.length, again.target, again.minor) == (request.length, request.target, 1)
    return out.split(b"\r\n")[:-2]


def test_order_and_bytes_of_what_stays_are_kept():
    data = b"GET / HTTP/1.1\r\nB:  x \r\nHost: a\r\nConnection: close\r\nA: \xff\t\r\nKeep-Alive: 1\r\nb: y\r\n\r\n"
    assert forwarded(data)[:5] == [b"GET / HTTP/1.1", b"B:  x ", b"Host: a", b"A: \xff\t", b"b: y"]


def test_an_absolute_target_replaces_host():
    lines = forwarded(b"GET http://b.example:81/x HTTP/1.1\r\nA: b\r\nHost: a.example\r\n\r\n")
    assert lines[:3] == [b"GET /x HTTP/1.1", b"Host: b.example:81", b"A: b"]
    assert b"X-Forwarded-Host: b.example:81" in lines


def test_http_1_0_is_forwarded_as_1_1_with_a_host():
    assert forwarded(b"GET / HTTP/1.0\r\nA: b\r\n\r\n")[:3] == [
        b"GET / HTTP/1.1",
        b"Host: default.example",
        b"A: b",
    ]


def test_framing_is_said_anew():
    lines = forwarded(
        b"POST / HTTP/1.1\r\nHost: a\r\ntransfer-encoding:CHUNKED\r\nTrailer: X-Sum\r\n\r\n"
    )
    assert lines[2:4] == [b"Trailer: X-Sum", b"Transfer-Encoding: chunked"]
    assert b"Trailer: X-Sum" not in forwarded(
        b"GET / HTTP/1.1\r\nHost: a\r\nTrailer: X-Sum\r\n\r\n"
    )


def test_te_is_said_anew_only_for_trailers():
    assert b"TE: trailers" not in forwarded(
        b"GET / HTTP/1.1\r\nHost: a\r\nConnection: te\r\nTE: gzip\r\n\r\n"
    )
    lines = forwarded(b"GET / HTTP/1.1\r\nHost: a\r\nTE: gzip, trailers\r\n\r\n")
    assert lines[2:4] == [b"TE: trailers", b"Connection: TE"]


def test_fields_that_connection_names_are_left_out_whatever_their_case():
    lines = forwarded(
        b"GET / HTTP/1.1\r\nHost: a\r\nx-HOP: 1\r\nConnection: X-Hop, cookie\r\nCookie: a\r\nA: b\r\n\r\n"
    )
    assert lines[:3] == [b"GET / HTTP/1.1", b"Host: a", b"A: b"]


def test_ipv6_is_quoted_in_forwarded():
    lines = forwarded(b"GET / HTTP/1.1\r\nHost: a:80\r\n\r\n", Peer(b"2001:db8::1", False))
    assert b'Forwarded: for="[2001:db8::1]";host="a:80";proto=http' in lines
    assert b"X-Forwarded-For: 2001:db8::1" in lines


CLAIMS = (
    b"GET / HTTP/1.1\r\nHost: a\r\nX-Forwarded-For: b\r\nForwarded: for=b\r\nX-Forwarded-Proto: https\r\n"
    b"X-Real-IP: b\r\n\r\n"
)


def test_forwarded_headers_are_replaced_if_untrusted_and_extended_if_trusted():
    lines = forwarded(CLAIMS)
    assert b"X-Forwarded-For: 192.0.2.9" in lines
    assert b"X-Forwarded-Proto: http" in lines
    assert b"X-Real-IP: 192.0.2.9" in lines
    lines = forwarded(CLAIMS, TRUSTED)
    assert b"X-Forwarded-For: b, 2001:db8::9" in lines
    assert b"X-Forwarded-Proto: https" in lines
    assert b'Forwarded: for=unknown, for="[2001:db8::9]";host=a;proto=https' in lines
    assert b"X-Real-IP: 2001:db8::9" in lines


@pytest.mark.parametrize(
    ("sent", "scheme", "host"),
    [
        (b"X-Forwarded-Proto: https\r\n", b"https", b"a"),
        (b"X-Forwarded-Proto: https, http\r\nX-Forwarded-Host: b:8443\r\n", b"https", b"b:8443"),
        (b"X-Forwarded-Proto: wss\r\nX-Forwarded-Host: b, c\r\n", b"wss", b"b"),
        (b"X-Forwarded-Host: A:8443\r\n", b"http", b"A:8443"),
        (b"X-Forwarded-Host: evil, b\r\n", b"http", b"a"),
        (b"X-Forwarded-Host: b:80@evil\r\n", b"http", b"a"),
        (b'X-Forwarded-Proto: "\r\nX-Forwarded-Host: b;for=c\r\n', b"http", b"a"),
    ],
)
def test_all_fields_say_the_same_scheme_and_host(sent, scheme, host):
    """Rails believes Forwarded, and redirected for ever if only X-Forwarded-Proto said https."""
    lines = forwarded(b"GET / HTTP/1.1\r\nHost: a\r\n" + sent + b"\r\n", Peer(b"10.0.0.1", True))
    assert {b"X-Forwarded-Proto: " + scheme, b"X-Forwarded-Host: " + host} <= set(lines)
    quoted = b'"' + host + b'"' if b":" in host else host
    assert b"Forwarded: for=10.0.0.1;host=" + quoted + b";proto=" + scheme in lines


@pytest.mark.parametrize(
    ("header", "listed", "elements"),
    [
        (
            "x-forwarded-for",
            b"192.0.2.1:80, 2001:db8::1",
            b'for="192.0.2.1:80", for="[2001:db8::1]"',
        ),
        (
            "forwarded",
            b"192.0.2.1, 2001:db8::1, unknown",
            b'For=192.0.2.1;proto=https, for="[2001:db8::1]:80", for=_x',
        ),
    ],
)
def test_both_fields_name_the_addresses_of_the_one_that_the_proxy_writes(header, listed, elements):
    fields = {"x-forwarded-for": listed, "forwarded": elements} | {
        "forwarded" if header == "x-forwarded-for" else "x-forwarded-for": b"for=192.0.2.66"
    }
    head = b"GET / HTTP/1.1\r\nHost: a\r\n" + b"".join(
        b"%b: %b\r\n" % (k.encode(), v) for k, v in fields.items()
    )
    lines = forwarded(head + b"\r\n", Peer(b"10.0.0.1", True, real_ip_header=header))
    assert b"X-Forwarded-For: " + listed + b", 10.0.0.1" in lines
    assert b"Forwarded: " + elements + b", for=10.0.0.1;host=a;proto=http" in lines


@pytest.mark.parametrize(
    ("sent", "kept"),
    [
        (b'for=192.0.2.1;host="b:81"', b'for=192.0.2.1;host="b:81"'),
        (b'Host=evil, for="[::1]:80";host=b;proto=https', b'for=unknown, for="[::1]";proto=https'),
        (b'host="b;@evil", for=192.0.2.1', b"for=unknown, for=192.0.2.1"),
        (b'for=10.0.0.2;host = "evil, for=192.0.2.1', b"for=unknown"),
    ],
)
def test_forwarded_keeps_only_configured_hosts(sent, kept):
    head = b"GET / HTTP/1.1\r\nHost: a\r\nForwarded: " + sent + b"\r\n\r\n"
    lines = forwarded(head, Peer(b"10.0.0.1", True, real_ip_header="forwarded"))
    assert b"Forwarded: " + kept + b", for=10.0.0.1;host=a;proto=http" in lines


@pytest.mark.parametrize(
    ("value", "believed"),
    [(b"abc", b"abc"), (b"a b", None), (b"", None), (b"a" * 129, None), (b"\xff", None)],
)
def test_a_request_id_is_believed_from_a_trusted_proxy_if_it_is_one(value, believed):
    request = parse_request(b"GET / HTTP/1.1\r\nHost: a\r\nX-Request-Id: " + value + b"\r\n\r\n")
    assert trusted_request_id(request.specials, TRUSTED) == believed
    assert trusted_request_id(request.specials, PEER) is None


@pytest.mark.parametrize(
    ("data", "plain"),
    [
        (b"GET / HTTP/1.1\r\nHost: a\r\n\r\n", True),
        (b"GET / HTTP/1.1\r\nHost: a\r\nConnection: Keep-Alive\r\n\r\n", True),
        (b"GET / HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n", True),
        (b"GET / HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: Chunked\r\n\r\n", False),
        (b"GET / HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n", False),
        (b"GET / HTTP/1.1\r\nHost: a\r\nConnection: keep-alive, b\r\n\r\n", False),
        (b"GET / HTTP/1.1\r\nHost: a\r\nTE: trailers\r\n\r\n", False),
        (b"GET / HTTP/1.0\r\nHost: a\r\n\r\n", False),
        (b"GET / HTTP/1.2\r\nHost: a\r\n\r\n", False),
        (b"GET http://a/ HTTP/1.1\r\nHost: a\r\n\r\n", False),
    ],
)
def test_is_plain_detects_requests_that_need_no_header_rewriting(data, plain):
    assert parse_request(data).is_plain is plain


@pytest.mark.parametrize("value", [b" chunked\t", b"chunked\t", b"\tchunked", b" chunked "])
def test_a_server_gets_chunked_without_unusual_whitespace(value):
    data = b"POST / HTTP/1.1\r\nHost: a\r\nTransfer-Encoding:%b\r\n\r\n" % value
    assert not parse_request(data).is_plain
    assert b"Transfer-Encoding: chunked" in forwarded(data)


# Responses


def answered(data: bytes, length: int | None, close: bool = False) -> list[bytes]:
    out = response_head(parse_response(data), length, close, b"now")
    assert parse_response(out) is not None
    return out.split(b"\r\n")[:-2]


def test_response_drops_hop_by_hop_headers_and_gets_a_date():
    data = (
        b"HTTP/1.0 200 Fine\r\nConnection: keep-alive, a\r\nA: 1\r\nKeep-Alive: 5\r\n"
        b"B: 2\r\nContent-Length: 2\r\n\r\n"
    )
    assert answered(data, 2) == [b"HTTP/1.1 200 Fine", b"B: 2", b"Content-Length: 2", b"Date: now"]
    assert answered(data, 2, close=True)[-1] == b"Connection: close"


def test_a_servers_own_date_stays():
    assert answered(b"HTTP/1.1 200 OK\r\nDate: then\r\n\r\n", UNTIL_CLOSE) == [
        b"HTTP/1.1 200 OK",
        b"Date: then",
    ]


def test_framing_for_the_client():
    chunked = b"HTTP/1.1 200 OK\r\nDate: x\r\nTransfer-Encoding: chunked\r\nTrailer: y\r\n\r\n"
    assert answered(chunked, CHUNKED)[2:] == [b"Trailer: y", b"Transfer-Encoding: chunked"]
    assert answered(chunked, UNTIL_CLOSE) == [b"HTTP/1.1 200 OK", b"Date: x"]
    bare = b"HTTP/1.1 200 OK\r\nDate: x\r\n\r\n"
    assert answered(bare, CHUNKED)[2:] == [b"Transfer-Encoding: chunked"]
    assert answered(bare, None)[2:] == []


@pytest.mark.parametrize("status", [103, 204])
def test_no_framing_where_there_must_be_none(status):
    for field in (b"Content-Length: 5", b"Transfer-Encoding: chunked"):
        lines = answered(b"HTTP/1.1 %d X\r\nDate: x\r\n%b\r\n\r\n" % (status, field), None)
        assert lines == [b"HTTP/1.1 %d X" % status, b"Date: x"]


def test_a_304_keeps_the_length_it_speaks_of():
    assert b"Content-Length: 5" in answered(b"HTTP/1.1 304 X\r\nContent-Length: 5\r\n\r\n", None)


UPGRADE_REQUEST = b"GET / HTTP/1.1\r\nHost: a\r\nConnection: Upgrade\r\nUpgrade: %b\r\n"
ALLOWED = frozenset({b"websocket", b"chat/2"})


@pytest.mark.parametrize(
    ("data", "offered"),
    [
        (UPGRADE_REQUEST % b"websocket" + b"\r\n", b"websocket"),
        (UPGRADE_REQUEST % b"h2c, Chat/2 ,WebSocket" + b"\r\n", b"chat/2, websocket"),
        (UPGRADE_REQUEST % b"h2c" + b"\r\n", b""),
        (UPGRADE_REQUEST % b"websocket" + b"Content-Length: 3\r\n\r\n", b""),
        (UPGRADE_REQUEST % b"websocket" + b"Transfer-Encoding: chunked\r\n\r\n", b""),
        (b"GET / HTTP/1.1\r\nHost: a\r\nUpgrade: websocket\r\n\r\n", b""),
    ],
)
def test_only_protocols_that_may_be_switched_to_are_offered(data, offered):
    head = parse_request(data)
    assert upgrades(head, ALLOWED) == offered
    out = request_lines(head, PEER, b"a", offered) + b"\r\n"
    assert parse_request(out).upgrade == offered


def test_the_server_may_switch_to_what_was_offered_only():
    data = b"HTTP/1.1 101 X\r\nUpgrade: WebSocket\r\nConnection: upgrade, X-Hop\r\nX-Hop: 1\r\nX-Keep: 2\r\n\r\nmore"
    head = parse_response(data)
    out = switch_head(head, b"chat/2, websocket")
    assert (
        out == b"HTTP/1.1 101 X\r\nX-Keep: 2\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n"
    )
    for offered in (b"", b"chat/2", b"web"):
        with pytest.raises(HttpError, match="didn't request"):
            switch_head(head, offered)


# Buffered bodies

CHUNKED_HEAD = b"POST / HTTP/1.1\r\nHost: a\r\ntransfer-encoding: chunked\r\n\r\n"


def test_a_length_replaces_the_transfer_encoding():
    head = b"POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 7\r\n\r\n"
    assert with_content_length(CHUNKED_HEAD, 7) == head


def test_expect_is_removed_from_the_head_only():
    body = b"\nExpect: a\n"
    message = b"PUT / HTTP/1.1\r\nHost: a\r\nEXPECT: 100-continue\r\n\r\n" + body
    assert without_expect(message) == b"PUT / HTTP/1.1\r\nHost: a\r\n\r\n" + body
