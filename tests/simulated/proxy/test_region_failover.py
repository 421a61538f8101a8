"""Clients that still come to a region which is drained, or has lost its servers, are served."""

import pytest

from gslb.balancer.primary_wait import RESTART_TIMEOUT_S
from gslb.control.health.problems.regions import RETURN_MAX_S
from gslb.control.overrides.drain_progress import QUIET_S
from tests.simulation.applications import Shop
from tests.simulation.config_edits import remove_redis
from tests.simulation.helpers import (
    SPREAD_S,
    configure,
    dns_region,
    node_report,
    node_status,
    start,
)
from tests.simulation.http_clients import Browser, SteadyClient, WebSocket, serving_region
from tests.simulation.processes import clock

SERVICE_RESTART = 1012  # the status code of a WebSocket


@pytest.fixture
def cluster(new_cluster):
    cluster = new_cluster()
    configure(cluster, ttl={"min": "1s", "max": "1s"})
    remove_redis(cluster)
    start(cluster)
    return cluster


def test_a_drained_region_forwards_its_clients_until_they_have_left(cluster):
    client = SteadyClient(cluster, "dublin")
    cluster.until(lambda: client.region == "dublin", within_s=1)
    cluster.output("drain", "dublin", "--reason", "new disks", on="dublin")
    cluster.until(lambda: client.region == "virginia", within_s=1)
    assert node_status(cluster, "dublin")["drain"]["reason"].startswith('"new disks"')
    cluster.until(lambda: node_status(cluster, "dublin")["drain"]["region_failover"]["proxied"], 2)
    assert "proxied to other regions" in node_report(cluster, "dublin")
    client.stop()
    assert not client.failures

    assert "0 clients left" in cluster.output("drain", "dublin", "--wait", "30s", on="dublin")
    cluster.output("undrain", "dublin", on="dublin")
    assert serving_region(cluster, "dublin") == "dublin"
    cluster.until(lambda: dns_region(cluster) == "dublin", within_s=5)
    assert node_status(cluster, "dublin")["drain"] is None


def test_a_region_whose_servers_are_killed_fails_no_request(cluster):
    """It needs two servers: a request that the only server has died with isn't sent elsewhere."""
    servers = cluster.topology.servers_of("dublin")
    client = SteadyClient(cluster, "dublin")
    cluster.until(lambda: client.region == "dublin", within_s=1)
    cluster.kill(*servers)
    cluster.until(lambda: client.region == "virginia", within_s=RESTART_TIMEOUT_S + 1)
    cluster.until(lambda: dns_region(cluster) == "virginia", within_s=8)
    cluster.start(*servers)
    cluster.until(lambda: client.region == "dublin", within_s=10)
    client.stop()
    assert not client.failures


def test_the_drain_of_a_service_cannot_be_waited_for(cluster):
    arguments = "drain", "www.example.com@dublin", "--wait", "5s"
    assert "--wait is for" in cluster.output(*arguments, on="dublin", exit_code=2)
    assert node_status(cluster, "dublin")["overrides"] == []


def test_a_drained_region_keeps_sessions_and_websockets_until_their_deadline(new_cluster):
    cluster = new_cluster()
    configure(cluster)
    remove_redis(cluster)
    for region in cluster.topology.regions:
        pool = {"algorithm": "round_robin", "sticky": {"by": "cookie"}}
        cluster.file(f"{region}.yaml").update("balancer/pools/web", **pool)
    for server in cluster.topology.servers:
        cluster.add(server, Shop)
    start(cluster)
    user = Browser(cluster)
    user.visit("dublin")
    home = user.server
    assert home.startswith("dublin-")
    websocket = WebSocket(cluster, "dublin", user.cookie_header)

    cluster.output("drain", "dublin", "--sessions-until", "10m", "--reason", "disks", on="dublin")
    for _ in range(3):
        assert serving_region(cluster, "dublin") == "virginia"  # for a client without a session
        assert (user.visit("dublin"), user.server) == (1, home)
        assert websocket.exchange("hello") == f"{home}: hello"
        cluster.wait(1)
    status = node_report(cluster, "dublin")
    assert "sessions in use in the last 2 minutes: 1; they leave within" in status
    # Waiting for the drain doesn't change its deadline.
    waiting = cluster.output("drain", "dublin", "--wait", "100ms", on="dublin", exit_code=1)
    assert "they leave within" in waiting

    cluster.output("drain", "dublin", "--sessions-until", "3s", on="dublin")
    started_s = clock.elapsed_s
    assert websocket.wait_for_close() == SERVICE_RESTART
    assert 2 < clock.elapsed_s - started_s < 3 + SPREAD_S
    assert user.send("dublin").body.startswith(b"virginia-")
    websocket = WebSocket(cluster, "dublin", user.cookie_header)
    assert websocket.exchange("hello").startswith("virginia-")

    cluster.output("undrain", "dublin", on="dublin")
    assert serving_region(cluster, "dublin") == "dublin"


def test_a_drain_at_an_edge_waits_for_the_websockets_of_the_region(new_cluster):
    cluster = new_cluster()
    configure(cluster, ttl={"min": "1s", "max": "1s"})
    for server in cluster.topology.servers:
        cluster.add(server, Shop)
    start(cluster)
    websocket = WebSocket(cluster, "dublin", Browser(cluster).cookie_header)

    waiting = cluster.output("drain", "dublin", "--wait", "10s", exit_code=1)
    assert "clients or sessions remain at dublin/" in waiting
    cluster.output("drain", "dublin", "--sessions-until", "1s")
    assert websocket.wait_for_close() == SERVICE_RESTART
    assert "its nodes have no clients left" in cluster.output("drain", "dublin", "--wait", "30s")


def test_the_status_counts_the_websockets_of_a_region_that_is_down(new_cluster):
    cluster = new_cluster(servers_per_region=1)
    configure(cluster)
    cluster.add("dublin-web-1", Shop)
    start(cluster)
    websockets = [WebSocket(cluster, "dublin") for _ in range(2)]
    cluster.output("override", "force", "down", "dublin/web", "--break-glass")
    cluster.wait(15)

    status = " ".join(cluster.output("status", exit_code=1).split())
    assert "2 WebSockets still open there: `gslb override force down`" in status
    assert "`close_on_down`" in status
    assert websockets[0].exchange("hello") == "dublin-web-1: hello"


@pytest.mark.long
@pytest.mark.parametrize("returns", [True, False])
def test_an_undrained_region_pages_only_if_it_does_not_return(new_cluster, returns):
    cluster = new_cluster(servers_per_region=1)
    cluster.start()
    cluster.wait_ready()
    cluster.output("drain", "dublin")
    cluster.kill("dublin")
    cluster.wait(15)
    if returns:
        cluster.start("dublin")
    cluster.output("undrain", "dublin")
    cluster.wait(RETURN_MAX_S + 15)
    pages = {each.rule for each in cluster.trace.notifications if each.level == "page"}
    assert pages == (set() if returns else {"region_down"})


@pytest.mark.parametrize("on", ["dublin", "edge-1"])
def test_a_drain_waits_for_clients_that_ignore_the_ttl_but_not_for_health_checks(new_cluster, on):
    cluster = new_cluster(servers_per_region=1)
    configure(cluster, ttl={"min": "1s", "max": "1s"}, check={"type": "http", "path": "/health"})
    start(cluster)
    client = SteadyClient(cluster, "dublin")  # it keeps no connection open
    waiting = cluster.output("drain", "dublin", "--wait", "5s", on=on, exit_code=1)
    assert {"dublin": "clients still arrive", "edge-1": "remain at dublin/"}[on] in waiting
    assert "0 clients left" not in waiting
    client.stop()
    cluster.output("drain", "dublin", "--wait", f"{QUIET_S + 5:.0f}s", on=on)
