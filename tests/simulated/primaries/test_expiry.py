"""With a manual failback, no timer sends writes back to the primary (rule 34)."""

import time

import pytest

from tests.simulation.active_passive import PRIMARY, STANDBY, cut, stays, waiting
from tests.simulation.cluster import admin_url
from tests.simulation.config_edits import use_node_keys
from tests.simulation.helpers import (
    RETURN_S,
    SPREAD_S,
    configure,
    dns_regions,
    share_cookie_key,
    start,
)
from tests.simulation.http_clients import request
from tests.simulation.trace import NEAREST
from tests.simulation.witness import WITNESS

TARGET = f"{NEAREST}@dublin"
long = pytest.mark.long


def started(new_cluster, **others):
    cluster = new_cluster(edge_count=2, store_count=2, servers_per_region=1)
    configure(cluster, steering=["failover"], failback="manual")
    cluster.file("gslb.yaml").update("services", **others)
    share_cookie_key(cluster)
    start(cluster)
    return cluster


@pytest.mark.parametrize(
    ("command", "release"),
    [
        pytest.param("drain dublin", "dublin", marks=pytest.mark.rule(34)),
        pytest.param(f"override force down {TARGET}", TARGET, marks=long),
        pytest.param("override weight dublin 0", "dublin", marks=long),
    ],
)
def test_an_override_that_has_moved_clients_leaves_a_hold_and_says_so(
    new_cluster, command, release
):
    other = {"regions": ["dublin", "virginia"], "steering": ["failover"], "failback": "immediate"}
    cluster = started(new_cluster, **{"other.example.com": other})
    output = " ".join(cluster.output(*command.split(), "--for", "8s").split())
    assert f"The clients of {NEAREST} won't return when this expires" in output
    assert f"`gslb undrain {release}`" in output
    cluster.wait(SPREAD_S)
    for _ in range(50):  # not even for a moment
        assert request(cluster, "dublin", "POST").body == b"virginia-web-1"
        stays(cluster, STANDBY, for_s=0.25)
    assert waiting(cluster) == [TARGET]
    assert request(cluster, "dublin", Host="other.example.com").body == b"dublin-web-1"
    cluster.output("undrain", release)
    cluster.until(lambda: dns_regions(cluster) == PRIMARY, RETURN_S)


def test_the_drain_of_an_idle_standby_just_expires(new_cluster):
    cluster = started(new_cluster)
    assert "won't return" not in cluster.output("drain", "virginia", "--for", "4s")
    cluster.wait(6)
    assert waiting(cluster) == []


@pytest.mark.parametrize(
    ("command", "end"),
    [
        ("drain dublin", "undrain dublin"),
        pytest.param("override weight dublin 0", "override weight dublin auto", marks=long),
    ],
)
def test_an_edge_that_has_missed_the_undrain_moves_nobody_at_the_expiry(new_cluster, command, end):
    cluster = started(new_cluster)
    cluster.output(*command.split(), "--for", "10s")
    cluster.wait(SPREAD_S)
    with cut(cluster, ["edge-2"], ["redis", "redis-2", WITNESS]):
        cluster.output(*end.split())
        cluster.wait(10)
        assert waiting(cluster, "edge-2") == [TARGET]
    for _ in range(40):
        assert cluster.resolve() == ["dublin"]
        cluster.wait(0.25)
    assert dns_regions(cluster) == PRIMARY


@long
def test_a_longer_drain_of_one_service_neither_ends_nor_begins_a_hold_of_the_region(new_cluster):
    cluster = new_cluster(edge_count=2, store_count=2, servers_per_region=1)
    configure(cluster, steering=["failover"], failover_delay="0s")
    other = {"regions": ["dublin", "virginia"], "steering": ["failover"], "failover_delay": "0s"}
    cluster.file("dublin.yaml").add("failback", "manual")
    cluster.file("gslb.yaml").update("services", **{"other.example.com": other})
    start(cluster)
    for _ in range(2):
        cluster.output("drain", TARGET, "--for", "5s")
    cluster.wait(7)
    assert waiting(cluster) == [TARGET]

    cluster.output("undrain", TARGET)
    cluster.output("drain", TARGET, "--for", "1h")
    cluster.wait(SPREAD_S)
    site = ["edge-1", "redis", "dublin"]
    with cut(cluster, site, ["edge-2", "redis-2", "virginia", WITNESS]):
        cluster.until(lambda: "dublin" in waiting(cluster, "edge-2"), within_s=15, poll_s=1)
        cluster.output("drain", TARGET, "--for", "2h", "--break-glass", "--reason", "a test")
    cluster.until(lambda: "dublin" in waiting(cluster), within_s=10)


@long
def test_the_hold_begins_although_the_edges_were_away_at_the_expiry(new_cluster):
    cluster = started(new_cluster)
    cluster.output("drain", "dublin", "--for", "8s")
    cluster.wait(SPREAD_S)
    cluster.kill("edge-1", "edge-2")
    cluster.wait(10)
    cluster.start("edge-1")
    assert cluster.until(cluster.resolve, within_s=12, poll_s=0.05) == ["virginia"]


@long
def test_more_services_than_the_map_has_room_for_are_all_held(new_cluster):
    manual = {"regions": ["dublin", "virginia"], "steering": ["failover"], "failback": "manual"}
    cluster = started(new_cluster, **{f"s{n}.example.com": manual for n in range(110)})
    for _ in range(2):
        cluster.output("drain", "dublin", "--for", "5s")
    cluster.wait(7)
    assert waiting(cluster) == ["dublin"]


def test_a_second_drain_does_not_shorten_the_first(new_cluster):
    cluster = new_cluster(servers_per_region=1)
    configure(cluster, steering=["failover"])
    start(cluster)
    cluster.output("drain", "dublin", "--reason", "disks")
    assert "stays out until it is removed" in cluster.output("drain", "dublin", "--for", "2s")
    cluster.wait(3)
    assert cluster.resolve() == ["virginia"]
    assert [one.reason for one in cluster.status().overrides] == ["disks"]

    cluster.output("drain", "dublin", "--for", "2s", "--break-glass", "--reason", "repaired")
    cluster.until(lambda: cluster.resolve() == ["dublin"], within_s=3)


def with_one_redis(new_cluster):
    cluster = new_cluster(edge_count=2, store_count=1, servers_per_region=1)
    configure(cluster, steering=["failover"])
    cluster.file("dublin.yaml").add("failback", "manual")
    start(cluster)
    return cluster


def writes_stay_at_the_standby(cluster, for_s):
    for _ in range(4 * for_s):
        assert request(cluster, "dublin", "POST").body == b"virginia-web-1"
        stays(cluster, STANDBY, for_s=0.25)


def drain_at(cluster, name, target):
    with cluster.on(name) as node:
        url = admin_url(node)
    cluster.gslb("drain", target, "--for", "6s", "--node", url, "--break-glass", on=name)


def drain_without_redis(cluster, *nodes, target="dublin"):
    """The copy of the last node gets the latest stamp."""
    cluster.kill("redis")
    cluster.wait(1)
    for name in nodes:
        drain_at(cluster, name, target)
        cluster.wait(0.1)
    cluster.wait(SPREAD_S)


def test_a_drain_at_each_node_leaves_a_hold_also_when_redis_returns(new_cluster):
    cluster = with_one_redis(new_cluster)
    drain_without_redis(cluster, "edge-1", "edge-2", "dublin")
    writes_stay_at_the_standby(cluster, for_s=7)
    cluster.start("redis")
    writes_stay_at_the_standby(cluster, for_s=8)
    assert waiting(cluster) == ["dublin"]

    cluster.output("undrain", "dublin")
    cluster.until(lambda: dns_regions(cluster) == PRIMARY, RETURN_S)
    assert request(cluster, "dublin", "POST").body == b"dublin-web-1"


def test_a_drain_that_arrives_after_its_expiry_does_not_end_the_hold(new_cluster):
    cluster = with_one_redis(new_cluster)
    drain_without_redis(cluster, "edge-1", "edge-2", "virginia")
    cluster.wait(7)
    cluster.start("redis")
    stays(cluster, STANDBY, for_s=10)


@pytest.mark.parametrize("lost_before_s", [6, 3.1])
def test_a_region_holds_itself_if_redis_is_lost_before_its_drain_expires(
    new_cluster, lost_before_s
):
    cluster = with_one_redis(new_cluster)
    cluster.output("drain", "dublin", "--for", "12s")
    (drain,) = cluster.status().overrides
    cluster.wait(drain.until_unix_s - time.time() - lost_before_s)
    cluster.kill("redis")
    writes_stay_at_the_standby(cluster, for_s=9)
    assert waiting(cluster, "dublin") == ["dublin"]


def test_an_undrain_that_the_region_has_missed_ends_the_hold_that_it_set_itself(new_cluster):
    cluster = started(new_cluster)
    cluster.output("drain", "dublin", "--for", "8s")
    cluster.wait(SPREAD_S)
    with cut(cluster, ["dublin"], ["redis", "redis-2", WITNESS]):
        cluster.wait(10)
        assert request(cluster, "dublin", "POST").body == b"virginia-web-1"
        cluster.output("undrain", "dublin")
        cluster.until(lambda: request(cluster, "dublin", "POST").body == b"dublin-web-1", 5)
        cluster.until(lambda: dns_regions(cluster) == PRIMARY, RETURN_S)
    stays(cluster, PRIMARY, for_s=4)


def test_probes_from_before_a_partition_do_not_prevent_the_regions_own_hold(new_cluster):
    cluster = with_one_redis(new_cluster)
    cluster.wait(3)
    with cut(cluster, ["dublin"], ["edge-1", "edge-2", WITNESS]):
        drain_without_redis(cluster, "edge-1", "edge-2", "dublin")
        writes_stay_at_the_standby(cluster, for_s=8)


def test_an_undrain_ends_the_regions_own_hold_although_another_service_stays_held(new_cluster):
    other = {"regions": ["dublin", "virginia"], "steering": ["failover"], "failback": "manual"}
    cluster = started(new_cluster, **{"other.example.com": other})
    cluster.output("drain", "other.example.com@dublin")
    cluster.wait(SPREAD_S)
    with cut(cluster, ["dublin"], ["redis", "redis-2", WITNESS]):
        drain_at(cluster, "dublin", "dublin")
        cluster.wait(7)
        assert TARGET in waiting(cluster, "dublin")
        cluster.output("undrain", "dublin")
    cluster.until(lambda: waiting(cluster, "dublin") == ["other.example.com@dublin"], within_s=10)


def test_a_drain_of_which_no_edge_has_heard_leaves_no_hold_that_could_spread(new_cluster):
    cluster = with_one_redis(new_cluster)
    drain_without_redis(cluster, "dublin", target=TARGET)
    cluster.wait(9)
    assert waiting(cluster, "dublin") == []
    cluster.start("redis")
    stays(cluster, PRIMARY, for_s=4)


def test_without_redis_a_drain_names_only_the_hosts_that_accept_it(new_cluster):
    cluster = new_cluster(edge_count=2, store_count=1, servers_per_region=1)
    use_node_keys(cluster)
    start(cluster)
    cluster.kill("redis")
    cluster.wait(SPREAD_S)
    assert "on the hosts of dublin, edge-2, too" in cluster.output("drain", "dublin")


def test_without_redis_a_drain_that_has_moved_nobody_just_expires(new_cluster):
    cluster = with_one_redis(new_cluster)
    cluster.kill("virginia")
    cluster.wait(5)
    drain_without_redis(cluster, "edge-1", "edge-2", "dublin")
    cluster.wait(7)
    assert waiting(cluster, "dublin") == []
    assert request(cluster, "dublin", "POST").body == b"dublin-web-1"
