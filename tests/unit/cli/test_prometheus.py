"""`gslb generate prometheus`. tests/e2e/test_prometheus.py gives its files to a real Prometheus."""

import json
import shutil
from pathlib import Path

import pytest
from ruamel.yaml import YAML

from gslb.admin.operators import Identity, identify
from gslb.tools.init.host_folders import ClusterFolder
from tests.support.config.config_file import ConfigFile
from tests.support.tls.certificates import Authority
from tests.unit.cli.cluster_folder import MAIN, gslb, snapshot

TOKEN = Path("prometheus/gslb.token")


@pytest.fixture(scope="module")
def original(tmp_path_factory):
    directory = tmp_path_factory.mktemp("prometheus")
    gslb(
        f"init {directory} --domain app.example.com --edge 192.0.2.53 --agree-to-terms "
        "--region Oslo 192.0.2.53 a:1 --region Rome 2001:db8::80 a:1"
    )
    return directory


@pytest.fixture(autouse=True)
def cluster(original, tmp_path, monkeypatch):
    monkeypatch.chdir(shutil.copytree(original, tmp_path / "cluster"))


def job():
    [only] = YAML(typ="safe").load(Path("prometheus/gslb.scrape.yaml"))["scrape_configs"]
    return only


def targets():
    return job()["static_configs"][0]["targets"]


def generate():
    return json.loads(gslb("generate prometheus --json"))


def test_prometheus_gets_all_nodes_and_a_token_that_only_reads():
    assert "--accept trust/operator/prometheus" in gslb("generate prometheus")
    assert targets() == ["192.0.2.53:9470", "192.0.2.53:9471", "[2001:db8::80]:9471"]
    config = ClusterFolder(Path()).config
    assert [one.admin for one in config.balancers.values()] == ["0.0.0.0:9471", "[::]:9471"]
    identity = identify(TOKEN.read_text().strip(), config.admin.operators)
    assert identity == Identity("prometheus", "read")
    assert TOKEN.stat().st_mode & 0o777 == 0o600
    assert Path("prometheus/.gitignore").read_text() == "gslb.token\n"

    before = snapshot()
    assert "gslb apply" not in gslb("generate prometheus")
    assert snapshot() == before


def test_a_further_host_is_scraped_at_its_own_address_with_the_same_token():
    generate()
    token = TOKEN.read_text()
    gslb("hosts add --host oslo 192.0.2.81")
    generate()
    assert "192.0.2.81:9471" in targets()
    assert Path("prometheus/gslb.pem").read_text().count("BEGIN CERTIFICATE") == 3
    assert TOKEN.read_text() == token


def test_the_token_of_a_running_prometheus_is_not_replaced():
    generate()
    shutil.rmtree("prometheus")
    before = snapshot()
    assert "already has the operator prometheus" in gslb("generate prometheus", exit_code=2)
    assert snapshot() == before


def test_a_revoked_token_is_not_restored():
    generate()
    revoked = TOKEN.read_text()
    ConfigFile(MAIN).remove("admin/operators/prometheus")
    assert generate()["has_new_token"]
    assert TOKEN.read_text() != revoked


def test_a_chosen_admin_address_stays_and_unreachable_nodes_are_named():
    ConfigFile(Path("config/oslo.yaml")).add("balancer/admin", "127.0.0.1:9471")
    shutil.rmtree("hosts/rome")
    before = snapshot("config")
    result = generate()
    assert targets() == ["192.0.2.53:9470", "127.0.0.1:9471"]
    missing, local = result["warnings"]
    assert "the key of rome" in missing and "of oslo can't be reached" in local
    assert {name for name, text in snapshot("config").items() if text != before[name]} == {
        "gslb.yaml"
    }


def test_an_admin_address_in_gslb_yaml_is_not_opened():
    ConfigFile(MAIN).add("balancer/admin", "127.0.0.1:9999")
    assert generate()["opened_regions"] == []
    assert targets()[1:] == ["127.0.0.1:9999"] * 2


def test_a_region_whose_settings_are_all_shared_is_opened():
    ConfigFile(MAIN).add("balancer/pools/web/servers", ["a:1"])
    ConfigFile(Path("config/oslo.yaml")).remove("balancer")
    assert generate()["opened_regions"] == ["oslo", "rome"]


def test_an_admin_address_of_a_family_that_the_host_lacks_is_named():
    ConfigFile(MAIN).add("balancer/admin", "0.0.0.0:9471")
    [warning] = generate()["warnings"]
    assert "rome listens on 0.0.0.0:9471" in warning and "change it to [::]:9471" in warning


def test_open_metrics_without_tls_need_only_the_scrape_file():
    ConfigFile(MAIN).add("admin/metrics", "open")
    ConfigFile(MAIN).remove("admin/tls")
    assert generate()["files"] == ["prometheus/gslb.scrape.yaml"]
    assert job().keys() == {"job_name", "scrape_interval", "static_configs"}


def test_certificates_from_an_authority_are_not_pinned(tmp_path):
    issued = Authority(tmp_path / "ca").issue("*.ops.example.com")
    for host in ("edge-1", "rome"):
        shutil.copy(issued.certificate, f"hosts/{host}/admin.pem")
    [warning] = generate()["warnings"]
    assert "`ca_file`" in warning
    assert job()["tls_config"] == {"server_name": "gslb.ops.example.com"}
