"""The guard of a literal path also covers what lies below it, unless a route names such paths."""

from ipaddress import ip_address

import pytest

from gslb.balancer.routing.access import AccessControl
from gslb.balancer.routing.paths_below import implicit_guards
from gslb.balancer.routing.router import Router
from gslb.http.request import Request
from gslb.model import (
    AccessPolicy,
    AccessRule,
    Balancer,
    BasicAuth,
    Condition,
    NetworkSet,
    Redirect,
    Respond,
    Route,
)

OFFICE = AccessPolicy(AccessRule(NetworkSet.of(["10.0.0.0/8"])))
ADMIN = Route("web", path="/admin", access=OFFICE)


def is_open(routes, path, *, method=b"GET", listener=""):
    routes = (*routes, Route("web"))
    request = Request(method, "a.test", path.encode(), b"\r\n\r\n", b"", listener)
    route = Router(routes, routes).choose(request)
    control = AccessControl(Balancer("eu", routes, {}), ())
    refusal = control.refusal(route, request, ip_address("192.0.2.7"), has_certificate=False)
    return refusal is None and not control.logins(route, request)


@pytest.mark.parametrize(
    "guard",
    [
        ADMIN,
        Route("web", path="/admin/", access=OFFICE),
        Route("other", path="/Admin", access=AccessPolicy(auth=BasicAuth("users"))),
        Route("web", path="/admin", access=AccessPolicy(requires_certificate=True)),
        Route(path="/admin", action=Redirect("/admin/"), access=OFFICE),
        Route(path="/admin", action=Respond(401)),
        Route(path="/admin", action=Respond(403)),
    ],
)
def test_a_guard_covers_the_paths_below_it(guard):
    below = "/admin/", "/admin/users", "/ADMIN/a/b.css", "/admin/a;x", "/admin//a", "/%61dmin/a"
    assert [path for path in below if is_open([guard], path)] == []
    assert all(is_open([guard], path) for path in ("/", "/administrator/a", "/a/admin/b", "/a;x"))


@pytest.mark.parametrize(
    "route",
    [
        Route("web", path="/", access=OFFICE),
        Route(path="/admin", action=Respond(404)),
        Route(path="/admin", action=Respond(200), access=OFFICE),
        Route(path="/admin/", action=Respond(403)),
        Route("web", ("b.test",), "/admin", access=OFFICE),
        Route("web", path="/admin", methods=("POST",), access=OFFICE),
    ],
)
def test_guards_that_cover_only_their_own_requests(route):
    assert is_open([route], "/admin/users")


@pytest.mark.parametrize(
    "public", [Route("web", path="/admin/public/*"), Route("web", pattern="/(admin|b)/public/.*")]
)
@pytest.mark.parametrize("is_first", [True, False])
def test_a_route_that_names_paths_below_opens_only_these(public, is_first):
    routes = [public, ADMIN] if is_first else [ADMIN, public]
    assert is_open(routes, "/admin/public/a")
    assert is_open(routes, "/admin/public/a;jsessionid=1")
    for path in "/admin/users", "/admin/public/..;/users", "/admin/public;x/a", "/admin/Public/a":
        assert not is_open(routes, path)


def test_a_suffix_names_no_path_that_a_server_could_cut_short():
    routes = [ADMIN, Route("web", path="/admin/**.css")]
    assert is_open(routes, "/admin/a.css")
    assert not is_open(routes, "/admin/users;.css")


def test_a_wider_route_names_no_paths_below_even_if_it_comes_first():
    scripts = Route("php", path="/**.php")
    assert not is_open([scripts, ADMIN], "/admin/users.php")
    assert is_open([scripts, ADMIN, Route("web", path="/admin/*")], "/admin/users.php")


def test_a_guard_that_a_request_would_not_reach_covers_nothing():
    assert is_open([Route("web", ("a.test",)), ADMIN], "/admin/users")
    office = Route("web", path="/admin", conditions=(Condition("listener", "office", "present"),))
    routes = [office, Route(path="/admin", action=Respond(403))]
    assert is_open(routes, "/admin/users", listener="office")
    assert not is_open(routes, "/admin/users")


def test_a_guard_that_names_the_paths_below_it_needs_no_further_lookup():
    assert implicit_guards([ADMIN]) == [ADMIN]
    assert implicit_guards([ADMIN, Route("web", path="/admin/*", access=OFFICE)]) == []
