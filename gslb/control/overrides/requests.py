"""Turns the request of an operator into overrides. Changes, previews and safety checks all use this."""

from dataclasses import replace
from typing import NamedTuple, TypedDict, TypeGuard, assert_never

from gslb.common.lww_map import Stamp
from gslb.control.overrides.leases import leased
from gslb.control.overrides.models import OverrideRequest
from gslb.control.overrides.undo import UndoLog
from gslb.errors import ChangeRefused
from gslb.health.overrides.kinds import (
    STATE_SLOT,
    TEXT_MAX,
    Drain,
    DrillForward,
    ForceDown,
    ForceUp,
    Hold,
    Override,
    Removal,
    TakeOut,
    Weight,
)
from gslb.health.overrides.override_map import Overrides


class _Common(TypedDict):
    target: str
    reason: str
    author: str
    stamp: Stamp
    since_ms: int
    expires_ms: int
    lease_id: str | None


class Proposal(NamedTuple):
    """The entry that a request would add, and the overrides that would then be active."""

    override: Override
    active: list[Override]


def apply_request(
    overrides: Overrides,
    request: OverrideRequest,
    now_ms: int,
    *,
    breaks_glass: bool = False,
    undo_log: UndoLog | None = None,
) -> list[Override]:
    """Add what a valid request asks for to `overrides`, and return it, the requested one first.

    Raises:
        ChangeRefused: There are too many overrides, this one would end a hold unnoticed, or it is a
            lease that can't begin or continue, or an `undo` that `undo_log` refuses.
    """
    if request.undo and undo_log is not None:
        return _add(overrides, [undo_log.reversal(request, overrides, now_ms)], now_ms)
    current = overrides.entries.get((request.target, STATE_SLOT))
    override = override_for(request, current, overrides.tick(now_ms), now_ms)
    override = replace(override, broke_glass=breaks_glass)
    if request.lease:
        override = leased(override, request.sequence, current, now_ms)
    elif isinstance(override, TakeOut) and not request.break_glass and _outlasts(current, override):
        reasons = dict.fromkeys(filter(None, (*current.reason.split("; "), override.reason)))
        reason = "; ".join(reasons)[:TEXT_MAX]
        override = replace(override, expires_ms=current.expires_ms, reason=reason)
    changes = [override]
    if request.action == "auto" and not request.lease:
        # A service's check often fails before its region does, so its hold ends with the region's.
        changes += [
            Removal(
                target=hold.target,
                author=override.author,
                stamp=overrides.tick(now_ms),
                since_ms=now_ms,
            )
            for hold in overrides.active(now_ms)
            if isinstance(hold, Hold) and hold.parsed_target.service
            if hold.parsed_target.region == request.target
        ]
    return _add(overrides, changes, now_ms)


def _outlasts(current: Override | None, new: TakeOut) -> TypeGuard[TakeOut]:
    """Whether an earlier drain would be cut short. Its author still relies on it."""
    if not isinstance(current, TakeOut) or current.lease_id or not new.expires_ms:
        return False
    return not 0 < current.expires_ms <= new.expires_ms


def _add(overrides: Overrides, changes: list[Override], now_ms: int) -> list[Override]:
    try:
        for change in changes:
            overrides.add(change, now_ms)
    except ValueError as error:
        raise ChangeRefused(str(error), 409, "target") from None
    return changes


def override_for(
    request: OverrideRequest,
    current: Override | None = None,
    stamp: Stamp = (0, 0, ""),
    now_ms: int = 0,
) -> Override:
    """Return the override that a request asks for. `current` is the target's entry for its state."""
    common = _Common(
        target=request.target,
        reason=request.reason,
        author=request.author[:TEXT_MAX] or "anonymous",
        stamp=stamp,
        since_ms=now_ms,
        expires_ms=now_ms + int(request.duration * 1000) if request.duration else 0,
        lease_id=request.lease,
    )
    match request.action:
        case "drain":
            hold_stamp = _replaced_hold(request, current)
            until_s = 0.0 if hold_stamp else request.sessions_until  # they have left with the hold
            return Drain(
                **common,
                sessions_until_ms=0 if until_s is None else now_ms + int(until_s * 1000),
                hold_stamp=hold_stamp,
                forwards_sessions=request.forwards_sessions,
            )
        case "up":
            return ForceUp(**common)
        case "down":
            return ForceDown(**common, hold_stamp=_replaced_hold(request, current))
        case "auto":
            return Removal(**common, has_passed=bool(request.lease) and request.has_passed)
        case "weight":
            if request.percent is None:
                return Removal(**common, of_weight=True)
            return Weight(**common, percent=round(request.percent, 2))
        case "forward":
            percent = int(request.percent or 0)
            return DrillForward(
                **common, percent=percent, forwards_sessions=request.forwards_sessions
            )
        case _:
            assert_never(request.action)


def _replaced_hold(request: OverrideRequest, current: Override | None) -> Stamp | None:
    """Return the stamp of the hold that a drain or a `force down` takes over, if there is one."""
    stamp = None
    if isinstance(current, Hold):
        stamp = current.stamp
    elif isinstance(current, TakeOut):
        stamp = current.hold_stamp
    if stamp and request.duration and not request.lease:  # `leased` refuses a lease
        message = f"{request.target} is held for manual failback, so this override must not expire"
        raise ChangeRefused(message, 409, "for")
    return stamp
