"""A node that starts late, and can't reach the primary's site yet, doesn't move the cluster (rule 36).

Dublin is the primary and Virginia the standby. Each site has an edge and a Redis. The table of
situations has the plain cases, with users.
"""

import pytest

from gslb.control.failback.record import RETURN_TOGETHER_S
from gslb.health.services.leadership import OUTVOTED_S
from tests.simulation.active_passive import PRIMARY, STANDBY, cut, stays, waiting
from tests.simulation.helpers import (
    RETURN_S,
    SILENT_FAILOVER_S,
    SPREAD_S,
    configure,
    dns_regions,
    keeps,
    node_status,
    share_cookie_key,
    start,
)
from tests.simulation.trace import NEAREST

FIRST_SITE = ("edge-1", "redis", "dublin")
SECOND_SITE = ("edge-2", "redis-2", "virginia")
HOLD_S = 2 * RETURN_TOGETHER_S + SILENT_FAILOVER_S  # an edge holds a silent primary by then
MANUAL = {"failback": "manual", "failover_delay": "0s"}
DELAYED = {"failback": "after 10m"}
CHECK = {"check": {"type": "http", "path": "/health"}}


def prepare(new_cluster, **service):
    cluster = new_cluster(edge_count=2, store_count=2, servers_per_region=1)
    configure(cluster, steering=["failover"], **service)
    share_cookie_key(cluster)
    return cluster


def start_first_site(cluster):
    cluster.start(*FIRST_SITE, "dublin-web-1", "virginia-web-1", "webhook")
    cluster.until(lambda: cluster.resolve() == ["dublin"], within_s=10)


def restart(cluster, edge):
    cluster.kill(edge)
    cluster.start(edge)
    cluster.until(lambda: node_status(cluster, edge)["processes"][0]["ready"], within_s=15)


def wait_for_hold(cluster):
    cluster.until(lambda: waiting(cluster, "edge-2"), HOLD_S, poll_s=1)
    cluster.wait(SPREAD_S)


def assert_primary_keeps_its_clients(cluster):
    cluster.wait(2 * RETURN_S)
    stays(cluster, PRIMARY, for_s=1)
    assert waiting(cluster) == waiting(cluster, "edge-2") == []
    assert cluster.notified("region_held") == []


def assert_standby_keeps_the_clients(cluster):
    cluster.wait(2 * RETURN_S)
    assert dns_regions(cluster) == STANDBY
    assert waiting(cluster) == waiting(cluster, "edge-2") != []


# Manual failback


@pytest.mark.rule(36)
def test_an_edge_that_has_never_reached_the_primary_pages_and_waits_for_a_drain(new_cluster):
    cluster = prepare(new_cluster, **MANUAL)
    cluster.start(*SECOND_SITE, "virginia-web-1", "webhook")
    cluster.until(lambda: cluster.notified("mass_failure"), within_s=40, poll_s=1)
    assert cluster.resolve(edge="edge-2") == PRIMARY[:1]
    status = cluster.output("status", on="edge-2", exit_code=1)
    assert "run `gslb drain dublin`" in " ".join(status.split())
    problems = cluster.api("/cluster", on="edge-2")["problems"]
    [command] = (one["command"] for one in problems if one["rule"] == "mass_failure")
    assert command == "gslb status --all"
    shown = cluster.output(*command.split()[1:], on="edge-2", exit_code=1)
    assert "last probe from edge-2: Connection refused" in " ".join(shown.split())
    assert f"the clients of {NEAREST} are still sent there" in status.splitlines()[0]
    assert not any("now go to" in alert.clients for alert in cluster.trace.notifications)
    explained = cluster.output(
        "explain", NEAREST, "--client", "192.0.2.1", "--verbose", on="edge-2"
    )
    explained = " ".join(explained.split())
    assert "it hasn't answered since that edge started" in explained
    assert "`gslb drain dublin`" in explained
    assert "failover_delay" not in explained
    cluster.output("drain", "dublin", on="edge-2")
    cluster.until(lambda: cluster.resolve(edge="edge-2") == ["virginia"], within_s=2)


@pytest.mark.long
def test_an_edge_that_restarts_after_it_has_seen_the_loss_fails_over_by_itself(new_cluster):
    cluster = prepare(new_cluster, failback="manual")
    start(cluster)
    cluster.wait(RETURN_TOGETHER_S)
    with cluster.power_off("dublin"):
        cluster.wait(2 * SILENT_FAILOVER_S)
        for _ in range(2):
            restart(cluster, "edge-2")
        cluster.until(lambda: cluster.resolve(edge="edge-2") == ["virginia"], 2 * HOLD_S, poll_s=1)


def test_an_edge_remembers_a_loss_while_the_standby_is_not_ready(new_cluster):
    cluster = prepare(new_cluster, **MANUAL)
    start(cluster)
    cluster.kill("virginia-web-1")
    cluster.wait(RETURN_TOGETHER_S)
    with cluster.power_off("dublin"):
        cluster.wait(2 * SILENT_FAILOVER_S)
        restart(cluster, "edge-2")
        cluster.start("virginia-web-1")
        cluster.until(lambda: cluster.resolve(edge="edge-2") == ["virginia"], 2 * HOLD_S, poll_s=1)


def test_an_only_edge_that_has_missed_the_loss_believes_two_other_regions(new_cluster):
    cluster = new_cluster(region_count=3, servers_per_region=1)
    configure(cluster, steering=["failover"], **MANUAL)
    start(cluster)
    cluster.kill("edge-1", "dublin")
    cluster.wait(RETURN_TOGETHER_S)  # until its last heartbeat has expired
    cluster.start("edge-1")
    cluster.until(lambda: cluster.resolve() == ["virginia"], 2 * HOLD_S, poll_s=1)


def test_an_edge_that_is_restarted_during_a_partition_holds_nothing(new_cluster):
    cluster = prepare(new_cluster, **MANUAL)
    start(cluster)
    with cut(cluster, FIRST_SITE, SECOND_SITE):
        cluster.wait(2 * SILENT_FAILOVER_S)
        restart(cluster, "edge-2")
        cluster.wait(HOLD_S)
    assert_primary_keeps_its_clients(cluster)


def test_a_hold_outlasts_a_restart_of_the_only_edge_that_has_it(new_cluster):
    cluster = prepare(new_cluster, **MANUAL)
    start(cluster)
    with cluster.power_off("dublin"):
        wait_for_hold(cluster)
        restart(cluster, "edge-2")
        cluster.until(lambda: cluster.notified("region_held"), within_s=15)
    assert_standby_keeps_the_clients(cluster)


def test_a_brief_failover_is_held_although_the_other_edge_was_never_installed(new_cluster):
    cluster = prepare(new_cluster, **MANUAL)
    cluster.start(*(name for name in cluster.programs if name != "edge-1"))
    cluster.until(lambda: cluster.resolve(edge="edge-2") == ["dublin"], within_s=10)
    cluster.wait(RETURN_S)
    with cluster.partition("dublin"):
        cluster.until(lambda: waiting(cluster, "edge-2"), HOLD_S)
    cluster.until(lambda: cluster.notified("region_held"), within_s=15)
    cluster.wait(2 * RETURN_S)
    assert cluster.resolve(edge="edge-2") == ["virginia"]
    assert cluster.get("dublin").body == b"virginia-web-1"


# Delayed failback


@pytest.mark.long
@pytest.mark.parametrize("service", [DELAYED, DELAYED | CHECK], ids=["region", "check"])
@pytest.mark.parametrize("has_run_before", [False, True], ids=["new", "rebooted"])
def test_a_region_that_an_edge_reaches_late_has_not_recovered(new_cluster, service, has_run_before):
    cluster = prepare(new_cluster, **service)
    if has_run_before:
        start(cluster)
        cluster.kill(*SECOND_SITE)
    else:
        start_first_site(cluster)
    with cut(cluster, FIRST_SITE, SECOND_SITE):
        cluster.start(*SECOND_SITE)
        cluster.until(lambda: cluster.resolve(edge="edge-2") == ["virginia"], HOLD_S)
        cluster.wait(SILENT_FAILOVER_S)
        restart(cluster, "edge-2")
        cluster.wait(2 * SILENT_FAILOVER_S)
    cluster.wait(2 * RETURN_S)
    assert dns_regions(cluster) == PRIMARY
    assert f"{NEAREST}@dublin" not in waiting(cluster)


def test_an_edge_that_restarts_during_an_outage_still_delays_the_failback(new_cluster):
    cluster = prepare(new_cluster, **DELAYED)
    start(cluster)
    with cluster.power_off("dublin"):
        cluster.until(lambda: cluster.resolve(edge="edge-2") == ["virginia"], HOLD_S)
        for _ in range(2):
            restart(cluster, "edge-2")
            cluster.wait(SILENT_FAILOVER_S)
    assert_standby_keeps_the_clients(cluster)


def test_a_service_whose_check_has_failed_still_waits_for_its_failback(new_cluster):
    cluster = prepare(new_cluster, check={"type": "http", "path": "/ready"}, **DELAYED)
    start(cluster)
    cluster.wait(SPREAD_S)
    statuses = cluster.servers["dublin-web-1"].statuses
    statuses["/ready"] = 503
    cluster.until(lambda: dns_regions(cluster) == STANDBY, within_s=10)
    statuses["/ready"] = 200
    assert_standby_keeps_the_clients(cluster)


# Leaders


def prepare_leader(new_cluster):
    """Both regions claim to lead, as before a new database has been made a replica."""
    cluster = new_cluster(edge_count=2, store_count=2, servers_per_region=1)
    configure(cluster, steering=["leader"], check={"type": "http", "path": "/primary"})
    return cluster


def test_a_new_site_that_has_not_reached_the_leader_yet_does_not_vote_it_out(new_cluster):
    cluster = prepare_leader(new_cluster)
    start_first_site(cluster)
    with cut(cluster, ["edge-2", "virginia"], ["dublin"]):  # Redis connects first
        with cut(cluster, FIRST_SITE, SECOND_SITE):
            cluster.start(*SECOND_SITE)
            cluster.until(lambda: cluster.resolve(edge="edge-2") == ["virginia"], within_s=10)
        cluster.until(lambda: cluster.status().nodes.reporting == 4, within_s=10, poll_s=1)
        keeps(cluster, lambda: cluster.resolve() == ["dublin"], OUTVOTED_S / 2)
    keeps(cluster, lambda: cluster.resolve() == ["dublin"], OUTVOTED_S + RETURN_S)
    assert cluster.notified("several_leaders")


def test_an_edge_follows_the_others_if_only_it_reaches_the_old_leader(new_cluster):
    cluster = prepare_leader(new_cluster)
    statuses = cluster.servers["virginia-web-1"].statuses
    statuses["/primary"] = 503
    start(cluster)
    with cut(cluster, ["edge-2", "virginia"], ["dublin"]):
        cluster.wait(SILENT_FAILOVER_S)
        statuses["/primary"] = 200
        cluster.until(lambda: dns_regions(cluster) == STANDBY, OUTVOTED_S + RETURN_S)
