import http.cookies

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from gslb.http.cookies import cookie_set_by, set_cookie, take_cookie, with_cookie, without_cookie
from gslb.http.request import Request
from gslb.http.request_head import parse_request
from gslb.model import Sticky

HEAD = b"GET / HTTP/1.1\r\nHost: a\r\n%bX: y\r\n\r\nCookie: gslb=body; a=b\r\n"


@pytest.mark.parametrize(
    ("before", "after"),
    [
        (b"Cookie: a=1; gslb=x; b=2\r\n", b"Cookie: a=1; b=2\r\n"),
        (b"Cookie: gslb=x; b=2\r\n", b"Cookie: b=2\r\n"),
        (b"Cookie: a=1; gslb=x\r\n", b"Cookie: a=1\r\n"),
        (b"Cookie: gslb=x\r\n", b""),
        (b"cookie:gslb=x\r\n", b""),
        (b"Cookie: gslb=x; gslb=y; a=1\r\n", b"Cookie: a=1\r\n"),
        (b"Cookie: agslb=x; gslb2=z\r\n", b"Cookie: agslb=x; gslb2=z\r\n"),
        (b"Cookie: a=1\r\nCookie: gslb=x\r\n", b"Cookie: a=1\r\n"),
        (b"X-Cookie: gslb=x\r\n", b"X-Cookie: gslb=x\r\n"),
        (b"", b""),
    ],
)
def test_a_cookie_is_taken_out_and_nothing_else(before, after):
    assert without_cookie(HEAD % before, b"gslb") == HEAD % after


NAMES = st.sampled_from([b"gslb", b"a", b"gslbx", b"x-gslb"])
VALUES = st.from_regex(rb"[!-:<-~]{0,6}", fullmatch=True)
PAIRS = st.lists(st.tuples(NAMES, VALUES))


@given(PAIRS, st.sampled_from([b"; ", b";", b" ; "]))
def test_what_remains_is_a_valid_head_without_it(pairs, separator):
    line = (
        b"Cookie: " + separator.join(name + b"=" + value for name, value in pairs) + b"\r\n"
        if pairs
        else b""
    )
    out = without_cookie(HEAD % line, b"gslb")
    assert parse_request(out) is not None
    head = out[: out.index(b"\r\n\r\n") + 4]
    request = Request(b"GET", "a", b"/", head, b"")
    assert request.cookie(b"gslb") is None
    for name in {name for name, _ in pairs} - {b"gslb"}:
        assert request.cookie(name) is not None
    assert out.endswith(b"X: y\r\n\r\nCookie: gslb=body; a=b\r\n")


@pytest.mark.parametrize("secure", [True, False])
def test_our_cookie_as_a_client_reads_it(secure):
    line = set_cookie(Sticky(), b"abc-_", secure=secure)
    assert line.endswith(b"\r\n")
    [(name, cookie)] = http.cookies.SimpleCookie(
        line.decode().removeprefix("Set-Cookie: ").strip()
    ).items()
    assert (name, cookie.value, cookie["path"]) == ("gslb", "abc-_", "/")
    assert (cookie["max-age"], cookie["samesite"]) == ("3600", "Lax")
    assert cookie["httponly"] is True
    assert bool(cookie["secure"]) is secure


def test_what_a_server_sets():
    head = b"HTTP/1.1 200 OK\r\nset-cookie: other=1\r\nSet-Cookie: SID= abc ; Path=/\r\nSet-Cookie: SIDE=2\r\n\r\n"
    assert cookie_set_by(head, b"SID") == b"abc"
    assert cookie_set_by(head, b"SIDE") == b"2"
    assert cookie_set_by(head, b"ID") is None
    assert cookie_set_by(head.replace(b" abc ", b""), b"SID") is None


FUTURE = "Thu, 01 Jan 2037 00:00:00 GMT"
PAST = "Thu, 01 Jan 2015 00:00:00 GMT"


@pytest.mark.parametrize(
    ("fields", "shown"),
    [
        ("", "private"),
        ("Cache-Control: private, max-age=60\r\n", "as it is"),
        ("cache-control: no-store\r\n", "as it is"),
        ("Cache-Control: max-age=0\r\n", "private"),
        ("Cache-Control: no-cache, max-age=60\r\n", "private"),
        ("Cache-Control: max-age=60, s-maxage=0\r\n", "private"),
        (f"Expires: {PAST}\r\n", "private"),
        ("Expires: 0\r\n", "private"),
        ("Cache-Control: max-age=60\r\n", ""),
        ("Cache-Control: public\r\nCache-Control: Max-Age=60\r\n", ""),
        ("Cache-Control: s-maxage=60, max-age=0\r\n", ""),
        ("Cache-Control: public\r\n", ""),
        (f"Expires: {FUTURE}\r\n", ""),
        (f"Cache-Control: max-age=0\r\nExpires: {FUTURE}\r\n", "private"),
        ("Cache-Control: no-store\r\nCDN-Cache-Control: max-age=60\r\n", ""),
    ],
)
def test_no_shared_cache_gives_a_session_to_others(fields, shown):
    head = f"HTTP/1.1 200 OK\r\nX: y\r\n{fields}\r\n".encode()
    rewritten = with_cookie(head, b"Set-Cookie: gslb=x\r\n", 1_800_000_000)
    added = {
        "private": b"Cache-Control: private\r\nSet-Cookie: gslb=x\r\n",
        "as it is": b"Set-Cookie: gslb=x\r\n",
    }
    assert rewritten == head[:-2] + added.get(shown, b"") + b"\r\n"


@pytest.mark.parametrize("pairs", [b"gslb=x", b"gslb=x; a=1", b"a=gslb; gslb=x; gslb2=1; agslb=2"])
def test_a_cookie_as_browsers_send_it_is_taken(pairs):
    message = HEAD % b"Referer: https://gslb.example/?gslb=1\r\ncookie: %b\r\n" % pairs
    assert take_cookie(message, b"gslb") == (b"x", without_cookie(message, b"gslb"))


PAIRS = st.sampled_from(
    [b"gslb=x"] * 3 + [b"a=1", b"gslb", b"gslb =y", b"a= gslb=y", b"a:gslb=y", b""]
)
SEPARATORS = st.sampled_from([b"; "] * 4 + [b";", b" ; ", b";\t", b";  ", b" ", b", "])
LINES = st.tuples(
    st.sampled_from([b"Cookie: ", b"cookie: ", b"Cookie:", b"Cookie:  ", b"X-Cookie: "]),
    PAIRS,
    st.lists(st.tuples(SEPARATORS, PAIRS).map(b"".join), max_size=2).map(b"".join),
    st.just(b"\r\n"),
).map(b"".join)


@settings(max_examples=500)
@given(st.lists(LINES, min_size=1, max_size=2), st.sampled_from([b"X: y\r\n", b""]))
def test_taking_a_cookie_is_the_same_as_reading_and_removing_it(lines, last):
    head = b"GET / HTTP/1.1\r\nHost: a\r\n" + b"".join(lines) + last + b"\r\n"
    message = head + b"\r\nCookie: gslb=body\r\n"
    if taken := take_cookie(message, b"gslb"):
        assert [taken[0]] == Request(b"GET", "a", b"/", head, b"").cookies(b"gslb")
        assert taken[1] == without_cookie(message, b"gslb")
