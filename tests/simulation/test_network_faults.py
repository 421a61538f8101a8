"""Partitions, packet loss, delays and clock jumps, with two edges and a Redis in each region.

An edge that reaches any other node never trusts one observer alone.
"""

import json

import pytest

from tests.simulation.cluster import address
from tests.simulation.helpers import (
    FAILOVER_S,
    NEW_YORK,
    configure,
    dns_region,
    dns_regions,
    node_status,
    region_status,
    run,
    start,
)
from tests.simulation.network import network
from tests.simulation.processes import clock
from tests.simulation.programs import REDIS_PORT, Store

DUBLIN = ["dublin", "dublin"]
VIRGINIA = ["virginia", "virginia"]
STORES = ("dublin-redis", "virginia-redis")
DAY_S = 86_400


@pytest.fixture
def cluster(new_cluster):
    cluster = new_cluster(edge_count=2, servers_per_region=1)
    configure(cluster)
    for name in STORES:
        cluster.add(name, Store)
    urls = [f"redis://{address(name)}:{REDIS_PORT}" for name in STORES]
    cluster.file("gslb.yaml").set("state/redis", urls)
    start(cluster)
    cluster.until(lambda: all(count_views(cluster, edge) == 3 for edge in ("edge-1", "edge-2")), 5)
    return cluster


def count_views(cluster, edge):
    """Return how many observers of dublin an edge has, including itself."""
    evidence = region_status(cluster, "dublin", edge)["evidence"]
    return 1 + sum(source.startswith("view of ") for source in evidence)


def probe_fails(cluster, edge):
    return region_status(cluster, "dublin", edge)["evidence"]["probe"]["message"].startswith("down")


def assert_answers_stay(cluster, duration_s):
    for _ in range(2 * duration_s):
        assert (dns_regions(cluster), dns_regions(cluster, NEW_YORK)) == (DUBLIN, VIRGINIA)
        cluster.wait(0.5)


def test_an_edge_that_reaches_neither_a_region_nor_the_other_edge_follows_the_majority(cluster):
    with cluster.partition("edge-1", "dublin", "dublin-redis", "edge-2"):
        assert_answers_stay(cluster, 3)
        assert probe_fails(cluster, "edge-1")
        assert_answers_stay(cluster, 2)


@pytest.mark.slow
def test_edges_that_lose_a_region_in_one_direction_give_the_same_answer(cluster):
    with cluster.partition("edge-1", "dublin", "dublin-redis", one_way=True):
        assert_answers_stay(cluster, 4)
        assert probe_fails(cluster, "edge-1")
        with cluster.partition("edge-2", "dublin", "dublin-redis", one_way=True):
            for _ in range(10):
                assert dns_regions(cluster) in (DUBLIN, VIRGINIA)
                cluster.wait(0.5)
            assert probe_fails(cluster, "edge-2")


@pytest.mark.slow
def test_an_isolated_edge_keeps_its_last_good_answers_even_after_a_restart(cluster):
    with cluster.partition("edge-1", "edge-2", "dublin", "virginia", *STORES):
        assert_answers_stay(cluster, 8)
        assert node_status(cluster)["isolated"]
        cluster.kill("edge-1")
        cluster.start("edge-1")
        assert cluster.until(lambda: dns_region(cluster), within_s=1) == "dublin"
        assert_answers_stay(cluster, 4)
        assert node_status(cluster)["stale"]


def test_clients_leave_a_region_that_is_lost_together_with_its_redis(cluster):
    cluster.kill("dublin", "dublin-redis")
    cluster.wait(FAILOVER_S)
    assert dns_regions(cluster) == VIRGINIA


@pytest.mark.slow
def test_the_loss_of_every_redis_changes_no_answer(cluster):
    cluster.kill(*STORES)
    assert_answers_stay(cluster, 10)
    assert not any(store["up"] for store in node_status(cluster)["store"])


@pytest.mark.slow
def test_the_loss_of_a_fifth_of_all_packets_changes_no_answer(cluster):
    for name in (*cluster.nodes, *STORES):
        network.hosts[name].loss = 0.106  # at each end of a link
    for _ in range(20):
        for edge in cluster.topology.edges:
            with cluster.on(edge):  # the queries of the test must not be lost
                assert dns_region(cluster, edge=edge) == "dublin"
                assert dns_region(cluster, NEW_YORK, edge=edge) == "virginia"
        cluster.wait(0.5)


@pytest.mark.slow
def test_a_slow_region_is_used_until_its_probes_time_out(cluster):
    """A probe may take 800 ms for its two round trips."""
    node, server = (network.hosts[name] for name in ("dublin-a", "dublin-web-1"))
    node.delay_s = 0.15
    server.delay_s = -0.15  # the region's own network is fast
    assert_answers_stay(cluster, 4)
    node.delay_s = 0.5
    server.delay_s = -0.5
    cluster.wait(FAILOVER_S)
    assert dns_regions(cluster) == VIRGINIA


@pytest.mark.slow
def test_clocks_that_jump_by_a_day_affect_no_answer_override_or_failover(cluster):
    for error_s in (DAY_S, -DAY_S):
        for name in ("edge-1", "dublin-a"):
            network.hosts[name].clock_error_s = error_s
        assert_answers_stay(cluster, 3)

    run(cluster, "drain", "virginia")
    assert dns_region(cluster, NEW_YORK) == "dublin"
    saved = (cluster.nodes["edge-1"].state_directory / "edge-1/overrides").read_text()
    [override] = json.loads(saved.partition("\n")[2])["overrides"]
    # A node's own clock doesn't follow the jumps of its host's.
    assert override["stamp"][0] / 1000 == pytest.approx(clock.time(), abs=1)
    run(cluster, "undrain", "virginia")
    assert dns_region(cluster, NEW_YORK) == "virginia"

    with cluster.partition("dublin", "edge-1", "edge-2", "virginia", "virginia-redis"):
        cluster.wait(FAILOVER_S)
        assert dns_regions(cluster) == VIRGINIA
