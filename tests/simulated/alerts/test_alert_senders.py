"""All nodes know each alert, but only one sends it. Another one takes over if that node dies."""

import pytest

from tests.support.tls.certificates import Authority


def test_the_second_edge_resolves_an_alert_that_the_dead_first_edge_has_sent(new_cluster):
    cluster = new_cluster(edge_count=2, servers_per_region=1)
    rules = {
        "region_down": {"for": "0s", "keep": "1s"},
        "capacity_short": {"for": "1s"},
        "node_unreachable": {"for": "1s"},
    }
    cluster.file("gslb.yaml").update("alerts", rules=rules)
    cluster.file("gslb.yaml").update("probe", rise=2)
    cluster.start()
    cluster.wait_ready()

    def notifications(rule):
        return [alert for alert in cluster.trace.notifications if alert.rule == rule]

    cluster.kill("dublin-web-1")
    cluster.until(lambda: cluster.notified("region_down"), within_s=12)
    cluster.wait(4)  # longer than the second edge waits for the first one
    for edge in cluster.topology.edges:
        assert cluster.alerts(edge)["region_down", "dublin"] == "firing"
    assert cluster.notified("region_down") == [("firing", "dublin")]
    assert ("firing", "dublin") not in cluster.notified("capacity_short"), "region_down explains it"

    cluster.kill("edge-1")
    cluster.start("dublin-web-1")
    cluster.until(lambda: len(notifications("region_down")) > 1, within_s=25)
    cluster.until(lambda: notifications("node_unreachable"), within_s=25)
    assert [(alert.node, alert.status) for alert in notifications("region_down")] == [
        ("edge-1", "firing"),
        ("edge-2", "resolved"),
    ]
    [lost_edge] = notifications("node_unreachable")
    assert (lost_edge.status, lost_edge.subject) == ("firing", "edge-1")
    assert lost_edge.level == "page", "the next fault would end DNS"


def test_an_expiring_certificate_that_all_nodes_see_is_sent_once(new_cluster, tmp_path):
    cluster = new_cluster(edge_count=2, region_count=1)
    certificate = Authority(tmp_path / "keys").issue("admin.example.com", days=5, age_days=85)
    file = cluster.file("gslb.yaml")
    file.add("admin", {"tls": {"certificates": [certificate.pair]}})
    file.update("alerts", rules={"certificate_renewal": {"for": "4s"}})
    file.set("services", {"www.example.com": {"regions": ["dublin"]}})
    cluster.start()
    cluster.until(lambda: cluster.notified("certificate_renewal"), within_s=15, poll_s=1)
    cluster.kill("edge-1")
    cluster.wait(15)  # the others have noticed that the sender is dead
    assert [status for status, _ in cluster.notified("certificate_renewal")] == ["firing"]
    for node in ("edge-2", "dublin"):
        assert "certificate_renewal" in [rule for rule, _ in cluster.alerts(node)]


@pytest.mark.long
def test_the_end_of_an_outage_of_redis_is_sent_soon_although_its_sender_has_died(new_cluster):
    """Without Redis, each node waits ten minutes longer than the previous one."""
    cluster = new_cluster(servers_per_region=1)
    rules = {"store_unreachable": {"for": "1s", "keep": "8s"}}
    cluster.file("gslb.yaml").update("alerts", rules=rules)
    cluster.start()
    cluster.wait_ready()
    cluster.kill("redis")
    cluster.until(lambda: cluster.notified("store_unreachable"), within_s=15)
    cluster.wait(3)
    cluster.start("redis")
    cluster.wait(6)
    cluster.kill("edge-1")
    cluster.wait(15)
    assert [status for status, _ in cluster.notified("store_unreachable")] == ["firing", "resolved"]
