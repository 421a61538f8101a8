"""What the simulator can't show of a pause: several workers, and forged or delayed reports."""

from dataclasses import replace

import pytest

from gslb.common.json_documents import json_fields
from gslb.control.overrides.pauses.node_pause import NodePause
from gslb.health.overrides.kinds import ServicePause
from gslb.health.overrides.override_map import Overrides
from gslb.model.pauses import PauseCounts

PAUSE = ServicePause(target="www@*", stamp=(1, 0, "edge-1"), expires_ms=30_000, pause_id="1" * 16)


@pytest.mark.parametrize(
    ("in_flight", "old_workers", "state"),
    [([0, 0], 0, "paused"), ([0], 0, "pausing"), ([0, 1], 0, "pausing"), ([0, 0], 1, "pausing")],
)
def test_a_node_is_paused_only_if_all_workers_are(in_flight, old_workers, state):
    counts = dict(enumerate(map(PauseCounts, in_flight)))
    pause = NodePause(PAUSE, since_ms=0, expires_at=30, primary_pools=(), counts=counts)
    assert pause.report(workers=2, old_workers=old_workers).state == state


def test_a_pause_waits_for_old_workers_and_keeps_their_totals():
    pause = NodePause(PAUSE, since_ms=0, expires_at=30, primary_pools=(), counts={1: PauseCounts()})
    for running, state, waited in [
        ({7: None, 8: PauseCounts()}, "pausing", 0),
        ({7: PauseCounts(in_flight=1, waited=3), 8: PauseCounts()}, "pausing", 3),
        ({8: PauseCounts()}, "paused", 3),
    ]:
        pause.record_old_workers(running)
        report = pause.report(workers=1, old_workers=0)
        assert (report.state, report.waited) == (state, waited)


def test_a_delayed_step_does_not_extend_a_pause():
    overrides = Overrides("dublin/a")
    overrides.merge_entries([PAUSE], now_ms=0)
    resuming = replace(PAUSE, is_resuming=True, stamp=(2, 0, "edge-1"))
    overrides.merge_entries([resuming], now_ms=20_000, then_ms=5_000)
    assert overrides.pauses(29_999)
    assert not overrides.pauses(30_000)


@pytest.mark.parametrize(
    "forged",
    [{"target": "www@virginia"}, {"expires_ms": 0}, {"expires_ms": 10**6}, {"kind": "down"}],
)
def test_a_pause_by_one_region_or_for_too_long_is_ignored(forged):
    overrides = Overrides("dublin/a")
    overrides.merge([json_fields(PAUSE) | forged], now_ms=0)
    assert not overrides.pauses(0)
