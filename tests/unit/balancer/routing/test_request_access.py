"""Leaving out the rules that can't concern a request never changes its verdict."""

from ipaddress import ip_address
from itertools import product

from hypothesis import given
from hypothesis import strategies as st

from gslb.balancer.routing.access import AccessControl
from gslb.balancer.routing.request_access import RequestAccess
from gslb.balancer.routing.router import Router
from gslb.http.request import Request
from gslb.model import (
    AccessPolicy,
    AccessRule,
    Balancer,
    BasicAuth,
    Condition,
    NetworkSet,
    Respond,
    Route,
)

OFFICE = NetworkSet.of(["10.0.0.0/8"])
CLIENTS = "10.0.0.1", "192.0.2.1", "0.0.0.0"  # the last one is unknown
TARGETS = "/", "/a", "/A", "/a.json", "/a/b", "/a/B/", "/b", "/b/a", "/b/..;/a", "/%61"
KINDS = (
    {},
    {"action": Respond(403)},
    {"action": Respond(404)},
    {"access": AccessPolicy(AccessRule(OFFICE))},
    {"access": AccessPolicy(requires_certificate=True)},
    {"access": AccessPolicy(auth=BasicAuth("/one"))},
    {"access": AccessPolicy(auth=BasicAuth("/two"))},
)
ROUTES = st.builds(
    lambda path, conditions, kind: Route("web", path=path, conditions=conditions, **kind),
    st.sampled_from(["", "/*", "/a", "/a/*", "/a/b", "/b/*", "/*/a"]),
    st.sampled_from([(), (), (Condition.of_client(OFFICE),)]),
    st.sampled_from(KINDS),
)


def request_for(target, client):
    return Request(b"GET", "a.test", target.encode(), b"", client.encode())


@given(st.lists(ROUTES, min_size=1, max_size=4), st.sampled_from([None, AccessRule(OFFICE)]))
def test_each_request_gets_the_verdict_of_all_rules(routes, for_all):
    balancer = Balancer("eu", tuple(routes), {}, access=for_all)
    whole, access = AccessControl(balancer, ()), RequestAccess(balancer, ())
    router = Router(routes, routes)
    for target, client in product(TARGETS, CLIENTS):
        request = request_for(target, client)
        route = router.choose(request) or Route(action=Respond(404))
        arguments = route, request, ip_address(client)

        rules = access.for_refusals(route, request) if access.can_refuse else None
        denial = rules and rules.refusal(*arguments, has_certificate=False)
        assert denial == whole.refusal(*arguments, has_certificate=False), (target, client)
        logins = access.for_logins(route, request).logins(route, request)
        assert logins == whole.logins(route, request), (target, client)


def test_a_request_beside_a_closed_path_meets_no_rules():
    routes = Route(path="/admin/*", action=Respond(403)), Route("web")
    access = RequestAccess(Balancer("eu", routes, {}), ())
    assert access.for_refusals(routes[1], request_for("/shop/a.html", "192.0.2.1")) is None
    assert access.for_refusals(routes[1], request_for("/ADMIN/", "192.0.2.1")) is access.with_guards
