"""The cases that depend on the kinds and the order of routes. test_access.py has the spellings."""

import pytest

from gslb.balancer.routing.possible_routes import PossibleRoutes
from gslb.balancer.routing.router import Router
from gslb.common.patterns import PATTERN_CHARACTERS_MAX
from gslb.http.request import Request
from gslb.model import Rewrite, Route


def route(pool, path):
    return Route(pool, pattern=path) if path.startswith("^") else Route(pool, path=path)


def is_guarded(target, *routes):
    """Whether the request has the route with the pool `guarded`, as its own or beside that."""
    routes = (*routes, Route("open"))
    request = Request(b"GET", "a", target.encode(), b"", b"")
    own = Router(routes, routes).choose(request)
    others = PossibleRoutes(routes, lambda one: one.pool == "guarded").beside(own, request)
    return own.pool == "guarded" or bool(others)


@pytest.mark.parametrize(
    ("path", "reaching", "harmless"),
    [
        ("/login/", "/login", "/logins"),
        ("/admin*", "/;x/administrator", "/;x/about"),
        ("/p/*/keys", "/p/a%2Fb/keys", "/p/a%2Fb/issues"),
        ("/**.php", "/a//b.php;x", "/a//b.html;x"),
        ("/caf%C3%A9/*", "/caf%C3%A9;x/a", "/caf%C3%A8;x/a"),
        ("^/v[0-9]+/admin$", "/v1/admin.json", "/v1/admins.json"),
        ("^/v[0-9]+/admin$", "/v1;x/admin", "/api;x/admin"),
        ("^/%C3%89", "/%C3%89/", "/%C3%88/"),
        ("^.*/keys", "/a/keys;x", "/a%40b/caf%C3%A9%20x"),
        (r"^.*/\.git/.*", "/a/.git;x/config", "/p/tools%2Fgit/a.git/b"),
        (r"^.*\.(php\d?|cgi)", "/a.php5;x", "/lang%2Fphp/cgi"),
        (r"^.*/\..*", "/a%5C.env", "/wiki/Apple_Inc.;a.b/C%23.pdf"),
        ("^/caf%[C]3%[A]9/.*", "//x/caf%C3%A9/x", "/cafe/x"),
        ("/**.php", "/a.php.jpg", "/php.jpg"),
        ("/admin", "/admin.js", "/admin.png"),
        ("^.*~", "/a~;x", "/a;x"),
        ("/admin", "//x/admin", "//about"),
        ("/admin", "/a/..;/admin", "/a/../b"),
        ("/admin", "/admin.json", "/admin.min.css"),
    ],
)
def test_each_kind_of_path(path, reaching, harmless):
    assert is_guarded(reaching, route("guarded", path))
    assert not is_guarded(harmless, route("guarded", path))


@pytest.mark.parametrize("path", ["/api/*", "/api/**", "/*/v4/*", "^/(api|files)/.*"])
def test_a_route_for_all_that_may_follow_hides_later_ones_but_not_earlier_ones(path):
    target = "/api/v4/a%2Fb"
    assert not is_guarded(target, route("open", path), Route("guarded"))
    assert is_guarded(target, route("guarded", "/api/v4/*b"), route("open", path))


@pytest.mark.parametrize("path", ["/**.css", r"^.*\.css"])
def test_a_route_for_an_ending_hides_no_other_if_a_server_may_drop_the_ending(path):
    routes = route("open", path), route("guarded", "/admin/*")
    assert not is_guarded("/admin/a.css", *routes)
    assert is_guarded("/admin/users;.css", *routes)
    assert is_guarded("/admin/users%3F.css", *routes)


def test_a_route_for_exactly_one_path_opens_a_dot_suffix():
    routes = route("guarded", "/admin"), route("open", "/admin.html")
    assert not is_guarded("/admin.html", *routes)
    assert is_guarded("/admin.json", *routes)


def test_a_parent_segment_may_lead_to_the_target_of_a_rewrite():
    guarded = Route("guarded", path="/internal/*", rewrite=Rewrite(prefix="/admin/"))
    assert is_guarded("/public/..;/admin/x", guarded)


def test_the_longest_valid_pattern_matches_in_any_case():
    pattern = "^/a|/".ljust(PATTERN_CHARACTERS_MAX, "b")
    assert is_guarded("/A", route("guarded", pattern))


@pytest.mark.parametrize("target", ["/api/;/keys", "/api/;x/keys", "/api/%6beys/", "/api//keys/"])
def test_an_open_glob_for_longer_paths_hides_no_later_route(target):
    assert is_guarded(target, route("open", "/api/*/*"), route("guarded", "/api/keys"))
