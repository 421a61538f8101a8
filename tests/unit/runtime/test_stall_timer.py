"""What counts against a process: time in which it could have worked."""

import os
import subprocess
import sys

from gslb.runtime import stall_timer as patience
from gslb.runtime.stall_timer import StallTimer


def test_a_process_that_waits_for_no_cpu_uses_all_the_time():
    with subprocess.Popen(
        [sys.executable, "-uc", "input('ready\\n')"], stdin=-1, stdout=-1
    ) as process:
        process.stdout.readline()
        while patience._read_cpu_state(process.pid)[1]:
            pass
        timer = StallTimer(0.0)
        assert timer.look(process.pid, 7, 0.25) == 0.0
        assert timer.look(process.pid, 7, 0.5) == 0.25
        assert timer.look(process.pid, 7, 0.75) == 0.5
        assert timer.look(process.pid, 8, 1.0) == 0.0  # progress
        assert (
            timer.look(process.pid, 8, 9.0) == patience.CHECK_INTERVAL_MAX_S
        )  # whoever looks was stopped


def test_a_process_that_wants_a_cpu_uses_only_what_it_got():
    timer = StallTimer(0.0)
    timer.look(os.getpid(), 7, 0.25)
    for number in range(2, 100):  # times go by that this process did not have
        spent_s = timer.look(os.getpid(), 7, number * 0.25)
    assert spent_s < 5.0


def test_a_process_that_is_gone_is_waited_for_like_one_that_stands_still():
    with subprocess.Popen([sys.executable, "-c", ""]) as process:
        process.wait()
    timer = StallTimer(0.0)
    assert [timer.look(process.pid, 7, now) for now in (0.25, 0.5, 0.75)] == [0.0, 0.25, 0.5]


def test_a_busy_process_gets_more_time_than_a_blocked_one(monkeypatch):
    def spent_s(*, is_running):
        timer = StallTimer(0.0)
        for number in range(1, 22):
            monkeypatch.setattr(
                patience, "_read_cpu_state", lambda _, cpu_s=number * 0.25: (cpu_s, is_running)
            )
            spent = timer.look(1, 7, number * 0.25, cpu_weight=0.2)
        return spent

    assert spent_s(is_running=True) < 1.0
    assert spent_s(is_running=False) == 5.0
