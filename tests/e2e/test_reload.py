"""Reloads and the processes of a node. The other cases are in tests/simulated/configuration/test_reload.py."""

import os
import shutil
import signal

import pytest

from tests.support.clusters.sandbox import running, until
from tests.support.geo.small_geo import small_geo

pytestmark = [pytest.mark.e2e]
STEERING = "services/www.example.com/steering"
NEW_YORK = "128.112.0.0/24"


def pids(box):
    return {process["title"]: process["pid"] for process in box.status()["processes"]}


def wait_for_all_processes(box):
    until(lambda: all(process["ready"] for process in box.status()["processes"]), 20, "the edge")


@pytest.mark.slow
def test_a_new_control_continues_with_the_active_configuration_and_gets_signals(small):
    file = small.file("gslb.yaml")
    file.add("reload", {"moves_max": "100%"})
    file.update("services/www.example.com", failback="immediate")
    with running(small.cluster(), "edge-1") as cluster:
        wait_for_all_processes(small)
        assert small.region_of() == "eu-west"
        file.set(STEERING, [{"failover": {"order": ["us-east"]}}])
        assert small.gslb("reload").returncode == 0
        assert small.region_of() == small.front_region() == "us-east"

        file.set(STEERING, ["nearst"])
        old_generation = small.status()["plan_generation"]
        old_control = pids(small)["control"]
        os.kill(old_control, signal.SIGKILL)

        def has_new_plan():
            return all(
                process["pid"] != old_control
                and process["ready"]
                and process["plan_generation"] > old_generation
                for process in small.status()["processes"]
            )

        until(has_new_plan, 20, "the Plan of a new control")
        assert small.region_of() == "us-east"
        assert small.gslb("rollback", "--yes", "--node", small.admin).returncode == 0
        assert small.region_of() == "eu-west"

        file.set(STEERING, [{"failover": {"order": ["us-east", "eu-west"]}}])
        cluster.members["edge-1"].process.send_signal(signal.SIGHUP)
        until(lambda: small.region_of() == "us-east", 10, "the reload by SIGHUP")


@pytest.mark.slow
def test_a_geoip_database_that_is_truncated_in_place_harms_no_process(small):
    database = small.folder / "own.mmdb"
    shutil.copy(small_geo(), database)
    small.constants["control.rollout.geo_updates.CHECK_INTERVAL_S"] = 0.3
    small.file("gslb.yaml").set("geo/database", database)

    def answers_with_nearest_regions():
        return (small.region_of(), small.region_of(NEW_YORK)) == ("eu-west", "us-east")

    with running(small.cluster(), "edge-1"):
        wait_for_all_processes(small)
        until(answers_with_nearest_regions, 20, "the database")
        old_pids = pids(small)
        os.truncate(database, 100_000)  # this would kill every process that has mapped the file
        until(lambda: "own.mmdb" in small.status()["geo_problem"], 15, "the damage to be reported")
        assert answers_with_nearest_regions()
        assert pids(small) == old_pids

        for pid in old_pids.values():
            os.kill(pid, signal.SIGKILL)
        until(lambda: set(pids(small).values()).isdisjoint(old_pids.values()), 20, "new processes")
        until(answers_with_nearest_regions, 10, "the answers of the new processes")
