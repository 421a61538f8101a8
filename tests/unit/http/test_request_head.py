"""Request heads: what is read from them, and what is refused. See also test_heads_reference.py."""

import contextlib

import pytest
from hypothesis import given

from gslb.errors import HttpError
from gslb.http.request_head import (
    CHUNKED,
    FIELDS_MAX,
    HEAD_BYTES_MAX,
    TARGET_BYTES_MAX,
    RequestParser,
    connection_options,
    parse_length,
    parse_request,
    request_parser,
)
from tests.support.inputs.random_input import RANDOMS, noise

BROWSER = (
    b"GET /catalogue/a.html?x=1&y=%20 HTTP/1.1\r\nHost: www.example.com:8080\r\nConnection: keep-alive\r\n"
    b'sec-ch-ua: "Chromium";v="124"\r\nUpgrade-Insecure-Requests: 1\r\nUser-Agent: Mozilla/5.0 (X11; Linux x86_64)\r\n'
    b"Accept: text/html,*/*;q=0.8\r\nCookie: a=b; c=d\r\nTest: 1\r\nXylophone: 1\r\nExpected: 1\r\nKeep-Calm: 1\r\n\r\n"
)


def head(*lines: bytes, line: bytes = b"GET / HTTP/1.1", host: bytes = b"Host: a") -> bytes:
    return b"".join(text + b"\r\n" for text in (line, *([host] if host else []), *lines)) + b"\r\n"


def refusal(data: bytes) -> tuple[int, str]:
    with pytest.raises(HttpError) as caught:
        parse_request(data)
    assert caught.value.blame == "client"
    return caught.value.status, caught.value.reason


def test_a_browsers_head_is_plain():
    request = parse_request(BROWSER + b"body")
    assert (request.method, request.target) == (b"GET", b"/catalogue/a.html?x=1&y=%20")
    assert (request.host, request.length, request.end) == (b"www.example.com:8080", 0, len(BROWSER))
    assert request.is_plain
    assert not request.special_lines


SPECIAL = (
    b"Connection: close",
    b"connection: keep-alive, x",
    b"Keep-Alive: 5",
    b"TE: trailers",
    b"Trailer: x",
    b"Upgrade: h2c",
    b"Expect: 100-continue",
    b"Proxy-Connection: x",
    b"Proxy-Authorization: x",
    b"Proxy-Authenticate: x",
    b"Forwarded: for=a",
    b"X-Forwarded-For: a",
    b"x-forwarded-anything: a",
    b"X-Real-IP: a",
    b"SCRIPT_NAME: /a",
    b"path_info: /a",
    b"X-Request-Id: a",
    b"X_Forwarded_For: a",
)


@pytest.mark.parametrize("line", SPECIAL)
@pytest.mark.parametrize("case", [bytes, bytes.lower, bytes.upper])
def test_python_sees_only_the_special_line_among_ordinary_ones(line, case):
    request = parse_request(head(b"A: b", case(line), b"C: d", b"E: f"))
    assert not request.is_plain
    assert [found[0] for found in request.special_lines] == [case(line) + b"\r\n"]


def test_the_field_that_names_the_client_is_special_in_every_spelling():
    parse = request_parser(real_ip_header="cf-connecting-ip").parse
    assert parse(BROWSER).is_plain
    assert parse(head(b"CF-Connecting-IP: a")).specials[b"cf-connecting-ip"] == [b"a"]
    assert not parse(head(b"CF_Connecting.IP: a")).is_plain


@pytest.mark.parametrize("name", ["a", "1", "-", "-a-b", "x-a", "cookie-ip"])
def test_any_allowed_name_can_name_the_client(name):
    request = request_parser(real_ip_header=name).parse(head(b"B: c", name.encode() + b": d"))
    assert [line[1] for line in request.special_lines] == [name.encode()]


def test_parse_request_extracts_request_line_framing_and_connection_options():
    request = parse_request(
        b"PUT http://B.example:81/x?y HTTP/1.1\r\nHost: a\r\nConnection: Close, X-Hop,, te\r\nTE: gzip, Trailers\r\n"
        b"Transfer-Encoding:  Chunked \r\nExpect: 100-Continue\r\nX-Hop: 1\r\n\r\nbody"
    )
    assert request is not None
    assert (request.method, request.target, request.host, request.minor) == (
        b"PUT",
        b"/x?y",
        b"b.example:81",
        1,
    )
    assert (
        request.length,
        request.close,
        request.continues,
        request.trailers,
        request.absolute,
    ) == (
        CHUNKED,
        True,
        True,
        True,
        True,
    )
    assert request.options == {b"x-hop"}
    assert request.specials[b"transfer-encoding"] == [b"Chunked"]


def test_upgrade_counts_only_if_connection_names_it():
    upgrading = parse_request(head(b"Connection: upgrade", b"Upgrade: WebSocket"))
    not_asked = parse_request(head(b"Upgrade: websocket"))
    old = parse_request(head(b"Connection: upgrade", b"Upgrade: websocket", line=b"GET / HTTP/1.0"))
    assert [request.upgrade for request in (upgrading, not_asked, old)] == [b"websocket", b"", b""]


def test_http_1_0_closes_and_needs_no_host():
    request = parse_request(b"GET / HTTP/1.0\r\nConnection: keep-alive\r\n\r\n")
    assert (request.host, request.close, request.minor) == (b"", True, 0)


def test_every_beginning_is_incomplete():
    for size in range(len(BROWSER)):
        assert parse_request(BROWSER[:size]) is None
        for scanned in (0, size // 2, max(0, size - 1)):
            assert request_parser().parse(BROWSER[:size], scanned) is None


def test_limits():
    assert (
        parse_request(head(line=b"GET /" + b"a" * (TARGET_BYTES_MAX - 1) + b" HTTP/1.1"))
        is not None
    )
    assert refusal(head(line=b"GET /" + b"a" * TARGET_BYTES_MAX + b" HTTP/1.1")) == (
        414,
        "target_too_long",
    )
    assert refusal(b"GET /" + b"a" * (TARGET_BYTES_MAX + 100)) == (414, "target_too_long")
    assert parse_request(head(*[b"A: b"] * (FIELDS_MAX - 1))) is not None
    assert refusal(head(*[b"A: b"] * FIELDS_MAX)) == (431, "too_many_fields")
    assert refusal(head(b"A: " + b"b" * HEAD_BYTES_MAX)) == (431, "head_too_large")
    with pytest.raises(HttpError, match="too large"):
        request_parser(1000).parse(head(b"A: " + b"b" * 1000))


def test_surplus_fields_are_refused_before_they_are_collected(monkeypatch):
    parser = RequestParser(HEAD_BYTES_MAX, b"")
    monkeypatch.setattr(parser, "_find_specials", lambda *_: pytest.fail("they are collected"))
    with pytest.raises(HttpError, match="more than 128 header fields"):
        parser.parse(head(*[b"TE:"] * 6_000))


def test_what_can_never_become_a_head_is_refused_before_it_ends():
    assert refusal(b"GET / HTTP/1.1\n") == (400, "bare_line_end")
    assert refusal(b"GET / HTTP/1.1\rX") == (400, "bare_line_end")
    assert refusal(b"\x16\x03\x01") == (400, "control_byte")
    assert parse_request(b"GET / HTTP/1.1\r") is None


@pytest.mark.parametrize(
    ("value", "length"),
    [
        (b"0", 0),
        (b"007", 7),
        (b"9" * 15, 10**15 - 1),
        (b"9" * 16, None),
        (b"", None),
        (b"-1", None),
        (b"1_0", None),
    ],
)
def test_lengths(value, length):
    assert parse_length(value) == length


def test_connection_options():
    assert connection_options(b" a, ,B ,") == {b"a", b"b"}
    assert connection_options(b"") == frozenset()
    assert connection_options(b"a b") is None
    assert connection_options(b"a;b") is None


@given(RANDOMS)
def test_nothing_but_http_error_comes_out(rng):
    for _ in range(30):
        data = noise(rng, 80)
        at = rng.randint(0, len(BROWSER))
        size = rng.randint(0, 5)
        for candidate in (data, data + b"\r\n\r\n", BROWSER[:at] + data + BROWSER[at + size :]):
            with contextlib.suppress(HttpError):
                parse_request(candidate)
