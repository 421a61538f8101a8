"""Compiles the front door's proxy, whose servers are regions."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import fields, replace
from functools import cache

from gslb.config.compile.region_failover import region_pool, region_server
from gslb.config.compile.region_names import direct_addresses
from gslb.config.schema.cluster import FrontDoorSection
from gslb.config.schema.config import Config
from gslb.model import (
    Balancer,
    Forwarding,
    FrontDoorMode,
    Region,
    Route,
    Server,
    Service,
    Timeouts,
    host_of,
)

# The edge waits this much longer than a region, so that the client gets the region's own error.
MARGIN_S = 10.0


def compile_forwarding(
    config: Config,
    door: FrontDoorSection,
    regions: Mapping[str, Region],
    services: Mapping[str, Service],
    admins: tuple[tuple[str, int], ...],
) -> Forwarding:
    """Compile the proxy of a front door, with a pool for each service that it may forward.

    It permits everything that at least one region permits. For ``admins``, see `Balancer`.
    """

    @cache
    def own_server(name: str) -> Server:
        return region_server(regions[name], direct_addresses(regions[name], services))

    def server(region: Region, url: str) -> Server:
        if url == region.url:
            return own_server(region.name)
        at_url = replace(region, url=host_of(url))
        return region_server(at_url, direct_addresses(at_url, services))

    modes = frontdoor_modes(config, door)
    # Buffer request bodies only if every region would. For other balancers, that is unknown.
    buffering = {
        name
        for name, section in config.balancers.items()
        if all(pool.buffer for pool in section.pools.values())
    }
    pools = []
    for name in modes:
        service = services[name]
        servers = [server(region, service.url_of(region)) for region in service.regions]
        pool = region_pool(Forwarding.pool_of(service.name), servers, config.probe.ca)
        retries = replace(pool.retries, attempts=1)  # steering picks the next region, not the pool
        buffer = all(member.id in buffering for member in servers)
        pools.append(replace(pool, retries=retries, buffer=buffer))
    upgrades = (protocol for section in config.balancers.values() for protocol in section.upgrades)
    balancer = Balancer(
        region="",
        routes=_routes(services[name] for name in modes),
        pools={pool.name: pool for pool in pools},
        timeouts=frontdoor_timeouts(config, door),
        buffers=door.buffers,
        trusted_proxies=door.trusted_proxies,
        real_ip_header=door.real_ip_header.lower(),
        upgrades=tuple(dict.fromkeys(("websocket", *upgrades))),
        admins=admins,
    )
    return Forwarding(modes, balancer, door.max_rate or 0)


def frontdoor_modes(config: Config, door: FrontDoorSection) -> dict[str, FrontDoorMode]:
    """Return the mode of each service whose requests this front door may forward."""
    modes = {
        name: service.frontdoor.mode or door.mode
        for name, service in config.services.items()
        if door.listen
    }
    return {name: mode for name, mode in modes.items() if mode != "redirect"}


def frontdoor_timeouts(config: Config, door: FrontDoorSection) -> Timeouts:
    """Return the timeouts of forwarded requests. By default, they outlast those of all regions."""
    if door.timeouts is not None:
        return door.timeouts
    of_regions = [balancer.timeouts for balancer in config.balancers.values()] or [Timeouts()]
    longest = Timeouts(
        **{
            key.name: max(getattr(timeouts, key.name) for timeouts in of_regions)
            for key in fields(Timeouts)
        }
    )
    return Timeouts(
        first_byte_s=longest.first_byte_s + MARGIN_S,
        idle_s=longest.idle_s + MARGIN_S,
        tunnel_s=longest.tunnel_s + MARGIN_S,
        worker_shutdown_s=longest.worker_shutdown_s,
    )


def _routes(services: Iterable[Service]) -> tuple[Route, ...]:
    """Return routes that match like `Plan.service_of`: exact hosts, then the longest wildcard."""
    exact = []
    wildcards = []
    for service in services:
        pool = Forwarding.pool_of(service.name)
        names = (service.name, *service.aliases)
        if hosts := tuple(name for name in names if name[0] != "*"):
            exact.append(Route(pool, hosts))
        wildcards += [Route(pool, (name,)) for name in names if name[0] == "*"]
    return *exact, *sorted(wildcards, key=lambda route: -len(route.hosts[0]))
