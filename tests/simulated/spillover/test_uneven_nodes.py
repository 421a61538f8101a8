"""A region's `capacity` and its reports hold however its clients are spread over its nodes."""

from functools import partial

import pytest

from tests.simulation.cluster import address
from tests.simulation.crowds import Crowd, locate_crowds, start_crowds
from tests.simulation.helpers import configure, start, withhold
from tests.simulation.outcomes import between, moved_share
from tests.simulation.processes import clock
from tests.simulation.programs import FiniteServer


def with_two_nodes(new_cluster, *, in_dns, capacity=0, **balancer):
    """Start a cluster in which only the nodes `in_dns` get the clients of Dublin."""
    cluster = new_cluster(nodes_per_region=2, servers_per_region=1)
    configure(cluster, spillover="always", ttl={"min": "2s", "max": "2s"})
    locate_crowds(cluster)
    addresses = [address(f"dublin-{node}") for node in in_dns]
    cluster.file("dublin.yaml").update("", capacity=capacity, addresses=addresses)
    cluster.file("dublin.yaml").update("balancer", **balancer)
    for name in cluster.topology.servers:
        cluster.servers[name] = cluster.add(name, partial(FiniteServer, workers=100))
    start(cluster)
    return cluster


def requests_after(cluster, wait_s, for_s):
    from_s = clock.elapsed_s + wait_s
    cluster.wait(wait_s + for_s + 1)
    return between(cluster.trace.requests, from_s, from_s + for_s)


def test_an_idle_standby_does_not_add_to_the_load(new_cluster):
    cluster = with_two_nodes(new_cluster, in_dns="a", capacity=30)
    start_crowds(cluster, Crowd("dublin", 20, from_s=0))
    assert moved_share(requests_after(cluster, 0, for_s=10)) == 0


@pytest.mark.long
def test_the_capacity_limits_the_sum_of_all_nodes(new_cluster):
    cluster = with_two_nodes(new_cluster, in_dns="ab", capacity=30)
    start_crowds(cluster, Crowd("dublin", 45, from_s=0, networks=200))
    requests = requests_after(cluster, 10, for_s=10)
    assert 18 < sum(each.served_by == "dublin" for each in requests) / 10 <= 34


@pytest.mark.long
def test_a_withheld_rate_does_not_keep_a_region_at_its_capacity(new_cluster, monkeypatch):
    cluster = with_two_nodes(new_cluster, in_dns="ab", capacity=12)
    cluster.wait(5)
    peak = Crowd("dublin", 70, from_s=0, until_s=clock.elapsed_s + 4, networks=200)
    start_crowds(cluster, Crowd("dublin", 5, from_s=0), peak)
    cluster.wait(3.5)
    withhold(monkeypatch, "dublin/b", "served_per_s")
    assert moved_share(requests_after(cluster, 100, for_s=10)) < 0.3


@pytest.mark.long
def test_an_idle_standby_does_not_keep_clients_in_a_failing_region(new_cluster):
    cluster = with_two_nodes(new_cluster, in_dns="a", region_failover="refuse")
    cluster.servers["dublin-web-1"].status = 500
    start_crowds(cluster, Crowd("dublin", 10, from_s=0))
    assert moved_share(requests_after(cluster, 14, for_s=8)) > 0.7
