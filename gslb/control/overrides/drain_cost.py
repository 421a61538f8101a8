"""Estimates which users a drain would log out, because no region can forward their requests.

Only `gslb region` nodes forward a request to the region that holds its session. If another balancer
serves a region, gslb doesn't know who is logged in there. But an edge knows which networks have
recently queried DNS, and to which region it sends each of them.
"""

import math
from collections.abc import Iterable, Iterator, Mapping, Sequence
from collections.abc import Set as AbstractSet
from typing import NamedTuple

from gslb.control.overrides.models import LostLogins
from gslb.control.plans.comparison.answers import (
    WORK_MAX,
    Regions,
    even_sample,
    locate,
    regions_of,
    sample_size,
    steered_by,
)
from gslb.model import (
    OverrideTarget,
    Plan,
    Region,
    Service,
    Status,
    service_key,
)
from gslb.steering.geo.locate import Locator

# If no recent clients are known, a sample of clients is evaluated for at most this many services.
KINDS_MAX = 5


class SessionRule(NamedTuple):
    """Describes how one region handles sticky sessions.

    Attributes:
        sticky: The names of its pools that have sticky sessions.
        forwarded: Those of them that forward a request to the region that holds its session.
    """

    sticky: AbstractSet[str] = frozenset()
    forwarded: AbstractSet[str] = frozenset()


def drain_cost(
    plan: Plan,
    locator: Locator,
    status: Status,
    drained_status: Status,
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
        drained_status: The Status after the drain.
        recent: By service, the units (steering/hashing.py) of its recent client networks.
        drained: What is drained, as `service@region`.
        rules: By region. A region without a rule is served by another balancer.
        move_sessions: Whether the sessions must move to other regions, too.
    """
    services = list(_affected_services(plan, drained))
    queried_services = [service for service in services if recent.get(service.name)]
    work = sum(len(recent[service.name]) * len(service.regions) for service in queried_services)
    step = math.ceil(work / WORK_MAX)  # every `step`-th network is examined; 0 if none is known
    recent_clients = [(service, recent[service.name][::step]) for service in queried_services]

    results = []
    remaining_regions = {OverrideTarget.parse(pair).region for pair in drained}
    # The sample covers the regions without recent clients. It counts as 0 networks.
    for clients, networks_per_unit in ((recent_clients, step), (_sample_clients(services), 0)):
        if not remaining_regions:
            break
        units_by_cause: dict[tuple[str, str], set[int]] = {}
        covered: set[str] = set()
        for service, units in clients:
            for unit, region, new_names in _moved_clients(
                service, units, locator, status, drained_status
            ):
                if region in remaining_regions and service_key(service.name, region) in drained:
                    covered.add(region)
                    new_regions = [plan.regions[name] for name in new_names]
                    must_move = move_sessions or region in drained_status.held.get(service.name, ())
                    reason = _logout_reason(
                        plan.regions[region], new_regions, rules, move_sessions=must_move
                    )
                    if reason:
                        units_by_cause.setdefault((region, reason), set()).add(unit)
        for (region, reason), lost_units in units_by_cause.items():
            results.append(LostLogins(region, reason, len(lost_units) * networks_per_unit))
        remaining_regions -= covered
    return sorted(results)


def _moved_clients(
    service: Service, units: Sequence[int], locator: Locator, status: Status, after: Status
) -> Iterator[tuple[int, str, Regions]]:
    """Yield the clients whose regions differ between the Statuses `status` and `after`.

    A client is yielded once for each of its old regions, as (unit, old region, new regions).
    """
    networks = locate(locator, units)
    old_regions = regions_of(service, units, networks, status)
    new_regions = regions_of(service, units, networks, after)
    for unit, old, new in zip(units, old_regions, new_regions, strict=True):
        if old != new:
            yield from ((unit, region, new) for region in old)


def _affected_services(plan: Plan, drained: AbstractSet[str]) -> Iterator[Service]:
    """Yield the services that lose a region.

    The host names of regions are skipped, because they follow the services behind them.
    """
    for service in plan.services.values():
        if not service.home and any(
            service_key(service.name, region.name) in drained for region in service.regions
        ):
            yield service


def _sample_clients(services: Iterable[Service]) -> list[tuple[Service, list[int]]]:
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
