"""Which names a route has at its Gateways. The rules are those of the Gateway API's reference."""

import pytest

from gslb.control.dns.claims import listeners
from gslb.control.dns.claims.cluster_objects import claims_of
from gslb.control.dns.claims.listeners import attach_routes
from gslb.kubernetes.gateways import GATEWAYS
from gslb.kubernetes.objects import GRPC_ROUTES, HTTP_ROUTES
from tests.support.config.kubernetes_objects import gateway, listener, route

KINDS = {"HTTPRoute": HTTP_ROUTES, "GRPCRoute": GRPC_ROUTES}
SHOP, PAY, ANY = "shop.example.com", "pay.example.com", "*.example.com"
BOTH = gateway(listener("shop", SHOP), listener("pay", PAY, port=8080))


def routed(*hostnames, parents=({},), refused=(), name="a", **fields):
    document = route(name, {"name": "web"}, **fields)
    references = [{"name": "public", **parent} for parent in parents]
    document["spec"] |= {"hostnames": list(hostnames), "parentRefs": references}
    document["status"]["parents"] = [
        route(name, accepted=str(parent not in refused))["status"]["parents"][0]
        | {"parentRef": reference}
        for parent, reference in zip(parents, references, strict=True)
    ]
    return document


def redirect(*hostnames, **fields):
    document = routed(*hostnames, name="redirect", **fields)
    document["spec"]["rules"] = [{"filters": [{"type": "RequestRedirect"}]}]
    return document


def attach(routes, gateways):
    sources = [KINDS[each["kind"]].convert(each) for each in routes]
    return attach_routes(sources, map(GATEWAYS.convert, gateways))


def claims(routes, *gateways):
    """The backends are those of a Service without a ready pod."""
    return [(each.host, each.backends) for each in claims_of(attach(routes, gateways).sources, {})]


def names(document, *gateways):
    return [host for host, _ in claims([document], *gateways)]


@pytest.mark.parametrize(
    ("hostname", "hostnames", "expected"),
    [
        (SHOP, [], [SHOP]),
        (ANY, [], [ANY]),
        ("", [], []),
        ("", [SHOP, ANY], [SHOP, ANY]),
        (SHOP, [SHOP, PAY], [SHOP]),
        (SHOP, [ANY], [SHOP]),
        (SHOP, [ANY, SHOP], [SHOP]),
        (ANY, [ANY, SHOP, f"a.{SHOP}"], [ANY, SHOP, f"a.{SHOP}"]),
        (ANY, ["example.com", "shop.example.net", "myexample.com"], []),
        (ANY, [f"*.{SHOP}"], [f"*.{SHOP}"]),
        (f"*.{SHOP}", [ANY, SHOP], [f"*.{SHOP}"]),
    ],
)
@pytest.mark.parametrize("kind", KINDS)
def test_a_route_has_the_names_that_it_shares_with_its_listener(
    hostname, hostnames, expected, kind
):
    assert names(routed(*hostnames, kind=kind), gateway(listener("web", hostname))) == expected


@pytest.mark.parametrize(
    ("parent", "expected"),
    [
        ({}, [SHOP, PAY]),
        ({"sectionName": "pay"}, [PAY]),
        ({"port": 80}, [SHOP]),
        ({"sectionName": "pay", "port": 80}, []),
        ({"sectionName": "gone"}, []),
        ({"namespace": "other"}, []),
    ],
)
def test_a_reference_selects_listeners(parent, expected):
    assert names(routed(parents=[parent]), BOTH) == expected


def test_only_the_parents_that_have_accepted_a_route_give_it_names():
    parents = [{"sectionName": "shop"}, {"sectionName": "pay"}]
    assert names(routed(parents=parents, refused=parents[:1]), BOTH) == [PAY]
    assert names(routed(SHOP, PAY, parents=parents, refused=parents[1:]), BOTH) == [SHOP]
    assert names(routed(parents=parents, refused=parents), BOTH) == []


def test_a_name_stays_until_the_controller_has_seen_a_changed_reference():
    document = routed()
    document["spec"]["parentRefs"] = [{"name": "public", "sectionName": "shop"}]
    assert names(document, BOTH) == [SHOP]


@pytest.mark.parametrize(
    "parent", [{"name": "unknown"}, {"kind": "ListenerSet"}, {"group": "networking.istio.io"}]
)
def test_a_route_keeps_its_own_names_at_a_parent_whose_listeners_are_unknown(parent):
    assert names(routed("a.example.net", parents=[parent]), BOTH) == ["a.example.net"]
    assert names(routed(parents=[parent]), BOTH) == []


@pytest.mark.parametrize(
    ("fields", "counts"),
    [
        ({"protocol": "HTTPS"}, True),
        ({"protocol": "TLS"}, False),
        ({"allowedRoutes": {"kinds": []}}, True),
        ({"allowedRoutes": {"kinds": [{"kind": "HTTPRoute"}]}}, True),
        ({"allowedRoutes": {"kinds": [{"kind": "GRPCRoute"}]}}, False),
        ({"allowedRoutes": {"kinds": [{"kind": "HTTPRoute", "group": "example.com"}]}}, False),
    ],
)
def test_a_listener_takes_only_some_kinds_of_routes(fields, counts):
    assert names(routed(), gateway(listener("shop", SHOP, **fields))) == [SHOP] * counts


def admitting(name, origin, team=""):
    selector = {"selector": {"matchLabels": {"team": team}}} if team else {}
    allowed = {"namespaces": {"from": origin, **selector}}
    return listener(name, f"{name}.example.com", allowedRoutes=allowed)


def test_a_listener_takes_routes_of_other_namespaces_only_if_it_says_so():
    shared = gateway(admitting("shop", "All"), listener("pay", PAY), namespace="infra")
    assert names(routed(parents=[{"namespace": "infra"}]), shared) == [SHOP]


def test_a_route_gets_no_name_from_a_listener_that_may_be_for_another_team():
    teams = gateway(admitting("shop", "Selector", "a"), admitting("pay", "Selector", "b"))
    assert names(routed(), teams) == []
    assert names(routed(SHOP, PAY), teams) == [SHOP, PAY]
    assert names(routed(parents=[{"sectionName": "shop"}]), teams) == [SHOP]
    one_team = gateway(admitting("shop", "Selector", "a"), admitting("pay", "Selector", "a"))
    assert names(routed(), one_team) == [SHOP, PAY]


def test_a_redirect_does_not_hide_the_dead_pods_of_a_route_without_names():
    shop = gateway(listener("shop", SHOP))
    assert claims([redirect(SHOP), routed()], shop) == [(SHOP, ((0, 0),)), (SHOP, ())]
    assert claims([redirect(SHOP), routed(refused=[{}])], shop) == [(SHOP, ((0, 0),))]


def test_a_redirect_does_not_hide_that_no_listener_serves_the_application():
    public = gateway(listener("http", ""), listener("shop", SHOP))
    application = routed(SHOP, PAY, parents=[{"sectionName": "shop"}])
    assert dict(claims([redirect(PAY), application], public))[PAY] == ((0, 0),)


def test_a_redirect_for_all_names_attracts_no_clients_to_a_cluster_without_the_application():
    assert names(redirect(), BOTH) == names(redirect(ANY), BOTH) == []


def test_the_names_from_listeners_count_towards_the_limit_of_a_namespace(monkeypatch):
    monkeypatch.setattr(listeners, "ENTRIES_MAX", 4)
    routes = [routed(name=name) for name in "cba"]
    assert attach(routes[1:], [BOTH]).truncated == set()
    sources, truncated = attach(routes, [BOTH])
    assert ([each.name for each in sources], truncated) == (["a", "b"], {"shop"})
