"""`gslb demo --once`, as a user runs it. test_live_demo.py has the demo itself."""

import json
import socket

import pytest

from gslb.tools.demo.cluster import Cluster
from gslb.tools.drill import clients, run

pytestmark = [pytest.mark.e2e, pytest.mark.slow]


def test_once_runs_a_drill_without_redis_and_reports_json(small, monkeypatch):
    monkeypatch.setattr("gslb.cli.demo.DRILL_S", 6.0)
    monkeypatch.setattr(clients, "PAUSE_S", 0.5)
    monkeypatch.setattr(clients, "WATCH_S", 0.2)
    monkeypatch.setattr(run, "BEFORE_S", 0.5)
    monkeypatch.setattr(run, "BEFORE_MAX_S", 30.0)
    out = small.gslb_here("demo", "--once", "--json")
    assert out.exit_code == 0, out.stdout + out.stderr
    report = json.loads(out.stdout)
    assert (report["ok"], report["region"], report["kind"]) == (True, "eu-west", "servers")


def test_a_node_that_exits_at_the_start_is_named_with_its_error(small, monkeypatch):
    start = Cluster.start

    def start_with_a_broken_edge(cluster):
        cluster.members["edge-1"].command.append("--broken")
        start(cluster)

    monkeypatch.setattr(Cluster, "start", start_with_a_broken_edge)
    out = small.gslb_here("demo", "--once")
    assert out.exit_code == 2
    assert "edge-1 doesn't start: " in out.stderr
    assert "--broken" in out.stderr


def test_a_busy_port_is_named(sandbox):
    with socket.socket() as taken:
        taken.bind(("127.0.0.1", sandbox.ports["8102"]))
        taken.listen()
        out = sandbox.gslb("demo", "--once")
    assert out.returncode == 2
    assert f"{sandbox.ports['8102']}): address already in use" in out.stderr


def test_a_configuration_without_a_front_door_is_refused(sandbox):
    sandbox.file("gslb.yaml").remove("edge/frontdoor")
    out = sandbox.gslb("demo", "--once")
    assert out.returncode == 2
    assert "the demo needs a front door" in out.stderr
