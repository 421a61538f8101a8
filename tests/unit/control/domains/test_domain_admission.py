"""Which services may take domains, which names they may take, and what a later configuration does."""

import contextlib
import textwrap

import pytest
from click.testing import CliRunner

from gslb.admin.operators import Identity, identify
from gslb.cli.main import cli
from gslb.config.compile.plan import compile_plan
from gslb.config.files.credentials import added_credentials
from gslb.config.files.texts import ConfigTexts
from gslb.config.load import load, load_settings
from gslb.config.requests.changes import request_changes, weaker_access
from gslb.control.domains.admission import DomainAdmission
from gslb.control.domains.changes import StoredDomains
from gslb.errors import ConfigError
from tests.support.config.config_file import ConfigFile, parse
from tests.support.config.config_files import FILES, write

WWW, API, SHOP = "www.example.com", "api.example.com", "shop.customer.example"
HTTP, HTTPS = "0.0.0.0:8080", {"address": "0.0.0.0:8443", "tls": {"certificates": "auto"}}
TOKEN = "sha256:" + "0" * 64


@pytest.fixture
def configure(tmp_path):
    """Return a function that loads a cluster whose www takes domains, after `(file, key, value)`s."""

    def edit(*edits):
        write(tmp_path, FILES | {"cluster.key": "k" * 32, "cookie.key": "c" * 32})
        base = [
            ("gslb", "acme", {"agree_to_terms": True}),
            (
                "gslb",
                "secrets",
                {"cluster": {"file": "cluster.key"}, "cookie": {"file": "cookie.key"}},
            ),
            ("gslb", "state/redis", ["redis://127.0.0.1:1"]),
            ("gslb", f"services/{WWW}/customer_domains", True),
            ("west", "balancer/listen", [HTTP, HTTPS]),
            ("east", "balancer/listen", [{"address": HTTP, "redirect_to_https": True}, HTTPS]),
        ]
        for name, path, value in (*base, *edits):
            parent, _, key = path.rpartition("/")
            file = ConfigFile(tmp_path / f"{name}.yaml")
            file.remove(path) if value is None else file.update(parent, **{key: value})
        return load_settings(ConfigTexts(tmp_path))

    return edit


def route(host, **keys):
    return {"match": {"host": host}, "pool": "web", **keys}


OUTSIDE = "gslb", "services/app.example.org", {"regions": ["east"], "customer_domains": True}
DOOR = "gslb", "edge/frontdoor/listen", [HTTP, HTTPS]
MUTUAL = HTTPS | {"tls": {"certificates": "auto", "client_ca": "ca.pem"}}
MIRROR = {"urls": {"east": "https://m.example.net/pub/"}, "frontdoor": {"mode": "redirect"}}
NO_WWW = "gslb", f"services/{WWW}/customer_domains", False
FOREIGN = [
    ("east", "balancer", None),
    ("east", "addresses", None),
    ("east", "targets", ["198.51.100.10"]),
    ("east", "check", {"type": "tcp"}),
]


@pytest.mark.parametrize(
    ("edits", "message"),
    [
        ([("east", "balancer/listen", [HTTP])], "no listener of east has automatic certificates"),
        ([("west", "balancer/listen", [HTTPS])], "no listener of west has plain HTTP"),
        (FOREIGN, "clients reach east directly"),
        ([OUTSIDE], "no listener of the front door has automatic certificates"),
        (
            [("gslb", OUTSIDE[1], OUTSIDE[2] | MIRROR), *FOREIGN],
            "redirected",
        ),
        ([("gslb", "services/a.invalid", OUTSIDE[2] | {"aliases": ["a.example"]})], "no CNAME"),
        (
            [
                ("east", "balancer/routes", [{"match": {}, "pool": "web"}]),
                ("east", "balancer/pools/db", {"servers": [{"host": "192.0.2.9", "port": 5432}]}),
                (
                    "east",
                    "balancer/listen",
                    [HTTP, HTTPS, {"address": "0.0.0.0:5432", "tcp": "db"}],
                ),
                ("gslb", "services/db.example.com", OUTSIDE[2] | {"tcp_pool": "db"}),
            ],
            "a TCP service",
        ),
        ([OUTSIDE, DOOR, ("east", "balancer/listen", [MUTUAL])], "has no certificate for east"),
        ([("gslb", "acme", {})], "needs your consent"),
        ([("gslb", "state/redis", [])], "needs a Redis"),
        (
            [
                NO_WWW,
                OUTSIDE,
                ("gslb", "edges", {"edge-1": {"frontdoor": {"listen": [HTTP, HTTPS]}}}),
                ("gslb", "state/redis", []),
                *((region, "balancer/listen", [HTTP]) for region in ("west", "east")),
            ],
            "needs a Redis",
        ),
    ],
)
def test_customer_domains_are_refused_where_they_cannot_work(configure, edits, message):
    with pytest.raises(ConfigError, match=message) as error:
        configure(*edits)
    assert all(problem.remedy for problem in error.value.problems)


def test_a_front_door_can_serve_domains_for_a_region_with_another_balancer(configure):
    assert configure(NO_WWW, OUTSIDE, DOOR, *FOREIGN).takes_domains


def operator(**keys):
    return "gslb", "admin", {"operators": {"app": {"token": TOKEN, **keys}}}


@pytest.mark.parametrize(
    ("keys", "message"),
    [
        ({"scope": "domains"}, "needs its services"),
        ({"scope": "operate", "services": [WWW]}, "isn't limited to"),
        ({"scope": "domains", "services": ["ww.example.com"]}, f"did you mean '{WWW}'"),
    ],
)
def test_a_limited_token_needs_its_scope_and_known_services(configure, keys, message):
    with pytest.raises(ConfigError, match=message):
        configure(operator(**keys))


def test_a_limited_token_gains_nothing_without_a_finding(configure):
    one, both = (configure(operator(scope="domains", services=own)) for own in ([WWW], [WWW, API]))
    reader = configure(operator())
    assert added_credentials(both, one) == []
    for old, new in ((one, both), (one, reader), (reader, one)):
        assert added_credentials(old, new) == ["operator/app"]


def test_a_domain_conflicts_with_each_name_that_the_configuration_covers(configure):
    rewriting = route(WWW) | {"host": "wiki.internal:8080"}
    config = configure(
        ("gslb", f"services/{API}/aliases", ["api.example.org", "*.apps.example.org"]),
        ("gslb", f"services/{API}/urls", {"east": "https://api-east.example.org"}),
        ("west", "balancer/routes", [route(["old.example.org", "*.in.example.org"]), rewriting]),
    )
    conflict = DomainAdmission(config, compile_plan(config)).conflict
    causes = {
        "example.com": "zone example.com",
        "a.b.example.com": "zone example.com",
        "api.example.org": f"service {API}",
        "a.b.apps.example.org": f"service {API}",
        "api-east.example.org": "`urls`",
        "east.example.net": "region east",
        "old.example.org": "a route in west",
        "a.in.example.org": "a route in west",
        "wiki.internal": "a route in west",
    }
    assert {name: cause for name, cause in causes.items() if cause not in conflict(name, WWW)} == {}
    for free in (SHOP, "notexample.com", "apps.example.org", "a.old.example.org"):
        assert conflict(free, WWW) is None
    assert "customer_domains" in conflict(SHOP, API)
    assert "not in the configuration" in conflict(SHOP, "gone.example.com")


def test_virtual_hosts_are_no_reason_to_let_an_unknown_domain_pass_its_guards(configure, tmp_path):
    """Until a node knows a domain, that gets the routes for all hosts. The servers may know it."""
    guard = {"match": {"host": WWW, "path": "/admin*"}, "pool": "web", "allow": ["10.0.0.0/8"]}

    def check(rest, *edits):
        for region in "west", "east":
            edits += (
                (region, "balancer/routes", [guard, route(WWW), {"match": {}} | rest]),
                (region, "allow_plaintext", True),
                (region, "balancer/pools/web/virtual_hosts", True),
            )
        configure(*edits)
        load(tmp_path, environment=None, geo_files=False, strict=True)

    check({"pool": "web"}, NO_WWW)
    check({"respond": {"status": 404}})
    with pytest.raises(ConfigError, match=f"without the .* of {WWW} /admin") as error:
        check({"pool": "web"})
    assert "add `virtual_hosts" not in str(error.value)


@pytest.mark.parametrize(
    ("rest", "is_refused"),
    [
        ({"match": {}, "pool": "web"}, False),
        ({"match": {}, "respond": {"status": 404}}, False),
        ({"match": {"host": "wiki.example.org"}, "pool": "wiki"}, False),
        ({"match": {}, "pool": "wiki"}, True),
        ({"match": {"path": "/wiki/*"}, "pool": "wiki"}, True),
    ],
)
def test_a_customer_cannot_take_a_site_that_the_configuration_does_not_name(
    configure, tmp_path, rest, is_refused
):
    wiki = {"servers": [{"host": "192.0.2.9", "port": 80}]}
    configure(
        *((region, "allow_plaintext", True) for region in ("west", "east")),
        ("west", "balancer/pools/wiki", wiki),
        ("west", "balancer/routes", [route(WWW), rest]),
    )
    expected = pytest.raises(ConfigError, match="all hosts leads to west/wiki, so a customer")
    with expected if is_refused else contextlib.nullcontext():
        load(tmp_path, environment=None, geo_files=False, strict=True)


ALIAS = "gslb", f"services/{API}/aliases", [SHOP]


@pytest.mark.parametrize(
    "edit",
    [
        ALIAS,
        NO_WWW,
        ("gslb", "services", {API: {"regions": ["east"]}}),
        ("gslb", "zones/customer.example", {"nameservers": {"ns1.example.com.": []}}),
        ("east", "balancer/routes", [route("*.customer.example"), {"match": {}, "pool": "web"}]),
    ],
)
def test_a_configuration_that_takes_a_domain_away_has_a_finding(configure, edit):
    old, new = configure(), configure(edit)
    [finding] = StoredDomains.under(old, {SHOP: WWW}).findings(new)
    assert finding.name == f"domain-removed/{WWW}/{SHOP}"

    after = StoredDomains.under(new, {SHOP: WWW})
    assert [*after.findings(new), *after.effects(new), *after.findings(old)] == []
    assert [str(one) for one in after.effects(old)] == [
        f"{SHOP}: served as a domain of {WWW} again"
    ]


@pytest.mark.parametrize("guarded", [WWW, API])
def test_a_domain_that_moves_to_a_service_without_its_guard_is_weaker_access(configure, guarded):
    routes = [
        route(one, **({"allow": ["10.0.0.0/8"]} if one == guarded else {})) for one in (WWW, API)
    ]
    routes.append({"match": {}, "respond": {"status": 404}})
    guard = "east", "balancer/routes", routes
    configs = configure(guard), configure(guard, ALIAS)
    old, new = configs if guarded == WWW else configs[::-1]
    domains = StoredDomains.under(old, {f"{n}.example": WWW for n in range(50)} | {SHOP: WWW})

    samples = domains.as_aliases(old, new)
    assert [one.name for one in weaker_access(request_changes(*samples))] == [
        f"weaker-access/{SHOP}/*"
    ]
    assert max(len(one.services[WWW].aliases) for one in samples) == 2


def test_a_generated_token_for_domains_can_be_pasted_into_the_configuration(configure):
    command = ["generate", "token", "app", "--scope", "domains"]
    assert CliRunner().invoke(cli, command).exit_code == 2
    output = CliRunner().invoke(cli, [*command, "--service", "WWW.example.com."]).output
    admin = parse(textwrap.dedent(output[output.index("  admin:") :]))["admin"]
    operators = configure(("gslb", "admin", admin)).admin.operators
    secret = next(word for word in output.split() if word.startswith("gslb_"))
    assert identify(secret, operators) == Identity("app", "domains", frozenset({WWW}))
