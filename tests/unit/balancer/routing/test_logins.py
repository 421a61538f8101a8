"""Which logins a request needs: no spelling of its path and no signature avoids one."""

import pytest

from gslb.balancer.routing.access import AccessControl
from gslb.balancer.routing.router import Router
from gslb.http.probe_token import check_signature
from gslb.http.request import Request
from gslb.model import AccessPolicy, Balancer, BasicAuth, ForwardAuth, Redirect, Route

SIGN_ON = ForwardAuth("sso", "/oauth2/auth")
PASSWORD = BasicAuth("admins")
APP = ("app.test",)
ROUTES = (
    Route("sso", APP, "/oauth2/*"),
    Route("web", APP, "/health"),
    Route("web", APP, "/hooks/*", methods=("POST",)),
    Route("web", APP, "/**.css"),
    Route(hosts=APP, path="/old/*", action=Redirect("/")),
    Route("web", APP, "/admin/*", access=AccessPolicy(auth=PASSWORD)),
    Route("web", APP, access=AccessPolicy(auth=SIGN_ON)),
    Route("web", ("shop.test",), "/admin", access=AccessPolicy(auth=PASSWORD)),
    Route("web", ("shop.test",), "/admin/*", access=AccessPolicy(auth=PASSWORD)),
    Route("web"),
)
CONTROL = AccessControl(Balancer("eu", ROUTES, {}), (b"key",))
ROUTER = Router(ROUTES, ROUTES)


def logins(target, host="app.test", method=b"GET", lines=b""):
    head = b"%b %b HTTP/1.1\r\n%b\r\n" % (method, target.encode(), lines)
    request = Request(method, host, target.encode(), head, b"192.0.2.1")
    return CONTROL.logins(ROUTER.choose(request), request)


@pytest.mark.parametrize(
    "target",
    [
        "/oauth2/start?rd=https%3A%2F%2Fapp.test%2F..%2Fadmin",
        "/oauth2/callback?code=a/../b&state=x;y",
        "/oauth2/",
        "/oauth2/static/a.min.js",
        "/oauth2/a%2Fb",
        "/oauth2/start;jsessionid=1",
        "/health",
        "/health?full=1",
        "/theme/main.css",
        "/old/..;/x",
    ],
)
def test_an_open_route_serves_its_own_requests(target):
    assert logins(target) == []


@pytest.mark.parametrize(
    "target",
    [
        "/oauth2/../x",
        "/oauth2/..;/x",
        "/oauth2/%2e%2e/x",
        "/oauth2/%252e%252e/x",
        "/oauth2/..%5Cx",
        "/oauth2/.%09./x",
        "/x/../oauth2/start",
        "//oauth2/x",
        "/OAUTH2/start",
        "/health;/../x",
        "/health/",
        "/x/..%2fhealth",
        "/x;.css",
        "/x%3F.css",
        "/x%00.css",
        "/hooks/a",
    ],
)
def test_an_open_route_does_not_lead_around_the_login_of_other_paths(target):
    assert logins(target) == [SIGN_ON]


def test_an_open_route_with_a_method():
    assert logins("/hooks/a%2Fb", method=b"POST") == []
    assert logins("/hooks/..;/x", method=b"POST") == [SIGN_ON]


@pytest.mark.parametrize("target", ["/admin", "/ADMIN/x", "/admin.json", "/admin;a/x", "//x/admin"])
def test_a_password_covers_the_other_spellings_of_its_path(target):
    assert logins(target, "shop.test") == [PASSWORD]
    assert logins(target, "other.test") == []
    assert logins(target.lower().replace("admin", "about"), "shop.test") == []


def test_a_path_that_may_belong_to_two_routes_needs_both_logins():
    assert logins("/admin/x") == logins("/admin/a%2Fb") == [PASSWORD]
    assert logins("/ADMIN/x") == [SIGN_ON, PASSWORD]
    assert logins("/admin/..;/x") == [PASSWORD, SIGN_ON]


def test_a_signed_check_needs_the_login_too():
    signature = check_signature(b"key", b"GET", "app.test", b"/")
    lines = b"X-Gslb-Hop: check\r\nX-Gslb-Probe: token%b\r\n" % signature
    assert logins("/", lines=lines) == [SIGN_ON]
