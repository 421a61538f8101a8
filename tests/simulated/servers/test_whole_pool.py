"""Discovery with resolvers that shuffle and cut their answers, or have no TCP."""

import pytest

from tests.simulation.applications import Resolver
from tests.simulation.cluster import address
from tests.simulation.config_edits import remove_redis
from tests.simulation.helpers import configure, node_status, start_without_edge
from tests.simulation.programs import HTTP_PORT

NAME = "app.example.com"
SERVERS = [f"dublin-web-{number}" for number in range(1, 6)]
ROTATING = ("discovery_rotating", "dublin/web")


@pytest.fixture
def cluster(new_cluster):
    cluster = new_cluster(region_count=1, servers_per_region=len(SERVERS))
    configure(cluster)
    remove_redis(cluster)
    return cluster


@pytest.fixture
def resolver(cluster):
    resolver = cluster.add("resolver", Resolver)
    discover = {"name": NAME, "port": HTTP_PORT, "resolvers": [address("resolver")]}
    cluster.file("dublin.yaml").remove("balancer/pools/web/servers")
    cluster.file("dublin.yaml").update("balancer/pools/web", discover=discover)
    publish(resolver, SERVERS)
    return resolver


def publish(resolver, servers):
    resolver.records[NAME, "A"] = 0, list(map(address, servers))


def discovered(cluster):
    ids = node_status(cluster, "dublin")["discovery"]["web"]["servers"]
    return [server for server in SERVERS if f"{address(server)}:{HTTP_PORT}" in ids]


def assert_stays(cluster, servers, seconds):
    for _ in range(seconds):
        assert discovered(cluster) == servers
        cluster.wait(1)


def test_a_pool_stays_whole_when_it_outgrows_udp_and_servers_still_leave_at_once(cluster, resolver):
    resolver.records_max["udp"] = 2
    publish(resolver, SERVERS[:2])
    start_without_edge(cluster)
    publish(resolver, SERVERS)
    cluster.wait(1.2)
    assert_stays(cluster, SERVERS, 5)
    publish(resolver, SERVERS[1:])
    cluster.wait(1.2)
    assert_stays(cluster, SERVERS[1:], 3)


@pytest.mark.parametrize("fault", ["close", "ignore"])
def test_a_resolver_without_tcp_is_followed_as_quickly(cluster, resolver, fault):
    resolver.tcp = fault
    start_without_edge(cluster)
    for first in (1, 2, 3, 4, 0):
        publish(resolver, SERVERS[first:])
        cluster.wait(1.1)
        assert discovered(cluster) == SERVERS[first:]


@pytest.mark.parametrize("fault", ["close", "ignore"])
def test_a_short_failure_of_tcp_does_not_cut_the_pool(cluster, resolver, fault):
    resolver.records_max["udp"] = 2
    start_without_edge(cluster)
    for _ in range(2):
        resolver.tcp = fault
        assert_stays(cluster, SERVERS, 40)
        assert "TCP" in node_status(cluster, "dublin")["discovery"]["web"]["problem"]
        resolver.tcp = "answer"
        assert_stays(cluster, SERVERS, 10)


def test_without_tcp_for_long_the_cut_answers_are_used_and_reported(cluster, resolver):
    resolver.records_max["udp"] = 2
    start_without_edge(cluster)
    resolver.tcp = "ignore"
    cluster.until(lambda: ROTATING in cluster.problems("dublin"), within_s=120, poll_s=5)
    assert len(discovered(cluster)) == 2

    resolver.tcp = "answer"
    cluster.wait(3)
    assert_stays(cluster, SERVERS, 3)
    cluster.until(lambda: ROTATING not in cluster.problems("dublin"), within_s=70, poll_s=5)


def test_an_empty_answer_over_tcp_does_not_hide_the_one_over_udp(cluster, resolver):
    resolver.records_max["tcp"] = 0
    start_without_edge(cluster)
    assert_stays(cluster, SERVERS, 3)


def test_answers_that_also_rotate_over_tcp_are_reported(cluster, resolver):
    resolver.records_max = {"udp": 4, "tcp": 4}
    start_without_edge(cluster)
    cluster.until(lambda: ROTATING in cluster.problems("dublin"), within_s=60, poll_s=5)
