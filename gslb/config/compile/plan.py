"""Compiles a `Config` into the `Plan` and the settings of a node.

Equal configurations give equal Plans on every node. The configuration is already validated, so the
only possible error is an unknown name of a region or an edge.
"""

import base64
import hashlib
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, replace
from operator import attrgetter
from typing import Any, Literal

from gslb.common.reuse import once_per_object
from gslb.config.compile.balancer import compile_balancer, session_cookies
from gslb.config.compile.foreign_services import with_foreign_services
from gslb.config.compile.forwarding import (
    compile_forwarding,
    compile_service_names,
    frontdoor_timeouts,
)
from gslb.config.compile.region_names import region_names
from gslb.config.compile.shared_hosts import own_host
from gslb.config.compile.witness_zones import compile_witness_zones
from gslb.config.files.zone_names import absolute, by_zone, mailbox, nameservers
from gslb.config.schema.cluster import ClusterFile, EdgeSection, ZoneSection
from gslb.config.schema.config import Config
from gslb.config.schema.region import BalancerSection, RegionFile, by_family
from gslb.config.schema.services import SecondarySection, ServiceSection, UpdateKeySection
from gslb.edge.dns.records import read_soa, type_number
from gslb.edge.dns.wire import SOA
from gslb.edge.dns.witness_queries import witness_keys
from gslb.edge.dns.zone_builder import wire_name
from gslb.edge.dns.zone_image import ZoneImage
from gslb.errors import UnknownName
from gslb.health.overrides.safety_rules import SafetyRule
from gslb.model import (
    Forwarding,
    GeoSource,
    Listener,
    Plan,
    Region,
    Secondary,
    Service,
    SharedBytes,
    Spillover,
    TsigKey,
    UpdateKey,
    Zone,
)
from gslb.model.alerts import AlertRule
from gslb.model.types import WORKERS_MAX
from gslb.model.units import split_host_port
from gslb.steering.families import names_with_standbys, with_standbys
from gslb.steering.geo.centroids import continent
from gslb.steering.geo.cities import country_of

SOA_TIMERS = "ttl", "refresh", "retry", "expire", "minimum"
# Only a restart can change these settings.
FIXED = "state.redis", "state.directory", "secrets.dns_cookie", "log"


@dataclass(frozen=True, slots=True)
class NodeSettings:
    """The settings for the processes and sockets of one node.

    `old_workers_s` is how long the old workers may keep running after a restart in place.
    `has_http2` says whether any listener or pool has HTTP/2. Only then does the node load its code,
    and only a restart can unload that.
    """

    workers: int
    admin: str
    listeners: tuple[Listener, ...]
    dns_listen: tuple[str, ...] = ()
    old_workers_s: float = 60.0
    has_http2: bool = False

    @property
    def listen(self) -> tuple[str, ...]:
        return tuple(listener.address for listener in self.listeners)

    def fixed(self) -> dict[str, object]:
        """Return the settings that only a restart can change.

        For listeners, these are the properties that are fixed when the socket is opened.
        """
        sockets = [
            (
                listener.address,
                listener.tls is None,
                not listener.proxy_networks,
                not listener.redirect,
                listener.mode,
                not listener.pool,
                listener.http2 and listener.tls is None,
            )
            for listener in self.listeners
        ]
        return {
            "workers": self.workers,
            "dns_listen": self.dns_listen,
            "listen": sockets,
            "admin": self.admin,
            "http2": self.has_http2,
        }


def safety_rules(config: Config) -> tuple[SafetyRule, ...]:
    """Return the rules that overrides must respect."""
    return tuple(replace(rule, of=rule.of or tuple(config.regions)) for rule in config.safety)


def alert_rules(config: Config) -> dict[str, AlertRule]:
    """Return the enabled alert rules by name."""
    rules: dict[str, AlertRule] = dict(config.alerts.rules)
    return {name: rule for name, rule in rules.items() if rule.enabled}


def compile_plan(
    config: Config,
    *,
    generation: int = 1,
    region: str | None = None,
    geo: GeoSource | None = None,
    edge: str | None = None,
) -> Plan:
    """Compile the Plan of a node. The defaults suit a Plan that is only inspected.

    Args:
        config: The result of `load`.
        generation: The generation of the new Plan.
        region: The region that this node balances, or None on an edge, whose Plan has no balancer.
        geo: The GeoIP database, with the stamp of the file in use.
        edge: The name of this edge, which selects its entry in ``edges``.

    Raises:
        UnknownName: If the region or the edge is not configured.
        NoBalancer: If another balancer serves the region.
    """
    return replace(_compile_plan(config, region, edge), generation=generation, geo=geo)


@once_per_object
def _compile_plan(config: Config, region: str | None, edge: str | None) -> Plan:
    """Validation, the checks before a reload and the node itself all need the same Plan."""
    regions = {name: _compile_region(section) for name, section in config.regions.items()}
    node = _edge_section(config, edge)
    served = node.frontdoor if region is None else config.balancer_of(region)

    services = {
        name: compile_service(name, section, regions, config.regions)
        for name, section in config.services.items()
    }
    services |= region_names(regions.values(), services, config.zone_images)

    shared = balancer_services(config, regions, services)

    steered = by_zone(services, config.zones)
    zones = {
        origin: compile_zone(
            origin, zone, config.zone_images[origin], [services[name] for name in steered[origin]]
        )
        for origin, zone in config.zones.items()
    }

    admins = admin_addresses(config, config.balancers.values())
    aliases = {}
    for name, service in services.items():
        aliases.update(dict.fromkeys(service.aliases, name))
        if service.is_wildcard:
            aliases[name] = name

    corrections = {
        network: section.rule() if section.region is None else regions[section.region].location
        for network, section in config.geo.corrections.items()
    }

    # A region node has a balancer. An edge instead forwards requests from its front door.
    if region is None:
        balancer = None
        forwarding = compile_forwarding(config, node.frontdoor, regions, services, admins)
    else:
        doors = [edge.frontdoor for edge in all_edges(config)]
        untrusting = regions.keys() - (config.balancers if config.secrets.cookie else ())
        section = config.balancer_of(region)
        balancer = replace(
            compile_balancer(section, regions[region], shared, config.probe.ca, untrusting),
            admins=admins,
            service_names=compile_service_names(config, doors, regions[region], shared),
        )
        balancer = with_foreign_services(balancer, config, regions, services)
        forwarding = Forwarding()

    has_redis = bool(config.state.redis or config.state.sessions_redis)
    return Plan(
        cluster=config.cluster,
        generation=0,
        regions=regions,
        services=services,
        aliases=aliases,
        zones=zones,
        corrections=corrections,
        session_cookies={} if region is not None else session_cookies(config),
        session_records=region is not None and has_redis,
        listeners=served.listen,
        own_host=own_host(config, region or edge, served.listen),
        access_log=served.access_log,
        query_log=node.dns.query_log if region is None else None,
        tracing=config.tracing if served.listen else None,
        dns_rate_limit_bytes=node.dns.rate_limit if region is None else 0,
        witness_zones=compile_witness_zones(config, edge),
        witness_keys=witness_keys(config.cluster, config.secrets.cluster) if edge else (),
        balancer=balancer,
        forwarding=forwarding,
    )


def admin_addresses(
    cluster: ClusterFile, balancers: Iterable[BalancerSection]
) -> tuple[tuple[str, int], ...]:
    """Return the admin addresses of all nodes. Nodes on different hosts may share one."""
    edges = all_edges(cluster)
    listens = (*(edge.admin.listen for edge in edges), *(balancer.admin for balancer in balancers))
    return tuple(map(split_host_port, dict.fromkeys(listens)))


# One node's settings


def edge_settings(config: Config, name: str, *, cpu_count: int = 1) -> NodeSettings:
    """Return an edge's settings: those in ``edge``, overridden by its entry in ``edges``.

    ``workers: auto`` starts ``cpu_count`` workers.

    Raises:
        UnknownName: If ``edges`` lists only other names.
    """
    edge = _edge_section(config, name)
    return NodeSettings(
        _worker_count(edge.workers, cpu_count),
        edge.admin.listen,
        edge.frontdoor.listen,
        edge.dns.listen,
        frontdoor_timeouts(config, edge.frontdoor).worker_shutdown_s,
        edge.frontdoor.has_http2,
    )


def region_settings(config: Config, name: str, *, cpu_count: int = 1) -> NodeSettings:
    """Return a region node's settings. ``workers: auto`` starts ``cpu_count`` workers.

    Raises:
        UnknownName: If the region is not configured.
        NoBalancer: If another balancer serves the region.
    """
    balancer = config.balancer_of(name)
    old_workers_s = balancer.timeouts.worker_shutdown_s
    return NodeSettings(
        _worker_count(balancer.workers, cpu_count),
        balancer.admin,
        balancer.listen,
        old_workers_s=old_workers_s,
        has_http2=balancer.has_http2,
    )


def needs_restart(
    before: Config, now: Config, role: Literal["edge", "region"], name: str
) -> list[str]:
    """Return the keys that differ between two configurations and that a reload can't change.

    Args:
        before: The configuration with which the node was started.
        now: The new configuration.
        role: The node's role.
        name: The name of its edge or region.
    """
    settings = edge_settings if role == "edge" else region_settings
    old = settings(before, name).fixed()
    new = settings(now, name).fixed()
    changed = [key for key, value in new.items() if old[key] != value]
    return changed + [key for key in FIXED if attrgetter(key)(before) != attrgetter(key)(now)]


def all_edges(config: ClusterFile) -> list[EdgeSection]:
    """Return the settings of each named edge, or else those for all edges."""
    return [merged(config.edge, change) for change in config.edges.values()] or [config.edge]


def merged(edge: EdgeSection, change: EdgeSection) -> EdgeSection:
    """Return ``edge`` with the keys that are set in ``change`` overridden."""
    updates: dict[str, object] = {}
    for name in change.model_fields_set:
        value = getattr(change, name)
        # `workers` is a plain value. The other fields are sections, which are merged key by key.
        if name != "workers":
            value = getattr(edge, name).model_copy(
                update={key: getattr(value, key) for key in value.model_fields_set}
            )
        updates[name] = value
    return edge.model_copy(update=updates)


def _edge_section(config: Config, name: str | None) -> EdgeSection:
    if name is None or not config.edges:
        return config.edge
    if name not in config.edges:
        raise UnknownName("edge", name, config.edges)
    return merged(config.edge, config.edges[name])


def _worker_count(configured: int | str, cpu_count: int) -> int:
    return configured if isinstance(configured, int) else max(1, min(cpu_count, WORKERS_MAX))


# Regions and services


def _compile_region(region: RegionFile) -> Region:
    ipv4, ipv6 = by_family((*region.addresses, *region.literal_targets))
    country = country_of(region.location)
    return Region(
        name=region.region,
        location=replace(region.location, country=country, continent=continent(country)),
        ipv4=ipv4,
        ipv6=ipv6,
        url=region.url,
        capacity=region.capacity,
        failback_s=region.failback,
        internal=region.internal.rule() if region.internal is not None else None,
        names=region.named_targets,
        alias=region.named_targets[0] if region.answer == "cname" else "",
        keeps_scheme=region.keep_scheme,
    )


def balancer_services(
    config: Config, regions: Mapping[str, Region], services: Mapping[str, Service]
) -> dict[str, Service]:
    """Return the services from which balancers and their routes are compiled.

    Regions reach each other at their own addresses, even if a service has others.
    """
    return dict(services) | {
        name: compile_service(
            name, section.model_copy(update={"addresses": {}}), regions, config.regions
        )
        for name, section in config.services.items()
        if section.addresses
    }


def compile_service(
    name: str,
    service: ServiceSection,
    regions: Mapping[str, Region],
    files: Mapping[str, RegionFile],
) -> Service:
    """Compile a service, keeping its regions in the configured order."""
    is_active_passive = service.is_active_passive(files)
    mirrors = {region: _redirect_only(regions[region]) for region in service.mirrors(files)}
    compiled = Service(
        name=name,
        regions=tuple(
            mirrors.get(region)
            or _with_addresses(regions[region], name, service.addresses.get(region, ()))
            for region in service.regions
        ),
        chain=service.steering,
        overflow=service.overflow,
        urls=service.urls,
        failback_s=service.failback,
        failover_delay_s=service.failover_delay,
        close_on_failback=service.close_on_failback,
        tcp_pool=service.tcp_pool,
        aliases=service.aliases,
        takes_domains=service.customer_domains,
        takes_claims=service.source is not None,
        is_active_passive=is_active_passive,
        spillover=Spillover.OFF if is_active_passive else Spillover(service.spillover),
        outage=service.outage.rule(),
        chains_by_location=service.by_location.rule(),
        ttl_min_s=service.ttl.min,
        ttl_max_s=service.ttl.max,
        when_all_down=service.when_all_down.kind,
        fallback=service.when_all_down.fallback,
    )

    if service.families == "ipv4":
        compiled = replace(compiled, ipv4_only=service.regions)
    elif service.families == "together":
        compiled = replace(compiled, ipv4_only=compiled.without(6))
    return with_standbys(compiled, apart=service.families == "apart")


def _redirect_only(region: Region) -> Region:
    """Hide the addresses of a download mirror from DNS, because it doesn't know the service's name."""
    return replace(
        region, ipv4=(), ipv6=(), names=(), alias="", internal=None, is_redirect_only=True
    )


def _with_addresses(region: Region, service: str, addresses: Iterable[str]) -> Region:
    """Apply a service's own addresses to a region. They replace all others, even internal ones."""
    if not addresses:
        return region
    ipv4, ipv6 = by_family(addresses)
    return replace(
        region, ipv4=ipv4, ipv6=ipv6, names=(), alias="", internal=None, of_service=service
    )


# Zones


def compile_zone(
    origin: str, zone: ZoneSection, image: SharedBytes, services: Collection[Service]
) -> Zone:
    """Compile a zone for the DNS server.

    Its serial is a hash of its content, so that it is equal on every edge. Values that gslb.yaml
    doesn't set are taken from the SOA record of the zone's master file.
    """
    primary = next(iter(nameservers(zone, origin)), origin)
    contact = mailbox(zone.contact, origin)
    file_serial = 0
    timers: dict[str, Any] = {f"{name}_s": int(getattr(zone, name)) for name in SOA_TIMERS}

    # The SOA record of a master file provides the values that gslb.yaml doesn't set.
    records = ZoneImage(image.data)
    soa = (records.get(wire_name(origin)) or {}).get(SOA)
    if soa is not None:
        file_soa = read_soa(soa.rdatas[0])
        file_serial = file_soa.serial
        # Clients send updates to the primary, so with updates it has to remain one of our edges.
        if not zone.updates:
            primary = file_soa.primary
        if "contact" not in zone.model_fields_set:
            contact = file_soa.contact

        file_timers = {**file_soa._asdict(), "ttl_s": soa.ttl_s}
        for name in SOA_TIMERS:
            if name not in zone.model_fields_set:
                timers[f"{name}_s"] = file_timers[f"{name}_s"]

    # Sort the services, so that their order in the file doesn't change the serial.
    by_name = sorted(services, key=lambda service: service.name)
    soa_fields = origin, primary, contact, tuple(timers.values())
    content = repr((*soa_fields, image.digest, by_name, *names_with_standbys(by_name)))
    digest = int.from_bytes(hashlib.blake2b(content.encode(), digest_size=4).digest(), "big")
    aliases = tuple(records.aliases().items())

    return Zone(
        origin,
        primary,
        image,
        digest or 1,
        contact,
        **timers,
        file_serial=file_serial,
        aliases=aliases,
        updates=tuple(_compile_update_key(key, origin) for key in zone.updates),
        secondaries=tuple(map(_compile_secondary, zone.secondaries)),
        dnssec=zone.dnssec,
    )


def _compile_secondary(section: SecondarySection) -> Secondary:
    key = None
    if section.key is not None and section.secret is not None:
        key = TsigKey(section.key, section.algorithm, base64.b64decode(section.secret))
    return Secondary(key, section.notify, section.addresses)


def _compile_update_key(key: UpdateKeySection, origin: str) -> UpdateKey:
    names = tuple(absolute(name, origin) for name in key.names)
    types = frozenset(map(type_number, key.types))
    return UpdateKey(
        key.key, key.algorithm, base64.b64decode(key.secret), names, types, key.lifetime
    )
