"""An open `/admin` beside a guarded `/admin/*` is an error, with one line for either meaning."""

import pytest

from tests.support.config.guarded_files import (
    ABUSERS,
    ADMIN,
    BETA,
    CERTIFICATE,
    NO_LOGIN,
    OFFICE,
    PASSWORD,
    SIGN_ON,
    WWW,
    errors_of,
    files,
    only,
    responding,
    site,
    to,
)

BELOW = to(path="/admin/*")
PREFIX = BELOW | OFFICE
OPEN = {"may_bypass": ["/admin"]}


def prefixed(route, prefix):
    return route | {"rewrite": {"prefix": prefix}}


@pytest.mark.parametrize(
    ("guard", "rest", "keys"),
    [
        (PREFIX, to(), {}),
        (BELOW | PASSWORD, to(), {}),
        (BELOW | SIGN_ON, to(), {}),
        (BELOW | CERTIFICATE, to(), {}),
        (responding(path="/admin/*"), to(), {}),
        (PREFIX, to(), PASSWORD),
        (PREFIX, to() | ABUSERS, {}),
        (BELOW, to() | NO_LOGIN, PASSWORD),
        (PREFIX, to("twin"), {}),
    ],
)
def test_an_open_path_above_a_guarded_prefix(guard, rest, keys):
    [error] = errors_of(files(only(guard, rest, **keys)))
    assert f"GET {WWW}/admin reaches" in error.message
    assert f"of {WWW} /admin/* (gslb.yaml:" in error.message
    assert "add /admin to the `path` of" in error.remedy
    assert '`may_bypass: ["/admin"]`' in error.remedy
    assert error.remedy_version == "0.5.0"

    assert errors_of(files(only(guard | {"match": {"path": ADMIN}}, rest, **keys))) == []
    assert errors_of(files(only(guard, rest | OPEN, **keys))) == []


@pytest.mark.parametrize(
    ("bare", "below"), [("/*/admin", "/*"), ("/**/admin", "/*"), ("/admin", "/**")]
)
def test_an_open_path_above_a_guarded_glob(bare, below):
    guard = to(path=bare + below) | OFFICE
    [error] = errors_of(files(site(guard)))
    assert "/admin reaches" in error.message
    assert f"add {bare} to the `path` of" in error.remedy
    assert f'`may_bypass: ["{bare}"]`' in error.remedy

    assert errors_of(files(site(to(path=[bare, bare + below]) | OFFICE))) == []
    assert errors_of(files(only(guard, to() | {"may_bypass": [bare]}))) == []
    assert errors_of(files(site(guard, to(path=bare)))) == []


def test_the_paths_count_as_the_servers_get_them():
    rest = prefixed(to(), "/app/")
    [error] = errors_of(files(only(prefixed(PREFIX, "/app/admin/"), rest)))
    assert "as /app/admin without" in error.message
    assert errors_of(files(only(PREFIX, rest))) == []


def test_a_guard_for_all_hosts_is_compared_with_the_route_of_one():
    [error] = errors_of(files(west={"routes": [PREFIX, to(host=WWW)]}))
    assert error.path == "balancer.routes[1]"


@pytest.mark.parametrize(
    "www",
    [
        site(PREFIX, to(path="/admin")),
        site(PREFIX, {"match": {"path": "/admin"}, "redirect": {"to": "/admin/"}}),
        site(PREFIX | {"pool": "other"}),
        site(to(path=["/admin/", "/admin/*"]) | OFFICE),  # /admin is a spelling of /admin/
        site(BELOW, **PASSWORD),
        site(BELOW | ABUSERS),
        site(responding(path="/search/*", headers=BETA)),
        only(PREFIX),
        only(PREFIX, to() | {"may_bypass": ["/admin/*"]}),
    ],
)
def test_a_path_above_a_guarded_prefix_that_exposes_nothing(www):
    assert errors_of(files(www)) == []


def test_an_open_bare_path_declares_no_way_to_the_paths_below():
    [error] = errors_of(files(only(PREFIX, to() | OPEN), site(**OPEN)))
    assert '`may_bypass: ["/admin", "/admin/*"]`' in error.remedy
