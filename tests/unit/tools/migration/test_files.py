"""The generated configuration, read with the same loader that nodes use."""

import pytest
from ruamel.yaml import YAML

from gslb.config.load import load
from gslb.model import Location, Record
from gslb.tools.migration.conversion import ImportedZone
from gslb.tools.migration.files import ExistingFolder, config_files, master_file
from gslb.tools.migration.folder import write_files
from gslb.tools.migration.health_checks import ALWAYS_UP
from gslb.tools.migration.notes import ImportNotes
from gslb.tools.migration.regions import ImportedRegion
from gslb.tools.migration.services import ImportedService
from gslb.tools.yaml_values import flow

ZONE = "example.com"


@pytest.mark.parametrize(
    "value",
    [
        "no",
        "NO",
        "1",
        "1.5",
        "1e5",
        "0x1f",
        "192.0.2.1",
        "http://192.0.2.1",
        "2001:db8::1",
        "a: b",
        "# x",
        "",
        "~",
        "é",
        "a\nb",
        '"',
        "- x",
        "/bin/true",
        "*.example.com",
        "y",
        "null",
        5,
        0.25,
        True,
        ["a", {"NO": ("b",)}],
        {},
    ],
)
def test_values_are_read_as_they_were(value):
    read = YAML(typ="safe", pure=True).load(f"key: {flow(value)}")["key"]
    assert read == (["a", {"NO": ["b"]}] if isinstance(value, list) else value)


def test_the_loader_accepts_the_generated_configuration(tmp_path):
    regions = {
        "eu": ImportedRegion(
            ("192.0.2.1", "2001:db8::1"), ALWAYS_UP, location=Location(53.3, -6.3, "IE")
        ),
        "same": ImportedRegion(("192.0.2.1",), ALWAYS_UP),
        "lb": ImportedRegion(("lb.example.net",), ALWAYS_UP, is_cname=True),
    }
    services = {
        "www.example.com": ImportedService(
            tuple(regions), 60, [{"weighted": {"weights": {"eu": 3}}}]
        ),
        "api.example.com": ImportedService(
            ("eu", "lb"), 1, ["failover"], {"countries": {"NO": ["tiers", "nearest"]}}
        ),
    }
    notes = ImportNotes()
    notes.add("a note\nservices: {}", "www.example.com")
    records = [
        Record(ZONE, "MX", 300, "10 mail.example.com."),
        Record("*.apps.example.com", "A", 60, "192.0.2.7"),
    ]
    zone = ImportedZone(ZONE, records, services, regions)
    servers = {"ns1": ("192.0.2.53",)}
    files = config_files(zone, ExistingFolder(), servers, lambda _: Location(50, 8), notes, "x")
    write_files(tmp_path, files)
    config = load(tmp_path, environment=None, geo_files=False)
    assert list(config.services) == list(services)
    assert config.services["www.example.com"].steering[0].weights == {"eu": 3}
    assert [
        region.name for region in config.services["api.example.com"].by_location.countries["NO"]
    ] == [
        "tiers",
        "nearest",
    ]
    assert config.regions["lb"].answer == "cname"
    assert len({region.url for region in config.regions.values()}) == 3
    assert "# - www.example.com: a note services: {}\n" in (tmp_path / "gslb.yaml").read_text()


def test_names_in_the_master_file():
    records = [
        Record(ZONE, "A", 1, "x"),
        Record("a.b.example.com", "A", 1, "x"),
        Record("example.net", "A", 1, "x"),
    ]
    lines = master_file(ZONE, records).splitlines()
    assert [line.split()[0] for line in lines] == ["$ORIGIN", "@", "a.b", "example.net."]
