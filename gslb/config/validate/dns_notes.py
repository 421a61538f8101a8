"""The notes of ``gslb check`` about zones and their records."""

import itertools
from collections.abc import Iterable, Iterator

lazy import dns.rdata  # most configurations don't need these slow imports
lazy from dns.rdtypes.svcbbase import ParamKey, SVCBBase

from gslb.common.patterns import wildcard_matcher
from gslb.common.remarks import Remark, abbreviate, about
from gslb.config.compile.region_names import is_defined
from gslb.config.files.key_directory import KeyDirectory
from gslb.config.files.zone_names import absolute, could_be_absolute, is_placeholder, zone_of
from gslb.config.schema.config import Config
from gslb.config.schema.plugins import suggest
from gslb.config.schema.services import UpdateKeySection
from gslb.edge.dns.records import type_name
from gslb.edge.dns.wire import ALIAS, CNAME, HTTPS, MX, NS, SRV, SVCB, encode_name, name_text
from gslb.edge.dns.zone_builder import wire_name
from gslb.edge.dns.zone_image import ZoneImage
from gslb.edge.dns.zones import Zones
from gslb.model import Plan, Service

# For each record type that points to a name, this has the type's name and the offset of the target
# in the record's data.
TARGETS = {
    CNAME: ("CNAME", 0),
    ALIAS: ("ALIAS", 0),
    MX: ("MX", 2),
    NS: ("NS", 0),
    SRV: ("SRV", 6),
}


def note_unused_dnssec_keys(config: Config) -> Iterator[str]:
    """Note zones whose key is still in use, although they are no longer signed."""
    directory = KeyDirectory(config.secrets.dnssec)
    for zone, section in config.zones.items():
        ring = None if section.dnssec else directory.find(zone)
        if ring is not None and ring.stage != "released":
            yield (
                f"{zone} has a DNSSEC key, but not `dnssec: true`. Edges that sign it refuse this "
                f"configuration until `gslb dnssec unsign {zone}` has finished"
            )


def note_unshared_updates(config: Config) -> Iterator[str]:
    """This is no error, because a node may get its Redis and the key when it is started."""
    if config.state.redis and config.secrets.cluster:
        return
    for name, zone in config.zones.items():
        if zone.updates and len(config.edges or zone.nameservers) > 1:
            yield (
                f"{name} has `updates`, but only the edge that receives an update will serve it. "
                "Several edges need both state.redis and secrets.cluster: see docs/concepts/state.md"
            )


def note_address_hints(config: Config, plan: Plan) -> Iterator[str]:
    """Note HTTPS and SVCB records with a region's address as a hint, which never fails over."""
    of_services = (service.regions for service in plan.services.values())
    region_at = {
        address: region.name
        for region in itertools.chain(plan.regions.values(), *of_services)
        for address in (*region.ipv4, *region.ipv6)
    }
    for records in config.zone_images.values():
        for rrset in ZoneImage(records.data).rrsets({HTTPS, SVCB}):
            hints = _address_hints(rrset.rdatas)
            regions = sorted({region_at[hint] for hint in hints if hint in region_at})
            if regions:
                yield (
                    f"{name_text(rrset.owner)}: the address hints of its {type_name(rrset.type)} "
                    f"record lead clients to {abbreviate(regions)} even during an outage "
                    "there. Remove ipv4hint and ipv6hint"
                )


def _address_hints(rdatas: Iterable[bytes]) -> Iterator[str]:
    """Yield the hints in HTTPS or SVCB records, which have the same format (RFC 9460 §7.3)."""
    for rdata in rdatas:
        record = dns.rdata.from_wire("IN", "SVCB", rdata, 0, len(rdata))
        assert isinstance(record, SVCBBase)
        for key in (ParamKey.IPV4HINT, ParamKey.IPV6HINT):
            if key in record.params:
                yield from record.params[key].addresses


def note_services_outside_zones(config: Config) -> Iterator[Remark]:
    """Note services that only the front door serves. Their zone may be missing or mistyped."""
    outside = [
        name
        for name in config.services
        if zone_of(name, config.zones) is None and not is_placeholder(name)
    ]
    if outside:
        yield from about(
            outside,
            "in none of the `zones`, so only the front door steers "
            "clients. At your DNS provider, point each name to the addresses of the edges",
        )


def note_missing_targets(config: Config, plan: Plan) -> Iterator[str]:
    """Note routes, targets and records that refer to names without records."""
    zones = Zones(plan.zones.values(), plan.services.values())
    for region, balancer in config.balancers.items():
        for host in dict.fromkeys(host for route in balancer.routes for host in route.match.hosts):
            if "*" in host or _has_records(wire_name(host), zones):
                continue

            # Report the host only if a service has a similar name, which suggests a typo.
            suggestion, has_similar, _ = suggest(host, plan.services).partition("?")
            if has_similar:
                yield (
                    f"{region}: there are no records for {host}, so its route gets no requests: "
                    f"{suggestion}?"
                )

    for region, region_file in config.regions.items():
        for target in region_file.named_targets:
            service = _service_answering(wire_name(target), zones)
            if service is not None:
                yield (
                    f"{region}: its target {target} has no records, so the service {service.name} "
                    "answers for it"
                )

    for origin in config.zone_images:
        yield from _note_record_targets(config, origin, zones)


def _note_record_targets(config: Config, origin: str, zones: Zones) -> Iterator[str]:
    """Note records whose target doesn't exist, or repeats the origin for lack of a trailing dot."""
    image = ZoneImage(config.zone_images[origin].data)
    wire_origin = wire_name(origin)
    for rrset in image.rrsets(TARGETS):
        kind, offset = TARGETS[rrset.type]
        for rdata in rrset.rdatas:
            target = rdata[offset:].lower()
            name = name_text(rdata[offset:])
            record = f"{name_text(rrset.owner)}: the {kind} record leads to {name}"

            if target.endswith(wire_origin[:-1] + wire_origin):
                intended = name[: -len(origin)]
                yield (
                    f"{record}, since a name without its last dot is in the zone. Write "
                    f"{intended} with its last dot"
                )
            elif not _has_records(target, zones) and not _is_updatable(config, name.lower()):
                yield f"{record}, which has no records"
            elif _may_lack_dot(target, origin, zones):
                yield (
                    f"{record}, which only a wildcard matches. If you mean {name[: -len(origin)]} "
                    "itself, write it with its last dot"
                )


def _may_lack_dot(target: bytes, origin: str, zones: Zones) -> bool:
    """Return whether a target looks like an outside name, and only `*.origin` matches it."""
    zone = zones.find(target)
    relative = name_text(target).removesuffix(f".{origin}")
    if zone is None or zone.origin != wire_name(origin) or target == zone.origin:
        return False
    if not could_be_absolute(relative):
        return False
    below_origin = encode_name(relative.rpartition(".")[2], zone.origin)
    return zone.get(b"\1*" + zone.origin) is not None and zone.get(below_origin) is None


def _is_updatable(config: Config, name: str) -> bool:
    """Return whether any key may set records at this name by a dynamic update."""
    return any(
        _may_set(key, name, origin) for origin, zone in config.zones.items() for key in zone.updates
    )


def _may_set(key: UpdateKeySection, name: str, origin: str) -> bool:
    return any(wildcard_matcher(absolute(pattern, origin))(name) for pattern in key.names)


def _service_answering(name: bytes, zones: Zones) -> Service | None:
    zone = zones.find(name)
    node = zone.node(name) if zone is not None and zone.cut(name) is None else None
    return node.service if node is not None else None


def _has_records(name: bytes, zones: Zones) -> bool:
    """Return whether a name has records. Names outside our zones are assumed to."""
    zone = zones.find(name)
    if zone is None or zone.cut(name) is not None:
        return True
    node = zone.node(name)
    return node is not None and bool(node.rrsets or node.service)


def _record_for(alias: str, service: str, zones: Zones) -> str:
    """Return what makes DNS answer an alias in our zones."""
    if is_placeholder(service):
        return "the edges' addresses"
    # No CNAME can stand beside other records (RFC 1034 §3.6.2), and the bare domain always has some.
    kind = "ALIAS" if _has_records(wire_name(alias), zones) else "CNAME"
    return f'{{name: "{alias}.", type: {kind}, data: "{service}."}}'


def note_public_names(config: Config, plan: Plan) -> Iterator[Remark]:
    """Note aliases in our zones without a record, and CNAMEs to services that lack the alias."""
    zones = Zones(plan.zones.values(), ())
    for alias, service in plan.aliases.items():
        if alias != service and zone_of(alias, plan.zones) and not is_defined(alias, zones):
            missing = _record_for(alias, service, zones)
            yield Remark(
                alias,
                f"DNS doesn't answer this public name. Add {missing} to the `records` of its zone",
            )

    # Only gslb's own balancers identify services by their names.
    if not config.balancers:
        return

    # Find the CNAMEs that lead to a service, but aren't among its aliases.
    unlisted: dict[str, list[str]] = {}
    for records in config.zone_images.values():
        for cname in ZoneImage(records.data).rrsets({CNAME}):
            owner = name_text(cname.owner)
            target = name_text(cname.rdatas[0].lower())
            service = plan.service_of(target)
            # A wildcard service covers the target unless the zone defines that name itself.
            is_covered = (
                service in config.services and service[0] == "*" and not is_defined(target, zones)
            )
            if (
                (target == service or is_covered)
                and plan.service_of(owner) != service
                and service in config.services
            ):
                unlisted.setdefault(service, []).append(owner)

    for service, names in unlisted.items():
        shown = abbreviate(names)
        yield Remark(
            service,
            f"regions don't know that requests for {shown} are this service's, so a "
            "drain logs their users out. Write these names into its `aliases`",
        )
