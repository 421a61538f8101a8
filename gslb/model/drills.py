"""The verdict of a live drill, and what control tells the workers about its steps."""

from dataclasses import dataclass
from typing import Literal

Verdict = Literal["passed", "failed", "inconclusive"]


@dataclass(frozen=True, slots=True)
class DrillStep:
    """The current step of a drill. All regions count requests, and the drilled one forwards them.

    Attributes:
        id: The same in all steps of a drill.
        region: The drilled region.
        percent: How many of its client networks it forwards.
        forwards_sessions: Whether that includes the requests of its sticky sessions.
        changes_dns: Whether the region is also drained.
    """

    id: str
    region: str
    percent: int
    forwards_sessions: bool = False
    changes_dns: bool = False
