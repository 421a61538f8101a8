"""Detects workers that don't respond or use an outdated Plan or Status, and failed tasks.

The supervisor acts on the same evidence (gslb.runtime.shared_memory.behind).
"""

import asyncio
import time
from collections.abc import Iterator, Mapping
from functools import partial

from gslb.common.tasks import RECENT_S, TaskFailures
from gslb.common.telemetry import Counters, total
from gslb.control.cluster.nodes.models import FailedTask, WorkerStatus
from gslb.control.cluster.nodes.overload import OverloadDetector
from gslb.control.cluster.nodes.worker_problems import (
    DISK_REMEDIES,
    FAILURE_WINDOW_S,
    OVERLOAD_EFFECTS,
    WorkerProblems,
    failed_task_problems,
)
from gslb.model import BuiltinLimit, Plan
from gslb.model.problems import Problem
from gslb.runtime.component import Component, NodeSnapshot
from gslb.runtime.context import NodeContext
from gslb.runtime.messages import FailedTasks
from gslb.runtime.shared_memory import PLAN_GENERATION, READY, behind

CHECK_INTERVAL_S = 0.5
REPORTED_AFTER_S = 3.0
LIMITED_S = 60.0  # the problem is over if no connection was closed or refused for this time
OVER_LIMIT = "gslb_frontdoor_over_limit_total"
LIMIT_REACHED = "gslb_limit_reached_total"
# By the label `scope` of gslb_client_connections_limited_total.
_LIMIT_TEXTS = {
    "worker": "has reached its limit of client connections; the log names the setting to raise",
    "client": "has reached the connection limit for one client; the log names the client",
}


class WorkerMonitor(Component):
    """The workers of this node, and its prober."""

    def __init__(self, context: NodeContext) -> None:
        self._context = context
        self._control, *self._workers = context.scoreboard.rows
        self._problems = WorkerProblems(context.node)
        self._overload = OverloadDetector(context.node)
        # By slot: the result of `behind`, and since when it is the same.
        self._behind: dict[int, tuple[tuple[int, int], float]] = {}
        self._failures: dict[int, tuple[TaskFailures, ...]] = {}  # by slot
        self._counter_slots: Mapping[str, int] = {}
        # By slot and limit: the connections that were closed or refused, and when the last one was.
        self._limited: dict[tuple[int, str], tuple[int, float]] = {}

    def configure(self, plan: Plan) -> None:
        self._counter_slots = plan.counters

    async def run(self) -> None:
        while True:
            self.check(time.monotonic())
            due = time.monotonic() + CHECK_INTERVAL_S
            await asyncio.sleep(CHECK_INTERVAL_S)
            now = time.monotonic()
            self._overload.record(now - due, now)

    def check(self, now: float) -> None:
        """Check which workers are behind control, and which have reached a connection limit."""
        for slot, row in enumerate(self._workers, 1):
            lag = behind(self._control, row)
            if lag is None:
                self._behind.pop(slot, None)
            elif slot not in self._behind or self._behind[slot][0] != lag:
                self._behind[slot] = lag, now
            count_limited = partial(
                Counters(row.cells, self._counter_slots).read,
                "gslb_client_connections_limited_total",
            )
            for limit in _LIMIT_TEXTS:
                count = count_limited(scope=limit, result="closed")
                count += count_limited(scope=limit, result="refused")
                if count != self._limited.get((slot, limit), (0, 0.0))[0]:
                    self._limited[slot, limit] = count, now

    def problems(self, now: float) -> dict[int, str]:
        """Return a text for each worker that is behind for more than REPORTED_AFTER_S, by slot."""
        texts = {}
        for slot, ((cell, value), since) in self._behind.items():
            if now - since > REPORTED_AFTER_S:
                outdated = "health state"
                if cell == PLAN_GENERATION:
                    outdated = f"configuration (plan {value}, not {self._control.header[cell]})"
                fault = "is not responding" if cell == READY else f"uses an outdated {outdated}"
                texts[slot] = f"{self._workers[slot - 1].title} {fault}, for {now - since:.0f} s"
        return texts

    def take_failures(self, slot: int, message: FailedTasks) -> None:
        self._failures[slot] = message.tasks

    def failed_tasks(self, within_s: float = RECENT_S) -> list[FailedTask]:
        """Return the tasks of control and the workers that recently failed and were restarted."""
        now = time.time()
        processes = {
            self._workers[slot - 1].title: failures for slot, failures in self._failures.items()
        }
        processes["control"] = self._context.tasks.failures.recent()
        return [
            FailedTask(
                process=process,
                task=failure.task,
                failures=failure.count,
                error=failure.error,
                since_s=round(now - failure.since, 1),
                age_s=round(now - failure.last, 1),
            )
            for process, failures in processes.items()
            for failure in failures
            if now - failure.last < within_s
        ]

    def find_problems(self, snapshot: NodeSnapshot) -> Iterator[Problem]:
        now = snapshot.now
        scoreboard = self._context.scoreboard
        yield from self._overload.problems(now)
        yield from self._problems.behind(list(self.problems(now).values()))
        yield from self._problems.replaced(scoreboard.replaced, now)
        yield from failed_task_problems(self.failed_tasks(FAILURE_WINDOW_S))
        plan = snapshot.plan
        buffered = self._times_reached(BuiltinLimit.BUFFERED_STREAM, plan)
        yield from self._problems.streams_buffered(buffered, plan.generation, now)
        if self._context.role == "edge":
            over_limit = {
                result: total(scoreboard.counters, plan.counters, OVER_LIMIT, result=result)
                for result in OVERLOAD_EFFECTS
            }
            yield from self._problems.frontdoor_full(over_limit, plan.forwarding.max_rate, now)
        else:
            loops = self._times_reached(BuiltinLimit.REDIRECT_LOOP, plan)
            yield from self._problems.redirect_loops(loops, now)
            refusals = self._times_reached(BuiltinLimit.STREAM_SLOTS, plan)
            yield from self._problems.streams_refused(refusals, now)
            blocking = self._times_reached(BuiltinLimit.BLOCKING_STREAMS, plan)
            yield from self._problems.streams_blocking(blocking, now)
            for limit in DISK_REMEDIES:
                yield from self._problems.unbuffered(limit, self._times_reached(limit, plan), now)

    def _times_reached(self, limit: BuiltinLimit, plan: Plan) -> int:
        rows = self._context.scoreboard.counters
        return total(rows, plan.counters, LIMIT_REACHED, limit=limit.label, key=limit.region_key)

    def describe(self) -> WorkerStatus:
        now = time.monotonic()
        limited = [
            f"{self._workers[slot - 1].title} {_LIMIT_TEXTS[limit]}"
            for (slot, limit), (_, at) in self._limited.items()
            if now - at < LIMITED_S
        ]
        return WorkerStatus([*self.problems(now).values(), *limited])
