"""GET /v1/events: what has changed in a node, in control and in the supervisor."""

import json
import os
import signal
import time

import pytest

from gslb.tools.demo.clients import get
from tests.support.sandbox import running, until

pytestmark = [pytest.mark.e2e, pytest.mark.slow]


@pytest.fixture
def box(sandbox):
    with running(sandbox.cluster(), "edge-1"):
        until(lambda: all(one["ready"] for one in sandbox.status()["processes"]), 20, "the edge")
        yield sandbox


def test_overrides_states_and_dead_processes_are_events(box):
    address = f"http://127.0.0.1:{box.ports['9470']}/v1/events"

    def event(kind, subject, state):
        found, wanted = json.loads(get(address).body)["events"], (kind, subject, state)
        return next(
            (one for one in found if (one["kind"], one["subject"], one["state"]) == wanted), None
        )

    assert box.gslb("drain", "us-east", "--reason", "new disks", "--author", "ada").returncode == 0
    until(lambda: event("region", "us-east", "draining"), 20, "the region drains")
    override = event("override", "us-east", "drain")
    assert "ada" in override["author"]
    assert override["details"]["reason"] == "new disks"
    assert abs(override["at"] - time.time()) < 60
    assert box.gslb("undrain", "us-east").returncode == 0

    worker = next(one for one in box.status()["processes"] if one["role"] == "worker")
    os.kill(worker["pid"], signal.SIGKILL)
    until(lambda: event("process", worker["title"], "ended"), 20, "the supervisor's event")

    control = next(one for one in box.status()["processes"] if one["title"] == "control")
    os.kill(control["pid"], signal.SIGKILL)
    until(
        lambda: event("process", "control", "ended"),
        20,
        "the new control knows the end of the one before",
    )
