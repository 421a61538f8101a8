"""Checks the DS records that a signed zone has for our own zones below it."""

from collections.abc import Iterator

from gslb.config.files.key_directory import KeyDirectory
from gslb.config.files.yaml_reader import Document
from gslb.config.files.zone_names import parent_of
from gslb.config.schema.config import Config
from gslb.config.validate.zones import path_of
from gslb.edge.dns.wire import DS, NS
from gslb.edge.dns.zone_builder import wire_name
from gslb.edge.dns.zone_image import ZoneImage
from gslb.model.public_keys import KeyRing


def check_ds_records(document: Document, config: Config) -> None:
    """Report each `ds_error` that the key rings on this host show."""
    directory = KeyDirectory(config.secrets.dnssec)
    for zone in config.zones:
        if error := ds_error(config, zone, directory.find(zone)):
            document.add_at(path_of(document, "zones", zone), *error)


def ds_error(config: Config, zone: str, ring: KeyRing | None) -> tuple[str, str] | None:
    """Return a message and a remedy if our DS records for a zone would make it fail validation."""
    records = _ds_records(config, zone)
    if not records:
        return None
    parent = parent_of(zone, config.zones)
    if not config.zones[zone].dnssec:
        message = f"{parent} has a DS record for {zone}, which isn't signed"
        remedy = "remove the record"
    elif ring is not None and ring.valid_ds.isdisjoint(records):
        message = f"no DS record in {parent} matches a key of {zone}"
        remedy = f"write the record that `gslb dnssec ds {zone}` prints"
    else:
        return None
    return f"{message}: validating resolvers would answer SERVFAIL", remedy


def missing_ds_notes(config: Config) -> Iterator[str]:
    """Note the signed zones that our signed parent zone declares insecure."""
    directory = KeyDirectory(config.secrets.dnssec)
    for zone, section in config.zones.items():
        if section.dnssec and _ds_records(config, zone) == ():
            ring = directory.find(zone)
            if ring is not None and not ring.is_unsigning:
                yield (
                    f"no resolver validates {zone} until you add the record of "
                    f"`gslb dnssec ds {zone}` to the zone {parent_of(zone, config.zones)}"
                )


def _ds_records(config: Config, zone: str) -> tuple[bytes, ...] | None:
    """Return the DS records for a zone; None unless a signed zone of ours delegates it."""
    parent = parent_of(zone, config.zones)
    if parent is None or not config.zones[parent].dnssec:
        return None
    image = config.zone_images[parent].data
    if not image:
        return None  # the parent has errors, which are reported already
    rrsets = ZoneImage(image).get(wire_name(zone)) or {}
    if NS not in rrsets:
        return None  # another provider serves a zone in between
    return rrsets[DS].rdatas if DS in rrsets else ()
