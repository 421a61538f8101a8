"""Follows ALIAS records, and finds the names that must resolve before a new Plan is used.

The addresses of an ALIAS record, or of a region with host names as its targets, come from DNS
lookups. The configuration alone doesn't prove that there are any, so such names are called
"unproven" here. Control looks them up before it applies the Plan.
"""

from typing import NamedTuple

from gslb.edge.dns.answers import resolve
from gslb.edge.dns.wire import AAAA, CLASS_IN, NOERROR, A, name_text
from gslb.edge.dns.zone_image import Sets
from gslb.edge.dns.zones import Zones
from gslb.model import Plan, Service


class NewAlias(NamedTuple):
    """An ALIAS record that is new, or whose target has changed.

    Attributes:
        owner: The name of the record.
        target: The name that it leads to.
        is_outside: None of our zones is authoritative for `target`. If false, the target is in one
            of our zones and has no address there.
    """

    owner: str
    target: str
    is_outside: bool


class AliasAnswer(NamedTuple):
    """Where an ALIAS record leads: to the address records in `sets`, or to a service."""

    sets: Sets
    service: Service | None
    has_failed: bool


def alias_targets(plan: Plan) -> set[str]:
    """Return the ALIAS targets outside our zones, whose addresses have to be resolved."""
    return set(_zones_if_aliased(plan).external_targets.values())


def follow_alias(zones: Zones, owner: bytes) -> AliasAnswer:
    """Look up the addresses of an ALIAS record, as queries for A and AAAA would."""
    responses = [resolve(zones, owner, kind, CLASS_IN) for kind in (A, AAAA)]
    steered = responses[0].steered
    rrsets = (rrset for response in responses for rrset in response.answer)
    return AliasAnswer(
        {rrset.type: (rrset.ttl_s, rrset.rdatas) for rrset in rrsets if rrset.type in {A, AAAA}},
        service=steered[0] if steered else None,
        has_failed=any(response.rcode != NOERROR for response in responses),
    )


def unproven_aliases(old: Plan, new: Plan) -> list[NewAlias]:
    """Return the new ALIAS records for which the configuration alone gives no address."""
    old_zones = _zones_if_aliased(old)
    new_zones = _zones_if_aliased(new)
    updates_may_set_addresses = any(
        key.types & {A, AAAA} for zone in new.zones.values() for key in zone.updates
    )
    aliases = []
    for owner, target in new_zones.aliases.items():
        has_same_target = target == old_zones.aliases.get(owner)
        if has_same_target and new_zones.external_targets.get(
            owner
        ) == old_zones.external_targets.get(owner):
            continue
        if owner in new_zones.external_targets:
            aliases.append(
                NewAlias(name_text(owner), new_zones.external_targets[owner], is_outside=True)
            )
        elif not updates_may_set_addresses and not _has_address(new_zones, owner):
            aliases.append(NewAlias(name_text(owner), name_text(target), is_outside=False))
    return aliases


def unproven_services(old: Plan, new: Plan) -> dict[str, Service]:
    """Find the services that have only host names as targets, and are new or have lost a target.

    Returns:
        The services, by their own names and by those of the ALIAS records that lead to them.
    """
    old_services = _without_literal_addresses(old)
    return {
        name: service
        for name, service in _without_literal_addresses(new).items()
        if name not in old_services or not host_names(old_services[name]) <= host_names(service)
    }


def host_names(service: Service) -> set[str]:
    """Return the host names among the targets of a service's regions."""
    return {name for region in service.regions for name in region.names}


def _without_literal_addresses(plan: Plan) -> dict[str, Service]:
    """Return the services whose regions have only host names, also by their ALIAS names."""
    services = {
        name: service
        for name, service in plan.services.items()
        if not any(region.ipv4 or region.ipv6 for region in service.regions)
    }
    if not services:
        return {}
    zones = _zones_if_aliased(plan)
    aliased = {}
    for owner in zones.aliases:
        steered = resolve(zones, owner, A, CLASS_IN).steered
        if steered is not None and steered[0].name in services:
            aliased[name_text(owner)] = steered[0]
    return services | aliased


def _zones_if_aliased(plan: Plan) -> Zones:
    """Compile the zones of a Plan, but skip this work if none has an ALIAS record."""
    if any(zone.aliases for zone in plan.zones.values()):
        return Zones(plan.zones.values(), plan.services.values())
    return Zones((), ())


def _has_address(zones: Zones, owner: bytes) -> bool:
    answer = follow_alias(zones, owner)
    return bool(answer.sets) or answer.service is not None
