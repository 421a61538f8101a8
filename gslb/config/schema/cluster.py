"""The schema of `gslb.yaml`, the file for all nodes."""

import re
from typing import Annotated, Any, Literal

from annotated_types import Ge, Le, MaxLen, MinLen
from pydantic import AfterValidator, Field, PlainValidator, Strict

from gslb.common.packaged_data import geo_database
from gslb.config.schema.acme import AcmeSection
from gslb.config.schema.alerts import AlertsSection
from gslb.config.schema.listeners import (
    LISTENS_MAX,
    Listeners,
    OptionalAccessLog,
    QueryLog,
    RealIpHeader,
    TrustedProxies,
)
from gslb.config.schema.region import CorrectionSection
from gslb.config.schema.routes import OwnResponseHeaders
from gslb.config.schema.services import (
    Contact,
    Owner,
    RecordSection,
    SecondarySection,
    ServiceSection,
    UpdateKeySection,
    different_keys,
)
from gslb.health.overrides.safety_rules import SafetyRule
from gslb.health.regions.probe_options import ProbeOptions
from gslb.model import AdminAccess, Buffers, FrontDoorMode, Timeouts
from gslb.model.admin_access import EDGE_ADMIN
from gslb.model.keys import Hint, Section, WrittenAs, or_keyword, refusal
from gslb.model.regions import REGIONS_MAX
from gslb.model.routes import UNLIMITED_BYTES
from gslb.model.tracing import Tracing
from gslb.model.types import (
    Address,
    ClusterKeys,
    ExactSecret,
    FilePath,
    HostName,
    HostPattern,
    Keys,
    Listen,
    Name,
    Network,
    Percentage,
    RedisUrl,
    Secret,
    SoaTime,
    Ttl,
    Workers,
)
from gslb.model.units import Duration, DurationRange, Size, SizeRange

SERVICES_MAX = 10_000
ZONES_MAX = 10_000
RECORDS_MAX = 100_000
REDIS_MAX = 16
NAMESERVERS_MAX = 13
NAMESERVER_ADDRESSES_MAX = 8
UPDATE_KEYS_MAX = 64
SECONDARIES_MAX = 16
CORRECTIONS_MAX = 10_000
# The limit on the keys of one edge or region.
NODE_KEYS_MAX = 64


# Nodes


class StateSection(Section):
    """State that nodes share, and what they keep over a restart."""

    redis: Annotated[tuple[RedisUrl, ...], MaxLen(REDIS_MAX)] = Field(
        (),
        description=(
            "URLs of the Redis servers through which nodes share state, at different sites; without "
            "any, state isn't shared"
        ),
    )
    require_signatures: bool = Field(
        default=True,
        description="whether reports without a valid signature are ignored, if there is a "
        "`secrets.cluster`; false while a running cluster gets its first key",
    )
    sessions_redis: RedisUrl | None = Field(
        None,
        description=(
            "a separate Redis for the records of sticky sessions; default: all of `redis`, with "
            "at most 50,000 records each"
        ),
    )
    directory: FilePath = Field(
        "../.gslb",
        validate_default=True,
        description="the directory for state that survives a restart: see docs/concepts/state.md",
    )


class GeoSection(Section):
    """How clients are located."""

    database: Annotated[FilePath | None, Hint(default="the bundled database")] = Field(
        str(geo_database()),
        description="a City or Country database in the GeoIP2 schema, such as GeoLite2; with "
        "`null`, clients have no location and `nearest` keeps the configured order",
    )
    asn_database: FilePath | None = Field(
        None,
        description="a database of AS numbers in the schema of GeoLite2-ASN, for the policy `asn`",
    )
    corrections: Annotated[dict[Network, CorrectionSection], MaxLen(CORRECTIONS_MAX)] = Field(
        {},
        description=(
            "the actual locations of client networks, for all policies; the most specific network "
            "applies"
        ),
    )


class DnsSection(Section):
    """The authoritative DNS server of an edge."""

    listen: Annotated[tuple[Listen, ...], MaxLen(LISTENS_MAX)] = Field(
        ("127.0.0.1:5300",),
        description="where DNS queries are answered, over UDP and TCP; `0.0.0.0:53` and "
        "`[::]:53` are all addresses, also those that the machine gets later",
    )
    public_addresses: Annotated[tuple[Address, ...], MaxLen(NAMESERVER_ADDRESSES_MAX)] = Field(
        (),
        description="where witnesses reach this edge alone, on port 53: see "
        "docs/reference/witnesses.md; default: the addresses of its name server, or those in `listen`",
    )
    rate_limit: Annotated[
        Size,
        SizeRange("1KiB", "1GiB"),
        or_keyword("unlimited", UNLIMITED_BYTES),
        WrittenAs(Size, Literal["unlimited"]),
        Hint("size, 1KiB to 1GiB, or `unlimited`", "`64KiB`"),
    ] = Field(
        64 << 10,
        description="response rate limiting: what a /24 or /48 gets over UDP each second, beyond "
        "three times the size of its queries: see docs/reference/dns.md",
    )
    query_log: QueryLog | None = Field(
        None, description="a log of a sample of the queries: see docs/reference/logs.md"
    )


class FrontDoorSection(Section):
    """The HTTP front door of an edge, which redirects or forwards requests to a region."""

    listen: Listeners = Field(
        (),
        description="where HTTP requests are accepted; without a listener, the front door is off",
    )
    mode: FrontDoorMode = Field(
        "auto", description="for services without a `frontdoor.mode` of their own"
    )
    max_rate: Annotated[int, Ge(1), Le(1_000_000)] | None = Field(
        None,
        description=(
            "the requests per second that each worker forwards; beyond that, it redirects those "
            "for which a redirect is safe: see docs/reference/frontdoor.md; default: no limit"
        ),
    )
    buffers: Buffers = Field(Buffers(), description="memory for requests and their responses")
    timeouts: Timeouts | None = Field(
        None,
        description=(
            "timeouts of forwarded requests; default: slightly longer than the longest ones of "
            "the regions"
        ),
    )
    response_headers: OwnResponseHeaders | None = Field(
        None, description="changes of the front door's own redirects and errors"
    )
    trusted_proxies: TrustedProxies = ()
    real_ip_header: RealIpHeader = "X-Forwarded-For"
    access_log: OptionalAccessLog = None

    @property
    def has_http2(self) -> bool:
        """Whether any listener has HTTP/2."""
        return any(listener.http2 for listener in self.listen)


class AdminSection(Section):
    """The admin API of an edge: status, metrics, reload."""

    listen: Listen = Field(EDGE_ADMIN, description="the address of the admin API and `/metrics`")


class EdgeSection(Section):
    """The settings of an edge."""

    workers: Workers = Field(
        "auto",
        description=(
            "the number of DNS workers, and of front door workers; `auto`: one per core, within "
            "the CPU quota and the memory limit; 0: the whole node is one process"
        ),
    )
    dns: DnsSection = Field(DnsSection(), description="the authoritative DNS server")
    frontdoor: FrontDoorSection = Field(
        FrontDoorSection(), description="the HTTP front door: see docs/reference/frontdoor.md"
    )
    admin: AdminSection = Field(
        AdminSection(), description="the admin API: status, metrics, reload"
    )


# Zones


class ZoneSection(Section):
    """A zone for which the edges are authoritative."""

    nameservers: Annotated[
        dict[Owner, Annotated[tuple[Address, ...], MaxLen(NAMESERVER_ADDRESSES_MAX)]],
        MinLen(1),
        MaxLen(NAMESERVERS_MAX),
    ] = Field(
        description="the zone's name servers, with the addresses of those inside the zone (glue)"
    )
    records: Annotated[tuple[RecordSection, ...], MaxLen(RECORDS_MAX)] = Field(
        (), description="static records; the addresses of services are not among them"
    )
    file: FilePath | None = Field(
        None,
        description=(
            "an RFC 1035 master file with more records; its SOA record provides the values that "
            "aren't set here"
        ),
    )
    updates: Annotated[
        tuple[UpdateKeySection, ...],
        MaxLen(UPDATE_KEYS_MAX),
        AfterValidator(different_keys),
    ] = Field(
        (),
        description=(
            "TSIG keys that may set records by dynamic updates, for example to obtain certificates"
        ),
    )
    secondaries: Annotated[
        tuple[SecondarySection, ...],
        MaxLen(SECONDARIES_MAX),
        AfterValidator(different_keys),
    ] = Field(
        (), description="other providers' servers that fetch this zone and answer for it, too"
    )
    dnssec: bool = Field(
        default=False,
        description="whether the zone is signed, with the key from `gslb dnssec init`: see "
        "docs/reference/dnssec.md",
    )
    contact: Contact = Field(
        "hostmaster",
        description="the mail address of the zone's administrator; without @ it is in the zone",
    )
    ttl: Ttl = Field(3600.0, description="TTL of records without their own, and of NS and SOA")
    refresh: SoaTime = Field(3600.0, description="SOA refresh")
    retry: SoaTime = Field(600.0, description="SOA retry")
    expire: SoaTime = Field(1_209_600.0, description="SOA expire")
    minimum: Ttl = Field(
        60.0, description="how long resolvers may cache negative answers (RFC 2308)"
    )


# Secrets, reloads and logs


def _validate_private_key(text: str) -> str:
    if not re.fullmatch("[0-9a-f]{64}", text):
        raise refusal(
            "this is not the private key of a node", "generate one with `gslb generate keys`"
        )
    return text


def _parse_public_keys(value: Any) -> tuple[str, ...]:
    keys = [value] if isinstance(value, str) else value
    if not isinstance(keys, list) or len(keys) > NODE_KEYS_MAX:
        raise refusal(
            "these are not public keys", f"write one, or a list of at most {NODE_KEYS_MAX}"
        )
    if not all(isinstance(key, str) and re.fullmatch("[A-Za-z0-9+/]{43}=", key) for key in keys):
        # Don't show the value: it may be a private key.
        raise refusal(
            "this is not the public key of a node", "generate one with `gslb generate keys`"
        )
    return tuple(keys)


PublicKeys = Annotated[
    tuple[str, ...],
    PlainValidator(_parse_public_keys),
    WrittenAs(str, list[str]),
    Hint("public key, or a list of them"),
]


class SecretsSection(Section):
    """Secrets of the cluster.

    Without `cluster`, nothing is signed. A node generates the other secrets if they are missing. In
    a list of keys, the first one signs, and all are accepted.
    """

    cluster: ClusterKeys = Field(
        (), repr=False, description="signs what nodes write to Redis; the same on every node"
    )
    node: Annotated[Secret, AfterValidator(_validate_private_key)] = Field(
        None,
        repr=False,
        description="signs what this host writes to Redis; different on each host: see `node_keys`",
    )
    cookie: Keys = Field(
        (),
        repr=False,
        description="signs session cookies and forwarded requests; the same on every node",
    )
    dns_cookie: ExactSecret = Field(
        None, repr=False, description="key of DNS cookies (RFC 7873); the same on every edge"
    )
    dnssec: FilePath = Field(
        "dnssec",
        validate_default=True,
        description="the directory with the DNSSEC keys; it has the same files on every edge",
    )


class ReloadSection(Section):
    """How a new configuration is rolled out."""

    moves_max: Percentage = Field(
        0.2,
        description=(
            "the largest share of a service's clients that a reload may move to other regions; "
            "100%: all"
        ),
    )
    canary: Annotated[Duration, DurationRange("0s", "1h")] = Field(
        60.0,
        description=(
            "how long a node watches its clients with a new configuration before it passes; "
            "0s: it passes as soon as it has started"
        ),
    )


class LogSection(Section):
    """The log."""

    format: Literal["text", "json"] = Field("text", description="`text` or `json` lines")
    level: Literal["debug", "info", "warning", "error"] = Field(
        "info", description="the lowest level that is logged"
    )


def _validate_safety_rule(rule: SafetyRule) -> SafetyRule:
    if not rule.keep_up and not rule.capacity:
        raise refusal("this rule has no condition", "write keep_up: 1, or min_capacity: 50%")
    return rule


class ClusterFile(Section):
    """`gslb.yaml`: the settings for all nodes."""

    cluster: Name = Field(description="the cluster's name; every key in Redis begins with it")
    state: StateSection = Field(
        {}, validate_default=True, description="shared and persistent state"
    )
    geo: GeoSection = Field(GeoSection(), description="how clients are located")
    edge: EdgeSection = Field(EdgeSection(), description="the settings of all edges")
    edges: Annotated[dict[Name, EdgeSection], MaxLen(REGIONS_MAX)] = Field(
        {},
        description="for each edge, what differs from `edge`; without any, every name is accepted",
    )
    admin: AdminAccess = Field(
        AdminAccess(), description="who may use the admin API of all nodes, and its TLS"
    )
    acme: AcmeSection = Field(
        AcmeSection(), description="the certificate authority for `certificates: auto`"
    )
    probe: ProbeOptions = Field(ProbeOptions(), description="how edges probe regions")
    zones: Annotated[dict[HostName, ZoneSection], MaxLen(ZONES_MAX)] = Field(
        {}, description="the zones that the edges answer for"
    )
    services: Annotated[dict[HostPattern, ServiceSection], MaxLen(SERVICES_MAX)] = Field(
        {},
        description=(
            "the host names that are steered to regions; one that begins with `*.` is a wildcard"
        ),
    )
    safety: Annotated[
        tuple[Annotated[SafetyRule, AfterValidator(_validate_safety_rule)], ...],
        Strict(False),
        MaxLen(64),
    ] = Field((), description="rules that no override may break without `--break-glass`")
    alerts: AlertsSection = Field(
        AlertsSection(), description="alert rules and receivers: see docs/howto/alerts.md"
    )
    secrets: SecretsSection = Field(
        {}, validate_default=True, description="the keys of the cluster"
    )
    node_keys: Annotated[dict[Name, PublicKeys], MaxLen(2 * REGIONS_MAX)] = Field(
        {},
        description=(
            "the public keys of each edge and region, so that no host can impersonate another; "
            "`gslb generate keys` generates them, see docs/concepts/state.md"
        ),
    )
    reload: ReloadSection = Field(
        ReloadSection(), description="what a reload may change for clients without a confirmation"
    )
    log: LogSection = Field(LogSection(), description="the node's own log")
    tracing: Tracing | None = Field(
        None, description="OpenTelemetry spans of HTTP requests: see docs/howto/tracing.md"
    )
