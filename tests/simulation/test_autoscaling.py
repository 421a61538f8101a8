"""Autoscaling with a webhook as the driver. The pool has three servers, and needs a fourth."""

import asyncio
import itertools

import pytest
from aiohttp import web

from tests.simulation.applications import Application
from tests.simulation.cluster import address
from tests.simulation.config_edits import remove_redis
from tests.simulation.helpers import alert_at_once, configure, start_without_edge
from tests.simulation.http_clients import responding_servers
from tests.simulation.programs import HTTP_PORT, Server

pytestmark = pytest.mark.slow

WINDOW_S = 2  # a server is replaced after it has been down for this time


class Cloud(Application):
    """A driver that starts and terminates servers.

    Attributes:
        servers: Its running servers by name, as it lists them.
        calls: The action and the request ID of each call.
        may_start: A call to start a server waits for this event.
    """

    def __init__(self, host, cluster):
        super().__init__(host)
        self._cluster = cluster
        self._numbers = itertools.count(1)
        self.servers = {}
        self.calls = []
        self.may_start = asyncio.Event()
        self.may_start.set()

    def request_ids(self, action):
        return {request_id for called, request_id in self.calls if called == action}

    async def respond(self, request):
        call = await request.json()
        self.calls.append((call["action"], call["id"]))
        if call["action"] == "up":
            await self.may_start.wait()
            if not self._servers_of(call["id"]):
                self._start_server(call["id"])
        elif call["action"] == "terminate":
            name = call["server"]["server_id"]
            if self.servers.pop(name, None):
                self._cluster.kill(name)
        is_list = call["action"] == "list"
        servers = list(self.servers.values()) if is_list else self._servers_of(call["id"])
        return web.json_response({"servers": servers})

    def _servers_of(self, request_id):
        return [server for server in self.servers.values() if server["id"] == request_id]

    def _start_server(self, request_id):
        name = f"extra-{next(self._numbers)}"
        self._cluster.add(name, Server)
        self._cluster.start(name)
        location = {"host": address(name), "port": HTTP_PORT}
        self.servers[name] = {"server_id": name, "id": request_id, **location}


def prepare(new_cluster, nodes_per_region=1, **driver):
    cluster = new_cluster(region_count=1, nodes_per_region=nodes_per_region, servers_per_region=3)
    configure(cluster)
    if nodes_per_region == 1:
        remove_redis(cluster)
    cloud = cluster.add("cloud", lambda host: Cloud(host, cluster))
    scaling = {
        "min": 4,
        "max": 4,
        "window": f"{WINDOW_S}s",
        "up": {"requests": 20},
        "down": {"requests": 5},
        "cooldown": {"up": "2s", "down": "2s"},
        "drain": "1s",
        "driver": {"webhook": f"http://{address('cloud')}/", "list": True, **driver},
    }
    cluster.file("dublin.yaml").add("balancer/pools/web/scaling", scaling)
    return cluster, cloud


def pool_state(cluster, on="dublin"):
    return cluster.api("/scaling", on=on)["pools"]["web"]


def events(cluster, action):
    history = cluster.api("/scaling", on="dublin")["events"]
    return [event for event in history if event["action"] == action]


def wait_until_used(cluster, server, within_s, node="dublin"):
    cluster.until(lambda: server in responding_servers(cluster, node, count=4), within_s, poll_s=2)


def test_a_server_that_starts_after_the_timeout_of_the_driver_is_found(new_cluster):
    cluster, cloud = prepare(new_cluster, timeout="2s")
    cloud.servers["theirs"] = {"server_id": "theirs", "host": "192.0.2.1", "port": 1, "id": ""}
    cloud.may_start.clear()
    start_without_edge(cluster)
    cluster.until(lambda: "failed" in [event["result"] for event in events(cluster, "up")], 15, 1)
    cloud.may_start.set()
    wait_until_used(cluster, "extra-1", within_s=30)
    [machine] = pool_state(cluster)["machines"]
    assert cloud.request_ids("up") == {machine["request_id"]}
    # A server that gslb hasn't asked for is reported, but never terminated.
    cluster.until(lambda: "unknown_servers" in cluster.firing("dublin"), within_s=30, poll_s=2)
    assert "theirs at 192.0.2.1" in cluster.output("alerts", on="dublin", exit_code=1)
    assert not cloud.request_ids("terminate")


def test_a_dead_server_is_replaced_even_at_max_unless_half_of_the_pool_is_down(new_cluster):
    cluster, cloud = prepare(new_cluster)
    alert_at_once(cluster, "scaling_suspended")
    start_without_edge(cluster)
    wait_until_used(cluster, "extra-1", within_s=15)
    cluster.kill("extra-1")
    wait_until_used(cluster, "extra-2", within_s=30)
    cluster.until(lambda: len(events(cluster, "terminate")) == 1, within_s=10, poll_s=1)
    assert f"down for more than {WINDOW_S} s" in events(cluster, "up")[0]["reason"]
    assert list(cloud.servers) == ["extra-2"]

    cluster.kill(*cluster.servers)
    cluster.until(lambda: "3 of 4 servers are down" in str(pool_state(cluster)["problems"]), 15, 1)
    cluster.wait(3 * WINDOW_S)
    assert "scaling_suspended" in cluster.firing("dublin")
    assert len(events(cluster, "up")) == 2
    assert list(cloud.servers) == ["extra-2"]


def test_a_server_that_an_operator_removes_is_terminated(new_cluster):
    cluster, cloud = prepare(new_cluster)
    start_without_edge(cluster)
    wait_until_used(cluster, "extra-1", within_s=15)
    cloud.may_start.clear()  # so that no other server takes its place
    cluster.output("servers", "remove", "web/extra-1", on="dublin")
    cluster.until(lambda: not cloud.servers, within_s=20)


def test_two_nodes_share_one_new_server_and_the_second_takes_over_from_the_first(new_cluster):
    cluster, cloud = prepare(new_cluster, nodes_per_region=2)
    start_without_edge(cluster)
    for node in ("dublin-a", "dublin-b"):
        wait_until_used(cluster, "extra-1", within_s=30, node=node)
    assert list(cloud.servers) == ["extra-1"]
    assert pool_state(cluster, "dublin-b")["leader"] == "dublin/a"
    cluster.kill("dublin-a", "extra-1")
    cluster.until(lambda: list(cloud.servers) == ["extra-2"], within_s=60)
