"""Runs the examples of docs/reference/features.md, and checks what clients and operators see.

Rows that need real processes have their tests elsewhere: see tests/support/repo/features.py.
"""

import asyncio
import contextlib
import http.client
import json
import re
import shutil
import socket
import sqlite3
from collections import Counter
from functools import partial

import pytest
from aiohttp import web

from gslb.balancer.primary_wait import RESTART_TIMEOUT_S
from tests.simulation.applications import Application, Cloud
from tests.simulation.cluster import RECEIVER, address
from tests.simulation.config_edits import remove_redis
from tests.simulation.helpers import (
    configure,
    query,
    redirect_region,
    share_cookie_key,
    skip_time,
    start,
    start_without_edge,
)
from tests.simulation.http_clients import (
    Browser,
    Connection,
    SteadyClient,
    client_at,
    request,
    responding_servers,
)
from tests.simulation.processes import clock
from tests.simulation.programs import Server
from tests.simulation.trace import NEAREST
from tests.support.config.config_file import parse
from tests.support.repo.features import example
from tests.support.tls.certificates import Authority

POOL = "balancer/pools/web"
ONE, TWO = "dublin-web-1", "dublin-web-2"


class ReportingServer(Application):
    """Reports its load, and remembers the connections of requests other than checks."""

    def __init__(self, host, cpu=0.1):
        super().__init__(host)
        self.cpu = cpu
        self.delay_s = 0.0
        self.connections = set()

    async def respond(self, request):
        if request.path != "/health":
            self.connections.add(request.transport)
            await asyncio.sleep(self.delay_s)
        load = f"TEXT cpu_utilization={self.cpu}, mem_utilization=0.2"
        return web.Response(text=self.host.name, headers={"endpoint-load-metrics": load})


@pytest.fixture
def cluster(new_cluster):
    """One region with two servers."""
    cluster = new_cluster(region_count=1)
    configure(cluster)
    remove_redis(cluster)
    return cluster


def serve(cluster, settings, at=POOL):
    cluster.file("dublin.yaml").update(at, **parse(settings))
    start_without_edge(cluster)


def run(cluster, command, on="dublin"):
    _, *words = command.replace("eu-west", "dublin").replace("web-1", ONE).split()
    output = cluster.output(*words, on=on)
    cluster.wait(1)
    return output


def in_use(cluster):
    return set(responding_servers(cluster))


def send_at_once(cluster, count):
    """Send requests that overlap, and count them by their server, or the status of an error."""
    for server in cluster.servers.values():
        server.delay_s = 0.9
    connections = [
        http.client.HTTPConnection(address("dublin-a"), timeout=10) for _ in range(count)
    ]
    for connection in connections:
        connection.request("GET", "/")
    responses = [connection.getresponse() for connection in connections]
    return Counter(one.read().decode() if one.status == 200 else one.status for one in responses)


# Between regions


def test_clients_get_the_nearest_healthy_region_whatever_fails(new_cluster):
    cluster = new_cluster(edge_count=2)
    configure(cluster, **parse(example("Nearest healthy region by DNS")))
    cluster.file("gslb.yaml").update("edge", **parse(example("HTTP front door with redirects")))
    start(cluster)
    assert (cluster.resolve(), cluster.resolve(city="new-york")) == (["dublin"], ["virginia"])
    for client, region in {"141.20.0.1": "dublin", "8.8.8.8": "virginia"}.items():
        with client_at(client):
            assert redirect_region(cluster) == region

    cluster.kill("edge-2", "dublin", "redis")
    cluster.until(lambda: cluster.resolve() == ["virginia"], within_s=10)
    assert redirect_region(cluster) == "virginia"
    assert cluster.get("virginia").status == 200


def test_regions_share_health_and_sessions(new_cluster):
    cluster = new_cluster()
    settings = example("Shared health and sessions").replace("192.0.2.5", address("redis"))
    cluster.file("gslb.yaml").update("", **parse(settings))
    share_cookie_key(cluster)
    cluster.set_links(round_trip_s=0.01)  # a request waits at most 20 ms for Redis
    for region in cluster.topology.regions:
        cluster.file(f"{region}.yaml").update(POOL, sticky={"by": "header:User"})
    cluster.start()
    cluster.wait_ready()
    server = request(cluster, "dublin", User="ada").body
    cluster.wait(2)
    assert request(cluster, "virginia", User="ada").body == server


def test_the_records_for_a_delegation_are_printed(cluster):
    cluster.deploy()
    output = run(cluster, example("Delegating a domain"), on="edge-1")
    assert re.search(r"NS\s+edge-1\.example\.com", output)
    assert address("edge-1") in output


def test_dns_names_the_working_nodes_of_a_region(new_cluster):
    cluster = new_cluster(region_count=1, nodes_per_region=2)
    configure(cluster)
    first, second = address("dublin-a"), address("dublin-b")
    settings = example("More balancer nodes").replace("192.0.2.80", first)
    cluster.file("dublin.yaml").update("", **parse(settings.replace("192.0.2.81", second)))
    start(cluster)
    assert set(query()[0]) == {first, second}
    cluster.kill("dublin-a")
    cluster.until(lambda: query()[0] == [second], within_s=15)
    assert cluster.get("dublin-b").status == 200


# Algorithms


def test_round_robin_follows_weights_up_to_the_capacity(cluster):
    first = parse(example("Weight and capacity"))
    cluster.file("dublin.yaml").update(f"{POOL}/servers/0", **first)
    serve(cluster, example("Round robin, also weighted"))
    assert responding_servers(cluster) == {ONE: 6, TWO: 2}
    assert send_at_once(cluster, 8) == {ONE: 2, TWO: 6}


def test_least_connections_follows_weights_and_avoids_a_busy_server(cluster):
    cluster.file("dublin.yaml").update(f"{POOL}/servers/0", weight=3)
    serve(cluster, example("Least connections, also weighted"))
    assert send_at_once(cluster, 8) == {ONE: 6, TWO: 2}
    cluster.servers[TWO].delay_s = 0
    slow = [Connection(cluster, "dublin") for _ in range(8)]
    for connection in slow:
        connection.send_request("/")
    cluster.wait(0.1)
    assert in_use(cluster) == {TWO}


@pytest.mark.parametrize(
    ("settings", "moved"),
    [(example("Consistent hash of the client's address"), 0.25), ("algorithm: ip_hash", 0.75)],
    ids=["consistent_hash", "ip_hash"],
)
def test_the_share_of_clients_that_a_fourth_server_moves(new_cluster, settings, moved):
    def server_of(number):
        with client_at(f"11.0.{number}.7"):
            return cluster.get("dublin").body

    cluster = new_cluster(region_count=1, servers_per_region=4)
    configure(cluster)
    remove_redis(cluster)
    fourth = cluster.file("dublin.yaml").remove(f"{POOL}/servers/3")
    serve(cluster, settings)
    before = [server_of(number) for number in range(100)]
    run(cluster, f"gslb servers add web --host {fourth['host']} --port 80")
    cluster.wait(2)
    changes = sum(server_of(number) != server for number, server in enumerate(before))
    assert changes / 100 == pytest.approx(moved, abs=0.12)


def test_random_takes_no_turns(cluster):
    serve(cluster, example("Random"))
    order = b"".join(cluster.get("dublin").body[-1:] for _ in range(40))
    assert b"11" in order
    assert b"22" in order


def test_a_server_with_a_busy_cpu_gets_fewer_requests(cluster):
    cluster.add(ONE, partial(ReportingServer, cpu=0.9))
    cluster.add(TWO, ReportingServer)
    serve(cluster, example("By CPU and memory"))
    cluster.until(lambda: responding_servers(cluster, count=12)[TWO] >= 9, within_s=40, poll_s=2)


# Servers


def test_a_server_is_added_stored_and_removed(cluster):
    add, remove = example("Adding and removing at run time").splitlines()
    cluster.add("web-9", Server, "192.0.2.9")
    start_without_edge(cluster)
    run(cluster, add)
    cluster.until(lambda: "web-9" in in_use(cluster), within_s=3)
    run(cluster, "gslb servers set web/web-9 --status INACTIVE")
    assert in_use(cluster) == {ONE, TWO}

    [file] = cluster.nodes["dublin-a"].config_directory.parent.rglob("registry.db")
    with contextlib.closing(sqlite3.connect(file)) as database:
        [(name, status, created_at, updated_at)] = database.execute(example("Stored settings"))
    assert (name, status) == ("web-9", "INACTIVE")
    assert created_at < updated_at
    run(cluster, remove)
    assert "web-9" not in run(cluster, "gslb servers")


def test_a_server_is_taken_out_and_returns(cluster):
    start_without_edge(cluster)
    maintain = example("Active, inactive or in maintenance")
    for take_out, bring_back in (
        (maintain, maintain.replace("MAINTENANCE", "ACTIVE")),
        example("Rolling deployments").splitlines(),
    ):
        run(cluster, take_out)
        assert in_use(cluster) == {TWO}
        run(cluster, bring_back)
        assert in_use(cluster) == {ONE, TWO}


# Failures


def test_a_dead_server_fails_no_request_and_returns(cluster):
    serve(cluster, example("Automatic failover and return"))
    cluster.kill(ONE)
    assert in_use(cluster) == {TWO}
    cluster.until(lambda: cluster.api(f"/servers/{ONE}", on="dublin")["state"] == "down", 5)
    cluster.start(ONE)
    cluster.until(lambda: ONE in in_use(cluster), within_s=10, poll_s=1)


def test_checks_take_out_one_server_but_not_all(cluster):
    cluster.file("dublin.yaml").update(POOL, **parse(example("Serving when all checks fail")))
    serve(cluster, example("HTTP checks of any endpoint"))
    cluster.wait(2)
    for failing, used in ((ONE, {TWO}), (TWO, {ONE, TWO})):
        cluster.servers[failing].statuses["/ready"] = 500
        cluster.wait(3 + RESTART_TIMEOUT_S)  # the last server may be restarting
        assert in_use(cluster) == used


def test_a_breaker_opens_after_five_failures_and_closes_after_a_minute(cluster):
    serve(cluster, example("Circuit breaker"))
    cluster.servers[ONE].status = 500
    client = SteadyClient(cluster, "dublin")
    cluster.wait(3)
    client.stop()
    assert len(client.failures) == 5
    cluster.servers[ONE].status = 200
    cluster.wait(55)
    assert in_use(cluster) == {TWO}
    cluster.until(lambda: responding_servers(cluster)[ONE] == 4, within_s=20, poll_s=3)


def test_a_failed_request_is_retried_on_another_server(new_cluster):
    cluster = new_cluster(region_count=1, servers_per_region=5)
    configure(cluster)
    remove_redis(cluster)
    serve(cluster, example("Retries on another server"))
    servers = cluster.servers.values()
    for server in servers:
        server.statuses["/busy"] = 503
    assert request(cluster, "dublin", path="/busy").status == 503
    assert sum("GET /busy" in "".join(server.requests) for server in servers) == 4

    cluster.servers[ONE].status = 503
    assert in_use(cluster) == cluster.servers.keys() - {ONE}


def test_a_retry_waits_up_to_the_backoff(cluster):
    serve(cluster, example("Backoff between retries"))
    cluster.servers[ONE].status = 503
    durations_s = []
    for _ in range(10):
        began_s = clock.elapsed_s
        assert cluster.get("dublin").status == 200
        durations_s.append(clock.elapsed_s - began_s)
    assert 0.5 < max(durations_s) < 1.1


def test_requests_beyond_the_capacity_wait_or_are_refused(cluster):
    for name in cluster.servers:
        cluster.file("dublin.yaml").update(f"{POOL}/servers/{name}", max_connections=1)
    serve(cluster, example("Overload protection"))
    assert send_at_once(cluster, 5) == {ONE: 2, TWO: 2, 503: 1}


# Traffic


def test_the_path_chooses_the_pool(cluster):
    file = cluster.file("dublin.yaml")
    file.update("balancer/pools", api={"servers": [file.remove(f"{POOL}/servers/1")]})
    service = {"regions": ["dublin"], **parse(example("Routes by URL pattern"))}
    cluster.file("gslb.yaml").set("services", {NEAREST: service})
    start_without_edge(cluster)
    assert cluster.get("dublin", "/api/users").body.decode() == TWO
    assert in_use(cluster) == {ONE}


def test_a_session_stays_on_its_server_until_it_expires(cluster):
    serve(cluster, example("Sticky sessions"))
    user = Browser(cluster)
    user.visit("dublin")
    for pause_s, servers in ((3500, {user.server}), (3600, {ONE, TWO})):
        skip_time(cluster, pause_s)
        cluster.wait(1)
        replies = [request(cluster, "dublin", Cookie=user.cookie_header) for _ in range(4)]
        assert {reply.body.decode() for reply in replies} == servers


def test_a_rate_limit_counts_each_client(cluster):
    serve(cluster, example("Rate limits"), at="balancer")
    for client in ("11.0.1.7", "11.0.2.7"):
        with client_at(client):
            assert [cluster.get("dublin").status for _ in range(6)] == [200] * 5 + [429]


def test_concurrent_requests_are_limited(cluster):
    serve(cluster, example("Throttling"), at="balancer")
    assert send_at_once(cluster, 3) == {ONE: 1, TWO: 1, 503: 1}


def test_a_connection_is_reused_until_it_has_been_idle(cluster):
    server = cluster.add(ONE, ReportingServer)
    serve(cluster, example("Connection pooling and keep-alive"))
    for pause_s, connections in ((0, 1), (3, 1), (7, 2)):
        cluster.wait(pause_s)
        responding_servers(cluster)
        assert len(server.connections) == connections


def test_tls_ends_at_the_balancer_and_https_servers_are_checked(new_cluster, tmp_path):
    """virginia terminates TLS, and is the HTTPS server of dublin."""
    cluster = new_cluster()
    remove_redis(cluster)
    authority = Authority(tmp_path / "ca")
    issued = authority.issue("app.example.com", NEAREST)
    files = {"ca.pem": authority.file, "site.pem": issued.certificate, "site.key": issued.key}
    for name, file in files.items():
        shutil.copy(file, cluster.file(name).path)
    listener = {"address": "0.0.0.0:443"} | parse(example("TLS termination and offloading"))
    cluster.file("virginia.yaml").append("balancer/listen", listener)
    servers = [{"host": address("virginia-a"), "port": port} for port in (443, 80)]
    cluster.file("dublin.yaml").update(POOL, servers=servers)
    serve(cluster, example("HTTPS checks and servers"))
    cluster.wait(8)
    states = {one["port"]: one["state"] for one in cluster.api("/servers", on="dublin")["servers"]}
    assert states == {443: "up", 80: "down"}
    assert in_use(cluster) == set(cluster.topology.servers_of("virginia"))


def test_tcp_is_forwarded_unchanged(cluster):
    listener = {"address": "0.0.0.0:5432"} | parse(example("TCP"))
    cluster.file("dublin.yaml").append("balancer/listen", listener)
    start_without_edge(cluster)
    with socket.create_connection((address("dublin-a"), 5432), 5) as connection:
        connection.sendall(b"not HTTP\r\n\r\n")
        assert b"dublin-web" in connection.recv(1000)


# Scaling and monitoring


@pytest.mark.parametrize("load", [{"cpu": 0.9}, {"delay_s": 3}], ids=["cpu", "connections"])
def test_servers_come_and_go_with_the_load(cluster, load):
    cloud = cluster.add("cloud", partial(Cloud, cluster=cluster), "192.0.2.7")
    servers = [cluster.add(name, ReportingServer) for name in cluster.servers]
    cluster.file("dublin.yaml").update(POOL, **parse(example("Autoscaling through hooks")))
    serve(cluster, "cooldown: {down: 5s}", at=f"{POOL}/scaling")
    for server in servers:
        vars(server).update(load)
    clients = [SteadyClient(cluster, "dublin") for _ in range(14 if "delay_s" in load else 1)]
    cluster.until(lambda: cloud.servers, within_s=30)
    for client in clients:
        client.stop()
    for server in servers:
        server.cpu, server.delay_s = 0.1, 0
    cluster.until(lambda: in_use(cluster) and not cloud.servers, within_s=90, poll_s=3)


def test_operators_see_the_figures_of_each_server(cluster):
    cluster.add(ONE, ReportingServer).delay_s = 0.2
    start_without_edge(cluster)
    cluster.servers[TWO].status = 500
    for _ in range(8):
        cluster.get("dublin")
    cluster.wait(3)
    one, two = json.loads(run(cluster, example("Each server's figures")))["dublin"]["servers"]
    assert (one["state"], one["cpu_usage"], one["memory_usage"]) == ("up", 0.1, 0.2)
    assert one["average_response_time"] == pytest.approx(0.2, abs=0.05)
    assert one["check_age_s"] < 3
    assert one["total_requests"] + two["total_requests"] == 9  # with that of the start
    assert (two["failed_requests"], two["active_connections"]) == (4, 0)

    cluster.wait(70)
    history = json.loads(run(cluster, example("Each server's history") + " --json"))
    requests = {series["server"]: series["total"]["requests"] for series in history["servers"]}
    assert requests == {ONE: one["total_requests"], TWO: two["total_requests"]}


def test_errors_are_shown_and_cause_an_alert(cluster):
    settings = example("Alerts").replace("192.0.2.8", address(RECEIVER))
    cluster.file("gslb.yaml").update("", **parse(settings))
    start(cluster)
    cluster.servers[ONE].status = 500
    SteadyClient(cluster, "dublin")
    cluster.until(lambda: cluster.trace.notifications, within_s=90)
    assert cluster.notified("error_rate") == [("firing", "dublin/web")]
    cluster.until(lambda: ONE in cluster.status("dublin").problems[0].text, within_s=20, poll_s=2)
    _, *words = example("Live traffic and error rates").split()
    assert re.search(r"(49|50)[.\d]* ?%", cluster.gslb(*words, on="dublin").output)
