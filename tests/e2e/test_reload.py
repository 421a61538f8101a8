"""HUP and `gslb reload` reload every node; a broken configuration changes nothing and is told."""

import os
import shutil
import signal

import pytest

from gslb.tools.demo.clients import get
from tests.support.sample_edits import without_ap_south
from tests.support.sandbox import running, until
from tests.support.small_geo import small_geo
from tests.support.small_sandbox import SmallSandbox

pytestmark = [pytest.mark.e2e]


def generations(box):
    return [box.status(port)["plan_generation"] for port in ("9470", "9471", "9472")]


def test_reload_broken_files_and_hup(small):
    with running(small.cluster()) as cluster:
        small.wait_ready()
        before = generations(small)

        # broken: told with file and line, nothing changes
        file = small.file("gslb.yaml")
        file.set("services/www.example.com/steering", ["nearst"])
        out = small.gslb("reload")
        assert out.returncode == 2
        assert "gslb.yaml:" in out.stderr and "nearst" in out.stderr and "nearest" in out.stderr
        out = small.gslb("reload", "--node", small.admin)
        assert out.returncode == 2 and "nearst" in out.stdout + out.stderr
        leader = cluster.members["edge-1"].process
        leader.send_signal(signal.SIGHUP)
        until(
            lambda: small.status()["reloads"]["refused"] >= 2,
            10,
            "HUP with broken files to be refused",
        )
        assert generations(small) == before
        assert small.region_of() == "eu-west" and small.front_region() == "eu-west"

        # mended and changed: every node takes it
        file.add("reload", {"moves_max": "100%"})
        file.set("services/www.example.com/steering", [{"failover": {"order": ["us-east"]}}])
        out = small.gslb("reload")
        assert out.returncode == 0, out.stdout + out.stderr
        assert all(now > then for now, then in zip(generations(small), before, strict=True))
        until(
            lambda: small.region_of() == "us-east" and small.front_region() == "us-east",
            5,
            "the new chain",
        )

        # a new control continues with what was accepted, though the files are broken again
        file.set("services/www.example.com/steering", [{"failoover": {"order": ["us-east"]}}])
        before = generations(small)
        control = next(
            one["pid"] for one in small.status()["processes"] if one["role"] == "control"
        )
        os.kill(control, signal.SIGKILL)
        until(
            lambda: all(
                one["pid"] != control and one["ready"] and one["plan_generation"] > before[0]
                for one in small.status()["processes"]
            ),
            20,
            "the Plan of a new control",
        )
        assert small.region_of() == "us-east"

        # HUP
        file.set("services/www.example.com/steering", ["nearest"])
        before = generations(small)
        for name in ("edge-1", "eu-west"):
            cluster.members[name].process.send_signal(signal.SIGHUP)
        until(lambda: small.region_of() == "eu-west", 10, "the chain of before")
        until(lambda: generations(small)[1] > before[1], 10, "HUP to reload a region")


def test_a_geo_database_that_is_overwritten_in_place_changes_nothing(tmp_path):
    sandbox = SmallSandbox(tmp_path, ap_south=True, tables=True)
    own = sandbox.folder / "own.mmdb"
    shutil.copy2(small_geo(), own)  # with its time, so that the cached tables fit
    sandbox.constants["control.rollout.geo_updates.CHECK_INTERVAL_S"] = 0.3
    sandbox.file("gslb.yaml").set("geo/database", own)

    def steers():
        return sandbox.region_of("133.11.0.0/24") == "ap-south" and sandbox.region_of() == "eu-west"

    def processes():
        return {one["title"]: one["pid"] for one in sandbox.status()["processes"]}

    with running(sandbox.cluster(), "edge-1"):
        until(steers, 20, "the nearest regions")
        before = processes()
        os.truncate(own, 100_000)  # would kill every process that has mapped the file
        until(
            lambda: "own.mmdb" in sandbox.status()["geo_problem"],
            15,
            "the damaged file to be reported",
        )
        until(
            lambda: "geo_database" in [one["rule"] for one in sandbox.status()["alerts"]],
            5,
            "an alert",
        )
        assert steers() and processes() == before
        for pid in before.values():
            os.kill(pid, signal.SIGKILL)
        until(lambda: not set(processes().values()) & set(before.values()), 20, "new processes")
        until(steers, 10, "the nearest regions, by new processes")
    with running(sandbox.cluster(), "edge-1"):
        until(steers, 20, "the nearest regions after a restart")
        until(
            lambda: "own.mmdb" in sandbox.status()["geo_problem"],
            15,
            "the damaged file to be reported again",
        )
        own.write_bytes(small_geo().read_bytes())
        until(lambda: sandbox.status()["geo_problem"] == "", 15, "the good file to be read")
        assert steers()
    cluster = sandbox.cluster()
    own.unlink()
    with running(cluster, "edge-1"):
        until(steers, 20, "the nearest regions without the file, by the node's copy")
        until(
            lambda: "own.mmdb" in sandbox.status()["geo_problem"],
            15,
            "the missing file to be reported",
        )
    out = sandbox.gslb(
        "edge", "--name", "edge-1", "--state-directory", str(sandbox.folder / "empty")
    )
    assert out.returncode == 2 and "geo.database: can't read" in out.stderr  # there is no copy


def test_a_node_whose_region_left_the_files_goes_on_and_says_so(sandbox):
    with running(sandbox.cluster(), "ap-south", "ap-south-backends"):
        url = f"http://127.0.0.1:{sandbox.ports['8103']}/"
        until(lambda: get(url, host="www.example.com").status == 200, 20, "ap-south")
        without_ap_south(sandbox)
        out = sandbox.gslb("reload", "--node", f"http://127.0.0.1:{sandbox.ports['9473']}")
        assert out.returncode == 2
        assert "not in the configuration" in out.stdout
        assert get(url, host="www.example.com").status == 200
        assert sandbox.status("9473")["reloads"] == {"ok": 0, "refused": 1}
