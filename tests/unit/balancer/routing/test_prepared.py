"""The preparation of a Plan builds all indexes, and each belongs to that Plan alone."""

from dataclasses import replace

import pytest

from gslb.balancer.routing import router
from gslb.balancer.routing.prepared import access_control, limited_routes, prepare_routes
from gslb.http.request import Request
from gslb.model import Balancer, Plan, Respond, Route

OPEN = Route("web", ("a.test",))
CLOSED = Route(hosts=("a.test",), path="/admin", action=Respond(403))
LIMITED = Route("web", ("a.test",), "/login", limits=("logins",))


def plan_with(*routes):
    return Plan("test", 1, {}, {}, {}, balancer=Balancer("west", routes, {}))


def test_a_balancer_without_guards_or_limits_needs_no_search():
    balancer = plan_with(OPEN).balancer
    assert access_control(balancer, ()) is None
    assert limited_routes(balancer) is None


def test_other_routes_or_secrets_get_their_own_rules():
    balancer = plan_with(CLOSED, OPEN).balancer
    rules = access_control(balancer, (b"old",))
    assert access_control(balancer, (b"old",)) is rules
    assert access_control(balancer, (b"new",)) is not rules
    assert access_control(replace(balancer, routes=(OPEN,)), (b"old",)) is None


def test_no_request_builds_an_index_after_the_preparation(monkeypatch):
    plan = plan_with(CLOSED, LIMITED, OPEN)
    list(prepare_routes(plan))
    monkeypatch.delattr(router._PathIndex, "__init__")  # so it can't be called with routes

    routes = plan.balancer.routes
    for target in b"/LOGIN", b"/admin/users", b"/a/../admin":
        request = Request(b"GET", "a.test", target, b"", b"")
        assert router.Router(routes, routes).choose(request) in routes
        rules, closing = access_control(plan.balancer, (b"",)).with_guards.rules(OPEN, request)
        limited = limited_routes(plan.balancer)[0].likely(OPEN, request)
        assert (closing, limited) == ((None, [LIMITED]) if b"LOGIN" in target else (CLOSED, []))
        assert OPEN in rules


def test_an_unusable_pattern_is_found_before_the_switch():
    with pytest.raises(ValueError, match="RE2 rejects"):
        list(prepare_routes(plan_with(Route("web", pattern="/("))))
