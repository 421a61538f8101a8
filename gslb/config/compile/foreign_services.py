"""Compiles what a region knows about its *foreign* services, which are those that don't list it.

balancer/proxy/regions/boundary.py keeps their requests from the region's servers.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import replace
from functools import cache, partial

from gslb.balancer.routing.foreign_hosts import ForeignTable, foreign_host
from gslb.config.compile.region_failover import compile_foreign_rule
from gslb.config.compile.region_names import authorities, route_host
from gslb.config.schema.config import Config
from gslb.edge.dns.wire import NS, name_text, suffixes
from gslb.edge.dns.zone_builder import STEERED_TYPES, wire_name
from gslb.edge.dns.zone_image import ZoneImage
from gslb.edge.dns.zones import Zones
from gslb.http.request import host_name
from gslb.model import Balancer, Plan, Region, Service, Zone, closest
from gslb.model.balancing import ForeignHost
from gslb.model.regions import is_private


def with_foreign_services(
    balancer: Balancer,
    config: Config,
    regions: Mapping[str, Region],
    services: Mapping[str, Service],
) -> Balancer:
    """Add `foreign_hosts` and `foreign` to the region failover of a balancer."""
    here = regions[balancer.region]
    if not (foreign := _foreign_services(here, services)):
        return balancer

    hosts = foreign_tables(config, [here], services)[here.name]
    rule = replace(balancer.region_failover, foreign_hosts=hosts)
    if rule.mode == "refuse":
        return replace(balancer, region_failover=rule)

    reachable = {}
    for name, service in foreign.items():
        # Regions reach each other at their own addresses, even if a service has others.
        takers = (regions[one.name] for one in service.regions if _may_forward(here, one, config))
        if others := tuple(takers):
            reachable[name] = replace(service, regions=others)
    has_http2 = config.balancers[here.name].has_http2
    own = compile_foreign_rule(reachable, services, config.probe.ca, http2=has_http2)
    own = replace(own, hides_clients=not config.secrets.cookie)
    rule = replace(rule, foreign=own, pools={**rule.pools, **own.pools})
    return replace(balancer, region_failover=rule)


def foreign_tables(
    config: Config, regions: Iterable[Region], services: Mapping[str, Service]
) -> dict[str, ForeignTable]:
    """Return `foreign_hosts` for each of these regions, which have balancers."""
    records = _names_with_records(config, services)
    tables: dict[str, ForeignTable] = {}
    for here in regions:
        foreign = _foreign_services(here, services)
        hosts = _hosts(here, services, foreign)
        # DNS doesn't answer these names for a foreign service, even if its wildcard covers them.
        others = (name for name, target in records.items() if target not in foreign)
        hosts = dict.fromkeys(others) | hosts
        tables[here.name] = hosts | dict.fromkeys(_own_sites(here.name, config, hosts))
    return tables


def _foreign_services(here: Region, services: Mapping[str, Service]) -> dict[str, Service]:
    return {
        name: service
        for name, service in services.items()
        if not service.home and here.name not in service.region_names
    }


def _may_forward(here: Region, other: Region, config: Config) -> bool:
    """Whether forwarding gives a client nothing that it couldn't get from the other region itself.

    Unlike a drain, this is a way that any client can choose at any time. Another balancer would take
    our address for the client's, and a private region may rely on being out of reach.
    """
    if other.name not in config.balancers or not other.url or other.is_redirect_only:
        return False
    return _is_public(other) or not _is_public(here)


def _is_public(region: Region) -> bool:
    return bool(region.names) or not all(map(is_private, (*region.ipv4, *region.ipv6)))


def _hosts(
    here: Region, services: Mapping[str, Service], foreign: Mapping[str, Service]
) -> dict[str, ForeignHost | None]:
    """Return `foreign_hosts`. If a host has several meanings, a later one replaces an earlier one."""
    hosts: dict[str, ForeignHost | None] = dict.fromkeys(
        name for name, service in services.items() if service.home
    )
    for name, service in foreign.items():
        regions_by_host = defaultdict[str, set[str]](set)
        for region, url in service.urls.items():
            regions_by_host[route_host(url)].add(region)
        hosts |= {host: ForeignHost(name, frozenset(own)) for host, own in regions_by_host.items()}

    own_urls = [route_host(here.url)]
    configured = [service for service in services.values() if not service.home]
    for service in configured:
        if service.name not in foreign:
            own_urls += authorities(service, here, services)
    hosts |= dict.fromkeys((*own_urls, *map(host_name, own_urls)))

    for service in configured:
        meaning = ForeignHost(service.name) if service.name in foreign else None
        hosts |= dict.fromkeys((service.name, *service.aliases), meaning)
    return hosts


def _named_hosts(config: Config, region: str) -> set[str]:
    """Return the hosts of a region's routes, including those from its services."""
    routes = config.balancers[region].routes
    return {host for route in routes for host in route.match.hosts}


def _own_sites(region: str, config: Config, hosts: ForeignTable) -> Iterator[str]:
    """Yield the foreign hosts that a region serves all the same, because its routes name them.

    If the service has only other balancers, such as a CDN, this region is their origin. And a name
    that only a wildcard covers is a site of this region, unless a region of the wildcard names it
    too. Then it is the service's, and the routes here may be no more than a copy.
    """
    named = cache(partial(_named_hosts, config))
    for host in named(region):
        if (foreign := foreign_host(host, hosts)) is None:
            continue
        service = config.services[foreign.service]
        others = config.balancers.keys() & service.regions
        if not others:
            yield from (host, *service.aliases) if host == foreign.service else (host,)
        elif host not in hosts and not any(host in named(other) for other in others):
            yield host


def _names_with_records(config: Config, services: Mapping[str, Service]) -> dict[str, str]:
    """Return the names below wildcards for which DNS has addresses, or a delegation, of their own.

    Each comes with the service that its CNAME or ALIAS record leads to, or "". Only the wildcards of
    services that some balancer lacks are examined.
    """
    parents = frozenset(
        wire_name(host.removeprefix("*."))
        for name, section in config.services.items()
        if config.balancers.keys() - section.regions
        for host in (name, *section.aliases, *map(route_host, section.urls.values()))
        if host[0] == "*"
    )
    if not parents:
        return {}
    images = config.zone_images.items()
    zones = Zones([Zone(origin, origin, image, 1) for origin, image in images], services.values())
    names: dict[str, str] = {}
    for _, image in images:
        for name, kinds in ZoneImage(image.data).types():
            if parents.isdisjoint(suffixes(name)):
                continue
            if NS in kinds and name not in zones.by_origin:
                names |= dict.fromkeys((name_text(name), f"*.{name_text(name)}"), "")
            elif not kinds.isdisjoint(STEERED_TYPES):
                target = zones.final_target(name)
                names[name_text(name)] = target.name if isinstance(target, Service) else ""
    return names


def kept_hosts(plan: Plan, confirmed: Config, candidate: Config) -> frozenset[str]:
    """Return `Plan.kept_hosts`.

    A region that both gains and loses services changes first in an apply. The edges still send it the
    clients and the checks of those that it loses, and no other region may have them yet. So it serves
    them until all nodes have the revision, provided that their routes are still there.
    """
    if plan.balancer is None or not (hosts := plan.balancer.region_failover.foreign_hosts):
        return frozenset()
    region = plan.balancer.region
    routes = iter(candidate.balancers[region].routes)
    if not all(route in routes for route in confirmed.balancers[region].routes):  # in this order
        return frozenset()

    was_here = {
        host: region in service.regions
        for name, service in confirmed.services.items()
        for host in (name, *service.aliases)
    }
    return frozenset(
        host
        for host, meaning in hosts.items()
        if meaning and was_here.get(meaning.service if meaning.regions else closest(host, was_here))
    )
