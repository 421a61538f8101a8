"""A node that was away sends no client to the primary until it knows the holds (rule 34).

Dublin is the primary and Virginia the standby. Each site has an edge and a Redis.
"""

import contextlib
import shutil

import pytest

from gslb.control.failback.witnesses import CALM_INTERVAL_S
from gslb.tools.demo.clients import NoAnswer, get
from tests.simulation.active_passive import (
    DECIDED_S,
    DELAY_S,
    PRIMARY,
    STANDBY,
    configured,
    cut,
    link_lost,
    set_health,
    started,
    stays,
    waiting,
)
from tests.simulation.cluster import address
from tests.simulation.helpers import (
    RETURN_S,
    SERVERS_LOST_S,
    SPREAD_S,
    dns_regions,
    start,
    transfer,
)
from tests.simulation.http_clients import request
from tests.simulation.network import network
from tests.simulation.trace import NEAREST

BOOT_S = 12
AWAY_S = 2 * DELAY_S
LONG_DELAY = {"failover_delay": "10s"}  # longer than a restart seems to take after a crash
LONG_AWAY_S = 12
long = pytest.mark.long


def writes_at_dublin(cluster):
    """Return a list that collects the writes that reach Dublin's server from now on."""
    writes = []

    def record(head, _source):
        if head.startswith("POST"):
            writes.append(head)

    cluster.servers["dublin-web-1"].on_request = record
    return writes


def write(cluster, region="dublin"):
    """Write at a region, as soon as it listens, like a client that has its address cached."""
    return cluster.until(lambda: request(cluster, region, "POST"), BOOT_S, poll_s=0.05)


def is_served_by(cluster, region):
    """Whether a write that is sent to Dublin is executed in this region."""
    return request(cluster, "dublin", "POST").body == f"{region}-web-1".encode()


def wait_for_move(cluster):
    cluster.until(lambda: cluster.resolve(edge="edge-2") == ["virginia"], DECIDED_S)


def assert_dublins_site_refuses(cluster):
    writes = writes_at_dublin(cluster)
    assert write(cluster).status == 503
    cluster.wait(BOOT_S)
    with pytest.raises(NoAnswer, match="SERVFAIL"):
        cluster.resolve()
    assert write(cluster).status == 503
    assert writes == []


def page_text(cluster):
    def find():
        sent = (one for one in cluster.trace.notifications if one.status == "firing")
        return [one for one in sent if "may be held" in one.text]

    [found] = cluster.until(find, within_s=30, poll_s=1)
    assert found.level == "page"
    return found.text


# It refuses while it may be held


@pytest.mark.rule(34)
def test_a_drained_primary_that_returns_behind_a_broken_link_takes_no_write(new_cluster):
    cluster = started(new_cluster, has_witness=False)
    with link_lost(cluster):
        with cluster.power_off("dublin"):
            cluster.wait(AWAY_S)
            cluster.output("drain", "dublin", on="edge-2")
        assert_dublins_site_refuses(cluster)
        assert cluster.resolve(edge="edge-2") == ["virginia"]
    cluster.until(lambda: dns_regions(cluster) == STANDBY, BOOT_S)
    cluster.until(lambda: is_served_by(cluster, "virginia"), BOOT_S)


@pytest.mark.parametrize("shares_hosts", [False, pytest.param(True, marks=long)])
def test_a_primary_that_returns_after_the_standby_has_died_waits_for_the_operator(
    new_cluster, shares_hosts
):
    cluster = started(new_cluster, shares_hosts=shares_hosts)
    with contextlib.ExitStack() as later:
        with cluster.power_off("dublin"):
            wait_for_move(cluster)
            later.enter_context(cluster.power_off("virginia"))
        assert_dublins_site_refuses(cluster)
        assert "`gslb undrain dublin`" in page_text(cluster)
        assert "may be held" in cluster.output("status", exit_code=1)
        explained = cluster.output("explain", NEAREST, "--client", "192.0.2.1", "--verbose")
        assert "was away" in explained

        cluster.output("undrain", "dublin")
        cluster.until(lambda: cluster.resolve() == ["dublin"], SPREAD_S)
        cluster.until(lambda: is_served_by(cluster, "dublin"), SPREAD_S)
    # The standby returns with the hold, which the operator has overruled.
    cluster.wait(BOOT_S)
    stays(cluster, PRIMARY, for_s=RETURN_S)
    assert waiting(cluster) == waiting(cluster, "virginia") == []


def test_the_doubt_outlasts_further_starts_and_spares_other_services(new_cluster):
    other = "blog.example.com"  # it has no manual failback
    services = {other: {"regions": ["dublin", "virginia"]}}
    cluster = started(new_cluster, has_witness=False, other_services=services)
    with link_lost(cluster):
        with cluster.power_off("dublin"):
            cluster.wait(AWAY_S)
        assert_dublins_site_refuses(cluster)
        assert request(cluster, "dublin", "POST", Host=other).body == b"dublin-web-1"
        assert cluster.resolve(other) == ["dublin"]

        cluster.kill("virginia", "edge-2", "redis-2")  # nobody hears them anyway
        for has_state in (True, False):
            cluster.kill("dublin")
            if not has_state:
                shutil.rmtree(cluster.nodes["dublin-a"].state_directory)
            cluster.start("dublin")
            assert_dublins_site_refuses(cluster)


def test_with_node_keys_another_regions_node_cannot_end_the_doubt(new_cluster):
    """Its copy of the hold isn't accepted, since it may speak only for its own region."""
    cluster = started(new_cluster, shares_hosts=True)
    with cluster.power_off("dublin"):
        wait_for_move(cluster)
        cluster.wait(SPREAD_S)
        cluster.kill("edge-2")
    assert_dublins_site_refuses(cluster)


def test_a_node_that_was_without_redis_does_not_vouch_before_it_has_listened(new_cluster):
    cluster = started(new_cluster, has_witness=False, store_count=1)
    with cluster.power_off("dublin"):
        cluster.wait(AWAY_S)
        cluster.output("drain", "dublin", on="edge-2")
        cluster.freeze("edge-2")
    writes = writes_at_dublin(cluster)
    cluster.wait(3)
    cluster.thaw("edge-2")
    write(cluster)
    cluster.until(lambda: is_served_by(cluster, "virginia"), BOOT_S)
    assert writes == []


def test_an_undrain_outlasts_a_restart_but_not_the_next_absence(new_cluster):
    """The nodes stay in doubt about a second service, whose primary is Virginia."""
    order = ["virginia", "dublin"]
    other = {
        "regions": order,
        "steering": [{"failover": {"order": order}}],
        "failback": "manual",
    } | LONG_DELAY
    cluster = started(new_cluster, service=LONG_DELAY, other_services={"blog.example.com": other})
    with cluster.power_off("virginia"):
        with cluster.power_off("dublin"):
            cluster.wait(LONG_AWAY_S)
        cluster.wait(BOOT_S)
        cluster.output("undrain", "dublin")
        cluster.wait(LONG_AWAY_S)
        cluster.kill("dublin")
        cluster.start("dublin")
        assert write(cluster).body == b"dublin-web-1"
        with cluster.power_off("dublin"):
            cluster.wait(LONG_AWAY_S)
        assert_dublins_site_refuses(cluster)


def test_tcp_clients_and_secondaries_do_not_get_a_primary_that_may_be_held(new_cluster):
    cluster = configured(new_cluster, has_witness=False)
    secondaries = [{"addresses": [address("clients")]}]
    cluster.file("gslb.yaml").update("zones/example.com", secondaries=secondaries)
    file = cluster.file("dublin.yaml")
    file.append("balancer/listen", {"address": "0.0.0.0:81", "tcp": "db"})
    file.update("balancer/pools", db={"servers": [{"host": address("dublin-web-1"), "port": 80}]})
    start(cluster)
    cluster.wait(SPREAD_S)
    url = f"http://{address('dublin-a')}:81/"
    assert get(url).body == b"dublin-web-1"
    with link_lost(cluster):
        with cluster.power_off("dublin"):
            cluster.wait(AWAY_S)
        assert_dublins_site_refuses(cluster)
        with pytest.raises(NoAnswer, match="closed"):
            get(url)
        assert transfer(cluster) is None
    assert cluster.until(lambda: transfer(cluster), BOOT_S)[1][NEAREST] == "dublin"


def test_an_undrain_from_before_the_absence_does_not_count_with_a_clock_that_is_behind(
    new_cluster, monkeypatch
):
    cluster = started(new_cluster, has_witness=False)
    cluster.output("undrain", "dublin")
    cluster.wait(SPREAD_S)
    with link_lost(cluster):
        with cluster.power_off("dublin"):
            monkeypatch.setattr("gslb.runtime.clock.boot_id", lambda: "the next boot")
            for host in ("dublin-a", "edge-1"):
                network.hosts[host].clock_error_s = -3600
        assert_dublins_site_refuses(cluster)


# A region node without Redis asks the witnesses


def test_a_region_node_that_returns_without_redis_forwards_its_first_write(new_cluster):
    cluster = started(new_cluster)
    with cluster.power_off("dublin"):
        cluster.kill("redis-2")
        wait_for_move(cluster)
    cluster.kill("redis")
    writes = writes_at_dublin(cluster)
    write(cluster)
    cluster.until(lambda: is_served_by(cluster, "virginia"), BOOT_S)
    assert writes == []

    cluster.output("undrain", "dublin", on="edge-2")
    cluster.until(lambda: is_served_by(cluster, "dublin"), SPREAD_S + 2)


def test_a_running_region_node_without_redis_keeps_writes_from_its_recovered_servers(new_cluster):
    cluster = started(new_cluster)
    cluster.kill("redis", "redis-2")
    cluster.wait(CALM_INTERVAL_S)
    set_health(cluster, "dublin", 503)
    cluster.until(lambda: dns_regions(cluster) == STANDBY, SERVERS_LOST_S + DECIDED_S)
    set_health(cluster, "dublin", 200)
    cluster.wait(RETURN_S)
    assert is_served_by(cluster, "virginia")


def test_a_region_node_that_hears_the_edges_forwards_nothing_before_a_hold(new_cluster):
    """Without witnesses, it would assume one. But no edge holds it while they can't reach the standby."""
    cluster = started(new_cluster)
    cluster.kill("redis", "redis-2")
    with cut(cluster, ["edge-1", "edge-2"], ["virginia"]):
        cluster.wait(DECIDED_S)
        set_health(cluster, "dublin", 503)
        cluster.wait(SERVERS_LOST_S + DECIDED_S)
        assert waiting(cluster) == []
        assert not is_served_by(cluster, "virginia")


# It does no harm


@pytest.mark.parametrize(
    ("has_witness", "dead"),
    [(False, ()), (True, ("redis", "redis-2"))],
    ids=["by_redis", "by_a_witness"],
)
def test_a_cluster_that_restarts_as_a_whole_needs_no_operator(new_cluster, has_witness, dead):
    cluster = started(new_cluster, has_witness=has_witness)
    with cluster.power_off("dublin"), cluster.power_off("virginia"):
        cluster.wait(AWAY_S)
    cluster.kill(*dead)
    # Without Redis, the edges listen for longer than a request waits.
    assert write(cluster).status == (503 if dead else 200)
    cluster.until(lambda: is_served_by(cluster, "dublin"), BOOT_S)
    cluster.until(lambda: dns_regions(cluster) == PRIMARY, BOOT_S)
    stays(cluster, PRIMARY, for_s=BOOT_S)
    assert waiting(cluster) == []
    assert cluster.notified("service_down") == []


@pytest.mark.parametrize("node", ["dublin", "edge-1"])
def test_a_restart_within_the_failover_delay_needs_no_other_node(new_cluster, node):
    cluster = started(new_cluster, has_witness=False, service=LONG_DELAY)
    cluster.wait(LONG_AWAY_S)
    cluster.kill("redis", "redis-2")
    for end, after_s in ((cluster.stop, 0), (cluster.kill, LONG_AWAY_S)):
        cluster.wait(after_s)
        end(node)
        cluster.start(node)
        assert write(cluster).body == b"dublin-web-1"
        assert cluster.until(cluster.resolve, BOOT_S) == ["dublin"]


def test_a_crash_of_a_whole_host_is_no_absence_although_the_other_site_is_dead(new_cluster):
    cluster = started(new_cluster, service={"failover_delay": "25s"})
    with cluster.power_off("virginia"):
        cluster.wait(30)
        cluster.kill("edge-1", "dublin")
        cluster.start("edge-1", "dublin")
        assert write(cluster).body == b"dublin-web-1"


def test_without_redis_and_witnesses_a_region_node_believes_the_probes(new_cluster):
    cluster = started(new_cluster, has_witness=False)
    cluster.kill("redis", "redis-2")
    for is_drained in (False, True):
        cluster.kill("dublin")
        cluster.wait(AWAY_S)
        if is_drained:
            cluster.output("drain", "dublin", on="edge-2")  # edge-1 doesn't hear of it
        cluster.start("dublin")
        assert write(cluster).status == (503 if is_drained else 200)
        cluster.wait(BOOT_S)
        assert write(cluster).status == (503 if is_drained else 200)
    cluster.output("undrain", "dublin", on="edge-2")
    cluster.until(lambda: is_served_by(cluster, "dublin"), BOOT_S)


def test_an_edge_that_returns_while_the_other_is_dead_asks_a_region_node(new_cluster):
    cluster = started(new_cluster)
    cluster.kill("edge-1", "edge-2")
    cluster.wait(AWAY_S)
    cluster.start("edge-1")
    assert cluster.until(cluster.resolve, BOOT_S) == ["dublin"]


def test_a_standby_that_has_the_clients_returns_without_the_primarys_site(new_cluster):
    cluster = started(new_cluster)
    with cluster.power_off("dublin"):
        wait_for_move(cluster)
        cluster.wait(SPREAD_S)
        with cluster.power_off("virginia"):
            cluster.wait(AWAY_S)
        assert write(cluster, "virginia").body == b"virginia-web-1"
        assert cluster.until(lambda: cluster.resolve(edge="edge-2"), BOOT_S) == ["virginia"]
