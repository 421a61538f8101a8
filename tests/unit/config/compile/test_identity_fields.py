"""Which routes remove the fields of single sign-on. ../test_service_routes.py begins with files."""

import json

import pytest

from gslb.config.compile.identity_fields import identity_fields
from gslb.config.schema.routes import RouteSection


def route(pool, *headers, **keys):
    auth = {"forward": {"pool": "sso", "path": "/", "headers": headers}} if headers else None
    return RouteSection.model_validate_json(json.dumps({"pool": pool, "auth": auth, **keys}))


@pytest.mark.parametrize(
    ("host", "expected"), [("a.test:8080", ("X-A",)), ("*.test", ("X-A", "X-B")), ("c.test", ())]
)
def test_a_route_removes_the_fields_of_all_logins_for_its_hosts(host, expected):
    routes = [route("a", "X-A"), route("b", "X-B"), route("open")]
    hosts = [("a.test",), ("b.test",), (host,)]
    assert identity_fields(routes, hosts) == [("X-A",), ("X-B",), expected]


@pytest.mark.parametrize(
    ("copy", "expected"),
    [("X-B", ("X-A", "X-B")), ("Authorization", ("X-A",)), ("cookie", ("X-A",))],
)
def test_a_copy_is_removed_too_unless_it_holds_the_credentials_of_clients(copy, expected):
    routes = [route("a", "X-A", request_headers={"add": {copy: "a={header:X-A}"}}), route("a")]
    assert identity_fields(routes, [(), ()]) == [expected] * 2
