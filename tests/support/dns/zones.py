"""Makes zones for tests as the configuration does, by the same builder."""

from collections.abc import Iterable, Mapping

from gslb.edge.dns.records import parse_record
from gslb.edge.dns.zone_builder import ZoneBuilder
from gslb.edge.dns.zone_image import ZoneImage
from gslb.model import Record, SharedBytes, Zone


def make_zone(
    origin: str,
    nameservers: Mapping[str, tuple[str, ...]],
    records: Iterable[Record] = (),
    serial: int = 1,
    services: Iterable[str] = (),
    **timers: int,
) -> Zone:
    """A zone of these records. Raises RecordConflict."""
    builder = ZoneBuilder(origin, nameservers, timers.get("ttl_s", 3600), frozenset(services))
    for record in records:
        builder.add(parse_record(record, origin))
    image = builder.build()
    aliases = tuple(ZoneImage(image).aliases().items())
    return Zone(
        origin,
        next(iter(nameservers), origin),
        SharedBytes(image),
        serial,
        **timers,
        aliases=aliases,
    )
