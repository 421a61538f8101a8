"""Creates a steered service for each region name.

A region name is the host of a region's URL, if it is in one of our zones. DNS answers it with the
region's addresses or, while the region is down or draining, with those of the client's next region.
So a browser that was redirected to a region fails over by itself. A name that has an address or
CNAME record in the zone, even through a wildcard, is answered from that record instead.
"""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from urllib.parse import urlsplit

from gslb.config.files.zone_names import zone_of
from gslb.edge.dns.zone_builder import STEERED_TYPES, wire_name
from gslb.edge.dns.zones import Zones
from gslb.http.request import host_name
from gslb.model import Region, Service, SharedBytes, Spillover, Zone, closest
from gslb.model.regions import authority
from gslb.steering.families import with_standbys
from gslb.steering.restrictions import follows_leader, with_fences_of


def region_names(
    regions: Iterable[Region], services: Mapping[str, Service], images: Mapping[str, SharedBytes]
) -> dict[str, Service]:
    """Return the service of each region name. ``images`` holds the records of each zone.

    Two kinds of names are omitted: one that several regions use with different ports, since DNS has
    no ports; and one that is a target or a download mirror, since its addresses come from records.
    """
    regions = tuple(regions)
    taken = {*services, *(name for region in regions for name in region.names)}
    taken |= {
        _host(service.url_of(region))
        for service in services.values()
        for region in service.regions
        if region.is_redirect_only
    }
    # For each host, the regions that have it in a URL.
    homes: dict[str, dict[tuple[str, str], Region]] = {}
    users: dict[str, list[Service]] = {}  # by URL
    for region in regions:
        homes.setdefault(_host(region.url), {})[region.url, region.name] = region
    for service in services.values():
        for region in service.regions:
            url = service.url_of(region)
            homes.setdefault(_host(url), {}).setdefault((url, region.name), region)
            # The standby of a leader is not down, and can't replace another region.
            if not follows_leader(service.chain):
                users.setdefault(url, []).append(service)
    zones = Zones([Zone(origin, origin, image, 1) for origin, image in images.items()], ())
    result = {}
    for host, candidates in homes.items():
        if (
            len(candidates) == 1
            and host not in taken
            and zone_of(host, images)
            and not is_defined(host, zones)
        ):
            (url, _), region = next(iter(candidates.items()))
            unmodified = {other.name: other for other in regions} if url == region.url else {}
            result[host] = _build_service(host, url, region, users.get(url, []), unmodified)
    return result


def _build_service(
    name: str, url: str, home: Region, users: Sequence[Service], unmodified: Mapping[str, Region]
) -> Service:
    """Create the service of a region name.

    It is steered like the first service that uses it, but only to regions that serve all of its
    users at URLs with the same scheme and port. The order of the regions is kept, so that the name
    shares that service's table of client subnets. Address families that the home region lacks are
    never answered. The fences of all users apply.

    Args:
        name: The region name.
        url: The URL in which it appears.
        home: The region that it stands for.
        users: The services whose clients are redirected to it.
        unmodified: The regions with their own addresses. Empty if the URL is that of a service.
    """
    if not users:
        return Service(name, (home,), (), urls={home.name: url}, home=home.name)
    first = users[0]
    common = frozenset.intersection(*(user.region_names for user in users))
    common -= {region.name for user in users for region in user.regions if region.is_redirect_only}
    scheme_and_port = _scheme_and_port(url)
    regions = tuple(
        replace(
            region,
            ipv4=region.ipv4 if home.ipv4 or home.names else (),
            ipv6=region.ipv6 if home.ipv6 or home.names else (),
        )
        for region in (unmodified.get(member.name, member) for member in first.regions)
        if region.name in common
        and all(_scheme_and_port(user.url_of(region)) == scheme_and_port for user in users)
    )
    service = Service(
        name,
        regions,
        with_fences_of(first.chain, users),
        first.ttl_min_s,
        first.ttl_max_s,
        first.when_all_down,
        first.fallback,
        chains_by_location=first.chains_by_location,
        urls=dict.fromkeys((region.name for region in regions), url),
        home=home.name,
        users=tuple(user.name for user in users),
        is_active_passive=any(user.is_active_passive for user in users),
        spillover=Spillover.strictest(users),
    )
    return with_standbys(service, apart=not first.standby_chains)


def authorities(
    service: Service, region: Region, services: Mapping[str, Service]
) -> tuple[str, ...]:
    """Return the hosts by which a service's clients reach a region.

    The first is that of the region's own URL. The others are the names of regions that it replaces
    while they are down.
    """
    hosts = {route_host(service.url_of(region)): None}
    for other in service.regions:
        region_name = services.get(_host(service.url_of(other)))
        if (
            region_name is not None
            and region_name.home == other.name
            and region.name in region_name.region_names
        ):
            hosts[route_host(service.url_of(other))] = None
    return tuple(hosts)


def route_host(url: str) -> str:
    """Return the host by which routes match a URL. They don't support wildcards with ports."""
    host = authority(url)
    return host_name(host) if host[0] == "*" else host


def direct_addresses(region: Region, services: Mapping[str, Service]) -> tuple[str, ...]:
    """Return the addresses by which nodes reach a region whose name may resolve to another one.

    The result is empty if the name always resolves to this region.
    """
    host = _host(region.url)
    service = closest(host, services)
    is_region_name = bool(service) and (service == host or bool(services[service].home))
    return (*region.ipv4, *region.ipv6) if is_region_name else ()


def _host(url: str) -> str:
    return (urlsplit(url).hostname or "").rstrip(".")


def _scheme_and_port(url: str) -> tuple[str, int | None]:
    parts = urlsplit(url)
    return parts.scheme, parts.port


def is_defined(host: str, zones: Zones) -> bool:
    """Return whether the zone's records resolve this name or delegate it."""
    name = wire_name(host)
    zone = zones.find(name)
    if zone is None or zone.cut(name) is not None:
        return True
    node = zone.node(name)
    return node is not None and not STEERED_TYPES.isdisjoint(node.rrsets)
