"""The schema of a region's file."""

import re
from collections.abc import Iterable, Mapping
from typing import Annotated, Any, Literal
from urllib.parse import urlsplit

from annotated_types import Ge, Le, MaxLen, MinLen
from pydantic import AfterValidator, Field, PlainValidator, Strict, ValidationInfo, model_validator

from gslb.balancer.own_address import is_loopback
from gslb.config.schema import plugins
from gslb.config.schema.error_pages import ErrorPages
from gslb.config.schema.limits import LIMITS_MAX, LimitSection
from gslb.config.schema.listeners import Listeners, OptionalAccessLog, RealIpHeader, TrustedProxies
from gslb.config.schema.plugins import refusal_at
from gslb.config.schema.pool import PoolSection
from gslb.config.schema.routes import ResponseHeaders, RouteSection
from gslb.health.check import CHECKS, CheckRule
from gslb.health.checks.http import HttpCheck
from gslb.http.client_address import parse_address
from gslb.model import Buffering, Buffers, InternalAddresses, Listener, Location, Timeouts
from gslb.model.admin_access import REGION_ADMIN
from gslb.model.keys import Hint, Section, WrittenAs, refusal
from gslb.model.regions import has_path
from gslb.model.routes import BodySize
from gslb.model.types import (
    Address,
    BaseUrl,
    Country,
    HostPattern,
    Listen,
    Name,
    Network,
    Networks,
    RedisUrl,
    RegionFailback,
    Target,
    Workers,
)
from gslb.model.units import is_address
from gslb.steering.geo.centroids import centroid, continent

ADDRESSES_MAX = 64
# The number of targets is limited, because each one is probed.
TARGETS_MAX = 16
INTERNAL_MAX = 1000
GUARDED_MAX = 10_000
ROUTES_MAX = 10_000
POOLS_MAX = 1000

UPGRADES_MAX = 16
CONNECTIONS_MAX = 1_000_000

_PROTOCOL = re.compile(r"[a-z0-9!#$%&'*+.^_`|~-]{1,32}(/[a-z0-9!#$%&'*+.^_`|~-]{1,32})?")


def _validate_protocol(text: str) -> str:
    if not _PROTOCOL.fullmatch(text):
        raise refusal(
            f"{text!r} is not a protocol name",
            "write it in lower case as Upgrade has it: websocket",
        )
    if text in ("h2c", "tls", "http"):
        raise refusal(
            f"{text} can't be forwarded", "gslb could not read its requests: use HTTP/1.1"
        )
    return text


Protocol = Annotated[str, AfterValidator(_validate_protocol), Hint("protocol")]


class CorrectionSection(Section):
    """The actual location of a client network: at a region, or in a country."""

    region: Name | None = Field(
        None, description="the region where the network is; excludes the other keys"
    )
    country: Country | None = Field(None, description="the country")
    subdivision: Annotated[str, MaxLen(6), Hint("ISO 3166-2 code")] | None = Field(
        None, description="the subdivision with its country, such as `US-CA`"
    )
    latitude: Annotated[float, Ge(-90), Le(90)] | None = Field(
        None, description="degrees north; without coordinates, the centre of the country is used"
    )
    longitude: Annotated[float, Ge(-180), Le(180)] | None = Field(None, description="degrees east")

    @model_validator(mode="after")
    def _has_one_location(self) -> CorrectionSection:
        if self.region is not None and len(self.model_fields_set) == 1:
            return self
        if self.region is not None or self.country is None:
            raise refusal(
                "a network is either at a region or in a country",
                "write {region: NAME} or {country: DE}",
            )
        if self.subdivision and not re.fullmatch(
            re.escape(self.country) + "-[A-Z0-9]{1,3}", self.subdivision
        ):
            raise refusal(
                f"{self.subdivision!r} is not a subdivision of {self.country}",
                f"write {self.country}-…",
            )
        if (self.latitude is None) != (self.longitude is None):
            raise refusal("only one of latitude and longitude is set", "write both, or none")
        if self.latitude is None and centroid(self.country) is None:
            raise refusal(
                f"the centre of {self.country} is unknown", "write latitude and longitude, too"
            )
        return self

    def rule(self) -> Location:
        """Return the location of a correction that names a country."""
        assert self.country is not None  # _has_one_location has checked it
        latitude = self.latitude
        longitude = self.longitude
        if latitude is None or longitude is None:
            centre = centroid(self.country)
            assert centre is not None
            latitude = centre.latitude
            longitude = centre.longitude
        subdivision = (self.subdivision or "").partition("-")[2]
        return Location(latitude, longitude, self.country, continent(self.country), subdivision)


class InternalSection(Section):
    """The addresses of a region for internal clients."""

    networks: Annotated[tuple[Network, ...], MinLen(1), MaxLen(INTERNAL_MAX)] = Field(
        description="the networks of these clients"
    )
    addresses: Annotated[tuple[Address, ...], MinLen(1), MaxLen(ADDRESSES_MAX)] = Field(
        description=(
            "the addresses that they get; for an address family that is missing here, they get "
            "the region's own"
        )
    )

    def rule(self) -> InternalAddresses:
        return InternalAddresses(self.networks, *by_family(self.addresses))


def by_family(addresses: Iterable[str]) -> tuple[tuple[str, ...], tuple[str, ...]]:
    """Split addresses into those of IPv4 and those of IPv6."""
    addresses = tuple(addresses)
    ipv4 = tuple(address for address in addresses if ":" not in address)
    ipv6 = tuple(address for address in addresses if ":" in address)
    return ipv4, ipv6


# The balancer


class BalancerSection(Section):
    """The load balancer of a region's nodes."""

    workers: Workers = Field(
        "auto",
        description=(
            "worker processes; `auto`: one per core, within the CPU quota and the memory limit; "
            "0: the whole node is one process"
        ),
    )
    nodes: Annotated[int, Ge(1), Le(1000)] | None = Field(
        None,
        description=(
            "how many nodes should be running; fewer cause the ticket `node_missing`. Default: 1, "
            "but 2 for an hour after one of several has stopped"
        ),
    )
    listen: Annotated[Listeners, MinLen(1)] = Field(description="where HTTP is served")
    admin: Listen = Field(REGION_ADMIN, description="the address of the admin API and `/metrics`")
    trusted_proxies: TrustedProxies = ()
    real_ip_header: RealIpHeader = "X-Forwarded-For"
    trust_forwarded_host: bool = Field(
        False,
        description=(
            "accept any X-Forwarded-Host from `trusted_proxies`, and not only configured names; "
            "they must then replace a client's own"
        ),
    )
    access_log: OptionalAccessLog = None
    client_connections: Annotated[int, Ge(1), Le(CONNECTIONS_MAX)] | None = Field(
        None,
        description=(
            "the maximum number of connections from one client (an IPv4 address or an IPv6 /64) "
            "to each worker: see docs/reference/proxy.md; default: no limit while the worker has room"
        ),
    )
    upgrades: Annotated[tuple[Protocol, ...], MaxLen(UPGRADES_MAX)] = Field(
        ("websocket",),
        description="protocols that a client's connection may be upgraded to; `[]`: none",
    )
    timeouts: Timeouts = Field(Timeouts(), description="timeouts of a request")
    buffers: Buffers = Field(
        Buffers(), description="memory and disk space for requests and responses"
    )
    body_bytes_max: BodySize = Field(
        0,
        alias="max_body_size",
        description="a request with a larger body gets 413; default: no limit",
    )
    allow: Networks = Field(
        (),
        description="only clients in these networks are served: see docs/reference/routing.md; default: all",
    )
    deny: Networks = Field(
        (), description="clients in these networks are refused, even if they are in `allow`"
    )
    error_pages: ErrorPages = Field(
        {},
        description="files that replace the JSON of gslb's own errors: see docs/reference/proxy.md",
    )
    response_headers: ResponseHeaders | None = Field(
        None,
        description="changes of the responses of all routes, and of gslb's errors and redirects",
    )
    routes: Annotated[tuple[RouteSection, ...], MaxLen(ROUTES_MAX)] = Field(
        (),
        description=(
            "which pool gets which requests: the first match applies; without any, the only pool "
            "gets all, unless it is for TCP"
        ),
    )
    limits: Annotated[dict[Name, LimitSection], MaxLen(LIMITS_MAX)] = Field(
        {}, description="rate limits and concurrency limits: see docs/reference/limits.md"
    )
    limits_redis: RedisUrl | None = Field(
        None,
        description=(
            "the Redis that counts limits with `scope: shared`; default: the first of `state.redis`"
        ),
    )
    region_failover: Literal["proxy", "redirect", "refuse"] = Field(
        "proxy",
        description=(
            "what happens to requests while the region drains or has no servers: `proxy` forwards "
            "them to the client's next best region, `redirect` redirects them there, `refuse` "
            "serves or refuses them here"
        ),
    )
    pools: Annotated[dict[Name, PoolSection], MinLen(1), MaxLen(POOLS_MAX)] = Field(
        description="servers that serve the same requests"
    )

    @property
    def has_http2(self) -> bool:
        """Whether any listener or pool has HTTP/2."""
        pools = self.pools.values()
        return any(one.http2 for one in self.listen) or any(pool.http2 for pool in pools)

    @property
    def tcp_pools(self) -> set[str]:
        """The pools to which TCP listeners forward connections."""
        return {listener.pool for listener in self.listen if listener.pool}

    def buffering(self, route_buffer: bool | None, pool_name: str) -> Buffering:
        """Return how the bodies of a route with this `buffer` and this pool are buffered."""
        pool = self.pools[pool_name]
        return Buffering.of(route_buffer, pool.buffer, http2=pool.http2)

    def http_listeners(self, name: str | None = None) -> list[Listener]:
        """Return the listeners that serve routes: all, or those with this name."""
        serving = [one for one in self.listen if not (one.pool or one.redirect)]
        return [one for one in serving if name is None or one.name == name]


# A balancer that is not ours


def _parse_check(value: Any, info: ValidationInfo) -> CheckRule:
    if not isinstance(value, Mapping):
        raise refusal(
            "this is not a check",
            f"write {{type: http, path: /healthz}}, or {', '.join(CHECKS.known())}",
        )
    # A redirect says nothing about this target, whereas a rate limit shows that it is alive.
    if value.get("type") == "http":
        value = {"expect": "200-299,429", **value}
    return plugins.build_check(CheckRule, value, info.context)


Check = Annotated[Any, PlainValidator(_parse_check), WrittenAs(CheckRule), Hint("check")]
# Servers and buckets that don't list their directories respond with 403.
_MIRROR_CHECK = CheckRule(HttpCheck(method="HEAD", expect="200-399,403,429"))


class RegionFile(Section):
    """A region's file.

    It has `addresses` and a `balancer`; or, if another balancer serves the region, `targets` and
    a `check`. A download mirror needs none of them: see docs/howto/mirrors.md.
    """

    region: Name = Field(description="the region's name")
    location: Location = Field(description="the region's geographic location")
    addresses: Annotated[tuple[Address, ...], MinLen(1), MaxLen(ADDRESSES_MAX)] = Field(
        (),
        description="the IPv4 and IPv6 addresses in DNS answers; each is probed, and omitted if it fails",
    )
    targets: Annotated[tuple[Target, ...], MinLen(1), MaxLen(TARGETS_MAX)] = Field(
        (),
        description="the addresses or host names of a balancer other than gslb: see docs/reference/region-states.md",
    )
    answer: Literal["addresses", "cname"] = Field(
        "addresses",
        description=(
            "what DNS answers for a host name among `targets`: its addresses, or a CNAME to it "
            "where the service's name has no other records (a zone's own name always has some)"
        ),
    )
    written_check: Check | None = Field(
        None,
        alias="check",
        description=(
            "how edges and region nodes check each of the `targets`, such as `{type: http, path: "
            "/healthz}`; default for a download mirror: a HEAD request for its `url`"
        ),
    )
    guarded_services: Annotated[tuple[HostPattern, ...], Strict(False), MaxLen(GUARDED_MAX)] = (
        Field(
            (),
            description=(
                "the services whose guards and `request_headers.remove` the balancer of `targets` "
                "has, too: see docs/reference/guards.md"
            ),
        )
    )
    internal: InternalSection | None = Field(
        None,
        description=(
            "other addresses in DNS answers for clients in some networks, such as a company's own"
        ),
    )
    url: BaseUrl = Field(
        description=(
            "the URL that clients are redirected to, and that edges probe; with a path, the "
            "region is a download mirror"
        )
    )
    allow_plaintext: bool = Field(
        False,
        description=(
            "other nodes may forward HTTPS requests to a public URL of this region that has "
            "`http`, because the network between them is your own"
        ),
    )
    keep_scheme: bool = Field(
        False,
        description="the front door redirects HTTP clients to `http`, although `url` has `https`",
    )
    capacity: Annotated[float, Ge(0), Le(1e9)] = Field(
        0.0, description="requests a second that the region can serve; 0: unknown"
    )
    failback: RegionFailback = Field(
        "immediate",
        validate_default=True,
        description="when the region gets new clients after it was down; `manual`: after `gslb undrain`",
    )
    balancer: BalancerSection | None = Field(
        None, description="the load balancer of the region's nodes"
    )

    @model_validator(mode="after")
    def _has_no_unused_keys(self) -> RegionFile:
        for key in ("keep_scheme", "guarded_services"):
            if self.balancer is not None and getattr(self, key):
                raise refusal_at((key,), f"{key!r} can't be combined with 'balancer'", "remove it")
        dns_keys = self.model_fields_set & {"answer", "internal"}
        if dns_keys and self.is_mirror and not self.addresses:  # else `balancer` is missing
            remedy = "remove this key; or give the region `targets`, and a `url` without a path"
            raise refusal_at((min(dns_keys),), "DNS never answers for a download mirror", remedy)
        return self

    @model_validator(mode="after")
    def _has_one_balancer(self) -> RegionFile:
        if self.balancer is not None and self.targets:
            message = "the region has a `balancer` of gslb, and `targets` that another one serves"
            raise refusal_at(("targets",), message, "remove one of them")
        if self.balancer is None and self.addresses and not self.targets:
            remedy = (
                "write it; or if another balancer serves the region, targets: [its addresses] and "
                "check: {…}"
            )
            raise refusal_at(("balancer",), "'balancer' is missing", remedy)
        needed, other = ("check", "addresses") if self.balancer is None else ("addresses", "check")
        if getattr(self, other):
            beside = "targets" if self.targets else "balancer"
            raise refusal_at((other,), f"{other!r} can't be combined with {beside!r}", "remove it")
        if not getattr(self, needed):
            fields = {one.alias or name: one for name, one in type(self).model_fields.items()}
            remedy = f"write it: {fields[needed].description}"
            raise refusal_at((needed,), f"{needed!r} is missing", remedy)
        if self.answer == "cname" and (len(self.targets) != 1 or not self.named_targets):
            message = "a CNAME points to one host name, but `targets` has others"
            raise refusal_at(("answer",), message, "write one name there, or answer: addresses")
        return self

    @model_validator(mode="after")
    def _has_usable_url(self) -> RegionFile:
        if conflict := self.url_conflict(self.url):
            raise refusal_at(("url",), *conflict)
        return self

    def url_conflict(self, url: str) -> tuple[str, str] | None:
        """Return a message and a remedy if clients can't be redirected to this URL of the region."""
        if self.balancer is not None and has_path(url):
            return "the URL of a region with a `balancer` can't have a path", "remove the path"
        if self.keep_scheme and (url.startswith("http:") or urlsplit(url).port):
            return (
                "`keep_scheme` needs a URL with https and without a port",
                f"write such a URL, or remove `keep_scheme` from {self.region}",
            )
        return None

    @property
    def is_mirror(self) -> bool:
        """Whether it is somebody else's server, which clients can use only by its URL."""
        return self.balancer is None and (not self.targets or has_path(self.url))

    @property
    def check(self) -> CheckRule | None:
        """The check of a region without a balancer of gslb."""
        return self.written_check or (_MIRROR_CHECK if self.is_mirror else None)

    @property
    def probed_targets(self) -> tuple[str, ...]:
        """`targets`, which for a download mirror default to the host of its URL."""
        if self.targets or self.balancer is not None:
            return self.targets
        return (urlsplit(self.url).hostname or "",)

    @property
    def is_probed_by_address(self) -> bool:
        """Whether probes go to each address. They don't if `url` says that nodes use another one."""
        host = urlsplit(self.url).hostname or ""
        address = parse_address(host)
        if self.balancer is None or (address is None and not is_loopback(host)):
            return True
        return str(address) in self.addresses

    @property
    def named_targets(self) -> tuple[str, ...]:
        """The targets that are host names, and so have to be resolved."""
        return tuple(target for target in self.probed_targets if not is_address(target))

    @property
    def literal_targets(self) -> tuple[str, ...]:
        """The targets that are IP addresses."""
        return tuple(filter(is_address, self.probed_targets))

    @model_validator(mode="after")
    def _has_families(self) -> RegionFile:
        """Ensure that whether an address family has an answer doesn't depend on the client."""
        if self.named_targets:
            return self  # DNS decides: see Region.for_internal_clients
        outside = by_family(self.addresses or self.targets)
        inside = by_family(self.internal.addresses if self.internal is not None else ())
        for own, internal, kind in zip(outside, inside, ("IPv4", "IPv6"), strict=True):
            if internal and not own:
                raise refusal(
                    f"internal clients get an {kind} address, others none",
                    "write one for all clients",
                )
        return self
