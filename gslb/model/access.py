"""Which clients may send requests: by their addresses, their certificates and their logins."""

import ipaddress
from bisect import bisect_right
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from enum import Enum
from typing import Literal

_IPV4_COUNT = 1 << 32


def _position(address: ipaddress.IPv4Address | ipaddress.IPv6Address) -> int:
    """Number all addresses. Those of IPv4 are negative, so that `::/0` doesn't contain them."""
    return int(address) - _IPV4_COUNT if address.version == 4 else int(address)


def _address(position: int) -> ipaddress.IPv4Address | ipaddress.IPv6Address:
    if position < 0:
        return ipaddress.IPv4Address(position + _IPV4_COUNT)
    return ipaddress.IPv6Address(position)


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
            if isinstance(first, ipaddress.IPv6Address) and first.ipv4_mapped is not None:
                first = first.ipv4_mapped
            start = _position(first)
            ranges.append((start, start + (1 << (network.max_prefixlen - network.prefixlen))))
        return cls._merged(ranges)

    @classmethod
    def _merged(cls, ranges: Iterable[tuple[int, int]]) -> NetworkSet:
        bounds: list[int] = []
        for start, end in sorted(ranges):
            if bounds and start <= bounds[-1]:
                bounds[-1] = max(bounds[-1], end)
            else:
                bounds += start, end
        return cls(tuple(bounds))

    def _ranges(self) -> Iterable[tuple[int, int]]:
        return zip(self.bounds[::2], self.bounds[1::2], strict=True)

    def __or__(self, other: NetworkSet) -> NetworkSet:
        return self._merged((*self._ranges(), *other._ranges()))

    def __and__(self, other: NetworkSet) -> NetworkSet:
        # The ranges of one set never overlap, so any overlap is between the two sets.
        ranges = sorted((*self._ranges(), *other._ranges()))
        common, covered_to = [], -_IPV4_COUNT
        for start, end in ranges:
            if start < covered_to:
                common.append((start, min(end, covered_to)))
            covered_to = max(covered_to, end)
        return self._merged(common)

    def __contains__(self, address: ipaddress.IPv4Address | ipaddress.IPv6Address) -> bool:
        return bisect_right(self.bounds, _position(address)) % 2 == 1

    def networks(self) -> Iterator[ipaddress.IPv4Network | ipaddress.IPv6Network]:
        """Yield the fewest networks that have its addresses, in order."""
        for start, end in self._ranges():
            # The last IPv4 address and the first of IPv6 are neighbours.
            for first, last in (start, min(end, 0) - 1), (max(start, 0), end - 1):
                if first <= last:
                    yield from ipaddress.summarize_address_range(_address(first), _address(last))

    def includes(self, other: NetworkSet) -> bool:
        """Return whether all addresses of `other` are in this set."""
        for start, end in other._ranges():
            index = bisect_right(self.bounds, start)
            if index % 2 == 0 or self.bounds[index] < end:
                return False
        return True


_IPV6_COUNT = 1 << 128
# Documentation addresses (RFC 5737, RFC 3849), and the first address of each family that a client has
_EXAMPLES = tuple(
    _position(ipaddress.ip_address(text))
    for text in ("192.0.2.7", "198.51.100.7", "203.0.113.7", "2001:db8::7", "0.0.0.1", "::1")
)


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

    def client_beyond(
        self, other: AccessRule
    ) -> ipaddress.IPv4Address | ipaddress.IPv6Address | None:
        """Return a client that passes this rule, but not the other one, if there is any."""
        is_within = other.allow is None or other.allow == self.allow
        if is_within and (not other.deny.bounds or other.deny == self.deny):
            return None
        # A rule treats all addresses alike from one of its bounds to the next.
        sets = self.allow, self.deny, other.allow, other.deny
        bounds = (bound for one in sets if one for bound in one.bounds if bound < _IPV6_COUNT)
        clients = map(_address, (*_EXAMPLES, *bounds))
        return next((one for one in clients if self.permits(one) and not other.permits(one)), None)

    def __and__(self, other: AccessRule | None) -> AccessRule:
        """Return the rule for the clients that pass both. None is no rule."""
        if other is None:
            return self
        if self.allow is None or other.allow is None:
            return AccessRule(self.allow or other.allow, self.deny | other.deny)
        return AccessRule(self.allow & other.allow, self.deny | other.deny)


@dataclass(frozen=True, slots=True)
class BasicAuth:
    """HTTP Basic authentication (RFC 7617) with the users of an htpasswd file.

    Attributes:
        file: Its absolute path. The users are a secret, so they are no part of the Plan.
    """

    file: str


@dataclass(frozen=True, slots=True)
class ForwardAuth:
    """Single sign-on: a subrequest asks a pool whether each request may pass.

    Attributes:
        pool: The pool that gets the subrequest.
        path: The subrequest's target.
        headers: The fields of a 2xx response that are copied to the request.
        sign_in: Where a 401 sends a page's GET, or "" to pass the 401 on. Its query may have variables.
        allow_anonymous: Whether the pool is meant to admit requests without a login.
        subrequest_headers: Further fields of the subrequest. Their values may have variables.
    """

    pool: str
    path: str
    headers: tuple[str, ...] = ()
    sign_in: str = ""
    allow_anonymous: bool = False
    subrequest_headers: tuple[tuple[str, str], ...] = ()


Auth = BasicAuth | ForwardAuth


class AccessChange(Enum):
    """What another policy would do to the clients of one."""

    STRICTER = "refuses clients that are allowed now"
    WEAKER = "serves clients that are refused now"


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
        return self.networks is None and not self.requires_certificate and self.auth is None

    @property
    def pool(self) -> str:
        """The sign-on pool, without which it admits nobody; "" if it needs none."""
        return self.auth.pool if isinstance(self.auth, ForwardAuth) else ""

    @property
    def may_refuse(self) -> bool:
        """Whether there is a client for which `refusal` returns a reason."""
        return self.networks is not None or self.requires_certificate

    def refusal(
        self, client: ipaddress.IPv4Address | ipaddress.IPv6Address, has_certificate: bool
    ) -> Literal["certificate_required", "forbidden"] | None:
        """Return why a client is refused, or None if at most its login remains to be checked."""
        if self.requires_certificate and not has_certificate:
            return "certificate_required"
        if self.networks is None or self.networks.permits(client):
            return None
        return "forbidden"

    def change_to(self, other: AccessPolicy) -> AccessChange | None:
        """Compare it with the policy of another region.

        A more generous list is taken as intended, but a missing one is not. Logins are compared by
        their kind, because each region has its own names for pools.
        """
        if self.requires_certificate != other.requires_certificate:
            return AccessChange.STRICTER if other.requires_certificate else AccessChange.WEAKER
        if type(self.auth) is not type(other.auth):
            return AccessChange.STRICTER if other.auth else AccessChange.WEAKER
        own = self.networks or AccessRule()
        if other.networks is None:
            return AccessChange.WEAKER if AccessRule().client_beyond(own) else None
        return AccessChange.STRICTER if own.client_beyond(other.networks) else None

    def within(self, outer: AccessPolicy) -> AccessPolicy:
        """Add the networks and the certificate that `outer` demands. The login stays this one's."""
        if outer is OPEN:
            return self
        networks = outer.networks if self.networks is None else self.networks & outer.networks
        certificate = self.requires_certificate or outer.requires_certificate
        return AccessPolicy(networks, certificate, self.auth)


OPEN = AccessPolicy()
