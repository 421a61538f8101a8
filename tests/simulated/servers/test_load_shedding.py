"""Servers with an unlimited queue recover from an overload, and those that fail still go down."""

import asyncio

import pytest

from gslb.balancer.primary_wait import RESTART_TIMEOUT_S
from gslb.health import server_verdict
from gslb.health.server_verdict import SLOW_GRACE_S
from tests.simulation import crowds
from tests.simulation.crowds import Crowd, locate_crowds, start_crowds
from tests.simulation.helpers import SERVER_DOWN_S, configure, dns_region, node_status, start
from tests.simulation.processes import clock
from tests.simulation.programs import Server

SERVERS = "dublin-web-1", "dublin-web-2"
SHEDDING = "is overloaded, and gets no new requests"


class QueueingServer(Server):
    """Answers five requests a second with two workers, also if their clients have left."""

    work_s = 0.4
    _free_at = (0.0, 0.0)

    def receive(self, head, transport):
        now = asyncio.get_running_loop().time()
        first, second = sorted(self._free_at)
        done_at = max(now, first) + (0.0 if head.startswith("GET /health") else self.work_s)
        self._free_at = done_at, second
        self._respond(transport, 200, done_at - now)


def with_peak(new_cluster, *, regions=1, peak_s=30, extra_per_s=14, edit=None, **service):
    """Return a cluster at the start of a peak. Dublin usually gets 6 requests a second."""
    cluster = new_cluster(region_count=regions)
    configure(cluster, **service)
    locate_crowds(cluster)
    if edit:
        edit(cluster.file("dublin.yaml"))
    for name in SERVERS:
        cluster.add(name, QueueingServer)
    start(cluster)
    peak_at = clock.elapsed_s + 12
    peak = Crowd("dublin", extra_per_s, from_s=peak_at, until_s=peak_at + peak_s)
    start_crowds(cluster, Crowd("dublin", 6, from_s=0), peak)
    cluster.wait(12)
    return cluster


def wait_for_shedding(cluster):
    cluster.until(lambda: all(cluster.logged("dublin", f"{s} {SHEDDING}") for s in SERVERS), 25)


def results_of_next(cluster, seconds):
    seen = len(cluster.trace.requests)
    cluster.wait(seconds)
    return {request.result for request in cluster.trace.requests[seen:]}


def states(cluster):
    return {server["state"] for server in node_status(cluster, "dublin")["servers"].values()}


@pytest.mark.long
@pytest.mark.parametrize("patience_s", [1.5, 10])
def test_overloaded_servers_stay_up_and_recover(new_cluster, monkeypatch, patience_s):
    monkeypatch.setattr(crowds, "PATIENCE_S", patience_s)
    cluster = with_peak(new_cluster)
    cluster.wait(62)
    assert results_of_next(cluster, 5) == {"200"}
    assert cluster.logged("dublin", SHEDDING)
    assert not cluster.logged("dublin", "is down")


@pytest.mark.long
def test_operators_see_the_overload_and_its_remedy(new_cluster):
    cluster = with_peak(new_cluster)
    wait_for_shedding(cluster)
    cluster.wait(1)
    assert cluster.get("dublin").headers["x-gslb-error"] == "servers_overloaded"
    assert cluster.output("servers", on="dublin").count("overloaded") == 2
    cluster.wait(12)
    (problem,) = cluster.status("edge-1").problems
    assert "set `max_connections` to about 3, or add servers" in problem.text
    assert problem.level == "page"


def test_our_own_timeouts_count_for_clients_that_keep_waiting(new_cluster, monkeypatch):
    monkeypatch.setattr(crowds, "PATIENCE_S", 300)
    timeouts = {"first_byte": "5s"}
    cluster = with_peak(new_cluster, edit=lambda file: file.update("balancer", timeouts=timeouts))
    wait_for_shedding(cluster)
    assert states(cluster) == {"up"}


@pytest.mark.long
def test_overloaded_servers_that_fail_open_recover(new_cluster, monkeypatch):
    monkeypatch.setattr(server_verdict, "UNPASSED_MAX_S", 10)  # so that a short peak outlasts it
    cluster = with_peak(new_cluster, spillover="off")
    cluster.wait(62)
    assert results_of_next(cluster, 5) == {"200"}
    assert cluster.logged("dublin", "fails open")


@pytest.mark.long
def test_load_shedding_can_be_turned_off(new_cluster):
    health = "balancer/pools/web/health"
    cluster = with_peak(new_cluster, edit=lambda file: file.update(health, shed_load=False))
    cluster.wait(25)
    assert results_of_next(cluster, 2) == {"timeout"}


@pytest.mark.parametrize(("busy_s", "patience_s", "work_s"), [(0, 1, 0.1), (6, 10, 0.4)])
def test_a_region_whose_servers_hang_fails_over_as_usual(
    new_cluster, monkeypatch, busy_s, patience_s, work_s
):
    """With impatient clients, this holds only if pages take under half a second, with their queue."""
    monkeypatch.setattr(QueueingServer, "work_s", work_s)
    monkeypatch.setattr(crowds, "PATIENCE_S", patience_s)
    cluster = with_peak(new_cluster, regions=2, peak_s=busy_s)
    cluster.wait(busy_s)
    cluster.freeze(*SERVERS)
    cluster.until(lambda: dns_region(cluster) == "virginia", SLOW_GRACE_S + SERVER_DOWN_S + 1)


@pytest.mark.long
@pytest.mark.parametrize(("fault", "within_s"), [("kill", 4 + RESTART_TIMEOUT_S), ("freeze", 75)])
def test_overloaded_servers_that_fail_go_down(new_cluster, fault, within_s):
    cluster = with_peak(new_cluster, peak_s=20)
    wait_for_shedding(cluster)
    getattr(cluster, fault)(*SERVERS)
    cluster.wait(within_s)
    assert states(cluster) == {"down"}
