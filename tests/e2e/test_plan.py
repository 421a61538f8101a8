"""`gslb plan` tells what new files would change; a reload that changes too much for clients needs confirmation."""

import contextlib
import itertools
import json
import os
import shutil
import signal

import pytest

from gslb.steering.geo.database import Database
from gslb.tools.geoip.mmdb import MmdbHeader, serialize
from tests.support.mmdb_tree import tree_of
from tests.support.sandbox import running, until
from tests.support.small_geo import small_geo
from tests.support.small_sandbox import SmallSandbox

pytestmark = [pytest.mark.e2e, pytest.mark.slow]


@pytest.fixture
def sandbox(tmp_path):
    box = SmallSandbox(tmp_path, ap_south=True)
    box.constants["control.rollout.geo_updates.CHECK_INTERVAL_S"] = 0.3
    return box


def test_what_new_files_would_change(sandbox):
    old = shutil.copytree(sandbox.config, sandbox.folder / "old")
    with running(sandbox.cluster(), "edge-1"):
        until(lambda: bool(sandbox.status()), 20, "the edge")
        same = sandbox.gslb("plan")
        assert same.returncode == 0, same.stderr
        file = sandbox.file("gslb.yaml")
        file.set("services/www.example.com/steering", [{"failover": {"order": ["us-east"]}}])
        file.remove("zones/example.com/records/name=mail,type=AAAA")
        by_node, by_files = (), ("--against", str(old))
        live, files = (
            json.loads(sandbox.gslb("plan", "--json", *how).stdout) for how in (by_node, by_files)
        )
        assert live == files
        assert live["lost"] == {"mail.example.com": ["AAAA"]}
        [west] = [move for move in live["moves"]["www.example.com"] if move["old"] == "eu-west"]
        assert west["new"] == "us-east"
        assert west["countries"]["DE"] > 0.01
        told = sandbox.gslb("plan")
        assert told.returncode == 1
        assert "eu-west" in told.stdout
        assert "mail.example.com: no longer answered for AAAA" in told.stdout
        assert sandbox.status()["reloads"] == {"ok": 0, "refused": 0}
    alone = sandbox.gslb("plan")
    assert alone.returncode == 2
    assert "--against" in alone.stderr


def test_a_dry_run_says_what_a_reload_would_say(sandbox):
    def order(path):
        with contextlib.closing(sandbox.own_socket()) as connection:
            connection.request("POST", path)
            return json.loads(connection.getresponse().read())

    def both():
        """The problems, after a dry run and after the real order."""
        dry = order("/v1/reload?dry_run=yes")
        assert dry["allowed"] is not bool(dry["problems"])
        return dry["problems"], [one["text"] for one in order("/v1/reload").get("problems", ())]

    with running(sandbox.cluster(), "edge-1"):
        until(lambda: sandbox.region_of() == "eu-west", 20, "the edge")
        assert both() == ([], [])
        file = sandbox.file("gslb.yaml")
        file.set("services/www.example.com/steering", [{"failover": {"order": ["us-east"]}}])
        dry, real = both()
        assert dry == real != []
        dry = order("/v1/reload?dry_run=yes&accept=yes")
        assert (dry["allowed"], dry["problems"]) == (True, [])
        assert any(
            "www.example.com: " in text and "eu-west → us-east" in text for text in dry["changes"]
        )
        assert sandbox.region_of() == "eu-west"

        assert "plan_generation" in order("/v1/reload?accept=yes")
        dry = order("/v1/reload/rollback?dry_run=yes")
        assert dry["allowed"] and any("us-east → eu-west" in text for text in dry["changes"])
        assert sandbox.region_of() == "us-east"
        order("/v1/reload/rollback")
        dry, real = both()
        assert dry == real and "has rolled back" in real[0]
        file.add("servicse", file.remove("services"))
        dry, real = both()
        assert dry == real and "servicse" in " ".join(real)


def test_a_reload_that_changes_too_much_needs_confirmation(sandbox):
    def done():
        return sandbox.status()["reloads"]

    with running(sandbox.cluster(), "edge-1") as cluster:
        until(lambda: sandbox.region_of() == "eu-west", 20, "the edge")
        assert "no previous configuration" in sandbox.gslb("reload", "--rollback").stdout
        file = sandbox.file("gslb.yaml")
        file.set("services/www.example.com/steering", [{"failover": {"order": ["us-east"]}}])
        refused = sandbox.gslb("reload")
        assert refused.returncode == 2
        assert "www.example.com: 5" in refused.stdout + refused.stderr  # 55% of the clients
        assert "eu-west → us-east" in refused.stdout + refused.stderr
        assert "gslb reload --accept" in refused.stdout + refused.stderr
        cluster.members["edge-1"].process.send_signal(signal.SIGHUP)
        until(lambda: done() == {"ok": 0, "refused": 2}, 15, "HUP to be refused")
        assert sandbox.region_of() == "eu-west"
        assert sandbox.gslb("reload", "--accept").returncode == 0
        until(lambda: sandbox.region_of() == "us-east", 5, "the new chain")
        assert sandbox.gslb("reload").returncode == 0  # the same again is no change

        # the next control knows it, too
        os.kill(sandbox.status()["processes"][0]["pid"], signal.SIGKILL)
        (sandbox.config / "gslb.yaml").rename(sandbox.folder / "gslb.yaml")
        for _ in range(2):
            until(
                lambda: (
                    sandbox.gslb("reload", "--rollback", "--node", sandbox.admin).returncode == 0
                ),
                20,
                "the way back",
            )
            until(lambda: sandbox.region_of() == "eu-west", 5, "the old chain")
        (sandbox.folder / "gslb.yaml").rename(sandbox.config / "gslb.yaml")
        assert sandbox.gslb("reload", "--accept").returncode == 0

        file.remove("zones/example.com/records/name=mail,type=A")
        assert (
            "mail.example.com" in sandbox.gslb("reload").stdout
        )  # the confirmation was for one reload
        assert done()["refused"] == 1  # by the new control


def test_the_networks_that_asked_lately_count_in_a_comparison(tmp_path):
    """All who ask are in Germany, which has 3% of the addresses."""
    sandbox = SmallSandbox(tmp_path, ap_south=True, tables=True)
    sandbox.constants["node.worker.dns_plane.NETWORKS_INTERVAL_S"] = 0.3
    database = Database(small_geo())
    blocks = ((block, *database.lookup(block << 16, 4)) for block in range(1 << 8, 224 << 8))
    found = (
        block for block, place, length in blocks if place and place.country == "DE" and length <= 16
    )
    german = [*itertools.islice(found, 200)]
    old = shutil.copytree(sandbox.config, sandbox.folder / "old")
    with running(sandbox.cluster(), "edge-1") as cluster:
        until(lambda: sandbox.region_of() == "eu-west", 20, "the edge")
        steering = [{"geo": {"countries": {"DE": ["us-east"]}}}, "nearest"]
        sandbox.file("gslb.yaml").set("services/www.example.com/steering", steering)
        even = json.loads(sandbox.gslb("plan", "--json", "--against", str(old)).stdout)
        # 20% would be accepted
        assert 0 < sum(move["share"] for move in even["moves"]["www.example.com"]) < 0.1

        def asked():
            for block in german:
                sandbox.region_of(f"{block >> 8}.{block & 255}.7.0/24")
            return "www.example.com" in json.loads(sandbox.gslb("plan", "--json").stdout)["recent"]

        until(asked, 40, "a sample of the networks that asked")
        refused = sandbox.gslb("reload")
        assert refused.returncode == 2
        assert "networks that queried it recently move" in refused.stdout + refused.stderr
        assert "networks that queried it recently" in sandbox.gslb("plan").stdout
        cluster.stop()
        cluster.start("edge-1")  # it compares the files in the same way
        until(
            lambda: sandbox.status()["configuration"]["refused"] != "",
            20,
            "the refusal after a restart",
        )
        assert sandbox.region_of() == "eu-west"


def test_a_geo_database_that_moves_everybody_needs_confirmation(sandbox):
    own = sandbox.folder / "own.mmdb"
    shutil.copy(small_geo(), own)
    sandbox.file("gslb.yaml").set("geo/database", own)
    everywhere = [
        {"country": {"iso_code": "IN"}, "location": {"latitude": 19.1, "longitude": 72.9}}
    ]
    with running(sandbox.cluster(), "edge-1"):
        until(lambda: sandbox.region_of() == "eu-west", 20, "the edge")
        own.write_bytes(
            serialize(
                tree_of([(0, 0, 0)], 32), everywhere, MmdbHeader("City", "a test", 1), 4
            ).content
        )
        until(lambda: "gslb reload --accept" in sandbox.status()["geo_problem"], 20, "the refusal")
        assert sandbox.region_of() == "eu-west"
        assert sandbox.gslb("reload").returncode == 2
        control = sandbox.status()["processes"][0]["pid"]
        os.kill(control, signal.SIGKILL)
        until(lambda: sandbox.status()["processes"][0]["pid"] != control, 20, "a new control")
        until(
            lambda: "gslb reload --accept" in sandbox.status()["geo_problem"],
            20,
            "the refusal by the new control",
        )
        assert sandbox.region_of() == "eu-west"
        assert sandbox.gslb("reload", "--accept").returncode == 0
        until(lambda: sandbox.region_of() == "ap-south", 10, "the new database")
        assert sandbox.status()["geo_problem"] == ""
