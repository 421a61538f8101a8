"""Which hosts a region must not serve, and which of them it keeps during a trial."""

import json

import pytest

from gslb.config.compile.foreign_services import kept_hosts
from gslb.config.compile.plan import compile_plan
from tests.support.config.config_files import changed, loaded

WWW, SHOP, ALIAS = "www.example.com", "shop.example.com", "www.example.org"
OPEN = "{match: {}, pool: web}"
API = "{match: {path: /api/*}, pool: web}"


def config(directory, www, shop, routes=OPEN):
    cluster = {
        "cluster": "test",
        "zones": {"example.com": {"nameservers": {"ns1": ["192.0.2.53"]}}},
        "services": {WWW: {"regions": www, "aliases": [ALIAS]}, SHOP: {"regions": shop}},
    }
    east = changed("east.yaml", "  pools:", f"  routes: [{routes}]\n  pools:")
    return loaded(directory, {"gslb.yaml": json.dumps(cluster), "east.yaml": east})


def test_a_region_that_has_all_services_gets_no_table(tmp_path):
    plan = compile_plan(config(tmp_path, ["east"], ["east", "west"]), region="east")
    rule = plan.balancer.region_failover
    assert (rule.foreign_hosts, rule.foreign) == ({}, None)


@pytest.mark.parametrize(
    ("routes", "kept"), [(OPEN, {WWW, ALIAS}), (f"{API}, {OPEN}", {WWW, ALIAS}), (API, set())]
)
def test_a_trial_keeps_the_hosts_that_were_here_if_their_routes_remain(tmp_path, routes, kept):
    confirmed = config(tmp_path, ["east"], ["west"])
    candidate = config(tmp_path, ["west"], ["west"], routes)
    assert kept_hosts(compile_plan(candidate, region="east"), confirmed, candidate) == kept
