"""The clock of one edge is hours wrong. Drains and ACME records still end on time, on both edges.

The edges are alone with their Redis: with a third node, most clocks would agree.
"""

import re

import dns.rcode
import dns.tsig
import pytest

from tests.simulation.dynamic_updates import CHALLENGE, allow_updates, new_update, txt_records
from tests.simulation.helpers import (
    SPREAD_S,
    configure,
    dns_regions,
    exchange_dns,
    node_status,
    start,
    use_other_balancer,
)
from tests.simulation.network import network
from tests.simulation.processes import clock

EDGES = ("edge-1", "edge-2")
LIFETIME_S = 600
HOUR_S = 3600


@pytest.fixture
def cluster(new_cluster):
    cluster = new_cluster(edge_count=2, servers_per_region=1)
    configure(cluster)
    for region in cluster.topology.regions:
        use_other_balancer(cluster, region)
    allow_updates(cluster)
    cluster.file("gslb.yaml").add("zones/example.com/updates/0/lifetime", f"{LIFETIME_S}s")
    start(cluster)
    cluster.wait(SPREAD_S)
    return cluster


def add_record(text, edge="edge-1"):
    update = new_update()
    update.add(CHALLENGE, 60, "TXT", text)
    assert exchange_dns(update, edge).rcode() == dns.rcode.NOERROR


def set_clock(cluster, error_s):
    """Set the clock of edge-2, and wait until both edges have noticed the difference."""
    network.hosts["edge-2"].clock_error_s = error_s

    def has_noticed(edge):
        alerts = str(node_status(cluster, edge)["alerts"])
        difference = re.search(r"of another node differ by (\d+) s", alerts)
        return difference and abs(int(difference[1]) - abs(error_s)) < 60

    cluster.until(lambda: all(map(has_noticed, EDGES)), within_s=30, poll_s=2)


def assert_drain_ends_at(cluster, end_s):
    for edge in EDGES:
        [override] = node_status(cluster, edge)["overrides"]
        assert override["ends_in_s"] == pytest.approx(end_s - clock.elapsed_s, abs=5)


def drain(cluster, duration_s, on="edge-1"):
    """Drain dublin, and return the time at which the drain should end."""
    cluster.output("drain", "dublin", "--break-glass", "--for", f"{duration_s}s", on=on)
    end_s = clock.elapsed_s + duration_s
    cluster.wait(SPREAD_S)
    return end_s


def test_drains_and_acme_records_end_on_time_whatever_one_clock_shows(cluster):
    assert dns_regions(cluster) == ["dublin"] * 2
    add_record("one")
    end_s = drain(cluster, 600)
    assert dns_regions(cluster) == ["virginia"] * 2
    set_clock(cluster, HOUR_S)
    cluster.kill("edge-2")
    cluster.start("edge-2")  # now the node's own clock is wrong, and not only that of its host
    for error_s in (HOUR_S, -2 * HOUR_S):
        set_clock(cluster, error_s)
        assert dns_regions(cluster) == ["virginia"] * 2
        assert txt_records("edge-1") == txt_records("edge-2") == ["one"]
        assert_drain_ends_at(cluster, end_s)

    with pytest.raises(dns.tsig.PeerBadTime):
        add_record("two", "edge-2")
    add_record("two")
    cluster.wait(SPREAD_S)
    assert txt_records("edge-1") == txt_records("edge-2") == ["one", "two"]

    assert_drain_ends_at(cluster, drain(cluster, 240, on="edge-2"))
    drain(cluster, 2)
    cluster.until(lambda: dns_regions(cluster) == ["dublin"] * 2, within_s=3)

    cluster.kill(*EDGES)
    cluster.wait(LIFETIME_S - 20)
    cluster.start(*EDGES)
    cluster.until(
        lambda: txt_records("edge-1") == txt_records("edge-2") == [], within_s=20, poll_s=1
    )
