"""Decides for which names `certificates: auto` orders certificates, and who gets their keys.

Each name has a certificate of its own. So a new name doesn't disturb the others, a name that can't
be validated blocks no other, and a region gets no key for a name that it doesn't serve. Only a
name that a wildcard covers wherever it is served has none, because CAs limit the number of orders.
"""

from collections.abc import Container, Iterable, Iterator
from dataclasses import dataclass
from hashlib import sha256
from urllib.parse import urlsplit

from gslb.config.compile.plan import all_edges
from gslb.config.files.zone_names import is_placeholder, zone_of
from gslb.config.schema.cluster import ClusterFile
from gslb.config.schema.config import Config
from gslb.edge.dns.updates.records import is_too_deep
from gslb.edge.dns.wire import CNAME
from gslb.edge.dns.zone_builder import wire_name
from gslb.edge.dns.zones import Zones
from gslb.model import Listener, Plan
from gslb.model.types import HOST_NAME_MAX
from gslb.model.units import is_address

CHALLENGE_LABEL = "_acme-challenge"
_ALIAS_DIGITS = 12


@dataclass(frozen=True, slots=True)
class AutomaticName:
    """A host name or a wildcard that gets a certificate.

    Attributes:
        regions: The regions that serve it with automatic certificates.
        at_front_door: Whether a front door does.
        zone: Our zone in which its challenges are answered; "" if there is none.
        record: The name of their TXT record in that zone.
        hosts: The configured names that use its certificate, including itself.
    """

    name: str
    regions: frozenset[str]
    at_front_door: bool
    zone: str
    record: str
    hosts: tuple[str, ...] = ()

    @property
    def queried(self) -> str:
        """The name that the CA looks up (RFC 8555 §8.4). It is `record`, or a CNAME to it."""
        return _challenge_name(self.name)

    @property
    def cname(self) -> str:
        """The record that another DNS provider must have; "" if none is needed."""
        if self.record in {"", self.queried}:
            return ""
        return f"{self.queried}. CNAME {self.record}."


def is_automatic(listeners: Iterable[Listener]) -> bool:
    """Return whether one of these listeners has `certificates: auto`."""
    return any(listener.tls is not None and listener.tls.is_automatic for listener in listeners)


def automatic_regions(config: Config) -> list[str]:
    """Return the regions that serve HTTPS with `certificates: auto`."""
    return [name for name, one in config.balancers.items() if is_automatic(one.http_listeners())]


def tcp_names(config: Config, region: str, listener: Listener) -> list[str]:
    """Return the names by which clients reach a TCP listener.

    These are the names of its pool's services, or else that of its region. The region's other
    services need no certificate here, and would be drained until they had one.
    """
    balancer = config.balancers[region]
    # Without HTTP pools, a service that names no pool may use any.
    pools = {listener.pool} if balancer.pools.keys() - balancer.tcp_pools else {listener.pool, None}
    names = [
        host
        for name, service in config.services.items()
        if service.tcp_pool in pools and region in service.regions
        for host in (name, *service.aliases)
    ]
    own_host = urlsplit(config.regions[region].url).hostname or ""
    return names or ([own_host] if is_host_name(own_host) else [])


def automatic_tcp_listeners(config: Config) -> Iterator[tuple[str, Listener]]:
    """Yield each TCP listener with `certificates: auto`, after its region."""
    for region, balancer in config.balancers.items():
        yield from ((region, one) for one in balancer.listen if one.pool and is_automatic([one]))


def has_automatic_front_door(cluster: ClusterFile) -> bool:
    """Return whether the front door of any edge has `certificates: auto`."""
    return any(is_automatic(edge.frontdoor.listen) for edge in all_edges(cluster))


def automatic_names(config: Config, plan: Plan) -> dict[str, AutomaticName]:
    """Return the names that get certificates, in the order in which they are needed.

    The result is the same with the Plan of any node.
    """
    automatic = automatic_regions(config)
    regions: dict[str, set[str]] = {}
    for name, region in _names_in_regions(plan) if automatic else ():
        if region in automatic and is_host_name(name):
            regions.setdefault(name, set()).add(region)
    for name, region in _names_at_tcp_listeners(config, plan):
        regions.setdefault(name, set()).add(region)

    service_of = {
        name: service
        for service, section in config.services.items()
        for name in (service, *section.aliases)
    }
    at_front_door = service_of if has_automatic_front_door(config) else {}
    if not regions and not at_front_door:
        return {}

    hosts: dict[str, list[str]] = {}
    for host in dict.fromkeys((*regions, *at_front_door)):
        if is_placeholder(host):
            continue
        wildcard = wildcard_of(host)
        covers_regions = regions.get(host, set()) <= regions.get(wildcard, set())
        covers_front_door = host not in at_front_door or wildcard in at_front_door
        name = wildcard if covers_regions and covers_front_door else host
        hosts.setdefault(name, []).append(host)

    zones = Zones(plan.zones.values(), ())
    names = {}
    for name, covered in hosts.items():
        zone = zone_of(_challenge_name(name), plan.zones) or ""
        record = _challenge_name(name)
        if not zone or not _can_answer(record, zone, zones):
            zone, record = _delegation(name, service_of.get(name, ""), plan)
        names[name] = AutomaticName(
            name,
            frozenset(regions.get(name, ())),
            name in at_front_door,
            zone,
            record,
            tuple(covered),
        )
    return names


def delegated_name(name: str, service: str, plan: Plan) -> AutomaticName:
    """Return where the DNS challenges of a service's name outside our zones are answered.

    Its `cname` is the record with which a customer gets a certificate before the name moves.
    """
    return AutomaticName(name, frozenset(), False, *_delegation(name, service, plan))


def wildcard_of(host: str) -> str:
    """Return the wildcard that covers a host in a certificate (RFC 6125 §6.4.3)."""
    return f"*.{host.partition('.')[2]}"


def certificate_name(host: str, names: Container[str]) -> str:
    """Return the name of the certificate that a host would use, given the `automatic_names`."""
    return host if host in names else wildcard_of(host)


def https_host(url: str) -> str:
    """Return the host of an HTTPS URL; "" for HTTP."""
    parts = urlsplit(url)
    return (parts.hostname or "") if parts.scheme == "https" else ""


def _names_in_regions(plan: Plan) -> Iterator[tuple[str, str]]:
    """Yield each name by which HTTPS clients may reach a region, and that region.

    The hosts of the regions' URLs come first, because a region is useless without its own.
    """
    for region in plan.regions.values():
        yield https_host(region.url), region.name
    for service in plan.services.values():
        for region in service.regions:
            # The name of a region is a service, too: it leads to others while that one is down.
            yield https_host(service.url_of(region)), region.name
            if not service.home:
                for name in (service.name, *service.aliases):
                    yield name, region.name


def _names_at_tcp_listeners(config: Config, plan: Plan) -> Iterator[tuple[str, str]]:
    """Yield each name for which a TCP listener needs an automatic certificate, and its region."""
    listeners = list(automatic_tcp_listeners(config))
    regions = {region for region, _ in listeners}
    for region, listener in listeners:
        for name in tcp_names(config, region, listener):
            yield name, region
            # The name of a region leads to others while that one is down.
            if (service := plan.services.get(name)) is not None and service.home:
                yield from ((name, other) for other in regions & service.region_names)


def is_host_name(host: str) -> bool:
    """Return whether a host is a name. An IP address gets no automatic certificate."""
    return bool(host) and not is_address(host)


def _challenge_name(name: str) -> str:
    return f"{CHALLENGE_LABEL}.{name.removeprefix('*.')}"


def _can_answer(record: str, origin: str, zones: Zones) -> bool:
    """Return whether a TXT record at this name of our zone would be found."""
    if len(record) > HOST_NAME_MAX or is_too_deep(f"{record}.", origin):
        return False
    zone = zones.by_origin[wire_name(origin)]
    return zone.cut(wire_name(record)) is None and CNAME not in zone.types(wire_name(record))


def _delegation(name: str, service: str, plan: Plan) -> tuple[str, str]:
    """Return our zone for the challenges of a name elsewhere, and their name in it; "" for none.

    Operators write it into the zones of other providers, so it must never change.
    """
    zone = zone_of(service, plan.zones) or min(plan.zones, default="")
    digest = sha256(name.removeprefix("*.").encode()).hexdigest()
    return zone, zone and f"{CHALLENGE_LABEL}.{digest[:_ALIAS_DIGITS]}.{zone}"
