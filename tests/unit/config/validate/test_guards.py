"""A way around a guard is an error with a request that takes it, and what is intended is none."""

import json
import re

import pytest

from gslb.config.files.source import KeyChecks
from gslb.config.load import load
from gslb.errors import ConfigError
from tests.support.config.config_files import write
from tests.support.config.guarded_files import (
    ABUSERS,
    ADMIN,
    API,
    ASKING,
    BETA,
    CERTIFICATE,
    EVERYBODY,
    GUESTS,
    LISTEN,
    NO_LOGIN,
    OFFICE,
    PASSWORD,
    POOLS,
    SIGN_ON,
    TLS,
    WWW,
    errors_of,
    files,
    only,
    other_balancer,
    responding,
    site,
    to,
)

GUARDS = {
    "allow": to(path=ADMIN) | OFFICE,
    "password": to(path=ADMIN) | PASSWORD,
    "sign-on": to(path=ADMIN) | SIGN_ON,
    "certificate": to(path=ADMIN) | CERTIFICATE,
    "403": responding(path=ADMIN),
    "404": responding(404, path=ADMIN),
}
GUARD = GUARDS["allow"]
TCP = {"listen": [*LISTEN, {"address": "0.0.0.0:8000", "tcp": "twin"}]}
INGRESS = {"pools": POOLS | {"web": POOLS["web"] | {"virtual_hosts": True}}}
REMOVING = {"request_headers": {"remove": ["X-Role"]}}
STRIPPING = to(path="/v1/*") | {"rewrite": {"prefix": "/"}}
REGEX = to(path="/v1/*") | {"rewrite": {"regex": "/v1/(a)(.*)", "substitute": "/\\1\\2"}}
MIRROR = to("other") | {"mirror": {"pool": "web"}}

# For each way: the files for a guard and for further keys of the route, and the request.
WAYS = {
    "another service": (lambda g, k: files(site(g), only(to() | k)), f"GET {API}/admin"),
    "the region's route": (
        lambda g, k: files(site(g), west={"routes": [to() | k]}),
        "GET /admin for any other host",
    ),
    "another pool": (lambda g, k: files(site(g), only(to("twin") | k)), f"GET {API}/admin"),
    "a mirror": (lambda g, k: files(site(g), only(MIRROR | k)), f"GET {API}/admin"),
    "a canary first": (
        lambda g, k: files(site(to("other", headers=BETA) | k, g)),
        f"GET {WWW}/admin with the header x-beta",
    ),
    "a method first": (lambda g, k: files(site(to(method="PUT") | k, g)), f"PUT {WWW}/admin"),
    "a suffix first": (
        lambda g, k: files(site(to("other", path="/**.php") | k, g)),
        f"GET {WWW}/admin/x.php",
    ),
    "a prefix rewrite": (lambda g, k: files(site(g, STRIPPING | k)), f"GET {WWW}/v1/admin"),
    "a substitution": (lambda g, k: files(site(g, REGEX | k)), f"GET {WWW}/v1/admin"),
    "another region": (
        lambda g, k: files(west=site(g), east={"routes": [to() | k]}),
        f"GET {WWW}/admin",
    ),
}


@pytest.mark.parametrize("guard", GUARDS.values(), ids=GUARDS)
@pytest.mark.parametrize(("texts", "request_text"), WAYS.values(), ids=WAYS)
def test_a_way_around_a_guard_is_an_error_until_its_line_declares_it(guard, texts, request_text):
    [error] = errors_of(texts(guard, {}))
    assert f", {request_text} " in error.message
    assert re.search(r"\((gslb|west)\.yaml:\d+\)", error.message)
    assert not error.remedy.startswith("if"), "how to close the way comes first"

    [paths] = re.findall(r"add `may_bypass: (.*)` to this route", error.remedy)
    assert errors_of(texts(guard, {"may_bypass": json.loads(paths)})) == []


def test_the_message_has_the_request_the_guard_and_the_remedies():
    [error] = errors_of(files(site(GUARD), site()))
    assert error.path == f"services.{API}.http.routes[0]"
    assert re.sub(r":\d+", "", error.message) == (
        f"in west, GET {API}/admin reaches the pool web without the `allow` of {WWW} /admin (gslb.yaml)"
    )
    assert error.remedy == (
        "give /admin and /admin/* the same guard for this host, or respond with 403 there; "
        "if the servers tell hosts apart, add "
        "`virtual_hosts: true` to the pool web; if it is meant to be open, add "
        '`may_bypass: ["/admin", "/admin/*"]` to this route'
    )
    assert error.remedy_version == "0.5.0"


@pytest.mark.parametrize("guard", GUARDS.values(), ids=GUARDS)
def test_a_tcp_listener_to_guarded_servers_is_an_error(guard):
    [error] = errors_of(files(site(guard), west=TCP | INGRESS))
    assert error.path == "balancer.listen[2].tcp"
    assert f"GET {WWW}/admin through this listener" in error.message
    assert 'add `may_bypass: ["/admin", "/admin/*"]` to this listener' in error.remedy
    declared = {"listen": [*LISTEN, TCP["listen"][-1] | {"may_bypass": ADMIN}]}
    assert errors_of(files(site(guard), west=declared)) == []


@pytest.mark.parametrize(
    ("listener", "route", "path"),
    [
        ({"address": "10.0.0.9:1883", "tcp": "other"}, None, "balancer.listen[3].tcp"),
        (None, to("other", path="/mqtt"), f"services.{WWW}.http.routes[0]"),
    ],
)
def test_the_certificates_of_a_tcp_listener_are_a_guard(listener, route, path):
    def errors(**keys):
        verifying = {
            "address": "0.0.0.0:8883",
            "tcp": "other",
            "tls": TLS | {"client_ca": "ca.pem"},
        }
        listen = [*LISTEN, verifying, *([listener | keys] if listener else [])]
        return errors_of(files(site(route | keys) if route else site(), west={"listen": listen}))

    [error] = errors()
    assert error.path == path
    assert error.message.endswith("without the client certificate of the listener 0.0.0.0:8883")
    assert errors(may_bypass=["/*"]) == []


def test_the_lists_of_the_balancer_also_guard_a_tcp_listener():
    assert errors_of(files(site(GUARD), west=TCP | OFFICE)) == []


def test_a_declaration_covers_no_later_guard():
    api = site(may_bypass=ADMIN)
    assert errors_of(files(site(GUARD), api)) == []
    [error] = errors_of(files(site(GUARD, to(path="/metrics") | OFFICE), api))
    assert f"{API}/metrics" in error.message
    assert '`may_bypass: ["/admin", "/admin/*", "/metrics"]`' in error.remedy


@pytest.mark.parametrize(
    ("www", "api", "request_text"),
    [
        (site(to(path="/admin") | OFFICE), site(to("other", path="/admin")), "/admin/x"),
        (site(to(path={"regex": "/v[0-9]+/admin"}) | OFFICE), site(), "/v0/admin"),
        (site(to(path="/**.php") | OFFICE), only(to(path="/blog/*")), "/blog/x.php"),
        (site(to(path="/a/*/b") | OFFICE), only(to(path="/a/v1/*")), "/a/v1/b"),
        (site(GUARD), site(to(path=ADMIN, method="GET") | OFFICE), "POST"),
        (site(GUARD), site(to(path=ADMIN) | {"allow": ["10.0.0.0/7"]}), "/admin"),
        (site(GUARD), site(to(path=ADMIN) | PASSWORD), "/admin"),
        (site(GUARD), site(to(path="/admin/x") | OFFICE, to(path="/admin") | OFFICE), None),
        (site(GUARDS["password"]), site(**GUESTS), "/admin"),
        (site(GUARDS["403"]), site(**GUESTS), "/admin"),
        (site(GUARDS["password"]), only(to() | NO_LOGIN), "/admin"),
        (site(GUARDS["password"]), site(**NO_LOGIN), "/admin"),
        (site(GUARDS["password"]), only(to(path="/a*") | NO_LOGIN), "/admin"),
        (site(GUARD), only(to(path="/up") | {"rewrite": {"path": "/admin/up"}}), "/up"),
        (site(to(path="/*/b") | OFFICE), only(REGEX | {"match": {"path": "/v1/a/*"}}), "/v1/a/b"),
        (site(GUARD, **PASSWORD), site(**PASSWORD), "/admin"),
        (only(to(path="/a/*") | OFFICE | {"rewrite": {"prefix": "/b/"}}), site(), "/b/x"),
        (only(to(headers=BETA) | PASSWORD), site(), "/x"),
        (site(to(query={"action": "edit"}) | PASSWORD), site(), "with the query action"),
        (only(to(method=["GET", "HEAD"]), to() | PASSWORD), site(), "POST"),
        (only(to(path={"regex": "/[^/]+"}), to() | OFFICE), site(), "/x/x"),
    ],
)
def test_which_request_of_another_host_gets_through(www, api, request_text):
    found = [one.message for one in errors_of(files(www, api)) if API in one.path]
    assert len(found) == bool(request_text)
    assert all(request_text in one.partition(" reaches")[0] for one in found)


@pytest.mark.parametrize(
    "www",
    [
        site(to(path="/admin/*", headers=BETA), GUARD),
        site(to(listener="office"), GUARD),
        site(to(path="/static/*"), responding(path={"regex": r".*/\.git/.*"})),
        only(to("other", headers=BETA), to() | OFFICE),
        only(STRIPPING, to() | OFFICE),
        site(to(path="/tool/*") | OFFICE | {"rewrite": {"prefix": "/"}}),
    ],
)
def test_further_ways_on_the_same_host(www):
    assert len(errors_of(files(www))) == 1


@pytest.mark.parametrize(
    "www",
    [
        site(to(path=["/admin/login", "/admin/**.css"]), GUARD),
        site(to(path=ADMIN, method="GET"), GUARD),
        site(to(path=ADMIN, listener="office"), GUARDS["403"]),
        site(to(path=ADMIN, headers={"X-Key": "secret"}), GUARDS["403"]),
        site(to(method="GET"), to(path=ADMIN, method="POST") | OFFICE),
        site(GUARD, to("other", path="/**.php"), to("other", headers=BETA)),
        site(to("other", path="/**.php"), to(path="/admin") | OFFICE),
        site(to(path={"regex": r"/(index|api)\.php"}), responding(path={"regex": r".*\.php"})),
        site(to(path="/health") | NO_LOGIN, to("sso", path="/oauth2/*") | NO_LOGIN, **SIGN_ON),
        site(to(path="/static/*") | NO_LOGIN | {"rewrite": {"prefix": "/assets/"}}, **PASSWORD),
        site(to("other", headers=BETA), **PASSWORD),
        site(GUARD, STRIPPING | {"pool": "other"}),
        site(GUARD, responding(path=["/v1/admin", "/v1/admin/*"]), STRIPPING),
        site(responding(listener="office", path=ADMIN)),
        only(to(method="GET"), responding()),
        only(to(listener="office"), to() | PASSWORD),
    ],
)
def test_exceptions_that_the_routes_name_are_no_errors(www):
    assert errors_of(files(www)) == []


@pytest.mark.parametrize(
    ("www", "api"),
    [
        (site(GUARD), site(GUARD)),
        (site(GUARD), site(GUARDS["403"])),
        (site(GUARDS["404"]), only(to(path=ADMIN), **PASSWORD)),
        (site(GUARD), only(to("other"))),
        (site(to("other", path="/metrics") | OFFICE), site()),
        (site(GUARD), only(to(path="/api/*"))),
        (site(GUARD), only(to(path="/api/*") | {"rewrite": {"prefix": "/v2/"}})),
        (site(GUARD), site(to("other", path=ADMIN))),
        (site(to(path="/admin") | OFFICE), site(to(path="/admin") | OFFICE)),
        (site(to(path="/health") | NO_LOGIN, **PASSWORD),) * 2,
        (site(to(path="/a/*"), **PASSWORD), site(**NO_LOGIN)),
        (site(to(path="/a/*"), **OFFICE), site(may_bypass=["/*"])),
        (site(GUARDS["password"]), only(to(path="/admin/status") | NO_LOGIN)),
        (site(**CERTIFICATE), site(client_certificate="optional")),
        (site(responding(headers={"User-Agent": {"regex": ".*bot.*"}})), site()),
        (only(to(path="/shop/*"), responding(404)), site()),
        (site(**ABUSERS), site()),
        (only(to(headers=BETA) | OFFICE, responding(503)), site()),
    ],
)
def test_hosts_that_share_servers_without_a_gap(www, api):
    assert errors_of(files(www, api)) == []


@pytest.mark.parametrize("guard", GUARDS.values(), ids=GUARDS)
@pytest.mark.parametrize("pool", ["web", "twin"])
def test_servers_that_tell_hosts_apart_close_the_way_by_another_host(guard, pool):
    assert errors_of(files(site(guard), only(to(pool)), west=INGRESS | only(to(pool)))) == []


@pytest.mark.parametrize(
    ("www", "api", "west"),
    [
        (site(GUARD), site(host=WWW), {}),
        (site(GUARD, host="app.internal"), site(host="app.internal"), {}),
        (site(GUARD, host="app.internal"), None, only(to())),
        (site(GUARD, STRIPPING), None, {}),
    ],
)
def test_servers_that_tell_hosts_apart_go_by_the_host_that_they_get(www, api, west):
    assert len(errors_of(files(www, api, west=INGRESS | west))) == 1


def test_pools_that_discover_the_same_servers():
    pools = {name: {"discover": {"name": "app.example.net", "port": 80}} for name in POOLS}
    [error] = errors_of(files(site(GUARD), only(to("other")), west={"pools": pools}))
    assert "a server of the pools other and web" in error.message


@pytest.mark.parametrize(
    ("routes", "count"),
    [
        ([to(host="a.test", path=ADMIN) | PASSWORD, to()], 1),
        ([to(host="*.test", path=ADMIN) | PASSWORD, to(host="a.test"), to("other")], 0),
        ([to(host=WWW), GUARD, to()], 1),
        ([to("other", host=WWW), GUARD, to()], 0),
        ([to("other", host=WWW, headers=BETA), GUARD, to()], 1),
        # Both also match the host of the region's URL.
        (
            [to("other", host=API, method="POST"), to(host=WWW, path=ADMIN) | OFFICE, to(host=WWW)],
            0,
        ),
    ],
)
def test_routes_for_hosts_in_a_regions_file(routes, count):
    assert len(errors_of(files(west=only(*routes), services={API: {"aliases": []}}))) == count


def test_a_service_with_its_own_addresses_has_its_aliases_in_the_table():
    west = only(to(host=WWW, path=ADMIN) | OFFICE, to(host=[WWW, "a.test"]))
    services = {WWW: {"aliases": ["a.test"], "addresses": {"west": ["192.0.2.77"]}}}
    assert errors_of(files(west=west, services=services)) == []


def test_a_guard_for_one_alias_leaves_a_way_by_the_others():
    www = site(to(host="a.test", path=ADMIN) | OFFICE)
    [error] = errors_of(files(www, services={WWW: {"aliases": ["a.test"]}}))
    assert f"GET {WWW}/admin reaches" in error.message


def test_a_guard_in_the_regions_file_does_not_apply_to_a_service_with_routes():
    paths = {one.path for one in errors_of(files(site(), west=site(GUARD)))}
    assert paths == {f"services.{WWW}.http.routes[0]", "balancer.routes[0]"}
    assert errors_of(files(site(GUARD), west=site(GUARD))) == []


def test_the_regions_of_a_service_share_one_error():
    [error] = errors_of(files(site(GUARD, STRIPPING), east={}))
    assert error.message.startswith("in east and west, ")


def test_too_many_patterns_that_may_overlap_stop_only_a_check(tmp_path, monkeypatch):
    monkeypatch.setattr("gslb.config.requests.path_index.PATTERN_PAIRS_MAX", 5)
    routes = [to(path={"regex": f".*/a{number}/[^/]+"}) | OFFICE for number in range(4)]
    [problem] = load_as_node(tmp_path, files(site(*routes))).tolerated
    assert "pairs of the routes' patterns may overlap" in problem.message


# Regions

REQUIRING = {"listen": [{"address": "0.0.0.0:443", "tls": TLS | {"client_ca": "ca.pem"}}]}


@pytest.mark.parametrize(
    ("west", "east", "path"),
    [
        (site(GUARD), site(to(path=ADMIN)), "balancer.routes[0]"),
        (site(GUARD), site(to(path=ADMIN, method="GET") | OFFICE), "balancer.routes[1]"),
        (site(GUARD), only(to() | ABUSERS), "balancer.routes[0]"),
        (site(GUARD), site(to(host=WWW, path="/a")), "balancer.routes[1]"),
        (site(GUARD), {"routes": [], "pools": {"web": POOLS["web"]}}, "balancer.pools.web"),
        (only(to(path="/public/*"), responding()), site(), "balancer.routes[0]"),
        (site(to(query={"action": "edit"}) | OFFICE), site(), "balancer.routes[0]"),
        (OFFICE, ABUSERS, "balancer"),
        (REQUIRING, {}, "balancer"),
    ],
)
def test_a_guard_that_one_region_lacks(west, east, path):
    [error] = errors_of(files(west=west, east=east))
    assert (error.file, error.path) == ("/config/east.yaml", path)
    assert error.message.endswith(" in west")


@pytest.mark.parametrize(
    ("west", "east"),
    [
        (site(GUARD), site(to(path=ADMIN) | EVERYBODY)),
        (site(GUARD), site(to("other", path=ADMIN) | {"allow": ["172.16.0.0/12"]})),
        (site(GUARD), site(responding(path=ADMIN))),
        (site(GUARD), site(to(path="/admin/login"), GUARD)),
        (site(GUARD), only(to(path="/shop/*"))),
        (site(GUARDS["password"]), site(to(path=ADMIN) | GUESTS)),
        (only(to(path="/shop/*"), responding(404)), site()),
        (only(to(headers=BETA) | OFFICE, responding(503)), site()),
        (OFFICE, EVERYBODY),
        (ABUSERS, {}),
    ],
)
def test_regions_may_guard_a_path_in_their_own_way(west, east):
    assert errors_of(files(west=west, east=east)) == []


@pytest.mark.parametrize("guard", GUARDS.values(), ids=GUARDS)
@pytest.mark.parametrize("regions", [["west", "cloud"], ["cloud"]])
def test_another_balancer_must_be_said_to_have_the_guard(guard, regions):
    def texts(**keys):
        services = {WWW: {"regions": regions}, API: {"http": only(to("other"))}}
        return files(site(guard), services=services, regions=other_balancer("cloud", **keys))

    [error] = errors_of(texts())
    assert error.file == "/config/cloud.yaml"
    assert f'`guarded_services: ["{WWW}"]`' in error.remedy
    assert errors_of(texts(guarded_services=[WWW])) == []


@pytest.mark.parametrize(
    ("www", "count"),
    [
        (site(**REMOVING), 1),
        (site(to(path="/a") | REMOVING), 1),
        (site(**REMOVING, **ABUSERS), 1),
        (site(request_headers={"add": {"X-Site": "www"}}), 0),
        (site(response_headers={"remove": ["Server"]}), 0),
    ],
)
def test_another_balancer_must_be_said_to_remove_the_fields_of_clients(www, count):
    def texts(**keys):
        services = {WWW: {"regions": ["west", "cloud"]}}
        return files(www, services=services, regions=other_balancer("cloud", **keys))

    errors = errors_of(texts())
    assert len(errors) == count
    for error in errors:
        assert "`request_headers.remove`" in error.message
        assert f'`guarded_services: ["{WWW}"]`' in error.remedy
    assert errors_of(texts(guarded_services=[WWW])) == []


@pytest.mark.parametrize(("west", "count"), [(site(GUARD), 1), (OFFICE, 1), (ABUSERS, 0), ({}, 0)])
def test_the_guards_in_a_regions_file_count_for_another_balancer(west, count):
    services = {WWW: {"regions": ["west", "cloud"]}}
    texts = files(west=west, services=services, regions=other_balancer("cloud"))
    assert len(errors_of(texts)) == count


# Nodes


def load_as_node(folder, texts):
    keys = KeyChecks("west", files=False)
    return load(write(folder, texts), environment={"KEY": "k" * 32}, keys=keys)


@pytest.mark.parametrize(
    "texts",
    [
        files(site(GUARD), site()),
        files(site(GUARDS["password"]), site(**NO_LOGIN)),
        files(site(GUARDS["password"]), only(to("twin"))),
        files(site(GUARDS["password"], STRIPPING)),
        files(west=only(to(host=WWW), GUARDS["password"], to())),
    ],
)
def test_a_node_loads_what_an_earlier_version_accepted_and_reports_it(tmp_path, texts):
    [problem] = load_as_node(tmp_path, texts).tolerated
    assert " without the " in problem.message


def test_a_node_refuses_another_host_without_any_login(tmp_path):
    with pytest.raises(ConfigError, match="without the login"):
        load_as_node(tmp_path, files(site(GUARDS["password"]), site()))


@pytest.mark.parametrize(
    ("others", "is_error"),
    [
        ([to()], True),
        ([to() | {"client_certificate": "optional"}], True),
        ([responding(path=ADMIN), to()], False),
        ([to(path=ADMIN) | OFFICE, to()], False),
        ([to() | {"may_bypass": ADMIN}], False),
        ([to("other")], False),
    ],
)
def test_a_certificate_that_only_one_listener_requires(others, is_error):
    listen = [{"address": "0.0.0.0:8443", "tls": ASKING, "name": "staff"}, "0.0.0.0:80"]
    guard = to(path=ADMIN, listener="staff") | CERTIFICATE
    errors = errors_of(files(only(guard, *others), west={"listen": listen}))
    ways = [one for one in errors if "without the client certificate" in one.message]
    assert ["403 for /admin and /admin/* at this listener" in one.remedy for one in ways] == [
        True
    ] * is_error


def test_sites_with_other_clients_share_their_sign_on_service():
    page = to("sso", path="/oauth2/*") | NO_LOGIN
    api = only(page, to("other"), **SIGN_ON)
    assert errors_of(files(site(page, **SIGN_ON, **OFFICE), api)) == []
    assert errors_of(files(site(page | OFFICE, **SIGN_ON), api))


def test_a_guard_in_a_region_s_file_that_protects_no_service():
    hidden = responding(path=["/.git", "/.git/*"])
    [error] = errors_of(files(site(), west={"routes": [hidden]}))
    assert (error.path, error.remedy_version) == ("balancer.routes[0]", "")
    assert errors_of(files(site(hidden), only(to("other")), west={"routes": [hidden]})) == []
    assert errors_of(files(site(), west={"routes": [responding(host="a.test", path="/a")]})) == []
