"""Observers that can't reach a region although others can."""

from collections.abc import Mapping

from gslb.common.text import quoted, some_names
from gslb.health.regions.region_view import RegionHealth
from gslb.model import State
from gslb.model.problems import Problem, Subject


class Disagreements:
    """Reports the regions about which observers differ, once a probe has failed meanwhile.

    After a recovery, all probes pass, but observers don't reach their `rise` at the same time.
    """

    def __init__(self) -> None:
        self._with_failures: set[str] = set()

    def update(self, health: RegionHealth) -> list[Problem]:
        reasons = {name: health.reasons(name) for name in health.split}
        self._with_failures = {one for one in reasons if reasons[one] or one in self._with_failures}
        return [
            observers_differ(Subject(region=name), views, reasons[name])
            for name, views in health.split.items()
            if name in self._with_failures
        ]


def observers_differ(
    subject: Subject, views: Mapping[str, State], reasons: Mapping[str, str]
) -> Problem:
    """Return the problem for a region that only some observers can reach.

    Args:
        subject: The name of the region, or of another target.
        views: Its state according to each observer.
        reasons: The probe errors of some of the observers.
    """
    down = [observer for observer, state in views.items() if state is State.DOWN]
    others = sum(state is State.UP for state in views.values())
    reason = next((reasons[observer] for observer in sorted(down) if reasons.get(observer)), "")
    others_text = f"{others} others can" if others > 1 else "1 other can"
    headline = f"{some_names(down)} can't reach {subject.name}"
    evidence = f"{quoted(reason)} ({others_text})" if reason else others_text
    return Problem("health_uncertain", subject, headline, (evidence,))
