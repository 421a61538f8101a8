"""Clients with open connections return to a region that gets its clients back."""

import pytest

from tests.simulation.active_passive import set_health
from tests.simulation.helpers import STARTUP_S, configure, share_cookie_key, start
from tests.simulation.http_clients import Connection

ENDING = "so that clients can return to"
TTL_S = 10


class Clients:
    """Each keeps its connection, and asks DNS again only if a response says `Connection: close`."""

    def __init__(self, cluster, count=10, city="berlin"):
        self._cluster = cluster
        self._city = city
        self._connections = [self._connect() for _ in range(count)]
        self.reconnects = 0
        self.reconnected = set()

    def _connect(self):
        [region] = self._cluster.resolve(city=self._city)
        return region, Connection(self._cluster, region)

    def reconnect(self, index):
        self._connections[index] = self._connect()

    def regions_after(self, duration_s):
        """Send a request on each connection every 2 s. All must succeed."""
        for _ in range(duration_s // 2):
            self._cluster.wait(2)
            for index, (_, connection) in enumerate(self._connections):
                connection.send_request("/")
                response = connection.read_until(b"-web-1")
                assert response.startswith(b"HTTP/1.1 200")
                if b"Connection: close" in response:
                    self.reconnect(index)
                    self.reconnects += 1
                    self.reconnected.add(index)
        return {region for region, _ in self._connections}


def started(new_cluster, **service):
    cluster = new_cluster(servers_per_region=1)
    configure(cluster, **{"steering": ["failover"]} | service)
    share_cookie_key(cluster)
    start(cluster)
    cluster.wait(STARTUP_S)  # a node keeps no connection open until it is ready
    return cluster


def drain(cluster, region="dublin"):
    cluster.output("drain", region)
    cluster.wait(2)


@pytest.mark.long
def test_clients_return_one_after_another_once_the_ttl_has_passed(new_cluster):
    cluster = started(new_cluster)
    drain(cluster)
    clients = Clients(cluster, count=20)
    cluster.output("undrain", "dublin")
    assert clients.regions_after(TTL_S) == {"virginia"}
    assert clients.regions_after(30) == {"dublin", "virginia"}
    assert clients.regions_after(36) == {"dublin"}
    assert clients.reconnects == 20
    assert len(cluster.logged("virginia", f"{ENDING} dublin")) == 1


@pytest.mark.long
def test_clients_return_after_the_slow_start_of_a_recovered_region(new_cluster):
    cluster = started(new_cluster)
    set_health(cluster, "dublin", 503)
    cluster.wait(30)
    clients = Clients(cluster)
    set_health(cluster, "dublin", 200)
    assert clients.regions_after(60) == {"virginia"}
    assert clients.regions_after(90) == {"dublin"}
    assert clients.reconnects == 10


@pytest.mark.long
def test_clients_return_when_the_drain_of_a_killed_drill_expires(new_cluster):
    cluster = started(new_cluster)
    step = {"target": "dublin", "action": "drain", "for": "6s", "lease": "1" * 16}
    cluster.api("/overrides", method="POST", body=step)
    cluster.wait(2)
    clients = Clients(cluster)
    assert clients.regions_after(TTL_S) == {"virginia"}
    assert clients.regions_after(72) == {"dublin"}


def test_clients_leave_a_standby_at_once_after_a_manual_failback(new_cluster):
    cluster = started(new_cluster, failback="manual")
    drain(cluster)
    clients = Clients(cluster)
    assert clients.regions_after(4) == {"virginia"}
    cluster.output("undrain", "dublin")
    assert clients.regions_after(6) == {"dublin"}


@pytest.mark.long
def test_a_regions_own_clients_reconnect_only_if_they_came_during_the_drain(new_cluster):
    cluster = started(new_cluster, steering=["nearest"])
    clients = Clients(cluster, count=10, city="new-york")
    clients.regions_after(4)
    drain(cluster)
    for index in range(5):
        clients.reconnect(index)
    cluster.output("undrain", "dublin")
    assert clients.regions_after(200) == {"virginia"}
    assert clients.reconnected == set(range(5))
    assert clients.reconnects <= 10


@pytest.mark.long
def test_the_primary_ends_nothing_when_nodes_start_or_its_standby_returns(new_cluster):
    cluster = started(new_cluster)
    clients = Clients(cluster)
    drain(cluster, "virginia")
    cluster.output("undrain", "virginia")
    cluster.kill("virginia")
    clients.regions_after(10)
    cluster.start("virginia")
    clients.regions_after(100)
    assert clients.reconnects == 0
    assert not cluster.logged("dublin", ENDING) + cluster.logged("virginia", ENDING)


@pytest.mark.long
def test_without_close_on_failback_connections_stay_at_the_standby(new_cluster):
    cluster = started(new_cluster, close_on_failback=False)
    drain(cluster)
    clients = Clients(cluster)
    cluster.output("undrain", "dublin")
    assert clients.regions_after(50) == {"virginia"}
