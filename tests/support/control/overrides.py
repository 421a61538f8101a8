"""Overrides, and requests for them. An action is a word of the API, "hold" or "delayed_failback"."""

from gslb.control.overrides.models import OverrideRequest
from gslb.health.overrides.kinds import (
    DelayedFailback,
    Drain,
    ForceDown,
    ForceUp,
    Hold,
    Override,
    Removal,
    Weight,
)
from gslb.health.overrides.override_map import Overrides
from gslb.health.overrides.targets import parse_target

_KINDS = {
    "drain": Drain,
    "up": ForceUp,
    "down": ForceDown,
    "hold": Hold,
    "delayed_failback": DelayedFailback,
    "auto": Removal,
}


def override_request(target: str, action: str, **fields: object) -> OverrideRequest:
    """Take an action such as `weight:50`. Other fields aren't validated, so times may be short."""
    action, _, percent = action.partition(":")
    request = OverrideRequest.model_validate(
        {"target": target, "action": action, "percent": percent.removesuffix("auto") or None}
    )
    return request.model_copy(update=fields)


def set_override(
    overrides: Overrides, target: str, action: str, *, now_ms: int = 1, **fields: object
) -> Override:
    """Add an override with these further fields."""
    fields |= {
        "target": str(parse_target(target)),
        "stamp": overrides.tick(now_ms),
        "since_ms": now_ms,
    }
    if action == "weight:auto":
        override = Removal(**fields, of_weight=True)
    elif action.startswith("weight:"):
        override = Weight(**fields, percent=float(action.removeprefix("weight:")))
    else:
        override = _KINDS[action](**fields)
    overrides.add(override, now_ms)
    return override


def active_overrides(actions: dict[str, str], **fields: object) -> list[Override]:
    """Return overrides by ada, given the action for each target, the oldest first."""
    overrides = Overrides("edge-1")
    for target, action in actions.items():
        set_override(overrides, target, action, author="ada", **fields)
    return overrides.active(1)
