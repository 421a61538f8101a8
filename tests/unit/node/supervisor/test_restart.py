"""The time that the dry run of a restart may take."""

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
