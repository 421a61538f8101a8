"""Parses the output of `aws route53 list-resource-record-sets` and `list-health-checks`.

Record data is written as in a zone file, with two differences: escapes are octal, and names need
no trailing dot (Amazon Route 53 Developer Guide, "DNS domain name format" and "Supported DNS record
types").

The keys for paging are those of ListResourceRecordSets and ListHealthChecks in the API Reference.
The AWS CLI joins all pages and omits these keys, unless it gets `--no-paginate`. With `--max-items`
it writes its own, `NextToken` (botocore's paginate.py).
"""

import re
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Annotated, Literal

import dns.exception
import dns.name
import dns.rdata
import dns.rdatatype
from pydantic import AfterValidator, BaseModel, ConfigDict, Field, StrictInt, ValidationError
from pydantic.alias_generators import to_pascal
from pydantic_core import PydanticCustomError, from_json

from gslb.common.text import one_line
from gslb.errors import ConfigError, ConfigProblem
from gslb.model import TTL_MAX_S

SETS_MAX = 100_000
VALUE_MAX = 65_535
# At most this many errors are listed. Further ones are only counted.
PROBLEMS_MAX = 100
# This is the TTL that Route 53 uses for aliases to AWS services.
ALIAS_TTL_S = 60
WEIGHT_MAX = 255
_ESCAPE = re.compile(r"\\([0-3][0-7]{2}|.)", re.DOTALL)
# Each shows that there are other pages: `Marker` earlier ones, the rest later ones.
_PAGING_KEYS = ("IsTruncated", "NextToken", "NextRecordName", "NextMarker", "Marker")
_EXPORT_AT_ONCE = (
    "export all pages with one command of the AWS CLI, without --max-items, --starting-token "
    "and --no-paginate"
)

# The key of a record set that selects its routing policy; "" for simple routing. Every policy
# requires a SetIdentifier, so that stands for those that AWS adds later.
Route53Policy = Literal[
    "",
    "Weight",
    "Region",
    "GeoLocation",
    "GeoProximityLocation",
    "Failover",
    "MultiValueAnswer",
    "CidrRoutingConfig",
    "AZAffinity",
    "SetIdentifier",
]


# The format of the export


def _require_printable(text: str) -> str:
    if not text.isprintable():
        raise PydanticCustomError("printable", "Input should be one line of printable characters")
    return text


_Text = Annotated[str, Field(max_length=VALUE_MAX), AfterValidator(_require_printable)]


class _AwsObject(BaseModel):
    """An object of the Route 53 API, whose keys are in PascalCase. Unknown keys are ignored."""

    model_config = ConfigDict(alias_generator=to_pascal, frozen=True, defer_build=True)


class AwsGeoLocation(_AwsObject):
    """The clients of a geolocation record. The country "*" marks the default record."""

    continent_code: _Text | None = None
    country_code: _Text | None = None
    subdivision_code: _Text | None = None


class _Coordinates(_AwsObject):
    # These aren't strict, because the API writes the numbers as strings.
    latitude: Annotated[float, Field(ge=-90, le=90)]
    longitude: Annotated[float, Field(ge=-180, le=180)]


class _GeoProximityLocation(_AwsObject):
    aws_region: Annotated[_Text | None, Field(alias="AWSRegion")] = None
    coordinates: _Coordinates | None = None
    bias: StrictInt | None = None


class _CidrRoutingConfig(_AwsObject):
    location_name: _Text | None = None


class _AzAffinity(_AwsObject):
    location_type: _Text | None = None


class _AliasTarget(_AwsObject):
    dns_name: Annotated[_Text, Field(alias="DNSName")]
    evaluate_target_health: bool | None = None


class _ResourceRecord(_AwsObject):
    value: _Text


class _ResourceRecordSet(_AwsObject):
    name: _Text
    type: _Text
    ttl_s: Annotated[StrictInt, Field(alias="TTL", ge=0, le=TTL_MAX_S)] = ALIAS_TTL_S
    resource_records: Annotated[tuple[_ResourceRecord, ...], Field(fail_fast=True)] = ()
    alias_target: _AliasTarget | None = None
    set_identifier: _Text = ""
    health_check_id: _Text = ""
    weight: Annotated[StrictInt, Field(ge=0, le=WEIGHT_MAX)] | None = None
    region: _Text | None = None
    geo_location: AwsGeoLocation | None = None
    geo_proximity_location: _GeoProximityLocation | None = None
    failover: _Text | None = None
    multi_value_answer: bool | None = None
    cidr_routing_config: _CidrRoutingConfig | None = None
    az_affinity: Annotated[_AzAffinity | None, Field(alias="AZAffinity")] = None
    traffic_policy_instance_id: _Text | None = None

    def policy(self) -> Route53Policy:
        """Return the routing policy. Raise ValueError if there are several."""
        options: dict[Route53Policy, object] = {
            "Weight": self.weight,
            "Region": self.region,
            "GeoLocation": self.geo_location,
            "GeoProximityLocation": self.geo_proximity_location,
            "Failover": self.failover,
            "MultiValueAnswer": self.multi_value_answer or None,
            "CidrRoutingConfig": self.cidr_routing_config,
            "AZAffinity": self.az_affinity,
        }
        policies = [policy for policy, option in options.items() if option is not None]
        if len(policies) > 1:
            raise ValueError(f"only one routing policy is allowed, not {' and '.join(policies)}")
        if policies:
            return policies[0]
        return "SetIdentifier" if self.set_identifier else ""

    def is_default(self) -> bool:
        """Return whether this is a primary record, or the one for all other locations."""
        if self.geo_location is not None:
            return self.geo_location.country_code == "*"
        if self.cidr_routing_config is not None:
            return self.cidr_routing_config.location_name == "*"
        if self.az_affinity is not None:
            return self.az_affinity.location_type == "Global"
        return self.failover == "PRIMARY"


class AwsHealthCheckConfig(_AwsObject):
    """The settings of a health check that the import uses."""

    type: str | None = None
    ip_address: Annotated[str | None, Field(alias="IPAddress")] = None
    fully_qualified_domain_name: str | None = None
    port: int | None = None
    resource_path: str | None = None
    search_string: str | None = None
    inverted: bool | None = None
    disabled: bool | None = None
    endpoint_type: str | None = None


class _HealthCheck(_AwsObject):
    id: str
    health_check_config: AwsHealthCheckConfig


class _HealthCheckList(_AwsObject):
    health_checks: Annotated[list[_HealthCheck], Field(fail_fast=True)]


# Reading an export


@dataclass(frozen=True, slots=True)
class RecordSet:
    """A resource record set. Names are absolute, in lower case and without the trailing dot.

    Attributes:
        name: The owner name.
        type: The record type.
        ttl_s: The TTL.
        values: The data of the records, as in a zone file. An alias has none.
        alias: The target of an alias; otherwise "".
        identifier: The SetIdentifier.
        policy: The routing policy.
        weight: The weight of a weighted record.
        is_default: Whether it is a primary record, or the one for all other locations.
        geolocation: The clients of a geolocation record.
        aws_region: The AWS region of a latency or geoproximity record.
        coordinates: The latitude and longitude of a geoproximity record without an AWS region.
        bias: The bias of a geoproximity record.
        check: The ID of the health check.
        evaluates_target: Whether an alias is unhealthy while its target is (EvaluateTargetHealth).
        traffic_policy: The ID of the traffic policy instance that has created it. Then it may have
            neither values nor an alias.
    """

    name: str
    type: str
    ttl_s: int = ALIAS_TTL_S
    values: tuple[str, ...] = ()
    alias: str = ""
    identifier: str = ""
    policy: Route53Policy = ""
    weight: int = 0
    is_default: bool = False
    geolocation: AwsGeoLocation | None = None
    aws_region: str = ""
    coordinates: tuple[float, float] | None = None
    bias: int = 0
    check: str = ""
    evaluates_target: bool = False
    traffic_policy: str = ""

    @property
    def title(self) -> str:
        """The name of the record set in messages."""
        if self.identifier:
            return f"the record {self.identifier!r} of {self.name}"
        return f"the record {self.name}"


def read_record_sets(text: str, file: str) -> list[RecordSet]:
    """Parse the record sets of an export.

    Args:
        text: The output of `aws route53 list-resource-record-sets`.
        file: The file name for error messages.

    Raises:
        ConfigError: With the first error of each invalid record set.
    """
    document = _parse_export(text, file)
    entries = document.get("ResourceRecordSets") if isinstance(document, Mapping) else document
    if not isinstance(entries, list):
        remedy = "create the file with: aws route53 list-resource-record-sets --hosted-zone-id ID"
        raise ConfigError(
            [ConfigProblem(file, 0, "", "the list ResourceRecordSets is missing", remedy)]
        )

    if len(entries) > SETS_MAX:
        message = f"there are more than {SETS_MAX} record sets"
        raise ConfigError([ConfigProblem(file, 0, "", message, "split the zone")])

    record_sets = []
    problems = []
    for index, entry in enumerate(entries):
        try:
            record_sets.append(_record_set(_ResourceRecordSet.model_validate(entry)))
        except ValueError as error:
            name = entry.get("Name") if isinstance(entry, Mapping) else None
            prefix = f"{name[:100]!r}: " if isinstance(name, str) else ""
            message = one_line(f"{prefix}{_describe(error)}")
            problems.append(ConfigProblem(file, 0, f"ResourceRecordSets[{index}]", message))

    if problems:
        omitted = len(problems) - PROBLEMS_MAX
        if omitted > 0:
            problems[PROBLEMS_MAX:] = [ConfigProblem(file, 0, "", f"{omitted} more errors")]
        raise ConfigError(problems)
    return record_sets


def read_health_checks(text: str, file: str) -> dict[str, AwsHealthCheckConfig]:
    """Parse the output of `aws route53 list-health-checks` into the configurations by ID.

    Raises:
        ConfigError: If the text isn't a complete list of health checks.
    """
    try:
        export = _HealthCheckList.model_validate(_parse_export(text, file))
    except ValidationError as error:
        message = f"invalid list of health checks: {_describe(error)}"
        remedy = "create the file with: aws route53 list-health-checks"
        raise ConfigError([ConfigProblem(file, 0, "", message, remedy)]) from None
    return {check.id: check.health_check_config for check in export.health_checks}


def _parse_export(text: str, file: str) -> object:
    """Parse JSON. Raise ConfigError if it is invalid, or shows that it is a part of an export."""
    # Unlike json.loads, this limits nesting, and rejects strings that can't be written as UTF-8.
    try:
        document = from_json(text)
    except ValueError as error:
        problem = ConfigProblem(file, 0, "", f"invalid JSON: {error}")
        if str(error).startswith("trailing characters"):
            message = f"{problem.message}, as in a file of joined pages"
            problem = ConfigProblem(file, 0, "", message, _EXPORT_AT_ONCE)
        raise ConfigError([problem]) from None

    for key in _PAGING_KEYS:
        if isinstance(document, Mapping) and document.get(key):
            message = "the file has only one page of the export"
            raise ConfigError([ConfigProblem(file, 0, key, message, _EXPORT_AT_ONCE)])
    return document


def _describe(error: ValueError) -> str:
    """Describe an error in one line. Of a `ValidationError`, only the first key is reported."""
    if not isinstance(error, ValidationError):
        return str(error)

    first = error.errors()[0]
    key = ".".join(map(str, first["loc"]))
    # pydantic's own messages for these would name Python classes.
    messages = {"model_type": "Input should be an object", "tuple_type": "Input should be a list"}
    message = messages.get(first["type"], first["msg"])
    return f"{key}: {message}" if key else message


def _record_set(entry: _ResourceRecordSet) -> RecordSet:
    """Normalize the names and data of an entry. Raise ValueError if they are invalid."""
    kind = entry.type.upper()
    _validate_type(kind)

    target = entry.alias_target
    alias = absolute_name(target.dns_name) if target else ""
    if not (entry.resource_records or alias or entry.traffic_policy_instance_id):
        raise ValueError("either ResourceRecords or AliasTarget is required")

    proximity = entry.geo_proximity_location or _GeoProximityLocation()
    point = proximity.coordinates
    return RecordSet(
        name=absolute_name(entry.name),
        type=kind,
        ttl_s=entry.ttl_s,
        values=tuple(_normalize_data(kind, record.value) for record in entry.resource_records),
        alias=alias,
        identifier=entry.set_identifier,
        policy=entry.policy(),
        weight=entry.weight or 0,
        is_default=entry.is_default(),
        geolocation=entry.geo_location,
        aws_region=entry.region or proximity.aws_region or "",
        coordinates=(point.latitude, point.longitude) if point else None,
        bias=proximity.bias or 0,
        check=entry.health_check_id,
        evaluates_target=bool(target and target.evaluate_target_health),
        traffic_policy=entry.traffic_policy_instance_id or "",
    )


def _validate_type(kind: str) -> None:
    """Raise ValueError if `kind` isn't a record type."""
    try:
        dns.rdatatype.from_text(kind)
    except dns.exception.DNSException, ValueError:
        raise ValueError(f"unknown record type {kind[:20]!r}") from None


def absolute_name(text: str) -> str:
    """Normalize a name to the form that `RecordSet` uses.

    Raises:
        ValueError: If the text isn't a domain name.
    """
    try:
        return dns.name.from_text(_with_decimal_escapes(text)).to_text(omit_final_dot=True).lower()
    except (dns.exception.DNSException, UnicodeError) as error:
        raise ValueError(f"{text[:100]!r} is not a domain name: {error}") from None


def _normalize_data(kind: str, text: str) -> str:
    """Normalize record data: one line with absolute names. Raise ValueError if it is invalid."""
    try:
        return dns.rdata.from_text(
            "IN", kind, _with_decimal_escapes(text), dns.name.root, relativize=False
        ).to_text()
    except (dns.exception.DNSException, UnicodeError) as error:
        raise ValueError(f"{text[:100]!r} is not valid {kind[:20]} data: {error}") from None


def _with_decimal_escapes(text: str) -> str:
    r"""Convert octal escapes to the decimal escapes of a zone file: `\052` becomes `\042`."""
    return _ESCAPE.sub(
        lambda match: f"\\{int(match[1], 8):03}" if len(match[1]) == 3 else match[0], text
    )
