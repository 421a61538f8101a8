"""A region with two nodes: docs/howto/several-nodes.md, and rule 33."""

import asyncio
import contextlib
import re
from pathlib import Path

import pytest

from gslb.balancer.primary_wait import FAILOVER_LAG_S, RESTART_TIMEOUT_S
from gslb.http.own_responses import READY_PATH
from tests.simulation.applications import Shop
from tests.simulation.cluster import address
from tests.simulation.helpers import configure, keeps, query, start
from tests.simulation.http_clients import Connection, SteadyClient, WebSocket
from tests.simulation.processes import clock
from tests.simulation.programs import Server

PAGE = (Path(__file__).parents[3] / "docs/howto/several-nodes.md").read_text()
DRAIN, UNDRAIN = re.findall(r"^ *gslb ((?:un)?drain .+)", PAGE, re.MULTILINE)
NODES = ("dublin-a", "dublin-b")
SERVERS = ("dublin-web-1", "dublin-web-2")
ACTIVE_PASSIVE = {
    "steering": ["failover"],
    "failback": "manual",
    "failover_delay": "0s",  # or it would hide a wrong decision
    "check": {"type": "http", "path": "/health"},
}


def prepare(new_cluster, **topology):
    """Return a cluster in which only dublin has two nodes."""
    cluster = new_cluster(nodes_per_region=2, **topology)
    if "virginia-b" in cluster.nodes:
        del cluster.nodes["virginia-b"], cluster.programs["virginia-b"]
        file = cluster.file("virginia.yaml")
        file.set("addresses", file.get("addresses")[:1])
    return cluster


def started(new_cluster, *, has_balancers=False, region_count=2, **service):
    cluster = prepare(new_cluster, has_balancers=has_balancers, region_count=region_count)
    configure(cluster, **service)
    start(cluster)
    cluster.wait(6)  # until all nodes hear each other
    return cluster


class LocalServer(Server):
    port = 8000

    async def _listen(self, protocol, port):
        await asyncio.get_running_loop().create_server(protocol, "127.0.0.1", port)


def ready(cluster):
    """Return the status of the readiness path at each node of Dublin."""
    return [cluster.get(node, READY_PATH.decode()).status for node in NODES]


def in_dns():
    addresses, _, _ = query()
    return [node for node in NODES if address(node) in addresses]


def run(cluster, command, node="dublin-a"):
    return cluster.output(*re.sub(r"eu-west/\S+", node.replace("-", "/"), command).split())


def seconds_until_failover(cluster):
    began_s = clock.elapsed_s
    cluster.until(lambda: cluster.resolve() == ["virginia"], within_s=20, poll_s=0.1)
    return clock.elapsed_s - began_s


# The loss of a node


@contextlib.contextmanager
def unreachable_address(cluster):
    """As a floating address that is still at a dead node."""
    cluster.kill("dublin-a")
    with cluster.partition("dublin-lb"):
        yield


@pytest.mark.rule(33)
def test_a_shared_address_gets_ten_seconds_to_move(new_cluster):
    cluster = started(new_cluster, has_balancers=True, **ACTIVE_PASSIVE)
    with unreachable_address(cluster):
        keeps(cluster, lambda: cluster.resolve() == ["dublin"], 9)
    keeps(cluster, lambda: cluster.resolve() == ["dublin"], 10)
    assert not cluster.status().overrides
    assert cluster.logged("edge-1", "its failover waits for up to 10 s")


@pytest.mark.parametrize(("grace_period", "allowed_s"), [("30s", 14.5), ("10ms", 4)])
def test_a_shared_address_that_never_moves_fails_over(new_cluster, grace_period, allowed_s):
    cluster = prepare(new_cluster, has_balancers=True)
    cluster.file("gslb.yaml").update("probe", grace_period=grace_period)
    start(cluster)
    cluster.wait(6)
    with unreachable_address(cluster):
        assert seconds_until_failover(cluster) < allowed_s


@pytest.mark.parametrize("has_drained_node", [False, True])
def test_a_failed_balancer_is_not_waited_for_while_all_nodes_are_heard(
    new_cluster, has_drained_node
):
    cluster = started(new_cluster, has_balancers=True)
    if has_drained_node:
        run(cluster, DRAIN)
    with cluster.partition("dublin-lb"):
        assert seconds_until_failover(cluster) < 7


@pytest.mark.parametrize("has_balancers", [False, True])
def test_the_loss_of_the_site_is_not_waited_for(new_cluster, has_balancers):
    sites = {"edge_sites": ("virginia",), "store_sites": ("virginia",)}
    cluster = prepare(new_cluster, has_balancers=has_balancers, **sites)
    start(cluster)
    cluster.wait(6)
    with cluster.power_off("dublin"):
        assert seconds_until_failover(cluster) < 4
    assert not cluster.logged("edge-1", "its failover waits")


# A node that can't reach the servers


@pytest.mark.long
@pytest.mark.parametrize("has_balancers", [False, True])
def test_a_node_without_servers_leaves_its_clients_to_the_other(new_cluster, has_balancers):
    cluster = started(new_cluster, has_balancers=has_balancers, **ACTIVE_PASSIVE)
    with cluster.partition("dublin-a", *SERVERS):
        keeps(cluster, lambda: cluster.resolve() == ["dublin"], 25)
        assert ready(cluster) == [503, 200]
        assert has_balancers or in_dns() == ["dublin-b"]
        status = cluster.status()
        assert not status.overrides
        assert [(one.rule, one.level) for one in status.problems] == [("servers_down", "ticket")]
        screen = cluster.output("status")
        assert "dublin/a can't reach servers of web; dublin/b can" in screen
        assert "dublin/a: no servers; dublin/b: serving" in screen
        assert re.search(r"dublin +up +2/2", screen)
    cluster.until(lambda: ready(cluster) == [200, 200], within_s=5)


def test_a_service_check_that_fails_first_waits_for_the_server_checks(new_cluster):
    cluster = prepare(new_cluster, has_balancers=True)
    configure(cluster, check={"type": "http", "interval": "200ms", "timeout": "400ms", "fall": 1})
    cluster.file("dublin.yaml").update("balancer/pools/web/health", interval="100ms", timeout="2s")
    start(cluster)
    cluster.wait(6)
    with cluster.partition("dublin-a", *SERVERS):
        keeps(cluster, lambda: cluster.resolve() == ["dublin"], 5)


@pytest.mark.long
@pytest.mark.parametrize(("service", "status"), [(ACTIVE_PASSIVE, 503), ({}, 200)])
def test_a_node_without_servers_forwards_nothing_to_a_passive_region(new_cluster, service, status):
    cluster = started(new_cluster, **service)
    with cluster.partition("dublin-a", *SERVERS):
        cluster.until(lambda: ready(cluster) == [503, 200], within_s=10)
        cluster.wait(RESTART_TIMEOUT_S + FAILOVER_LAG_S)
        assert cluster.get("dublin-a").status == status


def test_nodes_forward_to_the_passive_region_when_neither_has_servers(new_cluster):
    cluster = started(new_cluster, **ACTIVE_PASSIVE)
    clients = [SteadyClient(cluster, node) for node in NODES]
    cluster.kill(*SERVERS)
    cluster.wait(3)
    for client in clients:
        client.failures.clear()
    cluster.wait(5)
    assert [(one.region, one.failures) for one in clients] == [("virginia", [])] * 2


@pytest.mark.long
def test_no_node_is_withdrawn_when_the_servers_fail_and_return(new_cluster):
    cluster = started(new_cluster)
    for _ in range(3):
        cluster.kill(*SERVERS)
        keeps(cluster, lambda: ready(cluster) == [200, 200], 7)
        assert cluster.resolve() == ["virginia"]
        cluster.start(*SERVERS)
        keeps(cluster, lambda: ready(cluster) == [200, 200], 8)


@pytest.mark.long
def test_a_lost_check_does_not_end_the_drain_of_the_other_node(new_cluster):
    cluster = started(new_cluster)
    cluster.output("drain", "dublin/a")
    cluster.wait(2)
    with cluster.partition("dublin-b", *SERVERS):
        keeps(cluster, lambda: ready(cluster) == [503, 200], 3)
    keeps(cluster, lambda: ready(cluster) == [503, 200], 6)


def with_local_servers(new_cluster, **service):
    cluster = prepare(new_cluster)
    configure(cluster, **service)
    local = [{"host": "127.0.0.1", "port": LocalServer.port}]
    cluster.file("dublin.yaml").set("balancer/pools/web/servers", local)
    servers = [LocalServer(cluster.nodes[node].host) for node in NODES]
    for server in servers:
        server.start()
    start(cluster)
    cluster.wait(6)
    return cluster, servers


def test_a_node_whose_own_server_fails_is_withdrawn(new_cluster):
    cluster, servers = with_local_servers(new_cluster)
    servers[0].statuses["/health"] = 500
    cluster.until(lambda: ready(cluster) == [503, 200], within_s=10)


@pytest.mark.long
def test_the_passive_region_gets_requests_only_when_both_local_servers_stop(new_cluster):
    cluster, servers = with_local_servers(new_cluster, **ACTIVE_PASSIVE)
    servers[0].kill()
    wait_s = RESTART_TIMEOUT_S + FAILOVER_LAG_S
    keeps(cluster, lambda: cluster.get("dublin-a", timeout_s=wait_s + 5).status in (502, 503), 5)
    servers[1].kill()
    cluster.until(lambda: cluster.get("dublin-a").body.startswith(b"virginia"), within_s=wait_s)


def test_a_node_without_servers_lowers_no_traffic_weight_and_can_be_forced_up(new_cluster):
    cluster = started(new_cluster, spillover="always")

    def weight():
        return next(one.weight for one in cluster.status().regions if one.name == "dublin")

    with cluster.partition("dublin-a", *SERVERS):
        keeps(cluster, lambda: weight() == 1.0, 12)
        assert ready(cluster) == [503, 200]
        cluster.output("override", "force", "up", "dublin/a")
        cluster.until(lambda: ready(cluster) == [200, 200], within_s=2)
        keeps(cluster, lambda: ready(cluster) == [200, 200], 2)


def test_the_nodes_of_a_drained_region_stay_ready_to_forward(new_cluster):
    cluster = started(new_cluster)
    cluster.output("drain", "dublin")
    keeps(cluster, lambda: ready(cluster) == [200, 200], 8)


# Draining a node


@pytest.mark.long
def test_a_rolling_reboot_behind_a_balancer_fails_no_request(new_cluster):
    cluster = started(new_cluster, has_balancers=True, **ACTIVE_PASSIVE)
    client = SteadyClient(cluster, "dublin-lb")
    for node in NODES:
        assert "is idle" in run(cluster, DRAIN, node)
        with cluster.partition(node):
            cluster.kill(node)
            cluster.wait(15)
        cluster.start(node)
        assert "is up" in run(cluster, UNDRAIN, node)
    assert client.failures == []
    assert not cluster.status().overrides
    assert all(" /health " in head for head in cluster.servers["virginia-web-1"].requests)


@pytest.mark.long
def test_a_drained_node_is_idle_only_after_its_address_has_expired(new_cluster):
    cluster = started(new_cluster, ttl={"max": "30s"})
    began_s = clock.elapsed_s
    cluster.output("drain", "dublin/a")
    cluster.until(lambda: in_dns() == ["dublin-b"], within_s=3)
    assert ready(cluster) == [503, 200]
    assert "dublin/a: drained; dublin/b: serving" in cluster.output("status")
    assert "dublin/a is idle" in run(cluster, DRAIN)
    assert clock.elapsed_s - began_s > 33

    run(cluster, UNDRAIN)
    assert in_dns() == list(NODES)


@pytest.mark.long
def test_a_drained_node_serves_late_clients_itself_and_is_not_idle(new_cluster):
    cluster = started(new_cluster)
    client = SteadyClient(cluster, "dublin-a")
    output = cluster.output("drain", "dublin/a", "--wait", "30s", exit_code=1)
    assert re.search("it has (had|active) requests", output)
    assert (client.region, client.failures) == ("dublin", [])


def test_a_drained_node_closes_connections_and_does_not_wait_for_websockets(new_cluster):
    cluster = prepare(new_cluster, region_count=1)
    configure(cluster)
    for name in SERVERS:
        cluster.add(name, Shop)
    start(cluster)
    cluster.wait(6)
    websocket = WebSocket(cluster, "dublin-a")
    connection = Connection(cluster, "dublin-a")
    cluster.output("drain", "dublin/a")
    cluster.wait(2)
    for each in (connection, Connection(cluster, "dublin-a")):
        each.send_request("/health")
        assert b"Connection: close" in each.read_until(b"\r\n\r\n")
    run(cluster, DRAIN)
    assert websocket.exchange("hello")


@pytest.mark.long
def test_a_drain_fails_if_no_other_node_takes_the_address(new_cluster):
    cluster = started(new_cluster, has_balancers=True)
    cluster.output("drain", "dublin/a")
    cluster.wait(2)
    with cluster.partition("dublin-lb"):  # as if keepalived didn't run at the other node
        output = cluster.output("drain", "dublin/a", "--wait", "30s", exit_code=1)
    assert "no other node or address of its region is up" in output


def test_the_last_serving_node_keeps_its_clients(new_cluster):
    cluster = started(new_cluster)
    cluster.output("drain", "dublin/a")
    assert "no other node of dublin is serving" in cluster.output("drain", "dublin/b", exit_code=2)

    cluster.kill("dublin-b")
    cluster.until(lambda: cluster.get("dublin-a", READY_PATH.decode()).status == 200, within_s=4)
    keeps(cluster, lambda: cluster.resolve() == ["dublin"], 6)
    assert in_dns() == ["dublin-a"]
    output = cluster.output("drain", "dublin/a", "--wait", "5s", exit_code=1)
    assert "no other node of its region is serving" in output


@pytest.mark.long
def test_a_node_stays_drained_until_it_runs_and_reaches_the_servers(new_cluster):
    cluster = started(new_cluster)
    cluster.output("drain", "dublin/a")
    with cluster.partition("dublin-a", *SERVERS):
        cluster.wait(4)
        output = cluster.output("undrain", "dublin/a", "--wait", "5s", exit_code=1)
        assert "can't reach any server of web" in output
    cluster.stop("dublin-a")
    cluster.output("undrain", "dublin/a", "--wait", "15s", exit_code=1)
    assert [one.target for one in cluster.status().overrides] == ["dublin/a"]


def test_only_its_exact_name_drains_a_node(new_cluster):
    cluster = prepare(new_cluster, region_count=1)
    configure(cluster)
    file = cluster.file("dublin.yaml")
    file.add("balancer/pools/b", file.get("balancer/pools/web"))
    start(cluster)
    cluster.wait(6)
    assert "known: dublin/a, dublin/b" in cluster.output("drain", "dublin/c", exit_code=1)
    assert "both a node and a pool" in cluster.output("drain", "dublin/b", exit_code=2)
    assert "is a node" in cluster.output("override", "weight", "dublin/a", "50%", exit_code=2)
    cluster.output("drain", "dublin/a*", exit_code=1)
    cluster.output("drain", "dublin/*")
    keeps(cluster, lambda: ready(cluster) == [200, 200], 3)


# The status


def test_a_stopped_node_of_a_region_with_two_is_a_ticket(new_cluster):
    cluster = started(new_cluster, has_balancers=True, region_count=1)
    cluster.wait(6)
    assert not cluster.problems()
    cluster.stop("dublin-b")
    [problem] = cluster.until(lambda: cluster.status().problems, within_s=5)
    assert (problem.rule, problem.level) == ("node_missing", "ticket")
    assert problem.text == "dublin has only 1 of its 2 nodes: running: dublin/a; stopped: dublin/b"
    assert "dublin/b: stopped" in cluster.output("status")
    cluster.start("dublin-b")
    cluster.until(lambda: not cluster.problems(), within_s=5)


def test_a_node_that_was_removed_on_purpose_is_no_ticket(new_cluster):
    cluster = prepare(new_cluster, has_balancers=True, region_count=1)
    configure(cluster)
    cluster.file("dublin.yaml").update("balancer", nodes=1)
    start(cluster)
    cluster.wait(12)
    cluster.stop("dublin-b")
    cluster.wait(5)
    assert not cluster.problems()


def test_a_second_node_that_never_started_is_a_ticket(new_cluster):
    cluster = new_cluster(region_count=1)
    configure(cluster)
    cluster.file("dublin.yaml").update("balancer", nodes=2)
    start(cluster)
    cluster.until(lambda: cluster.problems() == {("node_missing", "dublin nodes")}, within_s=15)
