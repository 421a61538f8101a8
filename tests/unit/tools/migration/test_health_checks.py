"""Health checks of Route 53, as checks of regions.

tests/integration/tools/migration/test_health_checks.py sends them to real servers.
"""

import pytest

from gslb.errors import GslbError
from gslb.tools.migration.health_checks import HealthChecks, ImportedCheck, UnknownCheck
from gslb.tools.migration.route53 import AwsHealthCheckConfig, RecordSet

ADDRESS = "192.0.2.1"
RECORD = RecordSet("www.example.com", "A", 60, (ADDRESS,), identifier="blue", check="id-1")
HTTP = {"type": "http", "path": "/", "expect": "200-399", "timeout": "6s"}


def translated(*replacements, **config):
    configs = {"id-1": AwsHealthCheckConfig.model_validate(config)}
    return HealthChecks(configs, replacements).of_record(RECORD, lambda host: host)


@pytest.mark.parametrize(
    ("config", "options"),
    [
        (
            {"Type": "HTTP", "Port": 80, "ResourcePath": "/up"},
            {**HTTP, "url": "http://192.0.2.1", "path": "/up"},
        ),
        (
            {"Type": "HTTP", "Port": 81, "ResourcePath": "up"},
            {**HTTP, "url": "http://192.0.2.1:81", "path": "/up"},
        ),
        (
            {
                "Type": "HTTPS_STR_MATCH",
                "FullyQualifiedDomainName": "a.example.com",
                "SearchString": "ok",
            },
            {
                **HTTP,
                "url": "https://a.example.com",
                "body": "ok",
                "timeout": "8s",
                "verify": False,
            },
        ),
        (
            {"Type": "TCP", "Port": 25},
            {"type": "tcp", "url": "http://192.0.2.1:25", "timeout": "10s"},
        ),
        (
            {"Type": "HTTP", "IPAddress": "2001:db8::1"},
            {**HTTP, "url": "http://[2001:db8::1]", "address": "2001:db8::1"},
        ),
        (
            {"Type": "HTTP", "IPAddress": None, "FullyQualifiedDomainName": "a.example.net"},
            {**HTTP, "url": "http://a.example.net", "address": "a.example.net"},
        ),
    ],
)
def test_checks_of_an_endpoint(config, options):
    assert translated(**{"IPAddress": ADDRESS, **config}).options((ADDRESS,)) == options


@pytest.mark.parametrize("kind", ["CALCULATED", "CLOUDWATCH_METRIC", "RECOVERY_CONTROL", None])
def test_other_types_need_a_replacement(kind):
    unknown = translated(Type=kind)
    assert "the record 'blue' of www.example.com" in unknown.problem
    assert "--check id-1=" in unknown.problem
    replaced = translated("other=http://x.example.com", "ID-1=tcp://db.example.com:5432", Type=kind)
    assert replaced == ImportedCheck("tcp", "http://db.example.com:5432")


def test_a_replacement_never_hides_a_check_that_can_be_translated():
    assert (
        translated("*=http://x.example.com", Type="HTTP", IPAddress=ADDRESS).url
        == "http://192.0.2.1"
    )


def test_checks_that_are_not_there():
    assert "--health-checks" in HealthChecks(None).of_record(RECORD, str).problem
    assert isinstance(HealthChecks({}).of_record(RECORD, str), UnknownCheck)


@pytest.mark.parametrize(
    "text", ["lb", "lb=www.example.com", "lb=tcp://host", "lb=http://host:x", "lb=ftp://host"]
)
def test_a_wrong_replacement_is_refused(text):
    with pytest.raises(GslbError, match="write TARGET="):
        HealthChecks({}, [text])


def test_a_check_from_inside_a_vpc_needs_a_replacement():
    private = {"Type": "HTTP", "FullyQualifiedDomainName": "db.corp", "EndpointType": "PRIVATE"}
    assert "VPC" in translated(**private).problem
    assert translated("id-1=tcp://db.example.com:5432", **private).type == "tcp"
