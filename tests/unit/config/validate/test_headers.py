"""Header rules that routes inherit, and fields that only seem to be verified."""

import pytest

from gslb.config.compile.forwarding import compile_forwarding
from gslb.config.compile.plan import compile_plan
from gslb.config.validate.notes import notes
from tests.support.config.guarded_files import (
    NO_LOGIN,
    PASSWORD,
    SIGN_ON,
    WWW,
    config_of,
    errors_of,
    files,
    site,
    to,
)

HSTS = {"Strict-Transport-Security": "max-age=60"}


def with_rules(own):
    return files(site(to(path="/a") | {"response_headers": own}, response_headers={"set": HSTS}))


@pytest.mark.parametrize(
    ("own", "is_noted"),
    [
        ({"set": {"A": "1"}}, True),
        ({"set": HSTS, "when": "success"}, True),
        ({"set": {"A": "1"} | HSTS}, False),
        ({"set": {"A": "1"}, "skip_inherited": []}, False),
        ({"set": {"A": "1"}, "skip_inherited": list(HSTS)}, False),
        ({}, False),
    ],
)
def test_a_route_that_gains_a_rule_is_noted(own, is_noted):
    found = [one for one in notes(config_of(with_rules(own))) if "skip_inherited" in one]
    assert [one.partition(":")[0] for one in found] == [f"{WWW} routes[0]"] * is_noted


def test_only_an_inherited_rule_can_be_skipped():
    [error] = errors_of(with_rules({"skip_inherited": ["Strict-Transport-Securty"]}))
    assert "Strict-Transport-Security" in error.remedy
    route = to() | {"request_headers": {"skip_inherited": ["A"]}}
    [error] = errors_of(files(west={"routes": [route]}))
    assert "no rule for A is inherited" in error.message


LISTED = {"auth": {"forward": SIGN_ON["auth"]["forward"] | {"headers": ["X-Email"]}}}


def passing_on(template, key="set"):
    return {"request_headers": {key: {"X-Webauth": template}}}


@pytest.mark.parametrize(
    "http",
    [
        site(**SIGN_ON, **passing_on("{header:X-Groups}")),
        site(to(path="/a"), **LISTED, **passing_on("{header:X-Email} {header:X-Groups}")),
        site(to(path="/a") | passing_on("{header:X-Groups}", "add"), **LISTED),
        site(to(path="/a") | NO_LOGIN | passing_on("{header:X-Groups}"), **LISTED),
    ],
)
def test_a_field_that_sign_on_does_not_set_is_one_error_that_nodes_tolerate(http):
    texts = files(http, east={})
    [error] = errors_of(texts)
    assert "{header:X-Groups} is whatever the client sends" in error.message
    assert b"{header:X-Groups}" in texts["gslb.yaml"].splitlines()[error.line - 1]
    assert config_of(texts)


@pytest.mark.parametrize(
    "keys",
    [
        LISTED | passing_on("{header:x-email}"),
        LISTED | passing_on("{client_header:X-Groups}"),
        LISTED | passing_on("{{header:X-Groups}}"),
        LISTED | {"response_headers": {"set": {"X-Echo": "{header:Origin}"}}},
        passing_on("{header:X-Groups}"),
    ],
)
def test_a_verified_field_and_one_that_is_meant_to_be_the_clients_are_valid(keys):
    assert errors_of(files(site(**keys))) == []


@pytest.mark.parametrize("name", ["X-Email", "Client-Cert"])
def test_the_client_has_no_value_for_a_verified_field(name):
    [error] = errors_of(files(site(**LISTED, **passing_on(f"{{client_header:{name}}}"))))
    assert "client" in error.message


@pytest.mark.parametrize("name", ["X-Real-IP", "x_forwarded_for", "Forwarded", "X-Cdn-Client"])
def test_a_match_on_a_field_with_the_clients_address_is_an_error_that_nodes_tolerate(name):
    http = site(to("other", headers={name: {"prefix": "10.7."}}))
    proxied = {"trusted_proxies": ["10.0.0.0/8"], "real_ip_header": "X-Cdn-Client"}
    texts = files(http, west=proxied, east={})
    [error] = errors_of(texts)
    assert f"any client can send {name}" in error.message
    assert "client: [NETWORK]" in error.remedy
    assert config_of(texts)


@pytest.mark.parametrize(
    ("is_present", "action", "count"),
    [
        (True, {"respond": {"status": 404}}, 0),
        (False, {"redirect": {"to": "https://cdn.example.net/"}}, 0),
        (False, {"respond": {"status": 403}}, 1),
        (True, {"pool": "other"}, 1),
    ],
)
def test_a_route_may_ask_whether_a_request_came_through_a_proxy(is_present, action, count):
    route = {"match": {"headers": {"X-Forwarded-For": {"present": is_present}}}} | action
    assert len(errors_of(files(site(route)))) == count


def test_a_front_door_removes_identity_fields_only_for_the_hosts_with_sign_on():
    routes = {
        "routes": [to(host="a.app.example.com") | LISTED, to("other", host="b.app.example.com")]
    }
    config = config_of(files(west=routes, services={WWW: None, "*.app.example.com": {"ttl": "9s"}}))
    door = config.edge.frontdoor.model_copy(
        update={"mode": "proxy", "listen": config.balancers["west"].listen}
    )
    plan = compile_plan(config)
    forwarding = compile_forwarding(config, door, plan.regions, plan.services, ())
    found = [(one.hosts, bool(one.identity_fields)) for one in forwarding.balancer.routes]
    assert found[:2] == [(("a.app.example.com",), True), (("b.app.example.com",), False)]


@pytest.mark.parametrize(
    ("keys", "message"),
    [
        (passing_on("{user}"), "no route asks for one"),
        (SIGN_ON | passing_on("{user}"), "no route asks for one"),
        (PASSWORD | {"request_headers": {"add": {"cookie": "u={user}"}}}, "any client can send"),
        (PASSWORD | passing_on("$remote_user"), "a variable in nginx"),
    ],
)
def test_a_user_name_that_would_be_missing_or_forged_is_an_error(keys, message):
    [error] = errors_of(files(site(**keys)))
    assert message in error.message


def test_a_field_with_the_user_name_leaves_other_variables_alone():
    rules = {"set": {"X-Webauth": "{user}", "X-Agent": "{header:User-Agent}"}}
    assert errors_of(files(site(**PASSWORD, request_headers=rules))) == []
