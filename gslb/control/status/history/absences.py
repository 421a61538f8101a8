"""The times in which overrides have kept clients away from a region, or from a part of it.

A drain ends the problems of a failing region, but repairs nothing. So the history needs to know
which problems have ended, and which have only been hidden.
"""

import math
from collections.abc import Iterable
from typing import NamedTuple

from gslb.config.schema.alerts import traits_of
from gslb.control.status.history.models import PastOverride, PastProblem
from gslb.control.status.history.problem_periods import GAP_MAX_S
from gslb.control.status.history.summary import overlapping
from gslb.health.overrides.targets import matches
from gslb.model.identifiers import OverrideTarget

_TAKING_OUT = frozenset({"drain", "down", "weight:0"})


class ClientAbsence(NamedTuple):
    """One or more overrides of a target that have replaced each other. `to_s` may be infinite."""

    target: OverrideTarget
    from_s: float
    to_s: float

    def hides(self, region: str | None, component: str) -> bool:
        """Return whether it takes the requests away that would show a problem."""
        if self.target.server:
            return matches(str(self.target), component)
        return region is not None and matches(self.target.region, region)


def absences(overrides: Iterable[PastOverride]) -> list[ClientAbsence]:
    """Return the absences in the order of their beginning, given overrides in that order."""
    found: list[ClientAbsence] = []
    latest: dict[str, int] = {}  # the index of each target's last one
    for override in overrides:
        if override.action not in _TAKING_OUT:
            continue
        to_s = override.to_unix_s or math.inf
        index = latest.get(override.target)
        if index is not None and override.from_unix_s <= found[index].to_s:
            found[index] = found[index]._replace(to_s=max(to_s, found[index].to_s))
        else:
            latest[override.target] = len(found)
            found.append(
                ClientAbsence(OverrideTarget.parse(override.target), override.from_unix_s, to_s)
            )
    return found


def failures_before(absence: ClientAbsence, problems: Iterable[PastProblem]) -> list[PastProblem]:
    """Return the problems that an absence has hidden, and whose repair no health check shows.

    A ticket for a region's errors doesn't count unless clients were moved: it may be a scanner's.
    """

    def counts(problem: PastProblem) -> bool:
        traits = traits_of(problem.rule)
        is_serious = problem.level == "page" or traits.moves_clients or absence.target.server
        return bool(is_serious) and (traits.fails_requests or traits.measures_requests)

    recent = overlapping(problems, absence.from_s - GAP_MAX_S, absence.from_s + GAP_MAX_S)
    return [one for one in recent if counts(one) and absence.hides(one.region, one.component)]
