"""`match.client` in the checks and the previews."""

import json

import pytest

from gslb.config.requests.changes import request_changes, weaker_access
from tests.support.config.guarded_files import (
    ADMIN,
    NO_LOGIN,
    PASSWORD,
    WWW,
    config_of,
    errors_of,
    files,
    only,
    responding,
    site,
    to,
)

DESK, OFFICE, CAMPUS = ["10.0.0.0/24"], ["10.0.0.0/16"], ["10.0.0.0/8"]
GUARD = to(path=ADMIN) | PASSWORD


def exempting(networks):
    return site(to(path=ADMIN, client=networks), GUARD)


def findings(old, new):
    return weaker_access(request_changes(config_of(old), config_of(new)))


def test_a_route_with_the_guards_paths_and_a_client_is_an_exception():
    assert errors_of(files(exempting(OFFICE))) == []
    assert errors_of(files(site(to(client=OFFICE) | NO_LOGIN, **PASSWORD))) == []


def test_a_wider_route_for_some_clients_is_a_way_around():
    [error] = errors_of(files(site(to(client=OFFICE) | {"host": "office"}, GUARD)))
    assert "from 10.0.0.0" in error.message


def test_a_guard_for_some_clients_is_not_optional():
    guard = to("other", path="/a/*", client=OFFICE) | PASSWORD
    [error] = errors_of(files(site(to(path="/**.php"), guard)))
    assert "from 10.0.0.0" in error.message


def test_another_host_may_serve_only_the_clients_that_the_guard_exempts():
    assert errors_of(files(exempting(OFFICE), only(to(client=DESK), to("other")))) == []
    [error] = errors_of(files(exempting(OFFICE), only(to(client=CAMPUS), to("other"))))
    assert "from 10.1.0.0" in error.message


def test_regions_may_exempt_different_networks():
    west, east = ({"routes": exempting(one)["routes"]} for one in (DESK, ["172.16.0.0/12"]))
    assert errors_of(files(west=west, east=east)) == []


@pytest.mark.parametrize(
    ("stricter", "weaker"),
    [
        (site(GUARD), exempting(OFFICE)),
        (exempting(OFFICE), exempting(CAMPUS)),
        (site(GUARD), site(to(path=ADMIN, client=OFFICE) | PASSWORD)),
        (site(responding(path=ADMIN, client=CAMPUS)), site(responding(path=ADMIN, client=OFFICE))),
        (only(to(client=DESK), responding()), only(to(client=OFFICE), responding())),
    ],
)
def test_letting_more_clients_avoid_a_guard_is_weaker_access(stricter, weaker):
    found = findings(files(stricter), files(weaker))
    assert found
    assert all(one.name.startswith(f"weaker-access/{WWW}") for one in found)
    assert findings(files(weaker), files(stricter)) == []


def test_widening_an_intended_way_is_weaker_access():
    old, new = (
        files(site(GUARD), only(to(client=one) | {"may_bypass": ADMIN})) for one in (OFFICE, CAMPUS)
    )
    assert "from 10.1.0.0" in findings(old, new)[0].text
    assert findings(new, old) == []


def test_a_client_in_the_place_of_allow_admits_nobody_new():
    old = site(to(path="/a/*") | {"allow": OFFICE})
    new = site(to(path="/a/*", client=OFFICE), responding(path="/a/*"))
    assert findings(files(old), files(new)) == []


def test_a_wider_client_makes_a_later_route_unreachable():
    [error] = errors_of(files(site(to("twin", client=CAMPUS), to("other", client=OFFICE))))
    assert "unreachable" in error.message
    assert errors_of(files(site(to("twin", client=OFFICE), to("other", client=CAMPUS)))) == []


def test_several_nodes_need_a_secret_to_know_the_client():
    texts = files(site(to("other", client=OFFICE)), east={})
    cluster = json.loads(texts["gslb.yaml"])
    del cluster["secrets"]
    [error] = errors_of(texts | {"gslb.yaml": json.dumps(cluster).encode()})
    assert "would match no request that an edge or another region forwards" in error.message


OF_OFFICE = to(path="/admin/*", client=OFFICE)
ALLOWING = {"allow": OFFICE}


@pytest.mark.parametrize(
    ("routes", "expected"),
    [
        (site(OF_OFFICE | PASSWORD), "list its networks in `allow`"),
        (site(OF_OFFICE | ALLOWING), "list its networks in `allow`"),
        (site(OF_OFFICE), "this refuses nobody"),
        (only(OF_OFFICE), "add `allow` with the same networks"),
        (only(OF_OFFICE, responding()), "add `allow` with the same networks"),
    ],
)
def test_client_in_the_place_of_allow_is_an_error(routes, expected):
    [error] = errors_of(files(routes))
    assert expected in str(error)


def test_a_route_for_some_clients_is_a_guard_with_allow():
    assert errors_of(files(only(OF_OFFICE | ALLOWING))) == []
    assert errors_of(files(site(OF_OFFICE | {"pool": "other"}))) == []
    [error] = errors_of(files(only(OF_OFFICE | ALLOWING), site()))
    assert "api.example.com/admin/x" in error.message
