"""Measures how long a process has made no progress, excluding time spent waiting for a CPU.

So a process that is starved by others on its machine gets the time that it needs, while one that
loops, is stopped or waits for a broken disk is detected as fast as on an idle machine.
"""

import os
from collections.abc import Hashable
from pathlib import Path

# If more time passes between two checks, this process was itself stopped or starved.
CHECK_INTERVAL_MAX_S = 0.5

_TICKS_PER_S = os.sysconf("SC_CLK_TCK")
# Indexes into the fields of /proc/PID/stat after the name: fields 3, 14 and 15 of proc_pid_stat(5).
_STATE = 0
_UTIME = 11
_STIME = 12


class StallTimer:
    """Measures for how long one process has been stalled.

    Call `look` periodically with a value that changes whenever the process makes progress, such as
    its count of heartbeats.

    Attributes:
        spent_s: The time since the last progress, without the time spent waiting for a CPU.
    """

    def __init__(self, now: float) -> None:
        """`now` and all other times are on the monotonic clock."""
        self.spent_s = 0.0
        self._progress: Hashable = None
        self._checked_at = now
        self._cpu_s: float | None = None

    def look(self, pid: int, progress: Hashable, now: float, cpu_weight: float = 1.0) -> float:
        """Update and return `spent_s`.

        Args:
            pid: The process.
            progress: Any value that changes when it makes progress, which resets `spent_s` to 0.
            now: The current time.
            cpu_weight: How much a second counts in which the process was running.
        """
        elapsed_s = min(now - self._checked_at, CHECK_INTERVAL_MAX_S)
        self._checked_at = now
        if progress != self._progress:
            self._progress = progress
            self.spent_s = 0.0
            self._cpu_s = None
            return 0.0
        before = self._cpu_s
        self._cpu_s, wants_cpu = _read_cpu_state(pid)
        if wants_cpu:
            # The process may have waited for a CPU, so count only the CPU time that it got.
            cpu_used_s = 0.0 if before is None else self._cpu_s - before
            elapsed_s = cpu_weight * min(elapsed_s, cpu_used_s)
        self.spent_s += elapsed_s
        return self.spent_s


def _read_cpu_state(pid: int) -> tuple[float, bool]:
    """Return the CPU time of a process, and whether a thread of it runs or waits for a CPU.

    The result is (0, False) if the process has ended.
    """
    used = 0
    wants_cpu = False
    try:
        for thread in Path(f"/proc/{pid}/task").iterdir():
            # the name may hold spaces and brackets
            fields = (thread / "stat").read_bytes().rpartition(b")")[2].split()
            used += int(fields[_UTIME]) + int(fields[_STIME])
            wants_cpu = wants_cpu or fields[_STATE] == b"R"
    except OSError:
        return 0.0, False
    return used / _TICKS_PER_S, wants_cpu
