"""Converts the record sets of a Route 53 zone into ordinary records and services."""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field

from gslb.errors import GslbError
from gslb.model import Record
from gslb.tools.migration.health_checks import ALWAYS_UP, HealthChecks, is_local
from gslb.tools.migration.notes import ImportNotes
from gslb.tools.migration.regions import ImportedRegion, Regions
from gslb.tools.migration.route53 import RecordSet
from gslb.tools.migration.routing_policies import ADDRESS_TYPES, DEPTH_MAX, RoutingPolicies
from gslb.tools.migration.services import ImportedService, imported_services

Groups = Mapping[tuple[str, str], Sequence[RecordSet]]  # by name and type

# The total size of the records that are copied for aliases: half the size limit of a zone file.
COPIED_BYTES_MAX = 8 << 20
LINE_BYTES = 32  # the size of a record without its name and its data
# With these policies, even a single record may be only for some clients.
_BY_CLIENT = frozenset({"GeoLocation", "CidrRoutingConfig"})


@dataclass(frozen=True, slots=True)
class ImportedZone:
    """A converted zone: its ordinary records, its services, and the new regions that they need."""

    name: str
    records: Sequence[Record]
    services: Mapping[str, ImportedService] = field(default_factory=dict)
    regions: Mapping[str, ImportedRegion] = field(default_factory=dict)


def convert(
    sets: Sequence[RecordSet],
    checks: HealthChecks,
    regions: Regions,
    notes: ImportNotes,
) -> ImportedZone:
    """Convert the record sets of one zone.

    Args:
        sets: All record sets of the export.
        checks: The health checks that the record sets refer to.
        regions: Finds and creates the regions of the services.
        notes: Collects what can't be translated exactly.

    Raises:
        GslbError: If there is no SOA record, or the record sets are inconsistent or exceed a limit.
    """
    zone = next((record_set.name for record_set in sets if record_set.type == "SOA"), None)
    if not zone:
        raise GslbError(
            "the export has no SOA record, so the zone's name is unknown: export the whole zone"
        )
    _report_unknown_routing(sets, notes)
    sets = [record_set for record_set in sets if record_set.values or record_set.alias]
    policies = RoutingPolicies(sets, checks, notes)
    services = imported_services(policies, regions, notes)
    _note_checks(services, regions.new, notes)
    steered_names = frozenset(policies.names)
    ordinary_sets = []
    for record_set in sets:
        is_steered = record_set.name in steered_names and record_set.type in ADDRESS_TYPES
        belongs_to_provider = record_set.name == zone and record_set.type in {"SOA", "NS"}
        if not is_steered and not belongs_to_provider:
            ordinary_sets.append(record_set)
    return ImportedZone(zone, _ordinary_records(ordinary_sets, notes), services, regions.new)


def _report_unknown_routing(sets: Iterable[RecordSet], notes: ImportNotes) -> None:
    """Report the record sets whose routing isn't in the export, or has no equivalent."""
    for record_set in sets:
        if record_set.traffic_policy:
            problem = f"the traffic policy of its {record_set.type} records isn't in the export"
            result = "it gets only what the export has, which may be nothing"
        elif record_set.policy == "AZAffinity":
            problem = "its records choose by Availability Zone, which only AWS knows"
            result = "all clients get the Global record, or else the first"
        elif record_set.policy == "SetIdentifier":
            problem = "its records have a routing policy that gslb doesn't know"
            result = "all clients get the first record"
        else:
            continue
        notes.add_difference(record_set.name, problem, result)


def _note_checks(
    services: Mapping[str, ImportedService],
    regions: Mapping[str, ImportedRegion],
    notes: ImportNotes,
) -> None:
    """Add notes about the health checks of the new regions."""
    for service in services.values():
        for name in (region for region in service.regions if region in regions):
            check = service.check or regions[name].check
            if check == ALWAYS_UP:
                notes.add(
                    "it has no health check, so it always counts as up. Add a `check` to it",
                    name,
                )
            elif check["type"] == "exec":
                notes.add(
                    "its health check is disabled and inverted, so it always counts as down", name
                )
            else:
                notes.add(
                    "gslb checks every second and fails over sooner than Route 53: "
                    "see `interval` and `fall`"
                )
                targets = service.addresses.get(name) or regions[name].targets
                for host in filter(is_local, [check["address"]] if "address" in check else targets):
                    warning = (
                        "which is in each edge's own network. Route 53 can't reach it: "
                        "make sure that you want this"
                    )
                    notes.add(f"its check connects to {host}, {warning}", name)


def _ordinary_records(sets: Iterable[RecordSet], notes: ImportNotes) -> list[Record]:
    """Convert the record sets that don't become services."""
    groups: dict[tuple[str, str], list[RecordSet]] = {}
    for record_set in sets:
        groups.setdefault((record_set.name, record_set.type), []).append(record_set)
    preferred = {key: max(group, key=_preference) for key, group in groups.items()}
    records: dict[Record, None] = {}
    copied_bytes = 0
    for (name, kind), group in groups.items():
        if group[0].alias and kind in {"A", "AAAA"}:
            records.update(dict.fromkeys(_address_alias(group[0], groups, notes)))
        elif group[0].alias and kind == "CNAME":
            # The alias points to a CNAME in the zone, which may have a routing policy.
            records[Record(name, kind, group[0].ttl_s, f"{group[0].alias}.")] = None
        else:
            copies = _resolve_records(preferred[name, kind], groups, preferred, notes)
            if preferred[name, kind].alias:
                copied_bytes += sum(LINE_BYTES + len(name) + len(record.data) for record in copies)
            if copied_bytes > COPIED_BYTES_MAX:
                raise GslbError(
                    f"{name}: the zone's aliases need copies of more than "
                    f"{COPIED_BYTES_MAX >> 20} MiB"
                )
            records.update(dict.fromkeys(copies))
    return list(records)


def _address_alias(alias: RecordSet, groups: Groups, notes: ImportNotes) -> list[Record]:
    """Convert an A or AAAA alias into an ALIAS record.

    An ALIAS record answers both types, so the result is empty if it would conflict with the records
    of the other type.
    """
    other_family = groups.get((alias.name, "AAAA" if alias.type == "A" else "A"))
    if not other_family:
        notes.add(
            f"its alias was only for {alias.type}; an ALIAS record answers A and AAAA", alias.name
        )
    elif other_family[0].alias != alias.alias and (
        alias.type == "AAAA" or not other_family[0].alias
    ):
        problem = "its A and AAAA records have different targets, but an ALIAS record answers both"
        notes.add_difference(alias.name, problem, f"its alias for {alias.type} is left out")
        return []
    return [Record(alias.name, "ALIAS", alias.ttl_s, f"{alias.alias}.")]


def _resolve_records(
    chosen: RecordSet,
    groups: Groups,
    preferred: Mapping[tuple[str, str], RecordSet],
    notes: ImportNotes,
) -> list[Record]:
    """Return the records of a set, or copies of the records that its alias points to.

    Args:
        chosen: The record set to convert.
        groups: All ordinary record sets, by name and type.
        preferred: The record set of each group that all clients get.
        notes: Collects what can't be translated exactly.
    """
    name = chosen.name
    kind = chosen.type
    for _ in range(DEPTH_MAX):
        is_restricted = chosen.policy in _BY_CLIENT and not chosen.is_default
        if is_restricted or len(groups[chosen.name, kind]) > 1:
            problem = f"its {kind} records have a routing policy, but gslb steers only addresses"
            notes.add_difference(name, problem, f"all clients get {chosen.title}")
        if not chosen.alias:
            return [Record(name, kind, chosen.ttl_s, value) for value in chosen.values]
        if (chosen.alias, kind) not in groups:
            break
        notes.add(
            f"its {kind} records were copied from {chosen.alias}: keep the copies in sync", name
        )
        chosen = preferred[chosen.alias, kind]
    notes.add_difference(
        name, f"its alias of the type {kind} leads to no records", "it is left out"
    )
    return []


def _preference(record_set: RecordSet) -> tuple[bool, int]:
    """Rank a record set in its group: the primary or default is highest, then the weight counts."""
    return record_set.is_default, record_set.weight
