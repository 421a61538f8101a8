"""What is left of an import for a zone that is configured already."""

from gslb.config.schema.cluster import ZoneSection
from gslb.config.schema.plugins import validate
from gslb.config.schema.services import ServiceSection
from gslb.model import Record
from gslb.tools.migration.configured_zone import ConfiguredZone, merge
from gslb.tools.migration.conversion import ImportedZone
from gslb.tools.migration.health_checks import ALWAYS_UP
from gslb.tools.migration.notes import ImportNotes
from gslb.tools.migration.regions import ImportedRegion
from gslb.tools.migration.services import ImportedService

WWW = "www.example.com"
CONFIGURED = ConfiguredZone(
    validate(ZoneSection, {"nameservers": {"ns1": ["192.0.2.53"]}}),
    {WWW: validate(ServiceSection, {"regions": ["a", "b"]})},
)


def test_the_failover_of_a_location_keeps_its_order():
    service = ImportedService(("b", "a"), 60, ["nearest"], {"countries": {"DE": ["failover"]}})
    merged = merge(ImportedZone("example.com", [], {WWW: service}), CONFIGURED, ImportNotes())
    chain = merged.services[WWW].by_location["countries"]["DE"]
    assert chain == [{"failover": {"order": ("b", "a")}}]


def test_a_service_that_stays_needs_no_new_region_and_keeps_its_other_records():
    text = Record(WWW, "TXT", 60, '"a"')
    services = {WWW: ImportedService(("a", "c"), 60)}
    zone = ImportedZone("example.com", [text], services, {"c": ImportedRegion(("c",), ALWAYS_UP)})
    assert merge(zone, CONFIGURED, ImportNotes([WWW])) == ImportedZone("example.com", [text])
