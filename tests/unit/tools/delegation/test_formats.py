"""Each form has the same records: dnspython reads the zone file, the JSON has the fields of Route 53's API."""

import json
import re

import dns.zone

from gslb.tools.delegation.formats import route53, terraform, zone_file
from gslb.tools.delegation.parent_records import delegation_records

ZONE = "gslb.example.com"
RECORDS = delegation_records(
    ZONE,
    {f"ns1.{ZONE}": ("192.0.2.53", "192.0.2.54", "2001:db8::53"), "ns-a.example.net": ()},
    3600,
)
SETS = {
    (f"{ZONE}.", "NS", 3600): {f"ns1.{ZONE}.", "ns-a.example.net."},
    (f"ns1.{ZONE}.", "A", 3600): {"192.0.2.53", "192.0.2.54"},
    (f"ns1.{ZONE}.", "AAAA", 3600): {"2001:db8::53"},
}


def test_a_zone_file():
    zone = dns.zone.from_text(
        zone_file(RECORDS), "example.com", relativize=False, check_origin=False
    )
    rrsets = {
        (name.to_text(), rdataset.rdtype.name, rdataset.ttl): {data.to_text() for data in rdataset}
        for name, rdataset in zone.iterate_rdatasets()
    }
    assert rrsets == SETS


def test_a_change_batch_for_route_53():
    changes = json.loads(route53(RECORDS))["Changes"]
    assert {change["Action"] for change in changes} == {"UPSERT"}
    sets = [change["ResourceRecordSet"] for change in changes]
    rrsets = {
        (record_set["Name"], record_set["Type"], record_set["TTL"]): {
            value["Value"] for value in record_set["ResourceRecords"]
        }
        for record_set in sets
    }
    assert rrsets == SETS


def test_terraform_resources():
    text = terraform(RECORDS)
    names = re.findall(
        r'^resource "aws_route53_record" "([a-z][a-z0-9_-]*)" \{$', text, re.MULTILINE
    )
    assert len(set(names)) == 3
    fields = [
        dict(re.findall(r"^  (\w+) += (.+)$", part, re.MULTILINE)) for part in text.split("\n\n")
    ]
    rrsets = {
        (
            json.loads(resource["name"]) + ".",
            json.loads(resource["type"]),
            int(resource["ttl"]),
        ): set(json.loads(resource["records"]))
        for resource in fields
    }
    assert rrsets == SETS
