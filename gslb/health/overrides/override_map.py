"""The map in which nodes share their overrides.

The newest one for each target wins (common/lww_map.py). A removed override is kept as a tombstone,
so that its removal spreads to the other nodes, too.
"""

from dataclasses import replace

from gslb.common.lww_map import LwwMap, Stamp
from gslb.common.report_fields import ReportType
from gslb.health.overrides.kinds import (
    PAUSE_MAX_S,
    Drain,
    DrillForward,
    Hold,
    Maintenance,
    Override,
    Removal,
    ServicePause,
    StoredOverride,
)
from gslb.model.drills import DrillStep

# A cluster has at most this many active overrides.
OVERRIDES_MAX = 100

_OVERRIDE = ReportType[Override | None](StoredOverride, default=None)


def _group_of(override: Override) -> tuple[str, bool, bool, bool]:
    """Return the group of an override: the region and the kind of its target.

    A full map drops the oldest entries of its largest groups. Without groups, a deployment that
    drains a thousand servers one by one would push out the tombstone of a region's drain, and that
    drain could come back. A compromised region could do the same to another.
    """
    target = override.parsed_target
    return (
        target.region,
        bool(target.pool),
        bool(target.service),
        isinstance(override, ServicePause | Maintenance),
    )


class Overrides(LwwMap[Override]):
    """All overrides of the cluster, as far as this node knows them.

    `add` records an override of this node, and the inherited `merge` adds the overrides
    that other nodes report. `now_ms` is always a time on the node's clock (see runtime/clock.py).
    To find the override of a name, pass the `active` ones to an OverrideIndex.
    """

    def __init__(self, node: str) -> None:
        super().__init__(
            node,
            capacity=OVERRIDES_MAX,
            read=_OVERRIDE.parse,
            times=("expires_ms", "sessions_until_ms", "since_ms"),
            group_of=_group_of,
        )

    def tick(self, now_ms: int) -> Stamp:
        """Return a stamp that no renewal of a known lease can overtake, even on a slow clock."""
        leases_ms = [entry.stamp[0] for entry in self.entries.values() if entry.lease_id]
        return super().tick(max(now_ms, max(leases_ms, default=-1) + 1))

    def successor(self, stamp: Stamp) -> Stamp:
        """Return a stamp that wins against `stamp`, but against nothing that was written later."""
        at_ms, count, _ = stamp
        self._clock.receive(at_ms, count + 1)
        return at_ms, count + 1, self._clock.last[2]

    def add(self, override: Override, now_ms: int) -> None:
        """Store an override of this node. Raises ValueError if there are too many."""
        # A hold keeps clients from stale data, and no operator is there to make room for it. So it
        # may displace another override.
        if not self.put(override, now_ms, may_displace=isinstance(override, Hold)):
            raise ValueError(
                f"there are {OVERRIDES_MAX} overrides already: remove one first, see `gslb status`"
            )

    def _to_local_clock(self, entry: Override, ahead_ms: int) -> Override:
        """Convert the times of another node's entry, without extending a pause that is known.

        A report that was delayed makes its times seem later than they are.
        """
        entry = super()._to_local_clock(entry, ahead_ms)
        known = self.entries.get(entry.key)
        if isinstance(entry, ServicePause) and known is not None:
            return replace(entry, expires_ms=min(entry.expires_ms, known.expires_ms))
        return entry

    # Queries

    def pauses(self, now_ms: int) -> dict[str, ServicePause]:
        """Return the pauses that haven't expired, by id. This includes those that are over."""
        return {
            one.pause_id: one
            for one in self.entries.values()
            if isinstance(one, ServicePause) and 0 < one.expires_ms - now_ms <= PAUSE_MAX_S * 1000
        }

    def maintenance(self) -> dict[str, Maintenance]:
        """Return those that aren't over, by service."""
        return {
            one.parsed_target.service: one
            for one in self.entries.values()
            if isinstance(one, Maintenance) and not one.is_over
        }

    def drill(self, now_ms: int) -> DrillStep | None:
        """Return the step of the running drill. A leased drain is its last one."""
        for one in self.active(now_ms):
            if one.lease_id and isinstance(one, DrillForward | Drain):
                percent = one.percent if isinstance(one, DrillForward) else 100
                is_drain = isinstance(one, Drain)
                return DrillStep(one.lease_id, one.target, percent, one.forwards_sessions, is_drain)
        return None

    def passed_drills(self) -> frozenset[str]:
        """Return `Status.passed_drills`."""
        removals = (one for one in self.entries.values() if isinstance(one, Removal))
        return frozenset(one.target for one in removals if one.has_passed)
