"""Which route's fields a redirect gets. test_proxy_service_fields.py has whole requests."""

from dataclasses import replace

import pytest

from gslb.balancer.routing.route_fields import constant_lines, route_edit
from gslb.config.compile.plan import compile_plan
from gslb.http.request import Request
from gslb.http.variables import RequestVariables
from gslb.model import HeadEdits, Route
from tests.support.config.guarded_files import WWW, config_of, files, site, to

REDIRECT = b"HTTP/1.1 302 Found\r\n%b\r\nbody"
ALIAS = "shop.example.org"


def marked(name, **keys):
    return {"response_headers": {"set": {"X-Of": name}, **keys}}


def edit_at(region, http, for_all=None):
    services = {WWW: {"aliases": [ALIAS]}, "*.example.com": {"http": site(**marked("wildcard"))}}
    config = config_of(files(http, site(), services=services))
    door = config.edge.frontdoor.model_copy(update={"listen": config.balancers["west"].listen})
    edge = config.edge.model_copy(update={"frontdoor": door})
    plan = compile_plan(config.model_copy(update={"edge": edge}), region=region)
    if region:
        return route_edit(replace(plan, balancer=replace(plan.balancer, response_fields=for_all)))
    balancer = replace(plan.forwarding.balancer, response_fields=for_all)
    return route_edit(replace(plan, forwarding=replace(plan.forwarding, balancer=balancer)))


@pytest.mark.parametrize("region", ["west", None], ids=["region", "edge"])
def test_a_response_gets_the_fields_of_the_route_of_its_request(region):
    routes = (
        to(host=ALIAS, path="/a") | marked("alias"),
        to(path="/b") | marked("b", when="success"),
    )
    edit = edit_at(region, site(*routes, **marked("service")))
    expected = {
        (WWW, "/a"): b"X-Of: service\r\n",
        (f"{ALIAS}:443", "/a"): b"X-Of: alias\r\n",
        (ALIAS, "/b"): b"X-Of: service\r\n",
        ("other.example.com", "/"): b"X-Of: wildcard\r\n",
        ("api.example.com", "/"): b"",
        ("example.net", "/"): b"",
        ("", "\xff unreadable"): b"",
    }
    for (host, target), fields in expected.items():
        request = Request(b"GET", host, target.encode(), b"", b"192.0.2.1")
        variables = RequestVariables(request, has_tls=True, request_id=b"", region="")
        assert edit(REDIRECT % b"", variables) == REDIRECT % fields, host


@pytest.mark.parametrize("region", ["west", None], ids=["region", "edge"])
@pytest.mark.parametrize("kind", ["set", "add"])
def test_a_route_does_not_repeat_a_field_that_all_redirects_get(region, kind):
    """Browsers refuse a redirect with two Access-Control-Allow-Origin."""
    name = "Access-Control-Allow-Origin"
    http = site(response_headers={"add": {name: "*", "X-Of": "service"}})
    edit = edit_at(region, http, HeadEdits(**{kind: ((name.lower(), "*"),)}))
    request = Request(b"GET", WWW, b"/", b"", b"192.0.2.1")
    variables = RequestVariables(request, has_tls=True, request_id=b"", region="")
    line = f"{name}: *\r\n".encode()
    assert edit(REDIRECT % line, variables) == REDIRECT % (line + b"X-Of: service\r\n")


@pytest.mark.parametrize(
    ("edits", "expected"),
    [
        ([HeadEdits(set=(("A", "1"),))] * 2, b"A: 1\r\n"),
        ([None, HeadEdits(set=(("A", "1"),), only_on_success=True)], b""),
        ([None, HeadEdits(set=(("A", "1"),))], None),
        ([HeadEdits(set=(("A", "{path}"),))], None),
        ([HeadEdits(remove=("X-Gslb-Region",))], None),
    ],
)
def test_lines_are_constant_only_if_all_routes_just_add_the_same(edits, expected):
    lines = constant_lines([Route(response_fields=one) for one in edits])
    assert (lines and lines[b"https"]) == expected
