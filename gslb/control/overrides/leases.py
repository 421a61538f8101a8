"""Leases: overrides that expire within seconds, unless the command that has set them renews them.

A lease must lose against everything that an operator does. Checking that at the edge isn't enough,
because an `undrain` at another edge may still be on its way, and the newest stamp wins. So a lease
isn't stamped with the time. It gets the millisecond after the entry that it replaces, and keeps it.
Only the counter grows, with the sequence number of the command's requests:

    stamp               entry
    (09:00:00.000, 0)   an earlier drain was removed
    (09:00:00.001, 0)   the lease begins, at 12:00
    (09:00:00.001, 16)  it is renewed at edge-1, at 12:01:01
    (12:01:00.000, 0)   `gslb undrain` at edge-2, which wins although it came first

The sequence number also lets the command continue at an edge that has missed a renewal.
"""

from dataclasses import replace

from gslb.errors import ChangeRefused
from gslb.health.overrides.kinds import Override, action_of


def leased(wanted: Override, sequence: int, current: Override | None, now_ms: int) -> Override:
    """Return the entry that begins, renews, changes or ends a lease.

    Args:
        wanted: The requested override, with its `lease_id`.
        sequence: The number of the request. Only 0 can begin a lease.
        current: The entry with the same key, which may be a tombstone.
        now_ms: The time on the node's clock.

    Raises:
        ChangeRefused: The target has another override, or the lease has ended.
    """
    _, _, node = wanted.stamp
    if current is None:
        if sequence:
            raise _conflict(f"{node} doesn't know this lease of {wanted.target}")
        return replace(wanted, stamp=(1, 0, node))

    stamp_ms, last_sequence, _ = current.stamp
    if current.lease_id != wanted.lease_id:
        if current.is_active(now_ms):
            raise _conflict(
                f"an override is active: {action_of(current)} {current.target} by {current.author}"
            )
        if sequence:
            raise _conflict(f"the override of {current.target} was removed by {current.author}")
        return replace(wanted, stamp=(stamp_ms + 1, 0, node))

    if not current.is_active(now_ms):
        raise _conflict(f"the lease of {current.target} has expired")
    if sequence <= last_sequence:
        return current
    since_ms = current.since_ms if is_renewal(wanted, current) else now_ms
    return replace(wanted, stamp=(stamp_ms, sequence, node), since_ms=since_ms)


def is_renewal(new: Override, old: Override | None) -> bool:
    """Return whether an entry only extends the lease that it replaces."""
    if old is None or new.lease_id is None:
        return False
    return new.lease_id == old.lease_id and action_of(new) == action_of(old)


def _conflict(message: str) -> ChangeRefused:
    return ChangeRefused(message, 409, "lease")
