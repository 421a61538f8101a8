"""`single_active`: all nodes of a region keep their TCP connections at one server."""

import asyncio
import contextlib

import pytest

from tests.simulation.cluster import RECEIVER, address
from tests.simulation.helpers import configure, start_without_edge
from tests.simulation.programs import HTTP_PORT

NODES = "dublin-a", "dublin-b"
FIRST, SECOND, THIRD = (f"dublin-web-{number}" for number in (1, 2, 3))
SETTLED_S = 8


class Clients:
    """Each keeps one connection to a node, asks for its server's name, and reconnects if it must."""

    def __init__(self, cluster):
        self._cluster = cluster
        self._servers = set()
        self.connections = 0
        for node in NODES * 2:
            cluster.programs[RECEIVER].process.start(self._run(node))

    async def _run(self, node):
        while True:
            with contextlib.suppress(OSError, asyncio.IncompleteReadError):
                reader, writer = await asyncio.open_connection(address(node), 3306)
                self.connections += 1
                with contextlib.closing(writer):
                    while True:
                        writer.write(b"GET / HTTP/1.1\r\n\r\n")
                        await reader.readuntil(b"\r\n\r\n")
                        self._servers.add((await reader.readexactly(len(FIRST))).decode())
                        await asyncio.sleep(0.2)
            await asyncio.sleep(0.2)

    def servers_after(self, duration_s):
        """Wait, and return the servers that answer in the second after that."""
        self._cluster.wait(duration_s)
        self._servers.clear()
        self._cluster.wait(1)
        return set(self._servers)


@pytest.fixture
def cluster(new_cluster):
    cluster = new_cluster(servers_per_region=3, nodes_per_region=2, region_count=1)
    configure(cluster)
    servers = [
        {"id": name, "host": address(name), "port": HTTP_PORT} for name in (THIRD, FIRST, SECOND)
    ]
    health = {"type": "http", "path": "/synced"}
    file = cluster.file("dublin.yaml")
    file.add("balancer/pools/db", {"servers": servers, "health": health, "single_active": True})
    listen = [*file.get("balancer/listen"), {"address": "0.0.0.0:3306", "tcp": "db"}]
    file.update("balancer", listen=listen)
    start_without_edge(cluster)
    cluster.wait(2)
    return cluster


def test_all_connections_move_when_a_server_fails_and_when_it_returns(cluster):
    clients = Clients(cluster)
    assert clients.servers_after(0) == {FIRST}
    cluster.servers[FIRST].statuses["/synced"] = 503
    assert clients.servers_after(SETTLED_S) == {SECOND}
    cluster.servers[FIRST].statuses["/synced"] = 200
    assert clients.servers_after(SETTLED_S) == {FIRST}
    assert clients.connections == 3 * 4
    closing = f"db/{SECOND}: closing its connections (single_active: {FIRST} is the active server)"
    assert any(closing in line for line in cluster.trace.log)


def test_a_drain_moves_connections_but_not_away_from_the_last_server(cluster):
    clients = Clients(cluster)
    for drained, active in ((FIRST, SECOND), (SECOND, THIRD), (THIRD, THIRD)):
        cluster.output("drain", f"dublin/db/{drained}", on="dublin-a")
        assert clients.servers_after(2) == {active}


def test_connections_leave_an_active_server_that_is_removed(cluster):
    clients = Clients(cluster)
    assert clients.servers_after(0) == {FIRST}
    file = cluster.file("dublin.yaml")
    others = [one for one in file.get("balancer/pools/db/servers") if one["id"] != FIRST]
    file.update("balancer/pools/db", servers=others)
    cluster.deploy(*NODES)
    for node in NODES:
        cluster.output("reload", on=node)
    assert clients.servers_after(2) == {SECOND}


def test_the_failures_of_other_servers_close_no_connection(cluster):
    clients = Clients(cluster)
    cluster.kill(SECOND)
    assert clients.servers_after(SETTLED_S) == {FIRST}
    cluster.start(SECOND)
    cluster.output("drain", f"dublin/db/{THIRD}", on="dublin-a")
    assert clients.servers_after(SETTLED_S) == {FIRST}
    assert clients.connections == 4
