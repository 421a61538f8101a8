"""The notes about gaps in access rules: each has a remedy, and intended exceptions get none."""

import json

import pytest

from gslb.config.compile.plan import compile_plan
from gslb.config.validate.access_notes import access_notes
from gslb.config.validate.notes import notes
from gslb.errors import ConfigError
from tests.support.config.config_files import CLUSTER, EAST, WEST, loaded

SIGNED = CLUSTER + "secrets: {cookie: {env: KEY}}\n"
ADMIN = ["/admin", "/admin/*"]
OFFICE = {"allow": ["10.0.0.0/8"]}
EVERYONE = {"allow": ["0.0.0.0/0", "::/0"]}
ORIGIN = {"Origin": "https://shop.example.com"}
VERSIONED = {"regex": "/v[0-9]+/admin"}
WWW = "www.example.com"


def public(pool="web", **match):
    return {"match": match, "pool": pool}


def private(**match):
    return public(**match) | OFFICE


def refusing(**match):
    return {"match": match, "respond": {"status": 403}}


def routes(*first):
    return {"routes": [*first, public()]}


@pytest.fixture
def check(tmp_path):
    """Returns the notes for the settings of two balancers, by default the same ones."""

    def run(east, west=None, cluster=SIGNED):
        pool = {"servers": [{"host": "10.0.0.1", "port": 80}]}
        common = routes() | {
            "listen": ["0.0.0.0:80", {"address": "10.0.0.9:81", "name": "office"}],
            "pools": {"web": pool, "other": pool},
        }
        files = {"gslb.yaml": cluster}
        for name, text, own in ("east", EAST, east), ("west", WEST, west or east):
            head = text.partition("balancer:")[0]
            files[f"{name}.yaml"] = f"{head}balancer: {json.dumps(common | own)}\n"
        config = loaded(tmp_path, files, KEY="k" * 32)
        found = list(access_notes(config, compile_plan(config)))
        assert set(found) <= set(notes(config))
        return found

    return run


@pytest.mark.parametrize("rule", [private, refusing])
def test_an_open_path_above_a_restricted_prefix(check, rule):
    [note] = check(routes(rule(path="/admin/*")))
    assert note.startswith("east and west: /admin/* is restricted, but /admin is open")


@pytest.mark.parametrize("rule", [private, refusing])
@pytest.mark.parametrize(
    ("earlier", "described"),
    [
        (public(headers=ORIGIN), "/* with the header origin"),
        (public("other", query={"beta": "1"}), "/* with the query beta"),
        (public(method="POST"), "POST /*"),
        (public(host=WWW), f"{WWW} /*"),
        (public(path="/**.php"), "/**.php"),
        (public(path={"regex": r".*\.php"}), r".*\.php"),
    ],
)
def test_an_earlier_route_that_bypasses_a_rule(check, rule, earlier, described):
    [note] = check(routes(earlier, rule(path=ADMIN)))
    assert f"the route for {described} comes first" in note
    assert "/admin/*" in note
    assert check(routes(rule(path=ADMIN), earlier)) == []


@pytest.mark.parametrize("rule", [private(), private(path=VERSIONED), private(path="/**.php")])
def test_rules_without_a_prefix_can_be_bypassed_too(check, rule):
    [note] = check({"routes": [public(headers=ORIGIN), rule]})
    assert "any client can bypass" in note


@pytest.mark.parametrize(
    "balancer",
    [
        routes(private(path="/admin/*"), public(path="/admin")),
        routes(private(path="/admin/*"), {"match": {"path": "/admin"}, "redirect": {"to": "/a"}}),
        routes(private(path="/tool/*") | {"pool": "other"}),
        routes(private(path=VERSIONED)),
        routes(public(path=["/admin/login", "/admin/**.css"]), private(path=ADMIN)),
        routes(public(path=ADMIN, method="GET"), private(path=ADMIN)),
        routes(public(method="GET"), private(path=ADMIN, method="POST")),
        routes(public(listener="office"), refusing(path=ADMIN)),
        routes(public("other", path="/**.css"), private(path=ADMIN)),
        routes(public(host="a.test", headers=ORIGIN), private(host=WWW, path=ADMIN)),
        {"routes": [public(host=WWW), public(path="/*", method="GET"), private()]},
        {"routes": [public(method="GET"), refusing()]},
    ],
)
def test_intended_exceptions_get_no_note(check, balancer):
    assert check(balancer) == []


@pytest.mark.parametrize(
    ("east", "west", "gap"),
    [
        (routes(private(path=ADMIN)), routes(), "nothing restricts /admin and /admin/*"),
        (routes(refusing(path="/a")), routes(public(path="/a")), "nothing restricts /a"),
        (routes(private(path=["/a", "/b"])), routes(private(path="/b")), "nothing restricts /a"),
        (routes(private(path="/a")), routes(private(path="/a", method="GET")), "restricts /a"),
        (routes(private(path=VERSIONED)), routes(), "nothing restricts /v[0-9]+/admin"),
        (OFFICE, routes(private(path="/a")), "the balancer has no `allow` or `deny`"),
    ],
)
def test_a_rule_that_one_region_lacks(check, east, west, gap):
    [note] = check(east, west)
    assert note.startswith(f"{WWW}: ")
    assert f"{gap} in west," in note


@pytest.mark.parametrize(
    "west",
    [
        routes(public(path=ADMIN) | EVERYONE),
        routes(refusing(host=WWW, path=ADMIN)),
        {"routes": [public(path="/shop/*")]},
    ],
)
def test_regions_may_restrict_a_path_in_different_ways(check, west):
    assert check(routes(private(path=ADMIN)), west) == []


def test_a_service_in_one_region_needs_no_rule_in_the_others(check):
    assert check(routes(private(host="api.example.com", path=ADMIN)), routes()) == []


def test_a_list_of_abusers_hides_no_gap(check):
    abusers = {"deny": ["192.0.2.9"]}
    rest = public() | abusers
    assert "/admin is open" in check({"routes": [private(path="/admin/*"), rest]})[0]
    assert "bypass" in check(routes(public(headers=ORIGIN) | abusers, private(path=ADMIN)))[0]
    assert "nothing restricts" in check(routes(private(path=ADMIN)), {"routes": [rest]})[0]
    assert "no `allow` in west" in check(OFFICE, abusers)[0]
    assert check({"routes": [public(headers=ORIGIN) | abusers, rest]}) == []


def test_an_earlier_route_that_bypasses_a_rate_limit(check):
    limits = {"limits": {"login": {"rate": "1/s"}}}
    limited = {"limits": ["login"]}
    login = public(path="/login") | limited
    [note] = check(routes(public(headers=ORIGIN), login) | limits)
    assert "bypass the restriction of /login" in note
    assert check(routes(login, public(headers=ORIGIN)) | limits) == []
    assert check(routes(public(headers=ORIGIN) | limited, login) | limits) == []


def test_a_cluster_key_that_is_not_required(check):
    cluster = SIGNED.replace("{cookie:", "{cluster:")
    [note] = check({}, cluster=cluster.replace("directory: state", "require_signatures: false"))
    assert "accept unsigned reports" in note


def test_redis_without_a_cluster_key(check):
    cluster = SIGNED.replace("redis: []", 'redis: ["redis://10.0.0.1"]')
    [note] = check({}, cluster=cluster)
    assert "anyone who can write to Redis" in note
    assert check({}, cluster=cluster.replace("{cookie:", "{cluster:")) == []
    assert check({}, cluster=cluster.replace("directory: state", "require_signatures: false")) == []


@pytest.mark.parametrize(
    ("address", "senders", "count"),
    [
        ("0.0.0.0:81", True, 1),
        ("[::]:81", True, 1),
        ("198.51.100.10:81", True, 1),
        ("0.0.0.0:81", ["10.0.0.5"], 0),
        ("0.0.0.0:81", ["0.0.0.0/0"], 0),
        ("10.0.0.9:81", True, 0),
        ("127.0.0.1:81", True, 0),
        ("unix:/run/gslb.sock", True, 0),
    ],
)
def test_proxy_headers_from_anyone(check, address, senders, count):
    listener = {"address": address, "proxy_protocol": senders}
    assert len(check({"listen": ["0.0.0.0:80", listener]}, routes())) == count
    at_door = SIGNED.replace('"127.0.0.1:8080"', json.dumps(listener))
    assert len(check({}, cluster=at_door)) == count


def test_uploads_that_only_one_region_streams(check):
    live = routes(public(path="/live/*") | {"buffer": False})
    assert check(live) == []
    [note] = check(live, routes())
    assert "uploads for /live/* are streamed, but buffered in west" in note


def test_the_pools_of_a_split_must_agree_on_streaming(check):
    pool = {"servers": [{"host": "10.0.0.1", "port": 80}]}
    pools = {"pools": {"web": pool, "other": pool | {"http2": True}}}
    split = {"match": {}, "pools": {"web": 1, "other": 1}}
    assert check(pools | {"routes": [split | {"buffer": True}]}) == []
    with pytest.raises(ConfigError, match="these pools differ in `buffer`"):
        check(pools | {"routes": [split]})


LOGIN = {"auth": {"forward": {"pool": "other", "path": "/auth"}}}
NO_LOGIN = {"auth": "none"}


@pytest.mark.parametrize(
    ("written", "expected"),
    [
        ([public(path="/admin/*") | LOGIN, public()], "/admin/* is restricted, but /admin is open"),
        ([public(method="POST"), public(path=ADMIN) | LOGIN, public()], "any client can bypass"),
        # A restriction that both routes have doesn't replace the other one.
        ([private(path="/admin/*") | LOGIN, private()], "but /admin is open"),
        ([private(path="/admin/*") | LOGIN, public() | LOGIN], "but /admin is open"),
    ],
)
def test_a_login_has_the_same_gaps_as_a_list(check, written, expected):
    [note] = check({"routes": written})
    assert expected in note


def test_a_region_that_lacks_a_login(check):
    [note] = check(routes(public(path=ADMIN) | LOGIN), routes())
    assert "nothing restricts /admin and /admin/* in west" in note


def test_the_usual_exceptions_from_a_login_get_no_note(check):
    exceptions = [public("other", path="/oauth2/*") | NO_LOGIN, public(path="/health") | NO_LOGIN]
    office = private(listener="office")
    assert not check(
        {"routes": [*exceptions, office, public(path="/a/*") | LOGIN, public() | LOGIN]}
    )


def with_http(**http):
    return SIGNED.replace("    when_all_down: all\n", f"    http: {json.dumps(http)}\n")


def test_a_rule_of_a_region_that_the_routes_of_a_service_hide(check):
    cluster = with_http(routes=[public(path=["/a", "/b"]), public()])
    [note] = check(routes(private(path=ADMIN)), cluster=cluster)
    assert note.endswith("Move the restricted route to that service's `http.routes`")


def test_the_login_of_a_service_does_not_hide_the_gap_in_a_list(check):
    cluster = with_http(routes=[private(path="/admin/*"), public()], **LOGIN)
    [note] = check({"routes": [public("other")]}, cluster=cluster)
    assert "/admin/* is restricted, but /admin is open" in note
