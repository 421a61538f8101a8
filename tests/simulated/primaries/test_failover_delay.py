"""With `failback: manual`, nothing reaches the standby until a failure has lasted (rule 34)."""

import contextlib
import http.client
import re

import pytest

from gslb.balancer.primary_wait import FAILOVER_LAG_S, RESTART_TIMEOUT_S
from gslb.config.schema.services import FAILOVER_DELAY_S
from tests.simulation.active_passive import PRIMARY, STANDBY, set_health, stays, waiting
from tests.simulation.cluster import address
from tests.simulation.helpers import SPREAD_S, configure, dns_regions, share_cookie_key, start
from tests.simulation.http_clients import address_of, request
from tests.simulation.processes import clock
from tests.simulation.programs import HTTP_PORT, Server
from tests.simulation.trace import NEAREST

TARGET = f"{NEAREST}@dublin"
WAIT_MAX_S = RESTART_TIMEOUT_S + FAILOVER_DELAY_S + FAILOVER_LAG_S


def started(new_cluster, second_pool=None, routes=None, *, has_witness=True, **size):
    """Start a cluster. Dublin's pool `other` has `routes`, or one with the match `second_pool`."""
    cluster = new_cluster(edge_count=2, store_count=2, servers_per_region=1, **size)
    configure(cluster, steering=["failover"], failback="manual", frontdoor={"mode": "proxy"})
    share_cookie_key(cluster)
    if not has_witness:
        cluster.file("gslb.yaml").update("probe", witnesses=[])
    if second_pool:
        routes = [{"match": second_pool, "pool": "other"}, {"pool": "web"}]
    if routes:
        cluster.servers["other"] = cluster.add("other", Server, "10.99.0.1")
        file = cluster.file("dublin.yaml")
        servers = [{"host": address("other"), "port": HTTP_PORT}]
        health = {"type": "http", "path": "/health"}
        file.update("balancer/pools", other={"servers": servers, "health": health})
        file.update("balancer", routes=routes)
    start(cluster)
    cluster.wait(SPREAD_S)
    return cluster


def send(cluster, method, to="dublin", path="/"):
    """Send a request. The result waits for the name of its server, or else the status."""
    connection = http.client.HTTPConnection(address_of(cluster, to), timeout=WAIT_MAX_S + 10)
    connection.request(method, path, headers={"Host": NEAREST})

    def result():
        with contextlib.closing(connection):
            response = connection.getresponse()
            return response.read().decode() if response.status == 200 else response.status

    return result


def post(cluster, to="dublin", path="/"):
    return send(cluster, "POST", to, path)


def writes_at_standby(cluster):
    return sum(head.startswith("POST") for head in cluster.servers["virginia-web-1"].requests)


def countdown_s(cluster, on):
    return int(re.search(r"leave dublin in (\d+) s", " ".join(cluster.status(on).notices))[1])


FAULTS = pytest.mark.parametrize(
    ("victim", "entry"), [("dublin-web-1", "dublin"), ("dublin", "edge-1")], ids=["pool", "node"]
)


@pytest.mark.long
@FAULTS
def test_requests_wait_for_a_primary_that_returns_in_time(new_cluster, victim, entry):
    cluster = started(new_cluster)
    cluster.kill(victim)
    cluster.wait(0.1)
    early = post(cluster, entry)
    stays(cluster, PRIMARY, for_s=8)
    late = post(cluster, entry)
    cluster.wait(8)
    cluster.start(victim)
    assert [early(), late()] == ["dublin-web-1"] * 2
    stays(cluster, PRIMARY, for_s=10)
    assert waiting(cluster) == []


@pytest.mark.long
@FAULTS
def test_waiting_requests_move_with_the_hold_which_pages(new_cluster, victim, entry):
    cluster = started(new_cluster, round_trip_s=0.4)
    failed_s = clock.elapsed_s
    cluster.kill(victim)
    cluster.wait(0.5)
    write = post(cluster, entry)
    cluster.wait(10)
    for node in ("edge-1", "virginia"):
        left_s = failed_s + FAILOVER_DELAY_S - clock.elapsed_s
        assert countdown_s(cluster, node) == pytest.approx(left_s, abs=4)
        assert "now go to" not in str(cluster.status(node).impact)

    assert write() == "virginia-web-1"
    assert 0 <= clock.elapsed_s - failed_s - FAILOVER_DELAY_S < FAILOVER_LAG_S
    assert waiting(cluster) == [TARGET]
    cluster.until(lambda: cluster.notified("region_held") == [("firing", "dublin")], within_s=10)
    [page] = [one for one in cluster.trace.notifications if one.rule == "region_held"]
    assert page.level == "page"
    cluster.output(*re.search(r"`gslb (.+?)` ends this alert", page.text)[1].split())
    cluster.until(lambda: "region_held" not in dict(cluster.problems()), within_s=5)
    assert dns_regions(cluster) == STANDBY


@pytest.mark.parametrize("command", ["drain dublin", f"override force down {TARGET}"])
def test_an_operator_need_not_wait_for_the_failover_delay(new_cluster, command):
    cluster = started(new_cluster)
    cluster.kill("dublin-web-1")
    cluster.wait(8)
    write = post(cluster)
    ordered_s = clock.elapsed_s
    cluster.output(*command.split())
    assert write() == "virginia-web-1"
    assert clock.elapsed_s - ordered_s < 2 * SPREAD_S
    cluster.until(lambda: dns_regions(cluster) == STANDBY, SPREAD_S)


@pytest.mark.parametrize("command", [pytest.param("", marks=pytest.mark.long), "drain dublin"])
def test_reads_at_a_frozen_node_move_with_the_clients_but_writes_stay(new_cluster, command):
    cluster = started(new_cluster)
    cluster.freeze("dublin")
    read, write = send(cluster, "GET", "edge-1"), post(cluster, "edge-1")
    cluster.until(lambda: cluster.status().notices, within_s=FAILOVER_DELAY_S)
    if command:
        cluster.output(*command.split())
    cluster.until(lambda: dns_regions(cluster) == STANDBY, WAIT_MAX_S)
    moved_s = clock.elapsed_s
    assert read() == "virginia-web-1"
    assert clock.elapsed_s - moved_s < SPREAD_S
    cluster.wait(SPREAD_S)
    assert writes_at_standby(cluster) == 0
    cluster.thaw("dublin")
    write()


@pytest.mark.long
def test_an_edge_that_starts_during_the_failover_delay_waits_for_its_end(new_cluster):
    cluster = started(new_cluster)
    cluster.kill("dublin")
    cluster.wait(13)
    cluster.kill("edge-2")
    cluster.start("edge-2")
    assert cluster.until(lambda: cluster.resolve(edge="edge-2"), 5, poll_s=0.02) == ["dublin"]
    stays(cluster, PRIMARY, for_s=3)
    cluster.until(lambda: dns_regions(cluster) == STANDBY, within_s=12)


@pytest.mark.rule(34)
def test_a_dead_pool_beside_that_of_another_site_causes_a_hold(new_cluster):
    cluster = started(new_cluster, {"host": "other.example.org"})
    cluster.kill("dublin-web-1")
    cluster.wait(0.1)
    write = post(cluster)
    cluster.wait(FAILOVER_DELAY_S - 1)
    assert writes_at_standby(cluster) == 0
    assert write() == "virginia-web-1"
    assert waiting(cluster, "dublin") == [TARGET]
    assert request(cluster, "dublin", Host="other.example.org").body == b"other"


@pytest.mark.long
def test_the_loss_of_one_of_its_pools_pages_with_the_command_that_moves_a_service(new_cluster):
    cluster = started(new_cluster, {"path": "/api"})
    cluster.servers["other"].statuses["/health"] = 503
    cluster.wait(5 + RESTART_TIMEOUT_S)
    assert post(cluster, path="/api")() == "other"  # the pool fails open, since nothing moves
    cluster.kill("other")
    cluster.wait(0.1)
    assert post(cluster, path="/api")() == 502
    assert dns_regions(cluster) == PRIMARY

    [page] = [one for one in cluster.trace.notifications if one.rule == "service_down"]
    assert page.level == "page"
    cluster.output(*page.text.rpartition("run: gslb")[2].split())
    cluster.wait(SPREAD_S)
    assert [post(cluster, path=path)() for path in ("/", "/api")] == ["virginia-web-1"] * 2


@pytest.mark.long
@pytest.mark.parametrize(
    ("other_routes", "pages"),
    [([], set()), ([{"match": {"host": "other.example.org"}, "pool": "other"}], {"servers_down"})],
    ids=["canary", "also_the_only_pool_of_another_site"],
)
def test_a_lost_pool_pages_only_if_a_route_has_none_left(new_cluster, other_routes, pages):
    cluster = started(new_cluster, routes=[*other_routes, {"pools": {"web": 50, "other": 50}}])
    cluster.kill("other")
    for _ in range(12):
        assert post(cluster)() == "dublin-web-1"
        cluster.wait(1)
    problems = cluster.status().problems
    assert [one.rule for one in problems] == ["servers_down"]
    assert {one.rule for one in problems if one.level == "page"} == pages


@pytest.mark.long
@pytest.mark.parametrize(
    ("options", "is_forwarded"),
    [({}, True), ({"nodes_per_region": 2}, False), ({"second_pool": {"host": "b.example"}}, False)],
    ids=["alone", "sibling", "region_is_up"],
)
def test_without_redis_and_witnesses_a_node_forwards_only_if_edges_must_have_moved(
    new_cluster, options, is_forwarded
):
    cluster = started(new_cluster, has_witness=False, **options)
    cluster.kill("redis", "redis-2", "dublin-web-1")
    cluster.wait(0.1)
    write = post(cluster)
    if is_forwarded:
        cluster.until(lambda: dns_regions(cluster) == STANDBY, WAIT_MAX_S)
        assert writes_at_standby(cluster) == 0
    assert write() == ("virginia-web-1" if is_forwarded else 503)


@pytest.mark.long
def test_without_redis_and_edges_a_node_does_not_forward(new_cluster):
    """The standby still probes the node, but only an edge can set a hold."""
    cluster = started(new_cluster)
    cluster.kill("redis", "redis-2", "edge-1", "edge-2", "dublin-web-1")
    cluster.wait(0.1)
    assert post(cluster)() == 503
    assert writes_at_standby(cluster) == 0


def test_a_standby_without_servers_passes_late_clients_to_the_primary(new_cluster):
    cluster = started(new_cluster)
    set_health(cluster, "virginia", 503)
    cluster.wait(5 + RESTART_TIMEOUT_S)
    assert request(cluster, "virginia", "POST").body == b"dublin-web-1"
