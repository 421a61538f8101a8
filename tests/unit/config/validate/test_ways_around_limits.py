"""A route that takes the requests of a later one, and lacks one of its limits, is an error."""

import pytest

from gslb.config.requests.changes import request_changes
from tests.support.config.guarded_files import (
    BETA,
    OFFICE,
    PASSWORD,
    POOLS,
    WWW,
    config_of,
    errors_of,
    files,
    only,
    site,
    to,
)

LIMITS = {
    "tries": {"rate": "1/s"},
    "busy": {"concurrency": 5},
    "pages": {"rate": "99/s"},
    "whole": {"rate": "9/s", "apply": "all"},
}
TRIES, DECLARED = {"limits": ["tries"]}, {"may_bypass": ["tries"]}
LOGIN, API = to(path="/login") | TRIES, to(path="/api/*") | TRIES
PAGES, BOTH = {"limits": ["pages"]}, {"limits": ["pages", "tries"]}
PARTNER = to(path="/api/*", headers=BETA)
CANARY = to("other", headers=BETA)


def texts(www, **west):
    return files(www, west={"limits": LIMITS, **west})


@pytest.mark.parametrize(
    ("first", "limited", "sample"),
    [
        (CANARY, LOGIN, "/login with the header x-beta"),
        (CANARY | {"limits": []}, LOGIN, "/login with the header x-beta"),
        (to(path="/**.php"), API, "/api/x.php"),
        (to("twin", path="/**.php"), API, "/api/x.php"),
        (to("other", method="GET"), API, "/api/x"),
    ],
)
def test_an_earlier_route_that_bypasses_a_rate_limit(first, limited, sample):
    [error] = errors_of(texts(site(first, limited)))
    assert error.path.endswith("routes[0]")
    assert f"GET {WWW}{sample} reaches" in error.message
    assert f"without the limit tries of {WWW} {limited['match']['path']}" in error.message
    assert error.remedy.startswith(f"put this route after the one for {limited['match']['path']};")
    assert '`may_bypass: ["tries"]`' in error.remedy

    for routes in (limited, first), (first | DECLARED, limited):
        assert errors_of(texts(site(*routes))) == []


def closing(*routes, **keys):
    [error] = errors_of(texts(site(*routes, **keys)))
    return error.remedy.partition(";")[0]


def test_a_route_for_the_same_paths_needs_the_limit_because_it_cant_come_later():
    assert closing(PARTNER, API) == 'give this route `limits: ["tries"]`'
    assert errors_of(texts(site(PARTNER | TRIES, API))) == []


def test_a_limit_for_some_methods_isnt_advised_for_all():
    writes = to(method="POST") | TRIES
    assert closing(CANARY, writes) == "put this route after the one for /*"
    assert errors_of(texts(site(writes, CANARY))) == []


def test_each_limit_gets_the_remedy_that_suits_its_paths():
    login = to(path="/api/login") | {"limits": ["busy"]}
    assert closing(PARTNER, login, API) == (
        'give this route `limits: ["tries"]`, and put this route after the one for /api/login'
    )
    assert errors_of(texts(site(login, PARTNER | TRIES, API))) == []


def test_a_route_is_split_if_its_paths_need_different_remedies():
    scripts = to(path="/**.php", headers=BETA)
    assert closing(to(path=["/api/*", "/shop/*"], headers=BETA), API) == (
        'write a route for each path, and give the one for /api/* `limits: ["tries"]`'
    )
    assert errors_of(texts(site(PARTNER | TRIES, to(path="/shop/*", headers=BETA), API))) == []

    assert closing(to(path=["/api/health", "/**.php"], headers=BETA), API) == (
        "write a route for each path, and put the one for /**.php after the one for /api/*"
    )
    assert errors_of(texts(site(to(path="/api/health", headers=BETA), API, scripts))) == []


@pytest.mark.parametrize(
    ("first", "limited", "keys"),
    [(CANARY, LOGIN | BOTH, PAGES), (CANARY, LOGIN, PAGES), (CANARY | PAGES, LOGIN, {})],
)
def test_another_limit_hides_no_way(first, limited, keys):
    [error] = errors_of(texts(site(first, limited, **keys)))
    assert "without the limit tries" in error.message
    assert errors_of(texts(site(limited, first, **keys))) == []


@pytest.mark.parametrize(
    ("first", "limited"), [(PARTNER, API), (PARTNER, API | BOTH), (PARTNER | PAGES, API | BOTH)]
)
def test_the_advised_limits_keep_that_of_the_site(first, limited):
    assert closing(first, limited, **PAGES) == 'give this route `limits: ["pages", "tries"]`'
    assert errors_of(texts(site(first | BOTH, limited, **PAGES))) == []


def test_two_limited_routes_that_take_requests_of_each_other():
    scripts = to(path="/**.php") | PAGES
    assert closing(scripts, API) == (
        'put this route after the one for /api/*, and add "pages" to the `may_bypass` of /api/*'
    )
    assert errors_of(texts(site(API | {"may_bypass": ["pages"]}, scripts))) == []


def test_a_password_can_be_guessed_on_a_route_without_the_limit():
    [error] = errors_of(texts(site(CANARY, LOGIN, **PASSWORD)))
    assert "without the limit tries" in error.message


def test_a_concurrency_limit_protects_only_its_own_servers():
    limited = API | {"limits": ["busy"]}
    assert errors_of(texts(site(CANARY, limited))) == []
    assert len(errors_of(texts(site(to(headers=BETA), limited)))) == 1


@pytest.mark.parametrize(
    "www",
    [
        site(LOGIN, API),
        site(PARTNER | PAGES, API),
        site(PARTNER | PAGES, API, **TRIES),
        site(CANARY, to(path="/api/*"), **PAGES),
        only(to(path="/**.css") | PAGES, to(path="/api/*"), **TRIES),
        site(to(path="/api/health"), API),
        site(to(path="/api/*", method="GET"), API),
        site(to("other", path="/**.css"), API),
        site(to(listener="office"), API),
        site(to(client=OFFICE["allow"]), API),
        site(CANARY | OFFICE, API),
        site(CANARY | PASSWORD, API),
        site(CANARY, API | {"limits": ["whole"]}),
        site(to(path="/**.css") | {"limits": []}, to(path="/api/*"), **TRIES),
        only(CANARY, to() | TRIES),
    ],
)
def test_ordinary_routes_beside_a_limit(www):
    assert [one for one in errors_of(texts(www)) if "limit" in one.message] == []


def test_the_pool_of_the_earlier_route_may_have_the_limit():
    pools = POOLS | {"other": POOLS["other"] | TRIES}
    assert errors_of(texts(site(CANARY, LOGIN), pools=pools)) == []


def test_a_way_around_a_limit_is_none_around_a_guard():
    declared = texts(site(CANARY | DECLARED, LOGIN))
    assert request_changes(config_of(texts(site(CANARY, LOGIN))), config_of(declared)) == []
    [error] = errors_of(texts(site(CANARY | DECLARED, LOGIN | OFFICE)))
    assert "without the `allow`" in error.message
