"""Remembers what the latest overrides of operators have replaced, so that they can be undone.

Removing the new override isn't enough. If a server is drained for a repair, and somebody drains it
again by mistake, undoing that must leave it drained.
"""

from collections.abc import Iterable
from dataclasses import replace

from gslb.common.lww_map import Stamp
from gslb.control.overrides.models import OverrideRequest
from gslb.errors import ChangeRefused
from gslb.health.overrides.kinds import TEXT_MAX, Drain, Hold, Override, Removal, TakeOut, Weight
from gslb.health.overrides.override_map import OVERRIDES_MAX, Overrides


class UndoLog:
    """The last OVERRIDES_MAX changes at this node, until it restarts."""

    def __init__(self) -> None:
        self._changes: dict[str, tuple[Override, Override | None]] = {}

    def add(self, override: Override, replaced: Override | None) -> str:
        """Remember a new override, and return the id with which it can be undone."""
        at_ms, count, _ = override.stamp
        change_id = f"{at_ms}-{count}"
        self._changes[change_id] = override, replaced
        if len(self._changes) > OVERRIDES_MAX:
            del self._changes[next(iter(self._changes))]
        return change_id

    def forget_ended(self, active: Iterable[Override]) -> None:
        """Forget the changes of targets that have no override any more, and may be gone themselves."""
        keys = {override.key for override in active}
        self._changes = {name: pair for name, pair in self._changes.items() if pair[0].key in keys}

    def reversal(self, request: OverrideRequest, overrides: Overrides, now_ms: int) -> Override:
        """Return the entry that undoes the change `request.undo`.

        Raises:
            ChangeRefused: The change is unknown, or another one has followed it.
        """
        override, replaced = self._changes.get(request.undo or "", (None, None))
        if override is None or override.target != request.target:
            message = (
                f"that override of {request.target} has ended, or this node doesn't remember it"
            )
            raise ChangeRefused(message, 409, "undo")
        current = overrides.entries.get(override.key)
        if current is None or current.stamp != override.stamp:
            message = f"the override of {request.target} has changed since, so nothing was undone"
            raise ChangeRefused(message, 409, "undo")

        stamp = overrides.tick(now_ms)
        # The command that held a lease has given up when it was replaced.
        if replaced is None or replaced.lease_id or not replaced.is_active(now_ms):
            return Removal(
                target=request.target,
                author=request.author[:TEXT_MAX] or "anonymous",
                stamp=stamp,
                since_ms=now_ms,
                of_weight=isinstance(override, Weight),
            )
        if isinstance(replaced, Hold):
            return _held_again(replaced, stamp, overrides.active(now_ms))
        return replace(replaced, stamp=stamp)


def _held_again(hold: Hold, stamp: Stamp, active: list[Override]) -> Hold | Drain:
    """Restore a hold. All nodes have its replacement, so it must be confirmed to reach them, too."""
    others = (one for one in active if isinstance(one, Hold | TakeOut) and one.key != hold.key)
    if all(one.stamp < hold.stamp for one in others):
        return replace(hold, stamp=stamp, is_confirmed=True)
    # The stamps tell which region has lost its clients last, and so has the newest data. Only a
    # drain can keep an earlier one.
    return Drain(
        target=hold.target,
        reason=hold.reason,
        author=hold.author,
        stamp=stamp,
        since_ms=hold.since_ms,
        hold_stamp=hold.stamp,
    )
