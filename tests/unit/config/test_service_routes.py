"""The routes in a service's `http`, from the files to the route that a request gets in a region."""

import json
from ipaddress import ip_address

import pytest
from click.testing import CliRunner

from gslb.balancer.routing.router import Router
from gslb.cli.check import check
from gslb.config.compile.fingerprints import fingerprints
from gslb.config.compile.plan import compile_plan
from gslb.config.load import load
from gslb.config.validate.notes import all_notes, notes
from gslb.control.plans.changed_settings import changed_settings
from gslb.control.rollout.route_changes import region_changes
from gslb.errors import ConfigError
from gslb.http.request import Request
from gslb.model import ForwardAuth, Respond
from tests.support.config.config_files import write

CLUSTER = """\
cluster: test
secrets: {cookie: {env: COOKIE}}
edge: {frontdoor: {listen: [DOOR], mode: auto}}
zones:
  example.com: {nameservers: {ns1: [192.0.2.53]}}
services:
"""
REGION = """\
region: west
location: {latitude: 53, longitude: -6, country: IE}
addresses: [192.0.2.10]
url: http://west.example.com
balancer:
  listen: [0.0.0.0:80]
  pools:
    web: {servers: [127.0.0.1:81]}
    app: {servers: [127.0.0.1:82]}
    sso: {servers: [127.0.0.1:83]}
"""
SERVICES_LINE = CLUSTER.count("\n") + 1
ROUTES_LINE = REGION.count("\n") + 1
SIGN_ON = "{forward: {pool: sso, path: /auth, headers: [X-User]}}"
TO_WEB = "routes: [{pool: web}]"


def service(name, http=None, keys=""):
    """One line of gslb.yaml."""
    parts = ("regions: [west, east]", keys, http and f"http: {{{http}}}")
    return f'  "{name}.example.com": {{{", ".join(filter(None, parts))}}}\n'


def files(folder, *services, routes="", west=REGION, east=REGION, door=""):
    routes = routes and f"  routes: [{routes}]\n"
    east = east.replace("west", "east").replace("192.0.2.10", "192.0.2.11")
    cluster = CLUSTER.replace("DOOR", door) + "".join(services)
    texts = {"gslb.yaml": cluster, "west.yaml": west + routes, "east.yaml": east + routes}
    return write(folder, texts)


def config_of(folder, *services, **more):
    return load(files(folder, *services, **more), environment=None, strict=True)


def errors(folder, *services, **more):
    """The errors of `gslb check` in gslb.yaml and west.yaml."""
    output = CliRunner().invoke(check, [str(files(folder, *services, **more)), "--json"],
                                env={"COOKIE": "0123456789abcdef" * 4}).output  # fmt: skip
    found = json.loads(output).get("problems", ())
    return [
        (one["file"].rpartition("/")[2], one["line"], one["message"])
        for one in found
        if "east" not in one["file"].rpartition("/")[2] + one["message"]
    ]


def router(config):
    """Return a function that finds the route of a request in the region west."""
    routes = compile_plan(config, region="west").balancer.routes
    table = Router(routes, routes)
    return lambda host, path="/": table.choose(Request(b"GET", host, path.encode(), b"", b""))


# Hosts


@pytest.mark.parametrize(
    "host",
    [
        "shop.example.com",
        "SHOP.example.com.:8080",
        "shop.example.org",
        "west.example.com",
        "east.example.com",  # DNS answers it with west while east is down
    ],
)
def test_only_the_routes_of_a_service_serve_its_hosts(tmp_path, host):
    shop = service("shop", "routes: [{match: {path: /a}, pool: web}]", "aliases: shop.example.org")
    find = router(config_of(tmp_path, shop, routes="{pool: app}"))
    assert find(host, "/a").pool == "web"
    assert find(host, "/b").action.status == 404
    assert find("other.example.com", "/a").pool == "app"


def test_a_shared_region_name_gets_the_routes_of_no_service(tmp_path):
    urls = "urls: {west: 'http://w.own.example.com', east: 'http://e.own.example.com'}"
    services = service("a", TO_WEB), service("b", TO_WEB), service("own", TO_WEB, urls)
    find = router(config_of(tmp_path, *services))
    assert find("west.example.com") is None
    assert find("east.example.com") is None
    assert find("w.own.example.com") is find("own.example.com") is not None


def test_a_wildcard_route_of_a_region_gets_no_hosts_through_a_service_with_routes(tmp_path):
    services = service("a", TO_WEB), service("b", TO_WEB)
    region = REGION.replace("http://west.example.com", "http://west.example.net")
    routes = "{match: {host: '*.example.com'}, pool: app}"
    find = router(config_of(tmp_path, *services, routes=routes, west=region, east=region))
    assert (find("a.example.com").pool, find("c.example.com").pool) == ("web", "app")
    assert find("west.example.net") is None


def test_the_most_specific_service_gets_a_host(tmp_path):
    pools = {"*": "web", "*.apps": "app", "z.apps": "sso"}
    services = [service(name, f"routes: [{{pool: {pool}}}]") for name, pool in pools.items()]
    find = router(config_of(tmp_path, *services))
    for name, pool in pools.items():
        assert find(f"{name.replace('*', 'x')}.example.com").pool == pool


def test_a_route_can_match_one_name_of_its_service(tmp_path):
    to_name = "{match: {host: shop.example.org}, redirect: {to: 'https://shop.example.com{path}'}}"
    shop = service("shop", f"routes: [{to_name}, {{pool: web}}]", "aliases: shop.example.org")
    find = router(config_of(tmp_path, shop))
    assert find("shop.example.org").pools == ()
    assert find("shop.example.com").pools == ("web",)


def test_a_redirect_may_keep_the_host_of_its_service(tmp_path):
    shop = service("shop", "routes: [{redirect: {to: 'https://{host}/new'}}]")
    assert router(config_of(tmp_path, shop))("shop.example.com").action.status == 302


def test_requests_without_a_route_get_the_error_page(tmp_path):
    write(tmp_path, {"own.html": "own", "region.html": "region"})
    routes = "routes: [{match: {path: /a}, pool: web}]"
    services = service("a", routes), service("b", f"error_pages: {{404: own.html}}, {routes}")
    find = router(config_of(tmp_path, *services, west=REGION + "  error_pages: {404: region.html}"))
    fields = ("X-Gslb-Error", "no_route"), ("Cache-Control", "no-store")
    expected = Respond(404, b"region", "text/html; charset=utf-8", fields)
    assert find("a.example.com").action == expected
    assert find("b.example.com").action.body == b"own"


# The implicit route


def test_the_only_other_pool_keeps_the_implicit_route(tmp_path):
    app = service("app", f"auth: {SIGN_ON}, routes: [{{pool: app}}]")
    find = router(config_of(tmp_path, app, service("www")))
    assert find("www.example.com").pool == find("192.0.2.10").pool == "web"


def test_a_spare_pool_gets_no_implicit_route(tmp_path):
    """It may be the next version of the application."""
    config = config_of(tmp_path, service("app", f"auth: {SIGN_ON}, routes: [{{pool: app}}]"))
    assert router(config)("192.0.2.10") is None
    noted = map(str, all_notes(config))
    unused = [note for note in noted if note.startswith("west: no route or listener uses")]
    assert unused == [
        "west: no route or listener uses the pool web, so its servers get no requests"
    ]


def test_a_pool_that_a_service_names_gets_no_implicit_route(tmp_path):
    app = service("app", "routes: [{pools: {app: 1, web: 0}, mirror: {pool: sso}}]")
    message = "no route serves www.example.com: its clients would get 404"
    assert errors(tmp_path, app, service("www")) == [("gslb.yaml", SERVICES_LINE + 1, message)]


# Settings for all routes


def test_routes_inherit_and_replace_the_settings_of_their_service(tmp_path):
    write(tmp_path, {"a.txt": "a", "b.txt": "b"})
    http = (
        f"auth: {SIGN_ON}, cors: {{origins: 'https://a.test'}}, max_body_size: 1KiB, "
        "compression: {}, error_pages: {502: a.txt, 503: a.txt}, routes: ["
        "{match: {path: /own}, pool: app, auth: none, cors: none, max_body_size: 2KiB, "
        "compression: null, error_pages: {503: b.txt}}, "
        "{match: {path: /null}, pool: app, auth: null}, "
        "{match: {path: /old}, redirect: {to: /}}, {pool: app}]"
    )
    find = router(config_of(tmp_path, service("app", http)))
    plain, own = find("app.example.com"), find("app.example.com", "/own")
    assert plain.access.auth == ForwardAuth("sso", "/auth", ("X-User",))
    assert find("app.example.com", "/null").access == plain.access
    assert find("app.example.com", "/old").access == plain.access
    assert (bool(plain.cors), bool(plain.compression), plain.body_bytes_max) == (True, True, 1024)
    assert (own.access.auth, own.cors, own.compression) == (None, None, None)
    assert own.body_bytes_max == 2048
    assert {status: page.body for status, page in own.error_pages} == {502: b"a", 503: b"b"}


def test_networks_and_certificates_add_up(tmp_path):
    http = (
        "allow: [10.0.0.0/8], deny: [10.1.1.1], client_certificate: required, routes: ["
        "{pool: web, auth: none, allow: [10.1.0.0/16, 192.0.2.0/24], deny: [10.1.2.2]}]"
    )
    access = router(config_of(tmp_path, service("shop", http)))("shop.example.com").access
    clients = "10.1.0.1", "10.1.1.1", "10.1.2.2", "10.2.0.1", "192.0.2.1"
    assert [one for one in clients if access.networks.permits(ip_address(one))] == ["10.1.0.1"]
    assert access.requires_certificate


# Single sign-on


def test_all_routes_of_a_service_and_to_its_pool_remove_the_fields_of_its_sign_on(tmp_path):
    admin = f"{{match: {{path: /admin}}, pool: app, auth: {SIGN_ON}}}"
    services = service("app", f"routes: [{admin}, {{pool: web}}]"), service("www", TO_WEB)
    routes = "{match: {host: a.test}, pool: app, may_bypass: [/admin]}, {pool: web}"
    find = router(config_of(tmp_path, *services, routes=routes))
    assert find("app.example.com").identity_fields == find("a.test").identity_fields == ("X-User",)
    assert find("www.example.com").identity_fields == find("b.test").identity_fields == ()


@pytest.mark.parametrize(
    ("with_login", "other", "is_removed"),
    [
        ("host: a.test", "host: a.test", True),
        ("host: a.test", "host: '*.test'", True),
        ("host: '*.test'", "host: a.test", True),
        ("host: a.test", "", True),
        ("", "host: a.test", True),
        ("host: www.example.com", "host: www.example.org", True),  # its alias
        ("host: a.test", "host: b.test", False),
    ],
)
def test_routes_of_a_region_that_can_get_the_same_host_remove_the_fields(
    tmp_path, with_login, other, is_removed
):
    admin = f"{{match: {{path: /admin, {with_login}}}, pool: app, auth: {SIGN_ON}}}"
    routes = f"{admin}, {{match: {{{other}}}, pool: web}}"
    config = config_of(tmp_path, service("www", keys="aliases: www.example.org"), routes=routes)
    last = compile_plan(config, region="west").balancer.routes[-1]
    assert last.identity_fields == (("X-User",) if is_removed else ())


def test_a_renamed_field_of_the_sign_on_is_removed_too(tmp_path):
    edits = "request_headers: {set: {X-Name: '{header:x-user}', X-Other: a}}"
    routes = f"{{match: {{path: /a}}, pool: app, auth: {SIGN_ON}, {edits}}}, {{pool: app}}"
    find = router(config_of(tmp_path, service("app", f"routes: [{routes}]")))
    assert find("app.example.com").identity_fields == ("X-Name", "X-User")


@pytest.mark.parametrize(("keys", "mode"), [("", "proxy"), ("frontdoor: {mode: auto}", "auto")])
def test_single_sign_on_defaults_to_the_proxy_mode(tmp_path, keys, mode):
    app = service("app", f"routes: [{{pool: app, auth: {SIGN_ON}}}]", keys)
    forwarding = compile_plan(config_of(tmp_path, app, door="0.0.0.0:80")).forwarding
    assert forwarding.mode_of("app.example.com") == mode


def test_a_change_of_a_service_is_no_change_of_the_regions_files(tmp_path):
    old = config_of(tmp_path, service("shop", TO_WEB))
    new = config_of(tmp_path, service("shop", "routes: [{pool: app}]"))
    assert changed_settings(old, new) == ["services.shop.example.com.http.routes"]
    different = fingerprints(old, edge=False).items() ^ fingerprints(new, edge=False).items()
    assert {kind for kind, _ in different} == {"configuration"}
    assert region_changes(old, new).changed == ["east", "west"]  # they must still try it


# Errors

APP = service("app", f"routes: [{{match: {{path: /admin}}, pool: app, auth: {SIGN_ON}}}]")


@pytest.mark.parametrize("key", ["auth", "cors"])
def test_off_in_a_route_points_to_none(tmp_path, key):
    """Without the key, the route would have the service's value."""
    with pytest.raises(ConfigError, match="to switch it off, write `none`"):
        config_of(tmp_path, service("app", f"routes: [{{pool: app, {key}: off}}]"))


def test_a_region_that_leaves_a_service_does_not_open_its_pool(tmp_path):
    region = REGION.partition("    app:")[0]
    shop = service("shop", f"auth: {{basic: {{file: users}}}}, {TO_WEB}").replace("west, ", "")
    with pytest.raises(ConfigError, match=r"west.yaml:8: .* the restrictions of shop.example.com"):
        config_of(tmp_path, shop, west=region)
    assert config_of(tmp_path, shop, service("www").replace(", east", ""), west=region)


def test_the_pool_for_sign_on_has_no_tcp_listener(tmp_path):
    def with_listener(pool):
        return REGION.replace("0.0.0.0:80", f"0.0.0.0:80, {{address: '0.0.0.0:90', tcp: {pool}}}")

    ((file, line, message),) = errors(tmp_path, APP, west=with_listener("sso"))
    assert (file, line) == ("gslb.yaml", SERVICES_LINE)
    assert "single sign-on needs one for HTTP" in message


@pytest.mark.parametrize("host", ["shop.example.com", "a.shop.example.org", "west.example.com"])
def test_a_route_of_a_region_may_not_name_a_host_of_the_service(tmp_path, host):
    shop = service("shop", TO_WEB, "aliases: '*.shop.example.org'")
    message = f"only the routes of the service shop.example.com serve {host}"
    found = errors(tmp_path, shop, routes=f"{{match: {{host: {host}}}, pool: app}}")
    assert found == [("west.yaml", ROUTES_LINE, message)]


def test_a_wildcard_may_not_take_the_requests_of_a_service_without_routes(tmp_path):
    found = errors(tmp_path, service("*", TO_WEB), service("www"), routes="{pool: app}")
    message = "in west, the routes of *.example.com would serve www.example.com"
    assert found == [("gslb.yaml", SERVICES_LINE + 1, message)]


def test_a_redirected_service_needs_a_url_of_its_own(tmp_path):
    def found(keys):
        return errors(tmp_path, APP, service("shop", TO_WEB, keys), door="0.0.0.0:80")

    ((file, line, message),) = errors(tmp_path, APP, service("shop", TO_WEB), door="0.0.0.0:80",
                                      east=REGION.replace("//west", "//e"))  # fmt: skip
    assert (file, line) == ("gslb.yaml", SERVICES_LINE + 1)
    assert message.endswith("wouldn't get its routes, because app.example.com has this URL, too")
    assert found("frontdoor: {mode: proxy}") == []
    assert found("urls: {west: 'http://w.example.com', east: 'http://e.example.com'}") == []


def test_a_region_may_not_redirect_to_a_shared_url(tmp_path):
    east = REGION + "  region_failover: redirect\n"
    found = errors(tmp_path, service("a", TO_WEB), service("b"), east=east, routes="{pool: app}")
    ((file, line, message),) = found
    assert (file, line) == ("gslb.yaml", SERVICES_LINE)
    assert (
        "`region_failover: redirect` sends to west.example.com wouldn't get its routes" in message
    )


def test_two_services_may_not_have_the_same_urls(tmp_path):
    urls = "urls: {west: 'http://w.example.com'}"
    found = errors(
        tmp_path, service("a", TO_WEB, urls), service("b", keys=urls), routes="{pool: app}"
    )
    message = "b.example.com has this URL, too, so its requests can't get this service's routes"
    assert found == [("gslb.yaml", SERVICES_LINE, message)]


LONG = """\
  shop.example.com:
    regions: [west, east]
    http:
      {}
      routes:
        - {{match: {{path: /a/*}}, pool: web}}
        - {{{}}}
"""


@pytest.mark.parametrize(
    ("setting", "route", "message"),
    [
        ("", "pool: wbe", "in west, there is no pool 'wbe'"),
        ("", "pool: web, limits: [slow]", "in west, there is no limit 'slow'"),
        ("", "pool: web, match: {listener: inner}", "in west, no listener that serves routes"),
        ("", "pool: web, match: {path: /a/b}", "this route is unreachable: the one on line 12"),
        ("", "pool: web, match: {host: a.test}", "a.test is not a name of this service"),
        ("", "pool: web, auth: ", "this key has no value, so it is ignored"),
        ("", "pool: web, error_pages: {502: latin.txt}", "this page is served as UTF-8"),
        ("", "redirect: {to: '/$request_uri'}", "$request_uri is a variable in nginx"),
        ("allow: [10.0.0.0/8]", "pool: web, allow: [192.0.2.1]", "no client passes both"),
        ("auth: {forward: {pool: oss, path: /}}", "", "in west, there is no pool 'oss'"),
        ("limits: [slow]", "", "in west, there is no limit 'slow'"),
        ("auth:", "", "this key has no value, so it is ignored"),
        ("cors:", "", "this key has no value, so it is ignored"),
        ("error_pages: {502: latin.txt}", "", "this page is served as UTF-8"),
        ("request_headers: {set: {A: $remote_addr}}", "", "$remote_addr is a variable in nginx"),
        ("pool: web", "", "unknown key 'pool'"),
    ],
)
def test_an_error_is_reported_once_at_its_line(tmp_path, setting, route, message):
    write(tmp_path, {"latin.txt": b"\xe4"})
    ((file, line, text),) = errors(tmp_path, LONG.format(setting, route or "pool: web"))
    assert (file, line) == ("gslb.yaml", SERVICES_LINE + (6 if route else 3))
    assert text.startswith(message)


def test_a_route_cannot_lift_a_required_certificate(tmp_path):
    shop = LONG.format("client_certificate: required", "pool: web, client_certificate: optional")
    with pytest.raises(ConfigError, match="no route can lift that"):
        config_of(tmp_path, shop)


def test_the_errors_of_a_regions_own_routes_keep_their_lines(tmp_path):
    routes = "\n    {match: {path: /a}, pool: app},\n    {pool: wbe}"
    found = errors(tmp_path, service("shop", TO_WEB), routes=routes)
    assert found == [("west.yaml", ROUTES_LINE + 2, "there is no pool 'wbe'")]


@pytest.mark.parametrize(
    ("match", "others", "has_note"),
    [("path: /a", "", True), ("path: /a", service("www"), False), ("", "", False)],
)
def test_a_route_of_a_region_that_no_service_reaches_gets_a_note(tmp_path, match, others, has_note):
    routes = f"{{match: {{{match}}}, redirect: {{to: /b}}}}"
    config = config_of(tmp_path, service("shop", TO_WEB), others, routes=routes)
    assert any("get no requests of its services" in note for note in notes(config)) == has_note


def test_a_region_with_another_balancer_gets_a_note(tmp_path):
    east = REGION.partition("addresses")[0] + (
        "targets: [192.0.2.10]\nurl: http://west.example.com\ncheck: {type: tcp}\n"
    )
    start = "shop.example.com: `http` has no effect in east"
    config = config_of(tmp_path, service("shop", TO_WEB), east=east)
    assert any(note.startswith(start) for note in notes(config))
