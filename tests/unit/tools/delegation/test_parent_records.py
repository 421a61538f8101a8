import dns.zone
import pytest

from gslb.model import Record
from gslb.tools.delegation.parent_records import (
    alias_records,
    aliased,
    delegation_records,
    parent_zone,
    zone_file,
)


@pytest.mark.parametrize(
    ("zone", "parent"),
    [
        ("gslb.example.com", "example.com"),
        ("a.gslb.example.com", "gslb.example.com"),
        ("gslb.example.co.uk", "example.co.uk"),
        ("example.com", ""),
        ("example.co.uk", ""),
        ("com", ""),
    ],
)
def test_the_parent_of_a_whole_domain_belongs_to_a_registry(zone, parent):
    assert parent_zone(zone) == parent


def test_name_servers_inside_the_zone_get_glue():
    servers = {"ns1.gslb.example.com": ("192.0.2.53", "2001:db8::53"), "ns.example.net": ()}
    assert delegation_records("gslb.example.com", servers, 60) == [
        Record("gslb.example.com", "NS", 60, "ns1.gslb.example.com."),
        Record("gslb.example.com", "NS", 60, "ns.example.net."),
        Record("ns1.gslb.example.com", "A", 60, "192.0.2.53"),
        Record("ns1.gslb.example.com", "AAAA", 60, "2001:db8::53"),
    ]


def test_a_service_gets_a_cname_at_the_same_name_in_the_parent():
    zone = "gslb.example.com"
    [record] = alias_records(zone, [zone, f"a.www.{zone}"])  # the apex is in the delegation itself
    assert (record.owner, record.type, record.data) == (
        "a.www.example.com",
        "CNAME",
        "a.www.gslb.example.com.",
    )
    assert list(alias_records("example.com", ["www.example.com"])) == []


def test_the_cname_for_a_wildcard_leads_to_a_name_that_resolvers_take():
    """The C library refuses a `*` in the target of a CNAME."""
    [record] = alias_records("gslb.example.com", ["*.apps.gslb.example.com"])
    assert (record.owner, record.data) == ("*.apps.example.com", "any.apps.gslb.example.com.")
    assert aliased(record) == "*.apps.gslb.example.com"


def test_dnspython_reads_the_zone_file():
    nameservers = {"ns1.gslb.example.com": ("192.0.2.53", "2001:db8::53"), "ns.example.net": ()}
    records = delegation_records("gslb.example.com", nameservers, 3600)
    zone = dns.zone.from_text(
        zone_file(records), "example.com", relativize=False, check_origin=False
    )
    assert records == [
        Record(name.to_text(omit_final_dot=True), data.rdtype.name, ttl_s, data.to_text())
        for name, ttl_s, data in zone.iterate_rdatas()
    ]
