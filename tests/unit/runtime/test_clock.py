"""The clock by which a node counts until something ends: no clock that is set wrongly changes it, nor a restart."""

import time

import pytest

from gslb.runtime import clock
from gslb.runtime.clock import NodeClock

MINUTE_MS = 60_000
HOUR_S = 3600


def left_ms(resumed, ends_ms):
    """How long it is until a time that was saved."""
    _, then_ms = resumed
    return ends_ms - then_ms


@pytest.fixture
def wall(monkeypatch):
    """Sets the host's clock, by so many seconds."""
    real = time.time
    return lambda by_s: monkeypatch.setattr(time, "time", lambda: real() + by_s)


@pytest.mark.parametrize("by_s", [HOUR_S, -HOUR_S])
def test_a_step_of_the_wall_clock_changes_no_expiry_even_across_a_restart(wall, by_s):
    first = NodeClock()
    began_ms = first.now_ms()
    mark = first.mark()
    wall(by_s)
    assert began_ms <= first.now_ms() < began_ms + MINUTE_MS
    assert left_ms(NodeClock().resume(mark), began_ms + 10 * MINUTE_MS) == pytest.approx(
        10 * MINUTE_MS, abs=MINUTE_MS
    )


def test_after_a_reboot_the_wall_clock_gives_the_elapsed_time(wall, monkeypatch, tmp_path):
    first = NodeClock()
    began_ms = first.now_ms()
    mark = first.mark()
    (tmp_path / "boot_id").write_text("another\n")
    monkeypatch.setattr(clock, "BOOT_ID", tmp_path / "boot_id")
    for by_s, wanted_ms in ((300, 5 * MINUTE_MS), (-HOUR_S, 10 * MINUTE_MS)):
        wall(by_s)
        found_ms = left_ms(NodeClock().resume(mark), began_ms + 10 * MINUTE_MS)
        assert found_ms == pytest.approx(wanted_ms, abs=MINUTE_MS)


@pytest.mark.parametrize("mark", [None, 7, {}, {"boot": "x"}, {"boot": "x", "unix_s": "1"}])
def test_an_invalid_mark_is_rejected(mark):
    with pytest.raises(ValueError, match="ClockMark"):
        NodeClock().resume({"clock": mark})
