"""Rejects the policies ``fence`` and ``leader``, and a manual failback, where they can't be enforced."""

import math
from collections.abc import Iterator, Mapping

from gslb.config.compile.plan import compile_plan
from gslb.config.files.yaml_reader import Document
from gslb.config.files.zone_names import absolute, zone_of
from gslb.config.schema.config import Config
from gslb.config.schema.plugins import KeyPath
from gslb.config.schema.region import by_family
from gslb.config.schema.services import ServiceSection
from gslb.config.validate.locations import unknown_country
from gslb.config.validate.zones import path_of
from gslb.edge.dns.answers import resolve
from gslb.edge.dns.wire import CLASS_IN, A, decode_name
from gslb.edge.dns.zone_image import ZoneImage
from gslb.edge.dns.zones import Zones
from gslb.model import Plan, Service, WhenAllDown
from gslb.steering.policies.fence import Fence
from gslb.steering.restrictions import fences, follows_leader, is_restricted


def check_restrictions(document: Document, config: Config) -> None:
    """Check each service on its own. ``config`` may have other errors."""
    for name, service in config.services.items():
        path = path_of(document, "services", name)
        for kind in type(service.by_location).model_fields:
            for code, chain in getattr(service.by_location, kind).items():
                if is_restricted(chain):
                    message = (
                        f"{'a fence' if fences(chain) else '`leader`'} can't be in `by_location`"
                    )
                    document.add_at(
                        (*path, "by_location", kind, code),
                        message,
                        "write it in `steering`, for all clients",
                    )
        if follows_leader(service.steering):
            for message, remedy in _leader_errors(config, service):
                document.add_at((*path, "steering"), message, remedy)
        elif _has_manual_failback(config, service):
            for message, remedy in _family_errors(
                config, service, "have to serve alone until a manual failback"
            ):
                document.add_at((*path, "regions"), message, remedy)
        elif "failover_delay" in service.model_fields_set:
            document.add_at(
                (*path, "failover_delay"),
                "`failover_delay` has no effect without a manual failback",
                "write `failback: manual`, or remove it",
            )
        for message, remedy in _spillover_errors(config, service):
            document.add_at((*path, "spillover"), message, remedy)
        fence_policies = [
            (index, policy)
            for index, policy in enumerate(service.steering)
            if isinstance(policy, Fence)
        ]
        for index, fence in fence_policies[:1]:
            for message, remedy in _fence_errors(config, service, fence):
                document.add_at((*path, "steering", index), message, remedy)
        for index, _ in fence_policies[1:]:
            document.add_at(
                (*path, "steering", index),
                "a service has one fence",
                "write all rules into the first one",
            )


def _fence_errors(
    config: Config, service: ServiceSection, fence: Fence
) -> Iterator[tuple[str, str]]:
    """Yield the message and the remedy for each error in a fence."""
    rules = fence.rules()
    if not rules:
        yield (
            "this fence has no rule",
            "write locations with their regions: {fence: {countries: {DE: [eu-west]}}}",
        )
    if service.when_all_down.fallback:
        yield (
            "the fence can't be enforced with `fallback` addresses: they are in no region",
            "write `when_all_down: all`, `primary` or `last_good`",
        )
    if config.geo.database is None and not config.geo.corrections:
        yield (
            "the fence can't be enforced: geo.database is null, so no client has a location",
            "set a GeoIP database",
        )
    for country in sorted({code[:2] for code in (*fence.countries, *fence.subdivisions)}):
        if error := unknown_country(country, config):
            yield error
    for location, regions in rules.items():
        if not regions:
            yield f"the fence for {location} has no region", "name at least one"
            continue
        for family, capable in _regions_by_family(config, service).items():
            if capable.isdisjoint(regions):
                lack = f"the service has IPv{family} addresses, but none in {', '.join(regions)}"
                yield f"the fence for {location} can't be enforced: {lack}", _family_remedy(family)


def _leader_errors(config: Config, service: ServiceSection) -> Iterator[tuple[str, str]]:
    """Yield the message and the remedy for each error in a service that uses ``leader``."""
    if service.check is None:
        remedy = (
            "write one that passes only at the leader: check: {type: http, path: /primary, "
            "expect: 200}"
        )
        yield "`leader` needs the service's `check`", remedy
    if len(service.steering) > 1:
        yield (
            "`leader` can't be combined with other policies: all clients get one region",
            "write steering: [leader]",
        )
    ignored = {
        "by_location": bool(service.by_location.rule()),
        "overflow": bool(service.overflow),
        "failback": bool(service.failback),
        "failover_delay": "failover_delay" in service.model_fields_set,
        "when_all_down": service.when_all_down.kind is not WhenAllDown.ALL,
    }
    for key in (key for key, is_set in ignored.items() if is_set):
        yield f"`{key}` has no effect with `leader`: clients only get the leader", f"remove `{key}`"
    yield from _family_errors(config, service, "be the leader")


def _spillover_errors(config: Config, service: ServiceSection) -> Iterator[tuple[str, str]]:
    """Yield an error if a service with one active site has `spillover: always`."""
    if service.spillover != "always":
        return
    if follows_leader(service.steering):
        reason = "`leader`"
    elif _has_manual_failback(config, service):
        reason = "`failback: manual` of the service or one of its regions"
    else:
        return
    yield (
        f"`spillover: always` lets two regions serve at once, which {reason} rules out",
        "write `spillover: off`, or leave it out",
    )


def _has_manual_failback(config: Config, service: ServiceSection) -> bool:
    regions = (config.regions[name] for name in service.regions if name in config.regions)
    return math.inf in (service.failback, *(region.failback for region in regions))


def _family_errors(config: Config, service: ServiceSection, role: str) -> Iterator[tuple[str, str]]:
    """Yield an error for each family that a region lacks, which may get all clients as `role`."""
    for family, capable in _regions_by_family(config, service).items():
        if lacking := [name for name in service.regions if name not in capable]:
            lack = f"the service has IPv{family} addresses, but none in {', '.join(lacking)}"
            yield f"{lack}, which may {role}", _family_remedy(family)


def _family_remedy(family: int) -> str:
    remedy = f"add an IPv{family} address there"
    if family == 6:
        remedy += ", or write `families: together`"
    return remedy


def _regions_by_family(config: Config, service: ServiceSection) -> Mapping[int, set[str]]:
    """Return, for each address family of the service, the regions that have it or may have it."""
    literal: dict[int, set[str]] = {4: set(), 6: set()}
    undecided = set()  # their targets are host names, or their files are invalid
    for name in service.regions:
        region = config.regions.get(name)
        own = service.addresses.get(name, ())
        if region is None or (region.named_targets and not own):
            undecided.add(name)
        if region is not None:
            ipv4, ipv6 = by_family(own or (*region.addresses, *region.literal_targets))
            for family, addresses in ((4, ipv4), (6, ipv6)):
                if addresses:
                    literal[family].add(name)
    if service.families == "ipv4" or (
        service.families == "together" and literal[6] != set(service.regions)
    ):
        del literal[6]
    return {family: regions | undecided for family, regions in literal.items() if regions}


def check_secondaries(document: Document, config: Config) -> None:
    """Reject restricted services that a secondary would answer for. ``config`` must be valid."""
    restricted = {
        name for name, service in config.services.items() if is_restricted(service.steering)
    }
    if not restricted or not any(zone.secondaries for zone in config.zones.values()):
        return
    if not all(image.data for image in config.zone_images.values()):
        return  # the caller reads no zones
    plan = compile_plan(config)
    for origin, name, service in _transferred_services(plan):
        for user in sorted(restricted.intersection(service.users or (service.name,))):
            answered = f"the secondaries of {origin} would answer {name}"
            message = (
                f"the fence can't be enforced: {answered} with the same addresses for all clients"
            )
            if follows_leader(config.services[user].steering):
                message = (
                    f"`leader` can't be enforced: {answered} from a copy of the zone, which may "
                    "have an old leader"
                )
            if name == service.name:
                remedy = (
                    "move this name to a zone without secondaries, and point to it with a CNAME"
                )
                document.add_at((*path_of(document, "services", user), "steering"), message, remedy)
            else:
                # The bare domain can't have a CNAME.
                instead = "the addresses of a front door" if name == origin else "a CNAME"
                remedy = f"write {instead} instead, or remove the secondaries of this zone"
                message += f"; its ALIAS leads to {service.name}"
                document.add_at(_alias_path(document, config, origin, name), message, remedy)


def _transferred_services(plan: Plan) -> Iterator[tuple[str, str, Service]]:
    """Yield zone, name and service for each steered name or ALIAS in a zone with secondaries."""
    for name, service in plan.services.items():
        origin = zone_of(name, plan.zones)
        if origin is not None and plan.zones[origin].secondaries:
            yield origin, name, service
    zones = Zones(plan.zones.values(), plan.services.values())
    for origin, zone in plan.zones.items():
        if not zone.secondaries:
            continue
        for owner in ZoneImage(zone.image.data).aliases():
            steered = resolve(zones, owner, A, CLASS_IN).steered
            if steered is not None:
                yield origin, decode_name(owner).removesuffix("."), steered[0]


def _alias_path(document: Document, config: Config, origin: str, owner: str) -> KeyPath:
    """Return the path of an ALIAS record: in the zone's ``records``, or else its ``file``."""
    zone = path_of(document, "zones", origin)
    for index, record in enumerate(config.zones[origin].records):
        if record.type == "ALIAS" and absolute(record.name, origin).lower() == owner:
            return *zone, "records", index
    return *zone, "file"
