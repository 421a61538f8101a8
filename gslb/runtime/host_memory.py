"""Measures the memory that a node may use."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from pathlib import Path

from gslb.health.resources import Supply

PROC = Path("/proc")
CGROUPS = Path("/sys/fs/cgroup")


def memory_supplies() -> Iterator[Supply]:
    """Yield the host's memory, and that of the control group if it has a limit."""
    with contextlib.suppress(OSError, ValueError, LookupError):
        # The lines look like "MemTotal:  16384 kB".
        meminfo = dict(line.split(":", 1) for line in (PROC / "meminfo").read_text().splitlines())
        available_kib = int(meminfo["MemAvailable"].split()[0])
        total_kib = int(meminfo["MemTotal"].split()[0])
        yield Supply("memory", "the host", available_kib * 1024, total_kib * 1024)
    with contextlib.suppress(OSError, ValueError, LookupError):
        groups = dict(
            line.split("::", 1)
            for line in (PROC / "self/cgroup").read_text().splitlines()
            if "::" in line
        )
        group = CGROUPS / groups["0"].lstrip("/")
        limit = int((group / "memory.max").read_text())  # without a limit, "max" raises ValueError
        stats = dict(line.split() for line in (group / "memory.stat").read_text().splitlines())
        used = int((group / "memory.current").read_text()) - int(stats["inactive_file"])
        yield Supply("memory", "its control group", limit - used, limit)
