"""Converts names in a zone to absolute, lower-case names without the trailing dot."""

import re
from collections.abc import Collection, Container, Iterable

from gslb.config.schema.cluster import ZoneSection
from gslb.config.schema.services import RecordSection
from gslb.model import Record

# The end of a name with at least two labels, of which the last could be a top-level domain.
_TOP_LEVEL = re.compile(r"(?<!\\)\.(?:[a-z]{2,63}|xn--[a-z0-9-]{1,59})\Z", re.IGNORECASE)


def absolute(name: str, origin: str) -> str:
    """Resolve a name like ``@``, ``www`` or ``www.example.com.`` against a zone's origin."""
    if name == "@":
        return origin
    return name.removesuffix(".") if name.endswith(".") else f"{name}.{origin}"


def inside(name: str, origin: str) -> bool:
    """Return whether an absolute name is the origin or below it."""
    return name == origin or name.endswith(f".{origin}")


def domains_of(name: str) -> list[str]:
    """Return a name, and then all others that it is `inside` of."""
    labels = name.split(".")
    return [".".join(labels[start:]) for start in range(len(labels))]


def hosts_matching(name: str) -> set[str]:
    """Return the hosts of routes that match a name: any, itself, and the wildcards above it."""
    return {"*", name, *(f"*.{domain}" for domain in domains_of(name)[1:])}


def could_be_absolute(name: str) -> bool:
    """Return whether a relative name would also be a name on the Internet, with a last dot."""
    return _TOP_LEVEL.search(name) is not None


def zone_of(name: str, origins: Container[str]) -> str | None:
    """Return the longest of ``origins`` that contains a name, if any."""
    while name not in origins:
        _, _, name = name.partition(".")
        if not name:
            return None
    return name


def parent_of(zone: str, origins: Container[str]) -> str | None:
    """Return the closest of ``origins`` above a zone, if any."""
    return zone_of(zone.partition(".")[2], origins)


def by_zone(names: Iterable[str], origins: Collection[str]) -> dict[str, list[str]]:
    """Group names by the longest of ``origins`` that contains them."""
    groups: dict[str, list[str]] = {origin: [] for origin in origins}
    for name in names:
        origin = zone_of(name, groups)
        if origin is not None:
            groups[origin].append(name)
    return groups


def inline(record: RecordSection, origin: str, zone: ZoneSection) -> Record:
    """Convert an entry of a zone's ``records`` to a `Record`."""
    ttl = zone.ttl if record.ttl is None else record.ttl
    return Record(absolute(record.name, origin), record.type, int(ttl), record.data)


def nameservers(zone: ZoneSection, origin: str) -> dict[str, tuple[str, ...]]:
    """Return the glue addresses of a zone's name servers, by absolute name."""
    return {absolute(name, origin): addresses for name, addresses in zone.nameservers.items()}


def mailbox(contact: str, origin: str) -> str:
    """Convert a mail address to an RNAME (RFC 1035 §8): relative, or with a trailing dot."""
    local, at, domain = contact.partition("@")
    escaped = local.replace("\\", "\\\\").replace(".", "\\.")
    if not at or domain.lower().removesuffix(".") == origin:
        return escaped
    return f"{escaped}.{domain.removesuffix('.')}."


def is_placeholder(name: str) -> bool:
    """Return whether a name can't exist (RFC 6761 §6.4), so that clients use only its aliases."""
    return name.endswith(".invalid")
