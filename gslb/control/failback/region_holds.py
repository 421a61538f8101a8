"""Lets a region node hold its own region when a drain expires, if no edge can tell it to (rule 34).

While the region is drained, its node forwards the clients that still reach it to the standby. The
edges replace the drain with a hold just before it expires, but without Redis that hold doesn't arrive
in time. The node would then let these clients write to the stale data again.

The edges still decide. So the node's hold is provisional: it isn't shared, and ends as soon as their
probes say that the region isn't held, or an undrain arrives.
"""

from collections.abc import Mapping, Sequence

from gslb.common.lww_map import Stamp
from gslb.control.cluster.members import Members
from gslb.control.failback.catch_up import CatchUp
from gslb.control.failback.stops import EXPIRY_LEAD_MS, Orders, Stop, read_orders
from gslb.control.overrides.component import OverrideControl
from gslb.control.overrides.holds import hold_targets, is_replaced
from gslb.control.overrides.models import OVERRIDES
from gslb.control.plans.component import Plans
from gslb.health.overrides.kinds import FAILBACK, STATE_SLOT, Hold, Removal
from gslb.model import Service, Status
from gslb.runtime.context import NodeContext
from gslb.steering.standbys import usual_regions

# If an edge was heard within this time before an expiry, it had already set its holds.
EDGE_SILENCE_S = EXPIRY_LEAD_MS / 1000 - 1.0


def has_moved_clients(service: Service, region: str, status: Status) -> bool:
    """Whether another region serves the clients that this one would have without its override."""
    held = status.held.get(service.name, ())
    is_usual = region in held and region in usual_regions(service, {*held} - {region})
    return is_usual and is_replaced(service, region, held, status)


class RegionHolds:
    """Call `evaluate` with each Status, before it is published."""

    def __init__(
        self,
        context: NodeContext,
        plans: Plans,
        members: Members,
        overrides: OverrideControl,
        catch_up: CatchUp,
    ) -> None:
        self._context = context
        self._plans = plans
        self._members = members
        self._overrides = overrides
        self._catch_up = catch_up
        self._moved: Mapping[str, Stamp] = {}  # by service, the epoch that has moved its clients

    def evaluate(self, services: Sequence[Service], status: Status, now: float) -> None:
        """`services` are those with a manual failback."""
        here = self._context.region
        if not (self._moved or any(here in regions for regions in status.held.values())):
            return
        ending = self._follow_overrides(services, status)
        is_cleared = self._catch_up.is_cleared_by_probes(now)
        if ending and not (is_cleared or self._hears_edge(now)):
            self._hold(ending)
        for hold in self._overrides.active():
            if not isinstance(hold, Hold) or hold.is_confirmed:
                continue
            if is_cleared or self._is_undrained(hold):
                text = f"{hold.target} is no longer held here, because the edges don't hold it"
                self._overrides.withdraw_hold(hold, text)

    def _follow_overrides(self, services: Sequence[Service], status: Status) -> dict[str, Orders]:
        """Return, by service, the overrides that have moved clients and are about to expire."""
        here = self._context.region
        entries = list(self._overrides.overrides.entries.values())
        own = [service for service in services if here in service.region_names]
        all_orders = read_orders(own, entries, self._context.now_ms())
        moved, ending = {}, {}
        for service in own:
            orders = all_orders[service.name][here]
            is_stopped = orders.stop in {Stop.LASTING, Stop.EXPIRING}
            # An undrain changes the epoch, and so does the hold of an edge. An expiry doesn't.
            was_moved = self._moved.get(service.name) == orders.epoch
            if was_moved or (is_stopped and has_moved_clients(service, here, status)):
                if is_stopped:
                    moved[service.name] = orders.epoch
                if orders.stop in {Stop.EXPIRING, Stop.NONE}:
                    ending[service.name] = orders
        self._moved = moved
        return ending

    def _hears_edge(self, now: float) -> bool:
        edges = self._members.of_region("", now)
        return any(now - edge.current_at(OVERRIDES) <= EDGE_SILENCE_S for edge in edges)

    def _hold(self, ending: Mapping[str, Orders]) -> None:
        targets = hold_targets(
            self._plans.plan.regions[self._context.region],
            {service: orders.epoch for service, orders in ending.items()},
            len(self._overrides.active()),
            is_regional=all(orders.is_regional for orders in ending.values()),
        )
        self._overrides.hold(targets, is_confirmed=False)

    def _is_undrained(self, hold: Hold) -> bool:
        """Whether the region was undrained since. The edge couldn't end a hold that it never saw."""
        entry = self._overrides.overrides.entries.get((self._context.region, STATE_SLOT))
        return isinstance(entry, Removal) and entry.author != FAILBACK and entry.stamp > hold.stamp
