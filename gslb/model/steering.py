"""The data types of steering: policies, services and decisions."""

import math
from collections.abc import Container, Hashable, Iterable, Mapping
from collections.abc import Set as AbstractSet
from dataclasses import dataclass, field, replace
from enum import StrEnum
from typing import ClassVar, NamedTuple, Protocol

from gslb.model.regions import Client, ClientNetwork, Region, authority

# A decision rotates through at most this many answers, so that whole percentages are exact.
ALTERNATIVES_MAX = 100


class State(StrEnum):
    """The state of a region or a server, best first."""

    UP = "up"
    UNKNOWN = "unknown"
    DRAINING = "draining"
    DOWN = "down"


@dataclass(frozen=True, slots=True)
class Candidate:
    """A region that may be in the answer, with its state."""

    region: Region
    state: State


class Note(NamedTuple):
    """A line of a decision's trace: why ``stage``, such as "health", kept or removed a region."""

    stage: str
    region: str
    kept: bool
    reason: str


@dataclass(frozen=True, slots=True)
class PolicyResult:
    """The result of a policy.

    Attributes:
        candidates: The remaining candidates, best first.
        hashed: Whether the result depends on the hash of the client's prefix. If so, the answer's
            scope is at least that prefix.
        alternatives: The orderings to use in turn (``weighted`` with ``by: answer``), or () if
            there is only one.
        address_limit: The maximum number of addresses in an answer if the policy limited the
            candidates, otherwise 0.
    """

    candidates: tuple[Candidate, ...]
    notes: tuple[Note, ...] = ()
    hashed: bool = False
    valid_until: float = math.inf
    alternatives: tuple[tuple[Candidate, ...], ...] = ()
    address_limit: int = 0


class Policy(Protocol):
    """Ranks or filters regions. A policy is a frozen dataclass whose fields are its options.

    The client's network reaches `apply` only as ``view``, the result of `classify`, which depends
    on the Plan alone. Equal views get equal answers, and there are few different views, so answers
    are computed once per client class. The implementations are in steering/policies/.
    """

    __slots__ = ()
    name: ClassVar[str]

    def classify(self, network: ClientNetwork, regions: tuple[Region, ...]) -> Hashable:
        """Return all that this policy needs to know about the client's network, or None."""
        return None

    def apply(
        self, candidates: tuple[Candidate, ...], view: Hashable, client: Client
    ) -> PolicyResult:
        """Rank or filter ``candidates``. If there are any, at least one must remain."""


class WhenAllDown(StrEnum):
    """What an answer contains if no region of a service is up."""

    ALL = "all"
    PRIMARY = "primary"
    LAST_GOOD = "last_good"
    FALLBACK = "fallback"


class Spillover(StrEnum):
    """How far a service lets clients be moved from a region that is up, the strictest value first."""

    OFF = "off"
    OUTAGE = "outage"
    ALWAYS = "always"

    @classmethod
    def strictest(cls, services: Iterable[Service]) -> Spillover:
        """Return the value for requests that may be for any of these services."""
        values = {service.spillover for service in services}
        return next((value for value in cls if value in values), cls.OFF)


class OutageRule(NamedTuple):
    """When the failures of a service in a region are an outage: see health/passive/outage.py.

    A move may log users out, or send their writes to a read-only copy. A deployment that answers 502
    for some seconds costs less than that, and so does an error rate below the default.
    """

    error_rate: float = 0.2
    for_s: float = 10.0
    min_networks: int = 5

    @classmethod
    def strictest(cls, services: Iterable[Service]) -> OutageRule:
        """Return the highest thresholds, for requests that may be for any of these services."""
        return cls(*map(max, zip(*(service.outage for service in services), strict=True)))


DEFAULT_OUTAGE_RULE = OutageRule()


class ClaimReadiness(StrEnum):
    """Which backends of a claimed name have a ready endpoint."""

    ALL = "all"
    SOME = "some"
    NONE = "none"


class RegionClaim(NamedTuple):
    """How well a region serves a name that it claims.

    Attributes:
        share: The share of the name's clients for which it has endpoints.
        reason: Why it doesn't serve all of them, or "".
        forced: The state that an override for this name sets.
        weight: The share of the clients that an override for this name gives it.
    """

    region: str
    readiness: ClaimReadiness = ClaimReadiness.ALL
    share: float = 1.0
    reason: str = ""
    forced: State | None = None
    weight: float = 1.0


# All claims for one name. They don't contain the name, so names share their cached decisions.
Claims = tuple[RegionClaim, ...]
# The Kubernetes namespaces that claim each name. A name with only `static_claims` is missing.
NamespacesByName = Mapping[str, AbstractSet[str]]


def host_of(name: str) -> str:
    """Turn a host name or URL into a concrete one, by replacing its wildcard with "any"."""
    return name.replace("*", "any", 1)


def closest(name: str, names: Container[str]) -> str:
    """Look up a lower-case host name in ``names``: itself, the closest wildcard, or ""."""
    candidate = name
    while candidate not in names:
        _, _, name = name.partition(".")
        if not name:
            return ""
        candidate = f"*.{name}"
    return candidate


def below(name: str, wildcard: str) -> str:
    """Return the part of a name that a wildcard matches, or "any" if it doesn't match.

    For example, this is "shop" for shop.apps.example.com and ``*.apps.example.com``.
    """
    covers = wildcard.startswith("*") and name.endswith(wildcard[1:])
    return name.removesuffix(wildcard[1:]) if covers else "any"


@dataclass(frozen=True, slots=True)
class Service:
    """A host name whose answers are steered.

    Attributes:
        name: In lower case, without a trailing dot. A wildcard starts with ``*.``.
        chain: Its policies.
        fallback: The addresses to answer if ``when_all_down`` is "fallback".
        overflow: For each region, the regions that take the clients that it gives up while it is up.
        chains_by_location: Chains that replace ``chain``, by keys like "country DE".
        urls: URLs that replace those of the regions, by region.
        failback_s: Like that of a region, but only for this service.
        failover_delay_s: How long a region with a manual failback fails before its clients leave.
        home: For a region name, its region, which is the only answer while it can serve.
        users: For a region name, the services whose clients are redirected to it.
        ipv4_only: If not empty, ``families`` suppresses IPv6 for all clients. These are the regions
            without IPv6, or all regions for ``families: ipv4``.
        standby_chains: Those of its chains whose standbys get no clients by an address family that
            the primary lacks (steering/families.py). Empty unless it may have both families.
        aliases: Its public names, whose CNAMEs in other zones point here. DNS doesn't answer for
            them, so they are left out of ``repr``, from which a zone's serial is computed.
        takes_domains: Whether it has `customer_domains`.
        takes_claims: Whether it has `from: kubernetes`.
        is_active_passive: Whether two regions must never serve it at once, because it has the
            policy `leader`, or a manual failback of its own or of a region. No weight splits it.
        spillover: How far clients may be moved from a region that is up. OFF if it is active-passive.
        tcp_pool: The TCP pool whose state it follows in each region.
        claims: Empty in the Plan; see `with_claims`.
    """

    name: str
    regions: tuple[Region, ...]
    chain: tuple[Policy, ...]
    ttl_min_s: float = 5.0
    ttl_max_s: float = 10.0
    when_all_down: WhenAllDown = WhenAllDown.ALL
    fallback: tuple[str, ...] = ()
    overflow: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    chains_by_location: Mapping[str, tuple[Policy, ...]] = field(default_factory=dict)
    urls: Mapping[str, str] = field(default_factory=dict)
    failback_s: float = 0.0
    home: str = ""
    users: tuple[str, ...] = ()
    ipv4_only: tuple[str, ...] = ()
    standby_chains: tuple[tuple[Policy, ...], ...] = field(default=(), repr=False)
    aliases: tuple[str, ...] = field(default=(), repr=False)
    takes_domains: bool = field(default=False, repr=False)
    takes_claims: bool = field(default=False, repr=False)
    is_active_passive: bool = field(default=False, repr=False)
    spillover: Spillover = field(default=Spillover.OUTAGE, repr=False)
    outage: OutageRule = field(default=DEFAULT_OUTAGE_RULE, repr=False)
    failover_delay_s: float = field(default=0.0, repr=False)
    close_on_failback: bool = field(default=True, repr=False)
    tcp_pool: str | None = field(default=None, repr=False)
    claims: Claims = field(default=(), repr=False)

    def with_claims(self, claims: Claims) -> Service:
        """Return the service as it steers a name with these claims."""
        if not (claims and self.takes_claims):
            return self
        # During a reload, the claims may still be those of other regions.
        names = {region.name for region in self.regions}
        return replace(self, claims=tuple(claim for claim in claims if claim.region in names))

    def has_manual_failback_in(self, region: str) -> bool:
        """Whether the clients that leave a region return only when an operator says so."""
        own = (one for one in self.regions if one.name == region)
        return any(math.inf in (self.failback_s, one.failback_s) for one in own)

    @property
    def public_name(self) -> str:
        """The name in gslb's own requests: the first alias in another domain, or else ``name``.

        For example, www.example.com for www.gslb.example.com, but never the alias blog.example.com
        for www.example.com.
        """
        domain = "." + self.name.partition(".")[2]
        for alias in self.aliases:
            if alias[0] != "*" and not f".{alias}".endswith(domain):
                return alias
        return host_of(self.name)

    @property
    def region_names(self) -> frozenset[str]:
        return frozenset(region.name for region in self.regions)

    @property
    def is_wildcard(self) -> bool:
        return self.name[0] == "*"

    @property
    def is_ipv4(self) -> bool:
        """Whether it has `families: ipv4`."""
        return len(self.ipv4_only) == len(self.regions) > 0

    def has(self, family: int) -> bool:
        """Return whether clients get addresses of a family, 4 or 6.

        This depends only on the configuration, so it is the same for all clients.
        """
        has_addresses = any(region.addresses(family) or region.names for region in self.regions)
        return has_addresses and not (family == 6 and self.ipv4_only)

    def without(self, family: int) -> tuple[str, ...]:
        """Return the regions that lack an address family that other regions of the service have."""
        in_dns = [region for region in self.regions if not region.is_redirect_only]
        lacking = tuple(
            region.name for region in in_dns if not region.addresses(family) and not region.names
        )
        return lacking if len(lacking) < len(in_dns) else ()

    def url_of(self, region: Region) -> str:
        """Return the URL to which clients are redirected for a region. `below` fills in a ``*``."""
        return self.urls.get(region.name, region.url)

    def authority_of(self, region: Region) -> str:
        """Return the ``host[:port]`` of `url_of`."""
        return authority(self.url_of(region))


@dataclass(frozen=True, slots=True)
class Decision:
    """The regions for an answer, and the reasons for them.

    Attributes:
        outcome: "steered", "draining" (only draining regions are left), "all_down", "no_address"
            (no region has one of this family), "withheld" (the regions that serve have none),
            "unresolved" (none is known) or "restricted" (the client may get none of the regions that
            have one; see steering/restrictions.py).
        regions: The regions, in the order of the answer.
        alternatives: Complete answers to use in turn, if any.
        addresses: Literal addresses, if the fallback applies.
    """

    service: str
    outcome: str
    regions: tuple[Region, ...]
    ttl_s: int
    hashed: bool = False
    valid_until: float = math.inf
    alternatives: tuple[tuple[Region, ...], ...] = ()
    addresses: tuple[str, ...] = ()
    address_limit: int = 8
    trace: tuple[Note, ...] = ()

    @property
    def is_nodata(self) -> bool:
        """Whether the answer is empty, but no error. All clients then get the same."""
        return self.outcome in {"no_address", "withheld"}
