"""An edge, a region and a Redis on one host, whose router has no hairpinning. In network namespaces."""

import json
import sys
from urllib.request import Request, urlopen

import pytest

from tests.support.clusters.sandbox import until
from tests.support.hosts.network import Network, inside

pytestmark = [
    pytest.mark.e2e,
    pytest.mark.needs("ip", "nft", "namespaces", "redis-server"),
    pytest.mark.slow,
]

PUBLIC = "192.0.2.1"
CLUSTER = f"""
cluster: nat
geo: {{database: null}}
edge:
  workers: 0
  dns: {{listen: ["0.0.0.0:53"]}}
  frontdoor: {{listen: ["0.0.0.0:8080"], mode: proxy}}
edges: {{edge-1: {{}}}}
state: {{directory: state, redis: ["redis://{PUBLIC}:6379/0", "redis://{PUBLIC}:6380/0"]}}
secrets: {{cluster: {{file: cluster.key}}}}
zones:
  example.com: {{nameservers: {{ns1: [{PUBLIC}]}}}}
services:
  www.example.com: {{regions: [open], steering: [failover]}}
"""


def region(name, listen, port):
    balancer = {
        "workers": 0,
        "admin": f"127.0.0.1:{9000 + port}",
        "listen": [f"{listen}:{port}"],
        "routes": [
            {"match": {"path": "/"}, "respond": {"body": name}},
            {"match": {}, "pool": "web"},
        ],
        "pools": {
            "web": {"health": {"type": "tcp"}, "servers": [{"host": "127.0.0.1", "port": 6379}]}
        },
    }
    place = {"location": {"latitude": 50, "longitude": 8}, "addresses": [PUBLIC]}
    return json.dumps(
        {"region": name, "url": f"http://{PUBLIC}:{port}", "balancer": balancer, **place}
    )


def get(url, **headers):
    with urlopen(Request(url, headers=headers), timeout=10) as response:  # noqa: S310 - the URLs are constants
        return response.read().decode()


def blames_nat(subject):
    problems = json.loads(get("http://127.0.0.1:9470/v1/cluster"))["problems"]
    return any(subject in one["text"] and "hairpinning" in one["text"] for one in problems)


def test_a_node_reaches_its_own_host_or_names_nat_as_the_cause(tmp_path):
    (tmp_path / "gslb.yaml").write_text(CLUSTER)
    (tmp_path / "cluster.key").write_text("ab" * 32)
    (tmp_path / "open.yaml").write_text(region("open", "0.0.0.0", 80))
    # As if it ran in another container. The second Redis is out of reach, too.
    (tmp_path / "hidden.yaml").write_text(region("hidden", "127.0.0.1", 81))

    with Network(tmp_path, {"host": PUBLIC}, {}, behind_nat=["host"]) as network:
        network.disable_hairpinning("host")
        network.start("redis", "host", "redis-server", "--protected-mode", "no", "--save", "")
        for role, name in (("region", "open"), ("region", "hidden"), ("edge", "edge-1")):
            arguments = role, "--name", name, "--config", str(tmp_path)
            network.start(name, "host", sys.executable, "-m", "gslb", *arguments)

        with inside(network.namespace("host")):
            try:
                # Only the first Redis can tell the edge that the hidden region runs.
                until(lambda: blames_nat("region hidden is down"), 60, "the region's problem")
                until(lambda: blames_nat(f"{PUBLIC}:6380"), 60, "the store's problem")
                assert get("http://127.0.0.1:8080/", Host="www.example.com") == "open"
                metrics = get("http://127.0.0.1:9470/metrics")
                assert 'gslb_health_checks_total{result="ok",target="open"}' in metrics
            finally:
                print(network.logs())
