"""The notes of ``gslb check`` about what decides a client's region and address."""

import itertools
from collections.abc import Iterator

from gslb.common.remarks import Remark, about
from gslb.config.schema.config import Config
from gslb.model import Plan, Policy, Service, Status
from gslb.steering.distance import distance_km
from gslb.steering.engine import ADDRESSES_MAX, is_withheld
from gslb.steering.families import has_only_standby_chains, with_placeholder_addresses
from gslb.steering.geo.centroids import centroid, radius_km
from gslb.steering.policies.asn import Asn
from gslb.steering.policies.cidr import Cidr
from gslb.steering.policies.failover import Failover
from gslb.steering.policies.geo import Geo
from gslb.steering.policies.nearest import Nearest
from gslb.steering.policies.weighted import Weighted
from gslb.steering.restrictions import fences

# A region may be this much farther from its country's centre than the country's addresses are, for
# example on an island.
BORDER_FACTOR = 1.25
BORDER_KM = 300
# These policies put all regions in an order of their own.
RANKING = (Failover, Nearest, Weighted)


def note_distant_locations(config: Config) -> Iterator[str]:
    """Note regions far from their country (a missing minus sign?), which misleads ``nearest``."""
    for name, region in sorted(config.regions.items()):
        location = region.location
        centre = centroid(location.country)
        if centre is None:
            continue

        away_km = distance_km(location, centre)
        if away_km > BORDER_FACTOR * radius_km(location.country) + BORDER_KM:
            yield (
                f"{name}: latitude {location.latitude:g}, longitude {location.longitude:g} is "
                f"{away_km:,.0f} km from the centre of {location.country}. South and west have a "
                "minus sign"
            )


def note_missing_geo(config: Config) -> Iterator[Remark]:
    """Note services whose policies need client locations, if there is no source for them."""
    if config.geo.database is not None or config.geo.corrections:
        return

    affected = [
        name
        for name, service in config.services.items()
        if len(service.regions) > 1
        and any(isinstance(policy, (Geo, Nearest)) for policy in service.steering)
    ]
    if affected:
        yield from about(
            affected, "geo.database is null, so clients have no location, and no region is nearest"
        )


def note_missing_families(config: Config, plan: Plan) -> Iterator[Remark]:
    """Note services whose clients get a distant region, or none, if one lacks their IP version."""
    affected: dict[tuple[int, tuple[str, ...]], list[str]] = {}
    for name, service in plan.services.items():
        if name not in config.services or service.ipv4_only:
            continue
        if service.without(4) and is_withheld(with_placeholder_addresses(service), 4, Status()):
            apart = ", or write `families: apart` to send them to a standby"
            yield Remark(
                name,
                "IPv4 clients get no address while the primary serves, because it has only IPv6. "
                f"Give it an IPv4 address{'' if service.is_active_passive else apart}",
            )
        if has_only_standby_chains(service):
            continue
        for family in (4, 6):
            if lacking := service.without(family):
                affected.setdefault((family, lacking), []).append(name)

    for (family, lacking), names in affected.items():
        remedy = ", or write `families: together`" if family == 6 else ""
        verb, pronoun = ("has", "it") if len(lacking) == 1 else ("have", "them")
        yield from about(
            names,
            f"{', '.join(lacking)} {verb} no IPv{family} address, so clients near "
            f"{pronoun} that use IPv{family} go to another region. Give {pronoun} one{remedy}",
        )


def note_shared_fences(plan: Plan) -> Iterator[Remark]:
    """Note fences that also restrict other services, because these share a URL in a region."""
    users: dict[str, list[Service]] = {}
    for service in plan.services.values():
        if not service.home:
            for region in service.regions:
                users.setdefault(service.url_of(region), []).append(service)

    reported = set()
    for url, services in users.items():
        for service in services:
            own = fences(service.chain)
            if not own or service.name in reported:
                continue
            other = next((user for user in services if fences(user.chain) != own), None)
            if other is not None:
                reported.add(service.name)
                yield Remark(
                    service.name,
                    f"{other.name} has the same URL, {url}, so the fence also "
                    "limits the failover of its clients that were redirected there. Give the "
                    "fenced service `urls` of its own",
                )


def note_spare_addresses(plan: Plan) -> Iterator[Remark]:
    """Note the addresses that no client gets while all others of their region are up."""
    regions = {one.owner: one for service in plan.services.values() for one in service.regions}
    for (owner, region), family in itertools.product(regions.items(), (4, 6)):
        variants = region, region.for_internal_clients()
        for addresses in dict.fromkeys(variant.addresses(family) for variant in variants):
            if spares := addresses[ADDRESSES_MAX:]:
                yield Remark(
                    owner,
                    f"DNS answers use only the first {ADDRESSES_MAX} IPv{family} "
                    f"addresses that are up, so these are spares: {', '.join(spares)}",
                )


def note_discarded_rankings(config: Config) -> Iterator[Remark]:
    """Note policies whose ranking of the regions is discarded by a later policy."""
    for name, service in config.services.items():
        for chain in (service.steering, *service.by_location.rule().values()):
            for policy, later in itertools.combinations(chain, 2):
                if isinstance(later, RANKING) and _order_matters(policy):
                    yield Remark(
                        name,
                        f"{later.name} comes after {policy.name}, and puts the regions in "
                        f"another order. If the order of {policy.name} is meant, write it behind "
                        f"{later.name}",
                    )


def _order_matters(policy: Policy) -> bool:
    """Return whether a policy's order of the regions may matter. ``geo`` yields only a set."""
    if not isinstance(policy, (Asn, Cidr)):
        return isinstance(policy, RANKING)
    rules = policy.networks if isinstance(policy, Cidr) else policy.numbers
    return policy.others == "last" or any(len(regions) > 1 for regions in rules.values())
