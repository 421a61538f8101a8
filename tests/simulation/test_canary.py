"""No change reaches all edges at once: one tries it first, and one command rolls it back on all."""

import time

import pytest

from gslb.admin.client import operator
from gslb.control.cluster.members import DISCOVERY_S
from tests.simulation.cluster import admin_url
from tests.simulation.config_edits import geo_database, send_all_clients_to, use_geo_database

CANARY_S = 4
EDGES = "edge-1", "edge-2"


def new_edges(new_cluster):
    """Return a cluster with two edges, in which a reload may move any number of clients."""
    cluster = new_cluster(edge_count=2, servers_per_region=1)
    cluster.file("gslb.yaml").add("reload", {"canary": f"{CANARY_S}s", "moves_max": "100%"})
    return cluster


def start(cluster):
    cluster.start()
    cluster.wait(DISCOVERY_S + 2)  # until then, a node doesn't rely on the reports of the others
    assert answers(cluster) == ["dublin", "dublin"]
    return cluster


def answers(cluster):
    """Return the region with which each edge answers a client in Berlin."""
    return [region for edge in EDGES for region in cluster.resolve(edge=edge)]


def configuration(cluster, node):
    return cluster.api("/status", on=node)["configuration"]


def deploy_change(cluster):
    send_all_clients_to(cluster, "virginia")
    cluster.deploy()


def assert_second_edge_follows_after_the_canary(cluster):
    """Call this when the first edge has just begun to answer with virginia."""
    cluster.wait(CANARY_S - 0.5)
    assert answers(cluster) == ["virginia", "dublin"]
    cluster.until(lambda: answers(cluster) == ["virginia", "virginia"], within_s=3)


def test_the_second_edge_applies_a_change_when_the_first_one_has_tried_it(new_cluster):
    cluster = start(new_edges(new_cluster))
    deploy_change(cluster)
    assert "then edge-2 can follow" in cluster.output("reload", on="edge-1")
    output = cluster.output("reload", on="edge-2")
    assert "edge-2: waiting: edge-1 is the canary until" in output
    assert "without Redis" not in output
    assert "edge-1 is the canary until" in configuration(cluster, "edge-2")["pending"]
    status = cluster.gslb("status", "--node", admin_url(cluster.nodes["edge-2"]), on="edge-2")
    first_lines = status.stdout.splitlines()[:2]
    assert any(line.startswith("edge-2: the new configuration is pending") for line in first_lines)

    cluster.until(lambda: answers(cluster) == ["virginia", "virginia"], within_s=CANARY_S + 2)
    cluster.wait(1)
    applied_at = {
        event["node"]: event["at"]
        for event in cluster.api("/events", on="edge-2")["events"]
        if (event["kind"], event["state"]) == ("configuration", "applied")
    }
    assert CANARY_S <= applied_at["edge-2"] - applied_at["edge-1"] <= CANARY_S + 2
    first, second = (configuration(cluster, edge) for edge in EDGES)
    assert first == second
    assert (first["refused"], first["pending"]) == ("", "")


@pytest.mark.slow
def test_a_rollback_at_one_edge_reaches_all_nodes_and_is_not_undone_by_a_reload(new_cluster):
    cluster = start(new_edges(new_cluster))
    old_version = configuration(cluster, "edge-1")["version"]
    deploy_change(cluster)
    for node in cluster.nodes:
        cluster.output("reload", "--skip-canary", on=node)
    assert configuration(cluster, "dublin")["version"] != old_version
    assert answers(cluster) == ["virginia", "virginia"]

    cluster.output("rollback", "--yes", on="edge-2")
    cluster.wait(2)
    assert answers(cluster) == ["dublin", "dublin"]
    assert {configuration(cluster, node)["version"] for node in cluster.nodes} == {old_version}
    for edge in EDGES:
        refusal = configuration(cluster, edge)["refused"]
        assert f"{operator()} has rolled back this configuration" in refusal
        reload = cluster.gslb("reload", on=edge)  # as by a tool that finds the same files there
        assert reload.exit_code == 2
        assert "has rolled back" in reload.stdout
    assert answers(cluster) == ["dublin", "dublin"]


@pytest.mark.slow
def test_a_rollback_at_the_waiting_edge_ends_the_canary(new_cluster):
    cluster = start(new_edges(new_cluster))
    deploy_change(cluster)
    for edge in EDGES:
        cluster.output("reload", on=edge)
    assert answers(cluster) == ["virginia", "dublin"]
    cluster.output("rollback", "--yes", on="edge-2")
    cluster.until(lambda: answers(cluster) == ["dublin", "dublin"], within_s=2)
    cluster.wait(CANARY_S)
    assert answers(cluster) == ["dublin", "dublin"]


@pytest.mark.slow
def test_a_change_with_a_problem_stops_at_the_first_edge_until_an_operator_insists(new_cluster):
    cluster = new_edges(new_cluster)
    cluster.file("gslb.yaml").set("reload/canary", "1h")
    start(cluster)
    deploy_change(cluster)
    for edge in reversed(EDGES):  # a tool reloads them in any order
        cluster.nodes[edge].hang_up()
    cluster.until(lambda: answers(cluster) == ["virginia", "dublin"], within_s=2)

    cluster.kill("dublin", "virginia")  # the first edge can't tell whether the change is to blame
    refusal = cluster.until(lambda: configuration(cluster, "edge-2")["refused"], within_s=20)
    assert "edge-1 has had a problem" in refusal
    cluster.start("dublin", "virginia")
    cluster.wait_ready()
    assert ("config_refused", "configuration") in cluster.alerts("edge-2")
    assert cluster.resolve(edge="edge-2") == ["dublin"]

    cluster.output("reload", "--skip-canary", on="edge-2")
    assert cluster.resolve(edge="edge-2") == ["virginia"]
    assert cluster.logged("edge-2", f"{operator()} applies the new configuration at once")


@pytest.mark.slow
def test_without_redis_the_second_edge_waits_as_long_as_the_canary_lasts(new_cluster):
    cluster = start(new_edges(new_cluster))
    cluster.kill("redis")
    cluster.wait(1)
    deploy_change(cluster)
    cluster.output("reload", on="edge-1")
    assert "without Redis the result is unknown" in cluster.output("reload", on="edge-2")
    assert_second_edge_follows_after_the_canary(cluster)


@pytest.mark.slow
def test_an_edge_that_is_killed_while_it_waits_for_the_canary_waits_again(new_cluster):
    cluster = start(new_edges(new_cluster))
    cluster.kill("redis")
    cluster.wait(1)
    deploy_change(cluster)
    results = [cluster.api("/reload", on=edge, method="POST") for edge in EDGES]
    assert [bool(result["pending"]) for result in results] == [False, True]
    cluster.kill("edge-2")
    cluster.start("edge-2")
    assert_second_edge_follows_after_the_canary(cluster)


@pytest.mark.slow
def test_a_new_geoip_database_reaches_one_edge_first(new_cluster, tmp_path):
    cluster = new_edges(new_cluster)
    database = tmp_path / "geo.mmdb"
    use_geo_database(cluster, database, {"0.0.0.0/0": "DE"})
    start(cluster)
    written_at = time.time()
    database.write_bytes(geo_database({"0.0.0.0/0": "US"}))
    cluster.until(lambda: answers(cluster) == ["virginia", "dublin"], within_s=4)
    cluster.until(lambda: answers(cluster) == ["virginia", "virginia"], within_s=CANARY_S + 6)
    cluster.wait(1)
    applied_at = {
        event["node"]: event["at"]
        for event in cluster.api("/events", on="edge-2")["events"]
        if (event["kind"], event["state"]) == ("geo database", "applied")
    }
    assert written_at < applied_at["edge-1"] < applied_at["edge-2"]
    assert applied_at["edge-2"] > written_at + CANARY_S
