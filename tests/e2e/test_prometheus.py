"""A real Prometheus scrapes a cluster from `gslb init` with the files of `gslb generate prometheus`."""

import json
import sys
from pathlib import Path

import pytest

from tests.support.clusters.sandbox import until
from tests.support.config.config_file import ConfigFile
from tests.support.hosts.network import Network
from tests.unit.cli.cluster_folder import MAIN, gslb

pytestmark = [
    pytest.mark.e2e,
    pytest.mark.slow,
    pytest.mark.needs("root", "ip", "prometheus", "curl", "redis-server"),
]

PROGRAM = str(Path(sys.executable).with_name("gslb"))
HOSTS = {"edge-1": "192.0.2.53", "oslo": "192.0.2.80", "monitor": "192.0.2.9"}


def test_prometheus_scrapes_all_nodes_from_another_host(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    gslb(
        "init . --domain app.example.com --edge 192.0.2.53 --region Oslo 192.0.2.80 127.0.0.1:8000 "
        "--agree-to-terms --acme-directory https://127.0.0.1:14000/dir"
    )
    ConfigFile(MAIN).add("edge/workers", 0)
    ConfigFile(MAIN).add("geo", {"database": None})
    ConfigFile(Path("config/oslo.yaml")).add("balancer/workers", 0)
    gslb("generate prometheus")
    scrape = ConfigFile(Path("prometheus/gslb.scrape.yaml"))
    scrape.replace_text("scrape_interval: 15s", "scrape_interval: 2s")

    with Network(tmp_path, HOSTS, dict.fromkeys(HOSTS, "127.0.0.1")) as network:
        for role, name in (("edge", "edge-1"), ("region", "oslo")):
            gslb(f"hosts export {name} {name}")
            options = f"--name {name} --config {name} --state-directory {name}-state".split()
            network.start(name, name, PROGRAM, role, *options)
        # Without it, the nodes can't learn that their tokens are current, and refuse them.
        network.start("redis", "edge-1", "redis-server", "redis.conf", folder=tmp_path / "edge-1")
        network.start(
            "prometheus", "monitor", "prometheus", "--config.file=prometheus/gslb.scrape.yaml"
        )

        def scraped_roles():
            url = "http://127.0.0.1:9090/api/v1/query?query=gslb_build_info"
            reply = network.run("monitor", "curl", "-sf", "--noproxy", "*", url).stdout
            rows = json.loads(reply)["data"]["result"] if reply else []
            return {row["metric"]["role"] for row in rows}

        try:
            until(lambda: scraped_roles() == {"edge", "region"}, 60, "both nodes are scraped")
        finally:
            print(network.logs())
