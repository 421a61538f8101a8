"""Which denials are due to a change of the routes or access rules."""

from ipaddress import ip_address

import pytest

from gslb.balancer.routing.new_denials import NewDenial, NewDenials, may_deny_others, new_guards
from gslb.config.compile.plan import compile_plan
from gslb.http.request import Request
from tests.support.config.config_files import changed, loaded

WWW = "www.example.com"
OPEN = "{match: {}, pool: web}"
PRIVATE = "{match: {}, pool: web, allow: [10.0.0.0/8]}"
ONLY_API = "{match: {path: /api/*}, pool: web}"
GONE = f"{{match: {{path: /orders}}, respond: {{status: 404}}}}, {OPEN}"


def balancer(tmp_path, routes):
    return plan(tmp_path, routes).balancer


def plan(tmp_path, routes):
    files = {
        "east.yaml": changed("east.yaml", "  pools:", f"  routes: [{routes}]\n  pools:"),
        "gslb.yaml": changed("gslb.yaml", "services:", "secrets: {cookie: {env: KEY}}\nservices:"),
    }
    config = loaded(tmp_path, files, KEY="x" * 40)
    return compile_plan(config, generation=0, region="east", geo=None)


@pytest.mark.parametrize("old", [OPEN, PRIVATE, ONLY_API, GONE])
@pytest.mark.parametrize("new", [OPEN, PRIVATE, ONLY_API, GONE])
def test_a_denial_is_new_if_only_the_new_rules_cause_it(tmp_path, old, new):
    before = balancer(tmp_path, old)
    after = balancer(tmp_path, new)
    denials = NewDenials(after, {WWW: before})
    request = Request(b"GET", WWW, b"/orders", b"GET /orders HTTP/1.1\r\n\r\n", b"192.0.2.1")
    client = ip_address("192.0.2.1")
    assert bool(denials.find(WWW, request, client, has_certificate=False)) is (old == OPEN != new)
    assert not denials.find("", request, client, has_certificate=False)
    assert may_deny_others(before, after) is (old != new)


def test_a_new_header_denies_nobody(tmp_path):
    edited = "{match: {}, pool: web, response_headers: {set: {X-Release: b}}}"
    assert not may_deny_others(balancer(tmp_path, OPEN), balancer(tmp_path, edited))


LOGIN = "auth: {forward: {pool: web, path: /auth}}"
ALL_BEHIND_LOGIN = f"{{match: {{}}, pool: web, {LOGIN}}}"
ADMIN_BEHIND_LOGIN = f"{{match: {{path: /admin}}, pool: web, {LOGIN}}}, {OPEN}"


@pytest.mark.parametrize(
    ("old", "path", "is_new"),
    [
        (OPEN, b"/admin", True),
        (ADMIN_BEHIND_LOGIN, b"/orders", True),
        (ADMIN_BEHIND_LOGIN, b"/admin", False),
        (ADMIN_BEHIND_LOGIN, b"/ADMIN/", False),
        (PRIVATE, b"/orders", False),
        (ONLY_API, b"/orders", False),
    ],
)
def test_a_challenge_is_new_if_the_request_was_served_without_a_login(tmp_path, old, path, is_new):
    before, after = balancer(tmp_path, old), balancer(tmp_path, ALL_BEHIND_LOGIN)
    assert may_deny_others(before, after)
    request = Request(b"GET", WWW, path, b"", b"192.0.2.1")
    denial = NewDenials(after, {WWW: before}).find(
        WWW, request, ip_address("192.0.2.1"), has_certificate=False, is_challenge=True
    )
    assert denial == (NewDenial("/*") if is_new else None)


GUARDS = (
    f"{{match: {{path: /admin/*}}, pool: web, {LOGIN}}}, "
    f"{{match: {{path: /staff/*}}, pool: web, {LOGIN}}}, "
    "{match: {path: /metrics}, pool: web, allow: [10.0.0.0/8]}, "
    "{match: {path: /old/*}, respond: {status: 410}}"
)


@pytest.mark.parametrize(
    ("path", "is_challenge", "guard"),
    [
        (b"/admin/users", True, "/admin/*"),
        (b"/STAFF/anything", True, "/staff/*"),  # its own route is open
        (b"/metrics", False, "/metrics"),
        (b"/Metrics/", False, "/metrics"),
        (b"/old/page", False, "/old/*"),
    ],
)
def test_a_denial_names_the_path_of_its_guard(tmp_path, path, is_challenge, guard):
    denials = NewDenials(balancer(tmp_path, f"{GUARDS}, {OPEN}"), {WWW: balancer(tmp_path, OPEN)})
    request = Request(b"GET", WWW, path, b"", b"192.0.2.1")
    assert denials.find(
        WWW, request, ip_address("192.0.2.1"), has_certificate=False, is_challenge=is_challenge
    ) == NewDenial(guard)


def test_a_lost_route_is_no_guard(tmp_path):
    denials = NewDenials(balancer(tmp_path, ONLY_API), {WWW: balancer(tmp_path, OPEN)})
    request = Request(b"GET", WWW, b"/orders", b"", b"192.0.2.1")
    assert denials.find(WWW, request, ip_address("192.0.2.1"), has_certificate=False) == (None,)


def test_only_the_guards_that_the_reference_lacks_are_new(tmp_path):
    references = {WWW: balancer(tmp_path, GONE)}
    assert new_guards(plan(tmp_path, f"{GUARDS}, {GONE}"), references) == {
        WWW: ["/admin/*", "/staff/*", "/metrics", "/old/*"]
    }
