"""Measures the resources of this host. health/resources.py decides which of them run out."""

import asyncio
import contextlib
import logging
import os
import resource
from collections.abc import Iterable, Iterator
from pathlib import Path

from gslb.control.plans.component import Plans
from gslb.health.resources import Supply, describe, find_shortages
from gslb.model import Plan
from gslb.model.problems import Problem
from gslb.runtime.component import Component, NodeSnapshot
from gslb.runtime.context import NodeContext
from gslb.runtime.host_limits import memory_supplies
from gslb.runtime.shared_memory import PID

INTERVAL_S = 10.0
PROC = Path("/proc")

log = logging.getLogger("gslb.control")


class HostMonitor(Component):
    """Periodically measures this host. `shortages` describes what runs out."""

    def __init__(self, context: NodeContext, plans: Plans) -> None:
        self._context = context
        self._plans = plans
        self.shortages: list[Problem] = []

    async def run(self) -> None:
        while True:
            # In a thread, because a disk may hang.
            measured = await asyncio.to_thread(measure, self._context, self._plans.plan)
            self.update(measured)
            await asyncio.sleep(INTERVAL_S)

    def update(self, measured: Iterable[Supply]) -> None:
        """Log each new shortage. One that freezes the host may be over before its alert is due."""
        known = {problem.subject for problem in self.shortages}
        self.shortages = describe(self._context.node, find_shortages(measured))
        for problem in self.shortages:
            if problem.subject not in known:
                log.warning("%s", problem.text)

    def find_problems(self, snapshot: NodeSnapshot) -> Iterator[Problem]:
        yield from self.shortages


def measure(context: NodeContext, plan: Plan) -> list[Supply]:
    """Measure file descriptors, the disks for state and logs, and memory.

    Descriptors are those of the process that is closest to its limit. Whatever can't be read is
    omitted.
    """
    return [*_descriptors(context), *_disks(context, plan), *memory_supplies()]


def _descriptors(context: NodeContext) -> Iterator[Supply]:
    supplies = []
    for row in context.scoreboard.rows:
        with contextlib.suppress(OSError):  # the process has ended
            pid = row.header[PID]
            limit, _ = resource.prlimit(pid, resource.RLIMIT_NOFILE)
            folder = PROC / str(pid) / "fd"
            # the size is the count since Linux 6.2
            count = folder.stat().st_size or sum(1 for _ in folder.iterdir())
            supplies.append(Supply("descriptors", row.title, limit - count, limit))
    if supplies:
        yield min(supplies, key=lambda supply: supply.left / supply.total)


def _disks(context: NodeContext, plan: Plan) -> Iterator[Supply]:
    log_folders = [
        Path(log.file).parent
        for log in (plan.access_log, plan.query_log)
        if log is not None and log.file
    ]
    devices = set()
    for folder in (context.directory.path, *log_folders):
        with contextlib.suppress(OSError):  # control/state_files.py and the log report it
            device = folder.stat().st_dev
            disk = os.statvfs(folder)
            if device not in devices:
                devices.add(device)
                yield Supply(
                    "disk",
                    str(folder),
                    disk.f_bavail * disk.f_frsize,
                    disk.f_blocks * disk.f_frsize,
                )
                if disk.f_files:  # some file systems have no limit
                    yield Supply("inodes", str(folder), disk.f_favail, disk.f_files)
