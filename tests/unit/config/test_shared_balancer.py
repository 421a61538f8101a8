"""`balancer` in gslb.yaml: how it is merged into the regions, and where its errors are reported."""

from ipaddress import ip_address
from pathlib import Path

import pytest

from gslb.config.compile.fingerprints import fingerprints
from gslb.config.files.texts import ConfigTexts
from gslb.config.load import load, load_settings
from gslb.config.schema.routes import access_rule
from gslb.errors import ConfigError
from gslb.tools.drill.stand_in import StandIn
from tests.support.config import explained_site
from tests.support.config.config_files import write
from tests.support.config.json_schema import schema_errors
from tests.support.config.sample_files import whole_sample
from tests.support.repo.source_files import ROOT

MAIN = """\
cluster: test
secrets: {cookie: {env: COOKIE}}
balancer:
  listen: "0.0.0.0:80"
"""
PLACE = "region: {0}\nlocation: {{latitude: 1, longitude: 2}}\nurl: http://{0}.example.net\n"
SERVERS = "servers: [a:1]"


def region(name, settings="", pool=""):
    pools = f"pools: {{web: {{{SERVERS}, {pool}}}}}"
    return f"{PLACE.format(name)}addresses: [192.0.2.1]\nbalancer:\n  {pools}\n  {settings}\n"


def files(shared, settings="", pool=""):
    """Only west has settings of its own. The shared ones are on line 5, and its own on line 7."""
    return {
        "gslb.yaml": f"{MAIN}  {shared}\n",
        "west.yaml": region("west", settings, pool),
        "east.yaml": region("east"),
    }


def balancers(folder, content):
    return load(write(folder, content), environment=None, strict=True).balancers


def errors(folder, content):
    with pytest.raises(ConfigError) as caught:
        balancers(folder, content)
    return [str(one).removeprefix(f"{folder}/") for one in caught.value.problems]


@pytest.mark.parametrize(
    ("shared", "own", "result"),
    [
        ("max_body_size: 1MiB", "", "max_body_size: 1MiB"),
        ("max_body_size: 1MiB", "max_body_size: 2MiB", "max_body_size: 2MiB"),
        ("upgrades: [websocket]", "upgrades: []", "upgrades: []"),
        ("timeouts: {slow: 9s}", "timeouts: {idle: 8s}", "timeouts: {slow: 9s, idle: 8s}"),
        (
            "limits: {a: {rate: 9/s, burst: 20}}",
            "limits: {a: {rate: 5/s}, b: {concurrency: 1}}",
            "limits: {a: {rate: 5/s, burst: 20}, b: {concurrency: 1}}",
        ),
        ("limits: {a: {rate: 9/s}}", *["limits: {a: {concurrency: 1}}"] * 2),
        (
            "limits: {a: {rate: 9/s, burst: 20, apply: all, exempt: [10.0.0.1]}}",
            "limits: {a: {concurrency: 1}}",
            "limits: {a: {concurrency: 1, apply: all, exempt: [10.0.0.1]}}",
        ),
        (
            "response_headers: {set: {X-A: a, X-B: b}}",
            "response_headers: {set: {x-a: c}}",
            "response_headers: {set: {x-a: c, X-B: b}}",
        ),
        ("response_headers: {set: {A: a}}", "response_headers:", "response_headers: {set: {A: a}}"),
        ("response_headers: {set: {A: a}}", "response_headers: null", ""),
        ("limits_redis: {env: A}", *["limits_redis: {file: b}"] * 2),
    ],
)
def test_mappings_are_merged_and_the_value_of_the_region_wins(tmp_path, shared, own, result):
    merged = balancers(tmp_path, files(shared, own))["west"]
    assert merged == balancers(tmp_path, files("", result))["west"]
    assert schema_errors(tmp_path / "gslb.yaml") == []


@pytest.mark.parametrize(
    ("shared", "own", "result"),
    [
        ("sticky: {ttl: 2h}", "", "sticky: {ttl: 2h}"),
        ("sticky: {ttl: 2h}", "sticky: null", ""),
        ("health: {type: http, path: /a}", "health: {rise: 7}", "health: {type: http, path: /a, rise: 7}"),
        ("health: {type: http, path: /a}", *["health: {type: tcp}"] * 2),
        ("health: {type: http, path: /a}", *["health: none"] * 2),
        ("algorithm: {maglev: {table_size: 251}}", *["algorithm: {round_robin: {}}"] * 2),
        ("discover: {name: a.example.net, port: 1}", *["discover: {kubernetes: a/b}"] * 2),
    ],
)  # fmt: skip
def test_a_pool_is_merged_unless_the_region_chooses_another_kind(tmp_path, shared, own, result):
    merged = balancers(tmp_path, files(f"pools: {{web: {{{shared}}}}}", pool=own))["west"]
    assert schema_errors(tmp_path / "gslb.yaml") + schema_errors(tmp_path / "west.yaml") == []
    assert merged == balancers(tmp_path, files("", pool=result))["west"]


def test_the_remedy_for_false_switches_a_shared_section_off(tmp_path):
    shared = "pools: {web: {sticky: {}}}"
    [error] = errors(tmp_path, files(shared, pool="sticky: false"))
    assert error.endswith("(to switch it off, write `null`)")
    assert not balancers(tmp_path, files(shared, pool="sticky: null"))["west"].pools["web"].sticky


def test_a_client_must_pass_the_access_rules_of_both_files(tmp_path):
    shared = 'allow: [10.0.0.0/8, "2001:db8::/32"]\n  deny: 10.1.0.1'
    own = "allow: [10.1.0.0/16, 192.0.2.0/24]\n  deny: [10.1.0.2]"
    clients = "10.1.0.1", "10.1.0.2", "10.1.0.3", "10.2.0.1", "192.0.2.1", "2001:db8::1"
    admitted = {
        name: [x for x in clients if access_rule(one.allow, one.deny).permits(ip_address(x))]
        for name, one in balancers(tmp_path, files(shared, own)).items()
    }
    assert admitted == {
        "west": ["10.1.0.3"],
        "east": ["10.1.0.2", "10.1.0.3", "10.2.0.1", "2001:db8::1"],
    }


@pytest.mark.parametrize(
    ("own", "result"),
    [
        ("", ("a",)),
        ("limits: [b]", ("a", "b")),
        ("limits: [b, a]", ("a", "b")),
        ("limits: []", ()),
    ],
)
def test_a_pool_has_the_limits_of_both_files(tmp_path, own, result):
    shared = "pools: {web: {limits: [a]}}\n  limits: {a: {rate: 1/s}, b: {concurrency: 9}}"
    assert balancers(tmp_path, files(shared, pool=own))["west"].pools["web"].limits == result


def test_shared_limits_reach_no_other_pool_through_a_yaml_alias(tmp_path):
    content = files("pools: {web: {limits: [a]}}\n  limits: {a: {rate: 1/s}, b: {concurrency: 9}}")
    pools = f"limits: &own [b]}}, api: {{{SERVERS}, limits: *own"
    content["west.yaml"] = region("west", "routes: [{match: {}, pool: web}]", pools)
    found = balancers(tmp_path, content)["west"].pools
    assert (found["web"].limits, found["api"].limits) == (("a", "b"), ("b",))


def test_an_unknown_limit_of_a_pool_is_reported_in_the_file_that_names_it(tmp_path):
    found = errors(tmp_path, files("pools: {web: {limits: [a]}}", pool="limits: [b]"))
    assert [one.partition(": ")[0] for one in found] == ["gslb.yaml:5", "west.yaml:6"]


OTHER = f"{PLACE.format('other')}targets: [192.0.2.3]\ncheck: {{type: tcp}}\n"
SERVICE = """\
zones: {example.com: {nameservers: {ns1: [192.0.2.53]}}}
edge: {frontdoor: {listen: []}}
services: {www.example.com: {regions: [other]}}"""


@pytest.mark.parametrize("own", ["", "allow: [10.1.0.0/16]"])
def test_another_balancer_must_be_said_to_have_the_shared_allow(tmp_path, own):
    content = {
        "gslb.yaml": f"{MAIN}  allow: [10.0.0.0/8]\n{SERVICE}\n",
        "west.yaml": region("west", own),
        "other.yaml": OTHER,
    }
    [error] = errors(tmp_path, content)
    assert error.startswith("other.yaml:1: region: the `allow` in gslb.yaml doesn't apply to www.")
    assert '`guarded_services: ["www.example.com"]`' in error
    assert balancers(
        tmp_path, content | {"other.yaml": OTHER + "guarded_services: [www.example.com]"}
    )

    in_region = {
        "gslb.yaml": f"{MAIN}{SERVICE}\n",
        "west.yaml": region("west", "allow: [10.0.0.1]"),
    }
    assert balancers(tmp_path, content | in_region)


def test_a_shared_allow_needs_a_region_that_applies_it(tmp_path):
    content = {"gslb.yaml": f"{MAIN}  allow: [10.0.0.0/8]\n{SERVICE}\n", "other.yaml": OTHER}
    [error] = errors(tmp_path, content)
    assert error.startswith("gslb.yaml:5: balancer.allow: this refuses nobody")


def test_only_regions_with_nodes_get_the_settings_and_only_for_their_pools(tmp_path):
    content = files("pools: {web: {sticky: {}}, all: {discover: {kubernetes: a/b}}}")
    content["west.yaml"] = region("west", "routes: [{match: {}, pool: web}]")
    content["east.yaml"] = f"{PLACE.format('east')}addresses: [192.0.2.2]\n"
    content["other.yaml"] = f"{PLACE.format('other')}targets: [192.0.2.3]\ncheck: {{type: tcp}}\n"
    content["mirror.yaml"] = PLACE.format("mirror").replace(".net", ".net/pub")
    pools = {name: set(one.pools) for name, one in balancers(tmp_path, content).items()}
    assert pools == {"west": {"web", "all"}, "east": {"all"}}


@pytest.mark.parametrize(
    ("shared", "own", "error"),
    [
        ("max_body_size: big", "", "gslb.yaml:5: balancer.max_body_size: 'big'"),
        ("max_body_size: 1MiB", "max_body_size: big", "west.yaml:7: balancer.max_body_size: 'big'"),
        ("timeouts: {slow: x}", "timeouts: {idle: 1s}", "gslb.yaml:5: balancer.timeouts.slow: 'x'"),
        ("timeouts: {slow: 1s}", "timeouts: {idle: x}", "west.yaml:7: balancer.timeouts.idle: 'x'"),
        ("wokers: 1", "", "gslb.yaml:5: balancer.wokers: unknown key 'wokers' (did you mean"),
        ("pools: {web: {tls: }}", "", "gslb.yaml:5: balancer.pools.web.tls: this key has no value"),
        ("pools: {wbe: {sticky: {}}}", "", "gslb.yaml:5: balancer.pools.wbe: no region has this"),
        ("routes: [{match: {}, pool: web}]", "", "gslb.yaml:5: balancer.routes: regions can't"),
        (
            "pools: {web: {limits: [a]}}",
            "limits: {a: {rate: 1/s}}",
            "gslb.yaml:5: balancer.pools.web.limits[0]: in east, there is no limit 'a'",
        ),
        (
            "",
            'admin: "127.0.0.1:80"',
            "west.yaml:7: balancer.admin: 127.0.0.1:80 overlaps with 0.0.0.0:80 on line 4 of gslb.yaml",
        ),
        ("deny: [x]", "deny: [10.0.0.1]", "gslb.yaml:5: balancer.deny[0]: 'x'"),
        ("allow: [10.0.0.1]", "allow: null", "west.yaml:7: balancer.allow: "),
        ("allow: [10.0.0.1]", "allow: [10.0.0.2]", "west.yaml:7: balancer.allow: a client must"),
    ],
)  # fmt: skip
def test_an_error_is_reported_once_at_the_line_that_has_the_value(tmp_path, shared, own, error):
    [found] = errors(tmp_path, files(shared, own))
    assert found.startswith(error)


@pytest.mark.parametrize("shared", ["wokers: 1", "workers: -1", "pools: {web: {stiky: {}}}"])
def test_a_shared_value_is_checked_even_if_no_region_uses_it(tmp_path, shared):
    [found] = errors(tmp_path, {"gslb.yaml": f"{MAIN}  {shared}\n"})
    assert found.startswith("gslb.yaml:5: balancer.")


@pytest.mark.parametrize(
    "value", ["5", "[a]", "{pools: 5}", "{pools: {web: 5}}", "{allow: {a: 1}}"]
)
def test_a_shared_section_of_the_wrong_type_is_an_error_in_gslb_yaml(tmp_path, value):
    content = {"gslb.yaml": f"cluster: test\nbalancer: {value}\n"}
    content["west.yaml"] = region("west", 'listen: "0.0.0.0:80"')
    assert errors(tmp_path, content)[0].startswith("gslb.yaml:2: balancer")


def test_nodes_see_no_difference_if_settings_move_to_gslb_yaml(tmp_path):
    sample = ROOT / "regions"
    write(tmp_path, {file.name: whole_sample(file) for file in sample.glob("*.yaml")})
    assert "\nbalancer:" not in (tmp_path / "gslb.yaml").read_text()
    before, after = (load_settings(ConfigTexts(folder)) for folder in (tmp_path, sample))
    assert before.regions == after.regions
    assert fingerprints(before, edge=False) == fingerprints(after, edge=False)


def test_explain_names_the_file_of_each_access_rule(tmp_path):
    shared = "cluster: test\n", "cluster: test\nbalancer: {deny: [127.0.0.98]}\n"
    _, explain = explained_site.site(tmp_path, shared)
    for client, place in {"127.0.0.98": ("gslb.yaml", 2), "127.0.0.99": ("dublin.yaml", 7)}.items():
        guards = explain("http://www.example.com/", client).guards
        assert [(one.file, one.line) for one in guards if one.verdict == "refuses"] == [place]


def test_a_local_drill_has_the_shared_settings(tmp_path: Path):
    texts = ConfigTexts(write(tmp_path, files("pools: {web: {retries: {attempts: 4}}}")))
    StandIn(load_settings(texts), texts).write(tmp_path / "drill")
    drill = load(tmp_path / "drill", environment={})
    assert drill.balancers["west"].pools["web"].retries.attempts == 4
