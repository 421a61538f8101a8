"""Emits an event when a problem begins or ends.

problem_periods.py decides when that is, and summary.py joins the events of all nodes again.
"""

import asyncio
import logging
import time

from gslb.common.events import emit
from gslb.control.problems.component import ProblemList
from gslb.control.status.history.models import PastProblem
from gslb.control.status.history.problem_periods import LEVEL_CHANGED, ProblemPeriod, ProblemPeriods
from gslb.model.alerts import AlertLevel
from gslb.model.problems import Subject, format_text
from gslb.model.units import iso_time
from gslb.runtime.component import Component
from gslb.runtime.context import NodeContext

TICK_S = 1.0

log = logging.getLogger("gslb.history")


class ProblemEvents(Component):
    """Records the problems that the status of this node lists."""

    def __init__(self, context: NodeContext, problems: ProblemList) -> None:
        self._context = context
        self._problems = problems
        self._periods = ProblemPeriods(time.monotonic())

    async def run(self) -> None:
        while True:
            for period in self._periods.update(self._problems.problems, time.monotonic()):
                _emit(self._describe(period), period.problem.subject, period.next_level)
            await asyncio.sleep(TICK_S)

    def unfinished(self) -> list[PastProblem]:
        """Return the problems that last, or whose end has no event yet."""
        return [self._describe(period) for period in self._periods.open.values()]

    def _describe(self, period: ProblemPeriod) -> PastProblem:
        problem = period.problem
        epoch_s = self._context.unix_s() - time.monotonic()
        return PastProblem(
            rule=problem.rule,
            component=problem.component,
            text=problem.text,
            headline=format_text(problem.subject, problem.headline, (), problem.state),
            level=problem.level,
            from_unix_s=problem.since_unix_s,
            to_unix_s=None if period.ended_at is None else epoch_s + period.ended_at,
        )


def _emit(problem: PastProblem, subject: Subject, next_level: AlertLevel | None) -> None:
    details = {
        "rule": problem.rule,
        "alert_level": problem.level,
        "headline": problem.headline,
        "started_at": iso_time(max(0.0, problem.from_unix_s)),
    }
    if subject.region:
        details["problem_region"] = subject.region
    state, text = "began", problem.text
    if problem.to_unix_s is not None:
        details["ended_at"] = iso_time(problem.to_unix_s)
        clock = time.strftime("%H:%M:%S", time.gmtime(problem.to_unix_s))
        state, text = "ended", f"ended at {clock} UTC: {problem.text}"
        if next_level:
            state, text = LEVEL_CHANGED, f"a {next_level} since {clock} UTC: {problem.text}"
    emit(
        log,
        "problem",
        problem.component,
        state,
        text,
        related=subject.names,
        level=logging.INFO,
        **details,
    )
