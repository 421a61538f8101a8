import pytest
from hypothesis import given
from hypothesis import strategies as st

from gslb.balancer.routing.fixed_response import FixedResponse
from gslb.balancer.routing.normal_path import normal_path
from gslb.balancer.routing.rewrite import TargetRewrite
from gslb.balancer.routing.router import Router
from gslb.http.request import Request
from gslb.http.request_head import is_target
from gslb.model import Redirect, Rewrite, Route

ADMIN = [
    "/admin/x",
    "/%61dmin/x",
    "//admin/x",
    "/./admin/x",
    "/a/../admin/x",
    "/a/%2e%2E/admin//x",
    "/..%2fadmin%2Fx",
]


@pytest.mark.parametrize(
    ("path", "normal"),
    [
        *((path, "/admin/x") for path in ADMIN),
        ("/", "/"),
        ("//", "/"),
        ("/..", "/"),
        ("/a/..", "/"),
        ("/a/.", "/a/"),
        ("/a/b/..", "/a/"),
        ("/a/", "/a/"),
        ("/.a/..b/...", "/.a/..b/..."),
        ("/caf%c3%a9%20x", "/caf%C3%A9%20x"),
        ("/%2561", "/%2561"),
        ("/a%3fb%23c%2a", "/a%3Fb%23c%2A"),
    ],
)
def test_all_spellings_have_one_normal_form(path, normal):
    assert normal_path(path) == normal


@given(
    st.lists(
        st.sampled_from(["/", ".", "..", "a", "%2f", "%2E", "%25", "%C3", "*", "?", "%3f"])
    ).map("".join)
)
def test_a_normal_form_is_a_valid_path_and_stays_as_it_is(rest):
    normal = normal_path("/" + rest.replace("?", ""))
    assert normal.startswith("/") and is_target(normal.encode())
    assert normal_path(normal) == normal


@pytest.mark.parametrize("path", ADMIN)
@pytest.mark.parametrize("more", [(), (Route("c", path="/never", methods=("GET",)),)])
def test_no_spelling_gets_past_a_route(path, more):
    routes = (Route("closed", path="/admin*"), *more, Route("web"))
    router = Router(routes, [route.pool for route in routes])
    assert router.find("h", path) == "closed"
    assert router.choose(Request(b"GET", "h", path.encode() + b"?a=//", b"", b"")) == "closed"


@pytest.mark.parametrize(
    ("rewrite", "target", "sent"),
    [
        # what the route takes stays as it came
        (Rewrite(prefix="/new/"), b"/api/%61//b?c=%61", b"/new/%61//b?c=%61"),
        (Rewrite(prefix="/new/"), b"/%61pi/x%2fy?c", b"/new/x/y?c"),
        (Rewrite(regex="/api/(.*)", substitute="/new/\\1"), b"/%61pi/x", b"/new/x"),
        (Rewrite(normalize=True), b"//api/a/../%61?b=//", b"/api/a?b=//"),
    ],
)
def test_a_rewrite_takes_all_spellings_that_its_route_takes(rewrite, target, sent):
    assert TargetRewrite(rewrite, "/api/*").of(target) == sent


def test_redirect_replaces_the_prefix_of_an_unnormalized_path():
    response = FixedResponse(Redirect("{path}", prefix="/new/"), "/api/*")
    assert b"Location: /new/x\r\n" in response.reply(
        Request(b"GET", "h", b"//api/x", b"", b""), b"http", b"\r\n"
    )
