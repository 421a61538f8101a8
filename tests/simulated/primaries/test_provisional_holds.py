"""A hold from a network partition is withdrawn only if the standby provably has no writes.

Dublin is the primary and Virginia the standby. Each site has an edge and a Redis.
"""

import contextlib
import itertools

import pytest

from gslb.control.overrides.manual_failback import SAME_LOSS_MS
from gslb.control.overrides.service_use import ServiceUseReporter
from gslb.tools.demo.clients import get
from tests.simulation.active_passive import cut, set_health, waiting
from tests.simulation.applications import Shop
from tests.simulation.cluster import address
from tests.simulation.config_edits import use_node_keys
from tests.simulation.helpers import (
    SERVERS_LOST_S,
    SPREAD_S,
    configure,
    reload,
    share_cookie_key,
    start,
    use_other_balancer,
)
from tests.simulation.http_clients import Connection, WebSocket, request
from tests.simulation.network import network
from tests.simulation.trace import NEAREST

DELAY_S = 5
OTHER = "other.example.com"
BOTH_SERVED = "Both dublin and virginia have served"
WATCH_S = 10 + 75  # the TTL, and `timeouts.keepalive`
long = pytest.mark.long


def prepare(new_cluster, *, of_region=False, **size):
    cluster = new_cluster(**{"edge_count": 2, "store_count": 2, "servers_per_region": 1} | size)
    manual = {} if of_region else {"failback": "manual"}
    configure(cluster, steering=["failover"], failover_delay=f"{DELAY_S}s", **manual)
    for region in cluster.topology.regions if of_region else ():
        cluster.file(f"{region}.yaml").add("failback", "manual")
    share_cookie_key(cluster)
    return cluster


def settled(cluster):
    start(cluster)
    cluster.wait(SAME_LOSS_MS / 1000)
    return cluster


def dns_regions(cluster):
    """Return the region of each edge. It has one address for each of its nodes."""
    return ["+".join(set(cluster.resolve(edge=edge))) for edge in cluster.topology.edges]


def use(cluster, seconds, *, writes_at=("dublin",)):
    """Let resolvers ask all edges, and clients write in some regions."""
    for _ in range(seconds):
        dns_regions(cluster)
        for region in writes_at:
            request(cluster, region, "POST")
        cluster.wait(1)


@contextlib.contextmanager
def uplink_lost(cluster, region="virginia", *others, writes_at=("dublin",)):
    """Cut a site off. The block runs when the standby's edge has held the primary."""
    site = [name for name, host in network.hosts.items() if host.site == region] + [*others]
    with cut(cluster, site, sorted(network.hosts.keys() - {*site, "clients"})):
        use(cluster, DELAY_S + 7, writes_at=writes_at)
        assert dns_regions(cluster)[:2] == ["dublin", "virginia"]
        yield
        use(cluster, 3, writes_at=writes_at)


def all_name(cluster, region):
    return set(dns_regions(cluster)) == {region}


def clients_return(cluster):
    """No write of a client of the primary reaches the standby meanwhile."""
    for tries in itertools.count():
        assert tries < 40, dns_regions(cluster)
        assert dns_regions(cluster)[0] == "dublin"
        assert request(cluster, "dublin", "POST").body == b"dublin-web-1"
        if all_name(cluster, "dublin"):
            return
        cluster.wait(0.25)


def hold_stays(cluster, within_s=5):
    cluster.until(lambda: all_name(cluster, "virginia"), within_s)
    cluster.wait(10)
    assert all_name(cluster, "virginia")
    assert waiting(cluster)


def pages(cluster):
    sent = cluster.trace.notifications
    return " ".join(one.text for one in sent if one.level == "page").lower()


# The hold is withdrawn


@pytest.mark.rule(34)
def test_a_resolver_in_the_standby_site_does_not_move_all_clients(new_cluster):
    cluster = settled(prepare(new_cluster))
    with uplink_lost(cluster):
        assert request(cluster, "virginia").body == b"virginia-web-1"
    clients_return(cluster)
    assert cluster.logged("edge-2", "has served throughout")
    assert waiting(cluster) == waiting(cluster, "edge-2") == []

    cluster.wait(WATCH_S + 2)
    assert cluster.logged("edge-2", "is withdrawn")
    request(cluster, "virginia", "POST")  # such as a scanner's
    cluster.wait(5)
    assert all_name(cluster, "dublin")
    assert not cluster.problems()
    assert BOTH_SERVED.lower() not in pages(cluster)


@long
@pytest.mark.parametrize(
    "options",
    [
        {"of_region": True},
        {"nodes_per_region": 2},
        {"region_count": 3, "edge_count": 3},
        {"store_count": 1},
        {"shares_hosts": True},
    ],
    ids=lambda options: next(iter(options)),
)
def test_so_it_is_in_other_clusters(new_cluster, options):
    cluster = prepare(new_cluster, **options)
    use_node_keys(cluster)
    with uplink_lost(settled(cluster)):
        pass
    clients_return(cluster)
    cluster.wait(WATCH_S + 2)
    assert all_name(cluster, "dublin")
    assert cluster.logged("edge-2", "is withdrawn")


@long
def test_two_edges_in_the_standby_site_both_withdraw_their_holds(new_cluster):
    cluster = settled(prepare(new_cluster, edge_count=4))
    with uplink_lost(cluster):
        assert dns_regions(cluster) == ["dublin", "virginia"] * 2
    clients_return(cluster)


@long
def test_the_writes_of_another_service_do_not_count(new_cluster):
    cluster = prepare(new_cluster)
    cluster.file("gslb.yaml").update("services", **{OTHER: {"regions": ["virginia"]}})
    with uplink_lost(settled(cluster)):
        assert request(cluster, "virginia", "POST", Host=OTHER).status == 200
    clients_return(cluster)


# The standby has something that the primary lacks


@pytest.mark.parametrize(
    "write",
    [
        pytest.param(lambda cluster: request(cluster, "virginia", "POST"), id="post"),
        pytest.param(
            lambda cluster: request(cluster, "virginia", "PUT", Host=address("virginia-a")),
            id="no_service",
            marks=long,
        ),
        pytest.param(lambda cluster: WebSocket(cluster, "virginia"), id="websocket", marks=long),
        pytest.param(lambda _: get(f"http://{address('virginia-a')}:81/"), id="tcp", marks=long),
    ],
)
def test_one_write_at_the_standby_keeps_the_hold_and_the_page_names_both(new_cluster, write):
    cluster = prepare(new_cluster)
    listener = {"address": "0.0.0.0:81", "tcp": "web"}
    cluster.file("virginia.yaml").append("balancer/listen", listener)
    cluster.servers["virginia-web-1"] = cluster.add("virginia-web-1", Shop)
    with uplink_lost(settled(cluster)):
        write(cluster)
        use(cluster, 5)
        assert waiting(cluster, "virginia")  # so the hold no longer depends on one edge
    hold_stays(cluster)
    assert BOTH_SERVED.lower() in pages(cluster)

    cluster.output("drain", f"{NEAREST}@dublin")
    cluster.wait(SPREAD_S)
    assert "region_held" not in dict(cluster.problems())


@long
def test_a_write_without_a_response_counts(new_cluster):
    cluster = settled(prepare(new_cluster))
    with uplink_lost(cluster):
        cluster.servers["virginia-web-1"].delay_s = 50
        Connection(cluster, "virginia").send_request("/", "POST")
        cluster.wait(0.1)
        cluster.servers["virginia-web-1"].delay_s = 0
    hold_stays(cluster)


@long
@pytest.mark.parametrize(
    ("size", "node"),
    [({"nodes_per_region": 2}, "virginia-b"), ({"region_count": 3}, "mumbai")],
    ids=["second_node", "third_region"],
)
def test_a_write_at_any_node_of_any_standby_counts(new_cluster, size, node):
    cluster = settled(prepare(new_cluster, **size))
    with uplink_lost(cluster):
        request(cluster, node, "POST")
    hold_stays(cluster)


@pytest.mark.parametrize("after_s", [0, pytest.param(WATCH_S - 5, marks=long)])
def test_a_client_with_a_cached_answer_brings_the_hold_back(new_cluster, after_s):
    cluster = settled(prepare(new_cluster))
    with uplink_lost(cluster):
        pass
    clients_return(cluster)
    cluster.wait(after_s)
    assert request(cluster, "virginia", "POST").body == b"virginia-web-1"
    hold_stays(cluster)
    assert BOTH_SERVED.lower() in pages(cluster)


@long
def test_so_does_one_that_has_kept_its_connection(new_cluster):
    cluster = prepare(new_cluster)
    cluster.file("virginia.yaml").update("balancer", timeouts={"keepalive": "2m"})
    with uplink_lost(settled(cluster)):
        connection = Connection(cluster, "virginia")
        connection.send_request("/")
        connection.read_until(b"-web-1")
    clients_return(cluster)
    cluster.wait(110)
    connection.send_request("/", "POST")
    assert connection.read_until(b"-web-1").endswith(b"virginia-web-1")
    hold_stays(cluster)


# Several services, which may have one database


def with_second_service(cluster, **changes):
    services = cluster.file("gslb.yaml").get()["services"]
    cluster.file("gslb.yaml").update("services", **{OTHER: services[NEAREST] | changes})
    return cluster


def regions_of_both(cluster):
    edges = cluster.topology.edges
    return {cluster.resolve(name, edge=edge)[0] for name in (NEAREST, OTHER) for edge in edges}


@pytest.mark.rule(34)
@pytest.mark.parametrize(
    ("lost", "delay_s"),
    [
        ("dublin", DELAY_S),
        pytest.param("virginia", DELAY_S, marks=long),
        pytest.param("dublin", 4 * DELAY_S, marks=long),
    ],
)
def test_a_write_at_the_standby_keeps_the_holds_of_all_services(new_cluster, lost, delay_s):
    cluster = with_second_service(prepare(new_cluster), failover_delay=f"{delay_s}s")
    with uplink_lost(settled(cluster), lost, writes_at=()):
        assert request(cluster, "virginia", "POST").body == b"virginia-web-1"
        for _ in range(delay_s):
            regions_of_both(cluster)
            request(cluster, "dublin", "POST", Host=OTHER)
            cluster.wait(1)
    hold_stays(cluster)
    assert regions_of_both(cluster) == {"virginia"}


@long
def test_a_service_without_clients_returns_with_the_others(new_cluster):
    cluster = settled(with_second_service(prepare(new_cluster)))
    with uplink_lost(cluster):
        assert regions_of_both(cluster) == {"dublin", "virginia"}
    clients_return(cluster)
    cluster.wait(WATCH_S + 2)
    assert regions_of_both(cluster) == {"dublin"}


@long
def test_the_writes_of_a_service_whose_primary_is_the_standby_do_not_count(new_cluster):
    steering = [{"failover": {"order": ["virginia", "dublin"]}}]
    cluster = with_second_service(prepare(new_cluster), steering=steering, failover_delay="5m")
    with uplink_lost(settled(cluster)):
        assert request(cluster, "virginia", "POST", Host=OTHER).body == b"virginia-web-1"
    clients_return(cluster)


def in_order(*regions):
    return {"regions": list(regions), "steering": [{"failover": {"order": list(regions)}}]}


@long
def test_nor_do_those_of_a_service_that_is_active_in_both_regions(new_cluster):
    cluster = with_second_service(prepare(new_cluster), steering=["nearest"])
    with uplink_lost(settled(cluster)):
        assert request(cluster, "virginia", "POST", Host=OTHER).body == b"virginia-web-1"
    clients_return(cluster)


@long
def test_nor_those_of_a_service_for_which_the_primary_is_a_standby(new_cluster):
    cluster = prepare(new_cluster, region_count=3)
    with_second_service(cluster, **in_order("mumbai", "dublin", "virginia"), failover_delay="1s")
    cluster.file("gslb.yaml").update(f"services/{NEAREST}", **in_order("dublin", "virginia"))
    with uplink_lost(settled(cluster)):
        assert request(cluster, "mumbai", "POST", Host=OTHER).body == b"mumbai-web-1"
    clients_return(cluster)


@long
def test_the_dead_standby_of_a_service_that_has_not_moved_keeps_no_hold(new_cluster):
    cluster = prepare(new_cluster, region_count=3)
    with_second_service(cluster, **in_order("dublin", "mumbai"))
    cluster.file("gslb.yaml").update(f"services/{NEAREST}", **in_order("dublin", "virginia"))
    settled(cluster).kill("mumbai-a")
    cluster.wait(10)
    with uplink_lost(cluster):
        pass
    clients_return(cluster)
    cluster.wait(25)
    assert all_name(cluster, "dublin")


@long
@pytest.mark.parametrize("of_region", [False, True])
@pytest.mark.parametrize("host", [NEAREST, OTHER, None])
def test_services_with_different_delays_end_in_one_region(new_cluster, of_region, host):
    """Only `host` writes at the standby. The primary is idle when the longer delay ends."""
    cluster = with_second_service(prepare(new_cluster, of_region=of_region), failover_delay="25s")
    with uplink_lost(settled(cluster), writes_at=()):
        request(cluster, "dublin", "POST")
        use(cluster, 25, writes_at=())
        if host:
            assert request(cluster, "virginia", "POST", Host=host).body == b"virginia-web-1"
    cluster.wait(WATCH_S + 10)
    assert regions_of_both(cluster) == {"virginia" if host else "dublin"}


@long
def test_the_later_hold_of_the_whole_region_knows_the_primary_of_a_service_that_left(new_cluster):
    cluster = with_second_service(prepare(new_cluster, of_region=True), failover_delay="25s")
    with uplink_lost(settled(cluster), "dublin", writes_at=()):
        assert request(cluster, "virginia", "POST").body == b"virginia-web-1"
        for _ in range(30):
            regions_of_both(cluster)
            request(cluster, "dublin", "POST", Host=OTHER)
            cluster.wait(1)
    hold_stays(cluster)
    assert regions_of_both(cluster) == {"virginia"}


def with_checked_service(cluster, rise=2):
    """With a large `rise`, the second service is up later than the first after a partition."""
    check = {"type": "http", "path": "/other", "interval": "1s", "rise": rise}
    return with_second_service(cluster, check=check)


@long
def test_a_hold_that_stays_for_a_reason_of_its_own_keeps_the_others(new_cluster):
    cluster = settled(with_checked_service(prepare(new_cluster), rise=90))
    with uplink_lost(cluster):
        pass
    use(cluster, 30)
    assert cluster.logged("edge-2", "because it is still down")
    assert regions_of_both(cluster) == {"virginia"}


@long
def test_so_does_one_that_a_second_partition_has_confirmed(new_cluster):
    cluster = with_second_service(prepare(new_cluster), failover_delay="25s")
    with uplink_lost(settled(cluster)):
        use(cluster, 20)
    clients_return(cluster)
    cluster.wait(20)
    with uplink_lost(cluster):
        pass
    hold_stays(cluster)
    assert regions_of_both(cluster) == {"virginia"}


@long
def test_no_hold_is_withdrawn_while_a_late_write_can_confirm_another(new_cluster):
    cluster = settled(with_checked_service(prepare(new_cluster), rise=30))
    with uplink_lost(cluster):
        pass
    clients_return(cluster)
    cluster.wait(WATCH_S + 2)
    assert regions_of_both(cluster) == {"dublin"}
    assert request(cluster, "virginia", "POST", Host=OTHER).body == b"virginia-web-1"
    cluster.wait(10)
    assert regions_of_both(cluster) == {"virginia"}


def reload_all(cluster):
    for node in cluster.nodes:
        reload(cluster, on=node)


@long
def test_a_service_that_is_added_during_the_partition_ends_with_the_others(new_cluster):
    cluster = settled(prepare(new_cluster))
    with uplink_lost(cluster):
        use(cluster, 30)
        reload_all(with_second_service(cluster))
        use(cluster, 20)
    use(cluster, 30)
    assert regions_of_both(cluster) == {"virginia"}


@long
def test_so_does_one_whose_delay_is_shortened_during_it(new_cluster):
    cluster = with_second_service(prepare(new_cluster), failover_delay="5m")
    with uplink_lost(settled(cluster), "dublin", writes_at=()):
        assert request(cluster, "virginia", "POST").body == b"virginia-web-1"
        use(cluster, 40, writes_at=())
        cluster.file("gslb.yaml").update(f"services/{OTHER}", failover_delay=f"{DELAY_S}s")
        reload_all(cluster)
        for _ in range(15):
            regions_of_both(cluster)
            request(cluster, "dublin", "POST", Host=OTHER)
            cluster.wait(1)
    hold_stays(cluster)
    assert regions_of_both(cluster) == {"virginia"}


@long
def test_the_hold_of_a_service_that_failed_before_the_partition_keeps_no_other(new_cluster):
    cluster = settled(with_checked_service(prepare(new_cluster)))
    cluster.servers["dublin-web-1"].statuses["/other"] = 503
    cluster.until(lambda: cluster.resolve(OTHER, edge="edge-2") == ["virginia"], within_s=20)
    cluster.wait(30)
    with uplink_lost(cluster):
        pass
    clients_return(cluster)
    cluster.wait(WATCH_S + 2)
    assert all_name(cluster, "dublin")
    assert cluster.resolve(OTHER) == ["virginia"]


# Silence is no evidence


@long
@pytest.mark.parametrize("node", ["virginia-b", "dublin-b", "edge-2"])
def test_after_a_restart_of_a_node_the_hold_stays(new_cluster, node):
    cluster = settled(prepare(new_cluster, nodes_per_region=2))
    with uplink_lost(cluster):
        cluster.kill(node)
        cluster.start(node)
        cluster.wait(12)
    hold_stays(cluster, within_s=10)


@long
@pytest.mark.parametrize("node", ["virginia-b", "edge-2"])
def test_so_it_does_if_a_node_restarts_while_clients_may_still_come(new_cluster, node):
    cluster = settled(prepare(new_cluster, nodes_per_region=2))
    with uplink_lost(cluster):
        pass
    clients_return(cluster)
    cluster.kill(node)
    cluster.start(node)
    hold_stays(cluster, within_s=15)


@long
@pytest.mark.parametrize("node", ["virginia-b", "mumbai"])
def test_a_standby_node_that_is_not_heard_keeps_the_hold(new_cluster, node):
    cluster = settled(prepare(new_cluster, nodes_per_region=2, region_count=3))
    with uplink_lost(cluster):
        cluster.kill(node)
    hold_stays(cluster, within_s=25)


@long
def test_a_standby_of_an_earlier_version_keeps_the_hold(new_cluster, monkeypatch):
    report = ServiceUseReporter.report
    monkeypatch.setattr(
        ServiceUseReporter,
        "report",
        lambda self: {} if self._context.region == "virginia" else report(self),
    )
    cluster = settled(prepare(new_cluster))
    with uplink_lost(cluster):
        pass
    hold_stays(cluster)


@long
def test_a_region_with_another_balancer_keeps_the_hold(new_cluster):
    cluster = prepare(new_cluster, region_count=3)
    use_other_balancer(cluster, "mumbai")
    with uplink_lost(settled(cluster)):
        pass
    hold_stays(cluster)


@long
def test_so_does_a_standby_whose_clients_bypass_the_proxy(new_cluster):
    cluster = prepare(new_cluster)
    addresses = {"virginia": [address("virginia-a"), address("virginia-web-1")]}
    cluster.file("gslb.yaml").update(f"services/{NEAREST}", addresses=addresses)
    site = [name for name, host in network.hosts.items() if host.site == "virginia"]
    with cut(settled(cluster), site, sorted(network.hosts.keys() - {*site, "clients"})):
        for _ in range(DELAY_S + 10):
            cluster.resolve(edge="edge-2")
            request(cluster, "dublin", "POST")
            cluster.wait(1)
    cluster.wait(15)
    assert waiting(cluster)


# The primary hasn't served throughout


@long
def test_a_primary_that_lost_its_servers_meanwhile_stays_held(new_cluster):
    cluster = prepare(new_cluster)
    with uplink_lost(settled(cluster)):
        cluster.kill("dublin-web-1")
        cluster.wait(SERVERS_LOST_S)
        cluster.start("dublin-web-1")
        cluster.wait(10)
    hold_stays(cluster)


@pytest.mark.parametrize(
    "writes_at",
    [pytest.param((), marks=long), ("virginia",), pytest.param(("dublin", "virginia"), marks=long)],
    ids=["nowhere", "standby", "both"],
)
def test_if_the_primary_site_loses_its_uplink_the_hold_stays(new_cluster, writes_at):
    cluster = settled(prepare(new_cluster, edge_count=3, region_count=3))
    with uplink_lost(cluster, "dublin", writes_at=writes_at):
        use(cluster, 5, writes_at=writes_at)
    hold_stays(cluster)
    assert (BOTH_SERVED.lower() in pages(cluster)) is ("dublin" in writes_at)


@long
def test_a_drain_just_after_a_node_has_started_does_not_wait_for_a_dead_standby(new_cluster):
    cluster = settled(prepare(new_cluster, region_count=3))
    cluster.kill("virginia-a")
    cluster.kill("edge-2")
    cluster.wait(10)
    cluster.start("edge-2")
    cluster.wait(4)
    cluster.output("drain", f"{NEAREST}@dublin", "--break-glass", "--reason", "a test")
    cluster.until(lambda: all_name(cluster, "mumbai"), SPREAD_S)


@long
def test_a_monitor_in_its_site_does_not_outweigh_readers_at_the_standby(new_cluster):
    cluster = settled(prepare(new_cluster, edge_count=3, region_count=3))
    use(cluster, 5)
    with uplink_lost(cluster, "dublin", writes_at=()):
        for region in 5 * ("dublin", "virginia"):
            assert request(cluster, region).status == 200
            cluster.wait(0.5)
    hold_stays(cluster)


@long
def test_one_read_is_enough_if_the_standby_has_had_no_client(new_cluster):
    cluster = settled(prepare(new_cluster))
    with uplink_lost(cluster, writes_at=()):
        request(cluster, "dublin")
        cluster.wait(15)
    clients_return(cluster)


@long
def test_a_request_that_finishes_in_a_held_region_is_no_reason_for_a_page(new_cluster):
    cluster = settled(prepare(new_cluster))
    server = cluster.servers["dublin-web-1"]
    server.delay_s = 25
    connection = Connection(cluster, "dublin")
    connection.send_request("/")
    cluster.wait(0.1)
    server.delay_s = 0
    set_health(cluster, "dublin", 503)
    cluster.until(lambda: all_name(cluster, "virginia"), within_s=18)
    use(cluster, 25, writes_at=["virginia"])
    assert connection.read_until(b"-web-1").endswith(b"dublin-web-1")
    assert BOTH_SERVED.lower() not in pages(cluster)


# Operators


@long
@pytest.mark.parametrize("on", ["edge-1", "edge-2"])
def test_the_drain_of_an_operator_is_never_withdrawn(new_cluster, on):
    cluster = settled(prepare(new_cluster))
    with uplink_lost(cluster):
        cluster.output("drain", f"{NEAREST}@dublin", "--break-glass", "--reason", "a test", on=on)
    cluster.wait(WATCH_S + 10)
    assert all_name(cluster, "virginia")
    assert [one.action for one in cluster.status().overrides] == ["drain"]


@long
def test_a_suspended_hold_does_not_refuse_a_drain_that_expires(new_cluster):
    cluster = settled(prepare(new_cluster))
    with uplink_lost(cluster):
        pass
    clients_return(cluster)
    cluster.output("drain", f"{NEAREST}@dublin", "--for", "1h", on="edge-2")
    hold_stays(cluster)


@long
@pytest.mark.parametrize("on", ["edge-1", "edge-2"])
@pytest.mark.parametrize("target", ["dublin", f"{NEAREST}@dublin"])
def test_an_undrain_ends_a_suspended_hold_for_good(new_cluster, target, on):
    cluster = settled(prepare(new_cluster))
    with uplink_lost(cluster):
        pass
    clients_return(cluster)
    cluster.output("undrain", target, on=on)
    cluster.wait(SPREAD_S)
    request(cluster, "virginia", "POST")
    cluster.wait(10)
    assert all_name(cluster, "dublin")
