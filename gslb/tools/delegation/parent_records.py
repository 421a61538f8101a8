"""Builds the records that the parent zone needs to delegate one of our zones."""

from collections.abc import Iterable, Iterator, Mapping

from gslb.model import Record, host_of

ALIAS_TTL_S = 300  # short, because a rollback replaces the CNAME
# Second-level labels that registries use, as in co.uk and com.br
REGISTRY_LABELS = frozenset({"ac", "co", "com", "edu", "go", "gov", "ne", "net", "or", "org"})


def parent_zone(zone: str) -> str:
    """Return the parent domain of `zone`.

    The result is "" if the parent belongs to a registry (com, co.uk), where only a registrar can
    change records.
    """
    _, _, parent = zone.partition(".")
    first, _, rest = parent.partition(".")
    is_registry = not rest or (len(rest) == 2 and first in REGISTRY_LABELS)
    return "" if is_registry else parent


def delegation_records(
    zone: str, nameservers: Mapping[str, tuple[str, ...]], ttl_s: int
) -> list[Record]:
    """Build the NS records, and the glue records for the name servers inside the zone."""
    records = [Record(zone, "NS", ttl_s, f"{host}.") for host in nameservers]
    for host, addresses in nameservers.items():
        records += [Record(host, address_type(address), ttl_s, address) for address in addresses]
    return records


def address_type(address: str) -> str:
    """Return the record type for an address: "A" or "AAAA"."""
    return "AAAA" if ":" in address else "A"


def alias_records(zone: str, services: Iterable[str]) -> Iterator[Record]:
    """Build a CNAME in the parent zone for each service.

    For example, www.example.com points to www.gslb.example.com.
    """
    parent = parent_zone(zone)
    for service in services:
        if parent and service != zone:  # the zone's own name is in the delegation
            yield Record(
                f"{service.removesuffix(zone)}{parent}",
                "CNAME",
                ALIAS_TTL_S,
                f"{host_of(service)}.",
            )


def aliased(alias: Record) -> str:
    """Return the service for which `alias_records` built a CNAME."""
    target = alias.data.removesuffix(".")
    return f"*.{target.partition('.')[2]}" if alias.owner[0] == "*" else target


def zone_file(records: Iterable[Record]) -> str:
    """Format records as lines of an RFC 1035 zone file, with absolute names."""
    rows = [
        (f"{record.owner}.", str(record.ttl_s), "IN", record.type, record.data)
        for record in records
    ]
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)][:-1]
    return "\n".join(
        " ".join((*map(str.ljust, row, widths, strict=False), row[-1])) for row in rows
    )
