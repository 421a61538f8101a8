"""Drills: the fault is real, the report measured, and without health checks it fails; a real cluster is given back."""

import contextlib
import json
import os
import select
import signal
import socket
import subprocess
import sys
import tempfile
from pathlib import Path

import pytest

from gslb.balancer.primary_wait import RESTART_TIMEOUT_S
from gslb.tools.demo.cluster import Cluster
from gslb.tools.demo.ports import free_port
from gslb.tools.drill import clients, run
from tests.support.clusters.sample_edits import serve_https
from tests.support.clusters.sandbox import FORK_SERVER, running, until
from tests.support.config.outside_contacts import OUTSIDE, write_with_outside_contacts
from tests.support.repo.features import example
from tests.support.tls.certificates import Authority

pytestmark = [pytest.mark.e2e, pytest.mark.slow]


@pytest.fixture(autouse=True)
def paced(tmp_path, monkeypatch):
    """A drill's folder is below this test's, and its clients ask less often."""
    monkeypatch.setattr(clients, "PAUSE_S", 0.5)
    monkeypatch.setattr(clients, "WATCH_S", 0.2)
    monkeypatch.setattr(run, "BEFORE_S", 0.5)
    monkeypatch.setattr(run, "BEFORE_MAX_S", 30.0)
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    monkeypatch.setenv("TMPDIR", str(tmp_path))


@pytest.fixture
def box(small):
    return small


def ours(folder):
    """Processes that log to the folder of a drill or demo below this one, as all of its nodes and servers do."""
    found = []
    for one in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):  # it has ended meanwhile
            if str((one / "fd/2").readlink()).startswith(f"{folder}/gslb-d"):
                found.append((one / "cmdline").read_bytes())
    return found


def started(words, folder):
    """A command that runs meanwhile, and prints to the file `output`."""
    with (folder / "output").open("wb") as output:
        return FORK_SERVER.popen(
            words,
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=output,
            env=os.environ,
            start_new_session=False,
        )


def drill(box, *words):
    return box.gslb_here("drill", "eu-west", *words)


def test_a_node_that_exits_at_the_start_is_named_with_its_error(box, monkeypatch):
    start = Cluster.start

    def start_with_a_broken_edge(cluster):
        cluster.members["edge-1"].command.append("--broken")
        start(cluster)

    monkeypatch.setattr(Cluster, "start", start_with_a_broken_edge)
    out = drill(box)
    assert out.exit_code == 2
    assert "edge-1 doesn't start: " in out.stderr
    assert "--broken" in out.stderr


def test_a_local_drill_contacts_nothing_that_is_configured(box, tmp_path):
    folder = tmp_path / "laptop"
    folder.mkdir()
    peer = (OUTSIDE, free_port())
    with socket.create_server(peer) as tcp, socket.socket(type=socket.SOCK_DGRAM) as udp:
        udp.bind(peer)
        box.config = write_with_outside_contacts(folder, peer[1])
        done = box.gslb_here("drill", "west", "--for", "6s")
        assert done.exit_code == 0, done.output
        assert "contacted none of your servers" in done.output
        assert select.select([tcp, udp], [], [], 0)[0] == []
    assert list((folder / "outside").iterdir()) == []


def test_a_region_with_another_balancer_is_drilled_without_touching_it(box):
    (box.config / "eu-west.yaml").write_text(
        "region: eu-west\nlocation: {latitude: 53.34, longitude: -6.26}\ntargets: [192.0.2.10]\n"
        "url: https://eu.example.com\ncheck: {type: http, path: /ready, host: www.example.com}\n"
    )
    assert "--kind kill" in drill(box, "--kind", "servers").stderr
    assert "--kind kill" in drill(box, "--kind", "slow").stderr
    done = drill(box, "--kind", "kill", "--for", "6s", "--json")
    assert done.stdout, done.stderr
    report = json.loads(done.stdout)
    assert done.exit_code == 0, report["violations"]
    assert 0 < report["measurements"]["last_wrong_dns_s"] <= 8
    assert report["measurements"]["recovered_s"] is not None
    assert report["measurements"]["success_before"] > 0.5


def test_clients_that_stay_in_their_fence_are_explained_and_fail_no_drill(box):
    # the first sample client, and this host
    fence = {"countries": {"DE": ["eu-west"]}, "unknown": ["eu-west"]}
    box.file("gslb.yaml").set("services/www.example.com/steering", [{"fence": fence}, "nearest"])
    done = drill(box, "--kind", "kill", "--for", "8s", "--json")
    assert done.stdout, done.stderr
    report = json.loads(done.stdout)
    assert done.exit_code == 0, report["violations"]
    assert "from country DE and unknown location stay in eu-west" in report["notes"][0]


def test_a_manual_failback_with_witnesses_fails_over_in_a_drill_without_redis(box):
    (box.config / "cluster.key").write_text("k" * 64)
    file = box.file("gslb.yaml")
    settings = file.get()
    settings.pop("state", None)
    settings["secrets"] = settings.get("secrets", {}) | {"cluster": {"file": "cluster.key"}}
    settings["probe"] = settings.get("probe", {}) | {"witnesses": [f"{OUTSIDE}:{free_port()}"]}
    settings["edges"] = {"edge-1": {"dns": {"public_addresses": ["127.0.0.2"]}}}
    settings["services"]["www.example.com"] |= {
        "steering": [{"failover": {"order": ["eu-west", "us-east"]}}],
        "failback": "manual",
        "failover_delay": "1s",
        "spillover": "off",
    }
    file.write(settings)
    done = drill(box, "--kind", "kill", "--for", "12s", "--json")
    assert done.stdout, done.stderr
    assert 4 < json.loads(done.stdout)["measurements"]["last_wrong_dns_s"] < 10


def test_a_region_that_loses_its_servers_is_drilled_and_leaves_nothing_behind(box, tmp_path):
    _, *words = example("Failover drills and recovery time").split()
    done = box.gslb_here(*words, "--json")
    assert done.stdout, done.stderr
    report = json.loads(done.stdout)
    assert done.exit_code == 0, report["violations"]
    assert report["ok"] is True
    measurements = report["measurements"]
    assert 0 < measurements["last_wrong_dns_s"] <= 8
    assert 0 <= measurements["detect_s"] <= 8
    assert measurements["recovered_s"] > 0
    assert measurements["requests"] > 20
    assert set(measurements["success"]) == {"TTL-respecting", "TTL-ignoring", "front door"}
    assert min(measurements["success"].values()) >= 0.999
    assert ours(tmp_path) == []


def test_a_slow_region_forwards_its_clients_although_its_checks_pass(box, monkeypatch):
    # The machine may be busy, and all clients would take two minutes to return.
    monkeypatch.setattr(run, "SERVER_FAULT_MIN_S", 40.0)
    monkeypatch.setattr("gslb.tools.drill.report.REACTION_S", 30.0)
    monkeypatch.setattr("gslb.tools.drill.report.MOST_CLIENTS", 0.1)
    done = drill(box, "--kind", "slow", "--json")
    assert done.stdout, done.stderr
    report = json.loads(done.stdout)
    assert done.exit_code == 0, report
    measurements = report["measurements"]
    assert measurements["detect_s"] is None
    assert measurements["failed_early"] > 0
    assert "no response within 2 s" in measurements["failures"][0]
    assert measurements["served_by"]["us-east"] >= 0.9
    assert measurements["recovered_s"] > 0


@pytest.mark.needs("redis-server")
def test_without_health_checks_it_fails(box):
    """The proof that it measures gslb and not itself: nothing is told to the nodes but by the network."""
    box.file("gslb.yaml").set("probe/fall", 100)
    done = drill(box, "--kind", "partition", "--for", "4s", "--json")
    assert done.exit_code == 1, done.stderr
    assert "DNS still returned eu-west at the end" in json.loads(done.stdout)["violations"]


@pytest.mark.parametrize(
    ("command", "number", "code"),
    [
        (["drill", "eu-west", "--for", "60s"], signal.SIGINT, 1),
        (["drill", "eu-west"], signal.SIGHUP, 129),
    ],
)
def test_interrupted_drill_leaves_no_processes_or_temp_files(box, tmp_path, command, number, code):
    words = [sys.executable, "-m", "gslb", *command, "--config", str(box.config)]
    process = started(words, tmp_path)
    try:
        until(lambda: len(ours(tmp_path)) > 5, 60, "the cluster starts")
        process.send_signal(number)
        assert process.wait(60) == code, (tmp_path / "output").read_text()
    finally:
        process.kill()
    assert ours(tmp_path) == []
    assert list(tmp_path.glob("gslb-*")) == []


def serve_only_a_login_page_over_https(box):
    """As a real service may: by certificates of a private authority, and with 404 for all paths but one."""
    authority = Authority(box.folder / "keys")
    issued = authority.issue("www.example.com", "127.0.0.1")
    for region in ("eu-west", "us-east"):
        serve_https(box, region, issued)
        box.file(f"{region}.yaml").set("balancer/routes/0/match", {"path": "/login"})
    box.file("gslb.yaml").add("probe/ca", authority.file)


def test_a_real_cluster_is_drilled_with_an_override_that_is_removed_afterwards(box, tmp_path):
    serve_only_a_login_page_over_https(box)
    box.file("gslb.yaml").update("services/www.example.com", spillover="off")
    with running(box.cluster()) as members:
        box.wait_ready()
        box.file("gslb.yaml").add(
            "services/www.example.com/drill", {"path": "/login", "expect": 200}
        )
        assert box.gslb("reload", "--skip-canary").returncode == 0
        done = drill(box, "--live", "--for", "3s", "--json")
        assert done.exit_code == 3, done.stdout + done.stderr  # it has no clients
        report = json.loads(done.stdout)
        assert any("www.example.com/login" in text for text in report["checked"])
        assert report["dashboard_url"].startswith(f"{box.admin}/#time/")
        assert box.status()["overrides"] == []
        assert (
            json.loads(box.gslb("alerts", "--json", "--node", box.admin).stdout)["node"]["silences"]
            == []
        )
        words = [
            sys.executable,
            "-m",
            "gslb",
            "drill",
            "eu-west",
            "--live",
            "--node",
            box.admin,
            "--config",
            str(box.config),
        ]
        ended = started(words, tmp_path)
        try:
            until(lambda: box.status()["overrides"] != [], 20, "the drill begins")
        finally:
            ended.terminate()
        assert ended.wait(60) == 143
        assert box.status()["overrides"] == []
        members.kill("us-east-backends")
        until(
            lambda: box.status()["regions"]["us-east"]["state"] == "down",
            10 + RESTART_TIMEOUT_S,
            "another region is lost",
        )
        refused = drill(box, "--live")
        assert refused.exit_code == 1
        assert "region us-east is down" in refused.stdout
        assert box.status()["overrides"] == []


@pytest.mark.parametrize(
    ("words", "message"),
    [
        (("--for", "1s"), "a drill lasts from 3 s"),
        (("--node", "http://127.0.0.1:1"), "add --live"),
        (("--live", "--service", "www.example.com"), "remove --service"),
        (("--kind", "explode"), "'explode' is not one of"),
        (("--kind", "down"), "without --live, --kind is one of kill"),
        (("--kind", "kill", "--live"), "with --live, --kind is one of down, drain"),
    ],
)
def test_invalid_drill_arguments_exit_with_code_2(box, words, message):
    done = box.gslb("drill", "eu-west", *words)
    assert done.returncode == 2
    assert message in done.stderr
