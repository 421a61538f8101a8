import json

import pytest

from gslb.errors import GslbError
from gslb.model import Record
from gslb.tools.migration.conversion import convert
from gslb.tools.migration.health_checks import HealthChecks
from gslb.tools.migration.notes import ImportNotes
from gslb.tools.migration.regions import Regions
from gslb.tools.migration.route53 import RecordSet, read_record_sets
from tests.support.dns.route53_exports import alias, record

ZONE = "example.com"
SOA = RecordSet(ZONE, "SOA", 900, ("ns. x. 1 2 3 4 5",))


def converted(*sets):
    """The zone, and its errors and notes."""
    notes = ImportNotes()
    servers = RecordSet(ZONE, "NS", 900, ("ns-1.awsdns-1.com.",))
    conversion = convert([SOA, servers, *sets], HealthChecks({}), Regions({}), notes)
    assert conversion.name == ZONE
    return conversion, [*(f"error: {error}" for error in notes.errors), *notes]


def test_ordinary_records_stay_but_for_the_old_name_servers():
    conversion, notes = converted(
        RecordSet(ZONE, "TXT", 5, ('"a"', '"b"')), RecordSet("sub.example.com", "NS", 5, ("ns.",))
    )
    assert conversion.records == [
        Record(ZONE, "TXT", 5, '"a"'),
        Record(ZONE, "TXT", 5, '"b"'),
        Record("sub.example.com", "NS", 5, "ns."),
    ]
    assert notes == []


def test_the_aliases_of_both_families_are_one_record():
    conversion, notes = converted(
        *(RecordSet(ZONE, kind, alias="d1.cloudfront.net") for kind in ("A", "AAAA"))
    )
    assert conversion.records == [Record(ZONE, "ALIAS", 60, "d1.cloudfront.net.")]
    assert notes == []
    assert "only for A" in converted(RecordSet(ZONE, "A", alias="d1.cloudfront.net"))[1][0]


def test_an_alias_stands_alone():
    first = RecordSet(ZONE, "A", alias="d1.cloudfront.net")
    second = RecordSet(ZONE, "AAAA", alias="d2.cloudfront.net")
    conversion, notes = converted(first, second)
    assert [record.data for record in conversion.records] == ["d1.cloudfront.net."]
    assert notes[0].startswith("error: example.com: ") and "alias for AAAA is left out" in notes[0]
    conversion, notes = converted(first, RecordSet(ZONE, "AAAA", 5, ("2001:db8::1",)))
    assert [record.type for record in conversion.records] == ["AAAA"]
    assert "alias for A is left out" in notes[0]


def test_an_alias_of_another_type_becomes_a_copy():
    target = RecordSet("a.example.com", "MX", 5, ("10 mail.",))
    conversion, notes = converted(target, RecordSet("b.example.com", "MX", alias="a.example.com"))
    assert conversion.records[1] == Record("b.example.com", "MX", 5, "10 mail.")
    assert "copied from a.example.com" in notes[0]
    dangling, notes = converted(RecordSet("b.example.com", "MX", alias="c.example.com"))
    assert dangling.records == [] and notes[0].startswith("error: b.example.com: ")


def test_an_alias_of_an_alias_is_a_copy_too():
    aliases = [
        RecordSet(f"{name}.example.com", "MX", alias=f"{target}.example.com")
        for name, target in ("cb", "ba")
    ]
    conversion, _ = converted(*aliases, RecordSet("a.example.com", "MX", 5, ("10 mail.",)))
    assert conversion.records[0] == Record("c.example.com", "MX", 5, "10 mail.")


def test_an_alias_of_steered_cnames_is_steered_too():
    name = "www.example.com"
    both = [
        RecordSet(name, "CNAME", 60, (f"{label}.example.net.",), "", label, "Weight", 1)
        for label in "ab"
    ]
    conversion, _ = converted(*both, RecordSet("shop.example.com", "CNAME", alias=name))
    assert conversion.records == [Record("shop.example.com", "CNAME", 60, "www.example.com.")]


def test_only_addresses_are_steered():
    name = "www.example.com"
    conversion, notes = converted(
        RecordSet(name, "A", 60, ("192.0.2.1",), identifier="a", policy="Weight", weight=1),
        RecordSet(name, "TXT", 60, ('"few"',), identifier="a", policy="Weight", weight=1),
        RecordSet(name, "TXT", 60, ('"most"',), identifier="b", policy="Weight", weight=9),
    )
    assert list(conversion.services) == [name]
    assert conversion.records == [Record(name, "TXT", 60, '"most"')]
    assert (
        notes[0].startswith("error: www.example.com: ")
        and "all clients get the record 'b'" in notes[0]
    )


def test_a_part_of_a_zone_is_refused():
    with pytest.raises(GslbError, match="SOA"):
        convert(
            [RecordSet("www.example.com", "A", 5, ("192.0.2.1",))],
            HealthChecks({}),
            {},
            ImportNotes(),
        )


def aliases_to(values, count):
    target = RecordSet("t.example.com", "TXT", 5, tuple(values))
    return [
        target,
        *(RecordSet(f"a{number}.example.com", "TXT", alias=target.name) for number in range(count)),
    ]


@pytest.mark.parametrize(
    "values", [[f'"{number}"' for number in range(600)], ['"long" ' * 9000]], ids=["many", "long"]
)
def test_the_copies_for_aliases_have_a_limit(values):
    with pytest.raises(GslbError, match=r"a\d+.example.com: .* copies of more than 8 MiB"):
        converted(*aliases_to(values, 600))


def test_all_names_of_a_full_zone_may_be_aliases():
    """Route 53's quota is 10,000 record sets."""
    conversion, _ = converted(*aliases_to([f'"{number:0100}"' for number in range(5)], 9_999))
    assert len(conversion.records) == 50_000


def exported(*entries):
    return converted(*read_record_sets(json.dumps({"ResourceRecordSets": entries}), "export.json"))


@pytest.mark.parametrize(
    "entry",
    [
        record(ZONE, "192.0.2.1", AZAffinity={"LocationType": "Region", "LocationId": "us-east-1"}),
        alias(ZONE, "lb.example.net", evaluate=False, FuturePolicy=1),
        record(ZONE, '"a"', kind="TXT", FuturePolicy=1),
        record(ZONE, '"a"', kind="TXT", GeoLocation={"CountryCode": "DE"}),
        record(ZONE, '"a"', kind="TXT", CidrRoutingConfig={"LocationName": "office"}),
        record(ZONE, "192.0.2.1") | {"TrafficPolicyInstanceId": "1"},
        record(ZONE) | {"TrafficPolicyInstanceId": "1"},
    ],
)
def test_no_routing_is_dropped_silently(entry):
    assert exported(entry)[1][0].startswith(f"error: {ZONE}: ")


def test_a_single_record_for_all_clients_loses_no_routing():
    assert exported(record(ZONE, '"a"', kind="TXT", GeoLocation={"CountryCode": "*"}))[1] == []


def test_clients_outside_aws_get_the_global_record_of_az_affinity():
    conversion, _ = exported(
        record(ZONE, '"near"', kind="TXT", AZAffinity={"LocationType": "Region"}),
        record(ZONE, '"far"', kind="TXT", AZAffinity={"LocationType": "Global"}),
    )
    assert [each.data for each in conversion.records] == ['"far"']
