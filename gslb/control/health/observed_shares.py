"""Keeps the shares that this node gives to regions, and logs when clients move and are all back."""

from __future__ import annotations

import logging
from collections.abc import Collection, Mapping

from gslb.common.events import emit
from gslb.health.capacity_share import CapacityShare, TargetStates
from gslb.health.observed_share import Cause, ObservedShare
from gslb.health.probing.probes import ProbeResult
from gslb.health.region_view import RegionHealth
from gslb.model import Plan, RegionStatus, Spillover, State

log = logging.getLogger("gslb.control")


class ObservedShares:
    """The part of RegionMonitor that applies health/observed_share.py to all regions.

    It also applies health/capacity_share.py to the targets of those that have another balancer.
    """

    def __init__(self, health: RegionHealth) -> None:
        self._health = health
        self._shares: dict[str, ObservedShare] = {}
        self._capacities: dict[str, CapacityShare] = {}
        self._external: Collection[str] = ()
        # The regions of services without spillover. A share can't relieve them of these clients, so
        # their failed probes are never excused as overload.
        self._unrelieved: set[str] = set()
        # For each region, the others to which one of its services may spill over.
        self._alternatives: dict[str, set[str]] = {}
        self._logged: dict[str, Cause | None] = {}

    def configure(self, plan: Plan, external: Collection[str]) -> None:
        """Follow the regions of RegionHealth. Those in `external` have another balancer."""
        names = self._health.names
        self._external = set(external)
        groups = set[frozenset[str]]()
        self._unrelieved = set()
        for service in plan.services.values():
            regions = frozenset(region.name for region in service.regions)
            if service.spillover is Spillover.OFF:
                self._unrelieved |= regions
            else:
                groups.add(regions)
        self._shares = {name: self._shares.get(name) or ObservedShare() for name in names}
        self._capacities = {
            name: self._capacities.get(name) or CapacityShare() for name in external
        }
        self._logged = {name: self._logged.get(name) for name in names}
        self._alternatives = {
            name: {other for group in groups if name in group for other in group} - {name}
            for name in names
        }

    def record_probe(
        self, name: str, result: ProbeResult | None, took_s: float, now: float
    ) -> bool:
        """Record a probe of an address that is up. Return True for a failure that must not count."""
        if result is None or name not in self._external:
            return False
        if result.ok:
            self._shares[name].record_pass(took_s, result.round_trip_s, now)
            return False
        may_be_overload = result.may_be_overload and name not in self._unrelieved
        return self._shares[name].record_failure(
            now, may_be_overload=may_be_overload, has_replied=result.excerpt is not None
        )

    def apply(
        self, statuses: Mapping[str, RegionStatus], targets: Mapping[str, TargetStates], now: float
    ) -> dict[str, RegionStatus]:
        """Return the statuses from RegionHealth with the lowered shares.

        Of `targets`, only the regions with another balancer count.
        """
        health = self._health
        # An isolated observer knows nothing about other regions, whatever their last states were.
        is_active = not health.isolated
        if is_active:
            statuses = dict(statuses)
            for name in sorted(self._capacities.keys() & targets.keys()):
                statuses[name] = self._with_capacity(
                    name, statuses[name], targets[name].healthy, now
                )
        up = {name for name, status in statuses.items() if is_active and status.state is State.UP}
        fine = {name for name in up if statuses[name].share >= 1.0 and self._shares[name].is_fine}
        lowered = {}
        for name, status in statuses.items():
            share = self._shares[name]
            share.was_up |= name in health.restored
            share.update(
                status,
                now,
                is_failing=self._is_failing(name, status),
                other_is_up=not up.isdisjoint(self._alternatives[name]),
                other_is_fine=not fine.isdisjoint(self._alternatives[name]),
            )
            lowered[name] = share.apply(status)
            if status.state is State.UP:
                self._log_change(name, share.cause)
            elif status.state is State.DOWN:
                self._logged[name] = None  # its return is a new event
        return lowered

    def _with_capacity(
        self, name: str, status: RegionStatus, healthy: float, now: float
    ) -> RegionStatus:
        """Return the status with the share of its clients for which the region has targets."""
        capacity = self._capacities[name]
        old_share = capacity.share
        share = capacity.update(healthy, now)
        if status.forced or status.state is State.DOWN:
            return status
        cause = f"{healthy:.0%} of its targets are up"
        if share != old_share:
            text = f"the capacity share of region {name} is {100 * share:.0f} %"
            emit(log, "share", name, f"{share:.2f}", text, reason=cause)
        if share >= status.share:
            return status
        reason = f"{cause}, so it can serve {share:.0%} of its clients"
        return status.limited_to(share, reason, is_outage=True)

    def _is_failing(self, name: str, status: RegionStatus) -> bool:
        """Return whether a region is down by health, and hasn't begun to recover."""
        if status.state is not State.DOWN or status.forced:
            return False
        if name in self._health.without_servers or name in self._health.blocked:
            return True  # although this node's probes may pass
        observation = self._health.observations.get(name)
        return observation is None or not observation.ok

    def _log_change(self, name: str, cause: Cause | None) -> None:
        if cause is self._logged[name]:
            return
        self._logged[name] = cause
        if cause is None:
            text = f"region {name} gets all its clients again"
            emit(log, "traffic", name, "restored", text, level=logging.INFO)
        else:
            text = f"region {name} gets only a share of its clients"
            level = logging.INFO if cause is Cause.RETURNING else logging.WARNING
            emit(log, "traffic", name, cause.name.lower(), text, level=level, reason=cause.value)
