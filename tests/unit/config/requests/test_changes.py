"""The preview says what changes for requests, and whatever admits a refused client is a finding."""

import pytest

from gslb.config.requests.changes import request_changes, weaker_access
from tests.support.config.guarded_files import (
    ABUSERS,
    ADMIN,
    API,
    BETA,
    CERTIFICATE,
    GUESTS,
    LISTEN,
    NO_LOGIN,
    OFFICE,
    PASSWORD,
    POOLS,
    SIGN_ON,
    TLS,
    WWW,
    config_of,
    files,
    only,
    other_balancer,
    responding,
    site,
    to,
)

GUARD = to(path="/admin/*") | OFFICE
LITERAL = to(path="/admin") | OFFICE
LOGIN = to(path="/admin/*") | PASSWORD
AT_ADMIN = f"weaker-access/{WWW}/admin/*"
PROXIED = {"trusted_proxies": ["192.0.2.0/24"]}
REQUIRING = {"address": "0.0.0.0:443", "tls": TLS | {"client_ca": "ca.pem"}}
MOVED = {"match": {"path": "/admin/*"}, "redirect": {"to": "https://admin.example.com/"}}
TCP = {"listen": [*LISTEN, {"address": "0.0.0.0:8000", "tcp": "twin"}]}


def texts(old, new):
    return list(map(str, request_changes(config_of(old), config_of(new))))


def findings(old, new):
    changes = request_changes(config_of(old), config_of(new))
    return sorted({one.name for one in weaker_access(changes)})


@pytest.mark.parametrize(
    ("old", "new", "expected"),
    [
        (site(LOGIN), site(), ["/admin/*: a password -> open to everybody"]),
        (site(), site(GUARD), ["/admin/*: open to everybody -> only 10.0.0.0/8"]),
        (site(), only(responding(503)), ["/*: pool web -> responds with 503"]),
        (
            site(),
            site(to("other", headers=BETA)),
            ["/* with the header x-beta: pool web -> pool other"],
        ),
        (site(), only(to(path="/a/*")), ["/*: pool web -> no route"]),
        (
            site(),
            site(to(path="/a/*", method="PUT") | {"rewrite": {"prefix": "/b/"}}),
            ["PUT /a/*: pool web -> pool web, as /b/*"],
        ),
        (
            site(LOGIN),
            site(to(path="/admin/*") | GUESTS),
            ["/admin/*: a password from users -> a password from guests"],
        ),
        (
            site(to(path="/a") | PASSWORD),
            site(),
            ["/a: a password -> open to everybody", "/a/*: a password -> open to everybody"],
        ),
        (site(GUARD), site(GUARD | {"response_headers": {"set": {"A": "b"}}}), []),
        (site(to(path="/a/*"), GUARD), site(GUARD, to(path="/a/*")), []),
        (site(GUARD), site(GUARD, to(path="/a/*")), []),
    ],
)
def test_what_a_change_of_routes_is_said_to_do(old, new, expected):
    assert texts(files(old), files(new)) == [f"{WWW} {text}" for text in expected]


def test_a_finding_names_all_the_requests_that_it_accepts():
    old = site(GUARD, to("other", headers=BETA))
    changes = request_changes(config_of(files(old)), config_of(files(site(old["routes"][1]))))
    [finding] = weaker_access(changes)
    assert "/admin/*: " in finding.text and "/admin/* with the header x-beta: " in finding.text


def test_other_fields_for_the_sign_on_service_may_admit_other_users():
    def with_group(name):
        forward = SIGN_ON["auth"]["forward"] | {"subrequest_headers": {"X-Group": name}}
        return files(site(to(path="/admin/*") | {"auth": {"forward": forward}}))

    old, new = with_group("secret-1"), with_group("secret-2")
    assert findings(old, new) == [AT_ADMIN]
    [text] = texts(old, new)
    assert ("x-group" in text, "secret" in text) == (True, False)


def test_a_limit_is_a_change():
    west = {"limits": {"slow": {"rate": "1/s"}}}
    old, new = files(site(), west=west), files(site(limits=["slow"]), west=west)
    assert texts(old, new) == [f"{WWW} /*: no limit of its own -> limited by slow"]


def test_long_lists_are_told_apart_by_a_client():
    networks = [f"10.{number}.0.0/16" for number in range(0, 20, 2)]
    [text] = texts(files(site(allow=networks)), files(site(allow=[*networks, "172.16.0.0/24"])))
    assert text.endswith("…, which now admits 172.16.0.0")


def test_a_change_in_one_region_names_it():
    old = files(west=site(GUARD), east=site(GUARD))
    assert texts(old, files(west=site(), east=site())) == [
        f"{WWW} /admin/*: only 10.0.0.0/8 -> open to everybody"
    ]
    assert " /admin/* in east: " in texts(old, files(west=site(GUARD), east=site()))[0]


@pytest.mark.parametrize(
    ("old", "new", "path"),
    [
        (site(GUARD), site(), "admin/*"),
        (site(GUARD), site(GUARD | {"allow": ["10.0.0.0/8", "2001:db8::/32"]}), "admin/*"),
        (site(GUARD), site(LOGIN), "admin/*"),
        (site(LOGIN), site(to(path="/admin/*") | SIGN_ON), "admin/*"),
        (site(to(path="/admin/*") | CERTIFICATE), site(), "admin/*"),
        (site(responding(path="/admin/*")), site(GUARD), "admin/*"),
        (site(GUARD), site(responding(200, path="/admin/*")), "admin/*"),
        (site(GUARD), site(MOVED), "admin/*"),
        (site(GUARD), only(responding(503)), "admin/*"),
        (site(GUARD), site(to(path="/admin/*", method="GET") | OFFICE), "admin/*"),
        (site(GUARD), site(to(path="/admin/*", listener="office"), GUARD), "admin/*"),
        (site(GUARD), site(to(path="/admin/public/*"), GUARD), "admin/public/*"),
        (site(GUARD, to(headers=BETA)), site(to(headers=BETA), GUARD), "admin/*"),
        (site(GUARD, to(path="/**.php")), site(to(path="/**.php"), GUARD), "admin/*"),
        (site(responding(path="/admin")), site(responding(404, path="/admin")), "admin/*"),
        (site(LITERAL), site(LITERAL, to(path="/admin/*")), "admin/*"),
        (site(**PASSWORD), site(to(path="/health") | NO_LOGIN, **PASSWORD), "health"),
        (site(LITERAL), site(LITERAL, to(path="/admin*")), "admin/*"),
        (site(LITERAL), site(LITERAL, to(path={"regex": "/b|/admin/[0-9]"})), "admin/*"),
        (site(LITERAL), site(to(path={"regex": "/admin"}) | OFFICE), "admin/*"),
        (only(to(path="/a", listener="office")), only(to(path="/a")), "a"),
        (
            site(to(path="/admin/") | OFFICE, responding(path="/admin/*")),
            site(responding(path="/admin/*")),
            "%2Fadmin%2F",
        ),
        (site(**ABUSERS), site(deny=["192.0.2.0/25"]), "*"),
        (only(to(path="/a/*"), responding()), only(to(path=["/a/*", "/b"]), responding()), "b"),
        (
            site(to(path={"regex": "/a[0-9]"}) | OFFICE),
            site(to(path={"regex": "/a[0-8]"}) | OFFICE),
            "a%5B0-9%5D",
        ),
        (
            only(to(headers={"X-Key": {"regex": "a|b"}}), responding()),
            only(to(headers={"X-Key": {"regex": "a|b|c"}}), responding()),
            "*",
        ),
    ],
)
def test_a_change_that_admits_a_refused_client_is_a_finding(old, new, path):
    assert findings(files(old), files(new)) == [f"weaker-access/{WWW}/{path}"]


@pytest.mark.parametrize(
    ("old", "new"),
    [
        (site(GUARD), site(responding(503, path="/admin/shop/*"), GUARD)),
        (site(**OFFICE), only(responding(503), **OFFICE)),
        (site(), site(GUARD)),
        (site(GUARD), site(GUARD | {"allow": ["10.1.0.0/16"]})),
        (site(GUARD), site(GUARD | PASSWORD)),
        (site(GUARD), site(**OFFICE)),
        (site(GUARD), site(GUARD | {"pool": "other"})),
        (site(GUARD), site(responding(path="/admin/*"))),
        (site(GUARD), only(responding(503), **OFFICE)),
        (site(GUARD), site(responding(503, headers={"X-Pass": {"present": False}}), GUARD)),
        (only(to(headers=BETA) | OFFICE, responding(503)), site()),
        (site(LITERAL), site(to(path=ADMIN) | OFFICE)),
        (only(to(path="/a/*")), only(to(path=["/a/*", "/b/*"]))),
        (site(to(path={"regex": "/(a|b)"}) | OFFICE), site(to(path={"regex": "/[a-c]"}) | OFFICE)),
        (
            site(**SIGN_ON),
            site(auth={"forward": SIGN_ON["auth"]["forward"] | {"headers": ["X-U"]}}),
        ),
    ],
)
def test_a_change_that_admits_nobody_else_is_no_finding(old, new):
    assert findings(files(old), files(new)) == []


@pytest.mark.parametrize(
    ("old", "new"),
    [
        (files(west=site(GUARD)), files(site(GUARD))),
        (files(site(GUARD)), files(site(GUARD), site(GUARD))),
        (files(site(GUARD)), files(site(GUARD), only(to("other")))),
        (files(site(GUARD), site()), files(site(GUARD), site(to("other", path="/a")))),
        (files(site(), site()), files(site(GUARD), site())),
        (files(site(GUARD)), files(site(GUARD), services={WWW: {"aliases": ["a.test"]}})),
        (files(site(GUARD)), files(site(GUARD), east={})),
        (files(site(GUARD), east={}), files(site(GUARD))),
        (files(site(GUARD), only(to("other") | OFFICE)), files(site(GUARD))),
        (files(site(), west=only(responding())), files(site(), site(), west=only(responding()))),
        (files(site(), west=OFFICE), files(site(**OFFICE))),
        (files(site(**OFFICE)), files(site(), west=OFFICE)),
    ],
)
def test_ordinary_changes_of_services_and_regions_are_no_findings(old, new):
    assert findings(old, new) == []


@pytest.mark.parametrize(
    ("old", "new", "by"),
    [
        (files(site(GUARD)), files(site(GUARD), site()), f"GET {API}/admin/x"),
        (files(site(GUARD)), files(site(GUARD), west=TCP), "TCP at 0.0.0.0:8000"),
        (
            files(site(GUARD)),
            files(site(GUARD, to(path="/v1/*") | {"rewrite": {"prefix": "/"}})),
            f"GET {WWW}/v1/admin/x",
        ),
        (
            files(site(GUARD), only(to("other"))),
            files(site(GUARD), only(to("other")), west={"pools": POOLS | {"other": POOLS["web"]}}),
            f"GET {API}/admin/x",
        ),
        (files(site(GUARD)), files(site(), site(), services={WWW: None}), f"GET {API}/admin/x"),
        (files(site(GUARD), site(MOVED)), files(site(GUARD), site()), f"GET {API}/admin/x"),
    ],
)
def test_a_new_way_to_guarded_servers_is_a_finding(old, new, by):
    assert AT_ADMIN in findings(old, new)
    assert f"{WWW} /admin/*: needs its `allow` -> open by {by}" in texts(old, new)


def test_a_new_host_that_does_without_the_login_of_the_region():
    west = only(to() | PASSWORD)
    assert findings(files(west=west), files(None, site(**NO_LOGIN), west=west)) == [
        "weaker-access/*/*"
    ]


def test_no_query_of_a_target_is_shown():
    def www(key):
        target = f"/a?key={key}"
        moved = MOVED | {"redirect": {"to": f"https://a.test{target}"}}
        login = {"auth": {"forward": {"pool": "sso", "path": target}}}
        return site(moved, to(path="/b") | {"rewrite": {"path": target}}, to(path="/c") | login)

    shown = texts(files(site()), files(www("secret"))) + texts(
        files(www("secret")), files(www("other"))
    )
    assert any("as /a?<hidden>" in text for text in shown)
    assert not any("secret" in text for text in shown)


def test_too_many_patterns_to_compare_are_a_finding(monkeypatch):
    monkeypatch.setattr("gslb.config.requests.path_index.PATTERN_PAIRS_MAX", 5)
    old, new = (
        files(site(*(to(path={"regex": f".*/{name}{n}/.*"}) for n in range(3)))) for name in "ab"
    )
    assert findings(old, new) == ["weaker-access/uncompared"]


def test_each_line_that_declares_a_way_is_a_finding():
    old = files(site(GUARD), site())
    assert findings(old, files(site(GUARD), site(may_bypass=["/admin/*"]))) == [
        f"weaker-access/{API}/admin/*"
    ]
    declared = {"listen": [*LISTEN, TCP["listen"][-1] | {"may_bypass": ["/admin/*"]}]}
    assert findings(files(site(GUARD), west=TCP), files(site(GUARD), west=declared)) == [
        "weaker-access/tcp/twin"
    ]
    ingress = {"pools": POOLS | {"web": POOLS["web"] | {"virtual_hosts": True}}}
    assert findings(old, files(site(GUARD), site(), west=ingress)) == [
        "weaker-access/virtual-hosts/web"
    ]
    assert not findings(files(site(GUARD), west=ingress), files(site(GUARD), site(), west=ingress))


@pytest.mark.parametrize(
    ("old", "new", "name"),
    [
        (OFFICE, {}, "west"),
        (ABUSERS, {}, "west"),
        (OFFICE, OFFICE | PROXIED, "west"),
        (OFFICE | PROXIED, OFFICE | PROXIED | {"real_ip_header": "X-Real-IP"}, "west"),
        ({"listen": [REQUIRING]}, {}, f"{WWW}/*"),
        ({"listen": [REQUIRING]}, {"listen": [REQUIRING, "0.0.0.0:80"]}, f"{WWW}/*"),
        (
            {"listen": [REQUIRING]},
            {"listen": [REQUIRING | {"tls": TLS | {"client_ca": "other.pem"}}]},
            f"{WWW}/*",
        ),
        (
            {"listen": ["0.0.0.0:80", REQUIRING | {"tcp": "other"}]},
            {"listen": ["0.0.0.0:80", {"address": "0.0.0.0:444", "tcp": "other"}]},
            "tcp/other",
        ),
    ],
)
def test_the_guards_of_the_balancer_and_its_listeners(old, new, name):
    assert findings(files(site(), west=old), files(site(), west=new)) == [f"weaker-access/{name}"]


def test_further_proxies_may_claim_to_be_in_the_office():
    routes = site(to(path="/admin/*", client=OFFICE["allow"]), LOGIN)
    assert findings(files(routes), files(routes, west=PROXIED)) == ["weaker-access/west"]
    assert findings(files(site(LOGIN)), files(site(LOGIN), west=PROXIED)) == []


def test_a_public_listener_that_gets_the_name_of_a_private_one():
    www = site(to(path="/admin/*", listener="office"), GUARD)
    renamed = {"listen": [LISTEN[0] | {"name": "office"}, LISTEN[1]]}
    assert findings(files(www), files(www, west=renamed)) == [AT_ADMIN]


@pytest.mark.parametrize("regions", [["west", "east"], ["east"]])
@pytest.mark.parametrize(
    "west",
    [
        site(GUARD),
        OFFICE,
        {"listen": [REQUIRING]},
        only(to(headers=BETA), responding()),
        only(to(path="/a/*"), responding(404)),
        site(responding(headers={"X-Key": {"present": False}})),
    ],
)
def test_a_region_that_joins_a_service_without_its_guard(west, regions):
    def serving(names, east):
        return files(west=west, east=east, services={WWW: {"regions": names}})

    old = serving(["west"], {})
    assert findings(old, serving(regions, {})) == [f"weaker-access/east/{WWW}"]
    assert findings(old, serving(regions, west)) == []


def test_the_guards_in_a_regions_file_do_not_count_for_a_service_with_routes():
    def serving(*regions):
        west = only(to("other") | OFFICE)
        return files(site(), west=west, east=site(), services={WWW: {"regions": regions}})

    assert findings(serving("west"), serving("west", "east")) == []


def test_another_balancer_that_joins_a_guarded_service():
    def joined(www):
        regions = other_balancer("cloud", guarded_services=[WWW])
        return files(www, services={WWW: {"regions": ["west", "cloud"]}}, regions=regions)

    assert findings(files(site(GUARD)), joined(site(GUARD))) == [f"weaker-access/cloud/{WWW}"]
    assert findings(files(site()), joined(site())) == []


def test_a_name_that_falls_to_a_wildcard_with_more_regions():
    wildcard = {"*.app.example.com": {"regions": ["west", "east"], "http": site()}}
    tenant = {"globex.app.example.com": {"http": site()}}
    old = files(site(), east={}, services=wildcard | tenant)
    new = files(site(), east={}, services=wildcard)
    assert findings(old, new) == ["weaker-access/globex.app.example.com"]
    assert texts(old, new) == [
        "globex.app.example.com: only west -> east and west, by *.app.example.com"
    ]
    assert findings(new, old) == []


def test_a_name_that_leaves_a_guarded_wildcard():
    wildcard = {"*.app.example.com": {"http": only(to("other"), **PASSWORD)}}
    new = files(site(), services=wildcard | {"a.app.example.com": {"http": site()}})
    assert findings(files(site(), services=wildcard), new) == ["weaker-access/a.app.example.com/*"]
