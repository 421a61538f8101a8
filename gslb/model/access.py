"""Which clients may send requests: by their addresses, their certificates and their logins."""

from __future__ import annotations

import ipaddress
from bisect import bisect_right
from collections.abc import Iterable
from dataclasses import dataclass

from gslb.model.passwords import BasicAuth
from gslb.model.sign_on import ForwardAuth

Auth = BasicAuth | ForwardAuth

_IPV4_COUNT = 1 << 32


def _position(address: ipaddress.IPv4Address | ipaddress.IPv6Address) -> int:
    """Number all addresses. Those of IPv4 are negative, so that `::/0` doesn't contain them."""
    return int(address) - _IPV4_COUNT if address.version == 4 else int(address)


@dataclass(frozen=True, slots=True)
class NetworkSet:
    """A set of IPv4 and IPv6 networks, in which an address is found by binary search.

    Attributes:
        bounds: For each range in order, the position of its first address and that after its last.
    """

    bounds: tuple[int, ...] = ()

    @classmethod
    def of(cls, networks: Iterable[str]) -> NetworkSet:
        """Compile valid networks. An IPv4-mapped one (`::ffff:10.0.0.0/104`) means IPv4."""
        ranges = []
        for network in map(ipaddress.ip_network, networks):
            first = network.network_address
            if first.version == 6 and first.ipv4_mapped is not None:
                first = first.ipv4_mapped
            start = _position(first)
            ranges.append((start, start + (1 << (network.max_prefixlen - network.prefixlen))))

        bounds: list[int] = []
        for start, end in sorted(ranges):
            if bounds and start <= bounds[-1]:
                bounds[-1] = max(bounds[-1], end)
            else:
                bounds += start, end
        return cls(tuple(bounds))

    def __contains__(self, address: ipaddress.IPv4Address | ipaddress.IPv6Address) -> bool:
        return bisect_right(self.bounds, _position(address)) % 2 == 1

    def includes(self, other: NetworkSet) -> bool:
        """Return whether all addresses of `other` are in this set."""
        for start, end in zip(other.bounds[::2], other.bounds[1::2], strict=True):
            index = bisect_right(self.bounds, start)
            if index % 2 == 0 or self.bounds[index] < end:
                return False
        return True


@dataclass(frozen=True, slots=True)
class AccessRule:
    """The keys `allow` and `deny`. Without `allow`, all clients that aren't denied are allowed."""

    allow: NetworkSet | None = None
    deny: NetworkSet = NetworkSet()

    def permits(self, client: ipaddress.IPv4Address | ipaddress.IPv6Address) -> bool:
        """Return whether a client may pass. An unknown one, which is 0.0.0.0, never may."""
        if client.is_unspecified or client in self.deny:
            return False
        return self.allow is None or client in self.allow


@dataclass(frozen=True, slots=True)
class AccessPolicy:
    """All that a route demands of a client.

    Attributes:
        networks: Where the client must be, or None for anywhere.
        requires_certificate: Whether it must have presented a certificate to this node.
        auth: How it must log in, if at all.
    """

    networks: AccessRule | None = None
    requires_certificate: bool = False
    auth: Auth | None = None

    @property
    def is_open(self) -> bool:
        return self == OPEN


OPEN = AccessPolicy()
