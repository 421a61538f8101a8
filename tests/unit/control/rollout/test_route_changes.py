"""The changes of routes and regions that need a confirmation."""

import pytest

from gslb.control.rollout.route_changes import lost_routes
from tests.support.config.config_files import changed, loaded

WWW = "no-route/www.example.com/east"
API = "no-route/api.example.com/east"


def east_with(lines):
    return {"east.yaml": changed("east.yaml", "  pools:", f"  {lines}\n  pools:")}


def names(findings):
    return [finding.name for finding in findings]


@pytest.mark.parametrize(
    ("matches", "expected"),
    [
        (["path: /api/*"], [API, WWW]),
        (["path: /api/*", ""], []),
        (["path: /api/*", "host: www.example.com"], [API]),
        (["host: '*.example.com', path: /, method: GET"], []),
        (["method: POST"], [API, WWW]),
        (["headers: {X-Beta: 'yes'}"], [API, WWW]),
    ],
)
def test_a_first_route_may_leave_the_home_page_without_one(tmp_path, matches, expected):
    routes = ", ".join(f"{{match: {{{match}}}, pool: web}}" for match in matches)
    old = loaded(tmp_path)
    assert names(lost_routes(old, loaded(tmp_path, east_with(f"routes: [{routes}]")))) == expected


def test_a_service_that_had_no_home_page_loses_none(tmp_path):
    old = loaded(tmp_path, east_with("routes: [{match: {path: /v1/*}, pool: web}]"))
    new = loaded(tmp_path, east_with("routes: [{match: {path: /v2/*}, pool: web}]"))
    assert not names(lost_routes(old, new))


def test_a_region_without_any_route_to_a_pool_would_be_down(tmp_path):
    redirect = "{match: {}, redirect: {to: 'https://example.org/'}}"
    old = loaded(tmp_path)
    new = loaded(tmp_path, east_with(f"routes: [{redirect}]"))
    assert names(lost_routes(old, new)) == ["region-down/east"]
    new = loaded(tmp_path, east_with(f"routes: [{{match: {{path: /a}}, pool: web}}, {redirect}]"))
    assert not names(lost_routes(old, new))


@pytest.mark.parametrize(
    ("route", "is_lost"),
    [("{match: {path: /api/*}, pool: web}", True), ("{match: {}, pool: web}", False)],
)
def test_the_first_routes_of_a_service_must_serve_its_root(tmp_path, route, is_lost):
    old = loaded(tmp_path, east_with("routes: [{match: {}, pool: web}]"))
    main = changed(
        "gslb.yaml", "regions: [east]", f"regions: [east]\n    http: {{routes: [{route}]}}"
    )
    new = loaded(tmp_path, {"gslb.yaml": main, **east_with("routes: [{match: {}, pool: web}]")})
    assert names(lost_routes(old, new)) == ["no-route/api.example.com/east"] * is_lost
    assert not names(lost_routes(new, old))
