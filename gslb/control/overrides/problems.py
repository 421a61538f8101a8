"""Overrides that may be forgotten, or keep up something unhealthy."""

from collections.abc import Iterable, Iterator
from datetime import UTC, datetime

from gslb.common.text import quoted, some_names
from gslb.health.overrides.kinds import (
    ForceUp,
    Override,
    StateOverride,
    Weight,
    is_automatic,
    requested_state,
)
from gslb.model import State
from gslb.model.problems import Aspect, Problem, Subject

FORGOTTEN_AFTER_S = 86_400
_EFFECTS = {State.DRAINING: "is drained", State.UP: "is forced up", State.DOWN: "is forced down"}


def forgotten_overrides(
    active: Iterable[Override], now_ms: int, unix_s: float
) -> Iterator[Problem]:
    """Report each target with overrides that have no expiry and are older than a day.

    Holds are reported at once, by control/failback/problems.py.

    Args:
        active: The active overrides.
        now_ms: The time on the node's clock.
        unix_s: The same moment as Unix time.
    """
    reasons: dict[str, list[str]] = {}
    descriptions: dict[str, list[str]] = {}
    for override in active:
        if override.expires_ms or is_automatic(override):
            continue
        if isinstance(override, StateOverride):
            effect = _EFFECTS[requested_state(override)]
        elif isinstance(override, Weight) and override.factor != 1.0:
            effect = f"has weight {override.percent:g} %"
        else:
            continue
        age_s = (now_ms - override.since_ms) / 1000
        if age_s >= FORGOTTEN_AFTER_S:
            by = f", by {quoted(override.author)}" if override.author else ""
            description = f"{effect} since {_format_date(unix_s - age_s, unix_s)}{by}"
            descriptions.setdefault(override.target, []).append(description)
            if override.reason:
                reasons.setdefault(override.target, []).append(quoted(override.reason))
    for target, texts in descriptions.items():
        subject = Subject.of_target(target, aspect=Aspect.FORGOTTEN)
        headline = f"{target} {', and '.join(texts)}"
        yield Problem("override_stale", subject, headline, tuple(reasons.get(target, ())))


def _format_date(then_s: float, now_s: float) -> str:
    then = datetime.fromtimestamp(then_s, UTC)
    now = datetime.fromtimestamp(now_s, UTC)
    day = "yesterday" if (now.date() - then.date()).days == 1 else f"{then:%Y-%m-%d}"
    return f"{day} {then:%H:%M} UTC"


def forced_up(failing: Iterable[tuple[Override, str, str]]) -> Iterator[Problem]:
    """Report each override that keeps something up although its health check fails.

    Args:
        failing: For each region or server that has an override and whose check fails: the
            override, the name of the region or server, and the error of the check.
    """
    by_target: dict[str, tuple[Override, dict[str, str]]] = {}
    for override, name, error in failing:
        if isinstance(override, ForceUp):
            _, errors = by_target.setdefault(override.target, (override, {}))
            errors[name] = error
    for target, (override, errors) in by_target.items():
        name, error = next(iter(errors.items()))
        by = f" by {quoted(override.author)}" if override.author else ""
        if len(errors) == 1:
            headline = f"{name} is forced up{by}, but its check fails"
        else:
            names = some_names(errors)
            headline = f"{target} is forced up{by}, but the checks of {names} fail"
        # Only this subject has no aspect, so only this problem continues a `region_down` alert.
        yield Problem("override_stale", Subject.of_target(target), headline, (error,))
