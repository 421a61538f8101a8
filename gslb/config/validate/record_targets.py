"""Reports the targets in a zone's ``records`` that may lack their last dot.

Providers print `mx.example.net` for a name on the Internet, but a zone appends its own name to it.
That is right for `mail.eu`, and only the content of the zone tells the two apart. So this check reads
the zone's image, which may come from the cache. Master files are read as RFC 1035 says.
"""

from collections.abc import Iterator
from urllib.parse import urlsplit

from gslb.config.files.yaml_reader import Document
from gslb.config.files.zone_names import absolute, inside
from gslb.config.schema.config import Config
from gslb.config.validate.zones import path_of
from gslb.edge.dns.records import target_names
from gslb.edge.dns.wire import DNAME, NS, encode_name, name_text, suffixes
from gslb.edge.dns.zone_builder import wire_name
from gslb.edge.dns.zone_image import ZoneImage, count_labels


def check_record_targets(document: Document, config: Config) -> None:
    """Report each target with dots but no last dot, unless its zone has or delegates that name."""
    other_names = set(_names_without_records(config))
    for origin, zone in config.zones.items():
        image = config.zone_images[origin].data
        if not image:
            continue  # the zone has errors, or the caller needs no records
        for index, record in enumerate(zone.records):
            for text in target_names(record.type, record.data):
                # `ZoneCheck` reports a name that ends in the zone's own.
                if inside(text, origin) or not (name := _dotted_name_in_zone(text, origin)):
                    continue
                if name_text(name) in other_names or _has_name(ZoneImage(image), name, origin):
                    continue
                document.tolerate(
                    (*path_of(document, "zones", origin), "records", index, "data"),
                    f"without a last dot, this is {text}.{origin}, which has no records",
                    f"write {text}. with its last dot, or else {text}.{origin}.",
                )


def _dotted_name_in_zone(text: str, origin: str) -> bytes | None:
    """Return the wire form of a relative name with several labels; None for any other text."""
    try:
        alone, in_zone = encode_name(text), encode_name(text, wire_name(origin))
    except ValueError:  # the record is valid, so this is a part of its generic form
        return None
    return in_zone.lower() if in_zone != alone and count_labels(alone) > 1 else None


def _names_without_records(config: Config) -> Iterator[str]:
    """Yield the names that no image has: services, region names, and those that updates may set."""
    yield from config.services
    urls = [region.url for region in config.regions.values()]
    urls += (url for service in config.services.values() for url in service.urls.values())
    yield from (urlsplit(url).hostname or "" for url in urls)
    for origin, zone in config.zones.items():
        yield from (absolute(name, origin) for key in zone.updates for name in key.names)


def _has_name(image: ZoneImage, name: bytes, origin: str) -> bool:
    """Return whether a name has records of its own, or is below a delegation or a DNAME."""
    apex = wire_name(origin)
    for ancestor in suffixes(name):
        if len(ancestor) > len(apex) and (offset := image.find(ancestor)):
            types = image.types_at(offset)
            if (types and ancestor == name) or NS in types or DNAME in types:
                return True
    return False
