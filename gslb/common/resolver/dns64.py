"""Recognizes the AAAA records that a DNS64 resolver makes up from A records (RFC 6147).

They lead to the NAT64 gateway of the resolver's own network, so they are useless to our clients.
A network may use any prefix for them. An embedded IPv4 address proves nothing, because CDNs number
their real IPv6 addresses in the same way. So the resolver is asked for its prefixes (RFC 7050).
"""

from collections.abc import Iterable, Sequence
from ipaddress import IPv4Address, IPv6Address, IPv6Network

# This name has only these addresses, so any AAAA record for it is synthesized.
IPV4_ONLY_NAME = "ipv4only.arpa"
IPV4_ONLY_ADDRESSES = ("192.0.0.170", "192.0.0.171")

RECORDS_MAX = 8  # for that name: two for each prefix
WELL_KNOWN_PREFIX = IPv6Network("64:ff9b::/96")  # RFC 6052 §2.1
_LOCAL_USE_PREFIX = IPv6Network("64:ff9b:1::/48")  # RFC 8215
_PREFIX_LENGTHS = (96, 64, 56, 48, 40, 32)
_RESERVED_BYTE = 8  # an embedded address skips it


def synthesize(prefix: IPv6Network, ipv4: str) -> IPv6Address:
    """Return the address at which a NAT64 gateway offers an IPv4 address (RFC 6052 §2.2)."""
    length = prefix.prefixlen // 8
    packed = prefix.network_address.packed[:length] + IPv4Address(ipv4).packed
    if length <= _RESERVED_BYTE:
        packed = packed[:_RESERVED_BYTE] + b"\0" + packed[_RESERVED_BYTE:]
    return IPv6Address(packed.ljust(16, b"\0"))


def find_prefixes(ipv6: Sequence[str]) -> set[IPv6Network]:
    """Return a resolver's prefixes, given its AAAA records for IPV4_ONLY_NAME."""
    found = set()
    for address in map(IPv6Address, ipv6[:RECORDS_MAX]):
        for length in _PREFIX_LENGTHS:
            prefix = IPv6Network((address, length), strict=False)
            if any(synthesize(prefix, one) == address for one in IPV4_ONLY_ADDRESSES):
                found.add(prefix)
    return found


def native_addresses(ipv6: Iterable[str], prefixes: Iterable[IPv6Network]) -> tuple[str, ...]:
    """Return the addresses that are neither in these prefixes, nor in those reserved for NAT64."""
    excluded = (WELL_KNOWN_PREFIX, _LOCAL_USE_PREFIX, *prefixes)
    return tuple(one for one in ipv6 if not any(IPv6Address(one) in prefix for prefix in excluded))
