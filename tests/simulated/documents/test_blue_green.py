"""docs/howto/blue-green.md, with its configurations and commands, in two regions."""

import re
from pathlib import Path

import pytest

from tests.simulation.bundles import config_directory, use_bundles
from tests.simulation.cluster import address
from tests.simulation.helpers import configure, start
from tests.simulation.http_clients import SteadyClient, request
from tests.simulation.trace import NEAREST
from tests.support.config.config_file import parse

PAGE = (Path(__file__).parents[3] / "docs/howto/blue-green.md").read_text()
POOLS, PREVIEW, SWITCHED = map(parse, re.findall(r"```yaml\n(.*?)```", PAGE, re.DOTALL))
APPLY_PREVIEW, APPLY_SWITCH, ROLL_BACK = re.findall(r"^\$ gslb (.+)", PAGE, re.MULTILINE)
[COOKIE] = re.findall(r"curl -s -b (\S+)", PAGE)
REGIONS = ("dublin", "virginia")
SERVERS = {"blue": "web-1", "green": "web-2"}


@pytest.fixture
def cluster(new_cluster):
    """Blue's servers are the pool `web`, as after `gslb init`."""
    cluster = new_cluster()
    configure(cluster, http={"routes": [{"match": {}, "pool": "web"}]}, frontdoor={"mode": "proxy"})
    cluster.file("gslb.yaml").add("reload", {"canary": "0s"})
    for region in REGIONS:
        cluster.file(f"{region}.yaml").remove("balancer/pools/web/servers/1")
        cluster.file(f"{region}.yaml").remove("balancer/routes")
    use_bundles(cluster)
    start(cluster)
    return cluster


def write_pools(cluster):
    for region in REGIONS:
        file = cluster.file(f"{region}.yaml")
        port = file.get("balancer/pools/web/servers/0/port")
        pools = {
            name: pool | {"servers": [{"host": address(f"{region}-{SERVERS[name]}"), "port": port}]}
            for name, pool in POOLS["balancer"]["pools"].items()
        }
        file.set("balancer/pools", pools)


def write_routes(cluster, block):
    cluster.file("gslb.yaml").set(
        f"services/{NEAREST}/http", block["services"]["app.example.com"]["http"]
    )


def run(cluster, command):
    directory = str(config_directory(cluster))
    words = [directory if word == "config" else word for word in command.split()]
    cluster.output(*words, *([] if directory in words else ["--config", directory]))


def versions(cluster, **headers):
    replies = (request(cluster, region, "GET", "/", Host=NEAREST, **headers) for region in REGIONS)
    names = {server: name for name, server in SERVERS.items()}
    return {names.get(reply.body.decode().partition("-")[2], reply.status) for reply in replies}


@pytest.mark.long
def test_no_request_fails_in_a_release_or_its_rollback(cluster):
    clients = [SteadyClient(cluster, region) for region in REGIONS]
    write_pools(cluster)
    write_routes(cluster, PREVIEW)
    run(cluster, APPLY_PREVIEW)
    assert (versions(cluster), versions(cluster, Cookie=COOKIE)) == ({"blue"}, {"green"})

    write_routes(cluster, SWITCHED)
    run(cluster, APPLY_SWITCH)
    assert versions(cluster) == {"green"}
    run(cluster, ROLL_BACK)
    assert versions(cluster) == {"blue"}

    assert [client.failures for client in clients] == [[], []]

    # The pool with the weight 0 is no standby.
    for client in clients:
        client.stop()
    for region in REGIONS:
        cluster.kill(f"{region}-{SERVERS['blue']}")
    cluster.wait(15)
    assert versions(cluster) <= {502, 503}
