"""What `gslb hosts add` gives a new region, and how `gslb hosts` treats the files of services."""

import shutil
from pathlib import Path

import pytest

from gslb.tools.init.host_folders import ClusterFolder
from gslb.tools.init.recovery import set_edits_aside
from tests.support.config.config_file import ConfigFile, parse
from tests.unit.cli.cluster_folder import MAIN, export, gslb

PARIS = "--region Paris 203.0.113.80 10.0.0.1:8000"
REGIONS = [ConfigFile(Path(f"config/{name}.yaml")) for name in ("oslo", "rome")]
SETTINGS = parse("""\
max_body_size: 1MiB
trusted_proxies: [198.18.0.0/15]
response_headers: {set: {Strict-Transport-Security: max-age=31536000}}
limits: {all: {rate: 100/s, key: client_ip}}
""")
POOL = {"sticky": {"by": "cookie"}, "limits": ["all"]}
SHOP = Path("config/services/shop.yaml")


@pytest.fixture(scope="module")
def original(tmp_path_factory):
    directory = tmp_path_factory.mktemp("hosts")
    gslb(
        f"init {directory} --domain app.example.com --edge 192.0.2.53 --agree-to-terms "
        "--region Oslo 192.0.2.80 10.0.0.1:8000 --region Rome 198.51.100.80 a:1"
    )
    return directory


@pytest.fixture(autouse=True)
def cluster(original, tmp_path, monkeypatch):
    monkeypatch.chdir(shutil.copytree(original, tmp_path / "cluster"))


def make_older():
    """Give each region's file all its settings, as `gslb init` of version 0.4.0 did."""
    main = ConfigFile(MAIN)
    main.remove("service_files")
    shared = main.remove("balancer")
    for file in REGIONS:
        file.update("balancer", listen=shared["listen"], **SETTINGS)
        file.update("balancer/pools/web", **shared["pools"]["web"], **POOL)


def add(options=PARIS):
    """Return the output, and the balancers of the new region and of another with the same servers."""
    output = " ".join(gslb(f"hosts add {options}").split())
    gslb("check config")
    balancers = ClusterFolder(Path()).config.balancers
    return output, balancers["paris"], balancers["oslo"]


def test_a_new_region_has_the_shared_settings_and_only_servers_in_its_file():
    ConfigFile(MAIN).update("balancer", **SETTINGS)
    ConfigFile(MAIN).update("balancer/pools/web", **POOL)
    output, paris, oslo = add()
    assert paris == oslo
    assert "copied" not in output
    servers = {"servers": [{"host": "10.0.0.1", "port": 8000}]}
    assert ConfigFile(Path("config/paris.yaml")).get("balancer") == {"pools": {"web": servers}}


def test_in_an_older_folder_a_new_region_gets_a_copy_of_what_all_regions_have():
    make_older()
    output, paris, oslo = add()
    assert paris == oslo
    assert "copied what all other regions have in their files: listen, max_body_size, " in output
    assert "pools.web.sticky" in output
    assert not ConfigFile(MAIN).get().keys() & {"balancer", "service_files"}


def test_settings_that_differ_between_regions_are_named_and_not_copied():
    make_older()
    REGIONS[0].set("balancer/limits/all/rate", "5/s")
    REGIONS[0].update("balancer/response_headers/set", Server="oslo")
    output, paris, _ = add()
    assert "belong to one: response_headers.set.Server, limits.all, pools.web.limits." in output
    assert paris.limits == {}
    assert [*paris.response_headers.set] == ["Strict-Transport-Security"]


def test_a_second_pool_does_not_keep_the_limit_of_the_servers_from_a_new_region():
    for file in REGIONS:
        file.update("balancer/pools/web/servers/0", max_connections=10)
        file.add("balancer/pools/sso", {"servers": ["127.0.0.1:4180"]})
    _, paris, _ = add()
    assert [server.max_connections for server in paris.pools["web"].servers] == [10]


def test_the_first_step_after_adding_another_balancer_is_to_give_it_the_guards():
    ConfigFile(MAIN).update("balancer", allow=["10.0.0.0/8"])
    output = " ".join(gslb("hosts add --balancer Paris 192.0.2.99").split())
    assert "1. Correct these errors" in output
    assert "guarded_services" in output


def test_a_region_with_another_address_family_gets_the_shared_listeners_for_it():
    ConfigFile(MAIN).set("balancer/listen/0/http2", False)
    gslb("hosts add --region Paris 2001:db8::80 10.0.0.1:8000")
    listeners = ClusterFolder(Path()).config.balancers["paris"].listen
    assert [(one.address, one.http2) for one in listeners] == [
        ("[::]:443", False),
        ("[::]:80", False),
    ]


@pytest.mark.parametrize(
    "own", ["{pools: {web: {sticky: }}}", "{pools: {web: }}", "{limits: {all: }}"]
)
def test_a_key_without_a_value_does_not_switch_a_shared_setting_off_in_a_new_region(own):
    ConfigFile(MAIN).update("balancer", **SETTINGS)
    ConfigFile(MAIN).update("balancer/pools/web", **POOL, servers=["10.0.0.1:8000"])
    for file in Path("config/oslo.yaml"), Path("config/rome.yaml"):
        file.write_text(f"{file.read_text().partition('\nbalancer:')[0]}\nbalancer: {own}\n")
    _, paris, oslo = add()
    assert paris == oslo


def test_a_new_region_uses_a_limit_that_is_partly_shared():
    ConfigFile(MAIN).update("balancer", **SETTINGS)
    for file in REGIONS:
        file.update("balancer", limits={"all": {"burst": 500}})
        file.update("balancer/pools/web", **POOL)
    _, paris, oslo = add()
    assert paris == oslo


def test_a_new_region_joins_a_service_that_needs_a_pool_with_shared_servers():
    ConfigFile(MAIN).update("balancer/pools", api={"servers": ["b:1"]})
    SHOP.write_text(write_shop().replace("pool: web", "pool: api"))
    add()
    assert "[oslo, rome, paris]" in SHOP.read_text()


def test_a_shared_pool_is_removed_with_the_last_region_that_has_it():
    ConfigFile(MAIN).update("balancer/pools", api={"sticky": {}})
    REGIONS[1].update("balancer/pools", api={"servers": ["b:1"]})
    gslb("hosts remove rome")
    assert [*ConfigFile(MAIN).get("balancer/pools")] == ["web"]


def write_shop():
    SHOP.parent.mkdir()
    SHOP.write_text(
        "services:\n  shop.app.example.com:\n    regions: [oslo, rome]  # all\n"
        "    http: {routes: [{match: {}, pool: web}]}\n"
    )
    return SHOP.read_text()


def test_a_region_joins_and_leaves_a_service_in_its_own_file():
    before = write_shop()
    assert "shop.app.example.com" in add()[0]
    assert SHOP.read_text() == before.replace("rome]", "rome, paris]")
    assert (export("paris") / "services/shop.yaml").read_text() == SHOP.read_text()
    gslb("hosts remove paris")
    assert SHOP.read_text() == before


def test_a_recovery_sets_an_unapplied_file_of_services_aside():
    confirmed = ClusterFolder(Path()).texts.contents
    text = write_shop()
    copy = set_edits_aside(Path(), confirmed)
    assert not SHOP.exists()
    assert (copy / "services/shop.yaml").read_text() == text
