"""Clients return gradually after an outage, and leave an external region without room for them."""

import pytest

from tests.simulation.cluster import address
from tests.simulation.config_edits import remove_redis
from tests.simulation.helpers import (
    BERLIN,
    FAILOVER_S,
    FROZEN_FAILOVER_S,
    RETURN_S,
    configure,
    dns_region,
    explain,
    query,
    region_states,
    start,
    use_other_balancer,
)
from tests.simulation.trace import NEAREST

GERMANY = [f"141.20.{number}.0/24" for number in range(20, 80)]


def started(cluster, *external, failback=None, spillover=None, **probe):
    configure(cluster, **({"spillover": spillover} if spillover else {}))
    cluster.file("gslb.yaml").update("probe", **probe)
    for region in external:
        use_other_balancer(cluster, region)
    if failback:
        cluster.file("dublin.yaml").add("failback", failback)
    start(cluster)
    cluster.wait(5)
    return cluster


def dublin(cluster, on="edge-1"):
    return next(region for region in cluster.status(on).regions if region.name == "dublin")


def shares(cluster, duration_s):
    """Return the shares that dublin has in this time, without repetitions."""
    seen = []
    for _ in range(duration_s):
        if [share := dublin(cluster).weight] != seen[-1:]:
            seen.append(share)
        cluster.wait(1)
    return seen


def events(cluster):
    """Return the states in the events of edge-1 about shares, oldest first."""
    found = reversed(cluster.api("/events")["events"])
    return [one["state"] for one in found if (one["kind"], one["node"]) == ("traffic", "edge-1")]


def wait_for(cluster, state, within_s=RETURN_S):
    cluster.until(lambda: region_states(cluster)["dublin"] == state, within_s)


def outage(cluster, host="dublin", then="up"):
    cluster.kill(host)
    cluster.wait(15)
    cluster.start(host)
    wait_for(cluster, then)


# The return after an outage


@pytest.mark.parametrize("host", ["dublin", "dublin-web-1"], ids=["own", "external"])
@pytest.mark.long
def test_clients_return_over_a_minute_and_the_edges_agree(new_cluster, host):
    cluster = started(new_cluster(edge_count=2), *["dublin"] * (host != "dublin"))
    outage(cluster, host)
    cluster.wait(2)
    assert "slow start 10 %" in dublin(cluster).weight_text
    assert "after an outage" in str(explain(cluster, BERLIN))
    first, second = (
        [dns_region(cluster, subnet, edge=edge) for subnet in GERMANY]
        for edge in cluster.topology.edges
    )
    assert first == second
    assert 0 < first.count("dublin") < len(GERMANY) / 2
    assert shares(cluster, 50) == [0.1, 0.25, 0.4, 0.55, 0.7, 0.85]
    cluster.until(lambda: dublin(cluster).weight == 1, within_s=10, poll_s=1)
    assert {dns_region(cluster, subnet) for subnet in GERMANY} == {"dublin"}
    assert events(cluster) == ["returning", "restored"]


@pytest.mark.long
def test_the_return_begins_when_a_delayed_failback_ends(new_cluster):
    cluster = new_cluster()
    cluster.file("dublin.yaml").add("failback", "after 70s")
    outage(started(cluster), then="draining")
    wait_for(cluster, "up", within_s=71)
    assert shares(cluster, 25) == [0.1, 0.25, 0.4]


def test_without_spillover_all_clients_return_at_once(new_cluster):
    cluster = started(new_cluster(), spillover="off")
    outage(cluster)
    assert (shares(cluster, 3), events(cluster)) == ([1.0], [])


def test_clients_return_gradually_despite_a_restart_of_the_edge_until_no_other_region_is_left(
    new_cluster,
):
    cluster = started(new_cluster())
    cluster.kill("dublin")
    cluster.wait(5)
    cluster.stop("edge-1")
    cluster.start("edge-1")
    cluster.wait(15)
    cluster.start("dublin")
    wait_for(cluster, "up")
    assert dublin(cluster).weight < 1

    cluster.kill("virginia")
    cluster.until(lambda: dublin(cluster).weight == 1, FAILOVER_S)


def test_a_region_gets_all_clients_at_once_when_it_is_new_and_after_a_drain(new_cluster):
    cluster = new_cluster()
    configure(cluster)
    cluster.start(*(name for name in cluster.programs if name != "dublin-a"))
    cluster.wait(15)
    cluster.start("dublin")
    wait_for(cluster, "up")
    assert shares(cluster, 3) == [1.0]

    cluster.output("drain", "dublin")
    cluster.wait(10)
    cluster.output("undrain", "dublin")
    wait_for(cluster, "up")
    assert shares(cluster, 3) == [1.0]


@pytest.mark.parametrize("duration_s", [3, 5, 40])
def test_the_isolation_of_an_edge_is_no_outage(new_cluster, duration_s):
    cluster = new_cluster()
    remove_redis(cluster)
    started(cluster, rise=10)
    # Dublin is lost first, so that it counts as down while the edge is isolated.
    with cluster.partition("edge-1", "dublin"):
        cluster.wait(2)
        with cluster.partition("edge-1", "virginia"):
            cluster.wait(duration_s)
    cluster.wait(15)
    assert set(region_states(cluster).values()) == {"up"}
    assert not cluster.logged("edge-1", "reduced traffic weight")


# Overload of an external region


@pytest.fixture
def external(new_cluster):
    """The first server of each region plays its load balancer. The only node needs no Redis."""
    cluster = new_cluster()
    remove_redis(cluster)
    return started(cluster, "dublin", "virginia")


def test_an_overloaded_region_loses_clients_in_steps_and_stays_up(external):
    balancer = external.servers["dublin-web-1"]
    balancer.delay_s = 0.6
    assert shares(external, 6) == [1.0, 0.85]
    balancer.delay_s = 5.0
    assert shares(external, 5) == [0.85, 0.7]
    balancer.delay_s = 0.6
    external.wait(2)
    balancer.statuses["/health"] = 503
    assert shares(external, 3)[-1] == 0.55
    balancer.delay_s = 0.0
    assert "slow checks" in dublin(external).weight_text
    assert "slow checks" in str(explain(external, BERLIN))
    balancer.statuses["/health"] = 200
    external.wait(2)
    assert shares(external, 42)[-4:] == [0.55, 0.7, 0.85, 1.0]
    assert events(external) == ["overloaded", "restored"]
    assert not external.logged("edge-1", "is down")


def test_slowness_that_all_regions_have_moves_nobody(external):
    for region in external.topology.regions:
        external.servers[f"{region}-web-1"].delay_s = 0.7
    external.wait(30)
    assert events(external) == []


def test_a_region_that_hangs_is_left_after_one_timeout(external):
    external.freeze("dublin-web-1")
    wait_for(external, "down", FROZEN_FAILOVER_S)


def test_a_balancer_that_has_lost_its_servers_is_left_soon_after_a_slow_check(external):
    balancer = external.servers["dublin-web-1"]
    balancer.delay_s = 0.6
    external.wait(2)
    balancer.delay_s = 0.0
    balancer.statuses["/health"] = 503
    wait_for(external, "down", 5 + FAILOVER_S)


def test_a_region_that_dies_while_it_is_overloaded_is_left_at_once(external):
    external.servers["dublin-web-1"].delay_s = 0.6
    external.until(lambda: dublin(external).weight < 1, within_s=6)
    external.kill("dublin-web-1")
    wait_for(external, "down", FAILOVER_S)


@pytest.mark.parametrize(
    "settings", [{"spillover": "off"}, {"failback": "manual"}], ids=["spillover", "failback"]
)
def test_no_timeout_is_excused_if_no_share_can_relieve_the_region(new_cluster, settings):
    cluster = started(new_cluster(), "dublin", "virginia", **settings)
    cluster.servers["dublin-web-1"].delay_s = 0.6
    assert shares(cluster, 6) == [1.0]
    cluster.freeze("dublin-web-1")
    wait_for(cluster, "down", FROZEN_FAILOVER_S)


def test_a_longer_path_with_packet_loss_moves_nobody(external):
    external.set_links(round_trip_s=0.4, loss=0.03)
    external.wait(40)
    assert events(external) == []


# Failed targets of an external region


def with_one_of_three_targets(new_cluster, failback="immediate", **service):
    cluster = new_cluster(servers_per_region=3)
    configure(cluster, **service)
    remove_redis(cluster)
    targets = map(address, cluster.topology.servers_of("dublin"))
    use_other_balancer(cluster, "dublin", *targets, failback=failback)
    use_other_balancer(cluster, "virginia")
    start(cluster)
    cluster.kill("dublin-web-2")
    assert shares(cluster, 5) == [1.0]
    cluster.kill("dublin-web-3")
    cluster.wait(5)
    return cluster


def clients_of_dublin(cluster):
    """Return the share of the networks in Germany that get any of its targets."""
    targets = set(map(address, cluster.topology.servers_of("dublin")))
    return sum(query(subnet=subnet)[0][0] in targets for subnet in GERMANY) / len(GERMANY)


def test_failed_targets_lower_the_share_until_they_return(new_cluster):
    cluster = with_one_of_three_targets(new_cluster)
    assert "45 % (33 % healthy)" in cluster.output("explain", NEAREST, "--client", BERLIN)
    assert cluster.logged("edge-1", "region dublin has a reduced traffic weight")
    assert 0.25 <= clients_of_dublin(cluster) <= 0.75

    cluster.output("override", "force", "up", "dublin")
    assert clients_of_dublin(cluster) == 1
    cluster.output("undrain", "dublin")
    cluster.start("dublin-web-2")
    assert shares(cluster, 10) == [0.45, 1.0]


@pytest.mark.parametrize("settings", [{"spillover": "off"}, {"failback": "manual"}], ids=str)
def test_failed_targets_move_nobody_without_spillover_or_with_a_manual_failback(
    new_cluster, settings
):
    assert clients_of_dublin(with_one_of_three_targets(new_cluster, **settings)) == 1


def test_the_loss_of_half_of_the_targets_moves_clients_and_pages_after_a_minute(new_cluster):
    cluster = new_cluster()
    configure(cluster)
    remove_redis(cluster)
    use_other_balancer(cluster, "dublin", *map(address, cluster.topology.servers_of("dublin")))
    use_other_balancer(cluster, "virginia")
    start(cluster)
    cluster.kill("dublin-web-2")
    cluster.wait(55)
    assert (clients_of_dublin(cluster), cluster.notified("capacity_short")) == (1, [])
    cluster.wait(30)
    assert 0.5 <= clients_of_dublin(cluster) <= 0.8
    assert [one.rule for one in cluster.trace.notifications if one.level == "page"] == [
        "capacity_short"
    ]
    cluster.start("dublin-web-2")
    cluster.until(lambda: dublin(cluster).weight == 1, RETURN_S)
