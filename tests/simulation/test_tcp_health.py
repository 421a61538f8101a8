"""Regions and services fail over by the state of TCP pools. An HTTP server plays the mail server."""

import pytest

from gslb.tools.demo.clients import get
from tests.simulation.cluster import address
from tests.simulation.helpers import (
    FAILOVER_S,
    SERVERS_LOST_S,
    configure,
    dns_region,
    region_status,
    start,
)
from tests.simulation.programs import HTTP_PORT

LOST_S = SERVERS_LOST_S + FAILOVER_S
NOT_FOUND = [{"match": {}, "respond": {"status": 404}}]


def tcp_only(new_cluster, pool_count, routes=(), **settings):
    """In dublin, each server is a TCP pool, whose listener has the port 5000 plus its number."""
    cluster = new_cluster(servers_per_region=pool_count)
    configure(cluster)
    servers = dict(enumerate(cluster.topology.servers_of("dublin"), 1))
    pools = {
        f"pool-{number}": {"servers": [{"host": address(name), "port": HTTP_PORT}], **settings}
        for number, name in servers.items()
    }
    listeners = [{"address": f"0.0.0.0:{5000 + one}", "tcp": f"pool-{one}"} for one in servers]
    listen = [f"0.0.0.0:{HTTP_PORT}", *listeners]
    cluster.file("dublin.yaml").update("balancer", listen=listen, pools=pools, routes=routes)
    start(cluster)
    return cluster


@pytest.mark.parametrize("routes", [[], NOT_FOUND], ids=["no routes", "a route that responds"])
@pytest.mark.parametrize("pool_count", [1, 2])
def test_a_region_with_only_tcp_pools_is_up_while_one_has_a_server(new_cluster, pool_count, routes):
    cluster = tcp_only(new_cluster, pool_count, routes)
    assert get(f"http://{address('dublin-a')}:5001/").body == b"dublin-web-1"
    assert cluster.get("dublin", "/secret").status == 404

    for name in cluster.topology.servers_of("dublin"):
        assert not any("/secret" in head for head in cluster.servers[name].requests)
        assert region_status(cluster, "dublin")["state"] == "up"
        cluster.kill(name)
        cluster.wait(LOST_S)
    assert region_status(cluster, "dublin")["state"] == "down"
    assert dns_region(cluster) == "virginia"


def test_a_region_whose_tcp_pools_all_have_a_role_stays_up(new_cluster):
    cluster = tcp_only(new_cluster, 2, role="primary", health={"type": "http"})
    cluster.kill(*cluster.topology.servers_of("dublin"))
    cluster.wait(LOST_S)
    assert dns_region(cluster) == "dublin"
