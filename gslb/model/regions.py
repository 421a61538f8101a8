"""Locations, regions and clients."""

import ipaddress
from collections.abc import Collection
from dataclasses import dataclass, field, replace
from typing import Annotated
from urllib.parse import urlsplit

from annotated_types import Ge, Le

from gslb.model.identifiers import service_key
from gslb.model.keys import Internal, NullIs, doc
from gslb.model.types import Country

TTL_MAX_S = 2**31 - 1  # RFC 2181 §8
MEMBERS_MAX = 2048  # the other nodes that a node keeps track of
REGIONS_MAX = 600  # as many as we have run: see "Many regions" in docs/reference/steering.md
Address = ipaddress.IPv4Address | ipaddress.IPv6Address
# RFC 1918, 6598 and 4193. Python's `is_private` also has the addresses for documentation.
_PRIVATE_NETWORKS = tuple(
    map(
        ipaddress.ip_network,
        ("10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16", "100.64.0.0/10", "fc00::/7"),
    )
)


def family_of(address: str) -> int:
    """Return the family of an IP address: 4 or 6."""
    return 6 if ":" in address else 4


def is_private(address: str) -> bool:
    """Return whether only hosts in the same network can reach an IP address."""
    parsed = ipaddress.ip_address(address)
    return any(parsed in network for network in _PRIVATE_NETWORKS)


@dataclass(frozen=True)  # without slots: see ProbeCommand
class OwnHost:
    """What the configuration says about the host of this node, for common/nat.py.

    Attributes:
        address: Its public IPv4 address, or None if that is unknown.
        ports: Those of this node's listeners, at which it would only reach itself.
    """

    address: str | None = None
    ports: frozenset[int] = frozenset()


UNKNOWN_HOST = OwnHost()


@dataclass(frozen=True, slots=True)
class Location:
    """The location of a region or a client."""

    latitude: Annotated[float, Ge(-90), Le(90), doc("degrees north")]
    longitude: Annotated[float, Ge(-180), Le(180), doc("degrees east")]
    country: Annotated[
        Country, NullIs(""), doc("the country; by default that of the nearest large city")
    ] = ""
    continent: Annotated[str, Internal()] = ""  # AF AN AS EU NA OC SA
    # ISO 3166-2 without the country, as "CA" for California
    subdivision: Annotated[str, Internal()] = ""


@dataclass(frozen=True, slots=True)
class InternalAddresses:
    """The addresses that replace a region's own for clients in some networks, by family."""

    networks: tuple[str, ...]  # in canonical form
    ipv4: tuple[str, ...] = ()
    ipv6: tuple[str, ...] = ()

    def of(self, family: int) -> tuple[str, ...]:
        """Return the addresses of a family, 4 or 6."""
        return self.ipv4 if family == 4 else self.ipv6

    def without(self, omitted: Collection[str]) -> InternalAddresses:
        """Leave out these addresses, unless none of their family would be left."""
        ipv4 = tuple(address for address in self.ipv4 if address not in omitted)
        ipv6 = tuple(address for address in self.ipv6 if address not in omitted)
        return replace(self, ipv4=ipv4 or self.ipv4, ipv6=ipv6 or self.ipv6)


@dataclass(frozen=True, slots=True)
class Region:
    """A region: where it is, and how clients reach it.

    Attributes:
        ipv4: Its IPv4 addresses, in canonical form.
        ipv6: Its IPv6 addresses, in canonical form.
        capacity: In requests per second, or 0 if unknown.
        failback_s: How long it gets no clients after a loss. If infinite, an operator decides.
        names: The host names among its targets. Their addresses are in the Status.
        alias: The host name to answer as a CNAME where a name has no other records, or "" to answer
            with addresses.
        of_service: The service whose own addresses these are; "" if they are the region's.
        keeps_scheme: Whether clients that come by HTTP are redirected to its URL with `http`.
        is_redirect_only: Set for a download mirror in `Service.regions`, which has no addresses there. In
            `Plan.regions` it has them, for its health checks.
    """

    name: str
    location: Location
    ipv4: tuple[str, ...]
    ipv6: tuple[str, ...]
    url: str
    capacity: float = 0.0
    internal: InternalAddresses | None = None
    failback_s: float = 0.0
    names: tuple[str, ...] = ()
    alias: str = ""
    of_service: str = ""
    keeps_scheme: bool = field(default=False, repr=False)
    is_redirect_only: bool = field(default=False, repr=False)

    @property
    def owner(self) -> str:
        """Whose addresses these are, as a key of `Status.addresses`."""
        return service_key(self.of_service, self.name) if self.of_service else self.name

    def addresses(self, family: int) -> tuple[str, ...]:
        """Return the published addresses of ``family``, which is 4 or 6."""
        return self.ipv4 if family == 4 else self.ipv6

    def for_internal_clients(self) -> Region:
        """Return the region with its internal addresses, in the families that all clients get."""
        internal = self.internal
        if internal is None:
            return self
        ipv4 = self.ipv4 and (internal.ipv4 or self.ipv4)
        ipv6 = self.ipv6 and (internal.ipv6 or self.ipv6)
        return replace(self, ipv4=ipv4, ipv6=ipv6)

    @property
    def authority(self) -> str:
        """The ``host[:port]`` of ``url``, as in a Host field."""
        return authority(self.url)


@dataclass(frozen=True, slots=True)
class RegionAddresses:
    """The current addresses of a region, if they differ from those in the Plan.

    Attributes:
        ttl_s: How long they may be cached at most.
        lost: 4 or 6 if the region is down for only this family, or is a download mirror without it; else 0.
        internal_omitted: The region's internal addresses that clients shouldn't get.
    """

    ipv4: tuple[str, ...] = ()
    ipv6: tuple[str, ...] = ()
    ttl_s: int = TTL_MAX_S
    lost: int = 0
    internal_omitted: tuple[str, ...] = ()

    def of(self, family: int) -> tuple[str, ...]:
        """Return the addresses of a family, 4 or 6."""
        return self.ipv4 if family == 4 else self.ipv6

    def packed(self, family: int) -> tuple[bytes, ...]:
        """Return the addresses of one family in the binary form of DNS records."""
        return tuple(ipaddress.ip_address(address).packed for address in self.of(family))


def authority(url: str) -> str:
    """Return the ``host[:port]`` of a URL in lower case, as in a Host field."""
    return urlsplit(url).netloc.lower()


def has_path(url: str) -> bool:
    """Return whether a URL leads below the root of its host."""
    return urlsplit(url).path not in {"", "/"}


# Clients


@dataclass(frozen=True, slots=True)
class ClientNetwork:
    """What policies know about a client's network.

    Attributes:
        cidrs: The configured networks that contain it, as written, the most specific first.
        asn: The number of its autonomous system, or 0 if unknown.
        is_private: Whether its addresses aren't routed on the Internet.
    """

    location: Location | None = None
    cidrs: tuple[str, ...] = ()
    asn: int = 0
    is_private: bool = False


@dataclass(frozen=True, slots=True)
class Client:
    """What steering knows about a client.

    Attributes:
        unit: The prefix by which it is hashed: its /24 (IPv4) or /48 (IPv6), as an integer that
            differs between the families.
        location: Only for traces. Decisions use the policies' views, which are derived from it.
        full: The regions that are up, but have no capacity for this client.
        family: 4 or 6, for the connection of an HTTP client. A DNS query specifies its own.
    """

    unit: int
    location: Location | None = None
    full: frozenset[str] = frozenset()
    family: int = 0
