from urllib.parse import quote

import pytest
from hypothesis import given
from hypothesis import strategies as st

from gslb.balancer.routing.fixed_response import FixedResponse, RedirectLocation
from gslb.http.request import Request
from gslb.model import Redirect, Respond

END = b"Date: x\r\n\r\n"


def request(
    target: bytes = b"/old/a?b=c", host: str = "www.example.com:8080", method: bytes = b"GET"
) -> Request:
    return Request(method, host, target, b"", b"")


def location(redirect: Redirect, path: str = "/old/*", **request_fields) -> bytes:
    reply = FixedResponse(redirect, path).reply(request(**request_fields), b"http", END)
    [line] = [line for line in reply.split(b"\r\n") if line.startswith(b"Location: ")]
    return line.removeprefix(b"Location: ")


@pytest.mark.parametrize(
    ("to", "prefix", "expected"),
    [
        ("https://{host}{path}?{query}", None, b"https://www.example.com/old/a?b=c"),
        ("{scheme}://{host}{path}", None, b"http://www.example.com:8080/old/a"),
        ("https://new.example.com/x", None, b"https://new.example.com/x"),
        (
            "https://new.example.com:8443{path}?{query}",
            "/new/",
            b"https://new.example.com:8443/new/a?b=c",
        ),
        ("{path}?{query}", "/new/", b"/new/a?b=c"),
        ("/there?from={path}", None, b"/there?from=/old/a"),
    ],
)
def test_redirect_location_template_is_expanded(to, prefix, expected):
    assert location(Redirect(to, 301, prefix)) == expected


def test_an_empty_query_leaves_no_mark():
    assert (
        location(Redirect("https://{host}{path}?{query}"), target=b"/old/a")
        == b"https://www.example.com/old/a"
    )


@given(
    st.text("/\\.@:ab%2f", max_size=12).map("/".__add__),
    st.sampled_from(["{path}?{query}", "{path}"]),
)
def test_relative_redirect_is_never_an_open_redirect(path, to):
    for prefix in (None, "/", "/new"):
        redirected_to = location(Redirect(to, 302, prefix), "/*", target=path.encode())
        assert redirected_to[:1] == b"/"
        assert redirected_to[1:2] not in (b"/", b"\\")


@pytest.mark.parametrize(
    ("to", "message"),
    [
        ("ftp://a/", "not a valid location"),
        ("example.com/", "not a valid location"),
        ("https://{path}", "names no host"),
        ("https:///x", "names no host"),
        ("https://a b/", "names no host"),
        ("https://shop-{1}.example.com/{2}", "can't be a part of the host"),
        ("https://shop{1}.example.com/", "can't be a part of the host"),
        ("https://shop{1}{2}.example.com/", "can't be a part of the host"),
        ("https://www.example.{1}/{2}", "can't be a part of the host"),
        ("https://a:80{1}0/", "can't be a part of the host"),
        ("https://a/{hots}", "is not allowed there"),
        ("https://a/{host}", "is not allowed there"),
        ("https://a/ b", "invalid in a URL"),
    ],
)
def test_invalid_redirect_location_is_rejected(to, message):
    with pytest.raises(ValueError, match=message):
        RedirectLocation(to)


@pytest.mark.parametrize(
    ("status", "phrase"), [(301, b"Moved Permanently"), (308, b"Permanent Redirect")]
)
def test_a_redirect_is_whole(status, phrase):
    reply = FixedResponse(Redirect("/x", status), "").reply(request(), b"http", END)
    assert reply == b"HTTP/1.1 %d %b\r\nContent-Length: 0\r\nLocation: /x\r\nDate: x\r\n\r\n" % (
        status,
        phrase,
    )


def test_fixed_response_has_status_headers_and_body_except_for_head():
    answer = FixedResponse(Respond(418, b"short and stout", "text/plain", (("X-A", "1"),)), "")
    head = b"HTTP/1.1 418 I'm a Teapot\r\nContent-Length: 15\r\nContent-Type: text/plain\r\nX-A: 1\r\nDate: x\r\n\r\n"
    assert answer.reply(request(), b"http", END) == head + b"short and stout"
    assert answer.reply(request(method=b"HEAD"), b"http", END) == head


@pytest.mark.parametrize(
    ("status", "field"), [(204, b""), (304, b""), (205, b"Content-Length: 0\r\n")]
)
def test_answers_without_a_body(status, field):
    reply = FixedResponse(Respond(status), "").reply(request(), b"http", END)
    assert (b"Content-Length" in reply) is bool(field)


def test_asterisk_has_no_path():
    assert (
        location(Redirect("https://{host}{path}"), target=b"*", method=b"OPTIONS")
        == b"https://www.example.com/"
    )


def test_redirect_location_detects_host_variable_and_relative_form():
    assert RedirectLocation("https://{host}/").names_host
    assert not RedirectLocation("https://a/").names_host
    assert not RedirectLocation("/x").absolute


@pytest.mark.parametrize(
    ("to", "safe"), [("/x/{1}", "%/:@!$'()*,&+;="), ("/x/?{1}", "%/:@!$'()*,")]
)
def test_a_group_is_escaped_as_by_urllib(to, safe):
    group = bytes(range(0x21, 0x7F)).decode()
    location = RedirectLocation(to).of("http", "a", "/", "", [group])
    assert location.decode() == to.replace("{1}", quote(group, safe))
