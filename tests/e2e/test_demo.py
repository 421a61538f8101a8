"""`gslb demo --once`, the rehearsal, as a user runs it. test_live_demo.py has the demo itself."""

import json
import socket

import pytest

from gslb.tools.demo import rehearsal

pytestmark = [pytest.mark.e2e, pytest.mark.slow]


def test_the_rehearsal_holds_without_redis_and_reports_json(small, monkeypatch):
    monkeypatch.setattr(rehearsal, "POLL_S", 0.2)
    out = small.gslb_here("demo", "--once", "--json")
    assert out.exit_code == 0, out.stdout + out.stderr
    report = json.loads(out.stdout)
    assert report["ok"] is True and report["region"] == "eu-west"
    assert len(report["steps"]) == 6 and all(step["ok"] for step in report["steps"])
    lost = next(step for step in report["steps"] if "killed" in step["name"])
    assert 0 < lost["measurements"]["dns_s"] <= 8 and 0 < lost["measurements"]["front_door_s"] <= 8


def test_a_step_that_fails_is_named(small, monkeypatch):
    run = rehearsal.Rehearsal.run
    monkeypatch.setattr(rehearsal.Rehearsal, "run", lambda self: small.wait_ready() or run(self))
    monkeypatch.setattr(rehearsal, "READY_MAX_S", 1.0)  # the cluster is ready by then
    # Brazil no longer gets the nearest
    small.file("gslb.yaml").set("services/www.example.com/steering", ["failover"])
    out = small.gslb_here("demo", "--once", "--json")
    assert out.exit_code == 1
    failed = [step for step in json.loads(out.stdout)["steps"] if not step["ok"]]
    assert len(failed) == 1
    assert (
        "Brazil gets eu-west; nearest is us-east, which the edge sees as up, "
        in failed[0]["detail"]
    )


def test_a_busy_port_is_named(sandbox):
    with socket.socket() as taken:
        taken.bind(("127.0.0.1", sandbox.ports["8102"]))
        taken.listen()
        out = sandbox.gslb("demo", "--once")
    assert out.returncode == 2
    assert f"127.0.0.1:{sandbox.ports['8102']}" in out.stderr


def test_a_configuration_without_a_front_door_is_refused(sandbox):
    sandbox.file("gslb.yaml").remove("edge/frontdoor")
    out = sandbox.gslb("demo", "--once")
    assert out.returncode == 2
    assert "the demo needs a front door" in out.stderr
