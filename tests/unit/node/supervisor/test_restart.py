"""The program that a restart executes, and the time that its dry run may take."""

import subprocess
import sys
from types import SimpleNamespace

import pytest

from gslb.node.supervisor import restart
from gslb.runtime import handover
from gslb.runtime import stall_timer as patience

POLLS = int(4 * restart.DRY_RUN_MAX_S)  # four a second, as the supervisor looks


@pytest.fixture
def started(monkeypatch):
    """A restart whose dry run never ends."""
    monkeypatch.setattr(
        restart, "_command", lambda: [sys.executable, "-c", "import signal; signal.pause()"]
    )
    monkeypatch.setattr(handover, "descriptors", lambda _: [])
    monkeypatch.setattr(handover, "pack", lambda *_, dry_run: "")
    in_place = restart.InPlaceRestart(SimpleNamespace(node="edge-1", environment={}))
    in_place.start(0.0)
    yield in_place
    in_place.abandon()


@pytest.mark.parametrize(
    ("wants_cpu", "refused"), [(False, 1), (True, 0)], ids=["hangs", "waits for a CPU"]
)
def test_a_dry_run_is_killed_if_it_hangs_but_not_on_an_overloaded_machine(
    started, monkeypatch, wants_cpu, refused
):
    monkeypatch.setattr(patience, "_read_cpu_state", lambda _: (0.5, wants_cpu))
    assert not any(started.ready(poll / 4) for poll in range(POLLS))
    assert started.refused == 0
    assert not any(started.ready(poll / 4) for poll in range(POLLS, 2 * POLLS))
    assert started.refused == refused


def test_a_restart_uses_the_interpreter_that_the_upgraded_script_names(tmp_path, monkeypatch):
    script = tmp_path / "gslb"
    script.write_text('#!/bin/sh\necho new "$@"\n')
    script.chmod(0o755)
    monkeypatch.setattr(sys, "argv", [str(script), "edge"])
    monkeypatch.setattr(sys, "orig_argv", [sys.executable, *sys.argv])
    assert subprocess.check_output(restart._command()) == b"new edge\n"
