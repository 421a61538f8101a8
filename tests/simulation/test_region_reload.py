"""No reload takes the servers from clients, whatever is wrong: region nodes try it first."""

import asyncio
import contextlib
import re
from collections import Counter

import pytest

from gslb.admin.client import operator
from gslb.control.cluster.members import DISCOVERY_S
from tests.simulation.cluster import address
from tests.simulation.config_edits import remove_redis
from tests.simulation.programs import HTTP_PORT
from tests.simulation.trace import NEAREST

CANARY_S = 4
REGIONS = "dublin", "virginia"
NODES = "dublin-a", "virginia-a", "virginia-b"  # in the order in which they apply a change
MISSPELLED_PATH = "/healtz"


def new_regions(new_cluster, canary_s=CANARY_S):
    cluster = new_cluster(nodes_per_region=2, servers_per_region=3)
    cluster.file("gslb.yaml").add("reload", {"canary": f"{canary_s}s"})
    for server in cluster.servers.values():
        server.statuses[MISSPELLED_PATH] = 404
    return cluster


def start_regions(new_cluster, canary_s=CANARY_S):
    """Start three nodes in two regions, and Redis. No edge runs."""
    cluster = new_regions(new_cluster, canary_s)
    cluster.start("redis", *cluster.servers, *NODES)
    cluster.wait(DISCOVERY_S + 2)  # until then, a node doesn't rely on the reports of the others
    return cluster


@contextlib.contextmanager
def served_clients(cluster, nodes=NODES):
    """Send requests to nodes all the time, also during commands. All must get status 200."""
    responses = Counter()

    async def send_requests(node):
        while True:
            reader, writer = await asyncio.open_connection(address(node), HTTP_PORT)
            writer.write(f"GET / HTTP/1.1\r\nHost: {NEAREST}\r\n\r\n".encode())
            responses[node, int((await reader.readline()).split()[1])] += 1
            writer.close()
            await asyncio.sleep(0.3)

    clients = [asyncio.create_task(send_requests(node)) for node in nodes]
    yield
    for client in clients:
        assert client.cancel(), client.exception()
    assert set(responses) == {(node, 200) for node in nodes}


def change_check(cluster, **settings):
    for region in REGIONS:
        cluster.file(f"{region}.yaml").update("balancer/pools/web/health", **settings)
    cluster.deploy(*NODES)


def configuration(cluster, node):
    return cluster.api("/status", on=node)["configuration"]


def wait_for_refusal(cluster, node, within_s):
    return cluster.until(lambda: configuration(cluster, node)["refused"], within_s, poll_s=0.5)


def test_a_typo_in_a_health_check_reaches_no_client(new_cluster):
    cluster = start_regions(new_cluster)
    old_version = configuration(cluster, "dublin-a")["version"]
    with served_clients(cluster):
        change_check(cluster, path=MISSPELLED_PATH)
        for node in reversed(NODES):  # as by a tool that reloads all nodes at once
            cluster.nodes[node].hang_up()
        for node in NODES:
            assert "status 404" in wait_for_refusal(cluster, node, within_s=5)
        cluster.wait(2)
        for node in NODES:
            assert ("config_refused", "configuration") in cluster.alerts(node)
            assert configuration(cluster, node)["version"] == old_version

        reload = cluster.gslb("reload", on="dublin-a")
        assert reload.exit_code == 2
        reason = "pool web in dublin: with this configuration, clients have no server: dublin-web-"
        assert reason in reload.stdout

        change_check(cluster, path="/health")
        for node in NODES:
            cluster.output("reload", on=node)
            assert configuration(cluster, node)["refused"] == ""


@pytest.mark.slow
def test_a_mistake_in_one_region_stops_the_change_in_all(new_cluster):
    cluster = start_regions(new_cluster)
    file = cluster.file("dublin.yaml")
    pool = file.get("balancer/pools/web")
    servers = pool["servers"]
    absent = [server | {"host": address("redis")} for server in servers]
    two_needed = {"panic_threshold": "60%", "panic": "fail"}
    mistakes = {
        "wrong hosts": {"web": pool | {"servers": absent}},
        "two wrong hosts": {"web": pool | two_needed | {"servers": absent[:2] + servers[2:]}},
        "the wrong protocol": {"web": pool | {"tls": {"verify": False}}},
        "no weights": {"web": pool | {"servers": [server | {"weight": 0} for server in servers]}},
        "the wrong pool": {"web": {"servers": absent[:1]}, "old": pool},
    }
    with served_clients(cluster):
        for mistake, pools in mistakes.items():
            file.set("balancer/pools", pools)
            cluster.deploy(*NODES)
            output = cluster.gslb("reload", on="dublin-a").stdout
            assert " with this configuration, clients have no server" in output, mistake
        for node in NODES[1:]:
            cluster.gslb("reload", on=node)
            refusal = wait_for_refusal(cluster, node, within_s=2)
            assert "dublin/a doesn't accept this configuration" in refusal

        file.set("balancer/pools", {"web": pool})
        cluster.deploy(*NODES)
        for node in NODES:
            cluster.output("reload", on=node)


@pytest.mark.slow
def test_one_node_of_a_region_goes_first_and_one_region_before_the_others(new_cluster):
    cluster = start_regions(new_cluster)
    old_version = configuration(cluster, "dublin-a")["version"]
    stages = []  # each distinct list of the nodes that have the new configuration
    reasons_to_wait = set()

    def all_have_applied_it():
        updated = []
        for node in NODES:
            state = configuration(cluster, node)
            reasons_to_wait.add((node, re.sub(r"\d\d:\d\d:\d\d", "TIME", state["pending"])))
            if state["version"] != old_version:
                updated.append(node)
        if updated not in stages:
            stages.append(updated)
        return len(updated) == len(NODES)

    with served_clients(cluster):
        change_check(cluster, interval="900ms")
        for node in ("virginia-b", "virginia-a"):
            assert "dublin/a must apply it first" in cluster.output("reload", on=node)
        assert "then virginia/a can follow" in cluster.output("reload", on="dublin-a")
        cluster.until(all_have_applied_it, within_s=2 * CANARY_S + 4, poll_s=1)
    assert stages == [["dublin-a"], ["dublin-a", "virginia-a"], list(NODES)]
    assert ("virginia-a", "dublin/a is the canary until TIME") in reasons_to_wait
    assert ("virginia-b", "virginia/a is the next canary until TIME") in reasons_to_wait


@pytest.mark.slow
def test_an_operator_can_accept_a_mistake_for_one_region_at_most(new_cluster):
    cluster = start_regions(new_cluster, canary_s=3600)
    first, *others = NODES

    def server_states():
        return {server["state"] for server in cluster.api("/servers", on=first)["servers"]}

    with served_clients(cluster, others):
        change_check(cluster, path=MISSPELLED_PATH)
        cluster.output("reload", "--accept", "no-servers/dublin", on=first)
        cluster.until(lambda: "down" in server_states(), within_s=10)
        for node in others:
            cluster.gslb("reload", "--accept", "no-servers", on=node)
            assert "of web have no server" in wait_for_refusal(cluster, node, within_s=5)


@pytest.mark.slow
def test_a_node_rolls_back_the_configuration_that_it_started_with_if_its_servers_fail(new_cluster):
    """Nobody could try this configuration: there is no Redis, and the node was stopped."""
    cluster = new_regions(new_cluster, canary_s=60)
    remove_redis(cluster)
    servers = cluster.topology.servers_of("dublin")
    cluster.start(*servers, "dublin-a")
    cluster.wait(1)
    assert cluster.get("dublin-a").status == 200
    good_version = configuration(cluster, "dublin-a")["version"]

    cluster.stop("dublin-a")
    change_check(cluster, path=MISSPELLED_PATH)
    cluster.start("dublin-a")
    wait_for_refusal(cluster, "dublin-a", within_s=10)
    cluster.until(lambda: cluster.get("dublin-a").status == 200, within_s=5)
    assert configuration(cluster, "dublin-a")["version"] == good_version
    reload = cluster.gslb("reload", on="dublin-a")  # as by a tool that finds the same files there
    assert reload.exit_code == 2
    assert "this node has rolled back this configuration" in reload.stdout
    cluster.output("rollback", "--yes", on="dublin-a")  # so that all other nodes do the same
    refusal = configuration(cluster, "dublin-a")["refused"]
    assert f"{operator()} has rolled back this configuration" in refusal

    change_check(cluster, interval="900ms")  # another configuration with the same mistake
    assert "clients have no server" in cluster.gslb("reload", on="dublin-a").stdout
    change_check(cluster, path="/health")
    cluster.output("reload", on="dublin-a")
    new_version = configuration(cluster, "dublin-a")["version"]
    assert new_version != good_version

    cluster.kill(*servers)  # servers that really die cause no rollback
    checked = "down with the previous configuration"
    cluster.until(lambda: cluster.logged("dublin-a", checked), within_s=10)
    state = configuration(cluster, "dublin-a")
    assert (state["version"], state["refused"]) == (new_version, "")
