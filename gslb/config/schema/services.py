"""The schema of the names that edges answer for: steered services, and the records of zones."""

import math
import re
from collections.abc import Mapping
from dataclasses import dataclass
from functools import partial
from typing import Annotated, Any, Literal, TypedDict

from annotated_types import Ge, Le, MaxLen, MinLen
from pydantic import AfterValidator, Field, PlainValidator, Strict, model_validator

from gslb.common.patterns import WILDCARDS_MAX
from gslb.config.schema import plugins
from gslb.config.schema.region import ADDRESSES_MAX, Check, RegionFile
from gslb.config.schema.service_routes import HttpSection
from gslb.edge.dns.records import TYPES, type_name, type_number
from gslb.health.checks.http import HttpCheck
from gslb.model import FrontDoorMode, OutageRule, Policy, WhenAllDown
from gslb.model.keys import (
    IN_FILES,
    Hint,
    Internal,
    Section,
    ShortForm,
    WrittenAs,
    fitting,
    refusal,
)
from gslb.model.regions import REGIONS_MAX, has_path
from gslb.model.steering import DEFAULT_OUTAGE_RULE
from gslb.model.types import (
    Address,
    HostName,
    HostPattern,
    Name,
    Network,
    RegionFailback,
    Resolver,
    TsigSecret,
    Ttl,
    UrlPattern,
    host_name,
)
from gslb.model.units import Duration, DurationRange, Share, ShareRange
from gslb.steering.policy import POLICIES
from gslb.steering.region_rules import check_locations
from gslb.steering.restrictions import follows_leader

# The limit on the aliases of one service. Every route for the service matches them, too.
ALIASES_MAX = 100
CHAIN_MAX = 16
# Longer than most restarts, and shorter than the 30 s after which Patroni promotes a standby.
FAILOVER_DELAY_S = 25.0
FALLBACK_MAX = 8
RDATA_MAX = 65_535
# A contact must fit into one label, with room for the dots in it.
CONTACT_MAX = 62
UPDATE_NAMES_MAX = 64
NOTIFY_MAX = 16
SECONDARY_NETWORKS_MAX = 64
NAMESPACES_MAX = 256
STATIC_CLAIMS_MAX = 10_000

NamespacePattern = Annotated[
    str,
    fitting(
        re.compile(r"[a-z0-9*-]{1,63}").fullmatch,
        "is not the name of a namespace",
        "write shop, or a pattern such as team-*",
    ),
    fitting(
        lambda pattern: pattern.count("*") <= WILDCARDS_MAX,
        f"has more than {WILDCARDS_MAX} wildcards",
        "one * stands for any number of characters",
    ),
    Hint("namespace"),
]


class DrillRequestSection(Section):
    """The request with which a drill checks a region, and the responses that count as success."""

    path: str = Field("/", description="the path, with a query if needed")
    expect: str | int = Field(
        "200-399",
        description=(
            "the statuses that count as success: `200`, `200-299`, or a comma-separated list"
        ),
    )
    body: str = Field("", description="text that the first 64 KiB of the body must contain")

    @model_validator(mode="after")
    def _validate(self) -> DrillRequestSection:
        try:
            self.check()
        except ValueError as error:
            raise refusal(str(error), "write {path: /login, expect: 200-299}") from None
        return self

    def check(self) -> HttpCheck:
        return HttpCheck(path=self.path, expect=self.expect, body=self.body)


class ServiceFrontDoorSection(Section):
    """What the front door does with the requests for a service."""

    mode: FrontDoorMode | None = Field(
        None,
        description=(
            "`auto` redirects people who open a page, and forwards all other requests; `redirect` "
            "and `proxy` do only one of them; default: `edge.frontdoor.mode`, but `redirect` for "
            "a list of download mirrors, and `proxy` for a service with `auth.forward`"
        ),
    )


class TtlSection(Section):
    """The TTL of a service's answers."""

    min: Ttl = Field(
        5.0, description="the TTL while the state of a region is changing; at most `max`"
    )
    max: Ttl = Field(10.0, description="the TTL while nothing is changing")

    @model_validator(mode="after")
    def _lower_default_min(self) -> TtlSection:
        if self.min <= self.max or "min" in self.model_fields_set:
            return self
        return self.model_copy(update={"min": self.max})


@dataclass(frozen=True, slots=True)
class AllDown:
    """What to answer when no region is up; `fallback`: literal addresses."""

    __pydantic_config__ = IN_FILES

    kind: Annotated[WhenAllDown, Internal()] = WhenAllDown.FALLBACK
    fallback: Annotated[tuple[Address, ...], MinLen(1), MaxLen(FALLBACK_MAX)] = ()


class _FallbackForm(TypedDict):
    fallback: list[str]


def _parse_when_all_down(value: Any) -> AllDown:
    keywords = [kind.value for kind in WhenAllDown if kind is not WhenAllDown.FALLBACK]
    parsed = plugins.validate(AllDown, value) if isinstance(value, Mapping) else None
    if value == WhenAllDown.FALLBACK or (parsed is not None and not parsed.fallback):
        raise refusal("fallback has no address", "write {fallback: [192.0.2.80]}")
    if parsed is None and value not in keywords:
        choices = f"{plugins.suggest(str(value), keywords)}, {{fallback: [addresses]}}"
        raise refusal("this is not a valid value for when_all_down", choices)
    return parsed or AllDown(WhenAllDown(value))


_Policy = Annotated[
    Any,
    PlainValidator(partial(plugins.from_config, POLICIES)),
    WrittenAs(POLICIES),
    Hint("[policy](steering.md)"),
]
Chain = Annotated[tuple[_Policy, ...], MinLen(1), MaxLen(CHAIN_MAX)]


class LocationsSection(Section):
    """Policy chains that replace ``steering`` by client location; the most specific one applies."""

    subdivisions: dict[str, Chain] = Field(
        {}, description="chains by ISO 3166-2 code, such as `US-CA`"
    )
    countries: dict[str, Chain] = Field({}, description="chains by ISO 3166-1 code, such as `DE`")
    continents: dict[str, Chain] = Field({}, description="chains by continent, such as `EU`")

    @model_validator(mode="after")
    def _validate_codes(self) -> LocationsSection:
        check_locations(self.subdivisions, self.countries, self.continents)
        return self

    def rule(self) -> dict[str, tuple[Policy, ...]]:
        """Return the chains, keyed as the steering engine looks them up."""
        kinds = {
            "subdivision": self.subdivisions,
            "country": self.countries,
            "continent": self.continents,
        }
        return {
            f"{kind} {code}": chain
            for kind, chains in kinds.items()
            for code, chain in chains.items()
        }


class OutageSection(Section):
    """When failed requests are an outage, which moves clients. All three limits must be reached."""

    error_rate: Annotated[Share, ShareRange("10%", "50%")] = Field(
        DEFAULT_OUTAGE_RULE.error_rate, description="at the servers, as a mean over client networks"
    )
    for_: Annotated[Duration, DurationRange("2s", "2m")] = Field(
        DEFAULT_OUTAGE_RULE.for_s,
        alias="for",
        description="how long the errors must last; choose more than a deployment takes",
    )
    min_networks: Annotated[int, Ge(1), Le(20)] = Field(
        DEFAULT_OUTAGE_RULE.min_networks,
        description=(
            "the client networks (/24 or /48) that must have errors, unless all clients do; alerts "
            "follow it. Below 5, a scanner can start trials and page you, so lower it only for "
            "private services"
        ),
    )

    def rule(self) -> OutageRule:
        return OutageRule(self.error_rate, self.for_, self.min_networks)


class ServiceSection(Section):
    """A host name that is steered: its answers are addresses of regions.

    `"*.apps.example.com"` stands for all names below apps.example.com that have no records.
    """

    regions: Annotated[tuple[Name, ...], MinLen(1), MaxLen(REGIONS_MAX)] = Field(
        description="the regions that serve it; the first is the primary"
    )
    aliases: Annotated[tuple[HostPattern, ...], Strict(False), MaxLen(ALIASES_MAX)] = Field(
        (),
        description=(
            "its public names, such as CNAMEs in other zones that point here; requests for them "
            "belong to this service. `gslb zone delegation ZONE --verify` finds missing ones"
        ),
    )
    customer_domains: bool = Field(
        default=False,
        description=(
            "whether `gslb domains add` may give it more public names: see docs/howto/tenants.md"
        ),
    )
    source: Literal["kubernetes"] | None = Field(
        None,
        alias="from",
        description=(
            "each of its names is answered with the regions whose clusters claim it: see "
            "docs/howto/kubernetes.md"
        ),
    )
    namespaces: Annotated[
        tuple[NamespacePattern, ...], Strict(False), MinLen(1), MaxLen(NAMESPACES_MAX)
    ] = Field(
        ("*",),
        description="the namespaces that may claim its names, required with `from`; `*` is anything",
    )
    static_claims: dict[
        Name, Annotated[tuple[HostPattern, ...], Strict(False), MaxLen(STATIC_CLAIMS_MAX)]
    ] = Field(
        {},
        description=(
            "for each region that is not Kubernetes, the names that it serves; the service's own "
            "name stands for all"
        ),
    )
    steering: Chain = Field(
        ("nearest",),
        validate_default=True,
        description="the chain of policies, each a name or `{name: {options}}`",
    )
    by_location: LocationsSection = Field(
        LocationsSection(),
        description=(
            "chains that replace `steering` for clients in certain locations; the most specific "
            "location applies"
        ),
    )
    addresses: dict[
        Name, Annotated[tuple[Address, ...], Strict(False), MinLen(1), MaxLen(ADDRESSES_MAX)]
    ] = Field(
        {},
        description=(
            "by region, the addresses in DNS answers for this service; default: those of the region"
        ),
    )
    families: Literal["apart", "together", "ipv4"] | None = Field(
        None,
        description=(
            "whether IPv6 addresses are answered if some region has none: `apart` steers each family "
            "on its own, even to a standby; `together` leaves them out; `ipv4` never answers them; "
            "default: like `apart`, but `failover` answers only the families of the region that serves"
        ),
    )
    urls: dict[Name, UrlPattern] = Field(
        {},
        description=(
            "by region, the URL that clients of this service are redirected to; if the service is "
            "a wildcard, its host may begin with `*.`, too; default: the region's `url`"
        ),
    )
    http: HttpSection | None = Field(
        None, description="its routes and logins in all regions; default: each region's `routes`"
    )
    frontdoor: ServiceFrontDoorSection = Field(
        ServiceFrontDoorSection(),
        description="whether the front door redirects or forwards: see docs/reference/frontdoor.md",
    )
    spillover: Literal["off", "outage", "always"] = Field(
        "outage",
        description=(
            "whether clients are moved from a region that passes its checks, but fails requests or "
            "is slow. `off`: never, which `leader` and `failback: manual` imply. `outage`: once "
            "the limits of the key `outage` are reached; for regions with their own logins or data. "
            "At a read-only standby, it can fail more writes than `off`, but far fewer requests. "
            "`always`: also for slowness and fewer errors, and a failed GET is retried in another "
            "region; only if any region can serve any request. See docs/concepts/outcomes.md"
        ),
    )
    outage: OutageSection = Field(OutageSection(), description="when failed requests move clients")
    overflow: dict[Name, tuple[Name, ...]] = Field(
        {},
        description=(
            "by region, the regions that take the clients that it gives up while it is up, as by "
            "spillover or a lower weight; the first one that is up and has room is used; "
            "default: the policies choose"
        ),
    )
    failback: RegionFailback = Field(
        "immediate",
        validate_default=True,
        description="the same as `failback` of a region, for this service alone",
    )
    close_on_failback: bool = Field(
        True,
        description=(
            "when a region gets its clients back, the others end their gRPC and HTTP/1.1 connections "
            "gracefully, so that clients ask DNS again: see docs/reference/failback.md"
        ),
    )
    failover_delay: Annotated[Duration, DurationRange("0s", "1h")] = Field(
        FAILOVER_DELAY_S,
        description=(
            "with `failback: manual`, how long a region must fail before its clients are moved. It "
            "must be shorter than an automatic promotion of the standby's database: see "
            "docs/reference/failback.md"
        ),
    )
    check: Check | None = Field(
        None,
        description=(
            "how this service is checked in each of its regions, such as `{type: http, path: "
            "/healthz}`; a failure takes only this service out of the region: see docs/reference/health.md"
        ),
    )
    tcp_pool: Name | None = Field(
        None,
        description=(
            "instead of a `check`, the pool of a TCP listener that serves it; the service is down "
            "in a region while that pool has no usable server: see docs/reference/tcp.md"
        ),
    )
    ttl: Annotated[TtlSection, ShortForm(lambda ttl: {"max": ttl}, Ttl)] = Field(
        TtlSection(), description="the range of the answers' TTL; `30s` is short for `{max: 30s}`"
    )
    when_all_down: Annotated[
        Any,
        PlainValidator(_parse_when_all_down),
        WrittenAs(Literal["all", "primary", "last_good"], _FallbackForm),
        Hint("`all`, `primary`, `last_good` or `{fallback: [addresses]}`"),
    ] = Field("all", validate_default=True, description="the answer if no region is up")
    objective: Annotated[Share, ShareRange("1%", "99.9999%")] | None = Field(
        None,
        description=(
            "the share of its requests that should succeed, such as `99.99%`; `gslb report` shows "
            "the error budget that is left"
        ),
    )
    drill: DrillRequestSection = Field(
        DrillRequestSection(), description="the request with which drills check a region"
    )

    @property
    def watched_regions(self) -> tuple[str, ...]:
        """The regions whose Kubernetes watchers may claim its names."""
        if self.source is None:
            return ()
        return tuple(region for region in self.regions if region not in self.static_claims)

    @property
    def uses_http(self) -> bool:
        """Whether its clients need routes, which those of a TCP pool don't."""
        return self.http is not None or self.tcp_pool is None

    def mirrors(self, regions: Mapping[str, RegionFile]) -> list[str]:
        """Return its regions that get only redirects. A path in `urls` makes a region one, too."""
        return [
            name
            for name in self.regions
            if name in regions and (regions[name].is_mirror or has_path(self.urls.get(name, "")))
        ]

    def own_mode(self, regions: Mapping[str, RegionFile]) -> FrontDoorMode | None:
        """Return its mode at the front door, or None if that of each edge applies."""
        if self.mirrors(regions):
            return "redirect"
        # The cookie and the callback URL of single sign-on are for the service's name.
        has_sign_on = self.http is not None and self.http.has_sign_on
        return self.frontdoor.mode or ("proxy" if has_sign_on else None)

    def is_active_passive(self, regions: Mapping[str, RegionFile]) -> bool:
        """Return whether two regions must never serve it at once."""
        failbacks_s = (regions[name].failback for name in self.regions if name in regions)
        return math.inf in (self.failback, *failbacks_s) or follows_leader(self.steering)


# Records of zones

_OWNER_LABEL = re.compile(r"[a-z0-9_]([a-z0-9_/-]{0,61}[a-z0-9_])?")


def _validate_owner(text: str) -> str:
    """Validate an owner name like ``@`` or ``*.apps``. It is relative unless it ends with a dot."""
    if text == "@":
        return text
    name = text.lower()
    labels = name.removesuffix(".").split(".")
    rest = labels[1:] if labels[0] == "*" else labels
    if not name.isascii():
        host_name(text)
    if (
        len(name) > 254
        or not all(_OWNER_LABEL.fullmatch(label) for label in rest)
        or not name.strip(".")
    ):
        remedy = (
            "write @ for the zone itself, www, *.apps, or a full name with its last dot: "
            "mail.example.com."
        )
        raise refusal(f"{text!r} is not a record's name", remedy)
    return name


def _validate_record_type(text: str) -> str:
    kind = text.upper()
    if kind == "SOA":
        remedy = "its values are the zone's contact, ttl, refresh, retry, expire and minimum"
        raise refusal("the SOA record is generated from the zone's settings", remedy)
    try:
        return type_name(type_number(kind))
    except ValueError:
        remedy = f"{plugins.suggest(kind, TYPES)}, and all others by number, such as TYPE65400"
        raise refusal(f"unknown record type {kind!r}", remedy) from None


Owner = Annotated[str, AfterValidator(_validate_owner), Hint("name in the zone")]


def _validate_contact(text: str) -> str:
    local, at, domain = text.partition("@")
    plain = text.isascii() and text.isprintable() and " " not in text and len(text) <= CONTACT_MAX
    if not plain or not local or bool(at) != bool(domain):
        raise refusal(
            f"{text!r} is not a mail address", "write hostmaster, or hostmaster@example.com"
        )
    if at:
        host_name(domain)
    return text


Contact = Annotated[str, AfterValidator(_validate_contact), Hint("mail address")]


class RecordSection(Section):
    """A static resource record."""

    name: Owner = Field(
        description=(
            "`@` for the zone itself, a name in the zone, or a full name with its last dot; `*` "
            "as its first label is a wildcard (RFC 4592)"
        )
    )
    type: Annotated[str, AfterValidator(_validate_record_type), Hint(f"{', '.join(TYPES)}, …")] = (
        Field(description="the record's type; write unlisted types by number, such as `TYPE65400`")
    )
    ttl: Ttl | None = Field(
        None, description="how long resolvers may cache it; default: the zone's `ttl`"
    )
    data: Annotated[str, MinLen(1), MaxLen(RDATA_MAX)] = Field(
        description=(
            "its data as in a zone file (RFC 1035 §5.1): `10 mail` for an MX; a TXT value needs no "
            "quotes"
        )
    )


# Dynamic updates


def _validate_owner_pattern(text: str) -> str:
    _validate_owner(text.replace("*", "x"))
    return text.lower()


def _validate_update_type(text: str) -> str:
    kind = _validate_record_type(text)
    if kind in {"ALIAS", "CNAME", "DNAME", "NS"}:
        raise refusal(f"{kind} records can't be set by updates", "write them into `records`")
    return kind


TsigAlgorithm = Literal["hmac-sha256", "hmac-sha384", "hmac-sha512"]


class SecondarySection(Section):
    """Servers that may transfer the zone (AXFR) and are notified of changes (NOTIFY).

    They are identified by a TSIG key (RFC 8945), by their addresses, or by both.
    """

    key: HostName | None = Field(None, description="the name of the key with which they sign")
    algorithm: TsigAlgorithm = Field("hmac-sha256", description="the algorithm of its signatures")
    secret: TsigSecret | None = Field(
        None, repr=False, description="its secret: base64, or a key file as `tsig-keygen` writes it"
    )
    addresses: Annotated[tuple[Network, ...], Strict(False), MaxLen(SECONDARY_NETWORKS_MAX)] = (
        Field(
            (),
            description=(
                "the addresses or networks from which they may fetch it; default: any, with the key"
            ),
        )
    )
    notify: Annotated[tuple[Resolver, ...], Strict(False), MaxLen(NOTIFY_MAX)] = Field(
        (), description="the addresses that are notified of each change, with a port if it isn't 53"
    )

    @model_validator(mode="after")
    def _is_identified(self) -> SecondarySection:
        if (self.key is None) != (self.secret is None):
            raise refusal(
                "a key needs a name and a secret",
                "write both `key` and `secret`, or only `addresses`",
            )
        if self.key is None and not self.addresses:
            raise refusal(
                "this entry allows no zone transfers",
                "write `key` and `secret`, `addresses`, or all",
            )
        return self


class UpdateKeySection(Section):
    """A TSIG key (RFC 8945), and the records that it may set by dynamic updates (RFC 2136)."""

    key: HostName = Field(description="the key's name, as the client has it")
    algorithm: TsigAlgorithm = Field("hmac-sha256", description="the algorithm of its signatures")
    secret: TsigSecret = Field(
        repr=False, description="its secret: base64, or a key file as `tsig-keygen` writes it"
    )
    names: Annotated[
        tuple[
            Annotated[str, AfterValidator(_validate_owner_pattern), Hint("name in the zone")], ...
        ],
        Strict(False),
        MinLen(1),
        MaxLen(UPDATE_NAMES_MAX),
    ] = Field(
        ("_acme-challenge", "_acme-challenge.*"),
        description="the names whose records it may set; `*` is anything",
    )
    types: Annotated[
        tuple[Annotated[str, AfterValidator(_validate_update_type), Hint("type of record")], ...],
        Strict(False),
        MinLen(1),
    ] = Field(("TXT",), description="the types that it may set")
    lifetime: Annotated[Duration, DurationRange("1m", "30d")] = Field(
        3600.0, description="how long a record stays if nobody deletes it"
    )


def different_keys[Key: SecondarySection | UpdateKeySection](
    keys: tuple[Key, ...],
) -> tuple[Key, ...]:
    """Reject two keys with the same name."""
    names = [entry.key for entry in keys if entry.key is not None]
    if len(names) != len(set(names)):
        raise refusal(
            "two of these keys have the same name", "write all of a key's names into one entry"
        )
    return keys
