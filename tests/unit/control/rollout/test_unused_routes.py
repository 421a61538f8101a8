"""New routes in a region's file that none of its services gets."""

import pytest

from gslb.control.rollout.unused_routes import unused_routes
from tests.support.config.config_files import changed, loaded

HTTP = "http: {routes: [{match: {}, pool: web}]}"
TO_WEB = "{match: {}, pool: web}"
PAGE = "{match: {}, respond: {status: 503}}"
OLD_PATH = "{match: {path: /old}, redirect: {to: /}}"


def config(folder, routes, *, has_http=True):
    main = changed("gslb.yaml", "regions: [east]", f"regions: [east]\n    {HTTP}")
    main = main.replace("regions: [west, east]", f"regions: [west, east]\n    {HTTP * has_http}")
    east = changed("east.yaml", "  pools:", f"  routes: [{routes}]\n  pools:")
    west = changed("west.yaml", "www.example.com", "other.test")
    return loaded(folder, {"gslb.yaml": main, "east.yaml": east, "west.yaml": west})


@pytest.mark.parametrize(
    ("before", "after", "is_found"),
    [
        (TO_WEB, PAGE, True),
        (TO_WEB, f"{OLD_PATH}, {TO_WEB}", True),
        (TO_WEB, TO_WEB, False),
        (f"{OLD_PATH}, {TO_WEB}", TO_WEB, False),
        (TO_WEB, f"{{match: {{host: other.test}}, pool: web}}, {TO_WEB}", False),
    ],
)
def test_only_a_new_route_without_a_host_is_a_finding(tmp_path, before, after, is_found):
    findings = unused_routes(config(tmp_path, before), config(tmp_path, after))
    assert [one.name for one in findings] == ["unused-routes/east"] * is_found


@pytest.mark.parametrize("has_http", [False, True], ids=["stays", "moves"])
def test_a_service_without_http_may_need_the_routes(tmp_path, has_http):
    old = config(tmp_path, TO_WEB, has_http=False)
    assert not list(unused_routes(old, config(tmp_path, PAGE, has_http=has_http)))
