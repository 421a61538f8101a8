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
