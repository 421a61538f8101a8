"""A restart or a short stall of a pool's last servers moves nobody, and their loss still does."""

import asyncio

import pytest
from aiohttp import web

from gslb.balancer.primary_wait import RESTART_TIMEOUT_S
from gslb.health.server_verdict import LONG_CHECK_S, SLOW_GRACE_S, UNPASSED_MAX_S
from tests.simulation.applications import Application
from tests.simulation.config_edits import remove_redis
from tests.simulation.crowds import Crowd, locate_crowds, start_crowds
from tests.simulation.helpers import (
    SERVER_DOWN_S,
    SERVERS_LOST_S,
    configure,
    dns_region,
    share_cookie_key,
    start,
    start_without_edge,
)
from tests.simulation.http_clients import Connection, SteadyClient, request, serving_region
from tests.simulation.processes import clock
from tests.simulation.programs import HTTP_PORT, Server

APP = "dublin-web-1"
OTHER_APP = "dublin-web-2"
CHECKED_NOW = "those that are down are checked now"
RESTART_S = RESTART_TIMEOUT_S - 0.5


class StuckServer(Server):
    """It never answers requests for `stuck_paths`."""

    stuck_paths = ()

    def receive(self, head, transport):
        if head.split()[1] not in self.stuck_paths:
            super().receive(head, transport)


class RelayedServer(Application):
    """While it restarts, a relay closes each connection, or a local proxy responds with 502."""

    shows_as = ""

    async def main(self):
        self._server = web.Server(self.respond, access_log=None)
        await self._listen(
            lambda: _Closing() if self.shows_as == "close" else self._server(), HTTP_PORT
        )

    async def respond(self, request):
        return web.Response(status=502 if self.shows_as else 200, text=self.host.name)

    def stop(self, shows_as):
        self.shows_as = shows_as
        for connection in self._server.connections:
            connection.force_close()


class _Closing(asyncio.Protocol):
    def connection_made(self, transport):
        transport.close()


def running(
    new_cluster, pool=None, servers=1, slots=0, program=StuckServer, has_edge=True, **service
):
    """Start a cluster. A test of what dublin does with its requests needs no edge, and no Redis."""
    cluster = new_cluster(servers_per_region=servers)
    cluster.servers[APP] = cluster.add(APP, program)
    configure(cluster, **service)
    share_cookie_key(cluster)
    locate_crowds(cluster)
    file = cluster.file("dublin.yaml")
    settings = file.get()
    settings["balancer"]["pools"]["web"] |= pool or {}
    if slots:
        settings["balancer"]["pools"]["web"]["servers"][0]["max_connections"] = slots
    file.write(settings)
    if has_edge:
        start(cluster)
    else:
        remove_redis(cluster)
        start_without_edge(cluster)
    cluster.wait(2.5)
    return cluster


def send(cluster, count):
    connections = [Connection(cluster, "dublin") for _ in range(count)]
    for connection in connections:
        connection.send_request("/page")
    return connections


def received(cluster, region):
    servers = (cluster.servers[name] for name in cluster.topology.servers_of(region))
    return sum(" /page " in head for server in servers for head in server.requests)


def has_failed_over(cluster):
    return cluster.logged("edge-1", "dublin is down")


def restart_with_waiting_requests(cluster, down_s):
    """Restart dublin's servers. They must answer the requests of that time as soon as they are back."""
    servers = cluster.topology.servers_of("dublin")
    cluster.kill(*servers)
    cluster.wait(0.1)
    connections = send(cluster, 5)
    cluster.wait(down_s)
    assert dns_region(cluster) == "dublin"
    cluster.start(*servers)
    started_s = clock.elapsed_s
    assert all(b"dublin-web" in each.read_until(b"-web") for each in connections)
    assert clock.elapsed_s - started_s < 1
    cluster.wait(6)


@pytest.mark.parametrize(
    ("settings", "down_s"),
    [
        pytest.param({"servers": 3, "spillover": "off"}, RESTART_S, id="several"),
        pytest.param({"pool": {"restart_timeout": "12s"}}, 11, id="longer"),
        pytest.param({"check": {"type": "http", "timeout": "8s"}}, RESTART_S, id="check"),
    ],
)
def test_requests_wait_for_restarting_servers_and_nobody_moves(new_cluster, settings, down_s):
    cluster = running(new_cluster, **settings)
    for _ in range(2):
        restart_with_waiting_requests(cluster, down_s)
    assert not has_failed_over(cluster)
    assert cluster.logged("dublin", "pool web: restarting")


@pytest.mark.parametrize(
    ("settings", "wait_s"),
    [
        ({}, RESTART_TIMEOUT_S),
        ({"pool": {"health": "none"}}, RESTART_TIMEOUT_S),
        ({"pool": {"restart_timeout": "0s"}}, 0),
        ({"pool": {"panic": "fail"}}, 0),
        ({"spillover": "always"}, 0),
    ],
)
def test_requests_for_a_dead_application_wait_only_once(new_cluster, settings, wait_s):
    cluster = running(new_cluster, has_edge=False, **settings)
    cluster.kill(APP)
    cluster.wait(0.1)
    for expected_s in (wait_s, 0):
        started_s = clock.elapsed_s
        assert request(cluster, "dublin", "POST").body.startswith(b"virginia")
        assert expected_s <= clock.elapsed_s - started_s < expected_s + 1


@pytest.mark.parametrize(("shows_as", "status"), [("close", b" 200 "), ("502", b" 502 ")])
def test_a_restart_behind_a_proxy_moves_nobody_but_a_loss_does(new_cluster, shows_as, status):
    cluster = running(new_cluster, program=RelayedServer)
    server = cluster.servers[APP]
    server.stop(shows_as)
    cluster.wait(0.1)
    assert request(cluster, "dublin", "POST").status == 502  # the server may have read this one
    connections = []
    for method in ("POST", "GET", "POST"):
        connections.append(Connection(cluster, "dublin"))
        connections[-1].send_request("/page", method)
        cluster.wait(RESTART_S / 3)
    server.shows_as = ""
    assert all(status in each.read_until(b"dublin-web") for each in connections)
    cluster.wait(6)
    assert not cluster.logged("dublin", "is down")

    server.stop(shows_as)
    cluster.until(lambda: has_failed_over(cluster), SERVERS_LOST_S)


def test_the_backlog_respects_max_connections_and_the_size_of_the_queue(new_cluster):
    cluster = running(new_cluster, {"queue": {"size": 6}}, slots=2, has_edge=False)
    cluster.servers[APP].delay_s = 0.8
    cluster.kill(APP)
    connections = []
    for _ in range(8):
        cluster.wait(0.3)
        connections += send(cluster, 1)
    cluster.wait(1)
    assert received(cluster, "virginia") == 2
    cluster.start(APP)
    cluster.wait(0.75)
    assert received(cluster, "dublin") == 2
    assert all(b" 200 " in each.read_until(b"\r\n") for each in connections)
    assert received(cluster, "dublin") == 6


@pytest.mark.parametrize(("method", "expected"), [("GET", b"dublin-web"), ("POST", b" 502 ")])
def test_a_request_that_the_restart_interrupts_does_not_move(new_cluster, method, expected):
    cluster = running(new_cluster, servers=4, has_edge=False)
    servers = cluster.topology.servers_of("dublin")
    for name in servers:
        cluster.servers[name].delay_s = 0.5
    connection = Connection(cluster, "dublin")
    connection.send_request("/page", method)
    cluster.wait(0.2)
    cluster.kill(*servers)
    cluster.wait(RESTART_S)
    cluster.start(*servers)
    assert expected in connection.read_until(expected)
    assert received(cluster, "virginia") == 0


def test_one_of_two_servers_goes_down_without_delay(new_cluster):
    cluster = running(new_cluster, {"restart_timeout": "1m"}, servers=2, has_edge=False)
    cluster.kill(APP)
    cluster.until(lambda: cluster.logged("dublin", f"{APP} is down"), SERVER_DOWN_S)
    assert not cluster.logged("dublin", "restarting")


def with_a_server_down(new_cluster, **service):
    """Starts two servers, and stops APP until a regular check has just marked it down."""
    health = {"type": "http", "path": "/health", "interval": "10s", "rise": 1}
    cluster = running(new_cluster, {"health": health}, servers=2, has_edge=False, **service)
    cluster.kill(APP)
    cluster.until(lambda: cluster.logged("dublin", f"{APP} is down"), 20)
    return cluster


def checks_of(cluster, name):
    return sum(" /health " in head for head in cluster.servers[name].requests)


@pytest.mark.parametrize("service", [{}, {"regions": ["dublin"]}], ids=["two regions", "one"])
def test_servers_that_are_down_are_checked_at_once_only_when_no_other_is_reachable(
    new_cluster, service
):
    cluster = with_a_server_down(new_cluster, **service)
    cluster.servers[OTHER_APP].statuses["/page"] = 500
    send(cluster, 5)
    cluster.wait(3)
    assert not cluster.logged("dublin", CHECKED_NOW)

    cluster.start(APP)  # a rolling restart
    cluster.kill(OTHER_APP)
    cluster.wait(0.1)
    started_s = clock.elapsed_s
    assert request(cluster, "dublin", "POST").body == APP.encode()
    assert clock.elapsed_s - started_s < 1
    assert len(cluster.logged("dublin", CHECKED_NOW)) == 1


@pytest.mark.rule(7)
def test_a_failure_causes_one_more_check_and_no_request_to_a_server_that_fails_it(new_cluster):
    cluster = with_a_server_down(new_cluster)
    cluster.start(APP)
    cluster.servers[APP].statuses["/health"] = 503
    before = checks_of(cluster, APP)

    # The worker loses the other server twice, and no check of that server passes in between.
    for _ in range(2):
        cluster.kill(OTHER_APP)
        cluster.wait(0.1)
        connections = send(cluster, 5)
        cluster.wait(1)
        cluster.start(OTHER_APP)
        cluster.servers[OTHER_APP].statuses["/health"] = 503
        assert all(each.read_until(OTHER_APP.encode()) for each in connections)
    assert checks_of(cluster, APP) == before + 1


def test_an_application_in_a_crash_loop_fails_over(new_cluster):
    cluster = running(new_cluster)
    for _ in range(3):
        cluster.kill(APP)
        cluster.wait(3)
        cluster.start(APP)
        cluster.wait(1)
    assert has_failed_over(cluster)


def test_repeated_restarts_move_nobody_but_are_reported_as_flapping(new_cluster):
    cluster = running(new_cluster)
    for restarts in range(1, 4):
        restart_with_waiting_requests(cluster, RESTART_S)
        cluster.wait(1)
        assert any(rule == "flapping" for rule, _ in cluster.problems()) == (restarts == 3)
    assert not has_failed_over(cluster)


@pytest.mark.parametrize(("begin", "end"), [("kill", "start"), ("freeze", "thaw"), ("freeze", "")])
def test_a_death_during_or_after_a_short_fault_fails_over(new_cluster, begin, end):
    cluster = running(new_cluster)
    getattr(cluster, begin)(APP)
    cluster.wait(RESTART_S)
    if end:
        getattr(cluster, end)(APP)
    cluster.wait(1)
    cluster.kill(APP)
    cluster.until(lambda: dns_region(cluster) == "virginia", SERVERS_LOST_S)
    assert serving_region(cluster, "dublin") == "virginia"


@pytest.mark.parametrize(("spillover", "count"), [("outage", 1), ("off", 2)])
def test_a_short_stall_moves_nobody_but_a_hang_does(new_cluster, spillover, count):
    cluster = running(new_cluster, servers=count, spillover=spillover)
    servers = cluster.topology.servers_of("dublin")
    client = SteadyClient(cluster, "dublin")
    cluster.wait(1)
    cluster.freeze(*servers)
    cluster.wait(SLOW_GRACE_S - 1)
    cluster.thaw(*servers)
    cluster.wait(2)
    assert not client.failures
    assert not cluster.logged("dublin", "is down")

    cluster.freeze(*servers)
    cluster.until(lambda: has_failed_over(cluster), SLOW_GRACE_S + SERVER_DOWN_S)


@pytest.mark.long
@pytest.mark.parametrize("delay_s", [LONG_CHECK_S - 0.5, LONG_CHECK_S + 0.5])
def test_a_slow_application_without_clients_stays_up_within_a_limit(new_cluster, delay_s):
    cluster = running(new_cluster, servers=2, spillover="off")
    for name in cluster.topology.servers_of("dublin"):
        cluster.servers[name].delay_s = delay_s
    is_too_slow = delay_s > LONG_CHECK_S
    cluster.wait(SERVER_DOWN_S + (SLOW_GRACE_S if is_too_slow else UNPASSED_MAX_S))
    assert bool(cluster.logged("dublin", "is down")) == is_too_slow


@pytest.mark.long
@pytest.mark.parametrize("are_most_served", [True, False])
def test_without_spillover_one_served_client_keeps_no_pool_up(new_cluster, are_most_served):
    cluster = running(new_cluster, spillover="off")
    SteadyClient(cluster, "dublin")
    start_crowds(cluster, Crowd("dublin", 2, from_s=0, paths=("/page",)))
    cluster.servers[APP].delay_s = 0.8  # quick responses would count only for a minute
    cluster.servers[APP].stuck_paths = ["/health"] if are_most_served else ["/health", "/page"]
    cluster.wait(UNPASSED_MAX_S - SERVER_DOWN_S)
    assert not has_failed_over(cluster)
    cluster.wait(3 * SERVER_DOWN_S)
    assert bool(has_failed_over(cluster)) != are_most_served
