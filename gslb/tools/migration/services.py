"""Converts the names that have a Route 53 routing policy into services with policy chains."""

import math
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from fractions import Fraction
from itertools import zip_longest

from gslb.model.units import is_address
from gslb.steering.engine import ADDRESSES_MAX
from gslb.steering.region_rules import CONTINENTS
from gslb.tools.migration.health_checks import CheckKeys, UnknownCheck
from gslb.tools.migration.matched_services import OWN_HEALTH, report_changes, service_check
from gslb.tools.migration.notes import ImportNotes
from gslb.tools.migration.regions import Placement, Regions
from gslb.tools.migration.routing_policies import (
    EVERYWHERE,
    Endpoint,
    GeoScope,
    RoutingPolicies,
    Tier,
    TierList,
    TierPolicy,
)

WEIGHT_MAX = 1_000_000

Chain = list[str | dict[str, object]]  # policies, as they are written to gslb.yaml
# Each location has either one route for both address families, or one route for each.
Routes = dict[GeoScope, list[TierList]]


@dataclass(frozen=True, slots=True)
class ImportedService:
    """A converted service. The fields are its configuration keys; empty ones aren't written."""

    regions: tuple[str, ...]
    ttl_s: int
    steering: Chain = field(default_factory=list)
    by_location: Mapping[str, Mapping[str, Chain]] = field(default_factory=dict)
    addresses: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    check: CheckKeys | None = None
    families: str = ""
    http: Mapping[str, object] = field(default_factory=dict)


def imported_services(
    policies: RoutingPolicies, regions: Regions, notes: ImportNotes
) -> dict[str, ImportedService]:
    """Convert each name that has a routing policy, and add its regions to `regions`.

    Returns:
        The services by name.

    Raises:
        GslbError: If the records are invalid or exceed a limit.
    """
    routes: dict[str, Routes] = {}
    families: dict[str, str] = {}
    for name in policies.names:
        ipv4 = _family_routes(name, "A", policies, notes)
        ipv6 = _family_routes(name, "AAAA", policies, notes)
        both = _both_families(name, ipv4, ipv6, notes)
        if both:
            routes[name] = _with_one_check(name, both, regions, notes)
            families[name] = _families(ipv4, ipv6, both)
        else:
            notes.add_difference(name, "its records lead to no addresses", "it is left out")

    placements = regions.assign(
        {name: _endpoints(by_location) for name, by_location in routes.items()}
    )
    return {
        name: replace(
            _convert_service(name, routes[name], placements[name], notes), families=families[name]
        )
        for name in routes
    }


def _families(
    ipv4: Mapping[GeoScope, TierList], ipv6: Mapping[GeoScope, TierList], both: Routes
) -> str:
    """Return the `families` setting with which each family is steered as at Route 53."""
    if not ipv6 and _has_host_names(ipv4.values()):
        return "ipv4"
    return "apart" if any(len(routes) > 1 for routes in both.values()) else ""


def _endpoints(routes: Routes) -> list[Endpoint]:
    all_routes = (route for local_routes in routes.values() for route in local_routes)
    return list(dict.fromkeys(endpoint for route in all_routes for endpoint in route.endpoints))


# IPv4 and IPv6


def _family_routes(
    name: str, kind: str, policies: RoutingPolicies, notes: ImportNotes
) -> dict[GeoScope, TierList]:
    """Compute the routes for the type A or AAAA. There are none if no client gets that type."""
    routes = {scope: policies.route(name, kind, scope) for scope in policies.scopes(name)}

    sizes = {len(endpoint.targets) for route in routes.values() for endpoint in route.endpoints}

    # A size of 0 stands for an endpoint that has no addresses of this type.
    if sizes <= {0}:
        return {}
    if 0 in sizes:
        problem = f"some of its records lead to {kind} records, and others to none"
        notes.add_difference(
            name, problem, f"clients get the {kind} records of another region where there are none"
        )
    if max(sizes) > ADDRESSES_MAX:
        problem = f"one of its records has more than {ADDRESSES_MAX} addresses"
        notes.add_difference(name, problem, f"only the first {ADDRESSES_MAX} are answered")
    return {scope: _answerable(route) for scope, route in routes.items()}


def _answerable(route: TierList) -> TierList:
    """Drop the endpoints without addresses, and the addresses that don't fit into an answer."""
    route = route.map(lambda endpoint: replace(endpoint, targets=endpoint.targets[:ADDRESSES_MAX]))
    tiers = []
    for tier in route.tiers:
        weights = {
            endpoint: weight for endpoint, weight in tier.weights.items() if endpoint.targets
        }
        if weights:
            tiers.append(Tier(weights, tier.policy))
    return TierList(tuple(tiers))


def _both_families(
    name: str,
    ipv4: Mapping[GeoScope, TierList],
    ipv6: Mapping[GeoScope, TierList],
    notes: ImportNotes,
) -> Routes:
    """Combine the routes for A and AAAA records, which Route 53 steers separately.

    Where they differ, each family gets its own regions. That is impossible for a host name, because
    its region has the addresses of both families.
    """
    if not ipv4 or not ipv6:
        if _has_host_names(ipv6.values()):
            notes.add_difference(
                name, "it has aliases for AAAA, and none for A", "their IPv4 addresses are answered"
            )
        return {scope: [route] for scope, route in (ipv4 or ipv6).items()}

    merged = {scope: _dual_stack(ipv4[scope], ipv6[scope]) for scope in ipv4}
    unmerged = [
        route
        for scope, both in merged.items()
        if both is None
        for route in (ipv4[scope], ipv6[scope])
    ]
    if _has_host_names(unmerged):
        problem = (
            "its A and AAAA records are steered differently, and some of them lead to host names"
        )
        notes.add_difference(
            name, problem, "these names are answered with the addresses of both families"
        )
    return {scope: [both] if both else [ipv4[scope], ipv6[scope]] for scope, both in merged.items()}


def _dual_stack(ipv4: TierList, ipv6: TierList) -> TierList | None:
    """Merge two routes that differ only in their addresses; None if they differ otherwise."""
    shape4 = [(tier.policy, len(tier.weights)) for tier in ipv4.tiers]
    shape6 = [(tier.policy, len(tier.weights)) for tier in ipv6.tiers]
    if shape4 != shape6:
        return None

    tiers = []
    for tier4, tier6 in zip(ipv4.tiers, ipv6.tiers, strict=True):
        weights = {}
        for (endpoint4, weight4), (endpoint6, weight6) in zip(
            tier4.weights.items(), tier6.weights.items(), strict=True
        ):
            # Two addresses are joined into one endpoint. Host names have to be equal.
            if is_address(endpoint4.targets[0]) and is_address(endpoint6.targets[0]):
                expected = replace(endpoint6, targets=endpoint4.targets)
                targets = endpoint4.targets + endpoint6.targets
            else:
                expected = endpoint6
                targets = endpoint4.targets

            if weight4 != weight6 or endpoint4 != expected:
                return None
            ttl_s = min(endpoint4.ttl_s, endpoint6.ttl_s)
            weights[replace(endpoint4, targets=targets, ttl_s=ttl_s)] = weight4
        tiers.append(Tier(weights, tier4.policy))
    return TierList(tuple(tiers))


def _has_host_names(routes: Iterable[TierList]) -> bool:
    return any(
        not is_address(endpoint.targets[0]) for route in routes for endpoint in route.endpoints
    )


# Health checks


def _with_one_check(name: str, routes: Routes, regions: Regions, notes: ImportNotes) -> Routes:
    """Reduce the conditions of each endpoint to at most one check, since a region has only one."""
    # With a single endpoint, no answer depends on health, so there is nothing to report.
    has_choice = len(_endpoints(routes)) > 1

    def with_one_check(endpoint: Endpoint) -> Endpoint:
        unknown = [check for check in endpoint.conditions if isinstance(check, UnknownCheck)]
        checks = [check for check in endpoint.conditions if not isinstance(check, UnknownCheck)]
        if unknown and regions.match(endpoint):
            notes.add(OWN_HEALTH, name)
            unknown = []
        for condition in unknown if has_choice else ():
            notes.add_difference(
                name,
                condition.problem,
                "it always counts as healthy, and stays in the answers while it is down",
            )
        if len(checks) > 1 and has_choice:
            problem = (
                f"{', '.join(endpoint.targets)} must pass {len(checks)} health checks, "
                "but a region has one"
            )
            notes.add_difference(
                name, problem, "only the check that is closest to the target is used"
            )

        # The conditions are in the order of the tree, so the last one is closest to the target.
        return replace(endpoint, conditions=tuple(checks[-1:]))

    return {
        scope: [route.map(with_one_check) for route in local_routes]
        for scope, local_routes in routes.items()
    }


# Policies


@dataclass(slots=True)
class _Steering:
    """The steering for one location: groups of regions by preference, and the policy in a group."""

    groups: list[list[str]] = field(default_factory=list)
    # Without a policy, the first region of the group that is up answers.
    policy: TierPolicy | None = None
    weights: dict[str, Fraction] = field(default_factory=dict)
    bias: dict[str, int] = field(default_factory=dict)

    @property
    def regions(self) -> list[str]:
        return [region for group in self.groups for region in group]


def _convert_service(
    name: str, routes: Routes, placement: Placement, notes: ImportNotes
) -> ImportedService:
    """Build a service from its routes, with the simplest steering that expresses them."""
    by_location = {
        scope: _steering_for_routes(name, local_routes, placement, notes)
        for scope, local_routes in routes.items()
    }
    regions = tuple(
        dict.fromkeys(region for steering in by_location.values() for region in steering.regions)
    )
    everywhere = by_location[EVERYWHERE]
    scopes = {scope: steering for scope, steering in by_location.items() if scope != EVERYWHERE}

    # Use one chain if all locations are steered alike, and the policy `geo` if they differ only in
    # the order of their regions. Otherwise each location needs a chain of its own.
    chains: dict[str, dict[str, Chain]] = {}
    if all(steering == everywhere for steering in scopes.values()):
        chain = _policy_chain(everywhere, regions)
    elif all(steering.policy is None for steering in by_location.values()):
        chain = [{"geo": {**_regions_by_location(by_location), "default": everywhere.regions}}]
    else:
        chain = _policy_chain(everywhere, regions)
        for scope, steering in scopes.items():
            chains.setdefault(scope.kind, {})[scope.code] = _policy_chain(steering, regions)

    if any(
        _needs_fence(routes[scope], steering, regions, placement)
        for scope, steering in by_location.items()
    ):
        effect = (
            "clients get only the records of their state, their country, "
            "their continent and the default"
        )
        notes.add(f"it has a `fence`: {effect}. They fail over among these, as at Route 53", name)
        chain = [{"fence": _fence_options(by_location)}, *chain]

    check = placement.check
    if placement.matched:
        report_changes(name, placement, notes)
        check = service_check(name, placement, notes)
    ttl_s = min(endpoint.ttl_s for endpoint in _endpoints(routes))
    return ImportedService(regions, ttl_s, chain, chains, placement.addresses, check)


def _needs_fence(
    routes: Sequence[TierList], steering: _Steering, regions: Sequence[str], placement: Placement
) -> bool:
    """Return whether gslb, unlike Route 53, could fail over to the regions of another location."""
    can_fail = bool(placement.matched) or any(route.can_fail for route in routes)
    return len(steering.regions) < len(regions) and can_fail


def _fence_options(by_location: Mapping[GeoScope, _Steering]) -> dict[str, object]:
    """Build the options of a `fence`. A fence has no default, so it lists all continents."""
    rules = _regions_by_location(by_location)
    default = by_location[EVERYWHERE].regions
    rules["continents"] = dict.fromkeys(CONTINENTS, default) | rules.get("continents", {})
    return {**rules, "unknown": default}


def _regions_by_location(
    by_location: Mapping[GeoScope, _Steering],
) -> dict[str, dict[str, list[str]]]:
    """Return the regions of all locations but the default, by kind of location and code."""
    rules: dict[str, dict[str, list[str]]] = {}
    for scope, steering in by_location.items():
        if scope != EVERYWHERE:
            rules.setdefault(scope.kind, {})[scope.code] = steering.regions
    return rules


def _steering_for_routes(
    name: str, routes: Sequence[TierList], placement: Placement, notes: ImportNotes
) -> _Steering:
    """Join the routes of both families. A region is a candidate only for the family that it has."""
    steering = _Steering()
    seen: set[str] = set()
    policies: list[TierPolicy] = []
    for same_rank in zip_longest(*(route.tiers for route in routes)):
        group: list[str] = []
        for tier in filter(None, same_rank):
            weights: dict[str, Fraction] = {}
            for endpoint, weight in tier.weights.items():
                region = placement.regions[endpoint]
                # Skip the regions of earlier tiers, which are down whenever this tier is used.
                if region not in seen:
                    weights[region] = weights.get(region, Fraction(0)) + weight
                    if endpoint.bias:
                        steering.bias[region] = endpoint.bias
            if len(weights) > 1:
                policies.append(tier.policy)
                steering.weights |= weights
            group += weights
            seen.update(weights)
        if group:
            steering.groups.append(group)

    if len(set(policies)) > 1:
        problem = (
            f"it chooses among some records by `{policies[0]}`, and among others by another policy"
        )
        notes.add_difference(name, problem, "the first policy chooses among all")
    steering.policy = policies[0] if policies else None
    return steering


def _policy_chain(steering: _Steering, regions: Sequence[str]) -> Chain:
    """Build the policy chain for one location. `regions` lists the service's regions in order."""
    if steering.policy is None:
        is_in_order = steering.regions == list(regions[: len(steering.regions)])
        return ["failover" if is_in_order else {"failover": {"order": steering.regions}}]

    has_others = len(steering.groups[0]) < len(regions)
    chain: Chain = [{"tiers": {"groups": steering.groups}}] if has_others else []
    if steering.policy == "multivalue":
        return [*chain, {"weighted": {"by": "answer"}}, {"limit": {"regions": ADDRESSES_MAX}}]
    if steering.policy == "weighted":
        return [*chain, {"weighted": {"weights": _whole_numbers(steering.weights)}}]

    # With this tie, only regions at the same location share clients.
    options: dict[str, object] = {"tie": 1}
    if steering.policy == "geoproximity":
        options["distance"] = "great_circle"
    if steering.bias:
        options["bias"] = steering.bias
    if any(weight != 1 for weight in steering.weights.values()):
        options["weights"] = _whole_numbers(steering.weights)
    return [*chain, {"nearest": options}]


def _whole_numbers(weights: Mapping[str, Fraction]) -> dict[str, int]:
    """Scale weights to integers. They are rounded only if they would otherwise be too large."""
    common = math.lcm(*(weight.denominator for weight in weights.values()))
    scale = min(Fraction(common), WEIGHT_MAX / (max(weights.values()) or Fraction(1)))
    return {
        region: max(1, round(weight * scale)) if weight else 0 for region, weight in weights.items()
    }
