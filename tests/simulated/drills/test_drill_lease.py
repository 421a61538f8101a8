"""The override of a live drill ends with its command, hides no page, and yields to operators."""

import pytest

from gslb.admin import client
from gslb.admin.operators import fingerprint
from gslb.errors import NodeError
from gslb.tools.drill.lease import LEASE_S, DrillLease, LeaseLost, UnexpectedPage
from tests.simulation.cluster import address
from tests.simulation.helpers import STARTUP_S, configure, start, use_other_balancer
from tests.simulation.network import network
from tests.simulation.processes import clock
from tests.simulation.trace import NEAREST

EDGES = ("edge-1", "edge-2")
TOKEN = "gslb_bob"
SPREAD_S = 3


@pytest.fixture
def distant_cluster(new_cluster, monkeypatch):
    """Create a cluster whose edges accept changes from the test's host."""
    monkeypatch.setenv("GSLB_ADMIN_TOKEN", TOKEN)

    def create(edge_count=2):
        cluster = new_cluster(edge_count=edge_count, servers_per_region=1, round_trip_s=0.3)
        configure(cluster)
        operator = {"token": fingerprint(TOKEN), "scope": "operate"}
        cluster.file("gslb.yaml").add("admin", {"operators": {"bob": operator}})
        cluster.file("gslb.yaml").set("edge/admin/listen", "0.0.0.0:9470")
        return cluster

    return create


@pytest.fixture
def cluster(distant_cluster):
    cluster = distant_cluster()
    start(cluster)
    return cluster


def hold(action="down"):
    lease = new_lease()
    lease.set_override(action)
    return lease


def new_lease():
    return DrillLease([f"http://{address(edge)}:9470" for edge in EDGES], "dublin")


def keep(cluster, lease, duration_s):
    end_s = clock.elapsed_s + duration_s
    while clock.elapsed_s < end_s:
        lease.renew_if_due()
        cluster.wait(1)


def actions(cluster, edges=EDGES):
    """Return the actions of the overrides at these edges, in one list."""
    return [one.action for edge in edges for one in cluster.status(edge).overrides]


def past_overrides(cluster):
    overrides = cluster.api("/history", on="edge-2")["overrides"]
    return [(one["action"], one["to_unix_s"] - one["from_unix_s"]) for one in overrides]


@pytest.mark.parametrize("is_external", [False, True])
@pytest.mark.long
def test_a_drill_needs_no_silence_and_its_renewals_are_not_recorded(distant_cluster, is_external):
    cluster = distant_cluster()
    for region in cluster.topology.regions if is_external else ():
        use_other_balancer(cluster, region)
    start(cluster)

    lease = hold("drain")
    keep(cluster, lease, 30)
    assert cluster.alerts() == {}
    lease.set_override("down")
    keep(cluster, lease, 30)
    assert cluster.alerts() == {}  # not even a pending one
    assert cluster.resolve(edge="edge-2") == ["virginia"]
    [override] = cluster.api("/overrides", on="edge-2")["overrides"]
    assert override["age_s"] == pytest.approx(30, abs=3)

    lease.release()
    cluster.until(lambda: cluster.resolve(edge="edge-2") == ["dublin"], within_s=10)
    cluster.wait(LEASE_S)
    duration_s = pytest.approx(30, abs=3)
    assert past_overrides(cluster) == [("drain", duration_s), ("down", duration_s)]
    assert len(cluster.logged("edge-1", "WARNING override")) == 3
    assert len(cluster.logged("edge-2", "new overrides")) == 3
    assert cluster.trace.notifications == []


@pytest.mark.long
def test_a_killed_drill_returns_the_region_and_hides_no_page(cluster):
    keep(cluster, hold(), 9)
    cluster.kill("virginia")
    cluster.wait(LEASE_S)
    assert actions(cluster) == []
    assert ("firing", "virginia") in cluster.notified("region_down")
    cluster.wait(SPREAD_S)
    assert cluster.resolve(city="new-york") == ["dublin"]
    assert past_overrides(cluster) == [("down", pytest.approx(9 + LEASE_S, abs=3))]
    assert len(cluster.logged("edge-1", "override expired")) == 1


@pytest.mark.long
def test_an_expired_lease_is_not_renewed_but_another_can_begin(cluster):
    lease = hold()
    cluster.wait(LEASE_S)
    with pytest.raises(LeaseLost, match="has expired"):
        lease.renew()
    hold("drain")
    lease.release()
    cluster.wait(SPREAD_S)
    assert actions(cluster) == ["drain", "drain"]


@pytest.mark.long
def test_a_page_ends_the_drill_and_an_operators_silence_stays(cluster):
    cluster.api("/silence", method="POST", body={"rule": "latency"})
    lease = hold()
    keep(cluster, lease, 10)
    cluster.kill("virginia")
    with pytest.raises(UnexpectedPage, match="virginia"):
        keep(cluster, lease, 30)
    lease.release()
    assert actions(cluster, ["edge-1"]) == []
    cluster.until(lambda: cluster.notified("region_down"), within_s=10)
    assert [one["rule"] for one in cluster.api("/alerts")["silences"]] == ["latency"]


@pytest.mark.long
def test_another_edge_takes_over_and_a_ticket_does_not_end_the_drill(distant_cluster):
    cluster = distant_cluster(edge_count=3)
    start(cluster)
    lease = hold()
    keep(cluster, lease, SPREAD_S)
    cluster.freeze("edge-1")
    keep(cluster, lease, 2 * LEASE_S)
    assert cluster.firing("edge-2") == {"node_unreachable"}
    assert actions(cluster, ["edge-2"]) == ["down"]

    lease.release()
    cluster.thaw("edge-1")
    cluster.wait(SPREAD_S)
    assert actions(cluster) == []


def test_the_loss_of_all_edges_is_reported(cluster):
    lease = hold()
    cluster.kill(*EDGES)
    with pytest.raises(LeaseLost, match="no node responds"):
        lease.renew()
    with pytest.raises(NodeError, match="dublin may still be out of service"):
        lease.release()


def set_at_edge_2(cluster, action):
    body = {"target": "dublin", "action": action, "author": "ada"}
    cluster.api("/overrides", on="edge-2", method="POST", body=body)


@pytest.mark.parametrize(("action", "expected"), [("auto", []), ("drain", ["drain", "drain"])])
def test_an_operator_wins_against_later_renewals_even_with_a_slow_clock(
    distant_cluster, action, expected
):
    cluster = distant_cluster()
    network.hosts["edge-2"].clock_error_s = -3600
    start(cluster)
    cluster.api("/overrides", method="POST", body={"target": "dublin", "action": "auto"})
    lease = hold()
    cluster.wait(SPREAD_S)
    with cluster.partition("edge-2", "redis"):
        set_at_edge_2(cluster, action)
        for _ in range(3):
            lease.renew()
    with pytest.raises(LeaseLost, match="ada"):
        keep(cluster, lease, 10)
    lease.release()
    cluster.wait(SPREAD_S)
    assert actions(cluster) == expected


def test_a_lease_replaces_no_override_even_if_that_is_still_on_its_way(cluster):
    with cluster.partition("edge-2", "redis"):
        set_at_edge_2(cluster, "drain")
        cluster.wait(1)
        hold().release()
    cluster.until(lambda: actions(cluster) == ["drain", "drain"], within_s=10)

    lease = new_lease()
    with pytest.raises(LeaseLost, match=r"an override is active: drain dublin by .*ada"):
        lease.set_override("down")
    lease.release()
    assert actions(cluster) == ["drain", "drain"]


def test_a_lease_obeys_the_safety_rules_and_must_expire(cluster):
    cluster.api("/overrides", method="POST", body={"target": "virginia", "action": "drain"})
    with pytest.raises(LeaseLost, match="virginia"):
        hold()
    body = {"target": "dublin", "action": "up", "lease": "0" * 16}
    with pytest.raises(client.NodeRefused, match="a lease must expire"):
        cluster.api("/overrides", method="POST", body=body)


def test_a_late_request_does_not_undo_a_newer_one(cluster):
    for sequence, action in [(0, "drain"), (2, "down"), (1, "drain")]:
        body = {"target": "dublin", "action": action, "for": "20s", "lease": "0" * 16}
        cluster.api("/overrides", method="POST", body=body | {"sequence": sequence})
    assert actions(cluster, ["edge-1"]) == ["down"]


def test_a_maintenance_is_refused_during_a_live_drill(cluster):
    cluster.wait(STARTUP_S)
    hold("drain")
    output = cluster.output("maintenance", NEAREST, "--for", "1h", exit_code=2)
    assert "a live drill is running" in output
