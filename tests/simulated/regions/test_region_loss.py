"""Where clients are sent when regions are lost, and when they return.

tests/e2e/test_region_loss.py has each kind of loss with real nodes.
"""

import re

import pytest

from gslb.control.failback.proof import SETTLED_S
from gslb.store.directory import StateDirectory
from tests.simulation.config_edits import remove_redis
from tests.simulation.helpers import (
    FAILOVER_S,
    FROZEN_FAILOVER_S,
    MUMBAI,
    NEW_YORK,
    RETURN_S,
    SERVERS_LOST_S,
    SPREAD_S,
    configure,
    dns_region,
    dns_regions,
    node_status,
    redirect_region,
    region_status,
    start,
    use_other_balancer,
)
from tests.simulation.processes import clock


def destinations(cluster):
    """Return the regions that DNS and the front door send clients to."""
    return {dns_region(cluster), redirect_region(cluster)}


def reports_itself(cluster, region):
    return f"self-report ({region}/a)" in region_status(cluster, region)["evidence"]


@pytest.mark.parametrize(
    ("fault", "repair", "host", "deadline_s"),
    [
        ("kill", "start", "dublin", FAILOVER_S),
        ("freeze", "thaw", "dublin", FROZEN_FAILOVER_S),
        ("kill", "start", "dublin-web-1", SERVERS_LOST_S),
    ],
    ids=["killed", "frozen", "no server"],
)
def test_clients_leave_a_lost_region_and_return(new_cluster, fault, repair, host, deadline_s):
    cluster = new_cluster(servers_per_region=1)
    configure(cluster)
    start(cluster)
    assert destinations(cluster) == {"dublin"}
    getattr(cluster, fault)(host)
    cluster.until(lambda: destinations(cluster) == {"virginia"}, deadline_s)
    getattr(cluster, repair)(host)
    cluster.until(lambda: destinations(cluster) == {"dublin"}, within_s=10)


def test_failover_works_without_redis_and_reports_arrive_again_when_it_is_back(new_cluster):
    cluster = new_cluster(servers_per_region=1)
    configure(cluster)
    start(cluster)
    cluster.wait(SPREAD_S)
    assert reports_itself(cluster, "dublin") and reports_itself(cluster, "virginia")

    cluster.kill("redis")
    cluster.until(lambda: not node_status(cluster)["store"][0]["up"], within_s=2)
    assert destinations(cluster) == {"dublin"}
    cluster.kill("dublin")
    cluster.until(lambda: destinations(cluster) == {"virginia"}, FAILOVER_S)
    cluster.start("dublin")
    cluster.until(lambda: destinations(cluster) == {"dublin"}, RETURN_S)

    cluster.start("redis")
    cluster.until(lambda: node_status(cluster)["store"][0]["up"], within_s=10)
    cluster.until(lambda: reports_itself(cluster, "dublin"), within_s=10)


def test_all_edges_answer_with_the_same_last_good_regions_if_all_are_lost(new_cluster):
    """Dublin and virginia were up for long before the edges start. Mumbai is up only briefly."""
    cluster = new_cluster(edge_count=2, region_count=3, servers_per_region=1)
    configure(cluster, when_all_down="last_good")
    cluster.file("gslb.yaml").add("probe/grace_period", "3s")
    good_ago_s = {"dublin": 1.0, "virginia": 1.0}
    uptimes = {"clock_s": clock.time(), "up_for_s": {}, "good_ago_s": good_ago_s}
    for edge in cluster.topology.edges:
        directory = StateDirectory(cluster.nodes[edge].state_directory, edge)
        directory.save("last-good", {"regions": {}, "uptimes": uptimes})
        directory.close()
    start(cluster)
    cluster.wait(SPREAD_S)
    assert dns_regions(cluster) == ["dublin"] * 2
    assert dns_regions(cluster, NEW_YORK) == ["virginia"] * 2
    assert dns_regions(cluster, MUMBAI) == ["mumbai"] * 2
    views = {"view of dublin/a", "view of virginia/a", "view of edge-2"}
    assert views <= region_status(cluster, "mumbai")["evidence"].keys()

    cluster.kill("mumbai")
    cluster.wait(FAILOVER_S)
    assert dns_regions(cluster, MUMBAI) == ["dublin"] * 2
    # The observers are two edges, two regions, and mumbai itself while its last report is fresh.
    quorum = r"[34] of [45] observers see it down; last probe from edge-1: Connection refused"
    assert re.fullmatch(quorum, region_status(cluster, "mumbai")["reason"])

    cluster.kill("virginia")
    cluster.until(lambda: dns_regions(cluster, NEW_YORK) == ["dublin"] * 2, within_s=8)
    cluster.kill("dublin")
    cluster.until(lambda: dns_regions(cluster, NEW_YORK) == ["virginia"] * 2, within_s=8)
    assert dns_regions(cluster) == dns_regions(cluster, MUMBAI) == ["dublin"] * 2


def test_with_manual_failback_a_region_waits_for_the_operator(new_cluster):
    cluster = new_cluster(servers_per_region=1)
    configure(cluster, failover_delay="0s")
    remove_redis(cluster)
    cluster.file("gslb.yaml").update(
        "alerts", rules={"override_stale": {"for": "0s", "keep": "0s"}}
    )
    cluster.file("dublin.yaml").add("failback", "manual")
    start(cluster)
    cluster.kill("dublin")
    cluster.until(lambda: destinations(cluster) == {"virginia"}, FAILOVER_S + SETTLED_S + 2)
    cluster.start("dublin")
    alert = "override_stale", "dublin failback"
    cluster.until(lambda: cluster.alerts().get(alert) == "firing", within_s=20)
    assert region_status(cluster, "dublin")["state"] == "draining"
    assert destinations(cluster) == {"virginia"}

    cluster.output("undrain", "dublin")
    # Its node hears of that through the witness, and then stops reporting that it drains.
    cluster.until(lambda: destinations(cluster) == {"dublin"}, within_s=5)
    cluster.until(lambda: alert not in cluster.alerts(), within_s=10, poll_s=1)
    assert destinations(cluster) == {"dublin"}


def test_a_lone_edge_uses_when_all_down_if_the_regions_respond_with_503(new_cluster):
    cluster = new_cluster(servers_per_region=1)
    configure(cluster, when_all_down="primary")
    remove_redis(cluster)
    for region in cluster.topology.regions:
        use_other_balancer(cluster, region)
    start(cluster)
    assert dns_regions(cluster, NEW_YORK) == ["virginia"]

    for server in ("dublin-web-1", "virginia-web-1"):
        cluster.programs[server].statuses["/health"] = 503
    cluster.wait(25)  # within `probe.grace_period`
    assert dns_regions(cluster, NEW_YORK) == ["virginia"]
    cluster.until(lambda: dns_regions(cluster, NEW_YORK) == ["dublin"], within_s=10)
    assert ("firing", "regions") not in cluster.notified("mass_failure"), "the edge isn't isolated"
