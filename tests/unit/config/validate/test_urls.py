"""Services whose clients come to a region by the same URL must share a pool there, or the region mixes them up."""

import time

import pytest

from gslb.config.files.source import KeyChecks
from gslb.config.load import load
from gslb.config.validate.notes import notes
from gslb.errors import ConfigError
from tests.support.config.config_file import ConfigFile, parse
from tests.support.config.config_files import CLUSTER, EAST, FILES, WEST, write
from tests.support.tls.certificates import Authority

SHOP = "{match: {host: www.example.com%s}, pool: shop}"
BLOG = "{match: {host: api.example.com%s}, pool: blog}"
ANY = "{match: {}, pool: blog}"
PATH = ", path: /x/*"


def messages_of(folder, *routes, cluster=CLUSTER, now=True):
    pools = "".join(
        f"    {name}: {{servers: [{{host: {name}.example.net, port: 80}}]}}\n"
        for name in ("shop", "blog")
    )
    lines = "".join(f"    - {route if '%' not in route else route % ''}\n" for route in routes)
    east = f"{EAST.partition('  pools:')[0]}  routes:\n{lines}  pools:\n{pools}"
    write(folder, {**FILES, "gslb.yaml": cluster, "east.yaml": east})
    try:
        load(folder, environment={}, keys=KeyChecks(None, time.time() if now else None))
    except ConfigError as error:
        return list(error.problems)
    return []


@pytest.mark.parametrize(
    "routes", [(SHOP, BLOG), (SHOP, ANY), (SHOP, BLOG % PATH)], ids=["both", "rest", "path"]
)
def test_two_pools_behind_one_url(tmp_path, routes):
    [problem] = messages_of(tmp_path, *routes)
    assert (
        problem.file.endswith("gslb.yaml")
        and problem.line == CLUSTER[: CLUSTER.index("  api.ex")].count("\n") + 1
    )
    assert (
        "to the pool of www.example.com: both services have the URL http://east.example.net"
        in problem.message
    )
    assert "east.yaml:8 takes its requests" in problem.message
    assert (
        '`urls: {east: "http://east.api.example.com"}`; the edges answer DNS queries'
        in problem.remedy
    )


def test_suggested_urls_fix_the_shared_url_error_in_all_regions(tmp_path):
    pools = "".join(
        f"    {name}: {{servers: [{{host: 127.0.0.1, port: 81}}]}}\n" for name in ("shop", "blog")
    )
    routes = f"  routes:\n    - {SHOP % ''}\n    - {BLOG % ''}\n  pools:\n{pools}"
    regions = {
        f"{name}.yaml": f"{text.partition('  routes:' if '  routes:' in text else '  pools:')[0]}{routes}"
        for name, text in (("east", EAST), ("west", WEST))
    }
    both = "    regions: [east, west]\n"
    cluster = CLUSTER.replace("    regions: [east]\n", both)
    write(tmp_path, {**FILES, "gslb.yaml": cluster, **regions})
    with pytest.raises(ConfigError) as raised:
        load(tmp_path, environment={}, keys=KeyChecks(None, time.time()))
    [problem] = raised.value.problems
    urls = problem.remedy.split("`")[1]
    assert (
        urls
        == 'urls: {east: "http://east.api.example.com", west: "http://west.api.example.com:8101"}'
    )
    write(tmp_path, {"gslb.yaml": cluster.replace(both, f"{both}    {urls}\n")})
    load(tmp_path, environment={}, keys=KeyChecks(None, time.time()))


@pytest.mark.parametrize(
    "routes",
    [
        (ANY,),
        (SHOP % PATH, ANY),
        (SHOP % PATH, BLOG % PATH),
        (SHOP, BLOG.replace("blog", "shop")),
        ("{match: {host: '*.example.com'}, pool: shop}", ANY),
    ],
    ids=["any", "path", "paths", "same pool", "wildcard"],
)
def test_unambiguous_routes_behind_one_url_are_accepted(tmp_path, routes):
    assert messages_of(tmp_path, *routes) == []


def test_shared_url_is_no_error_with_own_urls_without_front_door_or_at_start(tmp_path):
    own = CLUSTER.replace(
        "    regions: [east]\n",
        "    regions: [east]\n    urls: {east: 'http://api.east.example.net'}\n",
    )
    assert messages_of(tmp_path, SHOP, BLOG, cluster=own) == []
    closed = CLUSTER.replace('listen: ["127.0.0.1:8080"]', "listen: []")
    assert closed != CLUSTER and messages_of(tmp_path, SHOP, BLOG, cluster=closed) == []
    assert messages_of(tmp_path, SHOP, BLOG, now=False) == [], "a node starts nevertheless"


@pytest.mark.parametrize(
    ("url", "is_valid"), [("http://east.example.net", False), ("http://east.example.com", True)]
)
@pytest.mark.parametrize("by", ["cookie", "'learned:SID'"])
def test_a_session_cookie_for_a_domain_needs_urls_in_it(tmp_path, url, is_valid, by):
    (tmp_path / "cookie.key").write_text("a secret that all nodes share")
    cluster = f"{CLUSTER}secrets: {{cookie: {{file: cookie.key}}}}\n"
    east = (
        EAST.replace("http://east.example.net", url)
        + f"      sticky: {{by: {by}, domain: example.com}}\n"
    )
    write(tmp_path, {**FILES, "gslb.yaml": cluster, "east.yaml": east})
    try:
        load(tmp_path, environment={}, keys=KeyChecks(None, time.time()))
    except ConfigError as error:
        [problem] = error.problems
        assert not is_valid and problem.path == "balancer.pools.web.sticky.domain"
        assert "browsers refuse this cookie from east.example.net" in problem.message
    else:
        assert is_valid


@pytest.mark.parametrize("mode", ["redirect", "auto"])
def test_a_front_door_with_tls_cannot_redirect_to_http(tmp_path, mode):
    listener = '{address: "127.0.0.1:8080", tls: {certificates: auto}}'
    cluster = CLUSTER.replace(
        'listen: ["127.0.0.1:8080"], mode: auto', f"mode: {mode}, listen: [{listener}]"
    )
    messages = [problem.message for problem in messages_of(tmp_path, ANY, cluster=cluster)]
    is_reported = any("never redirects from HTTPS to http://" in text for text in messages)
    assert is_reported == (mode == "redirect")


@pytest.mark.parametrize("failback", ["immediate", "manual"])
def test_one_url_with_https_is_enough_unless_it_is_a_standby(tmp_path, failback):
    issued = Authority(tmp_path / "authority").issue("*.example.com")
    listener = {"address": "127.0.0.1:8080", "tls": {"certificates": [issued.pair]}}
    location = {"latitude": 50, "longitude": 8}
    for scheme in ("http", "https"):
        mirror = {"region": scheme, "location": location, "url": f"{scheme}://m.example.net"}
        ConfigFile(tmp_path / f"{scheme}.yaml").write(mirror)
    service = {"regions": ["http", "https"], "failback": failback, "aliases": ["dl.example.com"]}
    services = {"mirrors.invalid": service}  # only its alias needs a certificate
    ConfigFile(tmp_path / "gslb.yaml").write(
        {"cluster": "test", "edge": {"frontdoor": {"listen": [listener]}}, "services": services}
    )
    checks = KeyChecks(None, time.time())
    if failback == "manual":
        with pytest.raises(ConfigError, match="never redirects from HTTPS"):
            load(tmp_path, environment={}, keys=checks)
    else:
        assert "HTTPS clients skip http," in str(notes(load(tmp_path, environment={}, keys=checks)))


@pytest.mark.parametrize(
    ("path", "settings", "noted"),
    [
        ("edge/frontdoor", {}, ["api.example.com and www.example.com"]),
        ("edge/frontdoor", {"mode": "auto"}, []),
        ("services/www.example.com", {"frontdoor": {"mode": "auto"}}, ["api.example.com"]),
    ],
)
def test_a_mode_that_was_not_chosen_is_noted(tmp_path, path, settings, noted):
    write(tmp_path, FILES)
    ConfigFile(tmp_path / "gslb.yaml").remove("edge/frontdoor/mode")
    ConfigFile(tmp_path / "gslb.yaml").update(path, **settings)
    found = notes(load(tmp_path, environment={}))
    assert [note.partition(":")[0] for note in found if "`frontdoor.mode`" in note] == noted


@pytest.mark.parametrize("name", ["api.example.com", "*.api.example.com"])
def test_suggested_urls_are_not_those_that_the_regions_have(tmp_path, name):
    write(tmp_path, FILES)
    main, east = (ConfigFile(tmp_path / f"{one}.yaml") for one in ("gslb", "east"))
    east.set("url", "http://east.api.example.com")
    service = {"regions": ["east"], "http": {"routes": [{"match": {}, "pool": "web"}]}}
    main.set("services", {"api.example.com": service, "*.api.example.com": dict(service)})
    with pytest.raises(ConfigError) as raised:
        load(tmp_path, environment={}, keys=KeyChecks(None, time.time()))
    [problem] = (one for one in raised.value.problems if f" services.{name}: " in str(one))

    main.update(f"services/{name}", **parse(problem.remedy.split("`")[1]))
    config = load(tmp_path, environment={}, keys=KeyChecks(None, time.time()))
    assert not [
        note for note in notes(config) if str(note).startswith(f"{name}: the front door sends")
    ]
