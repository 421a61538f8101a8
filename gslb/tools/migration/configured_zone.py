"""Merges an imported zone with what gslb.yaml has for it already, as after `gslb init`.

What is written there stays. An import only adds keys, and reports what contradicts the export.
"""

from collections.abc import Mapping
from dataclasses import dataclass, replace

from gslb.config.files.zone_names import nameservers
from gslb.config.schema.cluster import ZoneSection
from gslb.config.schema.services import ServiceSection
from gslb.errors import GslbError
from gslb.model import Record
from gslb.tools.migration.conversion import ImportedZone
from gslb.tools.migration.notes import ImportNotes
from gslb.tools.migration.routing_policies import ADDRESS_TYPES
from gslb.tools.migration.services import Chain, ImportedService

# The keys with which a service chooses its answers.
_STEERING_KEYS = ("steering", "by_location", "addresses", "families")


@dataclass(frozen=True, slots=True)
class ConfiguredZone:
    """A zone in gslb.yaml, and the services of the configuration."""

    section: ZoneSection
    services: Mapping[str, ServiceSection]


def merge(zone: ImportedZone, configured: ConfiguredZone, notes: ImportNotes) -> ImportedZone:
    """Return what is to be added. Its services include configured ones that get more keys.

    Raises:
        GslbError: If the zone has a master file.
    """
    if configured.section.file is not None:
        raise GslbError(
            f"the zone {zone.name} has a `file` already: remove that key and its file, or choose "
            "another directory with --into"
        )
    if configured.section.records:
        notes.add("its `records` in gslb.yaml stay, and are answered too", zone.name)

    glue = nameservers(configured.section, zone.name)
    services = dict(zone.services)
    records = []
    for record in zone.records:
        name = record.owner
        if record.type not in {*ADDRESS_TYPES, "ALIAS"}:
            records.append(record)
        elif name in configured.services:
            if service := _service_behind(record, zone, configured, notes):
                services[name] = service
        elif not glue.get(name):
            records.append(record)
        elif record.data not in glue[name]:
            problem = f"it is an edge, but the export has {record.type} {record.data} for it"
            notes.add_difference(name, problem, "that record is left out")

    for name in [name for name in services if name in configured.services]:
        own = configured.services[name]
        if contradiction := _contradiction(services[name], own):
            notes.add_difference(name, contradiction, "the service stays as it is")
            del services[name]
        else:
            services[name] = _with_region_order(services[name], own.regions)
    used = {region for service in services.values() for region in service.regions}
    regions = {name: region for name, region in zone.regions.items() if name in used}
    return ImportedZone(zone.name, records, services, regions)


def _service_behind(
    record: Record, zone: ImportedZone, configured: ConfiguredZone, notes: ImportNotes
) -> ImportedService | None:
    """Return the steering for a configured service whose name has this ordinary record.

    A service can't have such a record. If it points to a steered name, both are steered alike.
    """
    target = record.data.lower().removesuffix(".")
    if target in zone.services:
        notes.add(f"it is a service in gslb.yaml, and is now steered like {target}", record.owner)
        return zone.services[target]
    regions = ", ".join(configured.services[record.owner].regions)
    problem = f"it is a service in gslb.yaml, but the export has {record.type} {record.data} for it"
    notes.add_difference(record.owner, problem, f"clients get the service's regions: {regions}")
    return None


def _contradiction(imported: ImportedService, own: ServiceSection) -> str | None:
    """Say why a configured service can't get the answers of the export by added keys alone."""
    if set(imported.regions) != set(own.regions):
        return (
            f"its records lead to {', '.join(imported.regions)}, but its `regions` in gslb.yaml "
            f"are {', '.join(own.regions)}"
        )
    if written := [key for key in _STEERING_KEYS if key in own.model_fields_set]:
        return f"it has `{written[0]}` in gslb.yaml: remove that key to import its routing policy"
    return None


def _with_region_order(service: ImportedService, regions: tuple[str, ...]) -> ImportedService:
    """Reorder the regions of a service. A `failover` that relies on their order gets its own."""
    if regions == service.regions:
        return service

    def explicit(chain: Chain) -> Chain:
        failover: dict[str, object] = {"failover": {"order": service.regions}}
        return [failover if policy == "failover" else policy for policy in chain]

    by_location = {
        kind: {code: explicit(chain) for code, chain in chains.items()}
        for kind, chains in service.by_location.items()
    }
    return replace(
        service, regions=regions, steering=explicit(service.steering), by_location=by_location
    )
