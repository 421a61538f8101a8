"""Observers that can't reach a region although others can."""

from __future__ import annotations

from collections.abc import Mapping

from gslb.common.text import quoted, some_names
from gslb.model import State
from gslb.model.problems import Problem


def observers_differ(
    region: str, views: Mapping[str, State], reasons: Mapping[str, str]
) -> Problem:
    """Return the problem for a region that only some observers can reach.

    Args:
        region: The name of the region, or of another target.
        views: Its state according to each observer.
        reasons: The probe errors of some of the observers.
    """
    down = [observer for observer, state in views.items() if state is State.DOWN]
    others = sum(state is State.UP for state in views.values())
    reason = next((reasons[observer] for observer in sorted(down) if reasons.get(observer)), "")
    error = f": {quoted(reason)}" if reason else ""
    others_text = f"{others} others can" if others > 1 else "1 other can"
    return Problem(
        "health_uncertain",
        region,
        f"{some_names(down)} can't reach {region}{error} ({others_text})",
    )
