"""The limits of reports and alerts lose nothing when many things fail at once."""

import pytest

from gslb.control.alerts.models import NOTIFICATIONS_MAX
from gslb.control.problems.reports import ROWS_MAX
from tests.simulation.cluster import address

POOLS = NOTIFICATIONS_MAX + 50


@pytest.mark.slow
def test_each_of_many_failed_pools_is_notified_once(new_cluster):
    from tests.simulation.config_edits import use_node_keys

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


@pytest.mark.slow
def test_a_problem_that_pages_displace_from_the_report_is_resolved_only_at_its_end(new_cluster):
    cluster = new_cluster(servers_per_region=3)
    rules = {"servers_down": {"for": "1s", "keep": "1s"}, "capacity_short": {"enabled": False}}
    cluster.file("gslb.yaml").update("alerts", rules=rules)
    cluster.file("gslb.yaml").update("probe", spill="0%", rise=2)
    pool = {
        "servers": [{"id": "a", "host": address("dublin-web-2"), "port": 80}],
        "health": {"type": "tcp"},
    }
    pools = {f"pool-{number}": pool for number in range(ROWS_MAX)}
    file = cluster.file("dublin.yaml")
    file.set("balancer/pools/web/servers", file.get("balancer/pools/web/servers")[::2])
    file.update("balancer/pools", **pools)
    cluster.start()
    cluster.wait_ready()

    def sent():
        return [status for status, pool in cluster.notified("servers_down") if pool == "dublin/web"]

    cluster.kill("dublin-web-1")
    cluster.until(sent, within_s=15)
    cluster.kill("dublin-web-2")
    cluster.until(lambda: ("servers_down", "dublin/web") not in cluster.problems(), 15, poll_s=1)
    cluster.wait(8)
    assert sent() == ["firing"]
    cluster.start("dublin-web-1")
    cluster.until(lambda: len(sent()) > 1, within_s=15)
    cluster.wait(5)
    assert sent() == ["firing", "resolved"]
