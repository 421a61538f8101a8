"""The configurations of docs/howto/several-nodes.md, with real keepalived and HAProxy.

Times and failed requests are in tests/simulated/regions/test_several_nodes.py.
"""

import re
import sys

import pytest

from gslb.tools.demo.clients import get
from tests.support.clusters.sandbox import ROOT, until
from tests.support.hosts.network import Network, inside

pytestmark = [
    pytest.mark.e2e,
    pytest.mark.needs("ip", "namespaces", "redis-server"),
    pytest.mark.slow,
]

PAGE = (ROOT / "docs/howto/several-nodes.md").read_text()
SHARED = "192.0.2.10"
NODES = {"host-a": "192.0.2.11", "host-b": "192.0.2.12"}
HOSTS = {**NODES, "server": "10.0.1.1", "client": "192.0.2.99"}
CLUSTER = f"""
cluster: nodes
geo: {{database: null}}
state: {{directory: state, redis: ["redis://{HOSTS["server"]}:6379/0"]}}
secrets: {{cluster: {{file: cluster.key}}}}
zones:
  example.com: {{nameservers: {{ns1: [192.0.2.53]}}}}
services:
  www.example.com: {{regions: [eu-west]}}
"""
# It responds with the address of the node that has sent the request.
SERVER = """
from aiohttp import web
async def respond(request):
    return web.Response(text=request.remote)
application = web.Application()
application.router.add_get("/{path:.*}", respond)
web.run_app(application, port=8000)
"""


def examples(language):
    return re.findall(f"```{language}\n(.+?)```", PAGE, re.DOTALL)


def start_region(network, folder):
    region, behind_balancer = examples("yaml")
    region = region.replace("192.0.2.11, 192.0.2.12", SHARED)
    if "balancer" in network.addresses:
        region = re.sub("  listen:.+", behind_balancer.splitlines()[1], region)
    (folder / "eu-west.yaml").write_text(region.replace("  nodes:", "  workers: 1\n  nodes:"))
    (folder / "gslb.yaml").write_text(CLUSTER)
    (folder / "cluster.key").write_text("ab" * 32)
    network.start("redis", "server", "redis-server", "--protected-mode", "no", "--save", "")
    network.start("application", "server", sys.executable, "-c", SERVER)
    for host in NODES:
        arguments = "region", "--name", "eu-west", "--node-id", host, "--config", str(folder)
        state = "--state-directory", str(folder / host)
        network.start(host, host, sys.executable, "-m", "gslb", *arguments, *state)


def start_keepalived(network, folder):
    (folder / "keepalived.conf").write_text(*examples("keepalived"))
    for host in NODES:
        pid_files = "-p", str(folder / f"{host}.pid"), "-r", str(folder / f"{host}-vrrp.pid")
        options = "--dont-fork", "--log-console", "--vrrp", "-f", str(folder / "keepalived.conf")
        network.start(f"keepalived-{host}", host, "keepalived", *options, *pid_files)


def start_haproxy(network, folder):
    (folder / "haproxy.conf").write_text(*examples("haproxy"))
    network.start("haproxy", "balancer", "haproxy", "-db", "-f", str(folder / "haproxy.conf"))


def nodes_in_use(network):
    """Return the nodes through which a few requests to the shared address go."""
    with inside(network.namespace("client")):
        addresses = {get(f"http://{SHARED}/").body.decode() for _ in range(4)}
    return {host for host, address in HOSTS.items() if address in addresses}


@pytest.mark.parametrize(
    ("start_front", "more_hosts"),
    [
        pytest.param(start_keepalived, {}, marks=pytest.mark.needs("keepalived", "curl")),
        pytest.param(start_haproxy, {"balancer": SHARED}, marks=pytest.mark.needs("haproxy")),
    ],
    ids=["keepalived", "haproxy"],
)
def test_clients_leave_a_drained_node_and_return_when_the_other_dies(
    tmp_path, start_front, more_hosts
):
    def gslb(*arguments):
        command = sys.executable, "-m", "gslb", *arguments, "--node", "http://127.0.0.1:9471"
        return network.run("host-a", *command, "--config", str(tmp_path))

    with Network(tmp_path, HOSTS | more_hosts, {}) as network:
        try:
            start_region(network, tmp_path)
            start_front(network, tmp_path)
            in_use = until(lambda: nodes_in_use(network), 60, "the region serves")
            drained = "host-b" if in_use == {"host-b"} else "host-a"
            [other] = NODES.keys() - {drained}

            until(lambda: not gslb("drain", f"eu-west/{drained}").returncode, 60, "the drain")
            until(lambda: nodes_in_use(network) == {other}, 60, "the drained node is unused")

            network.stop(other)
            until(lambda: nodes_in_use(network) == {drained}, 60, "the last node serves")
        finally:
            print(network.logs())
