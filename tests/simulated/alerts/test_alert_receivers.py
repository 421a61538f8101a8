"""Test alerts, and receivers that fail."""

import pytest

from tests.simulation.cluster import RECEIVER, address
from tests.simulation.helpers import alert_at_once, start

FAILING = "receiver_failing", "receiver pager"


def test_a_failing_receiver_is_reported_to_the_others_until_a_test_succeeds(new_cluster):
    cluster = new_cluster(servers_per_region=1)
    receivers = {
        "hook": {"webhook": f"http://{address(RECEIVER)}/"},
        "pager": {"webhook": f"http://{address('virginia-web-1')}/page", "level": "page"},
    }
    cluster.file("gslb.yaml").update("alerts", receivers=receivers)
    alert_at_once(cluster, "region_down", "receiver_failing")
    pager = cluster.servers["virginia-web-1"]
    pager.statuses["/page"] = 403
    start(cluster)

    cluster.kill("dublin-web-1")
    cluster.until(lambda: cluster.notified("receiver_failing"), within_s=40, poll_s=1)
    cluster.wait(15)  # all nodes have tried
    assert cluster.notified("receiver_failing") == [("firing", "receiver pager")]
    assert FAILING in cluster.problems()
    output = cluster.output("alerts", "test", exit_code=1)
    assert "hook accepted" in output
    assert "403" in output

    pager.statuses["/page"] = 200
    cluster.output("alerts", "test", "pager")
    cluster.until(lambda: FAILING not in cluster.problems(), within_s=10, poll_s=1)
    assert cluster.notified("test") == [("firing", "hook")]


@pytest.mark.long
def test_a_receiver_that_another_node_reaches_is_no_problem(new_cluster):
    cluster = new_cluster(edge_count=2, servers_per_region=1)
    alert_at_once(cluster, "region_down", "receiver_failing")
    start(cluster)
    with cluster.partition("edge-1", RECEIVER):
        cluster.kill("dublin-web-1")
        cluster.until(lambda: cluster.logged("edge-1", "failed to notify"), within_s=60, poll_s=1)
        cluster.wait(10)
    assert cluster.notified("region_down")
    assert not cluster.notified("receiver_failing")


def test_a_test_alert_passes_a_silence_but_a_dry_run_sends_none(new_cluster):
    cluster = new_cluster(servers_per_region=1)
    start(cluster)
    cluster.api("/alerts/test", method="POST", body={}, dry_run="yes")
    assert "hook" in cluster.output("alerts", "test", "hok", exit_code=2)
    assert not cluster.notified("test")
    cluster.output("alerts", "silence")
    cluster.output("alerts", "test")
    assert cluster.notified("test") == [("firing", "hook")]


def test_alerts_test_fails_without_receivers(new_cluster):
    cluster = new_cluster(servers_per_region=1)
    cluster.file("gslb.yaml").update("alerts", receivers={})
    start(cluster)
    assert "no receivers" in cluster.output("alerts", "test", exit_code=1)
