"""Response heads: what is read from them, corrected and refused. See also test_heads_reference.py."""

import contextlib
import re

import pytest
from hypothesis import given

from gslb.errors import HttpError
from gslb.http.request_head import CHUNKED
from gslb.http.response_head import (
    PLAIN,
    RESPONSE_HEAD_BYTES_MAX,
    UNTIL_CLOSE,
    match_head,
    parse_response,
)
from tests.support.inputs.random_input import RANDOMS, noise

NGINX = (
    b"HTTP/1.1 200 OK\r\nServer: nginx/1.22.1\r\nDate: Mon, 23 Nov 2026 20:51:23 GMT\r\nContent-Type: text/plain\r\n"
    b"Content-Length: 62\r\nConnection: keep-alive\r\n\r\n"
)
VALUE = rb"[^\x00-\x08\n-\x1f\x7f]*\r\n"
CLEAN = re.compile(
    rb"HTTP/1\.[01] [1-9]\d\d(\r\n| " + VALUE + rb")([\w-]+:" + VALUE + rb")*\r\n"
).fullmatch


def head(*lines: bytes, line: bytes = b"HTTP/1.1 200 OK") -> bytes:
    return b"".join(text + b"\r\n" for text in (line, *lines)) + b"\r\n"


def is_plain(data: bytes) -> bool:
    return match_head(data)[PLAIN] is not None


def test_an_ordinary_head_is_plain():
    response = parse_response(NGINX + b"body")
    assert (response.status, response.length, response.end) == (200, 62, len(NGINX))
    assert is_plain(NGINX)
    assert is_plain(head(b"Date: x", b"Transfer-Encoding: chunked"))


@pytest.mark.parametrize(
    "lines",
    [
        [b"Content-Length: 1"],  # no Date
        [b"Date: x"],  # ends with the connection
        [b"Date: x", b"Content-Length: 1", b"Content-Length: 1"],
        [b"Date: x", b"Content-Length: 1", b"Transfer-Encoding: chunked"],
        [b"Date: x", b"Transfer-Encoding: chunked", b"Content-Length: 1"],
        [b"Date: x", b"Transfer-Encoding: chunked", b"Transfer-Encoding: chunked"],
        [b"Date: x", b"Content-Length: 1", b"Connection: close"],
        [b"Date: x", b"Content-Length: 1", b"Keep-Alive: timeout=5"],
        [b"Date: x", b"Content-Length: 1", b"Upgrade: h2"],
        [b"Date: x", b"Content-Length: 1", b"Trailer: x"],
        [b"Date: x", b"Content-Length: 1", b"Proxy-Authenticate: x"],
    ],
)
def test_missing_or_special_fields_are_not_plain(lines):
    assert not is_plain(head(*lines))


@pytest.mark.parametrize(
    "line",
    [b"HTTP/1.0 200 OK", b"HTTP/1.1 204 X", b"HTTP/1.1 304 X", b"HTTP/1.1 100 X", b"HTTP/1.1 200"],
)
def test_odd_status_lines_are_not_plain(line):
    assert not is_plain(head(b"Date: x", b"Content-Length: 0", line=line))


@pytest.mark.parametrize("line", [b"HTTP/1.1 302 Found", b"HTTP/1.1 302 ", b"HTTP/1.1 201 "])
def test_an_absolute_location_is_not_plain(line):
    fields = b"Date: x", b"Content-Length: 0"
    assert is_plain(head(*fields, b"Location: /a", line=line))
    assert not is_plain(head(*fields, b"Location: http://a/", line=line))
    assert not is_plain(head(b"Location: http://a/", *fields, line=line))


def test_parse_response_extracts_status_framing_and_connection_options():
    response = parse_response(
        head(b"Connection: X-Hop", b"content-length: 7", line=b"HTTP/1.0 404 Not Found")
    )
    assert (response.status, response.length) == (404, 7)
    assert (response.close, response.dated, response.options) == (True, False, {b"x-hop"})
    assert parse_response(head(b"Connection: keep-alive", line=b"HTTP/1.0 200")).close is False
    assert parse_response(head()).length == UNTIL_CLOSE


@pytest.mark.parametrize(
    ("line", "to_head", "length"),
    [
        (b"HTTP/1.1 200 OK", False, 7),
        (b"HTTP/1.1 200 OK", True, 0),
        (b"HTTP/1.1 103 X", False, 0),
        (b"HTTP/1.1 204 X", False, 0),
        (b"HTTP/1.1 304 X", False, 0),
        (b"HTTP/1.1 205 X", False, 7),
    ],
)
def test_the_length_of_the_body_in_fact(line, to_head, length):
    assert parse_response(head(b"Content-Length: 7", line=line)).body_length(to_head) == length


def test_chunked_and_until_close():
    assert parse_response(head(b"Transfer-Encoding: Chunked")).body_length(False) == CHUNKED
    assert parse_response(head()).body_length(False) == UNTIL_CLOSE


def test_every_beginning_is_incomplete():
    for size in range(len(NGINX)):
        assert parse_response(NGINX[:size]) is None
        assert parse_response(NGINX[:size], size // 2) is None


@pytest.mark.parametrize(
    "data",
    [
        b"SSH-2.0",
        b"\r\n\r\n",
        head(line=b"HTTP/1.1 99 X"),
        head(line=b"HTTP/1.1 099 X"),
        head(b"A: \x00"),
        head(b"A: b\rContent-Length: 1"),
        head(b"Content-Length: 1, 2"),
        head(b"Content-Length: 1", b"Content-Length: 2"),
        head(b"Content-Length: 1", b"Transfer-Encoding: gzip"),
        head(b"Transfer-Encoding: gzip"),
        b"HTTP/1.1 200 OK\r\n" + b"A: b\r\n" * 11_000,
        head(b"A: " + b"b" * RESPONSE_HEAD_BYTES_MAX),
    ],
)
def test_a_bad_head_is_the_servers_fault(data):
    with pytest.raises(HttpError) as caught:
        parse_response(data)
    assert (caught.value.blame, caught.value.status, caught.value.reason) == (
        "server",
        502,
        "bad_response",
    )


@pytest.mark.parametrize(
    ("data", "message"),
    [
        (
            head(b"Content-Length: 1", b"Content-Length: 2"),
            "Content-Length is not one number: b'1, 2'",
        ),
        (head(b"Set Cookie: secret"), "a line without a valid field name: b'Set Cookie'"),
        (head(line=b"HTTP/1.1 OK"), "status line is malformed: b'HTTP/1.1 OK'"),
        (head(*[b"A: b"] * 1_025), "more than 1024 header fields"),
        (head(b"A: \x00"), "NUL or a bare CR"),
    ],
)
def test_the_error_names_the_rule_and_no_value_of_a_field(data, message):
    with pytest.raises(HttpError, match=re.escape(message)):
        parse_response(data)


LINES = [
    b"Date: x",
    b"date:x",
    b"Content-Length: 5",
    b"content-length:5",
    b"Content-Length: +5",
    b"Transfer-Encoding: chunked",
    b"transfer-encoding: Chunked",
    b"Transfer_Encoding: chunked",
    b"Connection: keep-alive",
    b"Connection: close",
    b"A: b",
    b"Keep-Alive: 5",
    b"Dated: 5",
    b"Tea: 5",
    b"Upgraded: 1",
    b"A : b",
    b" A: b",
    b"A: \x01",
    b"Connection: content-length",
    b"A: b\n\tc",
    b"A: b\nContent-Length: 5",
    b"Content-Length: 5, 05",
    b"Transfer-Encoding: identity",
]
STATUS_LINES = [
    b"HTTP/1.1 200 OK",
    b"HTTP/1.1 404 ",
    b"HTTP/1.1 204 X",
    b"HTTP/1.0 200 OK",
    b"HTTP/1.1 200 \x00",
]


@given(RANDOMS)
def test_parsed_head_is_normalized_and_reparses_identically(rng):
    for _ in range(30):
        line = rng.choice(STATUS_LINES)
        lines = rng.choices(LINES, k=rng.randint(0, 5))
        end = rng.choice((b"\r\n", b"\n"))
        try:
            response = parse_response(head(*lines, line=line).replace(b"\r\n", end) + b"body")
        except HttpError:
            continue
        assert response.data[response.end :] == b"body"
        assert CLEAN(response.data[: response.end])
        framing = re.findall(rb"(?i)\n(?:content-length|transfer-encoding):", response.data)
        assert len(framing) == (response.length != UNTIL_CLOSE)
        again = parse_response(response.data)
        for name in ("data", "status", "length", "end", "dated", "keep_alive_s"):
            assert getattr(again, name) == getattr(response, name)


@given(RANDOMS)
def test_nothing_but_http_error_comes_out(rng):
    for _ in range(30):
        data = noise(rng, 80)
        at = rng.randint(0, len(NGINX))
        size = rng.randint(0, 5)
        for candidate in (data, data + b"\r\n\r\n", NGINX[:at] + data + NGINX[at + size :]):
            with contextlib.suppress(HttpError):
                parse_response(candidate)
