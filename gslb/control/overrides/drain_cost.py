"""Finds the users whom a drain would log out, since no region can forward them.

Only the nodes of a `gslb region` forward requests to the region of their session. Where another
balancer serves a region, nobody knows who is logged in. But an edge knows the networks that
recently queried DNS, and where it sends them.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Iterator, Mapping, Sequence
from collections.abc import Set as AbstractSet
from dataclasses import replace
from typing import NamedTuple

from gslb.control.comparison.answers import (
    WORK_MAX,
    Regions,
    even_sample,
    locate,
    regions_of,
    sample_size,
    steered_by,
)
from gslb.control.overrides.models import LostLogins
from gslb.model import (
    OverrideTarget,
    Plan,
    Region,
    RegionStatus,
    Service,
    State,
    Status,
    service_key,
)
from gslb.steering.geo.locate import Locator

# services for which a sample of clients shows why logins are lost, if no recent clients are known
KINDS_MAX = 5


class SessionRule(NamedTuple):
    """A region's pools with sticky sessions, and those that forward to sessions elsewhere."""

    sticky: AbstractSet[str] = frozenset()
    forwarded: AbstractSet[str] = frozenset()


def drain_cost(
    plan: Plan,
    locator: Locator,
    status: Status,
    recent: Mapping[str, Sequence[int]],
    drained: AbstractSet[str],
    rules: Mapping[str, SessionRule],
    *,
    move_sessions: bool,
) -> list[LostLogins]:
    """Return who may have to log in again after a drain.

    Args:
        plan: The current Plan.
        locator: Finds the locations of clients.
        status: The current Status.
        recent: By service, the units (steering/hashing.py) of its recent client networks.
        drained: What is drained, as `service@region`.
        rules: By region. A region without a rule is served by another balancer.
        move_sessions: Whether the sessions must move to other regions, too.
    """
    draining = dict.fromkeys(drained, RegionStatus(State.DRAINING))
    after = replace(status, services={**status.services, **draining})
    services = list(_services(plan, drained))
    active = [service for service in services if recent.get(service.name)]
    work = sum(len(recent[service.name]) * len(service.regions) for service in active)
    step = math.ceil(work / WORK_MAX)  # every `step`-th network is examined; 0 if none is known
    recent_clients = [(service, recent[service.name][::step]) for service in active]

    results = []
    regions = {OverrideTarget.parse(pair).region for pair in drained}
    # The sample covers the regions without recent clients. It counts as 0 networks.
    for clients, networks_per_unit in ((recent_clients, step), (_sample(services), 0)):
        if not regions:
            break
        lost: dict[tuple[str, str], set[int]] = {}
        covered: set[str] = set()
        for service, units in clients:
            for unit, region, new in _moves(service, units, locator, status, after):
                if region in regions and service_key(service.name, region) in drained:
                    covered.add(region)
                    new_regions = [plan.regions[name] for name in new]
                    reason = _logout_reason(
                        plan.regions[region], new_regions, rules, move_sessions=move_sessions
                    )
                    if reason:
                        lost.setdefault((region, reason), set()).add(unit)
        for (region, reason), lost_units in lost.items():
            results.append(LostLogins(region, reason, len(lost_units) * networks_per_unit))
        regions -= covered
    return sorted(results)


def _moves(
    service: Service, units: Sequence[int], locator: Locator, status: Status, after: Status
) -> Iterator[tuple[int, str, Regions]]:
    """Yield each client that gets other regions `after`: its unit, an old region, the new ones."""
    networks = locate(locator, units)
    old_regions = regions_of(service, units, networks, status)
    new_regions = regions_of(service, units, networks, after)
    for unit, old, new in zip(units, old_regions, new_regions, strict=True):
        if old != new:
            yield from ((unit, region, new) for region in old)


def _services(plan: Plan, drained: AbstractSet[str]) -> Iterator[Service]:
    """Yield the services that lose a region, except region names, which follow them."""
    for service in plan.services.values():
        if not service.home and any(
            service_key(service.name, region.name) in drained for region in service.regions
        ):
            yield service


def _sample(services: Iterable[Service]) -> list[tuple[Service, list[int]]]:
    """Return evenly spread clients for a few services that are steered differently."""
    kinds = list({steered_by(service): service for service in services}.values())[:KINDS_MAX]
    return [(service, even_sample(sample_size(kinds))) for service in kinds]


def _logout_reason(
    region: Region, new: Iterable[Region], rules: Mapping[str, SessionRule], *, move_sessions: bool
) -> str:
    """Return why a client of `region` is logged out if it gets the regions `new`, or ""."""
    rule = rules.get(region.name)
    name = region.name
    if rule is None:
        return f"another balancer serves {name}, so no region can forward them there"
    if move_sessions and rule.sticky:
        return f"their sessions must move out of {name}"
    for other in new:
        if other.name != name and rule.sticky - rules.get(other.name, SessionRule()).forwarded:
            return f"{other.name} can't forward them to {name}"
        if rule.sticky and other.url.startswith("https:") and region.url.startswith("http:"):
            return f"{other.name} doesn't forward HTTPS requests to {name}, whose url is http"
    return ""  # without sticky sessions, its servers don't keep the logins
