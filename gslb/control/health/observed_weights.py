"""Collects the evidence for the traffic weights of regions. See steering/traffic_weight.py."""

import logging
from collections.abc import Collection, Mapping

from gslb.common.events import emit
from gslb.health.check import ProbeResult
from gslb.health.regions.observed_weight import Cause, ObservedWeight
from gslb.health.regions.region_reports import is_worse, passive_health_factor
from gslb.health.regions.region_view import RegionHealth
from gslb.model import Factor, Plan, RegionStatus, Spillover, State, TrafficWeight
from gslb.steering.traffic_weight import OUTAGE_BELOW, LostTargets, WeightEvidence

log = logging.getLogger("gslb.control")


class ObservedWeights:
    """The part of RegionMonitor that collects the inputs of steering/traffic_weight.py.

    Attributes:
        lost_targets: Follows the regions with another balancer.
    """

    def __init__(self, health: RegionHealth) -> None:
        self._health = health
        self.lost_targets = LostTargets()
        self._weights: dict[str, ObservedWeight] = {}
        self._external: Collection[str] = ()
        self._mirrors: Collection[str] = ()
        # The regions of services without spillover. A lower weight wouldn't reduce their load, so
        # their failed probes are never excused as overload.
        self._unrelieved: set[str] = set()
        # For each region, the others to which one of its services may spill over.
        self._alternatives: dict[str, set[str]] = {}
        self._regions_by_service: dict[str, frozenset[str]] = {}  # of those with spillover

    def configure(self, plan: Plan, external: Collection[str], mirrors: Collection[str]) -> None:
        """Follow the regions of RegionHealth. Those in `external` have another balancer."""
        names = self._health.names
        self._external = set(external).difference(mirrors)
        self._mirrors = mirrors
        self._regions_by_service = {}
        self._unrelieved = set()
        for service in plan.services.values():
            regions = frozenset(region.name for region in service.regions)
            if service.spillover is Spillover.OFF:
                self._unrelieved |= regions
            else:
                self._regions_by_service[service.name] = regions
        groups = set(self._regions_by_service.values())
        self._weights = {name: self._weights.get(name) or ObservedWeight() for name in names}
        self._alternatives = {
            name: set().union(*(group for group in groups if name in group)) - {name}
            for name in names
        }

    def record_probe(self, name: str, result: ProbeResult, now: float) -> bool:
        """Record a probe of an address that is up. Return True for a failure that must not count."""
        if name not in self._external:
            return False
        if result.ok:
            self._weights[name].record_pass(result.took_s, result.round_trip_s, now)
            return False
        may_be_overload = result.may_be_overload and name not in self._unrelieved
        return self._weights[name].record_failure(
            now, may_be_overload=may_be_overload, has_replied=result.has_replied
        )

    def evidence(
        self, statuses: Mapping[str, RegionStatus], targets: Mapping[str, float], now: float
    ) -> dict[str, WeightEvidence]:
        """Take the steps that are due, and return the evidence about each region.

        Args:
            statuses: By health and overrides.
            targets: The healthy fraction of each region's addresses. It counts only for regions
                with another balancer, which send no self-report.
            now: The time on the monotonic clock.
        """
        health = self._health
        healthy = dict.fromkeys(statuses, 1.0) | health.healthy
        external = {}
        up = set[str]()
        # An isolated observer knows nothing about other regions, whatever their last states were.
        if not health.isolated:
            external = {name: targets[name] for name in self._external if name in targets}
            up = {name for name, status in statuses.items() if status.state is State.UP}
        self.lost_targets.update(external, now)
        healthy |= external | self.lost_targets.lasting
        fine = {
            name for name in up if healthy[name] >= OUTAGE_BELOW and self._weights[name].is_fine
        }
        reports = health.pool_reports

        evidence = {}
        for name, status in statuses.items():
            if name in self._mirrors:
                # One reduced weight makes all decisions specific to the client's subnet, which
                # defeats their cache. Among hundreds of download mirrors, there would always be one.
                evidence[name] = WeightEvidence()
                continue
            observed = self._weights[name]
            observed.was_up |= name in health.restored
            was_fast = observed.returns_fast
            is_returning = observed.cause is Cause.RETURNING and name in up
            worse = self._find_worse_alternative(name, up) if is_returning else None
            observed.update(
                status,
                now,
                is_failing=self._is_failing(name, status),
                other_is_up=not up.isdisjoint(self._alternatives[name]),
                other_is_fine=not fine.isdisjoint(self._alternatives[name]),
                other_is_worse=worse is not None,
            )
            if observed.returns_fast and not was_fast:
                text = f"region {name} gets a shorter slow start"
                reason = f"{worse} is full, or fails requests"
                emit(log, "traffic", name, "returning", text, level=logging.INFO, reason=reason)
            by_probes = TrafficWeight(
                passive_health=Factor(observed.weight, "slow checks"),
                dns_passive_health=observed.weight,
            )
            by_pools = {
                one: passive_health_factor(rows) for one, rows in reports.get(name, {}).items()
            }
            evidence[name] = WeightEvidence(
                healthy[name],
                slow_start=observed.weight if observed.cause is Cause.RETURNING else 1.0,
                passive_health=by_probes if observed.cause is Cause.OVERLOADED else None,
                by_service={
                    one: passive_health
                    for one, passive_health in by_pools.items()
                    if passive_health is not None
                },
            )
        return evidence

    def _find_worse_alternative(self, name: str, up: set[str]) -> str | None:
        """Return a region that may have clients of this one, and serves them worse than it would."""
        reports = self._health.pool_reports
        here = [row for rows in reports.get(name, {}).values() for row in rows]
        for other in sorted(reports.keys() & up & self._alternatives[name]):
            there = (
                row
                for service, rows in reports.get(other, {}).items()
                if name in self._regions_by_service.get(service, ())
                for row in rows
            )
            if is_worse(there, here):
                return other
        return None

    def _is_failing(self, name: str, status: RegionStatus) -> bool:
        """Return whether a region is down by health, and hasn't begun to recover."""
        if status.state is not State.DOWN or status.forced:
            return False
        if name in self._health.without_servers or name in self._health.blocked:
            return True  # although this node's probes may pass
        observation = self._health.observations.get(name)
        return observation is None or not observation.ok
