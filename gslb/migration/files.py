"""Writes the files of an imported zone: `gslb.yaml`, a file for each region, and a master file. Pure."""

from __future__ import annotations

import json
import re
import textwrap
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import replace
from typing import Any

from gslb.migration.conversion import ImportedService, ImportedZone
from gslb.migration.health_checks import ALWAYS_UP, region_check
from gslb.migration.notes import ImportNotes, printable
from gslb.migration.routing_policies import Chain, ImportedRegion
from gslb.model import Location, Record
from gslb.units import format_duration, host_port

CLUSTER_MAX = 63  # characters of a cluster's name
TTL_MIN_S = 5
HTTP_PORT = 80
NOWHERE = Location(0.0, 0.0)
# Texts without quotes in YAML, and those of them that would be something else
_PLAIN = re.compile(r"(?:https?://)?[A-Za-z0-9_/][A-Za-z0-9_./-]*").fullmatch
_NUMBER = r"0[ox][0-9a-f]*|[0-9]++(?:\.[0-9]*+)?(?:e-?[0-9]++)?"
_OTHER = re.compile(rf"(?i:true|false|null|yes|no|on|off|y|n|{_NUMBER})").fullmatch


def config_files(
    zone: ImportedZone,
    nameservers: Mapping[str, tuple[str, ...]],
    checks: Mapping[str, Mapping[str, Any]] | None,
    locate: Callable[[str], Location | None],
    notes: ImportNotes,
    source: str,
) -> dict[str, str]:
    """The texts by file name. `checks`: see region_check; `locate` finds the place of an address; `source`: a file."""
    urls, files = _urls(zone.regions), {}
    shared = {region for service in zone.services.values() for region in service.addresses}
    for name, region in zone.regions.items():
        host = region.host.removeprefix("*.")
        check = ALWAYS_UP if name in shared else region_check(checks, region.check, name, host, notes)
        files[f"{name}.yaml"] = _region(name, region, urls[name], check, _place(name, region, locate, notes))
    zone_file = f"{zone.name.replace('/', '-')}.zone"
    lines = [
        f"cluster: {flow(zone.name[:CLUSTER_MAX].strip('.-_'))}",
        'edge: {dns: {listen: ["0.0.0.0:53"]}, frontdoor: {listen: []}}    # no redirects by HTTP',
        "zones:",
        f"  {flow(zone.name)}:",
        f"    nameservers: {flow(nameservers)}    # the edges",
        f"    file: {flow(zone_file)}",
        *(["services:"] if zone.services else []),
    ]
    for name, service in zone.services.items():
        alone = shared.isdisjoint(service.steering.regions)
        lines += _service(name, service, None if alone else _service_check(name, service, checks, notes))
    heading = [f"Made by `gslb import` from {source}.", *(f"- {note}" for note in notes)]
    comments = [line for one in heading for line in _comment(one)]
    records = master_file(zone.name, _own_soa(zone, next(iter(nameservers))))
    return {"gslb.yaml": "\n".join([*comments, *lines, ""]), zone_file: records, **files}


def _own_soa(zone: ImportedZone, server: str) -> Iterator[Record]:
    """The records of a zone. Its SOA names our first name server in the place of the old one."""
    name = server if server.endswith(".") else f"{server}.{zone.name}."
    for one in zone.records:
        yield replace(one, data=f"{name} {one.data.partition(' ')[2]}") if one.type == "SOA" else one


def _comment(text: str) -> list[str]:
    return textwrap.wrap(printable(text), 118, initial_indent="# ", subsequent_indent="#   ", break_on_hyphens=False)


def _service_check(
    name: str, service: ImportedService, checks: Mapping[str, Mapping[str, Any]] | None, notes: ImportNotes
) -> Mapping[str, Any]:
    """The check of a service that has addresses of its own in a region."""
    host = name.removeprefix("*.")
    found = [region_check(checks, one, name, host, notes) for one in service.checks]
    real = [one for one in found if one != ALWAYS_UP] or found
    if any(one != real[0] for one in found):
        notes.add("its regions have different health checks at Route 53: here, all have the first one", name)
    return real[0]


def _service(name: str, service: ImportedService, check: Mapping[str, Any] | None) -> list[str]:
    """The lines of a service; `check`: its own, None if those of its regions are enough."""
    steering, ttl_s = service.steering, service.ttl_s
    chain: Chain = steering.chain or ((("failover", {}),) if len(steering.regions) > 1 else ())
    policies = [{policy: options} if options else policy for policy, options in chain]
    return [
        f"  {flow(name)}:",
        f"    regions: {flow(steering.regions)}",
        *([f"    addresses: {flow(service.addresses)}"] if service.addresses else []),
        *([f"    steering: {flow(policies)}"] if policies else []),
        *([f"    check: {flow(check)}"] if check not in (None, ALWAYS_UP) else []),
        f"    ttl: {{min: {min(ttl_s, TTL_MIN_S)}s, max: {format_duration(ttl_s)}}}",
        *([] if steering.chain else ["    when_all_down: primary"]),
    ]


def _place(
    name: str, region: ImportedRegion, locate: Callable[[str], Location | None], notes: ImportNotes
) -> dict[str, Any]:
    place = region.location or next(filter(None, map(locate, region.targets)), None)
    if place is None:
        notes.add("nobody knows where it is: write its `location` into its file", name)
    at = place or NOWHERE
    found = {"latitude": round(at.latitude, 2), "longitude": round(at.longitude, 2)}
    return {**found, "country": at.country} if at.country else found


def _region(name: str, region: ImportedRegion, url: str, check: Mapping[str, Any], location: Mapping[str, Any]) -> str:
    keys: dict[str, Any] = {
        "region": name,
        "location": location,
        "targets": region.targets,
        **({"answer": "cname"} if region.is_cname else {}),
        "url": url,
        "check": check,
    }
    return "".join(f"{key}: {flow(value)}\n" for key, value in keys.items())


def _urls(regions: Mapping[str, ImportedRegion]) -> dict[str, str]:
    """A URL for each region, all different: with the first target, and another port where that is taken."""
    used, found = Counter[str](), {}
    for name, region in regions.items():
        host = region.targets[0]
        port = HTTP_PORT + used[host]
        used[host] += 1
        found[name] = f"http://{host_port(host, port) if port != HTTP_PORT else host_port(host, 0)[:-2]}"
    return found


def flow(value: Any) -> str:
    """A value as YAML on one line, without quotes where they aren't needed."""
    if isinstance(value, Mapping):
        return f"{{{', '.join(f'{flow(key)}: {flow(one)}' for key, one in value.items())}}}"
    if isinstance(value, list | tuple):
        return f"[{', '.join(map(flow, value))}]"
    if isinstance(value, str) and _PLAIN(value) and not _OTHER(value):
        return value
    return json.dumps(value, ensure_ascii=False)


# ---------------------------------------------------------------- the master file
def master_file(zone: str, records: Iterable[Record]) -> str:
    """The records as RFC 1035 §5.1 has them, one on each line. Their data is on one line, with absolute names."""
    lines = [f"$ORIGIN {zone}."]
    for one in records:
        owner = "@" if one.owner == zone else one.owner.removesuffix(f".{zone}")
        owner = owner if one.owner != owner else f"{owner}."
        lines.append(f"{owner:<24} {one.ttl_s:>6} {one.type:<6} {one.data}")
    return "\n".join([*lines, ""])
