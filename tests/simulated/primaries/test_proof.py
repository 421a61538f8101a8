"""A hold needs proof, and is final (rule 34).

Dublin is the primary and Virginia the standby. Each site has an edge and a Redis.
"""

import hashlib
import json

import pytest

from gslb.control.failback.proof import OBJECTION_S
from gslb.control.failback.witnesses import CALM_INTERVAL_S
from tests.simulation.active_passive import (
    DECIDED_S,
    DELAY_S,
    PRIMARY,
    STANDBY,
    link_lost,
    set_health,
    started,
    stays,
    uplink_lost,
    waiting,
)
from tests.simulation.helpers import (
    RETURN_S,
    SERVERS_LOST_S,
    SPREAD_S,
    dns_regions,
)
from tests.simulation.http_clients import request
from tests.simulation.trace import NEAREST
from tests.simulation.witness import WITNESS

TARGET = f"{NEAREST}@dublin"
long = pytest.mark.long


def page(cluster):
    def find():
        sent = cluster.trace.notifications
        return [one for one in sent if one.rule == "mass_failure" and one.status == "firing"]

    [found] = cluster.until(find, within_s=20, poll_s=1)
    assert found.level == "page"
    return found.text


def assert_nobody_has_moved(cluster):
    everywhere = ["dublin"] * len(cluster.topology.edges)
    stays(cluster, everywhere, for_s=2 * RETURN_S)
    assert waiting(cluster) == waiting(cluster, "edge-2") == []


# Nobody moves


@pytest.mark.parametrize(
    "options",
    [
        pytest.param({}, id="two_sites", marks=pytest.mark.rule(34)),
        pytest.param({"has_witness": False}, id="no_witness", marks=long),
        pytest.param({"shares_hosts": True}, id="two_hosts", marks=long),
        pytest.param(
            {"edge_count": 3, "edge_sites": ("dublin", "virginia", "virginia")}, id="most_voters"
        ),
    ],
)
def test_the_standby_does_not_take_over_when_its_own_uplink_fails(new_cluster, options):
    cluster = started(new_cluster, **options)
    with uplink_lost(cluster, "virginia"):
        stays(cluster, ["dublin"] * len(cluster.topology.edges), for_s=DECIDED_S + 2)
    assert_nobody_has_moved(cluster)


def test_a_broken_link_between_the_sites_moves_nobody_and_pages(new_cluster):
    cluster = started(new_cluster)
    with link_lost(cluster):
        text = page(cluster)
        assert "edge-1 still reaches it" in text
        assert "`gslb drain dublin`" in text
        stays(cluster, PRIMARY, for_s=5)
    assert_nobody_has_moved(cluster)


@long
def test_an_objection_outlasts_a_restart_of_its_edge_but_not_the_loss_of_its_site(new_cluster):
    cluster = started(new_cluster)
    with link_lost(cluster):
        cluster.wait(DECIDED_S)
        cluster.kill("edge-1")
        cluster.wait(5)
        cluster.start("edge-1")
        cluster.wait(OBJECTION_S)
        assert dns_regions(cluster) == PRIMARY
        with cluster.power_off("dublin"):
            cluster.until(lambda: waiting(cluster, "edge-2"), OBJECTION_S + DELAY_S + 2, poll_s=1)


@pytest.mark.parametrize(
    ("has_witness", "reason"),
    [
        (False, "only 2 of 4 edges and regions"),
        pytest.param(True, "no witness reaches", marks=long),
    ],
)
def test_without_a_witness_a_lost_site_waits_for_the_operator(new_cluster, has_witness, reason):
    cluster = started(new_cluster, has_witness=has_witness)
    cluster.kill(WITNESS)
    with cluster.power_off("dublin"):
        assert reason in page(cluster)
        assert cluster.resolve(edge="edge-2") == ["dublin"]
        assert "leave dublin in" not in " ".join(cluster.status("edge-2").notices)
        cluster.output("drain", "dublin", on="edge-2")
        cluster.until(lambda: cluster.resolve(edge="edge-2") == ["virginia"], SPREAD_S)
        assert request(cluster, "virginia", "POST").body == b"virginia-web-1"


@long
def test_a_check_that_fails_at_one_edge_only_moves_nobody(new_cluster):
    check = {"check": {"type": "http", "path": "/ready"}}
    cluster = started(new_cluster, has_witness=False, service=check)
    cluster.kill("redis", "redis-2")
    cluster.servers["dublin-web-1"].statuses["/ready"] = 503
    stays(cluster, PRIMARY, for_s=DECIDED_S + 5)
    cluster.start("redis", "redis-2")
    cluster.until(lambda: dns_regions(cluster) == STANDBY, within_s=15)


# The primary is held


@pytest.mark.parametrize("fault", ["power", pytest.param("uplink", marks=long)])
def test_with_a_witness_the_standby_takes_over_from_a_lost_site(new_cluster, fault):
    cluster = started(new_cluster)
    with cluster.power_off("dublin") if fault == "power" else uplink_lost(cluster, "dublin"):
        cluster.until(lambda: cluster.resolve(edge="edge-2") == ["virginia"], DECIDED_S)
        cluster.until(lambda: waiting(cluster, "virginia") == [TARGET], SPREAD_S)
    cluster.until(lambda: dns_regions(cluster) == STANDBY, within_s=10)
    stays(cluster, STANDBY, for_s=2 * RETURN_S)
    assert cluster.notified("mass_failure") == []


@long
def test_a_majority_needs_no_witness(new_cluster):
    cluster = started(new_cluster, has_witness=False, edge_count=3, store_count=3, region_count=3)
    with cluster.power_off("dublin"):
        cluster.until(lambda: cluster.resolve(edge="edge-2") == ["virginia"], DECIDED_S)


def test_a_region_that_reports_its_failure_is_held_although_the_witness_is_dead(new_cluster):
    cluster = started(new_cluster)
    cluster.kill(WITNESS)
    set_health(cluster, "dublin", 503)
    cluster.until(lambda: dns_regions(cluster) == STANDBY, SERVERS_LOST_S + DELAY_S)


def test_an_edge_that_returns_without_redis_learns_of_the_hold_before_it_answers(new_cluster):
    cluster = started(new_cluster)
    cluster.kill("redis", "redis-2")
    with cluster.power_off("dublin"):
        cluster.until(lambda: cluster.resolve(edge="edge-2") == ["virginia"], DECIDED_S)
    cluster.kill("redis")
    assert cluster.until(cluster.resolve, within_s=12, poll_s=0.05) == ["virginia"]
    cluster.output("undrain", "dublin")
    cluster.until(lambda: dns_regions(cluster) == PRIMARY, CALM_INTERVAL_S + RETURN_S)


# The provisional holds of 0.4.0


def restart_with_provisional_hold(cluster):
    path = cluster.nodes["edge-2"].state_directory / "edge-2" / "overrides"
    cluster.output("drain", TARGET, on="edge-2")
    cluster.kill("edge-2")
    saved = json.loads(path.read_bytes().partition(b"\n")[2])
    saved["overrides"][0] |= {"kind": "hold", "is_confirmed": False}
    body = json.dumps(saved).encode()
    path.write_bytes(b"gslb-state 1 %s\n%s" % (hashlib.sha256(body).hexdigest().encode(), body))
    cluster.start("edge-2")
    return cluster.until(lambda: cluster.resolve(edge="edge-2"), within_s=12)


@pytest.mark.parametrize("is_lost", [False, True], ids=["partition", "power"])
def test_a_saved_provisional_hold_is_decided_before_it_is_shared(new_cluster, is_lost):
    cluster = started(new_cluster)
    cluster.kill("redis", "redis-2", WITNESS)
    with cluster.power_off("dublin") if is_lost else link_lost(cluster):
        assert restart_with_provisional_hold(cluster) == ["virginia"]
        cluster.start("redis-2", WITNESS)
        cluster.wait(DECIDED_S + CALM_INTERVAL_S)
        assert waiting(cluster, "virginia") == [TARGET] * is_lost
    cluster.start("redis")
    cluster.until(lambda: dns_regions(cluster) == (STANDBY if is_lost else PRIMARY), within_s=12)
