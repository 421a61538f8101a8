"""The routes that `gslb init` gives its services, and the regions that are added later."""

from pathlib import Path

import pytest

from gslb.config.compile.plan import compile_plan
from gslb.tools.init.host_folders import ClusterFolder
from tests.support.config.config_file import ConfigFile
from tests.unit.cli.cluster_folder import MAIN, gslb, snapshot

INIT = "init --domain example.com --edge 192.0.2.53 --agree-to-terms"
OSLO = "--region Oslo 192.0.2.80 a:1"
PARIS = "--region Paris 203.0.113.80 a:1"
NAMES = ["example.com", "www.example.com"]


@pytest.fixture(autouse=True)
def folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def routes_in(region):
    """Return the first host and the pool of each route."""
    plan = compile_plan(ClusterFolder(Path()).config, region=region)
    return [(route.hosts[:1], route.pool) for route in plan.balancer.routes]


def test_the_domain_and_its_www_share_their_routes():
    gslb(f"{INIT} {OSLO}")
    assert routes_in("oslo") == [((name,), "web") for name in NAMES]
    ConfigFile(MAIN).replace_text("pool: web", "respond: {status: 503}")
    assert routes_in("oslo") == [((name,), "") for name in NAMES]


def test_other_balancers_get_no_routes():
    assert "`http`" not in gslb(f"{INIT} --balancer Oslo 192.0.2.80")
    assert "http" not in ConfigFile(MAIN).get("services/example.com")


@pytest.mark.parametrize("has_routes", [True, False])
def test_a_region_and_a_host_are_added_and_removed(has_routes):
    gslb(f"{INIT} {OSLO}")
    for name in () if has_routes else NAMES:
        ConfigFile(MAIN).remove(f"services/{name}/http")
    before = snapshot()
    output = gslb(f"hosts add {PARIS}")
    assert "serves example.com, www.example.com" in output
    assert "note" not in output
    assert routes_in("paris") == routes_in("oslo")
    gslb("hosts add --host paris 203.0.113.81")
    gslb("check config")
    gslb("hosts remove paris")
    assert snapshot()[str(MAIN)] == before[str(MAIN)]


def test_a_new_region_gets_no_route_around_a_login():
    gslb(f"{INIT} {OSLO}")
    main, oslo = ConfigFile(MAIN), ConfigFile(Path("config/oslo.yaml"))
    main.update("services/example.com/http", auth={"basic": {"file": "htpasswd"}})
    main.remove("services/www.example.com/http")
    oslo.add("balancer/pools/api", {"servers": ["b:1"]})
    oslo.update("balancer", routes=[{"match": {}, "pool": "api"}])
    assert "paris.yaml is new, and serves example.com." in gslb(f"hosts add {PARIS}")
    assert routes_in("paris") == [(("example.com",), "web")]


@pytest.mark.parametrize("route", ["pool: api", "pool: web, limits: [users]"])
def test_a_new_region_stays_closed_until_it_has_what_the_routes_need(route):
    gslb(f"{INIT} {OSLO} --region Rome 198.51.100.80 a:1")
    for name, rate in {"oslo": "10/s", "rome": "20/s"}.items():
        region = ConfigFile(Path(f"config/{name}.yaml"))
        region.update("balancer", limits={"users": {"rate": rate}})
        region.add("balancer/pools/api", {"servers": [{"host": "b", "port": 1}]})
    ConfigFile(MAIN).replace_text("pool: web", route)

    output = " ".join(gslb(f"hosts add {PARIS}").split())
    assert "serves nothing yet" in output
    assert "paris lacks the routes, pools, limits or listeners for example.com" in output
    assert routes_in("paris") == [((), "")]
