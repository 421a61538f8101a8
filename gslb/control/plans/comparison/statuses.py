"""Prepares Statuses for a comparison that shows which clients a change moves."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import replace

from gslb.health.overrides import WEIGHT, matches
from gslb.model import Factor, OverrideTarget, Plan, RegionStatus, State, Status
from gslb.model.identifiers import service_key


def with_own_region(plan: Plan, status: Status) -> Status:
    """Add a region node's own region to its Status, which has only the other regions."""
    if plan.balancer is None:
        return status
    own = RegionStatus(State.DRAINING if status.draining else State.UP)
    return replace(status, regions={**status.regions, plan.balancer.region: own})


def with_known_regions(before: Status, after: Status) -> Status:
    """Return `before`, with its unknown regions and leaders taken from `after`.

    Learning a state for the first time then doesn't count as a move.
    """
    regions = dict(before.regions)
    for name, region in before.regions.items():
        if region.state is State.UNKNOWN:
            regions[name] = after.regions.get(name, region)
    known_leaders = {name: leader for name, leader in before.leaders.items() if leader.region}
    return replace(before, regions=regions, leaders={**after.leaders, **known_leaders})


def after_override(
    status: Status,
    pairs: Iterable[str],
    target: OverrideTarget,
    action: str,
    by_health: Callable[[str], State],
) -> Status:
    """Return the Status that would result from an override. See health/overrides.py.

    Args:
        status: The current Status.
        pairs: Every `service@region`.
        target: The target of the override.
        action: Its action.
        by_health: Returns the state of a region by its health checks, for the action "auto".
    """
    weight = None
    if action.startswith(WEIGHT):
        percent = action.removeprefix(WEIGHT)
        weight = 1.0 if percent == "auto" else min(1.0, float(percent) / 100)

    def overridden(current: RegionStatus, region: str) -> RegionStatus:
        if weight is not None:
            return replace(
                current, traffic_weight=replace(current.traffic_weight, weight=Factor(weight))
            )
        if action == "auto":
            return replace(current, state=by_health(region), forced=None)
        return replace(
            current,
            state=State.DRAINING if action == "drain" else State(action),
            forced=State.DRAINING if action == "drain" else State(action),
        )

    pattern = str(target)
    regions = {
        name: overridden(current, name) if matches(pattern, name) else current
        for name, current in status.regions.items()
    }
    services = dict(status.services)
    for pair in pairs:
        if target.service and matches(pattern, pair):
            region = OverrideTarget.parse(pair).region
            base = services.get(pair) or regions.get(region)
            if base is not None:
                services[pair] = overridden(base, region)
    held = status.held
    if action in {"auto", "up"} or weight:
        held = {
            service: tuple(
                name
                for name in names
                if not (matches(pattern, name) or matches(pattern, service_key(service, name)))
            )
            for service, names in held.items()
        }
    return replace(status, regions=regions, services=services, held=held)
