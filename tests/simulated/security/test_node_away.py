"""After a cold start, requests wait until the node has the newest confirmed revision.

tests/unit/control/rollout/test_start_wait.py has the table of what a node must have heard.
"""

import shutil

import pytest

from gslb.control.rollout.start_wait import WAIT_MAX_S
from gslb.store.redis import TTL_MS
from tests.simulation.bundles import apply, with_bundles
from tests.simulation.config_edits import remove_redis
from tests.simulation.helpers import configure, share_cookie_key, start
from tests.simulation.processes import clock
from tests.simulation.topology import STORE

CLOSED = {"match": {"path": ["/admin", "/admin/*"]}, "pool": "web", "allow": ["192.0.2.1/32"]}
REST = {"match": {}, "pool": "web"}
OUTDATED = "serves with a configuration that may be outdated"
BOOT_S = 0.1  # until a node has its sockets


def miss_a_guard(cluster, *away, then_s=20):
    """Close /admin/* while some nodes are away, and return for how long they have been."""
    share_cookie_key(cluster)
    start(cluster)
    apply(cluster, "--skip-canary")
    stopped_s = clock.elapsed_s
    cluster.stop(*away)
    services = cluster.file("gslb.yaml").get("services")
    for service in services.values():
        service["http"] = {"routes": [CLOSED, REST]}
    cluster.file("gslb.yaml").set("services", services)
    for region in cluster.topology.regions:
        cluster.file(f"{region}.yaml").update("balancer", routes=[])
    apply(cluster, "--skip-canary", "--accept", "untried")
    cluster.wait(then_s)
    return clock.elapsed_s - stopped_s


def first_request(cluster, node, path="/admin/x"):
    """Start a node, and return the status of its first response, and how long that took."""
    cluster.start(node)
    cluster.wait(BOOT_S)
    began_s = clock.elapsed_s
    return cluster.get(node, path, timeout_s=20).status, clock.elapsed_s - began_s


def headlines(cluster, on):
    return " ".join(problem.text for problem in cluster.status(on).problems)


@pytest.mark.rule(38)
@pytest.mark.parametrize(
    ("has_state", "round_trip_s", "within_s"),
    [
        pytest.param(True, 0.01, 1, id="nearby, with its state"),
        pytest.param(False, 0.3, 3.5, id="distant, without its state"),
    ],
)
def test_a_node_that_was_away_serves_nothing_without_the_new_guard(
    new_cluster, has_state, round_trip_s, within_s
):
    cluster = with_bundles(new_cluster, region_count=2, round_trip_s=round_trip_s)
    miss_a_guard(cluster, "virginia")
    if not has_state:
        shutil.rmtree(cluster.nodes["virginia-a"].state_directory)
    status, waited_s = first_request(cluster, "virginia")
    assert status == 403
    assert waited_s < within_s
    assert not cluster.logged("virginia", OUTDATED)


def test_nodes_that_were_away_together_do_not_reassure_each_other(new_cluster):
    cluster = with_bundles(new_cluster, region_count=2, edge_count=2)
    miss_a_guard(cluster, "virginia", "edge-2")
    cluster.freeze("edge-1", "dublin")
    cluster.start("edge-2", "virginia")
    cluster.wait(2)
    cluster.thaw("edge-1", "dublin")
    assert cluster.get("virginia", "/admin/x", timeout_s=20).status == 403


def test_an_ordinary_start_waits_only_until_it_hears_another_node(new_cluster):
    cluster = with_bundles(new_cluster, region_count=2, round_trip_s=0.05)
    start(cluster)
    apply(cluster, "--skip-canary")
    cluster.wait(WAIT_MAX_S)
    cluster.kill("virginia", "dublin")
    cluster.wait(20)
    status, waited_s = first_request(cluster, "virginia")
    assert (status, waited_s < 1) == (200, True)


def test_a_whole_cluster_that_starts_waits_only_until_all_hear_each_other(new_cluster):
    cluster = with_bundles(new_cluster, region_count=2, round_trip_s=0.05)
    cluster.start()
    cluster.wait(BOOT_S)
    assert cluster.get("virginia", timeout_s=2).status == 200


@pytest.mark.parametrize("dead_for_s", [0, 20])
def test_nodes_that_restart_together_do_not_wait_for_a_dead_site(new_cluster, dead_for_s):
    cluster = with_bundles(new_cluster, region_count=2, round_trip_s=0.08)
    start(cluster)
    apply(cluster, "--skip-canary")
    cluster.kill("dublin")
    cluster.wait(dead_for_s)
    cluster.kill("edge-1", "virginia")
    cluster.wait(1)
    cluster.start("edge-1")
    status, waited_s = first_request(cluster, "virginia")
    assert (status, waited_s < 1) == (200, True)
    assert not cluster.logged("virginia", OUTDATED)


@pytest.mark.parametrize("redis", ["kept its data", "is empty"])
def test_a_short_absence_is_enough_to_miss_a_guard(new_cluster, redis):
    cluster = with_bundles(new_cluster, region_count=2, edge_count=2)
    away_s = miss_a_guard(cluster, "virginia", "edge-2", then_s=0)
    assert away_s < TTL_MS / 1000 - 3
    cluster.freeze("edge-1", "dublin")
    if redis == "is empty":
        cluster.kill(STORE)
        cluster.start(STORE)
    cluster.start("edge-2", "virginia")
    cluster.wait(2)
    cluster.thaw("edge-1", "dublin")
    assert cluster.get("virginia", "/admin/x", timeout_s=20).status == 403


def test_a_node_waits_for_a_redis_that_starts_after_it(new_cluster):
    cluster = with_bundles(new_cluster, region_count=2)
    miss_a_guard(cluster, "virginia")
    cluster.kill(STORE)
    cluster.start("virginia")
    cluster.wait(1)
    cluster.start(STORE)
    assert cluster.get("virginia", "/admin/x", timeout_s=20).status == 403


@pytest.mark.rule(9)
@pytest.mark.parametrize(("node", "redis"), [("virginia", "refuses"), ("edge-1", "hangs")])
def test_without_redis_a_node_serves_what_it_has_and_reports_that(new_cluster, node, redis):
    cluster = with_bundles(new_cluster, region_count=2)
    start(cluster)
    apply(cluster, "--skip-canary")
    cluster.kill(node)
    (cluster.kill if redis == "refuses" else cluster.freeze)(STORE)
    status, waited_s = first_request(cluster, node)
    assert status in {200, 302}
    assert WAIT_MAX_S - 1 < waited_s < WAIT_MAX_S + 0.5
    cluster.until(lambda: OUTDATED in headlines(cluster, node), within_s=2)
    assert cluster.logged(node, OUTDATED)

    (cluster.start if redis == "refuses" else cluster.thaw)(STORE)
    cluster.until(lambda: OUTDATED not in headlines(cluster, node), within_s=10)


def test_dns_and_probes_do_not_wait_for_the_newest_revision(new_cluster):
    cluster = with_bundles(new_cluster, region_count=2, edge_count=2)
    start(cluster)
    cluster.freeze(STORE)
    cluster.kill("dublin", "edge-2")
    cluster.until(lambda: cluster.resolve() == ["virginia"], within_s=5)
    cluster.start("dublin", "edge-2")
    cluster.until(lambda: cluster.resolve() == ["dublin"], within_s=WAIT_MAX_S - 1)
    assert cluster.resolve(edge="edge-2")
    assert not cluster.logged("edge-2", OUTDATED)


@pytest.mark.parametrize("lacks", ["deploy key", "Redis"])
def test_a_node_that_cannot_miss_a_revision_does_not_wait(new_cluster, lacks):
    if lacks == "Redis":
        cluster = with_bundles(new_cluster)
        remove_redis(cluster)
    else:
        cluster = new_cluster(region_count=1)
        configure(cluster)
    start(cluster)
    if lacks != "Redis":
        cluster.freeze(STORE)
    cluster.kill("dublin")
    status, waited_s = first_request(cluster, "dublin")
    assert (status, waited_s < 0.5) == (200, True)
