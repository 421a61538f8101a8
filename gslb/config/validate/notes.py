"""The notes of ``gslb check``: settings that are valid, but probably not intended."""

import itertools
from collections.abc import Iterable, Iterator
from urllib.parse import urlsplit

lazy import dns.rdata  # most configurations don't need these slow imports
lazy from dns.rdtypes.svcbbase import ParamKey, SVCBBase

from gslb.common.patterns import wildcard_matcher
from gslb.common.remarks import Remark, about, as_remarks, grouped
from gslb.config.compile.plan import compile_plan
from gslb.config.compile.region_names import is_defined
from gslb.config.files.key_directory import KeyDirectory
from gslb.config.files.zone_names import absolute, could_be_absolute, is_placeholder, zone_of
from gslb.config.requests.table import route_tables
from gslb.config.schema.config import Config
from gslb.config.schema.plugins import suggest
from gslb.config.schema.services import UpdateKeySection
from gslb.config.validate.access_notes import access_notes
from gslb.config.validate.child_zones import missing_ds_notes
from gslb.config.validate.failover_notes import failover_notes
from gslb.config.validate.guard_notes import guard_notes
from gslb.config.validate.headers import header_notes
from gslb.config.validate.other_hosts import other_host_notes
from gslb.config.validate.region_notes import region_notes
from gslb.config.validate.route_differences import route_notes
from gslb.config.validate.service_routes import service_route_notes
from gslb.config.validate.urls import (
    forwarding_notes,
    frontdoor_timeout_notes,
    has_front_door,
    http_urls,
    mode_notes,
    redirect_notes,
)
from gslb.config.validate.wildcards import hidden_name_notes
from gslb.edge.dns.records import type_name
from gslb.edge.dns.wire import ALIAS, CNAME, HTTPS, MX, NS, SRV, SVCB, encode_name, name_text
from gslb.edge.dns.zone_builder import wire_name
from gslb.edge.dns.zone_image import ZoneImage
from gslb.edge.dns.zones import Zones
from gslb.health.check import CheckRule
from gslb.health.checks.exec import ExecCheck
from gslb.health.checks.http import HttpCheck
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
# For each record type that points to a name, this has the type's name and the offset of the target
# in the record's data.
TARGETS = {
    CNAME: ("CNAME", 0),
    ALIAS: ("ALIAS", 0),
    MX: ("MX", 2),
    NS: ("NS", 0),
    SRV: ("SRV", 6),
}
# These policies put all regions in an order of their own.
RANKING = (Failover, Nearest, Weighted)
# One note shows at most this many names.
NAMES_MAX = 5


def alert_notes(config: Config) -> Iterator[str]:
    """Note that nobody would learn of an outage."""
    receivers = config.alerts.receivers.values()
    if all(receiver.level == "ticket" for receiver in receivers):
        yield (
            f"{'pages' if receivers else 'alerts'} go nowhere, unless Prometheus passes them on: "
            "add a receiver to `alerts.receivers`, see docs/howto/alerts.md"
        )


def notes(config: Config) -> list[str]:
    """Return each note about a configuration once, with its subjects."""
    return grouped(all_notes(config))


def all_notes(config: Config) -> list[Remark]:
    """Return the notes about each subject. One that can concern many must be a `Remark`."""
    external = sorted(config.regions.keys() - config.balancers.keys() - config.mirrors)
    plan = compile_plan(config)
    tables = route_tables(config, plan)
    result: list[Remark | str] = [
        *config.zone_notes,
        *_note_unused_dnssec_keys(config),
        *missing_ds_notes(config),
        *_note_distant_locations(config),
        *_note_discarded_rankings(config),
        *_note_unshared_updates(config),
        *_note_https_records(config),
        *_note_address_hints(config, plan),
        *_note_missing_targets(config, plan),
        *hidden_name_notes(plan),
        *_note_public_names(config, plan),
        *_note_services_outside_zones(config),
        *_note_missing_geo(config),
        *_note_missing_families(config, plan),
        *_note_spare_addresses(plan),
        *_note_wildcard_urls(config),
        *_note_unchecked_mirrors(config),
        *_note_unchecked_ports(config),
        *guard_notes(config, tables),
        *access_notes(config, tables),
        *failover_notes(config, plan),
        *route_notes(config, tables),
        *region_notes(config),
        *service_route_notes(config),
        *header_notes(config),
        *other_host_notes(config, plan),
        *forwarding_notes(config),
        *mode_notes(config),
        *redirect_notes(config),
        *frontdoor_timeout_notes(config),
        *_note_shared_fences(plan),
    ]

    if config.state.redis and config.secrets.cluster and not config.node_keys:
        result.append(
            "all nodes sign with the same key, so whoever takes over one host can sign for all of "
            "them. `gslb generate keys` makes one for each"
        )

    if (
        not config.state.redis
        and len(config.edges) > 1
        and any(zone.secondaries for zone in config.zones.values())
    ):
        result.append(
            "without state.redis, each edge has serials of its own, so secondaries may miss "
            "changes while an edge is down"
        )

    if external:
        result.append(
            f"{', '.join(external)}: the balancer there isn't gslb's. It can't forward requests "
            "to another region, keep log-ins during a drain, or report that it drains or has no "
            "servers: only `check` notices that"
        )
    return as_remarks(result)


def added_notes(old: Config, new: Config) -> list[Remark]:
    """Return the notes about `new` that `old` doesn't have for the same subject."""
    if old is new:
        return []
    known = set(all_notes(old))
    return [note for note in all_notes(new) if note not in known]


def _note_unused_dnssec_keys(config: Config) -> Iterator[str]:
    directory = KeyDirectory(config.secrets.dnssec)
    for zone, section in config.zones.items():
        ring = None if section.dnssec else directory.find(zone)
        if ring is not None and ring.stage != "released":
            yield (
                f"{zone} has a DNSSEC key, but not `dnssec: true`. Edges that sign it refuse this "
                f"configuration until `gslb dnssec unsign {zone}` has finished"
            )


def _note_unshared_updates(config: Config) -> Iterator[str]:
    """This is no error, because a node may get its Redis and the key when it is started."""
    if config.state.redis and config.secrets.cluster:
        return
    for name, zone in config.zones.items():
        if zone.updates and len(config.edges or zone.nameservers) > 1:
            yield (
                f"{name} has `updates`, but only the edge that receives an update will serve it. "
                "Several edges need both state.redis and secrets.cluster: see docs/concepts/state.md"
            )


def _note_distant_locations(config: Config) -> Iterator[str]:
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


def _note_missing_geo(config: Config) -> Iterator[Remark]:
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


def _note_missing_families(config: Config, plan: Plan) -> Iterator[Remark]:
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


def _note_shared_fences(plan: Plan) -> Iterator[Remark]:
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


def _note_spare_addresses(plan: Plan) -> Iterator[Remark]:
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


def _note_wildcard_urls(config: Config) -> Iterator[str]:
    """Note wildcard services whose redirect URLs lose the name that the client requested."""
    if not has_front_door(config):
        return
    for name, service in config.services.items():
        if name[0] != "*":
            continue
        ambiguous = [
            region for region in service.regions if "*" not in service.urls.get(region, "")
        ]
        if ambiguous:
            yield (
                f"{name}: the front door sends its clients to {', '.join(ambiguous)} by a URL that "
                "doesn't identify the requested name. "
                f'Write `urls: {{{ambiguous[0]}: "https://*.{ambiguous[0]}.{name[2:]}"}}`'
            )


def _note_discarded_rankings(config: Config) -> Iterator[Remark]:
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


def _note_https_records(config: Config) -> Iterator[Remark]:
    """Note services with an HTTPS record, which makes browsers use TLS, and a plain region."""
    for name in config.services:
        image = config.zone_images.get(zone_of(name, config.zone_images) or "")
        if image is None or HTTPS not in (ZoneImage(image.data).get(wire_name(name)) or {}):
            continue

        if unencrypted := http_urls(config.services[name], config.regions):
            yield Remark(
                name,
                f"browsers use TLS alone, since it has an HTTPS record. Their url is "
                f"http: {', '.join(unencrypted)}",
            )


def _note_address_hints(config: Config, plan: Plan) -> Iterator[str]:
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
                    f"record lead clients to {_abbreviate(regions)} even during an outage "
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


def _note_services_outside_zones(config: Config) -> Iterator[Remark]:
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


def _note_unchecked_mirrors(config: Config) -> Iterator[Remark]:
    """Note services with download mirrors that would stay up although they refuse all downloads."""
    for name, service in config.services.items():
        checks = (config.regions[one].written_check for one in service.mirrors(config.regions))
        if not _checks_content(service.check) and not all(map(_checks_content, checks)):
            yield Remark(
                name,
                "a download mirror that responds with 403 keeps its clients. Check a file: "
                "`check: {type: http, path: /FILE}`",
            )


def _note_unchecked_ports(config: Config) -> Iterator[Remark]:
    """Note regions with `keep_scheme`, which get clients on two ports, if only one is checked."""
    for name, service in config.services.items():
        checked = {}
        for region in (config.regions[one] for one in service.regions):
            if region.keep_scheme:
                urls = (rule.url or region.url for rule in (region.check, service.check) if rule)
                checked[region.region] = {urlsplit(url).scheme for url in urls}
        for scheme, port, remedy in (
            ("http", 80, 'Give each region `check: {type: http, url: "http://HOST", path: /FILE}`'),
            ("https", 443, "Give the service a `check` without `url`"),
        ):
            if unchecked := [one for one, schemes in checked.items() if scheme not in schemes]:
                yield Remark(
                    name, f"no check uses port {port} of {_abbreviate(unchecked)}. {remedy}"
                )


def _checks_content(rule: CheckRule | None) -> bool:
    return rule is not None and isinstance(rule.check, HttpCheck | ExecCheck)


def _note_missing_targets(config: Config, plan: Plan) -> Iterator[str]:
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


def _note_public_names(config: Config, plan: Plan) -> Iterator[Remark]:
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
        shown = _abbreviate(names)
        yield Remark(
            service,
            f"regions don't know that requests for {shown} are this service's, so a "
            "drain logs their users out. Write these names into its `aliases`",
        )


def _may_set(key: UpdateKeySection, name: str, origin: str) -> bool:
    return any(wildcard_matcher(absolute(pattern, origin))(name) for pattern in key.names)


def _abbreviate(names: list[str]) -> str:
    return ", ".join(names[:NAMES_MAX]) + (" …" if len(names) > NAMES_MAX else "")
