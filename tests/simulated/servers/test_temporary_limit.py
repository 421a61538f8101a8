"""The nodes of a region together bound the queue inside its servers, and slow servers lose nothing."""

from functools import partial

import pytest

from gslb.health.passive.temporary_limit import BACKLOG_S
from tests.simulation.crowds import Crowd, locate_crowds, start_crowds
from tests.simulation.helpers import configure, node_status, share_cookie_key, start
from tests.simulation.processes import clock
from tests.simulation.website import EVENTS_PATH, POLL_PATH, Behaviour, Website

pytestmark = pytest.mark.long


def serving(cluster, behaviour, *crowds):
    """Start the cluster, and return its servers after 15 s of usual traffic."""
    configure(cluster)
    share_cookie_key(cluster)
    locate_crowds(cluster)
    website = partial(Website, behaviour=behaviour)
    servers = [cluster.add(name, website) for name in cluster.topology.servers]
    start(cluster)
    start_crowds(cluster, *crowds)
    cluster.wait(15)
    return servers


def users(per_s, for_s=1000, **options):
    now = clock.elapsed_s
    return Crowd("dublin", per_s, now, now + for_s, **{"patience_s": 60, **options})


def limits(cluster, node):
    return [one["temporary_limit"] for one in node_status(cluster, node)["servers"].values()]


def test_two_nodes_with_sessions_keep_the_queue_of_their_servers_short(new_cluster):
    cluster = new_cluster(region_count=1, nodes_per_region=2)
    cluster.file("dublin.yaml").update("balancer/pools/web", sticky={"by": "cookie"})
    usual = users(6, keeps_cookies=True)
    serving(cluster, Behaviour(page_s=0.4, workers=2), usual)
    assert limits(cluster, "dublin-a") == [None, None]

    start_crowds(cluster, users(44, for_s=30, keeps_cookies=True))
    cluster.wait(30)
    # Each server answers 5 requests a second.
    for own in zip(limits(cluster, "dublin-a"), limits(cluster, "dublin-b"), strict=True):
        assert sum(own) == pytest.approx(5 * BACKLOG_S, rel=0.3)
    table = cluster.output("servers", on="dublin-a")
    assert table.count("temporary") == 2
    assert cluster.logged("dublin-a", "have reached their temporary limit")

    cluster.wait(25)
    recovered_s = clock.elapsed_s
    cluster.wait(65)
    late = [one for one in cluster.trace.requests if one.at_s > recovered_s]
    assert {one.result for one in late} == {"200"}
    assert not cluster.logged("dublin-a", "is down")


def test_a_limit_that_is_hardly_used_causes_no_further_checks(new_cluster):
    cluster = new_cluster(region_count=1)
    servers = serving(cluster, Behaviour(), users(6))
    for server in servers:
        server.change(Behaviour(page_s=1.2, check_s=1.2))
    cluster.wait(6)
    assert all(limits(cluster, "dublin"))
    before = servers[0].checks
    cluster.wait(12)
    assert servers[0].checks - before < 15  # 19 if each timeout causes another


def test_slow_servers_with_long_polls_and_new_streams_lose_nothing(new_cluster):
    cluster = new_cluster(region_count=1)
    polls = users(8, paths=(POLL_PATH,))
    servers = serving(cluster, Behaviour(), users(6, patience_s=12), polls)
    for server in servers:
        server.change(Behaviour(page_s=8, check_s=8))
    streams = users(20, for_s=20, paths=(EVENTS_PATH,), accept="text/event-stream")
    start_crowds(cluster, streams, users(12, for_s=30, patience_s=12))
    cluster.wait(20)
    assert all(limits(cluster, "dublin"))

    for server in servers:
        server.change(Behaviour())
    cluster.wait(45)
    assert limits(cluster, "dublin") == [None, None]
    assert {one.result for one in cluster.trace.requests} == {"200"}
