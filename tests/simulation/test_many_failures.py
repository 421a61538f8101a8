"""The limits of reports and alerts lose nothing when many things fail at once."""

import pytest

from gslb.control.alerts.models import NOTIFICATIONS_MAX
from tests.simulation.cluster import address

POOLS = NOTIFICATIONS_MAX + 50


@pytest.mark.slow
def test_each_of_many_failed_pools_is_notified_once(new_cluster):
    from tests.simulation.compromised_host import use_node_keys

    cluster = new_cluster(nodes_per_region=2)
    use_node_keys(cluster)
    rules = {"servers_down": {"for": "1s"}, "capacity_short": {"enabled": False}}
    cluster.file("gslb.yaml").update("alerts", rules=rules)
    cluster.file("gslb.yaml").update("probe", spill="0%")
    # No program listens on this port. The pools share one health check, which saves CPU time.
    pool = {
        "servers": [{"id": "a", "host": address("dublin-web-1"), "port": 81}],
        "health": {"type": "tcp"},
    }
    pools = {f"pool-{number}": pool for number in range(POOLS)}
    cluster.file("dublin.yaml").update("balancer/pools", **pools)
    cluster.start()
    cluster.wait(20)
    expected = sorted(("firing", f"dublin/{name}") for name in pools)
    assert sorted(cluster.notified("servers_down")) == expected
    assert cluster.logged("dublin-a", "tells other nodes only of its worst problems")
