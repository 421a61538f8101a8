"""The forms are those of the AWS CLI's reference; the escapes those of the Route 53 Developer Guide."""

import json

import pytest

from gslb.errors import ConfigError
from gslb.tools.migration.route53 import RecordSet, read_health_checks, read_record_sets

A = {
    "Name": "www.example.com.",
    "Type": "A",
    "TTL": 60,
    "ResourceRecords": [{"Value": "192.0.2.1"}],
}


def read(*sets, **more):
    return read_record_sets(json.dumps({"ResourceRecordSets": list(sets), **more}), "export.json")


def errors(text):
    with pytest.raises(ConfigError) as error:
        read_record_sets(text if isinstance(text, str) else json.dumps(text), "export.json")
    assert all(
        str(problem).startswith("export.json") and str(problem).isprintable()
        for problem in error.value.problems
    )
    return [str(problem) for problem in error.value.problems]


def test_a_record():
    assert read(A) == [RecordSet("www.example.com", "A", 60, ("192.0.2.1",))]


def test_an_alias_with_a_policy():
    target = {
        "HostedZoneId": "Z1",
        "DNSName": "LB-1.eu-west-1.elb.amazonaws.com.",
        "EvaluateTargetHealth": True,
    }
    exported = {
        "Name": "www.example.com.",
        "Type": "A",
        "SetIdentifier": "x",
        "Weight": 0,
        "AliasTarget": target,
    }
    [record_set] = read(exported)
    assert (record_set.alias, record_set.policy, record_set.weight) == (
        "lb-1.eu-west-1.elb.amazonaws.com",
        "Weight",
        0,
    )


@pytest.mark.parametrize(
    ("kind", "value", "data"),
    [
        # names in the data are absolute without their last dot
        ("CNAME", "www.example.net", "www.example.net."),
        ("MX", "10 mail.example.com", "10 mail.example.com."),
        ("SRV", "1 10 5269 xmpp.example.com", "1 10 5269 xmpp.example.com."),
        # octal there, decimal in zone files
        ("TXT", '"a" "b \\"c\\" \\303\\251"', '"a" "b \\"c\\" \\195\\169"'),
        ("CAA", '0 issue "ca.example.net"', '0 issue "ca.example.net"'),
        ("AAAA", "2001:DB8::1", "2001:db8::1"),
        ("HTTPS", "1 . alpn=h2", '1 . alpn="h2"'),
    ],
)
def test_the_data_of_records(kind, value, data):
    [record_set] = read({**A, "Type": kind, "ResourceRecords": [{"Value": value}]})
    assert record_set.values == (data,)


def test_a_wildcard_has_an_octal_escape():
    assert read({**A, "Name": "\\052.Example.com."})[0].name == "*.example.com"


def test_all_errors_are_named_with_their_record():
    invalid = [
        {**A, "ResourceRecords": [{"Value": "192.0.2.256"}]},
        {**A, "TTL": -1},
        {**A, "Name": 5},
        "text",
        None,
        {**A, "Weight": 256},
        {**A, "Weight": 1, "Region": "eu-west-1"},
        {**A, "GeoLocation": {"CountryCode": ["DE"]}},
        {**A, "Type": "A\x1b[2J"},
        {**A, "Name": "a..b"},
        {**A, "ResourceRecords": []},
        {**A, "AliasTarget": {}},
        {**A, "ResourceRecords": [{"Value": "192.0.2.1\n$INCLUDE /etc/passwd"}]},
    ]
    messages = errors({"ResourceRecordSets": [A, *invalid]})
    assert len(messages) == len(invalid)
    assert (
        "ResourceRecordSets[1]: 'www.example.com.': '192.0.2.256' is not valid A data"
        in messages[0]
    )


@pytest.mark.parametrize(
    ("keys", "message"),
    [
        ({"TTL": "60"}, "TTL: Input should be a valid integer"),
        ({"ResourceRecords": [{}]}, "ResourceRecords.0.Value: Field required"),
        ({"ResourceRecords": "192.0.2.1"}, "ResourceRecords: Input should be a list"),
        ({"AliasTarget": "lb.example.net"}, "AliasTarget: Input should be an object"),
        ({"SetIdentifier": "a\nb"}, "SetIdentifier: Input should be one line"),
        ({"GeoProximityLocation": {"Bias": "high"}}, "GeoProximityLocation.Bias: "),
        (
            {"GeoProximityLocation": {"Coordinates": {"Latitude": "nan", "Longitude": "0"}}},
            "GeoProximityLocation.Coordinates.Latitude: ",
        ),
    ],
)
def test_an_error_names_the_key(keys, message):
    [error] = errors({"ResourceRecordSets": [A | keys]})
    assert f"ResourceRecordSets[0]: 'www.example.com.': {message}" in error


def test_unknown_keys_and_unset_policies_are_ignored():
    extra = {"Comment": "1", "MultiValueAnswer": False, "Weight": None}
    assert read(A | extra) == read(A)


def test_ten_thousand_errors_are_counted():
    messages = errors({"ResourceRecordSets": [{}] * 10_000})
    assert len(messages) == 101
    assert "9900 more errors" in messages[-1]


@pytest.mark.parametrize(
    "text",
    [
        "{",
        "[" * 200_000,
        '{"ResourceRecordSets": {}}',
        "{}",
        "5",
        f'{{"ResourceRecordSets": [{"9" * 9000}]}}',
        '{"ResourceRecordSets": [], "NextToken": "x"}',
    ],
)
def test_what_is_no_export(text):
    assert len(errors(text)) == 1


@pytest.mark.parametrize(
    "keys",
    [
        {"NextToken": "eyJ9"},  # --max-items
        {"IsTruncated": True, "NextRecordName": "x.example.com.", "NextRecordType": "A"},
        {"IsTruncated": True},
        {"IsTruncated": False, "NextRecordName": "x.example.com."},  # pages merged by key
    ],
)
def test_one_page_of_record_sets_is_no_export(keys):
    [error] = errors({"ResourceRecordSets": [A], **keys})
    assert "only one page" in error and "--no-paginate" in error


@pytest.mark.parametrize(
    "keys", [{"NextToken": "eyJ9"}, {"IsTruncated": True, "NextMarker": "b"}, {"Marker": "a"}]
)
def test_one_page_of_health_checks_is_no_export(keys):
    with pytest.raises(ConfigError, match="only one page"):
        read_health_checks(json.dumps({"HealthChecks": [], **keys}), "checks.json")


def test_a_response_of_the_api_that_needs_no_second_page_is_whole():
    whole = {"IsTruncated": False, "MaxItems": "100", "NextToken": None}
    assert read(A, **whole) == read(A)
    assert read_health_checks(json.dumps({"HealthChecks": [], "Marker": "", **whole}), "f") == {}


def test_joined_pages_are_named_as_the_cause():
    [error] = errors((json.dumps({"ResourceRecordSets": [A]}) + "\n") * 2)
    assert "joined pages" in error and "line 2" in error


def test_health_checks():
    config = {"Type": "TCP", "Port": 25, "IPAddress": "192.0.2.1"}
    text = json.dumps({"HealthChecks": [{"Id": "a", "HealthCheckConfig": config}]})
    check = read_health_checks(text, "checks.json")["a"]
    assert (check.type, check.port, check.ip_address) == ("TCP", 25, "192.0.2.1")
    for invalid in ("{}", "[]", '{"HealthChecks": [{"Id": []}]}', '{"HealthChecks": 5}'):
        with pytest.raises(ConfigError):
            read_health_checks(invalid, "checks.json")


def test_half_of_a_surrogate_pair_is_an_error():
    text = '{"HealthChecks": [{"Id": "a", "HealthCheckConfig": {"SearchString": "TEXT"}}]}'
    check = read_health_checks(text.replace("TEXT", r"\ud83d\ude00"), "f")["a"]
    assert check.search_string == "\U0001f600"
    with pytest.raises(ConfigError, match=r"invalid JSON: .* at line 1 column"):
        read_health_checks(text.replace("TEXT", r"\ud800"), "f")
