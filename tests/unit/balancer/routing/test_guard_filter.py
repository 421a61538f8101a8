"""The filter may spare a request the search for guards only if that would find none."""

from itertools import product

import pytest
from hypothesis import given
from hypothesis import strategies as st

from gslb.balancer.routing import guard_filter
from gslb.balancer.routing.guard_filter import GuardFilter
from gslb.balancer.routing.path_readings import is_literal_target, plain_prefix
from gslb.balancer.routing.paths_below import implicit_guards
from gslb.balancer.routing.possible_routes import PossibleRoutes
from gslb.balancer.routing.router import Router
from gslb.http.request import Request
from gslb.model import Condition, NetworkSet, Respond, Route

FORBIDDEN = Respond(403)


def is_guard(route):
    return route.is_restricted


def request_for(target, host="a.test", method=b"GET"):
    return Request(method, host, target.encode(), b"", b"192.0.2.1")


def is_concerned(target, *routes, host="a.test"):
    request = request_for(target, host)
    own = Router(routes, routes).choose(request)
    return GuardFilter(routes, is_guard).may_concern(own, request)


@pytest.mark.parametrize("target", ["/", "/shop/a.html?x=/admin%2e", "/.well-known/x", "/x/admin"])
def test_other_paths_are_not_concerned(target):
    assert not is_concerned(target, Route(path="/admin", action=FORBIDDEN), Route("web"))


@pytest.mark.parametrize(
    "target", ["/ADMIN", "/admin.json", "/admin/x", "/x/..;/admin", "/;x/admin", "/%41dmin"]
)
def test_other_spellings_are_concerned(target):
    assert is_concerned(target, Route(path="/admin", action=FORBIDDEN), Route("web"))


def test_a_guard_concerns_neither_other_hosts_nor_its_own_requests():
    routes = Route(hosts=("*.b.test",), path="/a/*", action=FORBIDDEN), Route("web")
    assert is_concerned("/A/x", *routes, host="www.b.test:8080")
    assert not is_concerned("/A/x", *routes, host="a.test")
    assert not is_concerned("/a/x", *routes, host="www.b.test")


def test_a_final_404_does_not_concern_the_routes_before_it():
    assert not is_concerned("/api/x.json", Route("web", path="/api/*"), Route(action=Respond(404)))


def test_a_final_guard_for_some_clients_concerns_all_requests():
    """An unknown client is refused wherever such a route might apply: see access.py."""
    client = Condition.of_client(NetworkSet.of(["10.0.0.0/8"]))
    final = Route(conditions=(client,), action=FORBIDDEN)
    assert is_concerned("/api/x", Route("web", path="/api/*"), final)


def test_the_route_of_an_older_plan_is_concerned_by_any_guard():
    routes = Route("web", path="/api/*"), Route(action=FORBIDDEN)
    older = Route("web", path="/api/*")
    assert GuardFilter(routes, is_guard).may_concern(older, request_for("/api/x"))


def test_many_guards_are_all_found():
    guards = [Route(path=f"/private/{n}/x", action=FORBIDDEN) for n in range(100)]
    routes = *guards, Route("web")
    one = GuardFilter(routes, is_guard)
    assert all(one.may_concern(routes[-1], request_for(guard.path.upper())) for guard in guards)
    assert not one.may_concern(routes[-1], request_for("/public/1"))


def test_clients_cannot_fill_the_memory_with_hosts(monkeypatch):
    monkeypatch.setattr(guard_filter, "CACHED_MAX", 4)
    routes = Route(path="/admin", action=FORBIDDEN), Route("web")
    one = GuardFilter(routes, is_guard)
    assert all(one.may_concern(routes[1], request_for("/Admin", f"{n}.test")) for n in range(10))
    assert len(one._starts) <= 4


@given(st.text("/.aB;%20\\?*", max_size=10))
def test_a_literal_target_has_a_plain_path_without_escapes(target):
    path = target.partition("?")[0]
    is_literal = plain_prefix(path) == path and "%" not in path
    assert bool(is_literal_target(target.encode())) == is_literal


PATHS = "", "/", "/*", "/a", "/A/", "/a/*", "/a*", "/a.b", "/a/b", "/*/b", "/**.b", "/b/*", "/a%2A"
PATTERNS = "/a/.*", "/(a|B)", "/[^a]", "(?i)/A.*", r".*\.b", "/b?a", "/(?-i:A)"
MATCHES = [{"path": path} for path in PATHS] + [{"pattern": one} for one in PATTERNS]
ROUTES = st.builds(
    lambda match, hosts, methods, action: Route(
        "web", hosts, methods=methods, action=action, **match
    ),
    st.sampled_from(MATCHES),
    st.sampled_from([(), (), ("a.test",), ("*.test",), ("b.test",)]),
    st.sampled_from([(), (), ("GET",), ("POST",)]),
    st.sampled_from([None, FORBIDDEN, Respond(404)]),
)
PARTS = "", "/", "a", "A", "/b", ".b", "/..b", "/...b", ";"
TARGETS = sorted({"*", *("/" + "".join(parts) for parts in product(PARTS, repeat=3))})


@given(st.lists(ROUTES, min_size=1, max_size=4))
def test_the_search_finds_no_guard_for_a_request_that_is_not_concerned(routes):
    router = Router(routes, routes)
    possible = PossibleRoutes(routes, is_guard, implicit_guards(routes))
    one = GuardFilter(routes, is_guard)
    for target in TARGETS:
        request = request_for(target)
        # A preflight gets the route of another method.
        for own in map(router.choose, (request, request_for(target, method=b"POST"))):
            if not one.may_concern(own, request):
                found = *possible.beside(own, request), *possible.likely(own, request)
                assert all(route is own for route in found), target
