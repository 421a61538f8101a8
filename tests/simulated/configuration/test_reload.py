"""A reload or a start applies a good configuration. A bad one changes nothing, and is reported."""

import asyncio
import os

import pytest

from gslb.node.worker.region_plane import RegionPlane
from gslb.tools.demo.clients import query_dns
from tests.simulation.cluster import address, admin_url
from tests.simulation.config_edits import (
    geo_database,
    remove_redis,
    send_all_clients_to,
    set_steering,
    use_geo_database,
)
from tests.simulation.network import DNS_PORT
from tests.simulation.programs import HTTP_PORT
from tests.simulation.trace import NEAREST


@pytest.fixture
def cluster(new_cluster):
    """A cluster without Redis, in which nothing runs yet."""
    cluster = new_cluster(servers_per_region=1)
    remove_redis(cluster)
    return cluster


def status(cluster, node="edge-1"):
    return cluster.api("/status", on=node)


def reload_edge(cluster, *options):
    """Reload the edge, without the command's own check of the files."""
    return cluster.gslb("reload", *options, "--node", admin_url(cluster.nodes["edge-1"]))


def node_status_screen(cluster):
    return cluster.gslb("status", "--node", admin_url(cluster.nodes["edge-1"])).stdout


def restart_edge(cluster):
    cluster.stop("edge-1")
    cluster.deploy()
    cluster.start("edge-1")
    cluster.wait(1)


def start_edge_without_state(cluster, folder):
    return cluster.gslb("edge", "--name", "edge-1", "--state-directory", str(folder / "empty"))


@pytest.mark.rule(12)
def test_a_broken_configuration_changes_nothing_and_a_corrected_one_is_applied(cluster):
    file = cluster.file("gslb.yaml")
    file.set("edge/frontdoor/listen", [f"0.0.0.0:{HTTP_PORT}"])
    file.add("reload", {"moves_max": "100%"})
    set_steering(cluster, {"failover": {"order": ["dublin", "virginia"]}})
    cluster.start()
    cluster.wait(1)

    def generations():
        return [status(cluster, node)["plan_generation"] for node in cluster.nodes]

    def regions_of_dns_and_front_door():
        return [*cluster.resolve(), cluster.get("edge-1").headers["x-gslb-region"]]

    old_generations = generations()
    set_steering(cluster, "nearst")
    cluster.deploy()
    reload = cluster.gslb("reload")
    assert reload.exit_code == 2
    assert all(text in reload.stderr for text in ("gslb.yaml:", "nearst", "nearest"))
    reload = reload_edge(cluster)
    assert reload.exit_code == 2
    assert "nearst" in reload.stdout
    cluster.nodes["edge-1"].hang_up()
    cluster.wait(0.1)
    assert status(cluster)["reloads"] == {"ok": 0, "refused": 2}
    assert generations() == old_generations
    assert regions_of_dns_and_front_door() == ["dublin", "dublin"]

    send_all_clients_to(cluster, "virginia")
    cluster.deploy()
    for node in cluster.nodes:
        cluster.output("reload", on=node)
    assert generations() == [generation + 1 for generation in old_generations]
    assert regions_of_dns_and_front_door() == ["virginia", "virginia"]


def test_a_node_whose_region_has_left_the_configuration_goes_on_and_reports_that(cluster):
    cluster.start("virginia-web-1", "virginia")
    cluster.wait(1)
    cluster.file("virginia.yaml").path.unlink()
    cluster.file("gslb.yaml").set("services", {NEAREST: {"regions": ["dublin"]}})
    cluster.deploy()
    reload = cluster.gslb("reload", on="virginia")
    assert reload.exit_code == 2
    assert "not in the configuration" in reload.stdout
    assert cluster.get("virginia").status == 200
    assert status(cluster, "virginia")["reloads"] == {"ok": 0, "refused": 1}


def reload_with_slow_workers(cluster, monkeypatch, delay_s):
    """Add a header in dublin, whose workers take this long for each new Plan."""
    cluster.start("dublin-web-1", "dublin")
    cluster.wait(1)
    swap = RegionPlane.swap

    async def slow_swap(plane, world):
        if world.plan.balancer.response_fields and not delayed:
            delayed.append(True)
            await asyncio.sleep(delay_s)
        await swap(plane, world)

    delayed = []
    monkeypatch.setattr(RegionPlane, "swap", slow_swap)
    cluster.file("dublin.yaml").update("balancer", response_headers={"set": {"X-New": "yes"}})
    cluster.deploy()
    return cluster.gslb("reload", "--skip-canary", on="dublin")


def test_a_reload_returns_only_once_clients_get_the_change(cluster, monkeypatch):
    assert reload_with_slow_workers(cluster, monkeypatch, 2).exit_code == 0
    assert cluster.get("dublin").headers["x-new"] == "yes"


def test_a_reload_fails_while_a_worker_keeps_the_old_configuration(cluster, monkeypatch):
    reload = reload_with_slow_workers(cluster, monkeypatch, 40)
    assert reload.exit_code == 2
    assert "the previous configuration is still in use" in " ".join(reload.output.split())
    cluster.until(lambda: not status(cluster, "dublin")["configuration"]["refused"], within_s=15)


def test_a_start_applies_a_small_change(cluster):
    cluster.start()
    cluster.wait(1)
    record = {"name": "new", "type": "A", "data": "192.0.2.26"}
    cluster.file("gslb.yaml").update("zones/example.com", records=[record])
    restart_edge(cluster)
    assert status(cluster)["reloads"]["refused"] == 0
    assert cluster.resolve() == ["dublin"]
    assert query_dns((address("edge-1"), DNS_PORT), "new.example.com")[0] == ["192.0.2.26"]


def test_a_start_keeps_the_last_configuration_if_the_new_one_is_risky_or_broken(cluster, tmp_path):
    cluster.start()
    cluster.wait(1)
    send_all_clients_to(cluster, "virginia")
    restart_edge(cluster)
    assert cluster.resolve() == ["dublin"]
    assert status(cluster)["reloads"]["refused"] == 1
    first_line = node_status_screen(cluster).splitlines()[0]
    assert first_line.startswith("edge-1: the new configuration is not in use: ")
    assert "gslb reload --accept" in first_line
    cluster.until(lambda: ("config_refused", "configuration") in cluster.alerts(), within_s=2)
    cluster.output("reload", "--accept", "clients-move")
    assert cluster.resolve() == ["virginia"]
    assert "not in use" not in node_status_screen(cluster)

    set_steering(cluster, "nearst")  # a mistake is on the disk when the host reboots
    restart_edge(cluster)
    assert cluster.resolve() == ["virginia"]
    assert status(cluster)["reloads"]["refused"] == 1
    assert "nearst" in status(cluster)["configuration"]["refused"]
    cluster.output("rollback", "--yes")
    assert cluster.resolve() == ["dublin"]
    restart_edge(cluster)
    assert cluster.resolve() == ["dublin"]
    assert status(cluster)["reloads"]["refused"] == 1

    start = start_edge_without_state(cluster, tmp_path)
    assert start.exit_code == 2
    assert "nearst" in start.stderr


def test_an_edge_uses_its_own_copy_of_a_geoip_database_that_is_damaged_or_gone(cluster, tmp_path):
    database = tmp_path / "geo.mmdb"
    countries = {"0.0.0.0/0": "US", "141.0.0.0/8": "DE"}
    use_geo_database(cluster, database, countries)
    cluster.start()
    cluster.wait(1)

    def assert_nearest_regions():
        assert cluster.resolve(city="berlin") == ["dublin"]
        assert cluster.resolve(city="new-york") == ["virginia"]

    def wait_for_problem():
        assert "geo.mmdb" in cluster.until(lambda: status(cluster)["geo_problem"], within_s=5)
        assert_nearest_regions()

    os.truncate(database, 20)
    wait_for_problem()
    cluster.until(lambda: "config_refused" in [rule for rule, _ in cluster.alerts()], within_s=2)
    restart_edge(cluster)
    wait_for_problem()

    database.write_bytes(geo_database(countries))
    cluster.until(lambda: status(cluster)["geo_problem"] == "", within_s=5)
    assert_nearest_regions()

    database.unlink()
    restart_edge(cluster)
    wait_for_problem()
    cluster.stop("edge-1")
    start = start_edge_without_state(cluster, tmp_path)
    assert start.exit_code == 2
    assert "geo.database: can't read" in start.stderr
