"""Access rules: no spelling of a path avoids them, and only signed checks are exempt."""

from ipaddress import ip_address

import pytest

from gslb.balancer.routing.access import AccessControl
from gslb.balancer.routing.router import Router
from gslb.http.probe_token import check_signature
from gslb.http.request import Request
from gslb.model import AccessPolicy, AccessRule, Balancer, NetworkSet, Route

INSIDE = "10.0.0.1"
OUTSIDE = "192.0.2.1"
INTERNAL = AccessPolicy(AccessRule(NetworkSet.of(["10.0.0.0/8"])))
HOSTS = ("a.test",)
ROUTES = (
    Route("web", HOSTS, "/admin/Public/*"),
    Route("web", HOSTS, pattern=r"/admin/[A-Z]+\.css"),
    Route("web", HOSTS, "/admin/*", access=INTERNAL),
    Route("web", HOSTS, "/Caf%C3%A9/*", access=INTERNAL),
    Route("web", HOSTS, "/api/*", methods=("POST",), access=INTERNAL),
    Route("other", HOSTS, "/Docs/*"),
    Route("web", HOSTS, "/docs/*", access=INTERNAL),
    Route("web", HOSTS, "/users/*/secret", access=INTERNAL),
    Route("web", HOSTS, "/list/*"),
    Route("web", HOSTS, "/list", access=INTERNAL),
    Route("web", HOSTS, "/metrics", access=INTERNAL),
    Route("web", HOSTS, "/setup.php", access=INTERNAL),
    Route("web", HOSTS, "/**.cgi", access=INTERNAL),
    Route("web", ("closed.test",), "/Open/*"),
    Route("web", ("closed.test",), "/open/*"),
    Route("web", ("closed.test",), access=INTERNAL),
    Route("web"),
)


def permits(target, client=OUTSIDE, *, method=b"GET", host="a.test", lines=b"", for_all=None):
    control = AccessControl(Balancer("eu", ROUTES, {}, access=for_all), (b"new", b"old"))
    head = b"%b %b HTTP/1.1\r\n%b\r\n" % (method, target.encode(), lines)
    request = Request(method, host, target.encode(), head, client.encode())
    route = Router(ROUTES, ROUTES).choose(request)
    return control.refusal(route, request, ip_address(client), has_certificate=False) is None


@pytest.mark.parametrize(
    "target",
    [
        "/admin/x",
        "/%61dmin/x",
        "//admin/x",
        "/./admin/x",
        "/admin%2fx",
        "/x/../admin/x",
        "/ADMIN/x",
        "/cAF%c3%a9/x",
        "/admin;a=b/x",
        "/;a/admin/x",
        "/;%2fa/admin/x",
        "/;\\a/admin/x",
        "/admin;a%2fx",
        "/admin;%2fPublic/x",
        "/admin\\x",
        "/admin%5Cx",
        "/admin/../x",
        "/admin/x/..%2f..%2fx",
        "/admin/%2e%2e",
        "/x/..;/admin/x",
        "/admin/Public/..;/x",
        "/x/../admin/a%2f..%2f..%2fx",
        "/DOCS/x",
        "/metrics/",
        "/METRICS//.",
        "/list/",
        "/setup.php/x/y",
        "/a/b.cgi/x/y",
        "/users/a/secret/",
        "/users/group%2Fa/secret",
        "/USERS/group\\a/secret",
        # Node's URL takes `x` for a host.
        "//x/admin/x",
        "///x/metrics",
        "/\\x/metrics",
        "/%5Cx/metrics",
        "/%09/x/metrics",
        "/metrics.json",
        "/METRICS.tar.gz/",
        "/metrics/.json",
        "/metrics%2ejson",
        "/metrics.json;x",
        "/users/a/secret.json",
        "/setup.php.json",
        "/metrics.",
        "/admin./x",
        "/metrics%20",
        "/metrics%3Fx",
        "/metrics%23x",
        "/met%09rics",
        "/metrics%0ax",
        "/%2561dmin/x",
        "/x/%252e%252e/admin/x",
        "/x/.%09./admin/x",
        "/CAF%C3%89/x",
        "/metric%C5%BF",
    ],
)
def test_every_spelling_is_restricted(target):
    assert not permits(target)
    assert permits(target, INSIDE)


@pytest.mark.parametrize(
    "target",
    ["/", "/x;jsessionid=1", "/a..b/..c", "/?p=/../admin/", "/admin/Public/x", "/admin/A.css", "*"],
)
def test_other_paths_stay_open(target):
    assert permits(target)


@pytest.mark.parametrize("target", ["/Docs/x", "/list/x", "/metricsx", "/users/a%2fb/profile"])
def test_the_neighbours_of_restricted_paths_stay_open(target):
    assert permits(target)


@pytest.mark.parametrize(
    "target",
    [
        "/administrator",
        "/admin-guide/x;jsessionid=1",
        "/metrics-guide.html",
        "/metrics%20guide",
        "/%6detricsx",
        "/;jsessionid=1",
        "/v4/projects/admin%2Fmetrics/repository/files/a%2Fb%2Ejson",
        "/bucket//admin//metrics/",
        "/users/a%2Fb/secretary",
        "/%40scope%2Fpackage",
        "/wiki/100%25",
        "/compare/a...b",
        "/.well-known/metrics",
    ],
)
def test_the_paths_of_ordinary_applications_stay_open(target):
    assert permits(target)


@pytest.mark.parametrize("target", ["/%6fpen/x", "/open%2Fx", "//open/x", "/open/%252e%252e/x"])
def test_a_path_that_only_some_servers_read_as_an_open_one_is_restricted(target):
    assert not permits(target, host="closed.test")


@pytest.mark.parametrize(
    "target", ["/open/a.js", "/open//a", "/open/", "/open/a%2fb;c", "/Open/x/"]
)
def test_open_paths_stay_open_if_all_others_are_restricted(target):
    assert permits(target, host="closed.test")
    assert not permits("/x" + target, host="closed.test")


def test_only_reading_an_asset_is_open():
    assert permits("/metrics.css")
    assert not permits("/metrics.css", method=b"POST")
    assert not permits("/ADMIN/x1.css")


def test_other_hosts_stay_open():
    assert permits("/x/../admin/x", host="b.test")
    assert not permits("/x/..;/admin/y", host="A.test.:80")


def test_conditions_count_for_other_spellings():
    assert permits("/API/x")
    assert not permits("/API/x", method=b"POST")


def test_the_balancers_rule_applies_in_addition():
    for_all = AccessRule(deny=NetworkSet.of([INSIDE]))
    assert not permits("/admin/x", INSIDE, for_all=for_all)
    assert not permits("/admin/x", OUTSIDE, for_all=for_all)
    assert permits("/admin/x", "10.0.0.2", for_all=for_all)


@pytest.mark.parametrize(
    ("signed", "passes"),
    [
        ((b"new", b"GET", "a.test", b"/admin/health"), True),
        ((b"old", b"GET", "a.test", b"/admin/health"), True),
        ((b"other", b"GET", "a.test", b"/admin/health"), False),
        ((b"new", b"HEAD", "a.test", b"/admin/health"), False),
        ((b"new", b"GET", "b.test", b"/admin/health"), False),
        ((b"new", b"GET", "a.test", b"/admin/other"), False),
    ],
)
def test_the_signature_of_a_check_is_valid_for_that_check_alone(signed, passes):
    line = b"X-Gslb-Probe: token%b\r\n" % check_signature(*signed)
    assert permits("/admin/health", lines=line) is passes
