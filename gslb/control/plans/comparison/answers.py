"""Calculates the answers that a Plan gives to a sample of clients if all regions are up.

The clients of a service are the subnets that have queried it recently (see recent_clients.py). If
these are unknown, a sample that is spread evenly over the IPv4 address space is used. That sample
is the same on every node.
"""

from collections.abc import Hashable, Iterable, Mapping, Sequence
from collections.abc import Set as AbstractSet
from dataclasses import dataclass, field
from ipaddress import ip_address
from itertools import count, islice

from gslb.edge.dns.wire import AAAA, NS, A, decode_name, name_text
from gslb.edge.dns.zone_builder import wire_name
from gslb.edge.dns.zone_image import ZoneImage
from gslb.edge.dns.zones import CompiledZone, Zones
from gslb.model import (
    Client,
    ClientNetwork,
    Leadership,
    Plan,
    RegionStatus,
    Service,
    State,
    Status,
    service_key,
)
from gslb.model.answer_sample import AnswersResponse
from gslb.steering.engine import decide, is_withheld, views
from gslb.steering.families import with_placeholder_addresses
from gslb.steering.geo.locate import Locator
from gslb.steering.hashing import client_unit, unit_address
from gslb.steering.restrictions import follows_leader

CLIENTS_MIN = 25
CLIENTS_MAX = 500
# The limit of clients × regions, summed over all services that are steered differently. Evaluating
# that many takes less than a second.
WORK_MAX = 60_000
# 2**32 divided by the golden ratio. Its multiples are spread evenly over the IPv4 address space.
_GOLDEN_RATIO_STEP = 0x9E3779B1
# The first octets that no client on the Internet has.
_UNUSED_OCTETS = frozenset((0, 10, 127, *range(224, 256)))

# The regions that a client gets in turn. There is usually one, and none if it gets no answer.
Regions = tuple[str, ...]
# Maps a name in wire format to its record types.
Names = Mapping[bytes, AbstractSet[int]]
# Maps a service to the hash units of its recent client subnets.
Recent = Mapping[str, Iterable[int]]


@dataclass(frozen=True, slots=True)
class SampleAnswers:
    """The answers that a sample of clients gets under one Plan.

    Attributes:
        countries: The country of each client in the even sample, or "" if it is unknown.
        services: By service, the regions of each client.
        names: By name in wire format, its record types.
        regions: The names of all regions.
        recent: By service, its recent client subnets and their countries.
        hosts: The service of every known host name.
        addresses: By region or `service@region`, its addresses. A region's include its URLs.
        nameservers: By zone, the addresses of its name servers, or else their names.
    """

    countries: tuple[str, ...]
    services: Mapping[str, tuple[Regions, ...]]
    names: Names
    regions: AbstractSet[str]
    recent: Mapping[str, Mapping[int, str]] = field(default_factory=dict)
    hosts: Mapping[str, str] = field(default_factory=dict)
    addresses: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    nameservers: Mapping[str, tuple[str, ...]] = field(default_factory=dict)

    def to_response(self) -> AnswersResponse:
        """Encode these answers for the admin API. Services that are steered alike share a group."""
        groups = tuple(dict.fromkeys(self.services.values()))
        indexes = {group: index for index, group in enumerate(groups)}
        return AnswersResponse(
            countries=self.countries,
            groups=groups,
            services={name: indexes[group] for name, group in self.services.items()},
            names={decode_name(name): tuple(sorted(types)) for name, types in self.names.items()},
            regions=tuple(sorted(self.regions)),
            recent=self.recent,
            hosts=self.hosts,
            addresses=self.addresses,
            nameservers=self.nameservers,
        )

    @classmethod
    def from_response(cls, response: AnswersResponse) -> SampleAnswers:
        """Decode the result of `to_response`."""
        return cls(
            countries=response.countries,
            services={name: response.groups[index] for name, index in response.services.items()},
            names={wire_name(name): frozenset(types) for name, types in response.names.items()},
            regions=frozenset(response.regions),
            recent=response.recent,
            hosts=response.hosts,
            addresses=response.addresses,
            nameservers=response.nameservers,
        )


def sample_size(services: Iterable[Service]) -> int:
    """Return how many clients can be evaluated for these services in a limited time."""
    kinds = {steered_by(service): len(service.regions) for service in services}
    return max(CLIENTS_MIN, min(CLIENTS_MAX, WORK_MAX // max(1, sum(kinds.values()))))


def answers(
    plan: Plan,
    locator: Locator,
    *,
    size: int,
    services: Iterable[str],
    recent: Recent,
    names: bool = True,
    skipped_zones: AbstractSet[str] = frozenset(),
) -> SampleAnswers:
    """Calculate the answers of a Plan to a sample of clients.

    Args:
        plan: The Plan to evaluate.
        locator: Locates the clients.
        size: The number of clients in the even sample.
        services: The names of the services to evaluate.
        recent: The recent clients, which replace the even sample for their services.
        names: Whether to list the DNS names and their record types.
        skipped_zones: The zones whose names are not listed.
    """
    units = even_sample(size)
    networks = locate(locator, units)
    status = all_up(plan)

    by_steering: dict[Hashable, tuple[Regions, ...]] = {}
    by_service = {}
    recent_countries = {}
    for name in services:
        service = plan.services[name]
        if name in recent:
            recent_units = tuple(recent[name])
            located = locate(locator, recent_units)
            by_service[name] = regions_of(service, recent_units, located, status)
            recent_countries[name] = dict(zip(recent_units, _countries(located), strict=True))
            continue

        # Services that are steered alike give the same answers to the even sample.
        key = steered_by(service)
        if key not in by_steering:
            by_steering[key] = regions_of(service, units, networks, status)
        by_service[name] = by_steering[key]

    hosts = {
        **{name: name for name, service in plan.services.items() if not service.home},
        **plan.aliases,
    }
    zones = Zones(plan.zones.values(), ())
    return SampleAnswers(
        countries=_countries(networks),
        services=by_service,
        names=_record_types_by_name(plan, zones, skipped_zones) if names else {},
        regions=frozenset(plan.regions),
        recent=recent_countries,
        hosts=hosts,
        addresses=_addresses(plan),
        nameservers={
            name_text(origin): _nameservers(zone, zones) for origin, zone in zones.by_origin.items()
        },
    )


def _nameservers(zone: CompiledZone, zones: Zones) -> tuple[str, ...]:
    """Return the addresses of a zone's name servers, and the names of those for which we have none."""
    servers: list[str] = []
    for host in zone.configured_rdatas(zone.origin, NS):
        home = zones.find(host) or zone
        rdatas = home.configured_rdatas(host, A) + home.configured_rdatas(host, AAAA)
        servers += [str(ip_address(rdata)) for rdata in rdatas] or [name_text(host)]
    return tuple(dict.fromkeys(servers))


def _addresses(plan: Plan) -> dict[str, tuple[str, ...]]:
    """Return the addresses and URLs of each region, and the addresses of each `service@region`."""
    # A service with a `home` is the name of a region, and has another region's URL.
    services = [service for service in plan.services.values() if not service.home]
    urls: dict[str, dict[str, None]] = {
        name: {region.url: None} for name, region in plan.regions.items()
    }
    for service in services:
        for name, url in service.urls.items():
            urls[name][url] = None

    addresses = {
        name: (*region.ipv4, *region.ipv6, *region.names, *urls[name])
        for name, region in plan.regions.items()
    }
    for service in services:
        for region in service.regions:
            if region.of_service:
                addresses[service_key(service.name, region.name)] = (*region.ipv4, *region.ipv6)
    return addresses


def all_up(plan: Plan) -> Status:
    """Return a Status with all regions up. A service with `leader` has its first region lead."""
    with_leader = (service for service in plan.services.values() if follows_leader(service.chain))
    leaders = {service.name: Leadership(service.regions[0].name) for service in with_leader}
    return Status(regions=dict.fromkeys(plan.regions, RegionStatus(State.UP)), leaders=leaders)


def even_sample(size: int) -> list[int]:
    """Return the units of clients that are spread evenly over the IPv4 address space."""
    candidates = (number * _GOLDEN_RATIO_STEP & 0xFFFFFFFF for number in count(1))
    usable = (address for address in candidates if address >> 24 not in _UNUSED_OCTETS)
    return [client_unit(address, 4) for address in islice(usable, size)]


def locate(locator: Locator, units: Iterable[int]) -> list[ClientNetwork]:
    """Return the network of each client unit."""
    return [locator.locate(*unit_address(unit))[0] for unit in units]


def _countries(networks: Iterable[ClientNetwork]) -> tuple[str, ...]:
    return tuple(network.location.country if network.location else "" for network in networks)


def steered_by(service: Service) -> Hashable:
    """Return a key that is equal for the services of a Plan that steer their clients alike."""
    if follows_leader(service.chain):
        return service.name
    region_names = tuple(region.name for region in service.regions)
    return region_names, repr((service.chain, service.chains_by_location, service.home))


def regions_of(
    service: Service, units: Sequence[int], networks: Sequence[ClientNetwork], status: Status
) -> tuple[Regions, ...]:
    """Return the regions that each client gets.

    Args:
        service: The queried service.
        units: The clients.
        networks: The network of each client, as `locate` returns it.
        status: The Status to steer by.
    """
    service = with_placeholder_addresses(service)
    has_ipv4 = any(region.ipv4 for region in service.regions)
    family: int | None = 4 if has_ipv4 and not is_withheld(service, 4, status) else 6
    if any(region.is_redirect_only for region in service.regions):
        family = None  # as at the front door
    by_network = {network: views(service, network) for network in networks}

    # Clients with equal views get the same decision, unless it depends on their hash.
    by_views: dict[Hashable, Regions] = {}
    client_regions = []
    for unit, network in zip(units, networks, strict=True):
        client_views = by_network[network]
        regions = by_views.get(client_views)
        if regions is None:
            decision = decide(service, client_views, Client(unit), family, status, 0.0)
            rankings = decision.alternatives or (decision.regions,)
            regions = tuple(ranking[0].name for ranking in rankings if ranking)
            if not decision.hashed:
                by_views[client_views] = regions
        client_regions.append(regions)
    return tuple(client_regions)


def address_types(service: Service) -> frozenset[int]:
    """Return which of A and AAAA a service is known to answer while no region has failed."""
    if service.standby_chains:
        service = with_placeholder_addresses(service)
    has_ipv6 = service.has(6) and any(region.ipv6 for region in service.regions)
    return frozenset(
        kind
        for kind, family, is_configured in ((A, 4, service.has(4)), (AAAA, 6, has_ipv6))
        if is_configured and not is_withheld(service, family, Status())
    )


def _record_types_by_name(plan: Plan, zones: Zones, skipped_zones: AbstractSet[str]) -> Names:
    """Return the record types that a Plan answers for each name in its zones and services."""
    names: dict[bytes, AbstractSet[int]] = {}
    for zone in plan.zones.values():
        if zone.origin in skipped_zones:
            continue
        compiled = zones.by_origin[wire_name(zone.origin)]
        for name, kinds in ZoneImage(zone.image.data).types():
            if compiled.has_cuts and zones.find(name) is not compiled:
                continue  # a child zone answers for this name
            names[name] = kinds

    for service in plan.services.values():
        name = wire_name(service.name)
        names[name] = names.get(name, frozenset()) | address_types(service)
    return names
