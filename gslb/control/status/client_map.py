"""Locates clients and finds their regions, for the dashboard's map and tables.

An edge reports one subnet for each location, with the number of recent client subnets there (see
control/plans/comparison/recent_clients.py). Each node then uses its own Status to find out where these
clients are sent.

A *unit* is a client subnet (/24 or /48) as a number. For example, the edges have seen 30 subnets in
Berlin and 10 in New York, which makes two groups with shares of 75 % and 25 %. Each is steered twice,
with an earlier Status and with the current one. If Berlin got eu-west and now gets us-east, while New
York keeps its region, 75 % of the clients have *moved*.
"""

import math
from collections import Counter, defaultdict
from collections.abc import Hashable, Mapping, Sequence
from dataclasses import dataclass
from ipaddress import IPv6Address, ip_address
from typing import Annotated

from gslb.control.plans.comparison.answers import (
    Regions,
    even_sample,
    locate,
    regions_of,
    steered_by,
)
from gslb.control.status.client_groups import ClientGroup, Measured, Shares
from gslb.model import Location, Plan, Service, Status
from gslb.model.keys import doc
from gslb.steering.geo.locate import Locator
from gslb.steering.hashing import unit_address

LOCATIONS_MAX = 150
GRID_DEGREES = 2.0  # subnets in the same cell of this grid count as one location
# The map of all services groups those that are steered alike, and uses this many of the largest groups.
KINDS_MAX = 4
SAMPLE_SIZE = 400  # subnets that represent all clients if none are known
# About this many subnets are steered for a map. Locations share them by size, and each gets at least one.
HASH_SAMPLES = 100

# The name of a service, several names with weights whose sum is 1, or None for all services.
Selection = str | Mapping[str, float] | None


@dataclass(frozen=True, slots=True)
class ClientMapResponse:
    """The response of `GET /clients`."""

    measured: Measured
    locations: Sequence[ClientGroup]


@dataclass(frozen=True, slots=True)
class ConfiguredService:
    """A service of the configuration."""

    name: str
    regions: Sequence[str]
    policies: Annotated[Sequence[str], doc("the names of its steering policies, in order")]
    takes_claims: Annotated[bool, doc("it has `from: kubernetes`")] = False


@dataclass(frozen=True, slots=True)
class ConfiguredServices:
    """The response of `GET /services`."""

    services: Sequence[ConfiguredService]


def group_by_location(networks: Mapping[int, int], locator: Locator) -> dict[int, int]:
    """Group subnets by location.

    Args:
        networks: By client unit, the number of subnets that it represents.
        locator: Locates the subnets.

    Returns:
        The same shape with one unit for each location, for the LOCATIONS_MAX largest locations.
    """
    cells: dict[Hashable, list[int]] = {}
    for unit, location in _located(list(networks), locator):
        key = (
            location.country,
            round(location.latitude / GRID_DEGREES),
            round(location.longitude / GRID_DEGREES),
        )
        cells.setdefault(key, []).append(unit)
    sizes = Counter({units[0]: sum(networks[unit] for unit in units) for units in cells.values()})
    return dict(sizes.most_common(LOCATIONS_MAX))


def evenly_spread(locator: Locator) -> dict[int, int]:
    """Group an even sample of the Internet by location, for a cluster without queries so far."""
    return group_by_location(dict.fromkeys(even_sample(SAMPLE_SIZE), 1), locator)


def _located(units: Sequence[int], locator: Locator) -> list[tuple[int, Location]]:
    networks = zip(units, locate(locator, units), strict=True)
    return [(unit, network.location) for unit, network in networks if network.location is not None]


def client_groups(
    plan: Plan,
    locator: Locator,
    networks: Mapping[int, int],
    before: Status,
    now: Status,
    service: Selection = None,
) -> list[ClientGroup]:
    """Find the regions that the clients at each location get under two Statuses.

    Args:
        plan: The current Plan.
        locator: Locates the subnets.
        networks: The result of `group_by_location`.
        before: The earlier Status.
        now: The later Status.
        service: The services to steer.
    """
    located = _located(list(networks), locator)
    units = [unit for unit, _ in located]
    services = _weighted_services(plan, service)
    if not units or not services:
        return []
    total = sum(networks[unit] for unit in units)
    samples = {unit: _sample_size(networks[unit], total) for unit in units}
    old_shares = _shares(services, samples, locator, before)
    new_shares = _shares(services, samples, locator, now)
    return [
        ClientGroup(
            network_text(unit),
            location.country,
            round(location.latitude, 1),
            round(location.longitude, 1),
            networks[unit] / total,
            new,
            old,
        )
        for (unit, location), old, new in zip(located, old_shares, new_shares, strict=True)
    ]


def _weighted_services(plan: Plan, selection: Selection) -> list[tuple[Service, float]]:
    """Return the services to evaluate, with weights. One represents all that are steered alike."""
    if selection is not None:
        weights = {selection: 1.0} if isinstance(selection, str) else selection
        return [(plan.services[name], weight) for name, weight in weights.items()]
    services = [service for service in plan.services.values() if not service.home]
    counts = Counter(steered_by(service) for service in services).most_common(KINDS_MAX)
    representatives = {steered_by(service): service for service in reversed(services)}
    total = sum(count for _, count in counts)
    return [(representatives[kind], count / total) for kind, count in counts]


def _shares(
    services: Sequence[tuple[Service, float]],
    samples: Mapping[int, int],
    locator: Locator,
    status: Status,
) -> Sequence[Shares]:
    """For each location, return the share of its clients that each region gets ("" is none).

    Weights and spillover split clients by a hash of their subnet, so one subnet can't stand for a
    large location. `samples` says, by its unit, how many neighbouring units are hashed.
    """
    located = dict(zip(samples, locate(locator, list(samples)), strict=True))
    origins = [unit for unit, count in samples.items() for _ in range(count)]
    hashed = [unit ^ number for unit, count in samples.items() for number in range(count)]
    networks = [located[unit] for unit in origins]
    sums = {unit: defaultdict[str, float](float) for unit in samples}
    for service, weight in services:
        for unit, answer in zip(
            origins, regions_of(service, hashed, networks, status), strict=True
        ):
            regions: Regions = answer or ("",)
            for region in regions:
                sums[unit][region] += weight / len(regions)
    return [
        {region: part / count for region, part in sums[unit].items()}
        for unit, count in samples.items()
    ]


def _sample_size(subnets: int, total: int) -> int:
    """Return how many of a location's subnets are steered, if all locations have `total`."""
    return min(subnets, math.ceil(HASH_SAMPLES * subnets / total))


def country_shares(
    service: Service, locator: Locator, networks: Mapping[int, int], status: Status, country: str
) -> list[tuple[str, float, str]]:
    """Return the regions that a country's clients get, as `client_groups` finds them.

    Returns:
        Largest first: a region ("" is none), its share of these clients, and a subnet that gets it
        ("" if none is known). The list is empty if `networks` has no location in the country.
    """
    located = _located(list(networks), locator)
    total = sum(networks[unit] for unit, _ in located)
    units = [unit for unit, location in located if location.country == country]
    units.sort(key=lambda unit: -networks[unit])
    samples = {unit: _sample_size(networks[unit], total) for unit in units}
    subnets = sum(networks[unit] for unit in units)
    totals = defaultdict[str, float](float)
    for unit, shares in zip(
        units, _shares([(service, 1.0)], samples, locator, status), strict=True
    ):
        for region, share in shares.items():
            totals[region] += share * networks[unit] / subnets

    # A hashed neighbour is an example only if it really is where it was assumed to be.
    places = dict(located)
    origins = {unit ^ number: unit for unit in units for number in range(samples[unit])}
    candidates = [
        unit for unit, place in _located(list(origins), locator) if place == places[origins[unit]]
    ]
    answers = regions_of(service, candidates, locate(locator, candidates), status)
    examples: dict[str, str] = {}
    for unit, answer in zip(candidates, answers, strict=True):
        for region in answer or ("",):
            examples.setdefault(region, network_text(unit))
    largest_first = sorted(totals.items(), key=lambda item: -item[1])
    return [(region, share, examples.get(region, "")) for region, share in largest_first]


def network_text(unit: int) -> str:
    """Return the subnet of a client unit, such as `81.2.69.0/24`."""
    address, family = unit_address(unit)
    if family == 4:
        return f"{ip_address(address)}/24"
    return f"{IPv6Address(address)}/48"


def moved(locations: Sequence[ClientGroup]) -> float:
    """Return the share of all clients whose region has changed."""
    return sum(location.share * _moved_share(location) for location in locations)


def _moved_share(location: ClientGroup) -> float:
    return sum(
        max(0.0, share - location.previous.get(region, 0.0))
        for region, share in location.current.items()
    )


def shares_by_region(locations: Sequence[ClientGroup], *, before: bool = False) -> dict[str, float]:
    """Return the share of all clients that each region gets now, or got before."""
    totals: dict[str, float] = {}
    for location in locations:
        shares = location.previous if before else location.current
        for region, share in shares.items():
            totals[region] = totals.get(region, 0.0) + location.share * share
    return totals
