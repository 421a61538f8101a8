"""Finds the regions that are held for manual failback, among the overrides.

A region is **held** while it has a manual failback for a service, and an override moves its clients:
a Hold, a drain, `force down` or a weight of 0. `Status.held` lists these regions, and no client gets
one of them while there is a choice (see `without_held` in steering/restrictions.py). That includes
clients with a session, unless the operator lets them stay with `gslb drain --sessions-until`.

control/failback/ decides when a node sets a Hold.
"""

import math
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence

from gslb.common.lww_map import Stamp
from gslb.health.overrides.index import OverrideIndex
from gslb.health.overrides.kinds import (
    Drain,
    Maintenance,
    Override,
    ServicePause,
    StateOverride,
    TakeOut,
    Weight,
    states_in,
    stops_clients,
    weights_in,
)
from gslb.health.overrides.override_map import OVERRIDES_MAX
from gslb.model import Region, RegionStatus, Service, State, Status, service_key
from gslb.steering.restrictions import has_manual_failback
from gslb.steering.standbys import regions_with_clients, usual_regions


class HoldIndex:
    """Finds the override that holds a region, among all active ones."""

    def __init__(self, active: Sequence[Override]) -> None:
        self._states = OverrideIndex(states_in(active))
        self._weights = OverrideIndex(weights_in(active))

    def of(self, service: str, region: str) -> StateOverride | Weight | None:
        """Return the override that moves all clients of a service out of a region, if any."""
        weights = map(self._weights.latest, (service_key(service, region), region))
        overrides = self._states.of_service(service, region), *weights
        return next((one for one in overrides if one and stops_clients(one)), None)


class Epochs:
    """Finds the newest entry for a service in a region, among all entries including tombstones."""

    def __init__(self, entries: Iterable[Override]) -> None:
        known = (
            one
            for one in entries
            if not (one.parsed_target.pool or isinstance(one, ServicePause | Maintenance))
        )
        self.entries = sorted(known, key=lambda one: one.stamp)
        self._index = OverrideIndex(self.entries)

    def of(self, service: str, region: str) -> Override | None:
        found = filter(None, map(self._index.latest, (service_key(service, region), region)))
        return max(found, key=lambda one: one.stamp, default=None)


def held_regions(
    services: Mapping[str, Service], active: Sequence[Override]
) -> dict[str, tuple[str, ...]]:
    """Return `Status.held`, without region names, given the active overrides."""
    if not active:
        return {}
    index = HoldIndex(active)
    held = {}
    for service in manual_services(services.values()):
        if names := tuple(_held_in_order(service, index)):
            held[service.name] = names
    return held


def _held_in_order(service: Service, index: HoldIndex) -> Iterator[str]:
    """Yield the held regions of a service, in the order in which their clients have left."""
    overrides = {
        region.name: override
        for region in service.regions
        if (override := index.of(service.name, region.name))
    }
    stamps = {
        name: (one.hold_stamp if isinstance(one, TakeOut) else None) or one.stamp
        for name, one in overrides.items()
    }
    for name in filter(service.has_manual_failback_in, sorted(stamps, key=stamps.__getitem__)):
        # A standby that had no clients when it got the weight 0 is still the last resort.
        left_before = [other for other in stamps if stamps[other] < stamps[name]]
        if not isinstance(overrides[name], Weight) or name in usual_regions(service, left_before):
            yield name


def pairs_without_sessions(
    held: Mapping[str, Sequence[str]], active: Sequence[Override]
) -> set[str]:
    """Return each held `service@region`, unless its drain has `--sessions-until`.

    New clients write to the standby, so whatever an old session wrote here would be lost.
    """
    index = HoldIndex(active)
    holds = {service_key(name, one): index.of(name, one) for name in held for one in held[name]}
    return {
        key
        for key, hold in holds.items()
        if not (isinstance(hold, Drain) and hold.sessions_until_ms > hold.since_ms)
    }


def manual_services(services: Iterable[Service]) -> list[Service]:
    """Return those with a manual failback, without the region names that follow them."""
    return [one for one in services if has_manual_failback(one) and not one.home]


def would_get_clients(service: Service, region: str, held: Collection[str], status: Status) -> bool:
    """Whether a region would get clients if it were up, and had no override, not even a weight."""
    regions = [one for one in service.regions if one.name == region or one.name not in held]
    states = {one.name: state for one in regions if (state := status.of(service.name, one.name))}
    released = Status(regions=states | {region: RegionStatus(State.UP)})
    return region in regions_with_clients(service, regions, released)


def is_replaced(service: Service, region: str, held: Collection[str], status: Status) -> bool:
    """Whether other regions serve the clients that an override keeps from this one."""
    regions = [one for one in service.regions if one.name not in held]
    takers = regions_with_clients(service, regions, status)
    return (
        bool(takers) and region not in takers and would_get_clients(service, region, held, status)
    )


def hold_targets(
    region: Region,
    epochs: Mapping[str, Stamp | None],
    active_count: int,
    *,
    is_regional: bool,
    is_awaited: bool = False,
) -> dict[str, Stamp | None]:
    """Return the argument of `OverrideControl.hold`: an entry for the region, or one for each service.

    Args:
        region: One entry holds it for all services only if its own failback is manual, or if the map
            has no room for an entry for each service.
        epochs: By service, as for `OverrideControl.hold`.
        active_count: The number of active overrides.
        is_regional: Whether the whole region has failed or was drained.
        is_awaited: Whether the delay of another service still runs, whose clients must not move yet.
    """
    has_room = active_count + len(epochs) <= OVERRIDES_MAX
    is_manual = math.isinf(region.failback_s)
    if is_regional and (not has_room or (is_manual and not is_awaited)):
        stamps = epochs.values()
        return {region.name: max(filter(None, stamps)) if all(stamps) else None}
    return {service_key(service, region.name): epoch for service, epoch in epochs.items()}


def stopped_by(
    override: Override, services: Iterable[Service], active: Sequence[Override]
) -> Iterator[tuple[Service, str]]:
    """Yield each service and region with a manual failback that this override keeps clients from."""
    index = HoldIndex(active)
    for service in manual_services(services) if stops_clients(override) else ():
        for region in filter(service.has_manual_failback_in, sorted(service.region_names)):
            if index.of(service.name, region) == override:
                yield service, region
