"""Sends the checks that extra_checks.py has chosen, and records their results."""

import asyncio
import time
from collections.abc import Coroutine, Hashable, Mapping
from dataclasses import replace
from typing import Any

from gslb.common.tasks import run_once
from gslb.control.health.probes import Probes
from gslb.control.health.servers.evidence import WatchedPool, WatchedServer
from gslb.control.health.servers.extra_checks import ExtraChecks
from gslb.health.passive.busy_pool import PATIENT_CHECK_S
from gslb.health.passive.temporary_limit import TemporaryLimiter
from gslb.health.probing.probes import ProbeTarget
from gslb.health.server_verdict import LONG_CHECK_S

type _Owner = WatchedPool | WatchedServer | TemporaryLimiter


class ExtraProbes:
    """Runs at most one long check for each pool, and one patient and one queue check for each server.

    Attributes:
        targets: Those of the regular checks, by `pool/server id`.
    """

    def __init__(self, probes: Probes) -> None:
        self._probes = probes
        self.targets: Mapping[Hashable, ProbeTarget] = {}
        self._tasks: dict[_Owner, asyncio.Task[None]] = {}

    def is_running(self, owner: _Owner) -> bool:
        return owner in self._tasks and not self._tasks[owner].done()

    def send(self, checks: ExtraChecks, server: WatchedServer, pool: WatchedPool) -> None:
        if checks.neighbour is not None:
            self._probes.hurry({str(checks.neighbour)})
        target = self.targets[str(server.key)]
        if checks.is_long_due and not self.is_running(pool):
            self._start(pool, f"a long check of {server.key}", self._long_check(target, pool))
        if checks.is_patient_due:
            check = self._patient_check(target, server, pool)
            self._start(server, f"a patient check of {server.key}", check)
        limiter = server.limiter
        if checks.is_queue_check_due and limiter and not self.is_running(limiter):
            check = self._queue_check(target, limiter)
            self._start(limiter, f"a queue check of {server.key}", check)

    def cancel(self, server: WatchedServer) -> None:
        """End a server's patient check, whose result would be outdated."""
        if (task := self._tasks.pop(server, None)) is not None:
            task.cancel()

    def _start(self, owner: _Owner, name: str, check: Coroutine[Any, Any, None]) -> None:
        def forget(task: asyncio.Task[None]) -> None:
            if self._tasks.get(owner) is task:
                del self._tasks[owner]

        self._tasks[owner] = run_once(name, check)
        self._tasks[owner].add_done_callback(forget)

    async def _long_check(self, target: ProbeTarget, pool: WatchedPool) -> None:
        if await self._passes_late(target):
            pool.long_check_passed_at = time.monotonic()

    async def _queue_check(self, target: ProbeTarget, limiter: TemporaryLimiter) -> None:
        if await self._passes_late(target):
            limiter.record_late_pass()

    async def _passes_late(self, target: ProbeTarget) -> bool:
        return (await self._probes.probe_once(replace(target, timeout_s=LONG_CHECK_S))).ok

    async def _patient_check(
        self, target: ProbeTarget, server: WatchedServer, pool: WatchedPool
    ) -> None:
        began = time.monotonic()
        probe = await self._probes.probe_once(replace(target, timeout_s=PATIENT_CHECK_S))
        now = time.monotonic()
        probe = replace(probe, took_s=now - began)
        timeout_s = server.health.timeout_s
        pool.busy.record_patient_check(server.key.server, probe, now, timeout_s=timeout_s)
