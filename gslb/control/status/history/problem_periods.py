"""Decides when a problem of the status begins and ends for the history, with or without an alert.

A region is down from 03:00:00 to 03:00:10, and again from 03:00:20 to 03:00:30. That is one period,
so that a flapping problem can't fill the history. Its beginning is recorded at once, and its
end at 03:01:00, with the time at which it has really happened.

A ticket that becomes a page is a new period, as it has a new start in the status. The old one
is then recorded as a change of level, because the problem hasn't ended.
"""

from collections.abc import Iterable
from dataclasses import dataclass

from gslb.control.problems.merge import ClusterProblem
from gslb.model.alerts import AlertLevel, RuleName
from gslb.model.problems import ProblemState

TICKET_MIN_S = 1.5  # observers disagree for a moment whenever a state changes
GAP_MAX_S = 30.0
STARTUP_S = 10.0  # the nodes and servers of a cluster don't all start at once
PERIODS_MAX = 400  # at the same time; twice what the status lists
LEVEL_CHANGED = "level changed"  # the state of an event, besides "began" and "ended"

PeriodKey = tuple[RuleName, str, AlertLevel]  # a rule, a component and a level


@dataclass(slots=True)
class ProblemPeriod:
    """A time in which the status lists a problem. Times are on the monotonic clock.

    Attributes:
        problem: As it was listed last.
        due_at: When it is recorded, if it lasts.
        ended_at: None while the problem is listed.
        next_level: The level at which the problem has gone on after this period, if it has.
    """

    problem: ClusterProblem
    due_at: float
    ended_at: float | None = None
    is_recorded: bool = False
    next_level: AlertLevel | None = None


class ProblemPeriods:
    """Follows the problems of the status. `open` has the periods whose end isn't recorded yet."""

    def __init__(self, started_at: float) -> None:
        self._tickets_from = started_at + STARTUP_S
        self.open: dict[PeriodKey, ProblemPeriod] = {}

    def update(self, problems: Iterable[ClusterProblem], now: float) -> list[ProblemPeriod]:
        """Return the periods whose beginning or end is to be recorded now."""
        listed = {
            (*problem.key, problem.level): problem
            for problem in problems
            if problem.state is not ProblemState.RECOVERED
        }
        for key, problem in listed.items():
            if key not in self.open and len(self.open) < PERIODS_MAX:
                ticket_due_at = max(now, self._tickets_from) + TICKET_MIN_S
                due_at = now if problem.level == "page" else ticket_due_at
                self.open[key] = ProblemPeriod(problem, due_at)

        # A problem that has become the symptom of another one is no longer listed, but goes on.
        # It no longer pages if that one doesn't.
        symptoms = {
            (*key, level)
            for problem in listed.values()
            for key in problem.symptoms
            for level in (problem.level, "ticket")
        }
        changed = []
        for key, period in list(self.open.items()):
            if key in listed:
                period.problem = listed[key]
                period.ended_at = None
                if now >= period.due_at and not (period.is_recorded or period.problem.stale):
                    period.is_recorded = True
                    changed.append(period)
            elif not period.is_recorded:
                del self.open[key]
            elif period.ended_at is None:
                period.ended_at = None if key in symptoms else now
            elif now - period.ended_at >= GAP_MAX_S:
                period.next_level = self._next_level(period.problem)
                changed.append(self.open.pop(key))
        return changed

    def _next_level(self, problem: ClusterProblem) -> AlertLevel | None:
        level: AlertLevel = "ticket" if problem.level == "page" else "page"
        successor = self.open.get((*problem.key, level))
        return level if successor and successor.is_recorded else None
