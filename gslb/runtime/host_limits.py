"""Measures the memory and the CPUs that a node may use."""

import contextlib
import math
import os
from collections.abc import Iterator
from pathlib import Path

from gslb.health.resources import Supply

PROC = Path("/proc")
CGROUPS = Path("/sys/fs/cgroup")
# What `workers: auto` reserves for control and the prober, and for each worker. That includes its
# buffers, and its successor during a restart in place.
NODE_BYTES = 128 << 20
WORKER_BYTES = 128 << 20

# The limit, the usage, and the cache that the kernel can reclaim, in cgroup v2 and v1.
_MEMORY_NAMES = (
    ("memory.max", "memory.current", "inactive_file"),
    ("memory.limit_in_bytes", "memory.usage_in_bytes", "total_inactive_file"),
)
_V1_UNLIMITED_BYTES = 1 << 62


def memory_supplies() -> Iterator[Supply]:
    """Yield the host's memory, and that of each control group that has a limit."""
    with contextlib.suppress(OSError, ValueError, LookupError):
        # The lines look like "MemTotal:  16384 kB".
        meminfo = dict(line.split(":", 1) for line in (PROC / "meminfo").read_text().splitlines())
        available_kib = int(meminfo["MemAvailable"].split()[0])
        total_kib = int(meminfo["MemTotal"].split()[0])
        yield Supply("memory", "the host", available_kib * 1024, total_kib * 1024)
    for group in _control_groups("memory"):
        for limit_file, usage_file, cache_key in _MEMORY_NAMES:
            with contextlib.suppress(OSError, ValueError, LookupError):
                limit = int((group / limit_file).read_text())  # "max" raises ValueError
                stats = dict(
                    line.split() for line in (group / "memory.stat").read_text().splitlines()
                )
                used = int((group / usage_file).read_text()) - int(stats[cache_key])
                if limit < _V1_UNLIMITED_BYTES:
                    yield Supply("memory", "its control group", limit - used, limit)


def affordable_workers() -> int:
    """Return the value of `workers: auto`: one for each usable core, as far as memory allows."""
    counts = [len(os.sched_getaffinity(0))]
    counts += [math.ceil(cores) for cores in _cpu_quotas()]
    counts += [int(supply.total - NODE_BYTES) // WORKER_BYTES for supply in memory_supplies()]
    return max(1, min(counts))


def _cpu_quotas() -> Iterator[float]:
    """Yield the quota, in cores, of each control group that has one."""
    for group in _control_groups("cpu"):
        with contextlib.suppress(OSError, ValueError):
            quota, period = (group / "cpu.max").read_text().split()
            yield int(quota) / int(period)  # "max" raises ValueError
        with contextlib.suppress(OSError, ValueError):
            quota_us = int((group / "cpu.cfs_quota_us").read_text())
            if quota_us > 0:
                yield quota_us / int((group / "cpu.cfs_period_us").read_text())


def _control_groups(controller: str) -> Iterator[Path]:
    """Yield the folders of this process's control groups and their ancestors; see cgroups(7).

    Some may not exist: a container may see its group's full path, but have it mounted as the root.
    """
    with contextlib.suppress(OSError):
        for line in (PROC / "self/cgroup").read_text().splitlines():
            _, controllers, path = line.split(":", 2)
            if not controllers:
                root = CGROUPS  # version 2
            elif controller in controllers.split(","):
                root = CGROUPS / controller
            else:
                continue
            group = Path(path.lstrip("/"))
            for folder in (group, *group.parents):
                yield root / folder
