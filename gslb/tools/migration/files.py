"""Renders an imported zone as `gslb.yaml`, a file for each region, and a master file."""

import itertools
import textwrap
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace

from gslb.common.text import one_line
from gslb.config.files.texts import MAIN_FILE
from gslb.errors import GslbError
from gslb.model import Location, Record
from gslb.model.units import format_duration
from gslb.tools.init.yaml_edit import YamlText
from gslb.tools.migration.configured_zone import ConfiguredZone
from gslb.tools.migration.conversion import ImportedZone
from gslb.tools.migration.health_checks import url_of
from gslb.tools.migration.notes import ImportNotes
from gslb.tools.migration.regions import ImportedRegion
from gslb.tools.migration.services import Chain, ImportedService
from gslb.tools.yaml_values import flow

CLUSTER_MAX = 63  # characters of a cluster's name
TTL_MIN_S = 5
HTTP_PORT = 80


@dataclass(frozen=True, slots=True)
class ExistingFolder:
    """The contents of a configuration folder before the import. A new folder has the defaults.

    Attributes:
        main: The text of gslb.yaml.
        zones: The zones, by name.
        nameservers: The absolute names of the first zone's name servers.
        regions: The region names that are taken, each with its region if it can be reused.
        targets: What DNS answers for each region.
        urls: The URLs of the regions.
        services: The file of each service.
        service_texts: The text of each of these files.
        open_pools: See `regions_without_routes`.
    """

    main: str = ""
    zones: Mapping[str, ConfiguredZone] = field(default_factory=dict)
    nameservers: tuple[str, ...] = ()
    regions: Mapping[str, ImportedRegion | None] = field(default_factory=dict)
    targets: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    urls: frozenset[str] = frozenset()
    has_secondaries: bool = False  # whether the first zone has any
    services: Mapping[str, str] = field(default_factory=dict)
    service_texts: Mapping[str, str] = field(default_factory=dict)
    open_pools: Mapping[str, str | None] = field(default_factory=dict)


def config_files(
    zone: ImportedZone,
    folder: ExistingFolder,
    nameservers: Mapping[str, tuple[str, ...]],
    locate: Callable[[str], Location | None],
    notes: ImportNotes,
    source: str,
) -> dict[str, str]:
    """Render the configuration files for an imported zone.

    Args:
        zone: The converted zone, which is merged with the folder's if that has it.
        folder: What the target folder already contains.
        nameservers: The addresses of our name servers, by name.
        locate: Looks up the location of an address.
        notes: The notes of the import, which are written as comments.
        source: The name of the export.

    Returns:
        The text of each file by name, with gslb.yaml last.

    Raises:
        GslbError: If the zone can't be added to the folder.
    """
    locations = _locations(zone.regions, locate)
    files = {}
    urls = set(folder.urls)
    for name, region in zone.regions.items():
        url = _unused_url(region.targets[0], urls)
        urls.add(url)
        files[f"{name}.yaml"] = _region_file(name, region, url, _location_keys(locations[name]))
    zone_file = f"{zone.name.replace('/', '-')}.zone"
    files[zone_file] = master_file(zone.name, _with_own_soa(zone, next(iter(nameservers))))
    heading = [
        f"{zone.name} was created by `gslb zone import` from {source}.",
        *(f"- {note}" for note in notes),
    ]
    comments = [line for paragraph in heading for line in _comment_lines(paragraph)]
    if zone.name in folder.zones:
        # Its entry in gslb.yaml may be a single line, with no place for comments.
        files[zone_file] = "".join(f";{line[1:]}\n" for line in comments) + files[zone_file]
        main = _with_missing_keys(folder.main, "zones", zone.name, {"file": zone_file})
    else:
        zone_lines = [
            *comments,
            f"{flow(zone.name)}:",
            f"  nameservers: {flow(nameservers)}    # the edges",
            f"  file: {flow(zone_file)}",
        ]
        main = _with_entries(folder.main or _new_main(zone.name), "zones", zone_lines)

    service_lines: list[str] = []
    for name, service in zone.services.items():
        file = folder.services.get(name) if zone.name in folder.zones else None
        if file is None:
            service_lines += _service_lines(name, service)
        elif file == MAIN_FILE:
            main = _with_missing_keys(main, "services", name, _service_keys(service))
        else:
            text = files.get(file, folder.service_texts[file])
            files[file] = _with_missing_keys(text, "services", name, _service_keys(service), file)
    return {**files, MAIN_FILE: _with_entries(main, "services", service_lines)}


def _with_missing_keys(
    content: str, section: str, name: str, keys: Mapping[str, object], file: str = MAIN_FILE
) -> str:
    """Add to a zone or a service in the text of a file those keys that it doesn't have."""
    text = YamlText(file, content)
    spellings = {key.lower().removesuffix("."): key for key in text.names(section)}
    path = [section, spellings[name]]
    written = text.names(*path)
    for key, value in keys.items():
        if key not in written:
            text.append(path, f"{key}: {flow(value)}")
    return text.text


def _new_main(zone: str) -> str:
    return (
        f"cluster: {flow(zone[:CLUSTER_MAX].strip('.-_'))}\n"
        'edge: {dns: {listen: ["0.0.0.0:53"]}}\n'
    )


def _with_entries(text: str, key: str, entries: Sequence[str]) -> str:
    """Append lines to a top-level mapping of a YAML text, and keep the rest, including comments."""
    if not entries:
        return text
    lines = text.removesuffix("\n").split("\n")
    start = next(
        (index for index, line in enumerate(lines) if line.startswith(f"{key}:")), len(lines)
    )
    if start == len(lines):
        lines.append(f"{key}:")
    value = lines[start].partition(":")[2].partition("#")[0].strip()
    if value == "{}":
        lines[start] = lines[start].replace(" {}", "", 1)
    elif value:
        raise GslbError(
            f"gslb.yaml:{start + 1}: nothing can be added to `{key}`: "
            "write each entry on its own line"
        )
    end = start + 1
    indent = ""
    for index in range(start + 1, len(lines)):
        content = lines[index].lstrip()
        if not content or content.startswith("#"):
            continue
        if content == lines[index]:  # the next top-level key
            break
        end = index + 1
        indent = indent or lines[index].removesuffix(content)
    lines[end:end] = [(indent or "  ") + entry for entry in entries]
    return "\n".join([*lines, ""])


def _with_own_soa(zone: ImportedZone, server: str) -> Iterator[Record]:
    """Iterate over the records of a zone, with `server` as the primary name server in its SOA."""
    name = server if server.endswith(".") else f"{server}.{zone.name}."
    for record in zone.records:
        if record.type == "SOA":
            yield replace(record, data=f"{name} {record.data.partition(' ')[2]}")
        else:
            yield record


def _comment_lines(text: str) -> list[str]:
    return textwrap.wrap(
        one_line(text), 116, initial_indent="# ", subsequent_indent="#   ", break_on_hyphens=False
    )


def _service_keys(service: ImportedService) -> dict[str, object]:
    """Return the keys of one entry of `services`."""
    steering = service.steering if len(service.regions) > 1 else []
    chains = steering, *(one for kind in service.by_location.values() for one in kind.values())
    # A policy is its name, or a mapping from its name to its options.
    has_failover = any("failover" in policy for chain in chains for policy in chain)
    keys: dict[str, object] = {
        "regions": service.regions,
        "addresses": service.addresses,
        "check": service.check,
        "families": service.families,
        "steering": steering,
        "failback": "immediate" if has_failover else None,
        "by_location": service.by_location,
        "ttl": {"min": f"{min(service.ttl_s, TTL_MIN_S)}s", "max": format_duration(service.ttl_s)},
        "http": service.http,
    }
    return {key: value for key, value in keys.items() if value}


def _service_lines(name: str, service: ImportedService) -> Iterator[str]:
    """Yield the YAML lines of one entry of `services`."""
    yield f"{flow(name)}:"
    for key, value in _service_keys(service).items():
        if key == "steering":
            yield from _chain_lines("  steering", service.steering)
        elif key == "by_location":
            yield "  by_location:"
            for kind, chains in service.by_location.items():
                yield f"    {kind}:"
                for code, chain in chains.items():
                    yield from _chain_lines(f"      {flow(code)}", chain)
        else:
            yield f"  {key}: {flow(value)}" + ("  # as in Route 53" if key == "failback" else "")


def _chain_lines(key: str, chain: Chain) -> list[str]:
    """Render an indented key with a chain of policies. Several policies get a line each."""
    if len(chain) == 1:
        return [f"{key}: {flow(chain)}"]
    indent = " " * (len(key) - len(key.lstrip()))
    return [f"{key}:", *(f"{indent}  - {flow(policy)}" for policy in chain)]


def _locations(
    regions: Mapping[str, ImportedRegion], locate: Callable[[str], Location | None]
) -> dict[str, Location]:
    """Return the location of each region. If it has none, its targets are looked up in GeoIP."""
    locations = {}
    unknown: dict[str, None] = {}
    for name, region in regions.items():
        if location := region.location or next(filter(None, map(locate, region.targets)), None):
            locations[name] = location
        else:
            unknown[region.targets[0]] = None
    if unknown:
        raise GslbError(
            f"nothing was written, since the location of {', '.join(unknown)} is unknown: name it "
            f"for each, as in --new-region {next(iter(unknown))}=Frankfurt"
        )
    return locations


def _location_keys(location: Location) -> dict[str, object]:
    """Return a region's `location` section."""
    point: dict[str, object] = {
        "latitude": round(location.latitude, 2),
        "longitude": round(location.longitude, 2),
    }
    return {**point, "country": location.country} if location.country else point


def _region_file(
    name: str, region: ImportedRegion, url: str, location: Mapping[str, object]
) -> str:
    keys: dict[str, object] = {
        "region": name,
        "location": location,
        "targets": region.targets,
        **({"answer": "cname"} if region.is_cname else {}),
        "url": url,
        "check": region.check,
    }
    return "".join(f"{key}: {flow(value)}\n" for key, value in keys.items())


def _unused_url(host: str, used: set[str]) -> str:
    """Return a unique URL for a region. Regions with the same host get different ports."""
    urls = (url_of("http", host, port) for port in itertools.count(HTTP_PORT))
    return next(url for url in urls if url not in used)


# The master file


def master_file(zone: str, records: Iterable[Record]) -> str:
    """Render records as a master file (RFC 1035 §5.1), one on each line.

    The data of each record must be on one line and contain only absolute names.
    """
    lines = [f"$ORIGIN {zone}."]
    for record in records:
        owner = "@" if record.owner == zone else record.owner.removesuffix(f".{zone}")
        if owner == record.owner:
            owner = f"{owner}."
        lines.append(f"{owner:<24} {record.ttl_s:>6} {record.type:<6} {record.data}")
    return "\n".join([*lines, ""])
