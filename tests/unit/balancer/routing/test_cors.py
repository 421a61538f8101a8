"""The fields of CORS. test_proxy_sites.py has whole requests."""

import pytest

from gslb.balancer.routing.cors import Cors, announced_request
from gslb.http.request import Request
from gslb.model import CorsRule

ORIGIN = b"Origin: https://a.test\r\n"
ASKS_FOR_PUT = b"Access-Control-Request-Method: PUT\r\n"


def request(method, lines):
    return Request(method, "b.test", b"/", b"%b / HTTP/1.1\r\n%b\r\n" % (method, lines), b"")


def test_a_preflight_needs_its_method_and_both_fields():
    assert announced_request(request(b"OPTIONS", ORIGIN + ASKS_FOR_PUT)).method == b"PUT"
    assert announced_request(request(b"GET", ORIGIN + ASKS_FOR_PUT)) is None
    assert announced_request(request(b"OPTIONS", ORIGIN)) is None
    assert announced_request(request(b"OPTIONS", ASKS_FOR_PUT)) is None


@pytest.mark.parametrize(
    ("vary", "is_added"),
    [(b"origin", False), (b"Cookie, Origin ,Accept", False), (b"X-Origin, Origins", True)],
)
def test_vary_names_the_origin_once(vary, is_added):
    head = b"HTTP/1.1 200 OK\r\nVary: %b\r\n" % vary
    result = Cors(CorsRule(("https://a.test",))).apply(request(b"GET", b""), head + b"\r\n")
    assert result == head + b"Vary: Origin\r\n" * is_added + b"\r\n"


@pytest.mark.parametrize(
    ("wildcard", "allowed", "others"),
    [
        (
            "https://*.example.com",
            ["https://a.example.com", "https://a.b-c.example.com"],
            [
                "https://example.com",
                "https://badexample.com",
                "https://.example.com",
                "https://a..example.com",
                "https://*.example.com",
                "https://a.example.com.example.org",
                "https://a.example.com:8443",
                "http://a.example.com",
                "https://example.org/.example.com",
                "https://example.org?.example.com",
                "https://example.org@a.example.com",
                "https://example.org, https://a.example.com",
                f"https://{'a.' * 4000}example.com",
                "null",
            ],
        ),
        (
            "http://localhost:*",
            ["http://localhost", "http://localhost:5173"],
            ["http://localhost:*", "http://localhost:1.example.org", "http://a.localhost:80"],
        ),
        ("http://[::1]:*", ["http://[::1]:3000"], ["http://[::2]:3000"]),
        ("https://*.a.test:*", ["https://b.a.test:1", "https://b.a.test"], ["https://a.test:1"]),
        ("https://*.a.test:444", ["https://b.a.test:444"], ["https://b.a.test"]),
    ],
)
def test_a_wildcard_stands_for_whole_labels_or_for_a_port(wildcard, allowed, others):
    cors = Cors(CorsRule((wildcard,), credentials=True))
    for origin in *allowed, *others:
        preflight = request(b"OPTIONS", b"Origin: %b\r\n%b" % (origin.encode(), ASKS_FOR_PUT))
        head = cors.apply(preflight, cors.answer(preflight) + b"\r\n").decode()
        if origin in allowed:
            assert f"Allow-Origin: {origin}\r\nAccess-Control-Allow-Credentials: true" in head
            assert "Allow-Methods: PUT" in head
        else:
            assert "Access-Control-Allow" not in head, origin
