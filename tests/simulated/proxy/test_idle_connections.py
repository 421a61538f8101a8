"""The connections that a peak leaves keep nobody from a server, and a steady load reuses its own."""

import asyncio

import pytest

from tests.simulation.helpers import start
from tests.simulation.http_clients import Connection
from tests.simulation.processes import clock
from tests.simulation.programs import Server

APP = "dublin-web-1"
CONNECTIONS_MAX = 10


class PreforkServer(Server):
    """It reads only its oldest connections. The others wait, as in the accept queue of Apache."""

    def __init__(self, host):
        super().__init__(host)
        self.accepted = []

    @property
    def connections(self):
        return [transport for transport in self.accepted if not transport.is_closing()]

    def accept(self, transport):
        self.accepted.append(transport)

    def receive(self, head, transport):
        if transport in self.connections[:CONNECTIONS_MAX]:
            super().receive(head, transport)
        elif not transport.is_closing():
            asyncio.get_running_loop().call_later(0.01, self.receive, head, transport)


def running(new_cluster, **pool):
    cluster = new_cluster(servers_per_region=1, nodes_per_region=2)
    server = cluster.servers[APP] = cluster.add(APP, PreforkServer)
    file = cluster.file("dublin.yaml")
    settings = file.get()
    settings["balancer"]["pools"]["web"] |= pool
    file.write(settings)
    start(cluster)
    cluster.wait(2.5)
    server.delay_s = 0.1
    return cluster, server


def request_at_once(cluster, count, node="dublin-a"):
    connections = [Connection(cluster, node) for _ in range(count)]
    for connection in connections:
        connection.send_request("/page")
    for connection in connections:
        connection.read_until(APP.encode())


@pytest.mark.parametrize("pool", [{}, {"health": {"type": "tcp"}}, {"health": "none"}], ids=str)
def test_a_peak_beyond_the_connections_of_a_server_is_served(new_cluster, pool):
    cluster, _ = running(new_cluster, **pool)
    started_s = clock.elapsed_s
    request_at_once(cluster, 3 * CONNECTIONS_MAX)
    assert clock.elapsed_s - started_s < 2
    assert not cluster.logged("dublin-a", f"{APP} is down")


def test_a_peak_at_one_node_does_not_lock_out_the_other(new_cluster):
    cluster, _ = running(new_cluster, health="none")
    request_at_once(cluster, CONNECTIONS_MAX)
    started_s = clock.elapsed_s
    request_at_once(cluster, 1, "dublin-b")
    assert clock.elapsed_s - started_s < 1


def test_a_steady_load_keeps_all_its_connections(new_cluster):
    cluster, server = running(new_cluster, health="none")
    for _ in range(30):
        request_at_once(cluster, CONNECTIONS_MAX)
        cluster.wait(0.2)
    assert len(server.accepted) == CONNECTIONS_MAX


@pytest.mark.long
@pytest.mark.parametrize(("connections", "kept"), [({}, 1), ({"idle": 8}, 8)], ids=str)
def test_after_a_peak_one_connection_stays_unless_idle_is_set(new_cluster, connections, kept):
    cluster, server = running(new_cluster, health="none", connections=connections)
    request_at_once(cluster, CONNECTIONS_MAX)
    for wait_s in (0.6, 50):
        cluster.wait(wait_s)
        assert len(server.connections) == kept
