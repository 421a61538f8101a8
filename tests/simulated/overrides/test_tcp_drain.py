"""The TCP connections of a region that is drained."""

import pytest

from gslb.balancer.proxy.tcp.drain import LATE_CONNECTION_S
from gslb.config.schema.services import FAILOVER_DELAY_S
from tests.simulation.cluster import RECEIVER, address
from tests.simulation.helpers import configure, hold_connection, start
from tests.simulation.programs import HTTP_PORT

PORTS = {"queue": 5672, "database": 5432}


def run(new_cluster, region_failover="proxy", **region):
    cluster = new_cluster(servers_per_region=1)
    configure(cluster)
    pool = {"servers": [{"host": address("dublin-web-1"), "port": HTTP_PORT}]}
    file = cluster.file("dublin.yaml")
    file.write(file.get() | region)
    file.add("balancer/pools/queue", pool)
    file.add("balancer/pools/database", pool | {"role": "primary", "health": {"type": "http"}})
    listeners = [{"address": f"0.0.0.0:{port}", "tcp": name} for name, port in PORTS.items()]
    listen = [*file.get("balancer/listen"), *listeners]
    file.update("balancer", listen=listen, region_failover=region_failover)
    start(cluster)
    return cluster


def connect(cluster, pool="queue", source=RECEIVER):
    """By default, the connection comes from a host outside the region."""
    return hold_connection(cluster, source, "dublin-a", PORTS[pool])


@pytest.mark.long
@pytest.mark.parametrize("on", ["edge-1", "dublin-a"])
def test_a_drain_waits_for_clients_and_leaves_the_application_connected(new_cluster, on):
    cluster = run(new_cluster)
    client_closed = connect(cluster)
    internal = [connect(cluster, "database"), connect(cluster, source="dublin-web-1")]

    cluster.output("drain", "dublin", "--wait", "35s", on=on, exit_code=1)
    assert not client_closed.is_set()

    output = cluster.output("drain", "dublin", "--sessions-until", "5s", "--wait", "35s", on=on)
    assert client_closed.is_set()
    assert "which stay open: 2" in " ".join(output.split())
    assert not any(closed.is_set() for closed in internal)


@pytest.mark.parametrize("region_failover", ["proxy", "refuse"])
def test_force_down_closes_connections_and_serves_late_ones_briefly(new_cluster, region_failover):
    cluster = run(new_cluster, region_failover)
    closed = connect(cluster)
    cluster.output("override", "force", "down", "dublin")
    cluster.until(closed.is_set, within_s=2)

    closed = connect(cluster)
    cluster.wait(LATE_CONNECTION_S - 2)
    assert not closed.is_set()
    cluster.until(closed.is_set, within_s=2)

    closed = connect(cluster)
    cluster.output("undrain", "dublin")
    cluster.wait(LATE_CONNECTION_S)
    assert not closed.is_set()


def test_clients_stay_while_no_other_region_is_up(new_cluster):
    cluster = run(new_cluster)
    closed = connect(cluster)
    cluster.output("drain", "dublin", "--sessions-until", "10s")
    cluster.kill("virginia")
    cluster.wait(15)
    assert not closed.is_set()


@pytest.mark.long
def test_clients_leave_a_region_that_is_held_for_manual_failback(new_cluster):
    cluster = run(new_cluster, failback="manual")
    cluster.wait(15)
    closed = connect(cluster)
    cluster.servers["dublin-web-1"].statuses["/health"] = 500
    cluster.until(closed.is_set, within_s=FAILOVER_DELAY_S + 30, poll_s=1)
